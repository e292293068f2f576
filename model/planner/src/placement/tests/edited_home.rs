//! home.yaml is changed while services run. The radiators follow `reconcile` step by step. In the end every service
//! runs with exactly the volumes that the file gives it, and on the way none is killed, cut off, or started without its
//! data.

use super::fixture::*;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::reconcile::{Actual, Container, Device, Step, reconcile};
use thermidor_model::spec::{Heats, HomeSpec, RadiatorSpec};
use thermidor_model::state::{Phase, Role};
use thermidor_model::{Command, NodeId, Outcome, Proposal, ServiceName, VolumeName, testing};

const GRENIER: NodeId = 4;

/// Time limit for a home to reach the declared state, in ticks of 100 ms.
const SETTLE_TIMEOUT_TICKS: usize = 600;

/// A container, with the volumes for which it was created.
struct CreatedContainer {
    container: Container,
    volumes: BTreeSet<VolumeName>,
}

/// A home, with the containers and devices of its radiators.
struct Edited {
    home: Home,
    containers: BTreeMap<(NodeId, ServiceName), CreatedContainer>,
    devices: BTreeMap<(NodeId, VolumeName), Device>,
}

/// Services, with their volumes.
type Wanted<'a> = &'a [(&'a str, &'a [&'a str])];

fn volume(name: &str) -> VolumeName {
    VolumeName::new(name).unwrap()
}

fn spec(wanted: Wanted<'_>, radiators: usize, replicas: u32) -> HomeSpec {
    let mut spec = home_spec();
    if radiators > 3 {
        let heats = RadiatorSpec {
            heats: Heats::Room,
            power_w: 250.0,
            sensor: None,
            comfort: None,
            heating: Default::default(),
        };
        spec.radiators.insert(radiator("grenier"), heats);
    }

    spec.services.clear();
    spec.volumes.clear();
    for (name, volumes) in wanted {
        let mut declared = service_spec(None);
        for name in *volumes {
            declared.volumes.push(testing::mount(volume(name), &format!("/{name}")));
            spec.volumes.insert(volume(name), testing::volume_spec(1 << 30, replicas));
        }
        spec.services.insert(service(name), declared);
    }
    spec
}

impl Edited {
    fn of(radiators: usize) -> Self {
        let mut home = Home::of_three();
        if radiators > 3 {
            assert_eq!(testing::join(&mut home.state, "grenier", Role::Radiator), GRENIER);
            home.alive.insert(GRENIER);
        }
        home.demand_w = [(SALON, 0.0), (BUREAU, 20.0), (CAVE, 0.0), (GRENIER, 40.0)].into();
        Self { home, containers: BTreeMap::new(), devices: BTreeMap::new() }
    }

    fn declared(&self, service: &ServiceName) -> Option<BTreeSet<VolumeName>> {
        let declared = self.home.state.spec()?.services.get(service)?;
        Some(declared.volumes.iter().map(|mount| mount.volume.clone()).collect())
    }

    fn actual(&self, node: NodeId) -> Actual {
        let state = &self.home.state;
        let here = self.containers.iter().filter(|((at, _), _)| *at == node);
        let container = |((_, name), created): (&(NodeId, ServiceName), &CreatedContainer)| {
            let current = self.declared(name).is_some_and(|volumes| volumes == created.volumes);
            (name.clone(), Container { current, ..created.container })
        };
        let replicas = state.volumes.iter().filter(|(_, v)| v.replicas.contains_key(&node));
        let device = |name: &VolumeName| {
            let known = self.devices.get(&(node, name.clone()));
            known.copied().unwrap_or(Device::Detached(0))
        };
        let active = state.services.iter().filter(|(_, s)| s.active == Some(node));

        Actual {
            containers: here.map(container).collect(),
            engine_answers: true,
            devices: replicas.map(|(name, _)| (name.clone(), device(name))).collect(),
            leases: active.map(|(name, s)| (name.clone(), s.epoch)).collect(),
            awaiting_image: self.home.awaited_images.clone(),
            ..Actual::default()
        }
    }

    fn obey(&mut self, node: NodeId) {
        for (name, step) in reconcile(&self.home.state, node, &self.actual(node)) {
            let here = (node, name.clone());
            match step {
                Step::Wait(_) => {}
                Step::Prepare if self.home.awaited_images.contains(&name) => {}
                Step::Prepare => {
                    let container = Container { running: false, epoch: 0, current: true };
                    let volumes = self.declared(&name).unwrap();
                    self.containers.insert(here, CreatedContainer { container, volumes });
                }
                Step::Attach { volumes, .. } => {
                    for (volume, epoch) in volumes {
                        self.devices.insert((node, volume), Device::Attached(epoch));
                    }
                }
                Step::Start { epoch } => {
                    let created = self.containers.get_mut(&here).unwrap();
                    for volume in &created.volumes {
                        let device = self.devices.get(&(node, volume.clone()));
                        let is_attached = matches!(device, Some(Device::Attached(_)));
                        assert!(is_attached, "{name} is started while {volume} is not mounted: {device:?}");
                    }
                    created.container.running = true;
                    created.container.epoch = epoch;
                }
                Step::Stop { .. } => self.containers.get_mut(&here).unwrap().container.running = false,
                Step::Detach { volumes, force: false } => {
                    for volume in volumes {
                        let uses = |created: &CreatedContainer| {
                            created.container.running && created.volumes.contains(&volume)
                        };
                        let used =
                            self.containers.iter().any(|((at, _), created)| *at == node && uses(created));
                        assert!(!used, "{volume} is detached under a container");
                        let Some(Device::Attached(epoch)) =
                            self.devices.get(&(node, volume.clone())).copied()
                        else {
                            panic!("{volume} is detached and was not attached");
                        };
                        self.devices.insert((node, volume), Device::Detached(epoch));
                    }
                }
                Step::ReportStopped { epoch } => {
                    self.home.apply(Command::Stopped { service: name, epoch_was: epoch, node });
                }
                unexpected => panic!("{name} in {node}: {unexpected:?}; {}", self.explanations()),
            }
        }

        let services = &self.home.state.services;
        let stays = |name: &ServiceName, created: &CreatedContainer| {
            created.container.running || services.contains_key(name)
        };
        self.containers.retain(|(_, name), created| stays(name, created));
    }

    fn tick(&mut self) {
        self.home.decide();
        for node in self.home.alive.clone() {
            self.obey(node);
        }
        self.home.replicate();
    }

    fn explanations(&self) -> String {
        let reasons = self.home.plan().reasons;
        reasons.values().map(|reason| reason.sentence.as_str()).collect::<Vec<_>>().join("; ")
    }

    /// Whether a service runs with exactly the declared volumes.
    fn is_served(&self, name: &ServiceName, volumes: &BTreeSet<VolumeName>) -> bool {
        let state = &self.home.state;
        let Some(present) = state.services.get(name) else { return false };
        let Some(active) = present.active else { return false };
        if present.phase != Phase::Run {
            return false;
        }

        // The container must be of the present epoch, and have exactly these volumes.
        let created = self.containers.get(&(active, name.clone()));
        let runs = created.is_some_and(|created| {
            created.container.running
                && created.container.epoch == present.epoch
                && created.volumes == *volumes
        });
        let attached: BTreeSet<VolumeName> = state.attached_volumes(name).map(|(v, _)| v.clone()).collect();
        runs && attached == *volumes
    }

    fn is_settled(&self) -> bool {
        let state = &self.home.state;
        let declared = state.spec().unwrap().services.keys();
        let mut served = declared.map(|name| self.is_served(name, &self.declared(name).unwrap()));
        let unused = state.volumes.iter().filter(|(name, _)| state.service_of_volume(name).is_none());
        served.all(|served| served) && unused.map(|(_, volume)| volume.active).all(|active| active.is_none())
    }

    /// Declares the services, waits until they run as declared, and returns the number of ticks.
    fn declare_and_settle(&mut self, spec: HomeSpec) -> usize {
        self.home.declare(spec);
        self.settle()
    }

    fn settle(&mut self) -> usize {
        for ticks in 0..SETTLE_TIMEOUT_TICKS {
            if self.is_settled() {
                return ticks;
            }
            self.tick();
        }
        panic!("after a minute: {}", self.explanations());
    }
}

#[test]
fn a_service_that_gets_another_volume_restarts_at_once_in_a_home_of_four() {
    for active in [SALON, BUREAU, CAVE, GRENIER] {
        let mut edited = Edited::of(4);
        edited.home.demand_w.insert(active, 60.0);
        edited.declare_and_settle(spec(&[("mail", &["maildir"])], 4, 2));
        assert_eq!(edited.home.active(), Some(active));

        // Another room is colder now. That moves nothing so soon after a start, and the new volume goes where the
        // service runs.
        edited.home.demand_w.insert(if active == CAVE { SALON } else { CAVE }, 90.0);
        let ticks = edited.declare_and_settle(spec(&[("mail", &["maildir", "films"])], 4, 2));
        assert!(ticks < 20, "{ticks}");
        let present = &edited.home.state.services[&mail()];
        assert_eq!((present.active, present.epoch), (Some(active), 2), "stopped once, and not moved");
        assert!(present.moved_ms.is_empty(), "heat had no part in it");
    }
}

#[test]
fn a_service_that_gets_another_volume_and_another_image_runs_until_that_image_is_there() {
    let mut edited = Edited::of(3);
    edited.declare_and_settle(spec(&[("mail", &["maildir"])], 3, 3));
    let active = edited.home.active().unwrap();

    edited.home.awaited_images.insert(mail());
    edited.home.declare(spec(&[("mail", &["maildir", "films"])], 3, 3));
    (0..100).for_each(|_| edited.tick());
    assert!(edited.is_served(&mail(), &[volume("maildir")].into()), "{}", edited.explanations());
    assert!(edited.explanations().ends_with("until its new image is there"), "{}", edited.explanations());
    assert_eq!(reconcile(&edited.home.state, active, &edited.actual(active))[&mail()], Step::Prepare);

    edited.home.awaited_images.clear();
    edited.settle();
}

#[test]
fn a_volume_can_pass_between_services_and_is_free_once_unused() {
    let mut edited = Edited::of(3);
    edited.declare_and_settle(spec(&[("mail", &["maildir", "films"]), ("notes", &["notes"])], 3, 3));

    // Volumes go to a running service, to a new one, around a circle, and to a renamed service.
    edited.declare_and_settle(spec(&[("mail", &["maildir"]), ("notes", &["notes", "films"])], 3, 3));
    edited.declare_and_settle(spec(
        &[("mail", &["maildir"]), ("notes", &["notes"]), ("cinema", &["films"])],
        3,
        3,
    ));
    edited.declare_and_settle(spec(
        &[("mail", &["notes"]), ("notes", &["films"]), ("cinema", &["maildir"])],
        3,
        3,
    ));
    edited.declare_and_settle(spec(
        &[("post", &["notes"]), ("notes", &["films"]), ("cinema", &["maildir"])],
        3,
        3,
    ));
    assert_eq!(edited.home.state.volumes.values().map(|v| v.in_sync.len()).min(), Some(3));

    // A running service loses a volume.
    edited.declare_and_settle(spec(&[("post", &["notes"]), ("notes", &[]), ("cinema", &["maildir"])], 3, 3));
    edited.home.apply(Command::RemoveVolume { volume: volume("films") });

    // All services are commented out, then put back.
    edited.declare_and_settle(spec(&[], 3, 3));
    edited.declare_and_settle(spec(&[("post", &["notes"]), ("cinema", &["maildir"])], 3, 3));
}

#[test]
fn the_home_reaches_the_last_of_many_quick_edits_of_home_yaml() {
    const SERVICES: [&str; 3] = ["cinema", "mail", "notes"];
    const VOLUMES: [&str; 4] = ["films", "maildir", "music", "notes"];
    for seed in 0..60u64 {
        let mut drawn = seed;
        let mut draw = |below: u64| {
            drawn = drawn.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (drawn >> 33) % below
        };

        let mut edited = Edited::of(3);
        for _ in 0..6 {
            let mut given: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for name in SERVICES {
                if draw(3) > 0 {
                    given.insert(name, vec![]);
                }
            }
            for volume in VOLUMES {
                if let Some(volumes) = given.get_mut(SERVICES[draw(3) as usize]) {
                    volumes.push(volume);
                }
            }

            let wanted: Vec<(&str, &[&str])> = given.iter().map(|(name, v)| (*name, v.as_slice())).collect();
            let command = testing::declare(&edited.home.state, spec(&wanted, 3, 3));
            let outcome = edited.home.state.apply(&Proposal { at_ms: edited.home.now_ms, command });
            assert_eq!(edited.home.state.check(), Vec::<String>::new(), "seed {seed}");
            // Volumes that no radiator has together are reported, and change nothing.
            assert!(matches!(outcome, Outcome::Done | Outcome::Refused(_)));
            for _ in 0..draw(25) {
                edited.tick();
            }
        }
        edited.settle();
    }
}

#[test]
fn a_service_separated_from_its_volume_by_an_earlier_version_gets_it_back() {
    let mut edited = Edited::of(3);
    edited.declare_and_settle(spec(&[("post", &["maildir"])], 3, 3));
    // The state after a rename: the volume still belongs to the old name, and the new service waits for a volume that
    // is not mounted.
    let parted = edited.home.state.volumes.get_mut(&maildir()).unwrap();
    parted.service = mail();
    parted.active = None;
    edited.containers.clear();
    for device in edited.devices.values_mut() {
        if let Device::Attached(epoch) = *device {
            *device = Device::Detached(epoch);
        }
    }

    edited.settle();
}
