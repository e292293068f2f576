//! What `status` says about test restores that can't be carried out.

use crate::backups::wanted::declared;
use std::collections::BTreeSet;
use thermidor_api::format::listed;
use thermidor_backup::schedule::last_cause;
use thermidor_model::backup::{FailureEnds, Subject, TestRestore};
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{Problem, ProblemCode};
use thermidor_model::state::State;

/// Returns one problem for all services that don't start in their tests, or whose tests have been impossible for a
/// whole interval. A shorter obstacle, such as a full disk, has a problem of its own.
pub fn untested_problem(state: &State, now: UnixMs) -> Option<Problem> {
    let mut overdue = Vec::new();
    for (service, spec) in declared(state).filter(|(_, spec)| spec.test_restore_interval_ms > 0) {
        let subject = Subject::Service(service.clone());
        let tests = spec.places().filter_map(|place| state.backup_record(&subject, &place).test_restore);
        let failures = tests.filter(TestRestore::is_inconclusive).filter_map(|test| test.failure);
        let lasting = failures.filter(|failure| {
            failure.ends == FailureEnds::ByAPerson
                || now.saturating_sub(failure.since) > spec.test_restore_interval_ms
        });
        overdue.extend(lasting.map(|failure| (service.as_str(), failure)));
    }

    let (service, last) = overdue.iter().max_by_key(|(_, failure)| failure.at)?;
    let names: BTreeSet<_> = overdue.iter().map(|(service, _)| *service).collect();
    let names: Vec<_> = names.into_iter().collect();
    let text = format!("no restore of {} can be tested: {}", listed(&names), last_cause(last, now));
    let hint = format!(
        "`thermidor backup check {service} --drill` tries again. For a service that can never be tested, set `drill: never`"
    );
    Some(Problem::new(ProblemCode::BackupUntested, text).advise(". ", hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backups::backup_statuses;
    use crate::backups::wanted::tests::{home, state};
    use thermidor_model::backup::{BackupRecord, TEST_RESTORE_INTERVAL_DEFAULT_MS};
    use thermidor_model::testing::mail;

    #[test]
    fn a_test_without_room_puts_no_backup_at_risk_and_is_reported_only_if_that_lasts() {
        let now = thermidor_host::clock::unix_ms();
        let after_test = |passes, did_not_start| {
            let mut state = state();
            let spec = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
            spec.backup.as_mut().unwrap().test_restore_interval_ms = TEST_RESTORE_INTERVAL_DEFAULT_MS;
            let good = BackupRecord { made: Some(now), proven: Some(now), ..BackupRecord::default() };
            let test = TestRestore { did_not_start, ..TestRestore::default() };
            let record = good.after_test_restore(test, Some((passes, "no room".into())), now);
            state.backups.insert(Subject::Service(mail()), [(home("alice"), record)].into());
            state
        };
        let is_at_risk =
            |state| backup_statuses(state).1.iter().any(|it| it.code == ProblemCode::BackupAtRisk);

        let inconclusive = after_test(FailureEnds::ByItself, false);
        let failed = after_test(FailureEnds::ByAPerson, false);
        let not_started = after_test(FailureEnds::ByAPerson, true);
        assert!(!is_at_risk(&inconclusive) && is_at_risk(&failed));
        assert!(!is_at_risk(&not_started) && untested_problem(&not_started, now).is_some());

        let next_week = now + TEST_RESTORE_INTERVAL_DEFAULT_MS + 1;
        assert_eq!(untested_problem(&inconclusive, now), None);
        assert_eq!(untested_problem(&failed, next_week), None);
        assert_eq!(
            untested_problem(&inconclusive, next_week).unwrap().text,
            "no restore of mail can be tested: no room (at the last attempt, 7 days ago)"
        );
    }
}
