//! A home is recovered on a machine whose clock is behind: the newest backup is still found.

use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::disaster_recovery::Recoverer;
use thermidor_model::name::HomeName;
use thermidor_model::testing::{mail, serving_home};

const DAY_MS: u64 = 24 * 3_600_000;
const MADE_MS: u64 = 1_790_000_000_000;

#[test]
fn a_recovery_with_a_slow_clock_does_not_ignore_the_last_backup() {
    let mut before = serving_home(3, 1);
    let record = BackupRecord { made: Some(MADE_MS), proven: Some(MADE_MS), ..BackupRecord::default() };
    let alpes = HomeName::new("alpes").unwrap();
    before.backups.insert(Subject::Service(mail()), [(alpes, record)].into());
    let neuf = Recoverer {
        radiator: "neuf".parse().unwrap(),
        address: ([10, 0, 0, 99], 7470).into(),
        key: "k9".into(),
    };
    let (_, after) = before.recovered(MADE_MS - 90 * DAY_MS, &neuf);
    // Backups from that time on are left out.
    let ends_ms = after.restores[&mail()].begun_ms;
    let missed_days = MADE_MS.saturating_sub(ends_ms) / DAY_MS;
    assert!(ends_ms > MADE_MS, "the restore of mail leaves out the backups of the last {missed_days} days");
}
