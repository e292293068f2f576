//! What the planner does with replicas that may be old, and with damaged ones that may have later writes.

use thermidor_model::command::Command;
use thermidor_model::replica::Position;
use thermidor_model::telemetry::{Observed, Readiness, ReplicaReport, ReplicaState, Report};
use thermidor_model::testing::{box_volume, done, mail, serving_home};
use thermidor_model::{NodeId, State};
use thermidor_planner::placement::{Action, Now, plan};

fn report(node: NodeId, replica: Option<(ReplicaState, bool)>) -> (NodeId, Report) {
    let replica = replica.map(|(state, unproved)| ReplicaReport {
        epoch: 1,
        state,
        behind_bytes: 0,
        used_bytes: 1 << 20,
        not_grown_bytes: 0,
        scrub: None,
        resyncs: Default::default(),
        unproved,
        torn: false,
        disk_full: false,
    });
    let report = Report {
        node,
        memory_free_bytes: 1 << 33,
        cores: 4,
        disk_free_bytes: Some(1 << 40),
        images: [(mail(), Readiness::Ready)].into(),
        replicas: replica.map(|replica| (box_volume(), replica)).into_iter().collect(),
        ..Report::default()
    };
    (node, report)
}

/// The planner's commands about replicas, for a leader that has led for long.
fn about_replicas(state: &State, reports: impl IntoIterator<Item = (NodeId, Report)>) -> Vec<Command> {
    let reports: std::collections::BTreeMap<NodeId, Report> = reports.into_iter().collect();
    let observed = Observed {
        leader: 1,
        silent_ms: reports.keys().filter(|node| **node != 1).map(|node| (*node, 50)).collect(),
        reports,
        voters: [1].into(),
        leading_ms: 100_000_000,
        ..Observed::default()
    };
    let now = Now { unix_ms: 100_000_000, minute_of_day: 600, weekday: 0 };
    let of = |action| match action {
        Action::Propose(
            c @ (Command::DropFromSet { .. } | Command::RemoveReplica { .. } | Command::AddReplica { .. }),
        ) => Some(c),
        _ => None,
    };
    plan(state, &observed, now).actions.into_iter().filter_map(of).collect()
}

#[test]
fn a_member_is_not_dropped_in_favour_of_one_that_may_be_old() {
    let state = serving_home(2, 1);
    let missing = || Some((ReplicaState::Failed("the image is missing".into()), false));
    // All were off. The disk of 1 may have been put back, and that of 2 is not mounted yet.
    let doubtful = [report(1, Some((ReplicaState::Waiting, true))), report(2, missing())];
    assert_eq!(about_replicas(&state, doubtful), []);
    let proved = [report(1, Some((ReplicaState::Active, false))), report(2, missing())];
    assert!(matches!(about_replicas(&state, proved)[..], [Command::DropFromSet { node: 2, .. }]));
}

#[test]
fn a_damaged_replica_that_may_have_later_writes_stays_but_another_is_made() {
    let mut state = serving_home(3, 1);
    let set = |state: &State| state.volumes[&box_volume()].set_version;
    let volume = box_volume();
    let set_was = set(&state);
    let drop = |node, set_was, passed_over_at| Command::DropFromSet {
        volume: box_volume(),
        epoch: 1,
        set_was,
        node,
        passed_over_at,
    };
    done(&mut state, drop(3, set_was, None));
    let set_was = set(&state);
    done(&mut state, Command::RemoveReplica { volume, set_was, node: 3 });
    let set_was = set(&state);
    done(&mut state, drop(2, set_was, Some(Position { epoch: 1, seq: 7 })));
    state.volumes.get_mut(&box_volume()).unwrap().replicas_wanted = 2;
    let active = || report(1, Some((ReplicaState::Active, false)));
    let with = |state: ReplicaState| [active(), report(2, Some((state, true))), report(3, None)];
    assert_eq!(about_replicas(&state, with(ReplicaState::Waiting)), []);
    let damaged = with(ReplicaState::Failed("the image was truncated".into()));
    assert!(matches!(about_replicas(&state, damaged)[..], [Command::AddReplica { node: 3, .. }]));
}
