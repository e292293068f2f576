//! Volumes that went back in time: they go on from a replica that may lack acknowledged writes. Mail programs remember
//! numbers that the lost writes gave out, so the folders of such a volume need new ones.

use crate::name::{ServiceName, UnixMs, VolumeName};
use crate::state::State;

/// How many UIDVALIDITY values are skipped. Dovecot counts up by one for each folder, also for folders that are lost.
const VALIDITY_GAP: u64 = 1000;
/// Where UIDVALIDITY starts over. It leaves room below 2³² for an account's folders; as a time it is in 2096.
const VALIDITY_END: u64 = 4_000_000_000;

impl State {
    /// Records that a volume goes on from a replica that lacks acknowledged writes. Each mark differs from the previous
    /// mark, whatever the clock says.
    pub(crate) fn record_rewind(&mut self, at: UnixMs, volume: &VolumeName) {
        let mark = self.rewound.entry(volume.clone()).or_default();
        *mark = at.max(mark.saturating_add(1));
    }

    /// Records a rewind of every volume with replicas, because a rescue may have left any replica behind unnoticed.
    pub(crate) fn record_rescue(&mut self, at: UnixMs) {
        let replicated = self.volumes.iter().filter(|(_, volume)| !volume.driver.is_folder());
        let names: Vec<_> = replicated.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.record_rewind(at, &name);
        }
    }

    /// When the volume with a mail service's mailboxes last went back in time.
    pub fn mail_rewound(&self, service: &ServiceName) -> Option<UnixMs> {
        self.rewound.get(self.mailboxes_location(service)?.0).copied()
    }

    /// The volumes that hold the mailboxes of a mail service.
    pub fn mail_volumes(&self) -> impl Iterator<Item = &VolumeName> {
        self.services.keys().filter_map(|service| Some(self.mailboxes_location(service)?.0))
    }
}

/// Returns the first of the UIDVALIDITY values for an account's folders that start anew.
///
/// `counter` is the last value that the account is known to have used, and `changed_s` the last time at which its files
/// are known to have changed. A clock that is past both distinguishes this start from every earlier start with the same
/// files. With any other clock, the number `random` does so.
pub fn next_uid_validity(counter: u32, changed_s: u64, now_s: u64, random: u16) -> u32 {
    let known = u64::from(counter).max(if changed_s < VALIDITY_END { changed_s } else { 0 });
    let is_plausible = known < now_s && now_s < VALIDITY_END;
    let base = if is_plausible { now_s } else { known + u64::from(random) };
    (base % VALIDITY_END + VALIDITY_GAP) as u32
}

/// Returns the first UID of a folder that starts anew. mbsync takes a new UIDVALIDITY for a mistake if the UIDs still
/// fit, and then overlooks messages, so the UIDs rise too. More than half of the 32 bits' range stays free.
pub fn first_uid(uid_validity: u32) -> u32 {
    uid_validity / 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{ActivationReason, Command};
    use crate::placement::StartReason;
    use crate::replica::Position;
    use crate::testing::{box_volume, declare, done, home_spec, mail, mail_on, serving_home};

    const MADE: u32 = 1_700_000_000;
    const BACKED_UP: u64 = 1_790_000_000;

    #[test]
    fn with_a_good_clock_each_start_from_the_same_backup_has_a_higher_validity() {
        let at = |now_s, random| next_uid_validity(MADE, BACKED_UP, now_s, random);
        assert!(u64::from(at(BACKED_UP + 1, 9)) > BACKED_UP + 500, "folders were made since the backup");
        assert!(at(BACKED_UP + 2, 0) > at(BACKED_UP + 1, u16::MAX));
    }

    #[test]
    fn with_a_wrong_clock_the_validity_still_rises_and_two_starts_differ() {
        for now_s in [0, u64::from(MADE) + 5, BACKED_UP, 1 << 32, u64::MAX] {
            let one = next_uid_validity(MADE, BACKED_UP, now_s, 0);
            let other = next_uid_validity(MADE, BACKED_UP, now_s, 1);
            assert!(u64::from(one) > BACKED_UP && one != other && other < 1 << 31, "{now_s}: {one}, {other}");
        }
        assert!(next_uid_validity(MADE, u64::MAX, 0, 0) > MADE, "a file is dated far ahead");
    }

    #[test]
    fn numbers_never_run_out() {
        for counter in [0, 3_999_999_999, u32::MAX] {
            let validity = next_uid_validity(counter, 0, 0, u16::MAX);
            assert!(validity != counter && validity.checked_add(1_000_000).is_some(), "{validity}");
            assert!((1..1 << 31).contains(&first_uid(validity)), "{validity}");
        }
    }

    /// Returns a home in which mail runs on radiator 1 of 3.
    fn mail_home() -> State {
        let mut state = serving_home(3, 1);
        let mut spec = home_spec(3);
        spec.services.insert(mail(), mail_on(box_volume()));
        let command = declare(&state, spec);
        done(&mut state, command);
        state
    }

    fn drop_from_set(state: &mut State, node: u64, passed_over_at: Option<Position>) {
        let epoch = state.volumes[&box_volume()].epoch;
        let set_was = state.volumes[&box_volume()].set_version;
        done(state, Command::DropFromSet { volume: box_volume(), epoch, set_was, node, passed_over_at });
    }

    fn promote(state: &mut State, node: u64) {
        let epoch = state.volumes[&box_volume()].epoch;
        let set_was = state.volumes[&box_volume()].set_version;
        done(state, Command::Promote { volume: box_volume(), epoch, set_was, node, positions: [].into() });
    }

    #[test]
    fn a_failover_is_no_rewind_but_a_promotion_and_each_rescue_are() {
        let mut state = mail_home();
        let sets = [(box_volume(), state.volumes[&box_volume()].set_version)].into();
        let epoch_was = state.services[&mail()].epoch;
        let cause = ActivationReason::Failover;
        done(
            &mut state,
            Command::Activate {
                service: mail(),
                epoch_was,
                to: 2,
                sets,
                cause,
                reason: StartReason::Requested,
            },
        );
        drop_from_set(&mut state, 3, None);
        assert_eq!(state.mail_rewound(&mail()), None);

        state.volumes.get_mut(&box_volume()).unwrap().active = None;
        state.services.get_mut(&mail()).unwrap().active = None;
        promote(&mut state, 3);
        let mut marks = vec![state.mail_rewound(&mail()).unwrap()];
        for generation_was in [1, 2] {
            done(&mut state, Command::RaiseGeneration { generation_was, remain: vec![3] });
            marks.extend(state.mail_rewound(&mail()));
        }
        assert!(marks.len() == 3 && marks.is_sorted_by(|a, b| a < b), "{marks:?}");
    }

    #[test]
    fn a_replica_that_was_passed_over_is_one_rewind_once_its_writes_are_known_or_given_up() {
        let mut state = mail_home();
        let at = Some(Position { epoch: 1, seq: 7 });
        drop_from_set(&mut state, 2, at);
        assert_eq!(state.mail_rewound(&mail()), None, "its radiator may only be slow to start");

        let mut given_up = state.clone();
        promote(&mut given_up, 1);
        assert!(given_up.mail_rewound(&mail()).is_some());

        drop_from_set(&mut state, 2, at);
        let known = state.mail_rewound(&mail());
        drop_from_set(&mut state, 2, at);
        promote(&mut state, 1);
        assert!(known.is_some() && state.mail_rewound(&mail()) == known);
    }
}
