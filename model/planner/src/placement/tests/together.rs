//! Apps that share networks and folders.

use super::fixture::*;
use crate::placement::{MoveObstacle, move_obstacle, staying_services};
use thermidor_model::app_hold::AppHold;
use thermidor_model::failure::Failure;
use thermidor_model::spec::{AppNetwork, AppSpec, HomeSpec, MountSource, PartMount, PartSpec, ServiceSpec};
use thermidor_model::state::Off;
use thermidor_model::telemetry::{LeaseState, Readiness};
use thermidor_model::testing::volume_spec;
use thermidor_model::{Command, NodeId};

/// `films` mounts the folder `media`, and is on a network with `hub` and `proxy`.
const APPS: [&str; 4] = ["films", "hub", "media", "proxy"];

fn add(spec: &mut HomeSpec, name: &str, replicas: u32) {
    let mut app = AppSpec { is_folder: name == "media", ..AppSpec::default() };
    if !app.is_folder {
        let source = MountSource::Shared { folder: service("media"), at: "folder".into() };
        let mut mounts = Vec::new();
        if name == "films" {
            mounts.push(PartMount { source, path: "/media".into(), read_only: false });
        }
        app.parts.insert("main".into(), PartSpec { mounts, ..PartSpec::default() });
        app.networks.insert("net".into(), AppNetwork { shared: Some("net".into()), ..AppNetwork::default() });
    }

    spec.services.insert(
        service(name),
        ServiceSpec { app: Some(app.into()), ports: vec![], ..service_spec(Some(name)) },
    );
    spec.volumes.insert(name.parse().unwrap(), volume_spec(1 << 30, replicas));
}

/// A home in which all apps have run in the salon for an hour. Cave is the second choice.
fn settled(replicas: u32) -> Home {
    let mut home = Home::declared(|spec| {
        spec.services.clear();
        spec.volumes.clear();
        APPS.iter().for_each(|name| add(spec, name, replicas));
    });
    home.demand_w = [(SALON, 30.0), (BUREAU, 10.0), (CAVE, 20.0)].into();
    home.run(5_000);
    assert_eq!((places(&home).as_str(), starts(&home)), ("ssss", 4));
    home.now_ms += 3_600_000;
    home.observe();
    home
}

/// The first letter of each app's radiator, in the order of their names.
fn places(home: &Home) -> String {
    let letter = |node| home.state.name_of(node).remove(0);
    home.state.services.values().map(|it| it.active.map_or('-', letter)).collect()
}

fn starts(home: &Home) -> u64 {
    home.state.services.values().map(|it| it.epoch).sum()
}

fn edit(home: &mut Home, change: impl FnOnce(&mut HomeSpec)) {
    let mut spec = home.state.spec().unwrap().clone();
    change(&mut spec);
    home.declare(spec);
}

fn confine(home: &mut Home, app: &str, to: &str) {
    edit(home, |spec| spec.services.get_mut(app).unwrap().place.only = [radiator(to)].into());
}

fn hub_lacks_its_stick(home: &mut Home, nodes: &[NodeId]) {
    let lacks = Readiness::Failed(Failure::lack(&["/dev/ttyUSB0".into()]));
    home.images_of = nodes.iter().map(|node| ((service("hub"), *node), lacks.clone())).collect();
}

fn unplug(home: &mut Home) {
    home.alive.remove(&SALON);
    home.observed.leader = BUREAU;
}

fn request_move(home: &mut Home, to: NodeId) {
    home.apply(Command::RequestMove { service: service("proxy"), to });
}

fn cool_bureau(home: &mut Home) {
    home.demand_w.insert(BUREAU, 250.0);
}

/// What happens, where the apps are afterwards, and how many starts that has taken.
type Row = (&'static str, fn(&mut Home), &'static str, u64);

fn check(rows: &[Row]) {
    for (what, happens, wanted, wanted_starts) in rows {
        let mut home = settled(3);
        happens(&mut home);
        home.run(40_000);
        assert_eq!(
            (places(&home).as_str(), starts(&home) - 4),
            (*wanted, *wanted_starts),
            "{what}: {:#?}",
            home.plan().reasons
        );
        assert!(
            home.state.services.values().all(|it| it.requested_move.is_none() && it.moving.is_none()),
            "{what}"
        );
    }
}

#[test]
fn a_group_moves_as_one_and_each_app_starts_once() {
    check(&[
        ("nothing", |_| {}, "ssss", 0),
        ("a move of one", |h| request_move(h, BUREAU), "bbbb", 4),
        ("a cold room", cool_bureau, "bbbb", 4),
        ("a power cut", unplug, "cccc", 4),
        ("no guard", |h| drop(h.missing_guards.insert(SALON, Default::default())), "cccc", 4),
        (
            "off",
            |h| drop(h.apply(Command::Off { node: SALON, off: Off { until_ms: None, power_off: false } })),
            "cccc",
            4,
        ),
        ("`place:` of one", |h| confine(h, "hub", "bureau"), "bbbb", 4),
        ("a stick is moved", |h| hub_lacks_its_stick(h, &[SALON, CAVE]), "bbbb", 4),
        (
            "a port of one is taken",
            |h| h.blocked_since_ms.extend([((SALON, service("proxy")), h.now_ms)]),
            "cccc",
            4,
        ),
        ("a new app", |h| edit(h, |spec| add(spec, "a-new-one", 3)), "sssss", 1),
    ]);
}

#[test]
fn one_app_holds_back_a_move_by_choice_but_no_failover() {
    check(&[
        (
            "heat",
            |h| {
                hub_lacks_its_stick(h, &[BUREAU]);
                cool_bureau(h);
            },
            "ssss",
            0,
        ),
        (
            "a move",
            |h| {
                hub_lacks_its_stick(h, &[BUREAU]);
                request_move(h, BUREAU);
            },
            "ssss",
            0,
        ),
        (
            "a move, with one that can run nowhere",
            |h| {
                hub_lacks_its_stick(h, &[SALON, BUREAU, CAVE]);
                request_move(h, BUREAU);
            },
            "bsbb",
            3,
        ),
        (
            "a move, with one stopped",
            |h| {
                h.state.overrides.stopped.insert(service("hub"));
                request_move(h, BUREAU);
            },
            "b-bb",
            3,
        ),
        (
            "a power cut, and a second stick",
            |h| {
                hub_lacks_its_stick(h, &[CAVE]);
                unplug(h);
            },
            "bbbb",
            4,
        ),
        (
            "a power cut, and no second stick",
            |h| {
                hub_lacks_its_stick(h, &[BUREAU, CAVE]);
                unplug(h);
            },
            "cscc",
            3,
        ),
        (
            "the stick is back",
            |h| {
                hub_lacks_its_stick(h, &[BUREAU, CAVE]);
                unplug(h);
                h.run(20_000);
                hub_lacks_its_stick(h, &[SALON, CAVE]);
            },
            "bbbb",
            7,
        ),
        ("crashes", |h| h.deadly.extend([(SALON, 1)]), "ssss", 0),
        (
            "an image that comes late",
            |h| h.images_of.extend([((service("hub"), SALON), Readiness::Preparing("soon".into()))]),
            "ssss",
            0,
        ),
    ]);
}

#[test]
fn a_command_on_a_stopped_app_moves_none_that_run() {
    fn hold_hub(home: &mut Home, without_stick: &[NodeId]) {
        home.apply(Command::SetStopped { service: service("hub"), stopped: true });
        hub_lacks_its_stick(home, without_stick);
        home.run(5_000);
        let hold = AppHold { app: service("hub"), holder: CAVE, parts: [].into() };
        home.apply(Command::HoldApp { id: 7, hold });
    }
    check(&[
        ("it can join the others", |h| hold_hub(h, &[]), "ssss", 1),
        ("it can only be elsewhere", |h| hold_hub(h, &[SALON, CAVE]), "sbss", 1),
    ]);
}

#[test]
fn leases_that_end_one_after_the_other_lead_to_one_radiator() {
    let mut home = settled(3);
    unplug(&mut home);
    home.observed.silent_ms.insert(SALON, 5_000);

    for app in APPS {
        home.observed.leases.insert(service(app), LeaseState::Ended);
        let activations: Vec<_> = home
            .commands()
            .into_iter()
            .filter(|it| matches!(it, Command::Activate { .. } | Command::Stop { .. }))
            .collect();
        assert_eq!(activations.len(), 1, "only an app whose own lease has ended fails over: {activations:?}");
        home.apply(activations[0].clone());
        home.observed.reports.get_mut(&BUREAU).unwrap().demand_w = Some(250.0);
    }
    assert_eq!(places(&home), "cccc");
}

#[test]
fn replicas_go_to_the_same_radiators() {
    let mut home = settled(2);
    edit(&mut home, |spec| add(spec, "wiki", 2));
    home.run(5_000);
    assert!(home.state.volumes.values().all(|volume| volume.in_sync == [SALON, BUREAU].into()));
    unplug(&mut home);
    home.run(5_000);
    assert_eq!(places(&home), "bbbbb");
}

#[test]
fn a_group_does_not_flee_from_its_own_heat() {
    let mut home = settled(3);
    home.observed.reports.get_mut(&SALON).unwrap().service_w = APPS.map(|app| (service(app), 100.0)).into();
    assert_eq!(home.commands(), []);
}

#[test]
fn apps_that_cannot_be_together_run_apart_and_say_why() {
    let mut home = settled(3);
    confine(&mut home, "hub", "salon");
    let refused = move_obstacle(&home.state, &home.observed, home.now(), &service("films"), CAVE);
    assert!(
        matches!(&refused, Some(MoveObstacle::Lasting { reason, .. }) if reason.starts_with("it moves together with hub")),
        "{refused:?}"
    );

    confine(&mut home, "proxy", "cave");
    home.run(40_000);
    assert_eq!((places(&home).as_str(), starts(&home)), ("sssc", 5));
    assert_eq!(
        home.plan().reasons["proxy"].sentence,
        "proxy stays on cave: it can't follow films, hub, media to salon (excluded by `place: only` in home.yaml)"
    );
    assert_eq!(
        home.state.sharing_problems().iter().map(ToString::to_string).collect::<Vec<_>>(),
        [
            "the network net works on one radiator only, but its apps are apart (films, hub on salon; proxy on cave): \
          `thermidor explain proxy` says why"
        ]
    );
}

#[test]
fn thirty_apps_fail_over_together() {
    for count in [3, 30] {
        let mut home = Home::declared(|spec| {
            spec.services.clear();
            spec.volumes.clear();
            (0..count).for_each(|number| add(spec, &format!("app{number}"), 3));
        });
        home.demand_w = [(SALON, 30.0), (BUREAU, 10.0), (CAVE, 20.0)].into();
        home.run(5_000);
        unplug(&mut home);
        home.run(5_000);
        assert_eq!((places(&home), starts(&home)), ("c".repeat(count), 2 * count as u64));
    }
}

#[test]
fn an_app_that_lacks_something_everywhere_else_is_named_and_stops_only_for_a_power_off() {
    for (power_off, named, wanted) in [(true, &["hub"][..], "c-cc"), (false, &APPS[..], "ssss")] {
        let mut home = settled(3);
        hub_lacks_its_stick(&mut home, &[BUREAU, CAVE]);
        home.run(2_000);
        let staying = staying_services(&home.state, &home.observed, home.now(), SALON, power_off);
        assert_eq!(Vec::from_iter(staying.iter().map(|(name, _)| name.as_str())), named);
        assert!(staying.iter().any(|(_, reason)| reason.contains("/dev/ttyUSB0")), "{staying:?}");

        home.apply(Command::Off { node: SALON, off: Off { until_ms: None, power_off } });
        home.run(40_000);
        assert_eq!(places(&home), wanted);
    }
}

#[test]
fn only_a_folder_that_is_stopped_is_to_be_started() {
    let mut home = settled(3);
    home.state.services.get_mut("media").unwrap().active = Some(CAVE);
    let hint = |home: &Home| home.state.sharing_problems().remove(0).hint.unwrap();
    assert!(hint(&home).starts_with("`thermidor explain films`"));
    home.state.overrides.stopped.insert(service("media"));
    assert_eq!(hint(&home), "run `thermidor start media`");
}
