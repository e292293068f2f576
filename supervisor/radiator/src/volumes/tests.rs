//! What the daemon makes of the answers of a volume process.

use super::*;
use thermidor_model::testing::{box_volume, serving_home};
use thermidor_volume::control::socket;

fn active() -> Status {
    Status {
        pid: 1,
        state: ReplicaState::Active,
        epoch: 4,
        mounted: Some("/mnt".into()),
        behind_bytes: 0,
        used_bytes: 0,
        size_bytes: 0,
        replicas: BTreeMap::new(),
        set_version: 1,
        fenced: None,
        snapshots: vec![],
        growth_error: None,
        blocked_port: None,
        health: Default::default(),
        in_sync: BTreeSet::new(),
        scrub: None,
        unproved: false,
        torn: false,
        disk_full: false,
    }
}

#[test]
fn an_image_may_be_made_only_where_no_acknowledged_write_can_have_been() {
    let mut state = serving_home(3, 1);
    assert!(!configuration(&state, 2, &box_volume()).unwrap().create, "in sync: it must be there");
    let volume = state.volumes.get_mut(&box_volume()).unwrap();
    volume.in_sync.remove(&2);
    assert!(configuration(&state, 2, &box_volume()).unwrap().create);
    assert_eq!(configuration(&state, 2, &box_volume()).unwrap().members.len(), 3);
}

#[tokio::test]
async fn a_process_that_does_not_answer_is_left_as_it_was_and_one_that_is_gone_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths { data: dir.path().into(), run: dir.path().into() };
    let path = socket(&paths.run, &box_volume());
    let deaf = tokio::net::UnixListener::bind(&path).unwrap();
    let (_keep, state) = tokio::sync::watch::channel(Arc::new(serving_home(3, 1)));
    let volumes = Volumes::new(1, paths, SharedObserved::default(), state.into());
    let device = || volumes.shared.lock().device(box_volume().as_str());

    volumes.shared.record_device(&box_volume(), Device::Attached(4), None);
    assert!(matches!(volumes.check(&box_volume()).await, ProcessResponse::Silent));
    assert_eq!(device(), Some(Device::Attached(4)), "what it serves is not ended for its silence");

    drop(deaf);
    assert!(matches!(volumes.check(&box_volume()).await, ProcessResponse::Gone));
    assert_eq!(device(), Some(Device::Absent));
}

#[test]
fn a_device_that_was_cut_is_broken_even_while_it_is_mounted() {
    let mut status = active();
    assert_eq!(device_of(&status), Device::Attached(4));

    let seen = status.clone();
    status.behind_bytes = 7;
    assert!(status.equals_except_progress(&seen), "how far it has got is no change");

    status.fenced = Some("the lease ended".into());
    assert_eq!(device_of(&status), Device::Broken(4));
    assert!(!status.equals_except_progress(&seen));

    status.mounted = None;
    status.state = ReplicaState::Waiting;
    assert_eq!(device_of(&status), Device::Detached(4));
}
