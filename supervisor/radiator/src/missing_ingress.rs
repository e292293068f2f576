//! Notices that no ingress runs. Its status file can't tell: it stays as the last one wrote it.

use std::time::{Duration, Instant};
use thermidor_host::paths::Paths;
use thermidor_machine::replaced_program::{NO_INGRESS, may_run_first_ingress};

/// A restart takes less.
const TOLD_AFTER: Duration = Duration::from_secs(5);

/// Since when the ingress has been missed.
#[derive(Default)]
pub struct MissingIngress {
    since: Option<Instant>,
}

impl MissingIngress {
    /// `is_missed`: the home publishes ports, and no pid file names a running ingress.
    pub fn trouble(&mut self, paths: &Paths, is_missed: bool, now: Instant) -> Option<String> {
        self.since = (is_missed && !may_run_first_ingress(paths)).then_some(self.since.unwrap_or(now));
        (now.duration_since(self.since?) >= TOLD_AFTER).then(|| NO_INGRESS.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_ingress::STATUS_FILE;
    use thermidor_machine::replaced_program::pid_file;

    #[test]
    fn an_ingress_that_stays_away_is_a_trouble_but_one_that_restarts_or_is_old_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let (mut missing, began) = (MissingIngress::default(), Instant::now());
        let mut is_told = |(after_s, is_missed): (u64, bool)| {
            missing.trouble(&paths, is_missed, began + Duration::from_secs(after_s)).is_some()
        };
        assert_eq!([(0, true), (5, true)].map(&mut is_told), [false, true], "it was never started");
        std::fs::write(paths.run.join(STATUS_FILE), "{}").unwrap();
        assert_eq!([(6, true), (20, true)].map(&mut is_told), [false, false], "it may be an old one");
        std::fs::write(pid_file(&paths, "ingress"), "1").unwrap();
        assert_eq!([(21, true), (24, false), (27, true)].map(&mut is_told), [false; 3], "it restarts");
        assert_eq!([(32, true), (33, false)].map(&mut is_told), [true, false], "it was killed");
    }
}
