//! What the home says about places that fail or are away, and how much it tests at a bucket.

use super::metered::test_restore_budget;
use super::problems::backup_statuses;
use super::wanted::tests::{home, state};
use thermidor_backup::place::PlaceError;
use thermidor_friends::places::with_fault;
use thermidor_host::clock::unix_ms;
use thermidor_model::ServiceName;
use thermidor_model::backup::{BackupRecord, BackupSize, FailureEnds, Subject};
use thermidor_model::spec::{BackupPlaceSpec, SecretName};
use thermidor_model::state::State;
use thermidor_model::testing::mail;

const MINUTE: u64 = 60_000;
const DAY: u64 = 24 * 60 * MINUTE;

/// Returns a home whose mail is backed up to these places, of which all but the first take turns with the first.
pub(super) fn home_with(places: &[(&str, &str)]) -> State {
    let mut state = state();
    let spec = &mut state.declared.as_mut().unwrap().spec;
    for (index, (name, address)) in places.iter().enumerate() {
        let mut place = BackupPlaceSpec::at(address.parse().unwrap());
        place.password = place.address.needs_password().then(|| SecretName("nas-login".into()));
        place.takes_turns_with = (index > 0).then(|| home(places[0].0));
        spec.backup_places.insert(home(name), place);
    }

    let backup = spec.services.get_mut(&mail()).unwrap().backup.as_mut().unwrap();
    backup.to = places.iter().map(|(name, _)| home(name)).collect();
    backup.test_restore_interval_ms = 7 * DAY;
    state
}

/// Records that mail and the home itself were backed up and tested at that time.
pub(super) fn backed_up(state: &mut State, place: &str, at: u64) {
    for subject in [Subject::HomeItself, Subject::Service(mail())] {
        let record = BackupRecord {
            made: Some(at),
            proven: Some(at),
            last_tested: Some(at),
            ..BackupRecord::default()
        };
        state.backups.entry(subject).or_default().insert(home(place), record);
    }
}

pub(super) fn failed(state: &mut State, place: &str, at: u64, error: &PlaceError) {
    for subject in [Subject::HomeItself, Subject::Service(mail())] {
        let record = state.backups.entry(subject).or_default().entry(home(place)).or_default();
        *record = with_fault(record.after_failure(at, FailureEnds::ByItself, error.to_string()), Some(error));
    }
}

pub(super) fn unplugged() -> PlaceError {
    PlaceError::NotMounted("/mnt/usb".into())
}

fn problems(state: &State) -> Vec<String> {
    backup_statuses(state).1.iter().map(ToString::to_string).collect()
}

#[track_caller]
fn assert_only_problem(state: &State, phrases: &[&str]) {
    let problems = problems(state);
    assert!(matches!(&problems[..], [only] if phrases.iter().all(|it| only.contains(it))), "{problems:?}");
}

#[test]
fn the_remedy_fits_the_cause_and_an_old_cause_has_its_time() {
    let sftp = "sftp:m@nas:/b";
    let bucket = "s3:K@nas/b";
    for (address, error, step) in [
        (sftp, PlaceError::OtherHostKey, "new key, run `thermidor add backup --to far`"),
        (bucket, PlaceError::OtherCertificate, "new certificate, run `thermidor add backup --to far`"),
        (bucket, PlaceError::CapReached("cap exceeded".into()), "raise the cap"),
        (bucket, PlaceError::Denied("403".into()), "`thermidor secret set nas-login`"),
        (sftp, PlaceError::Silent(120), "check that the server is on"),
        ("/mnt/usb", unplugged(), "mount it at /mnt/usb, then run `thermidor backup run --to far`"),
    ] {
        let mut state = home_with(&[("far", address)]);
        backed_up(&mut state, "far", unix_ms() - DAY);
        failed(&mut state, "far", unix_ms() - 90 * MINUTE, &error);
        assert_only_problem(&state, &[&format!("{error} (at the last attempt, 1 h ago)"), step]);
    }
}

#[test]
fn a_disk_that_takes_turns_may_be_away_for_30_days() {
    let now = unix_ms();
    let away_for = |days| {
        let mut state = home_with(&[("red", "/mnt/usb"), ("blue", "/mnt/usb")]);
        backed_up(&mut state, "red", now);
        backed_up(&mut state, "blue", now - days * DAY);
        failed(
            &mut state,
            "blue",
            now,
            &PlaceError::OtherDisk { path: "/mnt/usb".into(), other: home("red") },
        );
        state
    };

    let (statuses, problems) = backup_statuses(&away_for(29));
    assert_eq!(problems, []);
    assert!(
        statuses.iter().all(|status| !status.is_warning() && !status.text.contains("blue")),
        "{statuses:?}"
    );

    assert_only_problem(
        &away_for(30),
        &["blue takes turns with red, but has been away for 30 days", "bring it home"],
    );

    // The disk is back, and its own test restore is still to come.
    let mut state = away_for(29);
    backed_up(&mut state, "blue", now);
    state.backups.get_mut(&Subject::Service(mail())).unwrap().get_mut("blue").unwrap().last_tested =
        Some(now - 29 * DAY);
    assert_eq!(backup_statuses(&state).1, []);
}

#[test]
fn a_disk_that_has_left_before_a_service_was_backed_up_has_missed_its_turn() {
    let now = unix_ms();
    for made in [Some(now - 60 * DAY), None] {
        let mut state = home_with(&[("red", "/mnt/usb"), ("blue", "/mnt/usb")]);
        backed_up(&mut state, "red", now);
        backed_up(&mut state, "blue", now - DAY);
        failed(&mut state, "blue", now, &unplugged());

        let record = state.backups.get_mut(&Subject::Service(mail())).unwrap().get_mut("blue").unwrap();
        record.made = made;
        record.failure.as_mut().unwrap().since = now - 40 * DAY;
        let days = if made.is_some() { 60 } else { 40 };
        assert_only_problem(&state, &[&format!("has had no backup of mail for {days} days")]);
    }
}

#[test]
fn disks_in_turn_are_one_problem_if_none_is_there_or_one_is_broken() {
    let now = unix_ms();
    let mut state = home_with(&[("red", "/mnt/usb"), ("blue", "/mnt/usb")]);
    backed_up(&mut state, "red", now - 60 * MINUTE);
    backed_up(&mut state, "blue", now - 7 * DAY);
    failed(&mut state, "blue", now - 20 * MINUTE, &unplugged());
    failed(&mut state, "red", now - 5 * MINUTE, &unplugged());
    assert_eq!(problems(&state), [""; 0], "blue may have replaced red");

    failed(&mut state, "blue", now, &unplugged());
    assert_only_problem(&state, &["can't be backed up to red: its disk is not mounted"]);

    failed(&mut state, "blue", now, &PlaceError::ReadOnly);
    assert_only_problem(&state, &["can't be backed up to blue: it is read-only"]);
}

#[test]
fn the_test_restores_of_five_services_leave_half_of_a_buckets_free_downloads() {
    let mut state = home_with(&[("far", "s3:K@nas/b")]);
    let mut subjects = Vec::new();
    for (name, mib) in [("a", 115), ("b", 115), ("c", 115), ("d", 5000), ("e", 20)] {
        let service = ServiceName::new(name).unwrap();
        let services = &mut state.declared.as_mut().unwrap().spec.services;
        services.insert(service.clone(), services[&mail()].clone());

        let record =
            BackupRecord { size: Some(BackupSize { files: 1, bytes: mib << 20 }), ..BackupRecord::default() };
        state.backups.insert(Subject::Service(service.clone()), [(home("far"), record)].into());
        subjects.push(Subject::Service(service));
    }

    let budgets: Vec<_> =
        subjects.iter().map(|it| test_restore_budget(&state, it, &home("far")).unwrap() >> 20).collect();
    assert_eq!(budgets, [131, 131, 16, 16, 36]);
    assert_eq!(test_restore_budget(&state, &subjects[0], &home("alice")), None);
}
