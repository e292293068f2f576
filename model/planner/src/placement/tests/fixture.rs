//! A small home whose radiators do what the leader decides: they report, resync replicas, start and stop services.

use crate::placement::{Action, Now, Plan, plan};
use crate::simulate::obedient::{healthy_report, replica_change};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::command::ActivationReason;
use thermidor_model::folder_observation::FolderObservation;
use thermidor_model::heat::HeatReport;
use thermidor_model::name::HomeName;
use thermidor_model::placement::{StartReason, StopReason};
use thermidor_model::spec::*;
use thermidor_model::state::Phase;
use thermidor_model::telemetry::{
    BlockedPort, LeaseState, MissingGuard, Observed, Readiness, ReplicaState, Report,
};
use thermidor_model::{
    Command, NodeId, Outcome, Proposal, RadiatorName, ServiceName, State, VolumeName, testing,
};

pub const SALON: NodeId = 1;
pub const BUREAU: NodeId = 2;
pub const CAVE: NodeId = 3;
pub const START_MS: u64 = 1_800_000_000_000;
const TICK_MS: u64 = 100;

pub fn service(name: &str) -> ServiceName {
    ServiceName::new(name).unwrap()
}

pub fn mail() -> ServiceName {
    service("mail")
}

pub fn maildir() -> VolumeName {
    VolumeName::new("maildir").unwrap()
}

pub fn radiator(name: &str) -> RadiatorName {
    RadiatorName::new(name).unwrap()
}

pub fn service_spec(volume: Option<&str>) -> ServiceSpec {
    let mount = |v: &str| testing::mount(VolumeName::new(v).unwrap(), "/srv");
    ServiceSpec {
        ports: vec![PortSpec { published: 25, target: 25, proxy_protocol: false }],
        volumes: volume.map(mount).into_iter().collect(),
        ..testing::plain_service()
    }
}

pub fn home_spec() -> HomeSpec {
    let heats = |heats| RadiatorSpec {
        heats,
        power_w: 250.0,
        sensor: None,
        comfort: None,
        heating: Default::default(),
    };
    HomeSpec {
        home: HomeName::new("maison").unwrap(),
        address: Some(AddressSpec { ip: [192, 168, 1, 50].into(), prefix: 24 }),
        radiators: [
            (radiator("salon"), heats(Heats::Room)),
            (radiator("bureau"), heats(Heats::Room)),
            (radiator("cave"), heats(Heats::Water { tank_l: 200.0 })),
        ]
        .into(),
        unlisted: Default::default(),
        placement: PlacementSpec::default(),
        services: [(mail(), service_spec(Some("maildir")))].into(),
        volumes: [(maildir(), testing::volume_spec(1 << 30, 3))].into(),
        notify: None,
        silence: Default::default(),
        router_forwards: false,
        backup: Default::default(),
        backup_up: Vec::new(),
        backup_places: Default::default(),
        tie_breaker: None,
        registries: Default::default(),
        page: None,
        gateway: None,
        heating: Default::default(),
        formerly: None,
        time_zone: None,
    }
}

/// A home and its surroundings.
pub struct Home {
    pub state: State,
    pub observed: Observed,
    pub now_ms: u64,
    /// Radiators with power.
    pub alive: BTreeSet<NodeId>,
    /// Radiators whose guard does not answer.
    pub missing_guards: BTreeMap<NodeId, MissingGuard>,
    /// What the next report will contain.
    pub demand_w: BTreeMap<NodeId, f64>,
    pub heat: BTreeMap<NodeId, HeatReport>,
    pub images: BTreeMap<NodeId, Readiness>,
    /// The readiness of one service's image, which overrides `images`.
    pub images_of: BTreeMap<(ServiceName, NodeId), Readiness>,
    /// Services whose new image no radiator has.
    pub awaited_images: BTreeSet<ServiceName>,
    /// What radiators find in the folders that mail has under `host:`.
    pub host_folders: BTreeMap<NodeId, BTreeMap<String, Option<FolderObservation>>>,
    /// What keeps services on radiators.
    pub layer_ties: BTreeMap<(NodeId, ServiceName), thermidor_model::layer::LayerTie>,
    /// Radiators on which a service crashes at once, and how often it did.
    pub deadly: BTreeMap<NodeId, u32>,
    pub broken: BTreeSet<NodeId>,
    /// Radiators whose containers have ended.
    pub ended: BTreeSet<NodeId>,
    /// How long container engines have not answered.
    pub engine_away_ms: BTreeMap<NodeId, u64>,
    /// Since when another program has the port of a service on a radiator.
    pub blocked_since_ms: BTreeMap<(NodeId, ServiceName), u64>,
    /// Since when radiators have been shutting down.
    pub shutdown_since_ms: BTreeMap<NodeId, u64>,
    /// Free space on disks without replicas.
    pub free_bytes: BTreeMap<NodeId, u64>,
    /// Space that images from an earlier membership take, by radiator.
    pub reusable_bytes: BTreeMap<NodeId, BTreeMap<VolumeName, u64>>,
    /// How many more files fit on disks that limit them.
    pub free_files: BTreeMap<NodeId, u64>,
    /// The space that each replica takes.
    pub used_bytes: BTreeMap<VolumeName, u64>,
    /// When each lease was last granted.
    granted_ms: BTreeMap<ServiceName, u64>,
    granted_address_ms: u64,
}

impl Home {
    /// Three radiators, salon, bureau and cave, without a declaration.
    pub fn of_three() -> Self {
        Self {
            state: testing::joined(3),
            observed: Observed { leader: SALON, voters: [SALON, BUREAU, CAVE].into(), ..Observed::default() },
            now_ms: START_MS,
            alive: [SALON, BUREAU, CAVE].into(),
            missing_guards: BTreeMap::new(),
            demand_w: BTreeMap::new(),
            heat: BTreeMap::new(),
            images: BTreeMap::new(),
            images_of: BTreeMap::new(),
            awaited_images: BTreeSet::new(),
            host_folders: BTreeMap::new(),
            layer_ties: BTreeMap::new(),
            deadly: BTreeMap::new(),
            broken: BTreeSet::new(),
            ended: BTreeSet::new(),
            engine_away_ms: BTreeMap::new(),
            blocked_since_ms: BTreeMap::new(),
            shutdown_since_ms: BTreeMap::new(),
            free_bytes: BTreeMap::new(),
            reusable_bytes: BTreeMap::new(),
            free_files: BTreeMap::new(),
            used_bytes: BTreeMap::new(),
            granted_ms: BTreeMap::new(),
            granted_address_ms: 0,
        }
    }

    /// Three radiators, with [`home_spec`] declared after `change` has edited it.
    pub fn declared(change: impl FnOnce(&mut HomeSpec)) -> Self {
        let mut home = Self::of_three();
        let mut spec = home_spec();
        change(&mut spec);
        home.declare(spec);
        home
    }

    /// Mail runs on one radiator, is in sync on all, and has been there long enough to move for heat.
    pub fn running_in(node: NodeId) -> Self {
        let mut home = Self::declared(|_| {});
        home.demand_w = [(SALON, 0.0), (BUREAU, 5.0), (CAVE, 0.0)].into();
        home.demand_w.insert(node, 100.0);
        home.run(5_000);
        assert_eq!(home.active(), Some(node));
        home.now_ms += 3_600_000;
        home.observe();
        home
    }

    /// The salon has no power; bureau leads, and only cave is in sync.
    pub fn unplug_salon(&mut self) {
        self.state.volumes.get_mut(&maildir()).unwrap().in_sync = [SALON, CAVE].into();
        self.alive = [BUREAU, CAVE].into();
        self.observed.leader = BUREAU;
        self.observe();
        self.observed.silent_ms.insert(SALON, 960);
        self.observed.leases.insert(mail(), LeaseState::Ended);
    }

    pub fn declare(&mut self, spec: HomeSpec) {
        self.apply(testing::declare(&self.state, spec));
    }

    /// Applies a command that must not be refused, and checks the invariants.
    pub fn apply(&mut self, command: Command) -> Outcome {
        let outcome = self.state.apply(&Proposal { at_ms: self.now_ms, command: command.clone() });
        assert!(!matches!(outcome, Outcome::Refused(_)), "{command:?}: {outcome:?}");
        assert_eq!(self.state.check(), Vec::<String>::new(), "after {command:?}");
        outcome
    }

    pub fn active(&self) -> Option<NodeId> {
        self.state.services.get(&mail())?.active
    }

    pub fn now(&self) -> Now {
        Now { unix_ms: self.now_ms, minute_of_day: 720, weekday: 0 }
    }

    pub fn plan(&self) -> Plan {
        plan(&self.state, &self.observed, self.now())
    }

    /// The commands of the present plan.
    pub fn commands(&self) -> Vec<Command> {
        let commands = self.plan().actions.into_iter().filter_map(|a| match a {
            Action::Propose(command) => Some(command),
            _ => None,
        });
        commands.collect()
    }

    pub fn sentence(&self) -> String {
        self.plan().reasons[&mail()].sentence.clone()
    }

    /// What a person can do, if no radiator can run mail.
    pub fn remedy(&self) -> Option<String> {
        self.plan().reasons[&mail()].remedy.clone()
    }

    pub fn words_for(&self, node: NodeId) -> String {
        let reason = self.plan().reasons.remove(&mail()).unwrap();
        reason.ranks.into_iter().find(|r| r.node == node).unwrap().words
    }

    pub fn activate(&self, to: NodeId, cause: ActivationReason, reason: StartReason) -> Command {
        Command::Activate {
            service: mail(),
            epoch_was: self.state.services[&mail()].epoch,
            to,
            sets: [(maildir(), self.state.volumes[&maildir()].set_version)].into(),
            cause,
            reason,
        }
    }

    pub fn stop(&self, next: NodeId, reason: StopReason) -> Command {
        Command::Stop {
            service: mail(),
            epoch_was: self.state.services[&mail()].epoch,
            next: Some(next),
            reason,
        }
    }

    /// The holder begins to drain the floating address, as it does when mail is stopped for a move.
    pub fn release_address(&mut self) {
        let release = Command::HoldAddress { epoch_was: self.state.address.epoch, to: None };
        assert!(self.commands().contains(&release));
        self.apply(release);
    }

    fn report(&self, node: NodeId) -> Report {
        let mut report = healthy_report(&self.state, node);

        if let Some(ready) = self.images.get(&node) {
            report.images.values_mut().for_each(|image| image.clone_from(ready));
        }
        for ((service, _), ready) in self.images_of.iter().filter(|((_, at), _)| *at == node) {
            report.images.insert(service.clone(), ready.clone());
        }
        for service in &self.awaited_images {
            report.images.insert(service.clone(), Readiness::Preparing("it is being built".into()));
            report.awaited_images.insert(service.clone());
        }

        for ((_, service), tie) in self.layer_ties.iter().filter(|((at, _), _)| *at == node) {
            report.layer_ties.insert(service.clone(), tie.clone());
        }

        let ended_count = self.deadly.get(&node).copied().unwrap_or(0);
        for instance in report.instances.values_mut() {
            instance.running = ended_count == 0 && !self.ended.contains(&node);
            instance.healthy = Some(ended_count == 0);
            instance.ended_count = ended_count;
            instance.ended_by_itself = ended_count > 0;
            instance.detail = "exit code 1".into();
        }
        for (name, replica) in &mut report.replicas {
            replica.used_bytes = self.used_bytes.get(name).copied().unwrap_or(0);
            if self.broken.contains(&node) {
                replica.state = ReplicaState::Failed("image missing".into());
            }
        }

        let taken: u64 = report.replicas.values().map(|replica| replica.used_bytes).sum();
        Report {
            heat: self.heat.get(&node).cloned(),
            host_folders: self
                .host_folders
                .get(&node)
                .map(|summaries| (mail(), summaries.clone()))
                .into_iter()
                .collect(),
            demand_w: self.demand_w.get(&node).copied(),
            memory_free_bytes: 1 << 30,
            reusable_bytes: self.reusable_bytes.get(&node).cloned().unwrap_or_default(),
            disk_free_bytes: self.free_bytes.get(&node).map(|free| free.saturating_sub(taken)),
            engine_away_ms: self.engine_away_ms.get(&node).copied().unwrap_or(0),
            disk_free_files: self.free_files.get(&node).copied(),
            shutdown_ms: self.shutdown_since_ms.get(&node).map(|since_ms| self.now_ms - since_ms),
            missing_guard: self.missing_guards.get(&node).cloned(),
            blocked_ports: self
                .blocked_since_ms
                .iter()
                .filter(|((at, _), _)| *at == node)
                .map(|((_, name), since_ms)| {
                    let blocked_ms = self.now_ms - since_ms;
                    (name.clone(), BlockedPort { port: 25, error: "exim4 uses it".into(), blocked_ms })
                })
                .collect(),
            ..report
        }
    }

    /// Updates what the leader sees.
    pub fn observe(&mut self) {
        let members: Vec<NodeId> = self.state.members.keys().copied().collect();
        for node in members {
            if self.alive.contains(&node) {
                self.observed.silent_ms.insert(node, 0);
                self.observed.reports.insert(node, self.report(node));
            }
            if self.observed.silent_ms.get(&node).is_none_or(|ms| *ms > 2_000) {
                self.observed.reports.remove(&node);
            }
        }

        let lease_ms = self.state.timing.lease_ms + self.state.timing.margin_ms;
        let lease_state = |granted: u64, now: u64| {
            if now - granted < lease_ms { LeaseState::MayBeHeld } else { LeaseState::Ended }
        };
        let requests_lease =
            |node: NodeId| self.alive.contains(&node) && !self.missing_guards.contains_key(&node);
        for (name, service) in &self.state.services {
            if service.active.is_some_and(requests_lease) {
                self.granted_ms.insert(name.clone(), self.now_ms);
            } else if service.active.is_none() {
                self.granted_ms.remove(name);
            }
            let granted = self.granted_ms.get(name).copied().unwrap_or(0);
            self.observed.leases.insert(name.clone(), lease_state(granted, self.now_ms));
        }

        if self.state.address.holder.is_some_and(requests_lease) {
            self.granted_address_ms = self.now_ms;
        }
        self.observed.address_lease = lease_state(self.granted_address_ms, self.now_ms);
        self.observed.known.observe(&self.state, self.now_ms);
    }

    /// Advances by a tenth of a second: the leader plans, and the radiators follow.
    pub fn tick(&mut self) {
        self.decide();
        self.obey();
    }

    /// The leader's part of a tick.
    pub fn decide(&mut self) {
        self.now_ms += TICK_MS;
        self.observed.leading_ms += TICK_MS;
        self.observed.silent_ms.values_mut().for_each(|ms| *ms += TICK_MS);
        self.observe();

        for action in self.plan().actions {
            match action {
                Action::Propose(command) => drop(self.apply(command)),
                Action::SetVoters(voters) => self.observed.voters = voters,
                Action::TransferLeader(to) => self.observed.leader = to,
            }
        }
    }

    fn obey(&mut self) {
        for (name, service) in self.state.services.clone() {
            let Some(active) = service.active.filter(|a| self.alive.contains(a)) else { continue };
            let stops = matches!(service.phase, Phase::Stop { .. });
            if let Some(missing) = self.missing_guards.get_mut(&active) {
                if stops {
                    missing.ended.insert(name, service.epoch);
                }
            } else if stops {
                self.apply(Command::Stopped { service: name, epoch_was: service.epoch, node: active });
            } else if let Some(count) = self.deadly.get_mut(&active) {
                *count += 1;
            }
        }
        self.replicate();
    }

    /// Unreachable replicas leave the in-sync sets, others are resynced.
    pub fn replicate(&mut self) {
        for (name, volume) in self.state.volumes.clone() {
            let is_alive = |n| self.alive.contains(&n);
            let is_broken = |n| self.broken.contains(&n);
            if let Some(command) = replica_change(&name, &volume, is_alive, is_broken) {
                self.apply(command);
            }
        }
    }

    pub fn run(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.tick();
        }
    }
}
