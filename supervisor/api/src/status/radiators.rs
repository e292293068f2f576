//! The radiators of a home, as `status` shows them.

use crate::leader_view::LeaderView;
use crate::states::{RadiatorState, RadiatorUse};
use serde::{Deserialize, Serialize};
use thermidor_model::heat::HeatReport;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::{HeatClass, Heats, RadiatorSpec};
use thermidor_model::state::{Role, State};
use thermidor_model::{NodeId, Problem};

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
    /// The sentences of `problems`.
    pub troubles: Vec<String>,
    /// What it reports. An older daemon leaves this out, so ask [`HomeStatus::problems_on`](super::HomeStatus::problems_on).
    #[serde(default)]
    pub problems: Vec<Problem>,
}

impl RadiatorLine {
    /// Whether it reports watts that nothing has measured.
    pub fn is_estimated(&self) -> bool {
        match &self.heat {
            Some(heat) => !heat.is_metered || (heat.given.element > 0.0 && !heat.element_is_metered),
            None => self.power_w.is_some(),
        }
    }
}

pub(super) fn radiator_lines(state: &State, leader: Option<&LeaderView>) -> Vec<RadiatorLine> {
    let spec = state.spec();
    let mut lines: Vec<RadiatorLine> = state
        .members
        .iter()
        .map(|(node, member)| {
            let report = leader.and_then(|l| l.reports.get(node));
            let declared = spec.and_then(|s| s.radiators.get(&member.name));
            let heats = match (member.role, declared) {
                (Role::Witness, _) => RadiatorUse::Witness,
                (_, Some(declared)) => use_of(declared),
                (_, None) => RadiatorUse::NotDeclared,
            };
            let radiator_state = match (&member.off, leader, report) {
                (Some(off), ..) => {
                    if off.power_off {
                        RadiatorState::PoweredOff
                    } else {
                        RadiatorState::Off
                    }
                }
                (None, Some(_), None) if member.role == Role::Radiator => RadiatorState::Silent,
                _ => RadiatorState::On,
            };
            RadiatorLine {
                name: member.name.to_string(),
                address: Some(member.address.to_string()),
                heats,
                state: radiator_state,
                off_until_ms: member.off.and_then(|off| off.until_ms),
                votes: leader.is_some_and(|l| l.voters.contains(node)),
                temperature_c: report.and_then(|r| r.temperature_c),
                target_c: report.and_then(|r| r.target_c),
                target_until_ms: state.overrides.target_ends_ms.get(&member.name).copied(),
                demand_w: report.and_then(|r| r.demand_w),
                power_w: report.map(|r| r.power_w),
                declared_w: declared.map(|declared| declared.power_w),
                has_filler: declared.map(|declared| has_filler(state, *node, declared)),
                heat: report.and_then(|r| r.heat.clone()),
                silent_ms: leader.and_then(|l| l.silent_ms.get(node).copied()),
                unheard_ms: leader.map(|l| l.silence_ms(*node)),
                disk_size_bytes: report.and_then(|r| r.disk_size_bytes),
                disk_free_bytes: report.and_then(|r| r.disk_free_bytes),
                troubles: report.map(|r| r.troubles.clone()).unwrap_or_default(),
                problems: report.map(|r| r.problems.clone()).unwrap_or_default(),
            }
        })
        .collect();
    let expected = spec.into_iter().flat_map(|s| &s.radiators).filter(|(n, _)| state.node(n).is_none());
    lines.extend(expected.map(|(name, declared)| RadiatorLine {
        name: name.to_string(),
        address: None,
        heats: use_of(declared),
        state: RadiatorState::Expected,
        off_until_ms: None,
        votes: false,
        temperature_c: None,
        target_c: None,
        target_until_ms: None,
        demand_w: None,
        power_w: None,
        declared_w: Some(declared.power_w),
        has_filler: None,
        heat: None,
        silent_ms: None,
        unheard_ms: None,
        disk_size_bytes: None,
        disk_free_bytes: None,
        troubles: vec![],
        problems: vec![],
    }));
    lines
}

fn use_of(declared: &RadiatorSpec) -> RadiatorUse {
    match declared.heats {
        Heats::Room => RadiatorUse::Room,
        Heats::Water { .. } => RadiatorUse::Water,
    }
}

/// Whether anything makes heat on demand on a member: filler, jobs, an elastic service that is active there, or an element.
pub fn has_filler(state: &State, node: NodeId, declared: &RadiatorSpec) -> bool {
    let Some(spec) = state.spec() else { return false };
    let mut here = state.services.iter().filter(|(_, service)| service.active == Some(node));
    declared.heating.element.is_some()
        || spec.heating.has_filler_everywhere()
        || spec.jobs_service().is_some()
        || !spec.heating.lending.is_empty()
        || here.any(|(name, _)| spec.services.get(name).is_some_and(|s| s.heat == HeatClass::Elastic))
}
