//! A radiator's disk is too small for a volume: a replica is tried there now and then, but not all the time.

use super::fixture::*;
use thermidor_model::VolumeName;
use thermidor_model::event::{Fact, VolumeEvent};

/// An hour in ticks. The leader plans every tenth of a second.
const HOUR_TICKS: u32 = 36_000;

#[test]
fn a_volume_that_does_not_fit_on_a_disk_is_not_copied_repeatedly() {
    let mut home = Home::running_in(SALON);
    // Every copy there ends with a full disk.
    home.broken.insert(CAVE);

    let mut last = home.state.volumes[&maildir()].replicas.get(&CAVE).copied();
    let mut copies = 0;
    for _ in 0..HOUR_TICKS {
        home.tick();
        let now = home.state.volumes[&maildir()].replicas.get(&CAVE).copied();
        if now.is_some() && now != last {
            copies += 1;
            last = now;
        }
    }
    assert!(copies <= 6, "{copies} copies were begun in an hour");
}

#[test]
fn replicas_that_are_declared_again_are_created_without_a_pause() {
    let mut home = Home::running_in(SALON);
    let mut holders = |replicas: u32| {
        let mut spec = home_spec();
        spec.volumes.insert(maildir(), thermidor_model::testing::volume_spec(1 << 30, replicas));
        home.declare(spec);
        home.run(2_000);
        home.state.volumes[&maildir()].in_sync.len()
    };
    assert_eq!([1, 3, 1, 3, 2, 3, 1, 3].map(&mut holders), [1, 3, 1, 3, 2, 3, 1, 3]);
}

const GIB: u64 = 1 << 30;

#[test]
fn a_volume_gets_a_replica_where_there_is_room_for_it_and_as_soon_as_there_is() {
    let mut home = Home::declared(|_| {});
    home.demand_w.insert(SALON, 100.0);
    home.used_bytes.insert(maildir(), 60 * GIB);
    home.free_bytes = [(SALON, 500 * GIB), (BUREAU, 500 * GIB), (CAVE, 61 * GIB)].into();
    home.run(60_000);

    let holders = |home: &Home| home.state.volumes[&maildir()].in_sync.iter().copied().collect::<Vec<_>>();
    assert_eq!(holders(&home), [SALON, BUREAU], "it grows while it is copied");
    let reason = "65280 MiB are needed, a sixteenth more than maildir takes, and 62464 MiB are free";
    assert_eq!(home.words_for(CAVE), format!("its disk is too small for maildir: {reason}"));
    let warning = format!(
        "cave's disk is too small for another replica of maildir: {reason}. Make room there, or lower `replicas` of \
         maildir in home.yaml"
    );
    assert_eq!(warnings(&home), [warning]);

    home.free_bytes.insert(CAVE, 64 * GIB);
    home.run(1_000);
    assert_eq!(holders(&home), [SALON, BUREAU, CAVE]);
    assert_eq!(warnings(&home), Vec::<String>::new());
}

/// What `status` says about disks.
fn warnings(home: &Home) -> Vec<String> {
    thermidor_model::problem::sentences_of(&crate::placement::small_disks(
        &home.state,
        &home.observed,
        home.now(),
    ))
}

#[test]
fn a_disk_without_room_for_more_files_gets_no_replica() {
    let mut home = Home::declared(|_| {});
    home.demand_w.insert(SALON, 100.0);
    home.free_bytes = [(SALON, 500 * GIB), (BUREAU, 500 * GIB), (CAVE, 500 * GIB)].into();
    home.free_files.insert(CAVE, 0);
    home.run(60_000);
    assert!(!home.state.volumes[&maildir()].replicas.contains_key(&CAVE));
    assert_eq!(home.words_for(CAVE), "its disk is too small for maildir: it has no room for more files");
    assert_eq!(warnings(&home).len(), 1);

    home.free_files.insert(CAVE, 10_000);
    home.run(1_000);
    assert!(home.state.volumes[&maildir()].in_sync.contains(&CAVE));
}

#[test]
fn a_small_disk_is_not_reported_while_other_radiators_have_all_replicas() {
    let mut home = Home::declared(|spec| {
        spec.volumes.insert(maildir(), thermidor_model::testing::volume_spec(1 << 30, 2));
    });
    home.demand_w.insert(SALON, 100.0);
    home.used_bytes.insert(maildir(), 60 * GIB);
    home.free_bytes = [(SALON, 500 * GIB), (BUREAU, 500 * GIB), (CAVE, GIB)].into();
    home.run(60_000);
    assert_eq!(home.state.volumes[&maildir()].in_sync.len(), 2);
    assert_eq!(warnings(&home), Vec::<String>::new());
}

#[test]
fn two_volumes_that_fit_on_a_disk_only_one_by_one_are_not_both_copied_there() {
    let notes = VolumeName::new("notes").unwrap();
    let mut home = Home::declared(|spec| {
        spec.services.insert(service("notes"), service_spec(Some("notes")));
        spec.volumes.insert(notes.clone(), thermidor_model::testing::volume_spec(1 << 30, 3));
    });

    home.demand_w.insert(SALON, 100.0);
    home.used_bytes = [(maildir(), 60 * GIB), (notes, 60 * GIB)].into();
    home.free_bytes = [(SALON, 500 * GIB), (BUREAU, 500 * GIB), (CAVE, 100 * GIB)].into();
    home.run(60_000);
    let in_cave = home.state.volumes.values().filter(|v| v.replicas.contains_key(&CAVE)).count();
    assert_eq!(in_cave, 1);
    assert_eq!(
        home.state.last_event(|fact| matches!(fact, Fact::Volume(VolumeEvent::ReplicaRemoved { .. }))),
        None
    );
}

#[test]
fn an_image_that_a_new_replica_will_overwrite_counts_as_room_for_that_replica() {
    let mut home = Home::declared(|_| {});
    home.demand_w.insert(SALON, 100.0);
    home.used_bytes.insert(maildir(), 60 * GIB);
    home.free_bytes = [(SALON, 500 * GIB), (BUREAU, 500 * GIB), (CAVE, 10 * GIB)].into();

    let mut has_replica_with = |image: VolumeName| {
        home.reusable_bytes.insert(CAVE, [(image, 59 * GIB)].into());
        home.run(10_000);
        home.state.volumes[&maildir()].replicas.contains_key(&CAVE)
    };
    assert!(!has_replica_with(VolumeName::new("photos").unwrap()));
    assert!(has_replica_with(maildir()));
}
