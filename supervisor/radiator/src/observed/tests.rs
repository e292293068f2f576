//! Containers that start and end, and an engine that goes away.

use super::service::RESTART_BACKOFF;
use super::*;
use std::net::IpAddr;
use thermidor_model::telemetry::ENGINE_AWAY_TIMEOUT_MS;

pub(super) fn service() -> ServiceName {
    ServiceName::new("lamp").unwrap()
}

pub(super) fn seen(running: bool, started_at: Option<&str>) -> BTreeMap<ServiceName, ObservedContainer> {
    let status = docker::ContainerStatus {
        epoch: 4,
        running,
        exit_code: (started_at.is_some() && !running).then_some(3),
        started_at: started_at.map(str::to_owned),
        ..docker::ContainerStatus::new(service(), "1".into())
    };
    [(service(), ObservedContainer { status, is_current: true, awaits_image: false })].into()
}

pub(super) fn ended_count(observed: &Observed, now: Instant) -> u32 {
    observed.instance(&service(), now).map_or(0, |i| i.ended_count)
}

#[test]
fn a_container_that_ends_between_two_checks_is_noticed_and_pauses_longer_each_time() {
    let mut observed = Observed::default();
    let now = Instant::now();
    observed.update_containers(seen(false, None), now);
    assert_eq!(ended_count(&observed, now), 0, "made, not started yet");

    observed.update_containers(seen(false, Some("08:00")), now);
    assert_eq!(ended_count(&observed, now), 1);
    observed.update_containers(seen(false, Some("08:00")), now);
    assert_eq!(ended_count(&observed, now), 1, "the same end");

    observed.update_containers(seen(true, Some("08:01")), now);
    observed.update_containers(seen(false, Some("08:01")), now);
    assert_eq!(ended_count(&observed, now), 2);
    assert_eq!(observed.instance(&service(), now).unwrap().detail, "ended with code 3");

    let resting = |after: Duration| !observed.actual(BTreeMap::new(), now + after).backing_off.is_empty();
    assert!(resting(RESTART_BACKOFF.first) && !resting(RESTART_BACKOFF.first * 2));
}

#[test]
fn an_end_by_itself_is_told_from_a_stop_a_failed_start_and_the_end_of_the_engine() {
    let mut observed = Observed::default();
    let now = Instant::now();
    let by_itself =
        |observed: &Observed| observed.actual(BTreeMap::new(), now).ended_by_itself.contains(&service());

    observed.update_containers(seen(false, None), now);
    observed.services.edit(&service()).record_crash(4, "Docker refused to start lamp".into(), now);
    assert!(!by_itself(&observed), "it has not run");
    for _ in 0..2 {
        observed.update_containers(seen(false, Some("08:00")), now);
        assert!(by_itself(&observed) && observed.instance(&service(), now).unwrap().ended_by_itself);
    }

    observed.update_containers(seen(true, Some("08:01")), now);
    observed.record_engine_failure("Docker is gone".into(), now, |_| true);
    observed.update_containers(seen(false, Some("08:01")), now);
    assert!(!by_itself(&observed), "the engine has ended it");

    observed.update_containers(seen(true, Some("08:02")), now);
    observed.services.edit(&service()).is_stopping = true;
    observed.update_containers(seen(false, Some("08:02")), now);
    assert!(!by_itself(&observed), "it was stopped");
}

#[test]
fn a_failed_start_counts_as_an_end_and_is_retried_after_a_pause() {
    let mut observed = Observed::default();
    let now = Instant::now();
    observed.update_containers(seen(false, None), now);
    for _ in 0..2 {
        observed.services.edit(&service()).record_crash(4, "Docker refused to start lamp".into(), now);
    }
    let instance = observed.instance(&service(), now).unwrap();
    assert_eq!((instance.ended_count, instance.detail.as_str()), (2, "Docker refused to start lamp"));
    assert!(!observed.actual(BTreeMap::new(), now).backing_off.is_empty());
}

#[test]
fn a_failed_try_is_told_during_the_next_one_with_the_same_image() {
    let mut record = ServiceRecord::default();
    let first = record.readiness_during_attempt("lamp:1");
    record.record_attempt("lamp:1", &Readiness::Failed("no such package".into()));
    record.record_attempt("lamp:1", &Readiness::Preparing("Docker is busy".into()));
    let again = "its image is being downloaded or built again (the last try failed: no such package)";
    assert_eq!(record.readiness_during_attempt("lamp:1"), Readiness::Preparing(again.into()));
    assert!(record.failed_preparation.as_ref().unwrap().is_retrying);

    assert_eq!(record.readiness_during_attempt("lamp:2"), first, "home.yaml was corrected");
    record.record_attempt("lamp:1", &Readiness::Ready);
    assert_eq!(record.readiness_during_attempt("lamp:1"), first);
}

#[test]
fn an_engine_that_has_never_answered_needs_a_person_only_after_a_minute() {
    let mut observed = Observed::default();
    let now = Instant::now();
    let is_failure_after = |observed: &mut Observed, seconds| {
        let at = now + Duration::from_secs(seconds);
        observed.record_engine_failure("no socket".into(), at, |_| false);
        let needs_a_person = observed.problems(&thermidor_model::ProblemSubject::Home)[0].needs_a_person();
        (needs_a_person, matches!(observed.readiness(&service(), at), Readiness::Failed(_)))
    };
    let after_boot = [0, 59, 60].map(|seconds| is_failure_after(&mut observed, seconds));
    assert_eq!(after_boot, [(false, false), (false, false), (true, true)]);

    observed.update_containers(BTreeMap::new(), now);
    assert_eq!(is_failure_after(&mut observed, 61), (true, false));
}

#[test]
fn containers_that_ended_with_their_engine_are_noticed_and_fail_over_later() {
    let mut observed = Observed::default();
    let now = Instant::now();
    observed.services.edit(&service()).readiness = Some(Readiness::Ready);
    observed.update_containers(seen(true, Some("08:00")), now);
    let runs = |observed: &Observed| observed.instance(&service(), now).unwrap().running;

    assert!(observed.record_engine_failure("Docker is gone".into(), now, |_| true));
    assert!(runs(&observed), "containers outlive an engine that is killed");
    assert!(!observed.record_engine_failure("Docker is gone".into(), now, |_| true), "nothing new");

    assert!(observed.record_engine_failure("Docker is gone".into(), now, |_| false));
    assert!(!runs(&observed));
    assert!(matches!(observed.readiness(&service(), now), Readiness::Preparing(_)));
    assert!(matches!(observed.readiness(&service(), now + ENGINE_RESTART_TIMEOUT), Readiness::Failed(_)));
    assert_eq!(observed.engine_away_ms(now + ENGINE_RESTART_TIMEOUT), 10_000);

    observed.services.edit(&service()).start.record_request();
    assert_eq!(
        observed.instance(&service(), now),
        None,
        "the engine may have started it before it went away"
    );

    observed.update_containers(seen(false, Some("08:00")), now);
    assert_eq!(observed.readiness(&service(), now + ENGINE_RESTART_TIMEOUT), Readiness::Ready);
    assert_eq!(ended_count(&observed, now), 0, "it did not crash");
    assert_eq!(observed.engine_away_ms(now + ENGINE_RESTART_TIMEOUT), 0);
}

#[test]
fn containers_only_wait_while_none_runs_or_is_to_run_and_the_engine_answers() {
    let mut observed = Observed::default();
    let now = Instant::now();
    let state = thermidor_model::testing::serving_home(3, 1);
    observed.update_containers(seen(false, None), now);
    assert_eq!(observed.standbys(&state, 2), Some(vec![service()]));
    assert_eq!(observed.standbys(&state, 1), None, "a service is active there");

    observed.record_engine_failure("Docker is gone".into(), now, |_| false);
    assert_eq!(observed.standbys(&state, 2), None);
    observed.update_containers(seen(true, Some("08:00")), now);
    assert_eq!(observed.standbys(&state, 2), None);
}

#[test]
fn a_slow_start_is_no_reason_to_start_elsewhere() {
    let mut observed = Observed::default();
    let now = Instant::now();
    observed.services.edit(&service()).start.record_request();
    observed.update_containers(seen(false, None), now);
    observed.record_engine_failure("Docker did not answer".into(), now, |_| false);
    assert_eq!(observed.instance(&service(), now + ENGINE_RESTART_TIMEOUT), None, "it may run at any moment");

    observed.services.edit(&service()).start.record_return();
    observed.update_containers(seen(false, None), now);
    observed.record_engine_failure("Docker is gone".into(), now, |_| false);
    assert!(!observed.instance(&service(), now).unwrap().running);
}

#[test]
fn a_container_that_was_stopped_without_its_engine_stays_ended() {
    let mut observed = Observed::default();
    let now = Instant::now();
    observed.update_containers(seen(true, Some("08:00")), now);
    observed.services.edit(&service()).is_stopping = true;
    observed.set_ended(&service());
    observed.record_engine_failure("Docker is gone".into(), now, |_| true);
    assert!(!observed.actual(BTreeMap::new(), now).containers[&service()].running);
    observed.update_containers(seen(false, Some("08:00")), now);
    assert_eq!(ended_count(&observed, now), 0, "it did not crash");
}

#[test]
fn one_that_is_stopped_on_purpose_or_was_found_ended_has_not_died() {
    let mut observed = Observed::default();
    let now = Instant::now();
    observed.update_containers(seen(false, Some("08:00")), now);
    assert_eq!(ended_count(&observed, now), 0, "it ended before this daemon looked");

    observed.update_containers(seen(true, Some("08:01")), now);
    observed.services.edit(&service()).is_stopping = true;
    observed.update_containers(seen(false, Some("08:01")), now);
    assert_eq!(ended_count(&observed, now), 0);
}

#[test]
fn a_start_stays_open_when_the_home_gives_up_on_the_engine_and_is_awaited_again_after_a_list() {
    let mut observed = Observed::default();
    let now = Instant::now();
    let later = now + Duration::from_millis(ENGINE_AWAY_TIMEOUT_MS);
    observed.update_containers(seen(false, None), now);
    observed.services.edit(&service()).start.record_request();
    for (at, expected) in [(now, StartState::Requested), (later, StartState::Overdue)] {
        observed.record_engine_failure("Docker did not answer".into(), at, |_| false);
        assert_eq!(observed.services.of(&service()).start, expected);
    }
    assert!(observed.instance(&service(), later).is_some());

    observed.update_containers(seen(false, None), later);
    assert_eq!(observed.services.of(&service()).start, StartState::Requested);
}

#[test]
fn a_restart_ends_with_the_run_and_a_stop_outlasts_the_container() {
    let mut observed = Observed::default();
    let now = Instant::now();
    observed.update_containers(seen(true, Some("08:00")), now);
    let record = observed.services.edit(&service());
    record.needs_restart = true;
    record.is_stopping = true;

    for (listed, needs_restart) in [(seen(true, Some("08:00")), true), (BTreeMap::new(), false)] {
        observed.update_containers(listed, now);
        let record = observed.services.of(&service());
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
    let found = seen(running, Some("08:00")).remove(&service()).unwrap().status;
    docker::ContainerStatus { address: Some(IP.into()), ..found }
}

#[test]
fn a_started_container_is_reached_without_a_list_and_an_older_list_does_not_end_it() {
    let mut observed = Observed::default();
    let requested_at = Instant::now();
    let now = requested_at + Duration::from_secs(1);
    let later = requested_at + Duration::from_secs(2);
    observed.update_containers(seen(false, None), requested_at);
    assert!(observed.record_running(&started(true), now));
    assert_eq!(observed.backend(&service()), Some(IpAddr::from(IP)));

    let mut older = seen(false, None);
    observed.keep_later_starts(&mut older, requested_at);
    observed.update_containers(older, later);
    assert_eq!((observed.backend(&service()), ended_count(&observed, later)), (Some(IpAddr::from(IP)), 0));

    let mut newer = seen(false, Some("08:00"));
    observed.keep_later_starts(&mut newer, later);
    observed.update_containers(newer, later);
    assert_eq!((observed.backend(&service()), ended_count(&observed, later)), (None, 1));
}

#[test]
fn a_container_that_has_ended_or_was_not_listed_is_left_to_the_list() {
    let mut observed = Observed::default();
    let now = Instant::now();
    assert!(!observed.record_running(&started(true), now), "none was listed");
    observed.update_containers(seen(false, None), now);
    assert!(!observed.record_running(&started(false), now), "it ended at once");
    assert!(
        !observed.record_running(&docker::ContainerStatus { id: "2".into(), ..started(true) }, now),
        "another one"
    );

    observed.update_containers(seen(false, Some("08:00")), now);
    assert!(!observed.record_running(&started(true), now), "a list has shown its end already");
    assert_eq!((observed.backend(&service()), ended_count(&observed, now)), (None, 1));
}
