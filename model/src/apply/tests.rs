//! Tests the commands on members, services, volumes and keys. After each command, the tests check that a refusal has
//! changed nothing and that the invariants hold.

use super::*;
use crate::command::ActivationReason;
use crate::event::{Fact, LaterImage, LaterWrites, MemberEvent, ServiceEvent, VolumeEvent, Weight};
use crate::name::{NodeId, RadiatorName, ReplicaId};
use crate::placement::{StartReason, StopReason};
use crate::refusal::VolumeRefusal;
use crate::replica::Position;
use crate::spec::{HomeSpec, VolumeDriver, VolumeSpec};
use crate::state::{Off, Phase, Role, Sealed};
use crate::testing::{box_volume, declare, home_spec, joined, last_fact, mail, service_on, volume_spec};
use std::collections::BTreeMap;

fn name(text: &str) -> RadiatorName {
    RadiatorName::new(text).unwrap()
}

fn at(address: u8) -> std::net::SocketAddr {
    ([10, 0, 0, address], 7470).into()
}

struct TestHome(State);

impl TestHome {
    /// Applies a command and checks the invariants, and that a refusal changed nothing.
    fn apply(&mut self, command: Command) -> Outcome {
        let before = self.0.clone();
        let outcome = self.0.apply(&Proposal { at_ms: 1000, command });
        if matches!(outcome, Outcome::Refused(_)) {
            assert_eq!(before, self.0, "a refusal changed something");
        }
        assert_eq!(self.0.check(), Vec::<String>::new());
        outcome
    }

    fn refuses(&mut self, command: Command, expected_text: &str) {
        match self.apply(command) {
            Outcome::Refused(refusal) => {
                assert!(refusal.to_string().contains(expected_text), "{refusal} lacks {expected_text}")
            }
            other => panic!("{other:?} instead of a refusal with {expected_text}"),
        }
    }

    fn of_three() -> Self {
        TestHome(joined(3))
    }

    fn with_mail() -> Self {
        let mut home = Self::of_three();
        home.declare(true, 10 << 20);
        for node in 1..=3 {
            let set_was = home.set_version();
            home.apply(Command::AddReplica { volume: box_volume(), set_was, node, id: ReplicaId(node) });
        }
        home
    }

    fn declare(&mut self, with_mail: bool, size_bytes: u64) -> Outcome {
        let services = if with_mail { [(mail(), service_on(box_volume()))].into() } else { BTreeMap::new() };
        let volumes = [(box_volume(), volume_spec(size_bytes, 3))].into();
        self.apply(declare(&self.0, HomeSpec { services, volumes, ..home_spec(3) }))
    }

    fn set_version(&self) -> u64 {
        self.0.volumes[&box_volume()].set_version
    }

    fn activate(&mut self, epoch_was: u64, to: NodeId, cause: ActivationReason) -> Outcome {
        let sets = [(box_volume(), self.set_version())].into();
        self.apply(Command::Activate {
            service: mail(),
            epoch_was,
            to,
            sets,
            cause,
            reason: StartReason::Requested,
        })
    }

    fn join_set(&mut self, node: NodeId) -> Outcome {
        let epoch = self.0.volumes[&box_volume()].epoch;
        let set_was = self.set_version();
        self.apply(Command::JoinSet { volume: box_volume(), epoch, set_was, node, id: ReplicaId(node) })
    }
}

#[test]
fn a_join_token_works_once_and_expires() {
    let mut home = TestHome::of_three();
    let join = |token: &str, radiator: &str, address| Command::Join {
        token_hash: token.into(),
        name: name(radiator),
        address: at(address),
        role: Role::Radiator,
    };

    home.refuses(join("bureau", "grenier", 9), "used");
    home.refuses(join("forged", "grenier", 9), "not known");
    home.apply(Command::Invite { token_hash: "late".into(), expires_ms: 1000 });
    home.refuses(join("late", "grenier", 9), "expired");

    home.apply(Command::Invite { token_hash: "good".into(), expires_ms: 2000 });
    home.refuses(join("good", "salon", 9), "named salon already");
    home.refuses(join("good", "grenier", 1), "already");
    assert_eq!(home.apply(join("good", "grenier", 9)), Outcome::Joined(4));
}

#[test]
fn a_member_can_get_the_address_of_another_one() {
    let mut home = TestHome::of_three();
    assert_eq!(home.apply(Command::Readdress { node: 2, address: at(3) }), Outcome::Done);
    assert_eq!((home.0.members[&2].address, home.0.members[&3].address), (at(3), at(3)));
    let readdressed = MemberEvent::Readdressed { name: name("bureau"), old: at(2).ip(), new: at(3).ip() };
    assert_eq!(*last_fact(&home.0), readdressed.into());
}

#[test]
fn member_numbers_are_never_reused() {
    let mut home = TestHome::of_three();
    home.apply(Command::Leave { node: 3 });
    home.apply(Command::Invite { token_hash: "t".into(), expires_ms: 2000 });
    let back =
        Command::Join { token_hash: "t".into(), name: name("cave"), address: at(3), role: Role::Radiator };
    assert_eq!(home.apply(back), Outcome::Joined(4));
}

#[test]
fn the_first_replica_is_in_sync_and_others_need_a_resync() {
    let mut home = TestHome::with_mail();
    assert_eq!(home.0.volumes[&box_volume()].in_sync, [1].into());
    assert_eq!(
        home.activate(0, 2, ActivationReason::Start),
        Outcome::Refused(VolumeRefusal::NotInSync { volume: box_volume(), radiator: "bureau".into() }.into())
    );
    assert_eq!(home.activate(0, 1, ActivationReason::Start), Outcome::Epoch(1));
    assert!(matches!(home.join_set(2), Outcome::Set(_)));
    assert_eq!(home.0.volumes[&box_volume()].in_sync, [1, 2].into());
}

#[test]
fn a_move_says_whether_the_replica_is_missing_or_behind() {
    let mut home = TestHome::of_three();
    home.declare(true, 10 << 20);
    for node in 1..=2 {
        let set_was = home.set_version();
        home.apply(Command::AddReplica { volume: box_volume(), set_was, node, id: ReplicaId(node) });
    }
    home.refuses(Command::RequestMove { service: mail(), to: 2 }, "bureau is not in sync for mail");
    home.refuses(Command::RequestMove { service: mail(), to: 3 }, "cave has no replica of box");
}

#[test]
fn a_stale_failover_or_set_change_is_refused() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.join_set(2);

    home.refuses(
        Command::Activate {
            service: mail(),
            epoch_was: 1,
            to: 2,
            sets: [(box_volume(), home.set_version() - 1)].into(),
            cause: ActivationReason::Failover,
            reason: StartReason::Requested,
        },
        "by now",
    );

    assert_eq!(home.activate(1, 2, ActivationReason::Failover), Outcome::Epoch(2));
    home.refuses(Command::Stopped { service: mail(), epoch_was: 1, node: 1 }, "moved or restarted");
    let set_was = home.set_version();
    home.refuses(
        Command::DropFromSet { volume: box_volume(), epoch: 1, set_was, node: 1, passed_over_at: None },
        "moved or restarted",
    );
    home.refuses(
        Command::DropFromSet {
            volume: box_volume(),
            epoch: 2,
            set_was: set_was - 1,
            node: 1,
            passed_over_at: None,
        },
        "by now",
    );

    home.refuses(
        Command::DropFromSet { volume: box_volume(), epoch: 2, set_was, node: 2, passed_over_at: None },
        "move its service first",
    );
    home.refuses(
        Command::JoinSet { volume: box_volume(), epoch: 2, set_was, node: 3, id: ReplicaId(77) },
        "is not the one",
    );
    home.refuses(Command::RemoveReplica { volume: box_volume(), set_was, node: 2 }, "active");
}

#[test]
fn a_failover_removes_the_old_active_from_the_in_sync_set_unless_it_is_the_last() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.join_set(2);
    let set_was = home.set_version();
    assert_eq!(home.activate(1, 2, ActivationReason::Failover), Outcome::Epoch(2));
    assert_eq!(home.0.volumes[&box_volume()].in_sync, [2].into());
    assert_eq!(home.set_version(), set_was + 1);

    let out_of_date =
        VolumeEvent::OutOfDate { volume: box_volume(), radiator: "salon".into(), copies: 1, wanted: 3 };
    let failed_over = ServiceEvent::FailedOver { service: mail(), from: "salon".into(), to: "bureau".into() };
    let last =
        Vec::from_iter(home.0.events.iter().rev().take(2).map(|it| (it.fact.clone(), it.fact.weight())));
    assert_eq!(last, [(failed_over.into(), Weight::Mail), (out_of_date.into(), Weight::Note)]);

    assert_eq!(home.activate(2, 2, ActivationReason::Failover), Outcome::Epoch(3), "again where it was");
    assert_eq!(home.0.volumes[&box_volume()].in_sync, [2].into());
}

#[test]
fn a_replica_that_catches_up_is_only_noted() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.join_set(2);
    let in_sync =
        VolumeEvent::InSync { volume: box_volume(), radiator: "bureau".into(), copies: 2, wanted: 3 };
    assert_eq!(*last_fact(&home.0), in_sync.into());
    assert_eq!(last_fact(&home.0).weight(), Weight::Note);
}

#[test]
fn a_reachable_but_unfit_active_stays_in_the_in_sync_set() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.join_set(2);
    assert_eq!(home.activate(1, 2, ActivationReason::Unfit), Outcome::Epoch(2));
    assert_eq!(home.0.volumes[&box_volume()].in_sync, [1, 2].into());
}

#[test]
fn a_planned_move_stops_before_it_starts() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.join_set(2);
    assert!(matches!(home.activate(1, 2, ActivationReason::Heat), Outcome::Refused(_)));
    home.refuses(Command::Stopped { service: mail(), epoch_was: 1, node: 1 }, "was not asked to stop");

    home.apply(Command::Stop { service: mail(), epoch_was: 1, next: Some(2), reason: StopReason::Requested });
    assert_eq!(home.0.services[&mail()].phase, Phase::Stop { next: Some(2) });
    home.refuses(Command::Stopped { service: mail(), epoch_was: 1, node: 2 }, "not active on bureau");
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: 1 });
    assert_eq!(home.activate(1, 2, ActivationReason::Heat), Outcome::Epoch(2));
    assert_eq!(home.0.services[&mail()].moved_ms, vec![1000]);
}

#[test]
fn a_member_with_the_only_copy_of_data_can_neither_leave_nor_be_switched_off() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.refuses(
        Command::Off { node: 1, off: Off { until_ms: None, power_off: false } },
        "alone has the latest data of box",
    );
    home.refuses(Command::Leave { node: 1 }, "alone has the latest data of box");

    home.join_set(2);
    home.refuses(Command::Leave { node: 1 }, "thermidor off salon");
    assert_eq!(
        home.apply(Command::Off { node: 1, off: Off { until_ms: None, power_off: false } }),
        Outcome::Done
    );

    home.apply(Command::Off { node: 3, off: Off { until_ms: None, power_off: false } });
    home.refuses(
        Command::Off { node: 2, off: Off { until_ms: None, power_off: false } },
        "last radiator that is on",
    );
}

#[test]
fn a_volume_that_was_never_attached_is_created_again_when_its_first_radiator_goes() {
    let off = Command::Off { node: 1, off: Off { until_ms: None, power_off: true } };
    for (command, images) in [(off.clone(), 3), (Command::Leave { node: 1 }, 2)] {
        let mut home = TestHome::with_mail();
        assert_eq!(home.apply(command), Outcome::Done);
        assert_eq!((home.0.volumes[&box_volume()].replicas.len(), home.0.spare_images.len()), (0, images));
        assert_eq!(home.0.removed_images, []);
        let set_was = home.set_version();
        home.apply(Command::AddReplica { volume: box_volume(), set_was, node: 2, id: ReplicaId(9) });
        assert_eq!(home.activate(0, 2, ActivationReason::Start), Outcome::Epoch(1));
    }

    let mut rescued = TestHome::with_mail();
    rescued.apply(Command::RaiseGeneration { generation_was: 1, remain: vec![2] });
    rescued.refuses(Command::Leave { node: 1 }, "volume promote");
    rescued.refuses(off, "alone has the latest data of box");
}

#[test]
fn a_service_removed_from_home_yaml_stops_and_keeps_its_volume() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.declare(false, 10 << 20);
    assert_eq!(home.0.services[&mail()].phase, Phase::Stop { next: None });
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: 1 });
    assert!(home.0.services.is_empty());
    assert!(home.0.volumes.contains_key(&box_volume()));
    assert!(matches!(home.declare(true, 1 << 20), Outcome::Refused(_)), "a volume can't shrink");
}

#[test]
fn a_volume_size_can_be_reduced_until_a_device_has_grown() {
    let mut home = TestHome::with_mail();
    home.declare(true, 90 << 30);
    let smaller = |home: &TestHome, size_bytes| {
        let volumes = [(box_volume(), volume_spec(size_bytes, 3))].into();
        let mut command = declare(&home.0, HomeSpec { volumes, ..home_spec(3) });
        if let Command::Declare { not_grown, .. } = &mut command {
            not_grown.insert(box_volume(), 10 << 20);
        }
        command
    };

    home.refuses(smaller(&home, 9 << 20), "can't shrink");
    home.apply(smaller(&home, 10 << 20));
    assert_eq!(home.0.volumes[&box_volume()].size_bytes, 10 << 20);
}

#[test]
fn a_rescue_raises_the_generation_and_keeps_members_with_the_only_data() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.refuses(Command::RaiseGeneration { generation_was: 1, remain: vec![] }, "at least one");
    home.apply(Command::RaiseGeneration { generation_was: 1, remain: vec![2] });
    assert_eq!(home.0.generation, 2);
    assert_eq!(
        home.0.members.keys().copied().collect::<Vec<_>>(),
        vec![1, 2],
        "salon alone has the latest data of box"
    );

    home.refuses(Command::RaiseGeneration { generation_was: 1, remain: vec![2] }, "generation is 2");
    let epoch = home.0.volumes[&box_volume()].epoch;
    let set_was = home.set_version();
    assert!(matches!(
        home.apply(Command::Promote { volume: box_volume(), epoch, set_was, node: 2, positions: [].into() }),
        Outcome::Set(_)
    ));

    let replicas = &home.0.volumes[&box_volume()].replicas;
    assert_eq!(replicas.keys().copied().collect::<Vec<_>>(), [2], "salon's is of another line");
    assert_eq!(home.activate(1, 2, ActivationReason::Start), Outcome::Epoch(2));
}

#[test]
fn volumes_with_only_one_reachable_in_sync_replica_are_listed() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.join_set(2);
    assert_eq!(
        home.0.volumes_reachable_only_on(1, |node| node != 2),
        [(box_volume(), vec!["bureau".to_string()])]
    );
    assert_eq!(home.0.volumes_reachable_only_on(1, |_| true), []);
    assert_eq!(home.0.volumes_reachable_only_on(3, |node| node == 3), [], "cave never had all data");
}

#[test]
fn a_rescue_reports_disks_that_may_have_later_writes() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.join_set(2);
    home.apply(Command::RaiseGeneration { generation_was: 1, remain: vec![2] });

    let left_out = home
        .0
        .events
        .iter()
        .map(|event| &event.fact)
        .filter(|fact| matches!(fact, Fact::Member(MemberEvent::LeftOut(_))));
    let salon = Fact::from(MemberEvent::LeftOut(LaterWrites {
        radiator: "salon".into(),
        volumes: vec![box_volume()],
    }));
    assert_eq!(Vec::from_iter(left_out), [&salon], "cave was behind");
    assert_eq!(salon.weight(), Weight::Mail);
}

#[test]
fn the_same_log_gives_the_same_state() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    let once = serde_json::to_vec(&home.0).unwrap();
    let mut again = TestHome::with_mail();
    again.activate(0, 1, ActivationReason::Start);
    assert_eq!(once, serde_json::to_vec(&again.0).unwrap());
    assert_eq!(serde_json::from_slice::<State>(&once).unwrap(), home.0);
}

#[test]
fn an_unused_volume_is_removed_once_each_radiator_has_deleted_its_image() {
    let mut home = TestHome::with_mail();
    let remove = || Command::RemoveVolume { volume: box_volume() };
    home.refuses(remove(), "service mail uses volume box");
    home.refuses(
        Command::RemoveVolume { volume: crate::VolumeName::new("nope").unwrap() },
        "thermidor volume ls",
    );

    home.activate(0, 1, ActivationReason::Start);
    home.declare(false, 10 << 20);
    home.refuses(remove(), "still in use on salon");
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: 1 });
    home.0.volumes.get_mut(&box_volume()).unwrap().active = None;
    assert_eq!(home.apply(remove()), Outcome::Done);
    assert!(home.0.volumes.is_empty());
    assert_eq!(home.0.removed_images.len(), 3);
    assert_eq!(last_fact(&home.0).weight(), Weight::Mail, "nobody removes data in silence");

    let image_removed = |node| Command::ImageRemoved { volume: box_volume(), node, id: ReplicaId(node) };
    assert_eq!(home.apply(image_removed(1)), Outcome::Done);
    home.refuses(image_removed(1), "no image");
    home.refuses(Command::ImageRemoved { volume: box_volume(), node: 2, id: ReplicaId(9) }, "no image");

    // The name can be used again, while the old images are not deleted yet.
    home.declare(true, 10 << 20);
    assert_eq!(home.0.removed_images.len(), 2);
    home.apply(Command::Leave { node: 3 });
    assert_eq!(
        home.0.removed_images.iter().map(|r| r.node).collect::<Vec<_>>(),
        [2],
        "who left removes nothing"
    );
}

#[test]
fn a_shared_folder_stays_in_sync_on_all_radiators_after_a_failover() {
    let mut home = TestHome::of_three();
    let driver = VolumeDriver::Shared { path: "/mnt/ceph/box".into() };
    let spec = |driver| {
        let volume = VolumeSpec { driver, size_bytes: 0, ..volume_spec(0, 3) };
        let services = [(mail(), service_on(box_volume()))].into();
        HomeSpec { services, volumes: [(box_volume(), volume)].into(), ..home_spec(3) }
    };

    home.apply(declare(&home.0, spec(driver.clone())));
    for node in 1..=3 {
        let set_was = home.set_version();
        home.apply(Command::AddReplica { volume: box_volume(), set_was, node, id: ReplicaId(node) });
    }
    assert_eq!(home.0.volumes[&box_volume()].in_sync.len(), 3);

    home.activate(0, 1, ActivationReason::Start);
    home.activate(1, 2, ActivationReason::Failover);
    assert_eq!(home.0.volumes[&box_volume()].in_sync.len(), 3, "the lost one has it mounted when it returns");

    let other = declare(&home.0, spec(VolumeDriver::Local));
    home.refuses(other, "can't become on one radiator only");
    let volume = &home.0.volumes[&box_volume()];
    let promote = Command::Promote {
        volume: box_volume(),
        epoch: volume.epoch,
        set_was: volume.set_version,
        node: 3,
        positions: [].into(),
    };
    home.refuses(promote, "no older replica");
}

#[test]
fn a_replica_with_later_writes_is_kept_until_a_person_decides() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    let epoch = home.0.volumes[&box_volume()].epoch;
    home.join_set(2);

    let passed_over = |home: &TestHome| Command::DropFromSet {
        volume: box_volume(),
        epoch,
        set_was: home.set_version(),
        node: 2,
        passed_over_at: Some(Position { epoch, seq: 7 }),
    };
    home.apply(passed_over(&home));
    let mails = |home: &TestHome| {
        home.0
            .events
            .iter()
            .filter(|e| matches!(e.fact, Fact::Volume(VolumeEvent::HasLaterWrites { .. })))
            .count()
    };
    assert_eq!(mails(&home), 0, "it was only not heard yet");

    let set = home.set_version();
    home.apply(passed_over(&home));
    home.apply(passed_over(&home));
    assert_eq!((mails(&home), home.set_version()), (1, set), "told once, and the set is as it was");

    let promote = |home: &TestHome, node| Command::Promote {
        volume: box_volume(),
        epoch,
        set_was: home.set_version(),
        node,
        positions: [].into(),
    };
    home.refuses(promote(&home, 2), "is active");
    assert!(matches!(home.apply(promote(&home, 1)), Outcome::Set(_)), "a person goes on without it");

    let later = vec![LaterImage { radiator: "bureau".into(), id: ReplicaId(2) }];
    assert_eq!(
        *last_fact(&home.0),
        VolumeEvent::Confirmed { volume: box_volume(), radiator: "salon".into(), later }.into()
    );
    let volume = &home.0.volumes[&box_volume()];
    assert!(!volume.replicas.contains_key(&2) && volume.passed_over.is_empty() && volume.active == Some(1));
    assert!(home.0.removed_images.iter().all(|image| image.node != 2), "its image is kept");
}

#[test]
fn a_promotion_reports_where_the_later_writes_are() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.apply(Command::Stop { service: mail(), epoch_was: 1, next: None, reason: StopReason::Requested });
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: 1 });
    home.apply(Command::Promote {
        volume: box_volume(),
        epoch: 1,
        set_was: home.set_version(),
        node: 2,
        positions: [].into(),
    });
    let later = vec![LaterImage { radiator: "salon".into(), id: ReplicaId(1) }];
    assert_eq!(
        *last_fact(&home.0),
        VolumeEvent::Promoted { volume: box_volume(), radiator: "bureau".into(), later }.into()
    );
}

#[test]
fn removing_a_replica_deletes_its_image_only_if_it_was_out_of_sync() {
    let mut home = TestHome::with_mail();
    let remove = |home: &mut TestHome, node| {
        let set_was = home.set_version();
        home.apply(Command::RemoveReplica { volume: box_volume(), set_was, node })
    };
    assert!(matches!(remove(&mut home, 3), Outcome::Set(_)));
    let removed_images =
        |home: &TestHome| home.0.removed_images.iter().map(|r| (r.node, r.id)).collect::<Vec<_>>();
    assert_eq!(removed_images(&home), [(3, ReplicaId(3))]);

    let epoch = home.0.volumes[&box_volume()].epoch;
    let set_was = home.set_version();
    home.apply(Command::JoinSet { volume: box_volume(), epoch, set_was, node: 2, id: ReplicaId(2) });
    assert!(matches!(remove(&mut home, 2), Outcome::Set(_)));
    assert_eq!(removed_images(&home), [(3, ReplicaId(3))]);
}

#[test]
fn deleting_a_volume_also_deletes_images_of_earlier_replicas() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.join_set(2);
    let set_was = home.set_version();
    home.apply(Command::RemoveReplica { volume: box_volume(), set_was, node: 2 });
    assert!(home.0.removed_images.is_empty(), "it is a spare copy");

    let delete = |home: &mut TestHome| {
        home.declare(false, 10 << 20);
        home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: 1 });
        home.0.volumes.get_mut(&box_volume()).unwrap().active = None;
        assert_eq!(home.apply(Command::RemoveVolume { volume: box_volume() }), Outcome::Done);
    };
    delete(&mut home);

    let deleted: Vec<_> = home.0.removed_images.iter().map(|r| (r.node, r.id)).collect();
    assert!(deleted.contains(&(2, ReplicaId(2))), "{deleted:?}");
    assert!(home.0.spare_images.is_empty());
    let Fact::Volume(VolumeEvent::Deleted { holders, .. }) = last_fact(&home.0) else {
        panic!("no deletion")
    };
    assert!(holders.contains(&"bureau".to_owned()));

    // A new volume of that name is another one: its spare image stays.
    home.declare(true, 10 << 20);
    for (node, id) in [(1, 11), (2, 12)] {
        let set_was = home.set_version();
        home.apply(Command::AddReplica { volume: box_volume(), set_was, node, id: ReplicaId(id) });
    }

    let epoch = home.0.volumes[&box_volume()].epoch;
    let set_was = home.set_version();
    home.apply(Command::JoinSet { volume: box_volume(), epoch, set_was, node: 2, id: ReplicaId(12) });
    let set_was = home.set_version();
    home.apply(Command::RemoveReplica { volume: box_volume(), set_was, node: 2 });
    assert!(home.0.removed_images.iter().all(|r| r.id != ReplicaId(12)));
    assert_eq!(home.0.spare_images.iter().map(|r| r.id).collect::<Vec<_>>(), [ReplicaId(12)]);

    home.apply(Command::Leave { node: 2 });
    assert!(home.0.spare_images.is_empty(), "nobody can delete it there");
}

#[test]
fn deleting_a_volume_also_deletes_images_left_by_a_promotion() {
    let mut home = TestHome::with_mail();
    home.activate(0, 1, ActivationReason::Start);
    home.apply(Command::Stop { service: mail(), epoch_was: 1, next: None, reason: StopReason::Requested });
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: 1 });
    home.apply(Command::Promote {
        volume: box_volume(),
        epoch: 1,
        set_was: home.set_version(),
        node: 2,
        positions: [].into(),
    });
    assert_eq!(home.0.spare_images.iter().map(|r| r.node).collect::<Vec<_>>(), [1, 3]);
}

fn sealed(key: u64, byte: u8) -> Sealed {
    Sealed { nonce: [0; 12], bytes: vec![byte], key }
}

fn pin(node: NodeId) -> Command {
    Command::PinKey { node, key: format!("key {node}") }
}

fn change_keys(number_was: u64) -> Command {
    let home_key_hash = format!("hash {}", number_was + 1);
    Command::ChangeKeys { number_was, authority_pem: format!("authority {}", number_was + 1), home_key_hash }
}

#[test]
fn the_key_of_a_member_never_changes_while_it_belongs_to_the_home() {
    let mut home = TestHome::of_three();
    assert_eq!(home.apply(pin(2)), Outcome::Done);
    assert_eq!(home.apply(pin(2)), Outcome::Done, "again");
    home.refuses(Command::PinKey { node: 2, key: "the thief's".into() }, "another key");
    home.refuses(pin(9), "no member");
    home.apply(Command::Leave { node: 2 });
    assert!(home.0.keys.members.is_empty());
}

#[test]
fn keys_can_be_rotated_once_every_members_key_is_known() {
    let mut home = TestHome::of_three();
    home.apply(Command::Invite { token_hash: "open".into(), expires_ms: 9_000 });
    home.apply(pin(1));
    home.apply(Command::Leave { node: 3 });
    home.refuses(change_keys(0), "thermidor leave bureau");

    home.apply(pin(2));
    home.refuses(change_keys(4), "number 0");
    assert_eq!(home.apply(change_keys(0)), Outcome::Done);
    assert_eq!(home.0.authority_pem, "authority 1");
    assert!(home.0.tokens.is_empty(), "what was invited under the old authority is void");
    home.refuses(change_keys(0), "number 1");
}

#[test]
fn secrets_are_encrypted_again_once_two_radiators_have_the_new_key() {
    let mut home = TestHome::of_three();
    for node in 1..=3 {
        home.apply(pin(node));
    }
    home.apply(Command::SetSecret { name: "a".into(), sealed: Some(sealed(0, 1)) });
    home.apply(Command::Leave { node: 3 });
    home.apply(change_keys(0));

    assert!(home.0.keys.is_rotating_keys() && home.0.radiators_without_keys() == [1, 2]);
    home.refuses(Command::HoldsKeys { node: 1, number: 0 }, "number 1");
    home.refuses(Command::HoldsKeys { node: 3, number: 1 }, "no member");
    home.apply(Command::HoldsKeys { node: 1, number: 1 });

    let was = home.0.secrets.clone();
    let reseal = |secrets_was: &BTreeMap<String, Sealed>| Command::Reseal {
        number: 1,
        secrets_was: secrets_was.clone(),
        secrets: secrets_was.keys().map(|name| (name.clone(), sealed(1, 9))).collect(),
    };
    home.refuses(reseal(&was), "only one radiator");
    home.apply(Command::HoldsKeys { node: 2, number: 1 });

    // Meanwhile a secret was set, under the key that is still valid.
    home.apply(Command::SetSecret { name: "b".into(), sealed: Some(sealed(0, 2)) });
    home.refuses(reseal(&was), "a secret has changed");
    home.refuses(
        Command::SetSecret { name: "b".into(), sealed: Some(sealed(1, 2)) },
        "home key has been changed",
    );

    let was = home.0.secrets.clone();
    let fewer = Command::Reseal { number: 1, secrets_was: was.clone(), secrets: BTreeMap::new() };
    home.refuses(fewer, "other secrets");
    assert_eq!(home.apply(reseal(&was)), Outcome::Done);
    assert!(!home.0.keys.is_rotating_keys() && home.0.secrets.values().all(|s| s.key == 1));

    home.refuses(reseal(&was), "by now");
    home.refuses(
        Command::SetSecret { name: "b".into(), sealed: Some(sealed(0, 2)) },
        "home key has been changed",
    );
}

#[test]
fn keys_that_too_few_members_received_can_be_rotated_again() {
    let mut home = TestHome::of_three();
    for node in 1..=3 {
        home.apply(pin(node));
    }
    home.apply(Command::SetSecret { name: "a".into(), sealed: Some(sealed(0, 1)) });
    home.apply(change_keys(0));
    home.apply(Command::HoldsKeys { node: 1, number: 1 });
    assert_eq!(home.apply(change_keys(1)), Outcome::Done);
    assert_eq!((home.0.keys.number, home.0.keys.sealed_under), (2, 0));
    assert!(home.0.keys.holders.is_empty());
}
