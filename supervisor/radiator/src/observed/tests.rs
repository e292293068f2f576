//! Containers that start and end, and an engine that goes away.

use super::service::RESTART_BACKOFF;
use super::*;
use std::net::IpAddr;
use thermidor_model::telemetry::ENGINE_AWAY_MAX_MS;

pub(super) fn service() -> ServiceName {
    ServiceName::new("lamp").unwrap()
}

pub(super) fn seen(running: bool, started_at: Option<&str>) -> BTreeMap<ServiceName, ObservedContainer> {
    let found = docker::ContainerStatus {
        epoch: 4,
        running,
        exit_code: started_at.filter(|_| !running).map(|_| 3),
        started_at: started_at.map(str::to_owned),
        ..docker::ContainerStatus::new(service(), "1".into())
    };
    [(service(), ObservedContainer { found, current: true, awaits_image: false })].into()
}

pub(super) fn ended_count(found: &Observed, now: Instant) -> u32 {
    found.instance(&service(), now).map_or(0, |i| i.ended_count)
}

#[test]
fn a_container_that_ends_between_two_checks_is_noticed_and_pauses_longer_each_time() {
    let mut found = Observed::default();
    let now = Instant::now();
    found.update_containers(seen(false, None), now);
    assert_eq!(ended_count(&found, now), 0, "made, not started yet");
    found.update_containers(seen(false, Some("08:00")), now);
    assert_eq!(ended_count(&found, now), 1);
    found.update_containers(seen(false, Some("08:00")), now);
    assert_eq!(ended_count(&found, now), 1, "the same end");
    found.update_containers(seen(true, Some("08:01")), now);
    found.update_containers(seen(false, Some("08:01")), now);
    assert_eq!(ended_count(&found, now), 2);
    assert_eq!(found.instance(&service(), now).unwrap().detail, "ended with code 3");
    let resting = |after: Duration| !found.actual(BTreeMap::new(), now + after).resting.is_empty();
    assert!(resting(RESTART_BACKOFF.first) && !resting(RESTART_BACKOFF.first * 2));
}

#[test]
fn an_end_by_itself_is_told_from_a_stop_a_failed_start_and_the_end_of_the_engine() {
    let mut found = Observed::default();
    let now = Instant::now();
    let by_itself =
        |found: &Observed| found.actual(BTreeMap::new(), now).ended_by_itself.contains(&service());
    found.update_containers(seen(false, None), now);
    found.services.edit(&service()).note_crash(4, "Docker refused to start lamp".into(), now);
    assert!(!by_itself(&found), "it has not run");
    for _ in 0..2 {
        found.update_containers(seen(false, Some("08:00")), now);
        assert!(by_itself(&found) && found.instance(&service(), now).unwrap().ended_by_itself);
    }
    found.update_containers(seen(true, Some("08:01")), now);
    found.note_engine_failure("Docker is gone".into(), now, |_| true);
    found.update_containers(seen(false, Some("08:01")), now);
    assert!(!by_itself(&found), "the engine has ended it");
    found.update_containers(seen(true, Some("08:02")), now);
    found.services.edit(&service()).is_stopping = true;
    found.update_containers(seen(false, Some("08:02")), now);
    assert!(!by_itself(&found), "it was stopped");
}

#[test]
fn a_failed_start_counts_as_an_end_and_is_retried_after_a_pause() {
    let mut found = Observed::default();
    let now = Instant::now();
    found.update_containers(seen(false, None), now);
    for _ in 0..2 {
        found.services.edit(&service()).note_crash(4, "Docker refused to start lamp".into(), now);
    }
    let instance = found.instance(&service(), now).unwrap();
    assert_eq!((instance.ended_count, instance.detail.as_str()), (2, "Docker refused to start lamp"));
    assert!(!found.actual(BTreeMap::new(), now).resting.is_empty());
}

#[test]
fn a_failed_try_is_told_during_the_next_one_with_the_same_image() {
    let mut record = ServiceRecord::default();
    let first = record.readiness_during_try("lamp:1");
    record.note_try("lamp:1", &Readiness::Failed("no such package".into()));
    record.note_try("lamp:1", &Readiness::Preparing("Docker is busy".into()));
    let again = "its image is being downloaded or built again (the last try failed: no such package)";
    assert_eq!(record.readiness_during_try("lamp:1"), Readiness::Preparing(again.into()));
    assert!(record.failed_preparation.as_ref().unwrap().is_retrying);
    assert_eq!(record.readiness_during_try("lamp:2"), first, "home.yaml was corrected");
    record.note_try("lamp:1", &Readiness::Ready);
    assert_eq!(record.readiness_during_try("lamp:1"), first);
}

#[test]
fn an_engine_that_has_never_answered_needs_a_person_only_after_a_minute() {
    let mut found = Observed::default();
    let now = Instant::now();
    let is_failure_after = |found: &mut Observed, seconds| {
        let at = now + Duration::from_secs(seconds);
        found.note_engine_failure("no socket".into(), at, |_| false);
        let needs_a_person = found.problems(&thermidor_model::ProblemSubject::Home)[0].needs_a_person();
        (needs_a_person, matches!(found.readiness(&service(), at), Readiness::Failed(_)))
    };
    let after_boot = [0, 59, 60].map(|seconds| is_failure_after(&mut found, seconds));
    assert_eq!(after_boot, [(false, false), (false, false), (true, true)]);

    found.update_containers(BTreeMap::new(), now);
    assert_eq!(is_failure_after(&mut found, 61), (true, false));
}

#[test]
fn containers_that_ended_with_their_engine_are_noticed_and_fail_over_later() {
    let mut found = Observed::default();
    let now = Instant::now();
    found.services.edit(&service()).readiness = Some(Readiness::Ready);
    found.update_containers(seen(true, Some("08:00")), now);
    let runs = |found: &Observed| found.instance(&service(), now).unwrap().running;
    assert!(found.note_engine_failure("Docker is gone".into(), now, |_| true));
    assert!(runs(&found), "containers outlive an engine that is killed");
    assert!(!found.note_engine_failure("Docker is gone".into(), now, |_| true), "nothing new");
    assert!(found.note_engine_failure("Docker is gone".into(), now, |_| false));
    assert!(!runs(&found));
    assert!(matches!(found.readiness(&service(), now), Readiness::Preparing(_)));
    assert!(matches!(found.readiness(&service(), now + ENGINE_AWAY_MAX), Readiness::Failed(_)));
    assert_eq!(found.engine_away_ms(now + ENGINE_AWAY_MAX), 10_000);

    found.services.edit(&service()).start.note_request();
    assert_eq!(found.instance(&service(), now), None, "the engine may have started it before it went away");

    found.update_containers(seen(false, Some("08:00")), now);
    assert_eq!(found.readiness(&service(), now + ENGINE_AWAY_MAX), Readiness::Ready);
    assert_eq!(ended_count(&found, now), 0, "it did not crash");
    assert_eq!(found.engine_away_ms(now + ENGINE_AWAY_MAX), 0);
}

#[test]
fn containers_only_wait_while_none_runs_or_is_to_run_and_the_engine_answers() {
    let mut found = Observed::default();
    let now = Instant::now();
    let state = thermidor_model::testing::serving_home(3, 1);
    found.update_containers(seen(false, None), now);
    assert_eq!(found.standbys(&state, 2), Some(vec![service()]));
    assert_eq!(found.standbys(&state, 1), None, "a service is active there");
    found.note_engine_failure("Docker is gone".into(), now, |_| false);
    assert_eq!(found.standbys(&state, 2), None);
    found.update_containers(seen(true, Some("08:00")), now);
    assert_eq!(found.standbys(&state, 2), None);
}

#[test]
fn a_slow_start_is_no_reason_to_start_elsewhere() {
    let mut found = Observed::default();
    let now = Instant::now();
    found.services.edit(&service()).start.note_request();
    found.update_containers(seen(false, None), now);
    found.note_engine_failure("Docker did not answer".into(), now, |_| false);
    assert_eq!(found.instance(&service(), now + ENGINE_AWAY_MAX), None, "it may run at any moment");
    found.services.edit(&service()).start.note_return();
    found.update_containers(seen(false, None), now);
    found.note_engine_failure("Docker is gone".into(), now, |_| false);
    assert!(!found.instance(&service(), now).unwrap().running);
}

#[test]
fn a_container_that_was_stopped_without_its_engine_stays_ended() {
    let mut found = Observed::default();
    let now = Instant::now();
    found.update_containers(seen(true, Some("08:00")), now);
    found.services.edit(&service()).is_stopping = true;
    found.set_ended(&service());
    found.note_engine_failure("Docker is gone".into(), now, |_| true);
    assert!(!found.actual(BTreeMap::new(), now).containers[&service()].running);
    found.update_containers(seen(false, Some("08:00")), now);
    assert_eq!(ended_count(&found, now), 0, "it did not crash");
}

#[test]
fn one_that_is_stopped_on_purpose_or_was_found_ended_has_not_died() {
    let mut found = Observed::default();
    let now = Instant::now();
    found.update_containers(seen(false, Some("08:00")), now);
    assert_eq!(ended_count(&found, now), 0, "it ended before this daemon looked");
    found.update_containers(seen(true, Some("08:01")), now);
    found.services.edit(&service()).is_stopping = true;
    found.update_containers(seen(false, Some("08:01")), now);
    assert_eq!(ended_count(&found, now), 0);
}

#[test]
fn a_start_stays_open_when_the_home_gives_up_on_the_engine_and_is_awaited_again_after_a_list() {
    let mut found = Observed::default();
    let now = Instant::now();
    let later = now + Duration::from_millis(ENGINE_AWAY_MAX_MS);
    found.update_containers(seen(false, None), now);
    found.services.edit(&service()).start.note_request();
    for (at, expected) in [(now, StartState::Requested), (later, StartState::Overdue)] {
        found.note_engine_failure("Docker did not answer".into(), at, |_| false);
        assert_eq!(found.services.of(&service()).start, expected);
    }
    assert!(found.instance(&service(), later).is_some());
    found.update_containers(seen(false, None), later);
    assert_eq!(found.services.of(&service()).start, StartState::Requested);
}

#[test]
fn a_restart_ends_with_the_run_and_a_stop_outlasts_the_container() {
    let mut found = Observed::default();
    let now = Instant::now();
    found.update_containers(seen(true, Some("08:00")), now);
    let record = found.services.edit(&service());
    (record.needs_restart, record.is_stopping) = (true, true);
    for (listed, needs_restart) in [(seen(true, Some("08:00")), true), (BTreeMap::new(), false)] {
        found.update_containers(listed, now);
        let record = found.services.of(&service());
        assert_eq!((record.needs_restart, record.is_stopping), (needs_restart, true));
    }
}

#[test]
fn replacing_a_field_clears_it_for_the_services_that_are_left_out() {
    let mut records = ServiceRecords::default();
    for (epoch, is_new) in [(Some(4), true), (Some(4), false), (None, true), (None, false)] {
        let fenced = epoch.into_iter().map(|epoch: u64| (service(), epoch)).collect();
        assert_eq!(records.replace(|it| &mut it.fenced, fenced), is_new);
        assert_eq!(records.of(&service()).fenced, epoch);
    }
}

const IP: [u8; 4] = [172, 16, 240, 10];

fn started(running: bool) -> docker::ContainerStatus {
    let found = seen(running, Some("08:00")).remove(&service()).unwrap().found;
    docker::ContainerStatus { address: Some(IP.into()), ..found }
}

#[test]
fn a_started_container_is_reached_without_a_list_and_an_older_list_does_not_end_it() {
    let mut found = Observed::default();
    let asked = Instant::now();
    let now = asked + Duration::from_secs(1);
    let later = asked + Duration::from_secs(2);
    found.update_containers(seen(false, None), asked);
    assert!(found.note_running(&started(true), now));
    assert_eq!(found.backend(&service()), Some(IpAddr::from(IP)));

    let mut older = seen(false, None);
    found.keep_later_starts(&mut older, asked);
    found.update_containers(older, later);
    assert_eq!((found.backend(&service()), ended_count(&found, later)), (Some(IpAddr::from(IP)), 0));

    let mut newer = seen(false, Some("08:00"));
    found.keep_later_starts(&mut newer, later);
    found.update_containers(newer, later);
    assert_eq!((found.backend(&service()), ended_count(&found, later)), (None, 1));
}

#[test]
fn a_container_that_has_ended_or_was_not_listed_is_left_to_the_list() {
    let mut found = Observed::default();
    let now = Instant::now();
    assert!(!found.note_running(&started(true), now), "none was listed");
    found.update_containers(seen(false, None), now);
    assert!(!found.note_running(&started(false), now), "it ended at once");
    assert!(
        !found.note_running(&docker::ContainerStatus { id: "2".into(), ..started(true) }, now),
        "another one"
    );
    found.update_containers(seen(false, Some("08:00")), now);
    assert!(!found.note_running(&started(true), now), "a list has shown its end already");
    assert_eq!((found.backend(&service()), ended_count(&found, now)), (None, 1));
}
