//! Records how the switch to another release has ended on a member.

use super::Applied;
use crate::command::Outcome;
use crate::event::{Fact, UpdateEvent};
use crate::name::{NodeId, UnixMs};
use crate::state::State;

/// A release that fails on several members within this time is notified only once.
const SAME_ATTEMPT_MS: u64 = 3_600_000;

impl State {
    pub(super) fn record_upgrade(
        &mut self,
        at: UnixMs,
        node: NodeId,
        release: &str,
        error: Option<&str>,
    ) -> Applied {
        let notified = self.last_event(|fact| {
            matches!(fact, Fact::Update(UpdateEvent::UpgradeFailed { release: failed, is_known: false, .. }) if failed == release)
        });
        let is_known = notified.is_some_and(|event| event.at_ms.abs_diff(at) < SAME_ATTEMPT_MS);

        let member = self.name_of(node);
        let release = release.to_owned();
        let event = match error {
            Some(error) => UpdateEvent::UpgradeFailed { member, release, error: error.to_owned(), is_known },
            None => UpdateEvent::Upgraded { member, release },
        };
        self.record(at, event);
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Weight;
    use crate::testing::{joined, last_fact};

    #[test]
    fn a_release_that_fails_on_every_member_is_notified_once() {
        let mut state = joined(3);
        for (at, node, release, weight) in [
            (0, 1, "0.3.0", Weight::Mail),
            (1, 2, "0.3.0", Weight::Note),
            (2, 2, "0.3.1", Weight::Mail),
            (SAME_ATTEMPT_MS, 3, "0.3.0", Weight::Mail),
        ] {
            state.record_upgrade(at, node, release, Some("no space")).unwrap();
            assert_eq!(last_fact(&state).weight(), weight, "{at}");
        }
    }
}
