//! When a piece of work is tried next, and when its failures become a problem.

use std::time::Duration;
use thermidor_model::Problem;
use tokio::time::Instant;
use tracing::warn;

/// The delay doubles with each failure. Let's Encrypt allows five failures for a name, and then one in twelve minutes.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The attempts at one record, certificate or removal.
#[derive(Default)]
pub(crate) struct Tries {
    failures: u32,
    failing_since: Option<Instant>,
    /// When the next attempt is due. `None` if it is due at once.
    pub next: Option<Instant>,
    pub problem: Option<Problem>,
}

impl Tries {
    pub(crate) fn is_due(&self) -> bool {
        self.next.is_none_or(|next| next <= Instant::now())
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }

    /// Forgets all failures, and makes the next attempt due after `delay`.
    pub(crate) fn succeed(&mut self, delay: Duration) {
        *self = Self { next: Some(Instant::now() + delay), ..Self::default() };
    }

    /// Records a failure. The problem is reported once all attempts have failed for as long as `report_delay`.
    pub(crate) fn fail(&mut self, problem: Problem, report_delay: Duration, delay_max: Duration) {
        if self.problem.as_ref() != Some(&problem) {
            warn!("{}", problem.text);
        }

        self.next = Some(Instant::now() + retry_delay(self.failures).min(delay_max));
        self.failures = self.failures.saturating_add(1);
        let since = self.failing_since.get_or_insert_with(Instant::now);
        if since.elapsed() >= report_delay || self.problem.is_some() {
            self.problem = Some(problem);
        }
    }
}

fn retry_delay(earlier_failures: u32) -> Duration {
    FIRST_RETRY_DELAY.saturating_mul(2_u32.saturating_pow(earlier_failures))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::ProblemCode;

    #[test]
    fn a_harmless_failure_is_told_when_it_lasts_and_until_a_success() {
        let mut tries = Tries::default();
        let mut fail = |report_delay| {
            tries.fail(
                Problem::new(ProblemCode::SiteRecord, "refused"),
                report_delay,
                Duration::from_mins(5),
            );
            (tries.problem.is_some(), (tries.next.unwrap() - Instant::now()).as_secs().div_ceil(60))
        };
        let report_delays = [Duration::MAX, Duration::MAX, Duration::ZERO, Duration::MAX];
        assert_eq!(report_delays.map(&mut fail), [(false, 1), (false, 2), (true, 4), (true, 5)]);
        assert!(!tries.is_due());
        tries.succeed(Duration::ZERO);
        assert!(tries.is_due() && tries.problem.is_none());
    }
}
