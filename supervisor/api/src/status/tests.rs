//! Warnings about services that do not run, devices that did not grow, and disks that are too small.

use super::*;
use thermidor_model::telemetry::{BlockedPort, Report};
use thermidor_model::testing::{box_volume, mail, serving_home};

/// Returns a report with one replica, whose device can't grow beyond `not_grown_bytes`. With 0 it can grow.
pub(crate) fn report(node: NodeId, not_grown_bytes: u64) -> Report {
    let replica = serde_json::json!({
        "epoch": 1, "state": "Following", "behind_bytes": 0, "used_bytes": 0,
        "not_grown_bytes": not_grown_bytes
    });
    let report = serde_json::json!({
        "node": node, "demand_w": null, "temperature_c": null, "target_c": null, "power_w": 0.0, "service_w": {},
        "memory_free_bytes": 0, "cores": 1, "images": {}, "instances": {}, "replicas": { "box": replica },
        "disk_size_bytes": 1_u64 << 40
    });
    serde_json::from_value(report).unwrap()
}

#[test]
fn a_device_is_known_to_be_small_by_its_active_replica_or_by_all() {
    let mut state = serving_home(3, 1);
    let wanted = state.volumes[&box_volume()].size_bytes;
    let not_grown = |state: &State, sizes: &[(NodeId, u64)]| {
        let size = |node| sizes.iter().find(|(known, _)| *known == node).map_or(0, |(_, size)| *size);
        let reports = (1..=3).map(|node| (node, report(node, size(node)))).collect();
        let leader = LeaderView { reports, ..LeaderView::default() };
        leader.undersized_volumes(state).get(&box_volume()).copied()
    };

    assert_eq!(
        not_grown(&state, &[(1, 7), (2, wanted)]),
        Some(7),
        "the device is as long as the active replica"
    );
    assert_eq!(not_grown(&state, &[(1, wanted), (2, 7)]), None);
    assert_eq!(not_grown(&state, &[(1, 0), (2, 7)]), None, "the device is still growing");

    state.volumes.get_mut(&box_volume()).unwrap().active = None;
    assert_eq!(not_grown(&state, &[(1, 7), (2, 7)]), None, "the third may have grown");
    assert_eq!(not_grown(&state, &[(1, 7), (2, 8), (3, 7)]), Some(8));
}

#[test]
fn a_service_that_does_not_run_has_a_warning_with_the_reason_and_what_to_do() {
    let mut state = serving_home(3, 1);
    let warnings = |state: &State, leader: &LeaderView| HomeStatus::of(state, Some(leader)).warnings;
    let mut active = report(1, 0);
    let ended = Instance {
        epoch: 1,
        running: false,
        healthy: None,
        ended_count: 2,
        ended_by_itself: true,
        serving: Default::default(),
        detail: "ended with code 3".into(),
        detail_repeats_parts: false,
        parts: Default::default(),
    };
    active.instances.insert(mail(), ended);
    let mut leader = LeaderView { reports: [(1, active)].into(), ..LeaderView::default() };

    let message = "mail has ended on salon (ended with code 3); it is started again. `thermidor logs mail` may show why";
    assert_eq!(warnings(&state, &leader), [message]);
    leader.reports.clear();
    assert_eq!(warnings(&state, &leader), Vec::<String>::new());

    state.services.get_mut(&mail()).unwrap().active = None;
    let mut reason = |remedy: Option<&str>| {
        let sentence = "mail is down: salon: it is being powered off".into();
        let reason = Reason {
            sentence,
            ranks: vec![],
            obstacles: None,
            remedy: remedy.map(Into::into),
            passes: false,
        };
        leader.reasons.insert(mail(), reason);
        warnings(&state, &leader)
    };

    let down = "mail is down: salon: it is being powered off. Run `thermidor on salon`";
    assert_eq!(reason(Some("Run `thermidor on salon`")), [down]);
    assert_eq!(reason(Some("")), ["mail is down: salon: it is being powered off"]);
    assert_eq!(reason(None), Vec::<String>::new(), "it is about to start");
}

#[test]
fn a_service_that_has_ended_is_down_on_purpose_only_with_restart_no() {
    let ended = serde_json::json!({
        "epoch": 1, "running": false, "ended_count": 1, "ended_by_itself": true, "detail": ""
    });
    let mut salon = report(1, 0);
    salon.instances.insert(mail(), serde_json::from_value(ended).unwrap());
    let leader = LeaderView { reports: [(1, salon)].into(), ..LeaderView::default() };
    for restart in [true, false] {
        let mut state = serving_home(3, 1);
        state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap().restart = restart;
        assert_eq!(HomeStatus::of(&state, Some(&leader)).services[0].down_on_purpose, !restart);
    }
}

#[test]
fn a_service_is_sick_while_its_port_is_blocked_where_the_floating_address_is() {
    let mut state = serving_home(3, 2);
    let mut salon = report(1, 0);
    let mut bureau = report(2, 0);
    salon
        .blocked_ports
        .insert(mail(), BlockedPort { port: 25, error: "exim4 uses it".into(), blocked_ms: 0 });
    let runs =
        serde_json::json!({ "epoch": 1, "running": true, "healthy": true, "ended_count": 0, "detail": "" });
    bureau.instances.insert(mail(), serde_json::from_value(runs).unwrap());
    let leader = LeaderView { reports: [(1, salon), (2, bureau)].into(), ..LeaderView::default() };

    state.address.holder = Some(1);
    let line = HomeStatus::of(&state, Some(&leader)).services.remove(0);
    assert_eq!(line.state, ServiceState::Sick);
    assert_eq!(line.detail, "port 25 is not open on salon, which has the floating address: exim4 uses it");

    state.address.holder = Some(2);
    assert_eq!(HomeStatus::of(&state, Some(&leader)).services[0].state, ServiceState::Runs);
}

#[test]
fn radiators_that_are_not_upgraded_are_named() {
    let state = serving_home(3, 1);
    let older = |nodes: &[NodeId]| {
        let leader = LeaderView { older: nodes.iter().copied().collect(), ..LeaderView::default() };
        let warnings = HomeStatus::of(&state, Some(&leader)).warnings;
        warnings.into_iter().find(|message| message.contains("older version"))
    };
    assert_eq!(older(&[]), None);
    assert!(older(&[2]).unwrap().starts_with("bureau runs an older version of thermidor, and takes no part"));
    assert!(older(&[1, 2, 3]).unwrap().starts_with("salon, bureau and cave run an older"));
}

#[test]
fn without_a_majority_the_missing_radiators_and_the_way_out_are_named() {
    let state = serving_home(3, 1);
    let warnings = |unreachable: &[NodeId]| {
        let mut home = HomeStatus::of(&state, None);
        home.add_unreachable(&state, 3, &unreachable.iter().copied().collect());
        let silent =
            home.radiators.iter().filter(|line| line.state == crate::states::RadiatorState::Silent).count();
        assert_eq!(silent, unreachable.len());
        home.warnings
    };

    let two = warnings(&[2, 3]);
    assert_eq!(two[0], "no majority: this is the last state known here, and may be out of date");
    assert!(two[1].starts_with("no answer from bureau, cave: switch on"), "{two:?}");
    assert!(two[1].ends_with("2 of 3 votes are needed"), "{two:?}");
    assert!(two[2].starts_with("only if bureau, cave will never come back"), "{two:?}");
    assert!(
        two[2].contains("`thermidor rescue --others-are-unplugged`") && two[2].contains("Never"),
        "{two:?}"
    );

    let one = warnings(&[3]);
    assert!(one[1].contains("a leader is being elected") && !one.concat().contains("rescue"), "{one:?}");
}

#[test]
fn a_disk_that_is_too_small_for_a_missing_replica_is_a_warning() {
    let message =
        "cave's disk is too small for another replica of box: 70 MiB are needed, and 3 MiB are free";
    let leader = LeaderView {
        small_disks: vec![Problem::new(thermidor_model::ProblemCode::DiskTooSmall, message)],
        ..LeaderView::default()
    };
    assert_eq!(HomeStatus::of(&serving_home(3, 1), Some(&leader)).warnings, [message]);
}

#[test]
fn different_images_under_one_name_are_a_warning() {
    let warnings = |ids: [&str; 3]| {
        let mut leader = LeaderView::default();
        for (node, id) in (1..).zip(ids) {
            let mut reported = report(node, 0);
            reported.unagreed_images.insert(mail(), format!("sha256:{}", id.repeat(64)));
            leader.reports.insert(node, reported);
        }
        HomeStatus::of(&serving_home(3, 1), Some(&leader)).warnings
    };

    assert_eq!(warnings(["a", "a", "a"]), Vec::<String>::new());
    let message = warnings(["a", "b", "b"]).concat();
    assert!(
        message.contains("of mail: aaaaaaaaaaaa on salon, bbbbbbbbbbbb on bureau and cave."),
        "{message}"
    );
}

#[test]
fn one_image_with_another_id_in_another_store_is_no_warning() {
    let mut leader = LeaderView::default();
    for (node, (id, identity)) in (1..).zip([("a", Some("x")), ("b", Some("x")), ("a", None)]) {
        let mut reported = report(node, 0);
        reported.unagreed_images.insert(mail(), id.into());
        reported.image_identities.extend(identity.map(|identity| (mail(), identity.into())));
        leader.reports.insert(node, reported);
    }
    assert_eq!(HomeStatus::of(&serving_home(3, 1), Some(&leader)).warnings, Vec::<String>::new());
}

#[test]
fn an_old_image_is_a_warning_where_its_service_runs() {
    let warnings = |node: NodeId, days: u64| {
        let mut reported = report(node, 0);
        reported.image_age_days.insert(mail(), days);
        let leader = LeaderView { reports: [(node, reported)].into(), ..LeaderView::default() };
        HomeStatus::of(&serving_home(3, 1), Some(&leader)).warnings
    };

    let message =
        "the image of mail on salon has had no security updates for 91 days: run `thermidor apply --pull`";
    assert_eq!(warnings(1, 91), [message]);
    assert_eq!(warnings(1, 90), Vec::<String>::new());
    assert_eq!(warnings(2, 91), Vec::<String>::new(), "a standby");
}

#[test]
fn a_command_without_a_majority_names_the_missing_radiators() {
    let state = serving_home(3, 1);
    assert!(MissingVoters::of(&state, 3, &[2].into()).is_none());
    let error = MissingVoters::of(&state, 3, &[2, 3].into()).unwrap().error();
    assert_eq!(
        error.text,
        "the home has no majority: no answer from bureau, cave, and 2 of 3 votes are needed"
    );
    assert!(error.is_no_quorum());
}

#[test]
fn an_address_that_cannot_be_added_is_not_held_and_the_advice_is_accepted() {
    use thermidor_model::testing::{declare, done, joined};
    use thermidor_network::floating_address::AddressError;
    use thermidor_yaml::{difference, no_files, parse};

    let spec = |address: &str| {
        let text = format!("home: maison\naddress: {address}\n");
        let read = parse(&text, "home.yaml", &std::collections::BTreeMap::new(), &no_files);
        read.unwrap_or_else(|e| panic!("{}", e.render(false))).0
    };

    let mut state = joined(2);
    let declared = declare(&state, spec("10.99.0.50/24"));
    done(&mut state, declared);
    state.address.holder = Some(1);
    let status = |address_error: Option<String>| {
        let reports = [(1, Report { address_error, ..report(1, 0) })].into();
        HomeStatus::of(&state, Some(&LeaderView { leader: 1, reports, ..LeaderView::default() }))
    };
    assert_eq!(status(None).address.unwrap().holder.as_deref(), Some("salon"));

    let reason = AddressError::NoInterface { ip: "10.99.0.50".parse().unwrap(), prefix: 24 };
    let home = status(Some(reason.to_string()));
    let warning = "the address 10.99.0.50/24 is not there: salon (10.0.0.1) can't add it: no interface has an address \
                   in the network of 10.99.0.50/24: give `address:` in home.yaml an unused address of the radiators' \
                   network, or take it out, with `thermidor edit`";
    assert!(home.warnings.iter().any(|message| message == warning), "{:?}", home.warnings);
    assert!(home.address.is_some_and(|line| line.holder.is_none() && line.trouble.is_some()));

    let advised = spec("10.0.0.50/24");
    assert!(difference(state.spec(), &advised, &state).refusals.is_empty());
    let declared = declare(&state, advised);
    done(&mut state, declared);
}
