//! The radiators of a home, as `status` shows them.

use crate::leader_view::LeaderView;
use crate::states::{RadiatorState, RadiatorUse};
use serde::{Deserialize, Serialize};
use thermidor_model::heat::HeatReport;
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::place_fault::PlaceFault;
use thermidor_model::problem::sentences_of;
use thermidor_model::spec::{HeatClass, Heats, RadiatorSpec};
use thermidor_model::state::{Role, State};
use thermidor_model::{NodeId, Problem, RadiatorName};

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct RadiatorLine {
    pub name: String,
    /// Address and port on which it listens; `None`: it has not joined yet.
    #[serde(default)]
    pub address: Option<String>,
    pub heats: RadiatorUse,
    pub state: RadiatorState,
    /// When it counts as on again, Unix ms; `None`: it is on, or off until `thermidor on`.
    #[serde(default)]
    pub off_until_ms: Option<UnixMs>,
    pub votes: bool,
    /// °C
    pub temperature_c: Option<f64>,
    /// °C
    pub target_c: Option<f64>,
    /// When a target that a person has set ends, Unix ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_until_ms: Option<UnixMs>,
    /// W
    pub demand_w: Option<f64>,
    /// W
    pub power_w: Option<f64>,
    /// Its `power` in home.yaml, W.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared_w: Option<f64>,
    /// Whether filler or an element can heat there on demand; `None`: it is no declared member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_filler: Option<bool>,
    /// How it heats.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heat: Option<HeatReport>,
    /// Time since its last report, ms.
    pub silent_ms: Option<u64>,
    /// How long it has been silent at least, ms; `None`: there is no leader who would know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unheard_ms: Option<u64>,
    /// Size of the disk with its volumes, bytes.
    #[serde(default)]
    pub disk_size_bytes: Option<u64>,
    /// Its free space, bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// The backup disks that were plugged into it at their last backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backup_disks: Vec<String>,
    /// The sentences of `problems`.
    pub troubles: Vec<String>,
    /// What it reports.
    #[serde(default)]
    pub problems: Vec<Problem>,
}

impl RadiatorLine {
    /// Whether the radiator reports watts that nothing has measured.
    pub fn is_estimated(&self) -> bool {
        match &self.heat {
            Some(heat) => !heat.is_metered || (heat.given.element > 0.0 && !heat.element_is_metered),
            None => self.power_w.is_some(),
        }
    }
}

pub(super) fn radiator_lines(state: &State, leader: Option<&LeaderView>) -> Vec<RadiatorLine> {
    let members = state.members.iter().map(|(node, member)| (&member.name, Some(node)));
    let declared = state.spec().into_iter().flat_map(|spec| spec.radiators.keys());
    let expected = declared.filter(|name| state.node(name).is_none()).map(|name| (name, None));
    members.chain(expected).map(|(name, node)| radiator_line(state, leader, name, node)).collect()
}

/// A radiator that has not joined yet has no `node`.
fn radiator_line(
    state: &State,
    leader: Option<&LeaderView>,
    name: &RadiatorName,
    node: Option<&NodeId>,
) -> RadiatorLine {
    let member = node.and_then(|node| state.members.get(node));
    let report = node.and_then(|node| leader?.reports.get(node));
    let declared = state.spec().and_then(|spec| spec.radiators.get(name));
    let role = member.map(|it| it.role);
    let off = member.and_then(|it| it.off);

    let heats = match (role, declared.map(|it| &it.heats)) {
        (Some(Role::Witness), _) => RadiatorUse::Witness,
        (_, Some(Heats::Room)) => RadiatorUse::Room,
        (_, Some(Heats::Water { .. })) => RadiatorUse::Water,
        (_, None) if state.spec().is_none() => RadiatorUse::Room,
        (_, None) => RadiatorUse::NotDeclared,
    };
    let radiator_state = match (role, off) {
        (None, _) => RadiatorState::Expected,
        (_, Some(off)) if off.power_off => RadiatorState::PoweredOff,
        (_, Some(_)) => RadiatorState::Off,
        (Some(Role::Radiator), None) if leader.is_some() && report.is_none() => RadiatorState::Silent,
        _ => RadiatorState::On,
    };

    RadiatorLine {
        name: name.to_string(),
        address: member.map(|it| it.address.to_string()),
        heats,
        state: radiator_state,
        off_until_ms: off.and_then(|off| off.until_ms),
        votes: leader.zip(node).is_some_and(|(l, node)| l.voters.contains(node)),
        temperature_c: report.and_then(|r| r.temperature_c),
        target_c: report.and_then(|r| r.target_c),
        target_until_ms: member.and_then(|it| state.overrides.target_ends_ms.get(&it.name)).copied(),
        demand_w: report.and_then(|r| r.demand_w),
        power_w: report.map(|r| r.power_w),
        declared_w: declared.map(|declared| declared.power_w),
        has_filler: node.zip(declared).map(|(node, declared)| has_filler(state, *node, declared)),
        heat: report.and_then(|r| r.heat.clone()),
        silent_ms: node.and_then(|node| leader?.silent_ms.get(node)).copied(),
        unheard_ms: leader.zip(node).map(|(l, node)| l.silence_ms(*node)),
        disk_size_bytes: report.and_then(|r| r.disk_size_bytes),
        disk_free_bytes: report.and_then(|r| r.disk_free_bytes),
        backup_disks: node.map(|node| backup_disks(state, *node)).unwrap_or_default(),
        troubles: report.map(|r| sentences_of(&r.problems)).unwrap_or_default(),
        problems: report.map(|r| r.problems.clone()).unwrap_or_default(),
    }
}

/// Returns the backup disks that are plugged into a radiator. A disk that was not mounted at the latest attempt is on
/// no radiator. A folder that breaks ties is a share, which both radiators have mounted.
fn backup_disks(state: &State, node: NodeId) -> Vec<String> {
    let is_here = |place: &&HomeName| {
        let records = state.backups.values().filter_map(|records| records.get(*place));
        records.max_by_key(|record| record.made.max(record.proven)).is_some_and(|last| {
            let fault = last.failure.as_ref().and_then(|failure| failure.place_fault.as_ref());
            last.disk_on == Some(node) && fault != Some(&PlaceFault::NotMounted)
        })
    };

    let tie_breaker = state.spec().and_then(|spec| spec.tie_breaker.as_ref());
    let places = state.backup_places().map(|(name, _)| name).filter(|name| Some(*name) != tie_breaker);
    places.filter(is_here).map(ToString::to_string).collect()
}

/// Whether anything makes heat on demand on a member: filler, jobs, an element, or an elastic service that is active
/// there.
pub fn has_filler(state: &State, node: NodeId, declared: &RadiatorSpec) -> bool {
    let Some(spec) = state.spec() else { return false };
    let mut here = state.services.iter().filter(|(_, service)| service.active == Some(node));
    declared.heating.element.is_some()
        || spec.heating.has_filler_everywhere()
        || spec.jobs_service().is_some()
        || !spec.heating.lending.is_empty()
        || here.any(|(name, _)| spec.services.get(name).is_some_and(|s| s.heat == HeatClass::Elastic))
}
