//! Passes on the crashes that the lists of containers show.

use thermidor_model::ServiceName;
use thermidor_model::app_start::ObservedPart;
use thermidor_model::spec::PartName;
use tokio::sync::mpsc;

/// The capacity of the queue of crashes. Far fewer containers end between two lists.
const QUEUE_CAPACITY: usize = 1024;

/// The exit codes that a restart of the engine causes: those of SIGINT, SIGQUIT, SIGKILL and SIGTERM, and the engine's
/// code for an unknown end.
const ENGINE_RESTART_EXIT_CODES: [i64; 5] = [130, 131, 137, 143, 255];

/// A container has ended with an error, although the home was not stopping it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Crash {
    pub service: ServiceName,
    pub part: Option<PartName>,
    pub epoch: u64,
    pub exit_code: i64,
    pub is_out_of_memory: bool,
}

#[derive(Debug, Default)]
pub struct CrashFeed(Option<mpsc::Sender<Crash>>);

impl CrashFeed {
    /// Returns a receiver of the crashes from now on. There is only one listener.
    pub fn listen(&mut self) -> mpsc::Receiver<Crash> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        self.0 = Some(sender);
        receiver
    }

    /// Passes on the unrequested end of a container if it is a crash. `is_after_gap` means that the engine was away,
    /// and may have ended the container.
    pub(super) fn record_end(
        &self,
        service: &ServiceName,
        part: Option<PartName>,
        epoch: u64,
        ended: &ObservedPart,
        is_after_gap: bool,
    ) {
        let Some(exit_code) = ended.exit_code.filter(|code| is_crash(*code, ended.oom, is_after_gap)) else {
            return;
        };

        let crash = Crash { service: service.clone(), part, epoch, exit_code, is_out_of_memory: ended.oom };
        if let Some(Err(e)) = self.0.as_ref().map(|listener| listener.try_send(crash)) {
            tracing::warn!(%service, "its crash with exit code {exit_code} is no event: {e}");
        }
    }
}

fn is_crash(exit_code: i64, is_out_of_memory: bool, is_after_gap: bool) -> bool {
    let may_be_the_engine = is_after_gap && ENGINE_RESTART_EXIT_CODES.contains(&exit_code);
    exit_code != 0 && (is_out_of_memory || !may_be_the_engine)
}

#[cfg(test)]
mod tests {
    use super::super::Observed;
    use super::super::tests::{seen, service};
    use super::*;
    use std::time::Instant;

    #[test]
    fn neither_success_nor_a_signal_of_a_restarting_engine_is_a_crash() {
        for (exit_code, oom, is_after_gap, expected) in [
            (0, false, false, false),
            (0, true, false, false),
            (3, false, true, true),
            (139, false, true, true),
            (137, false, false, true),
            (143, false, true, false),
            (137, true, true, true),
        ] {
            assert_eq!(is_crash(exit_code, oom, is_after_gap), expected, "{exit_code} {oom} {is_after_gap}");
        }
    }

    #[test]
    fn an_end_is_passed_on_once_unless_the_home_was_stopping_the_service() {
        let mut observed = Observed::default();
        let mut crashes = observed.crashes.listen();
        for running in [true, false, false] {
            observed.update_containers(seen(running, Some("08:00")), Instant::now());
        }
        let crash = Crash { service: service(), part: None, epoch: 4, exit_code: 3, is_out_of_memory: false };
        assert_eq!(crashes.try_recv(), Ok(crash));

        observed.update_containers(seen(true, Some("09:00")), Instant::now());
        observed.services.edit(&service()).is_stopping = true;
        observed.update_containers(seen(false, Some("09:00")), Instant::now());
        assert!(crashes.is_empty());
    }
}
