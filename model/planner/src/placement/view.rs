//! The planner's queries about the state and the reports.

use super::{AVOID_MS, Now, PORT_BLOCKED_TIMEOUT_MS};
use crate::voters::is_about_to_arm;
use std::collections::BTreeMap;
use thermidor_model::heat::HeatReport;
use thermidor_model::name::UnixMs;
use thermidor_model::placement::{BrokenVolume, Exclusion};
use thermidor_model::spec::{HeatClass, Heats, HomeSpec, RadiatorSpec, ServiceSpec};
use thermidor_model::state::{Member, Service, Volume};
use thermidor_model::telemetry::{BlockedPort, Observed, Readiness, ReplicaState, Report};
use thermidor_model::{NodeId, ProblemCode, ServiceName, State, VolumeName};

/// The inputs of one plan, and the sums that are derived from them.
pub(super) struct View<'a> {
    pub state: &'a State,
    pub observed: &'a Observed,
    pub now: Now,
    pub spec: &'a HomeSpec,
    /// Whether no radiator that is on is known to want heat, and at least one is known to want none.
    pub is_summer: bool,
    /// The service that the others follow, because its radiator has the only vote.
    pub followed: Option<&'a ServiceName>,
    loads: BTreeMap<NodeId, Load>,
    /// The apps that belong on one radiator, without those that are stopped.
    pub groups: Vec<Vec<&'a ServiceName>>,
    group_numbers: BTreeMap<&'a ServiceName, usize>,
    group_loads: BTreeMap<(usize, NodeId), Load>,
}

/// Sums over all services or volumes of a radiator. They are made once for a plan, because every rank needs them.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Load {
    /// How many services are active there.
    pub services: usize,
    /// The heat that these services give.
    pub heat_w: f64,
    /// The part of that heat which yields to a steady service.
    pub elastic_w: f64,
    /// The space that the radiator's unfinished replicas still need.
    pub awaited_bytes: u64,
}

/// Whether less than `span_ms` has passed since `since`. A time in the future (the clock was set back) counts as long
/// ago, so that no wait lasts longer than its span.
pub(super) fn within(now: Now, since: UnixMs, span_ms: u64) -> bool {
    now.unix_ms.checked_sub(since).is_some_and(|passed| passed < span_ms)
}

/// Whether a service still avoids a radiator that it was to avoid until `until`. A time further away than any such
/// wait was written by a clock that was ahead.
pub(super) fn is_avoided(now: Now, until: UnixMs) -> bool {
    until.checked_sub(now.unix_ms).is_some_and(|remaining_ms| remaining_ms > 0 && remaining_ms <= AVOID_MS)
}

/// Milliseconds since a member last answered. If it never answered this leader, that is longer than the leader has led.
pub(crate) fn silence_ms(observed: &Observed, node: NodeId) -> u64 {
    if node == observed.leader {
        return 0;
    }
    observed.silent_ms.get(&node).copied().unwrap_or(observed.leading_ms.max(1) + 3_600_000)
}

impl<'a> View<'a> {
    pub fn new(state: &'a State, observed: &'a Observed, now: Now, spec: &'a HomeSpec) -> Self {
        let is_wanted = |app: &&ServiceName| {
            state.services.contains_key(*app)
                && (!state.overrides.stopped.contains(*app) || state.is_held(app))
        };
        let groups =
            spec.groups().into_iter().map(|group| group.into_iter().filter(is_wanted).collect::<Vec<_>>());
        let groups: Vec<_> = groups.filter(|group| group.len() > 1).collect();
        let numbered = groups.iter().enumerate();
        let group_numbers =
            numbered.flat_map(|(number, group)| group.iter().map(move |app| (*app, number))).collect();

        let followed = followed(state, observed);
        let view = Self {
            state,
            observed,
            now,
            spec,
            is_summer: false,
            followed,
            loads: BTreeMap::new(),
            groups,
            group_numbers,
            group_loads: BTreeMap::new(),
        };

        // The remaining fields are computed with the view's own queries.
        Self {
            is_summer: view.nobody_wants_heat(),
            loads: view.sum_loads(),
            group_loads: view.sum_group_loads(),
            ..view
        }
    }

    /// The app and the others that belong on its radiator. The slice is empty if the app is in no group.
    pub fn group_of(&self, app: &ServiceName) -> &[&'a ServiceName] {
        self.group_numbers.get(app).map_or(&[], |number| &self.groups[*number])
    }

    /// What an app's group adds to a radiator's load. Returns `None` if no app of the group is active there.
    pub fn group_load(&self, app: &ServiceName, node: NodeId) -> Option<Load> {
        self.group_loads.get(&(*self.group_numbers.get(app)?, node)).copied()
    }

    fn sum_group_loads(&self) -> BTreeMap<(usize, NodeId), Load> {
        let mut loads = BTreeMap::new();
        for (app, number) in &self.group_numbers {
            let Some(node) = self.state.services[*app].active else { continue };
            self.add_load(loads.entry((*number, node)).or_default(), app, node);
        }
        loads
    }

    fn add_load(&self, load: &mut Load, service: &ServiceName, node: NodeId) {
        let heat_w = self.heat_w(service, node);
        load.services += 1;
        load.heat_w += heat_w;
        load.elastic_w += if self.yields(service, node) { heat_w } else { 0.0 };
    }

    fn nobody_wants_heat(&self) -> bool {
        let mut known = self
            .radiators()
            .filter(|(_, m)| m.off.is_none())
            .filter_map(|(id, _)| self.wanted_w(id))
            .peekable();
        known.peek().is_some() && known.all(|w| w <= 0.0)
    }

    fn sum_loads(&self) -> BTreeMap<NodeId, Load> {
        let mut loads = BTreeMap::<NodeId, Load>::new();
        for (name, service) in &self.state.services {
            let Some(node) = service.active else { continue };
            self.add_load(loads.entry(node).or_default(), name, node);
        }

        for (name, volume) in self.state.volumes.iter().filter(|(_, v)| !v.driver.is_folder()) {
            let used = self.used_bytes(name, volume);
            for node in volume.replicas.keys() {
                let there = self.report(*node).and_then(|r| r.replicas.get(name)).map_or(0, |r| r.used_bytes);
                let load = loads.entry(*node).or_default();
                load.awaited_bytes = load.awaited_bytes.saturating_add(used.saturating_sub(there));
            }
        }
        loads
    }

    pub fn load(&self, node: NodeId) -> Load {
        self.loads.get(&node).copied().unwrap_or_default()
    }

    /// The heat that a service gives on a radiator, which is 0 unless it is active there.
    pub fn heat_w(&self, service: &ServiceName, node: NodeId) -> f64 {
        let is_active = self.state.is_active_on(service, node);
        let reported = self.report(node).and_then(|report| report.service_w.get(service));
        reported.copied().filter(|w| is_active && w.is_finite()).unwrap_or(0.0)
    }

    /// Whether a radiator would throttle the service when less heat is wanted.
    pub fn yields(&self, service: &ServiceName, node: NodeId) -> bool {
        self.spec.services.get(service).is_some_and(|spec| spec.heat == HeatClass::Elastic)
            && self.heat(node).is_some()
    }

    /// How a radiator heats. Returns `None` until its thermostat has decided.
    pub fn heat(&self, node: NodeId) -> Option<&'a HeatReport> {
        self.report(node)?.heat.as_ref()
    }

    /// The heat that a radiator wants: the mean of the next hours if it reports that, else its demand now.
    pub fn wanted_w(&self, node: NodeId) -> Option<f64> {
        let report = self.report(node)?;
        let outlook_w = report.heat.as_ref().and_then(|heat| heat.outlook_w);
        outlook_w.filter(|w| w.is_finite()).or(report.demand_w).filter(|w| w.is_finite())
    }

    /// What home.yaml says about a member.
    pub fn declared(&self, node: NodeId) -> Option<&'a RadiatorSpec> {
        self.spec.radiators.get(&self.state.members.get(&node)?.name)
    }

    pub fn heats_water(&self, node: NodeId) -> bool {
        self.declared(node).is_some_and(|spec| matches!(spec.heats, Heats::Water { .. }))
    }

    /// Disk space that a volume takes, as its in-sync replicas report it; 0 if unknown.
    pub fn used_bytes(&self, name: &VolumeName, volume: &Volume) -> u64 {
        let used = |node: &NodeId| Some(self.report(*node)?.replicas.get(name)?.used_bytes);
        volume.in_sync.iter().filter_map(used).max().unwrap_or(0)
    }

    /// All radiators that have joined the home.
    pub fn radiators(&self) -> impl Iterator<Item = (NodeId, &'a Member)> + use<'a> {
        self.state.radiators().map(|(id, m)| (*id, m))
    }

    pub fn name(&self, node: NodeId) -> String {
        self.state.name_of(node)
    }

    /// The last report, unless it is too old.
    pub fn report(&self, node: NodeId) -> Option<&'a Report> {
        self.observed.reports.get(&node)
    }

    /// Whether the radiator has reported, and answered within two report periods.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.report(node).is_some() && self.silence_ms(node) <= 2 * self.state.timing.report_ms
    }

    /// Whether the radiator answered so recently that a lost connection can't be why a lease ended.
    pub fn answered_just_now(&self, node: NodeId) -> bool {
        self.silence_ms(node) <= self.state.timing.lease_ms / 2
    }

    /// How long a new active may take to ask for its lease. On slow machines that is as long as a lease.
    pub fn start_grace_ms(&self) -> u64 {
        super::START_GRACE_MS.max(self.state.timing.lease_ms)
    }

    pub fn silence_ms(&self, node: NodeId) -> u64 {
        silence_ms(self.observed, node)
    }

    pub fn is_shutting_down(&self, node: NodeId) -> bool {
        self.observed.shutdown_ms(node).is_some()
    }

    /// Whether a radiator reports that its guard does not answer.
    pub fn lacks_guard(&self, node: NodeId) -> bool {
        self.report(node).is_some_and(|report| report.missing_guard.is_some())
    }

    /// Whether a radiator without its guard reports that nothing of the service's present epoch runs there any more.
    pub fn has_ended_unguarded(&self, service: &ServiceName, node: NodeId) -> bool {
        let missing = self.report(node).and_then(|report| report.missing_guard.as_ref());
        let ended = missing.and_then(|missing| missing.ended.get(service));
        ended.is_some() && ended == self.state.services.get(service).map(|present| &present.epoch)
    }

    /// Whether all radiators that are on have reported.
    pub fn all_have_reported(&self) -> bool {
        self.radiators().filter(|(_, m)| m.off.is_none()).all(|(id, _)| self.report(id).is_some())
    }

    /// Whether enough radiators have reported to choose the first place of a service. Reports from before it was
    /// declared don't count: those radiators did not know yet what they heat.
    pub fn enough_reports(&self, service: &ServiceName) -> bool {
        let knows = |node| self.report(node).is_some_and(|report| report.images.contains_key(service));
        let known_ms = self.observed.known.declared_ms(self.state).min(self.observed.leading_ms);
        known_ms >= super::FIRST_START_WAIT_MS
            || self.radiators().filter(|(_, m)| m.off.is_none()).all(|(id, _)| knows(id))
    }

    /// Why the service may not run on a radiator, if home.yaml excludes that.
    pub fn forbidden(&self, spec: &ServiceSpec, member: &Member) -> Option<Exclusion> {
        if !self.spec.radiators.contains_key(&member.name) {
            return Some(Exclusion::Undeclared);
        }
        if spec.place.never.contains(&member.name) {
            return Some(Exclusion::Never);
        }
        if !spec.place.only.is_empty() && !spec.place.only.contains(&member.name) {
            return Some(Exclusion::Only);
        }
        None
    }

    pub fn has_damaged_volume(&self, service: &ServiceName, node: NodeId) -> bool {
        self.report(node).iter().flat_map(|report| &report.problems).any(|problem| {
            problem.code == ProblemCode::VolumeDamaged
                && self.state.volumes_of(service).any(|(name, _)| problem.subject == name.into())
        })
    }

    /// The first of the service's volumes that a radiator can't use, and why.
    pub fn broken_volume(&self, service: &ServiceName, node: NodeId) -> Option<BrokenVolume> {
        let report = self.report(node)?;
        self.state.volumes_of(service).find_map(|(name, _)| match report.replicas.get(name)?.state {
            ReplicaState::Failed(ref error) => {
                Some(BrokenVolume { volume: name.clone(), error: error.clone() })
            }
            _ => None,
        })
    }

    /// The text that says which devices or paths of an app a radiator lacks.
    pub fn lack(&self, service: &ServiceName, node: NodeId) -> Option<&'a str> {
        match self.report(node)?.images.get(service)? {
            Readiness::Failed(failure) if failure.is_lack() => Some(&failure.text),
            _ => None,
        }
    }

    /// A port of the service that is not open on a radiator. Nothing goes there by choice then.
    pub fn blocked_port(&self, service: &ServiceName, node: NodeId) -> Option<&'a BlockedPort> {
        self.report(node)?.blocked_ports.get(service)
    }

    /// Whether a port has been blocked for so long that the service or address that is already there should leave.
    pub fn has_lasted(&self, blocked: &BlockedPort) -> bool {
        blocked.blocked_ms >= PORT_BLOCKED_TIMEOUT_MS * u64::from(self.state.timing.slowness())
    }

    /// Whether a replica there may be out of date: its image was opened, and has not been proved current since.
    pub fn may_be_old(&self, service: &ServiceName, node: NodeId) -> bool {
        let Some(report) = self.report(node) else { return false };
        let mut volumes = self.state.volumes_of(service);
        volumes.any(|(name, _)| report.replicas.get(name).is_some_and(|replica| replica.unproved))
    }

    /// See [`HomeSpec::principal`].
    pub fn principal(&self) -> Option<&'a ServiceName> {
        self.spec.principal()
    }
}

/// Where a service is, or is moving to.
pub(super) fn location(service: &Service) -> Option<NodeId> {
    service.moving.and_then(|moving| moving.to).or(service.active)
}

/// The service whose radiator has the vote: the principal service, else the first one that has a place.
pub(super) fn main_service(state: &State) -> Option<&ServiceName> {
    let mut names = state.spec().and_then(HomeSpec::principal).into_iter().chain(state.services.keys());
    names.find(|name| state.services.get(*name).and_then(location).is_some())
}

/// The main service, if the home stays with one voter. It does not while a third member may only be rebooting, nor
/// between two rounds of a tie-breaker.
fn followed<'a>(state: &'a State, observed: &Observed) -> Option<&'a ServiceName> {
    let powered = state.members.iter().filter(|(_, member)| !member.is_powered_off());
    let expected = powered.filter(|(node, _)| silence_ms(observed, **node) <= state.timing.forget_after_ms);
    let stays_alone =
        observed.voters.len() == 1 && expected.count() <= 2 && !is_about_to_arm(state, observed);
    if stays_alone { main_service(state) } else { None }
}

pub(super) fn has_shutdown_lasted(state: &State, observed: &Observed, node: NodeId, span_ms: u64) -> bool {
    observed.shutdown_ms(node).is_some_and(|ms| ms >= span_ms * u64::from(state.timing.slowness()))
}

pub(crate) fn is_handing_over(state: &State, observed: &Observed, node: NodeId) -> bool {
    has_shutdown_lasted(state, observed, node, super::time::SHUTDOWN_GRACE_MS)
}
