//! Tests a changed image in `apply`: the snapshot first, the way back, and what a script may do meanwhile.

use super::super::tests::notified_outcome;
use super::*;
use crate::command::{Command, Proposal};
use crate::event::MemberEvent;
use crate::reconcile::{Actual, Container, Device, Step, reconcile};
use crate::restore::{RestoreOptions, RestoreOrder};
use crate::spec::{BuildSpec, PartSpec, PortSpec};
use crate::testing::{
    app_with_contents, box_volume, declare, done, home_of, home_with_app, last_fact, mail, plain_service,
    serving_home,
};
use crate::update::{StageResult, UndoPeriod, UpdateOrder};
use crate::way_back::SNAPSHOT_MAX_MS;

const OLD: &str = "example/plain:1";
const NEW: &str = "example/plain:2";
const WATCH: UpdateOrder = UpdateOrder::Watch { wait_s: 5, timeout_s: 50 };

fn edit(state: &State, change: impl FnOnce(&mut ServiceSpec)) -> HomeSpec {
    let mut spec = state.spec().unwrap().clone();
    change(spec.services.get_mut(&mail()).unwrap());
    spec
}

fn apply(state: &mut State, change: impl FnOnce(&mut ServiceSpec)) {
    let command = declare(state, edit(state, change));
    done(state, command);
}

fn apply_image(state: &mut State, image: &str) {
    apply(state, |service| service.image = Some(image.into()));
}

fn agree(image: &str, version: &str) -> Command {
    let image = ImageVersion { image: image.into(), version: version.into() };
    Command::AgreeImageVersion { service: mail(), epoch: 1, part: WHOLE_SERVICE.into(), image }
}

fn order(order: UpdateOrder) -> Command {
    Command::Update { service: mail(), order }
}

fn is_refused(state: &mut State, at_ms: UnixMs, command: Command) -> bool {
    matches!(state.apply(&Proposal { at_ms, command }), Outcome::Refused(_))
}

fn report(state: &mut State, results: &[StageResult]) {
    for result in results {
        let Update { number, stage, .. } = state.updates[&mail()];
        done(state, order(UpdateOrder::Report { number, epoch: 1, stage, result: result.clone() }));
    }
}

fn failed() -> StageResult {
    StageResult::Failed("it ends".into())
}

/// Returns a home in which the new tag is applied, and the active has proposed its version.
fn fetching() -> State {
    let mut state = serving_home(3, 1);
    done(&mut state, agree(OLD, "sha256:a"));
    apply_image(&mut state, NEW);
    done(&mut state, agree(NEW, "sha256:b"));
    state
}

fn trying() -> State {
    let mut state = fetching();
    report(&mut state, &[StageResult::Done, StageResult::Snapshots([1, 2].into())]);
    state
}

/// Like [`trying`], for a service that was stopped when its tag changed, and has been started since.
fn trying_after_a_stop() -> State {
    let mut state = serving_home(3, 1);
    done(&mut state, agree(OLD, "sha256:a"));
    state.overrides.stopped.insert(mail());
    apply_image(&mut state, NEW);
    state.overrides.stopped.clear();
    done(&mut state, agree(NEW, "sha256:b"));
    report(&mut state, &[StageResult::Done, StageResult::Snapshots([1, 2].into())]);
    state
}

fn stage(state: &State) -> UpdateStage {
    state.updates[&mail()].stage
}

fn running_image(state: &State) -> (&str, Option<&str>) {
    let image = state.spec().unwrap().services[&mail()].image.as_deref().unwrap();
    (image, state.image_version(&mail(), image))
}

#[test]
fn the_old_version_runs_until_the_image_is_there_and_the_new_one_starts_after_the_snapshot() {
    let step = |state: &State, running, current, awaits_image: bool| {
        let actual = Actual {
            containers: [(mail(), Container { running, epoch: 1, current })].into(),
            awaiting_image: awaits_image.then(mail).into_iter().collect(),
            engine_answers: true,
            devices: [(box_volume(), Device::Attached(1))].into(),
            leases: [(mail(), 1)].into(),
            ..Actual::default()
        };
        reconcile(state, 1, &actual).remove(&mail()).unwrap()
    };

    let mut state = fetching();
    assert_eq!(step(&state, true, true, false), Step::Wait("runs"), "it was listed before");
    assert_eq!(step(&state, true, false, true), Step::Prepare);
    assert_eq!(step(&state, true, false, false), Step::Stop { epoch: 1 });

    for result in [StageResult::Done, StageResult::Snapshots([1].into())] {
        assert!(matches!(step(&state, false, true, false), Step::Wait(_)), "{:?}", stage(&state));
        report(&mut state, &[result]);
    }
    assert_eq!(step(&state, false, true, false), Step::Start { epoch: 1 });

    report(&mut state, &[StageResult::Done]);
    assert_eq!(stage(&state), UpdateStage::Cleaning(UpdateEnd::Good));
    assert_eq!(running_image(&state), (NEW, Some("sha256:b")));
    assert!(state.updates[&mail()].awaits_undo());
}

#[test]
fn the_orders_of_apply_count_also_if_the_snapshot_was_quicker() {
    let mut state = trying();
    done(&mut state, order(WATCH));
    let options = &state.updates[&mail()].options;
    assert_eq!((options.wait_s, options.timeout_s), (5, 50));

    let mut state = trying();
    done(&mut state, order(UpdateOrder::Waive));
    assert_eq!((stage(&state), running_image(&state).0), (UpdateStage::Over(UpdateEnd::StaysNew), NEW));
}

#[test]
fn a_failing_tag_goes_back_to_the_former_declaration_and_version_without_a_further_order() {
    let mut state = trying();
    let other = declare(&state, edit(&state, |service| service.image = Some("other".into())));
    assert!(is_refused(&mut state, 0, other));

    report(&mut state, &[failed()]);
    assert_eq!(running_image(&state).0, NEW, "the files have yet to change places");
    report(&mut state, &[StageResult::Done]);
    assert!(is_refused(&mut state, 0, agree(NEW, "sha256:b")), "a proposal that comes late");
    assert_eq!((stage(&state), running_image(&state)), (UpdateStage::Swapping, (OLD, Some("sha256:a"))));

    report(&mut state, &[StageResult::Done]);
    assert!(notified_outcome(&state).is_applied);
    apply_image(&mut state, NEW);
    done(&mut state, agree(NEW, "sha256:b"));
}

#[test]
fn that_of_a_stopped_service_stays_and_goes_back_when_asked_to() {
    let mut state = trying_after_a_stop();
    report(&mut state, &[failed()]);
    assert_eq!(notified_outcome(&state).undo, Some(UndoPeriod::Day));
    report(&mut state, &[StageResult::Done]);
    apply(&mut state, |service| service.user = Some("www".into()));
    assert_eq!((stage(&state), running_image(&state).0), (UpdateStage::Over(UpdateEnd::StaysNew), NEW));

    assert!(is_refused(&mut state, 1_000_001 + SNAPSHOT_MAX_MS, order(UpdateOrder::Undo)));
    done(&mut state, order(UpdateOrder::Undo));
    report(&mut state, &[StageResult::Done, StageResult::Done, StageResult::Done]);
    assert_eq!(
        (stage(&state), running_image(&state)),
        (UpdateStage::Over(UpdateEnd::WentBack), (OLD, Some("sha256:a")))
    );
    assert_eq!(state.spec().unwrap().services[&mail()].user, None);
    assert!(is_refused(&mut state, 1_000_000, order(UpdateOrder::Undo)));
}

#[test]
fn without_its_snapshot_the_new_version_starts_only_if_a_person_says_so() {
    let mut state = fetching();
    report(&mut state, &[StageResult::Done, failed()]);
    assert_eq!(
        (running_image(&state), notified_outcome(&state).end),
        ((OLD, Some("sha256:a")), UpdateEnd::Unchanged)
    );
    assert!(is_refused(&mut state, 0, order(UpdateOrder::Waive)));
    apply_image(&mut state, NEW);
    done(&mut state, order(UpdateOrder::Waive));
    assert!(state.open_update(&mail()).is_none() && running_image(&state).0 == NEW);
}

#[test]
fn a_correction_before_the_switch_keeps_the_version_that_ran_as_the_way_back() {
    let mut state = fetching();
    apply_image(&mut state, "example/plain:3");
    let applied = MemberEvent::Applied { revision: 3, added: vec![], changed: vec![mail()], removed: vec![] };
    assert_eq!(*last_fact(&state), applied.into());
    assert_eq!(state.updates[&mail()].former().unwrap().spec.image.as_deref(), Some(OLD));
    apply_image(&mut state, OLD);
    assert_eq!(
        (stage(&state), running_image(&state)),
        (UpdateStage::Over(UpdateEnd::Unchanged), (OLD, Some("sha256:a")))
    );
}

#[test]
fn what_a_script_did_after_apply_is_still_accepted() {
    for state in [fetching(), trying_after_a_stop()] {
        let mut without = state.spec().unwrap().clone();
        without.services.clear();
        let restore = RestoreOrder::Begin { options: RestoreOptions::default() };
        for command in [declare(&state, without), Command::Restore { service: mail(), order: restore }] {
            let mut next = state.clone();
            done(&mut next, command);
            assert_eq!(stage(&next), UpdateStage::Over(UpdateEnd::StaysNew));
            assert!(is_refused(&mut next, 1_000_000, order(UpdateOrder::Undo)));
        }

        let mut next = state.clone();
        let pulled = ImageVersion { image: NEW.into(), version: "sha256:c".into() };
        done(&mut next, Command::SetImageVersions { images: [(mail(), pulled)].into() });
        apply_image(&mut next, "example/plain:3");
        assert!(next.awaits_snapshot(&mail()));
    }
}

#[test]
fn going_back_leaves_a_port_to_the_service_that_has_it_now() {
    let port = |published| PortSpec { published, target: 80, proxy_protocol: false };
    let mut state = serving_home(3, 1);
    apply(&mut state, |service| service.ports = vec![port(80), port(81)]);
    let mut spec = edit(&state, |service| {
        service.image = Some(NEW.into());
        service.ports = vec![];
    });
    spec.services.insert("proxy".parse().unwrap(), ServiceSpec { ports: vec![port(80)], ..plain_service() });
    let command = declare(&state, spec);
    done(&mut state, command);

    done(&mut state, order(UpdateOrder::Cancel));
    assert_eq!(state.spec().unwrap().services[&mail()].ports, [port(81)]);
}

#[test]
fn the_files_of_the_former_declaration_are_kept_for_as_long_as_it_may_return() {
    let mut state = serving_home(3, 1);
    let build = |hash: &str| {
        let context = ".".into();
        let dockerfile = "Dockerfile".into();
        Some(BuildSpec { context, dockerfile, args: BTreeMap::new(), hash: Some(hash.into()) })
    };

    apply(&mut state, |service| service.build = build("old"));
    let next = edit(&state, |service| {
        service.image = Some(NEW.into());
        service.build = build("new");
    });
    let was = state.spec().unwrap().services[&mail()].clone();
    assert_eq!(state.ways_back(&next), [&was]);

    state.overrides.stopped.insert(mail());
    let command = declare(&state, next.clone());
    done(&mut state, command);
    state.overrides.stopped.clear();
    report(&mut state, &[StageResult::Done, StageResult::Snapshots([1].into()), failed(), StageResult::Done]);
    assert_eq!((state.ways_back(&next), state.used_context_files().len()), (vec![&was], 2));

    let command = declare(&state, next.clone());
    assert!(!is_refused(&mut state, 1_000_001 + SNAPSHOT_MAX_MS, command));
    assert_eq!((state.ways_back(&next), state.used_context_files().len()), (vec![], 1));
}

#[test]
fn no_update_begins_before_the_first_start() {
    let mut state = home_of(3);
    apply_image(&mut state, NEW);
    assert!(state.updates.is_empty());
}

#[test]
fn a_tag_counts_as_changed_also_if_its_part_has_another_name() {
    let service = |parts: &[(&str, &str)]| {
        let mut app = app_with_contents(&[]);
        let part = |image: &str| PartSpec { image: Some(image.into()), ..PartSpec::default() };
        app.parts = parts.iter().map(|(name, image)| ((*name).to_owned(), part(image))).collect();
        home_with_app("wiki", app).services.remove("wiki").unwrap()
    };
    let changes = |now: &[(&str, &str)]| {
        let changed = image_changes(&service(&[("app", "wiki:1"), ("db", "mysql")]), &service(now));
        changed.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    };

    assert_eq!(changes(&[("app", "wiki:2"), ("db", "mysql")]), "app from wiki:1 to wiki:2");
    assert_eq!(changes(&[("web", "wiki:2"), ("db", "mysql")]), "web from wiki:1 to wiki:2");
    assert_eq!(changes(&[("app", "wiki:1"), ("maria", "mariadb")]), "maria from mysql to mariadb");
    assert_eq!(changes(&[("web", "wiki:1"), ("db", "mysql:latest"), ("cache", "redis")]), "");
}
