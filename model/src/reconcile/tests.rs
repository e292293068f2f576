//! A table of states and steps, and a service's way from nothing to running and back.

use super::*;
use crate::command::Command;
use crate::placement::StopReason;
use crate::spec::OnDegraded;
use crate::testing::{box_volume, complete, done, home_with_job, mail, serving_home};

const ME: NodeId = 1;

fn container(running: bool, epoch: u64) -> BTreeMap<ServiceName, Container> {
    [(mail(), Container { running, epoch, current: true })].into()
}

/// A service that runs in epoch 1.
fn serving() -> Actual {
    Actual {
        containers: container(true, 1),
        engine_answers: true,
        devices: [(box_volume(), Device::Attached(1))].into(),
        leases: [(mail(), 1)].into(),
        ..Actual::default()
    }
}

fn next(state: &State, actual: &Actual) -> Step {
    reconcile(state, ME, actual).remove(&mail()).unwrap()
}

fn only_box() -> BTreeSet<VolumeName> {
    [box_volume()].into()
}

#[test]
fn a_changed_service_stops_only_once_its_new_image_is_present() {
    let state = serving_home(3, ME);
    let mut actual = serving();
    actual.containers = [(mail(), Container { running: true, epoch: 1, current: false })].into();
    actual.awaiting_image = [mail()].into();
    assert_eq!(next(&state, &actual), Step::Prepare);
    actual.awaiting_image.clear();
    assert_eq!(next(&state, &actual), Step::Stop { epoch: 1 });
}

#[test]
fn a_service_is_prepared_attached_and_started_in_order() {
    let state = serving_home(3, ME);
    let mut actual = Actual { devices: [(box_volume(), Device::Absent)].into(), ..Actual::default() };
    assert_eq!(next(&state, &actual), Step::Wait("waits for its lease"));

    actual.leases = [(mail(), 1)].into();
    assert_eq!(next(&state, &actual), Step::Wait("waits for its volume's process"));
    actual.devices = [(box_volume(), Device::Detached(0))].into();
    assert_eq!(next(&state, &actual), Step::Attach { epoch: 1, volumes: [(box_volume(), 1)].into() });

    actual.devices = [(box_volume(), Device::Attached(1))].into();
    assert_eq!(next(&state, &actual), Step::Wait("waits for the container engine"));
    actual.engine_answers = true;
    assert_eq!(next(&state, &actual), Step::Prepare);

    actual.containers = container(false, 0);
    assert_eq!(next(&state, &actual), Step::Start { epoch: 1 });
    actual.containers = container(true, 1);
    assert_eq!(next(&state, &actual), Step::Wait("runs"));
}

#[test]
fn the_parts_of_an_app_start_only_under_the_conditions_of_a_service() {
    let mut state = serving_home(3, ME);
    state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap().app = Some(Box::default());
    let with = |due, running| Actual {
        apps: [(mail(), due)].into(),
        containers: container(running, 1),
        ..serving()
    };
    let start = Step::Start { epoch: 1 };
    let stop = Step::Stop { epoch: 1 };

    for running in [false, true] {
        let due = || with(PartsDue::Start, running);
        assert_eq!(next(&state, &due()), start);
        assert!(matches!(next(&state, &with(PartsDue::Nothing, running)), Step::Wait(_)));
        for hindered in [
            Actual { leases: [].into(), ..due() },
            Actual { fenced: [(mail(), 1)].into(), ..due() },
            Actual { devices: [(box_volume(), Device::Broken(1))].into(), ..due() },
            Actual { stopped_for_backup: [mail()].into(), ..due() },
            Actual { engine_answers: false, ..due() },
        ] {
            assert_ne!(next(&state, &hindered), start, "{hindered:?}");
        }
    }

    assert_eq!(next(&state, &with(PartsDue::StopAll, true)), stop);
    let some = next(&state, &with(PartsDue::StopSome, true));
    assert_eq!(some, Step::StopParts { epoch: 1 });
    assert!(some.gives_way_to(&Step::Kill) && some.gives_way_to(&stop) && !some.gives_way_to(&start));

    let awaiting = |due| Actual {
        containers: [(mail(), Container { running: true, epoch: 1, current: false })].into(),
        awaiting_image: [mail()].into(),
        ..with(due, true)
    };
    assert_eq!(next(&state, &awaiting(PartsDue::Start)), start);
    assert_eq!(next(&state, &awaiting(PartsDue::Retry)), Step::Prepare);
}

#[test]
fn a_container_is_prepared_before_the_lease_is_granted() {
    let state = serving_home(1, ME);
    let devices = [(box_volume(), Device::Detached(0))].into();
    let mut actual = Actual { devices, engine_answers: true, ..Actual::default() };
    assert_eq!(next(&state, &actual), Step::Prepare, "the engine has lost its container");
    actual.containers = container(false, 0);
    assert_eq!(next(&state, &actual), Step::Wait("waits for its lease"));
}

#[test]
fn a_planned_stop_ends_the_container_detaches_the_volume_and_reports() {
    let mut state = serving_home(3, ME);
    done(
        &mut state,
        Command::Stop { service: mail(), epoch_was: 1, next: Some(2), reason: StopReason::Requested },
    );

    let mut actual = serving();
    assert_eq!(next(&state, &actual), Step::Stop { epoch: 1 });
    actual.containers = container(false, 1);
    assert_eq!(next(&state, &actual), Step::Detach { volumes: only_box(), force: false });
    actual.devices = [(box_volume(), Device::Detached(1))].into();
    assert_eq!(next(&state, &actual), Step::ReportStopped { epoch: 1 });
}

#[test]
fn a_stopping_service_is_killed_when_its_volume_fails_or_its_lease_is_fenced() {
    let mut state = serving_home(3, ME);
    done(
        &mut state,
        Command::Stop { service: mail(), epoch_was: 1, next: Some(2), reason: StopReason::Requested },
    );

    let stopping = next(&state, &serving());
    let with = |device| Actual { devices: [(box_volume(), device)].into(), ..serving() };
    let fenced = Actual { fenced: [(mail(), 1)].into(), ..serving() };
    for actual in [with(Device::Broken(1)), with(Device::Absent), fenced] {
        assert_eq!(next(&state, &actual), Step::Kill, "{actual:?}");
    }
    assert!(stopping.gives_way_to(&Step::Kill), "the stop may be under way");

    let ended = Actual { containers: container(false, 1), ..with(Device::Broken(1)) };
    let detach = next(&state, &ended);
    assert_eq!(detach, Step::Detach { volumes: only_box(), force: true });
    assert!(!stopping.gives_way_to(&stopping) && !stopping.gives_way_to(&detach));
}

#[test]
fn a_dead_volume_process_ends_the_container_and_returns_the_lease() {
    let state = serving_home(3, ME);
    let mut actual = serving();
    actual.devices = [(box_volume(), Device::Absent)].into();
    assert_eq!(next(&state, &actual), Step::Kill, "it writes to a device that is gone");
    actual.devices = [(box_volume(), Device::Broken(1))].into();
    assert_eq!(next(&state, &actual), Step::Kill);

    actual.containers = container(false, 1);
    assert_eq!(next(&state, &actual), Step::Detach { volumes: only_box(), force: true });
    actual.devices = [(box_volume(), Device::Detached(1))].into();
    assert_eq!(next(&state, &actual), Step::GiveBack { epoch: 1 }, "an epoch is attached once");
}

#[test]
fn a_fenced_epoch_is_never_started_again() {
    let state = serving_home(3, ME);
    let mut actual = serving();
    actual.fenced = [(mail(), 1)].into();
    assert_eq!(next(&state, &actual), Step::Kill);
    actual.containers = container(false, 1);
    assert_eq!(next(&state, &actual), Step::Detach { volumes: only_box(), force: true });
    actual.devices = [(box_volume(), Device::Detached(1))].into();
    assert_eq!(next(&state, &actual), Step::GiveBack { epoch: 1 });
}

#[test]
fn a_container_that_was_removed_after_its_epoch_is_prepared_for_the_next_one() {
    let state = serving_home(3, ME);
    let mut actual = Actual { containers: [].into(), ..serving() };
    actual.devices = [(box_volume(), Device::Detached(1))].into();
    assert_eq!(next(&state, &actual), Step::GiveBack { epoch: 1 }, "another radiator may be ready");
    actual.leases.clear();
    assert_eq!(next(&state, &actual), Step::Prepare);

    actual.devices = [(box_volume(), Device::Absent)].into();
    actual.fenced = [(mail(), 1)].into();
    assert_eq!(next(&state, &actual), Step::Prepare);
    actual.containers = container(false, 0);
    assert_eq!(next(&state, &actual), Step::GiveBack { epoch: 1 });
}

#[test]
fn without_a_guard_the_daemon_kills_services_that_have_no_lease() {
    let mut state = serving_home(3, ME);
    let mut actual = Actual { lacks_guard: true, ..serving() };
    assert_eq!(next(&state, &actual), Step::Wait("runs"), "the next guard takes over the lease");
    actual.leases.clear();
    assert_eq!(next(&state, &actual), Step::Kill);

    done(
        &mut state,
        Command::Stop { service: mail(), epoch_was: 1, next: Some(2), reason: StopReason::Requested },
    );
    assert_eq!(next(&state, &actual), Step::Kill, "without a grace period");
    actual.leases = [(mail(), 1)].into();
    assert_eq!(next(&state, &actual), Step::Stop { epoch: 1 });
}

#[test]
fn a_standby_prepares_the_container_but_runs_and_mounts_nothing() {
    let state = serving_home(3, 2);
    let mut actual = serving();
    assert_eq!(next(&state, &actual), Step::Kill, "another is active");

    actual.containers = container(false, 0);
    assert_eq!(next(&state, &actual), Step::Detach { volumes: only_box(), force: true });
    actual.devices = [(box_volume(), Device::Detached(0))].into();
    assert_eq!(next(&state, &actual), Step::Wait("is on standby"));

    actual.containers.clear();
    assert_eq!(next(&state, &actual), Step::Prepare);
    actual.engine_answers = false;
    assert_eq!(next(&state, &actual), Step::Wait("waits for the container engine"));
}

#[test]
fn a_container_of_another_epoch_or_of_no_service_is_killed() {
    let state = serving_home(3, ME);
    let mut actual = serving();
    actual.containers = container(true, 0);
    assert_eq!(next(&state, &actual), Step::Kill);
    let stray = ServiceName::new("stray").unwrap();
    actual.containers.insert(stray.clone(), Container { running: true, epoch: 1, current: true });
    assert_eq!(reconcile(&state, ME, &actual)[&stray], Step::Kill);
}

#[test]
fn a_service_stops_for_its_backup_and_starts_again_in_the_same_epoch() {
    let state = serving_home(3, ME);
    let mut actual = Actual { stopped_for_backup: [mail()].into(), ..serving() };
    assert_eq!(next(&state, &actual), Step::Stop { epoch: 1 });
    actual.containers = container(false, 1);
    assert_eq!(next(&state, &actual), Step::Wait("is stopped for its backup"));
    actual.stopped_for_backup.clear();
    assert_eq!(next(&state, &actual), Step::Start { epoch: 1 });
}

#[test]
fn a_silent_service_is_stopped_and_starts_again_in_the_same_epoch() {
    let state = serving_home(3, ME);
    let mut actual = Actual { to_restart: [mail()].into(), ..serving() };
    assert_eq!(next(&state, &actual), Step::Stop { epoch: 1 });
    actual.containers = container(false, 1);
    assert_eq!(next(&state, &actual), Step::Start { epoch: 1 });
}

#[test]
fn below_durability_with_on_degraded_stop_only_the_container_stops() {
    let mut state = serving_home(3, ME);
    for volume in state.volumes.values_mut() {
        volume.on_degraded = OnDegraded::Stop;
        volume.in_sync = [ME].into();
    }

    let mut actual = serving();
    assert_eq!(next(&state, &actual), Step::Stop { epoch: 1 });
    actual.containers = container(false, 1);
    assert_eq!(
        next(&state, &actual),
        Step::Wait("waits until enough replicas are in sync (on_degraded: stop)")
    );

    for volume in state.volumes.values_mut() {
        volume.in_sync = [ME, 2].into();
    }
    assert_eq!(next(&state, &actual), Step::Start { epoch: 1 });
}

#[test]
fn a_changed_declaration_recreates_the_container_in_the_same_epoch() {
    let state = serving_home(3, ME);
    let mut actual = serving();
    actual.containers = [(mail(), Container { running: true, epoch: 1, current: false })].into();
    assert_eq!(next(&state, &actual), Step::Stop { epoch: 1 });
    actual.containers = [(mail(), Container { running: false, epoch: 1, current: false })].into();
    assert_eq!(next(&state, &actual), Step::Prepare);
    actual.backing_off = [mail()].into();
    actual.containers = container(false, 1);
    assert_eq!(next(&state, &actual), Step::Wait("waits before its next start"));
}

#[test]
fn a_service_blocked_by_a_restore_stops_but_its_volume_stays_attached() {
    use crate::restore::{RestoreOptions, RestoreOrder, RestoreStage};
    let mut state = serving_home(3, ME);
    let order = |order| Command::Restore { service: mail(), order };
    let options = RestoreOptions::default();
    done(&mut state, order(RestoreOrder::Begin { options }));
    let mut actual = serving();
    assert_eq!(next(&state, &actual), Step::Wait("runs"), "while its files are brought");

    let stage = RestoreStage::Filling { held: false };
    done(&mut state, order(RestoreOrder::Done { number: 1, stage, earlier: false }));
    assert_eq!(next(&state, &actual), Step::Stop { epoch: 1 });
    actual.containers = container(false, 1);
    assert_eq!(next(&state, &actual), Step::Wait("waits while restored files are swapped in"));

    let stage = RestoreStage::Swapping;
    done(&mut state, order(RestoreOrder::Done { number: 1, stage, earlier: true }));
    assert_eq!(next(&state, &actual), Step::Start { epoch: 1 });
}

#[test]
fn a_recovered_services_container_is_created_but_not_started() {
    use crate::restore::{Restore, RestoreOptions};
    let mut state = serving_home(3, ME);
    state.restores_begun = 1;
    let restore = Restore::new(1, RestoreOptions::default(), true, 1);
    state.restores.insert(mail(), restore);
    let mut actual = serving();
    actual.containers.clear();
    assert_eq!(next(&state, &actual), Step::Prepare);
    actual.containers = container(false, 0);
    assert_eq!(next(&state, &actual), Step::Wait("waits until its data is restored from a backup"));
}

#[test]
fn with_restart_no_a_container_that_ended_by_itself_stays_ended_in_its_epoch() {
    let mut state = serving_home(3, ME);
    let ended = Actual { containers: container(false, 1), ended_by_itself: [mail()].into(), ..serving() };
    assert_eq!(next(&state, &ended), Step::Start { epoch: 1 }, "restart: always");

    let mut spec = state.spec().unwrap().clone();
    spec.services.get_mut(&mail()).unwrap().restart = false;
    let declared = crate::testing::declare(&state, spec);
    done(&mut state, declared);
    assert_eq!(next(&state, &ended), Step::Wait("has ended (restart: no)"));

    let stopped = Actual { containers: container(false, 1), ..serving() };
    assert_eq!(next(&state, &stopped), Step::Start { epoch: 1 }, "it was stopped for a backup");
    let earlier = Actual { containers: container(false, 0), ..ended };
    assert_eq!(next(&state, &earlier), Step::Start { epoch: 1 }, "it has not run in this epoch");
}

#[test]
fn a_completed_job_gets_its_volume_but_does_not_start_where_it_has_never_run() {
    let mut state = home_with_job();
    let unstarted = Actual { containers: container(false, 0), ..serving() };
    assert_eq!(next(&state, &unstarted), Step::Start { epoch: 1 });
    complete(&mut state);
    assert_eq!(next(&state, &unstarted), Step::Wait("has ended (restart: no)"));
    let detached = Actual { devices: [(box_volume(), Device::Detached(0))].into(), ..unstarted };
    assert!(matches!(next(&state, &detached), Step::Attach { .. }));
}

#[test]
fn a_paused_service_is_left_alone_unless_it_has_lost() {
    let mut state = serving_home(3, ME);
    let paused = || Actual { leases: [].into(), paused: [(mail(), 1)].into(), ..serving() };
    let outdated = [(mail(), Container { running: true, epoch: 1, current: false })].into();
    for actual in [
        paused(),
        Actual { containers: outdated, ..paused() },
        Actual { to_restart: [mail()].into(), ..paused() },
        Actual { engine_answers: false, ..paused() },
        Actual { lacks_guard: true, ..paused() },
    ] {
        assert_eq!(next(&state, &actual), Step::Wait("is paused"), "{actual:?}");
    }

    assert_eq!(next(&state, &Actual { containers: [].into(), ..paused() }), Step::Prepare);
    assert_eq!(
        next(&state, &Actual { devices: [(box_volume(), Device::Broken(1))].into(), ..paused() }),
        Step::Kill
    );
    assert_eq!(next(&serving_home(3, 2), &paused()), Step::Kill);

    // A frozen program would miss its time to stop, and its volume could not be flushed.
    state.services.get_mut(&mail()).unwrap().phase = Phase::Stop { next: Some(2) };
    assert_eq!(next(&state, &paused()), Step::Wait("is paused"));
    assert_eq!(
        next(&state, &Actual { containers: container(false, 1), ..paused() }),
        Step::Wait("is paused")
    );
}
