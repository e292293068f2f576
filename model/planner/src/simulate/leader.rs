//! The leader of a simulated home in which nothing fails.

use super::error::SimulationError;
use super::obedient::{healthy_report, replica_change};
use crate::placement::{Action, Now, may_move_for_heat, plan};
use std::collections::BTreeMap;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::HomeSpec;
use thermidor_model::state::{Phase, Role};
use thermidor_model::telemetry::{LeaseState, Observed, Report};
use thermidor_model::timing::Timing;
use thermidor_model::{Command, Outcome, Proposal, State};

/// Whatever is not decided after this many plans in a row waits for the next reports.
const PLANS_MAX: usize = 64;

pub(super) struct SimulatedLeader {
    pub state: State,
    pub observed: Observed,
    /// Whether the last plan found nothing to do, and nothing was changed since.
    pub is_settled: bool,
}

impl SimulatedLeader {
    /// Founds the home. Its radiators are members 1, 2, ... in the order of their names.
    pub fn new(spec: HomeSpec, at_ms: UnixMs) -> Result<Self, SimulationError> {
        let observed =
            Observed { leader: 1, voters: [1].into(), leading_ms: 3_600_000, ..Observed::default() };
        let mut leader = Self { state: State::default(), observed, is_settled: false };

        for (number, name) in (1..).zip(spec.radiators.keys().cloned()) {
            let address = (std::net::Ipv4Addr::from(number), 7470).into();
            if number == 1 {
                let found_home = Command::Found {
                    home: spec.home.clone(),
                    radiator: name,
                    address,
                    authority_pem: String::new(),
                    timing: Timing::default(),
                };
                leader.apply(at_ms, found_home)?;
            } else {
                let token_hash = name.to_string();
                leader.apply(
                    at_ms,
                    Command::Invite { token_hash: token_hash.clone(), expires_ms: at_ms + 1 },
                )?;
                leader.apply(at_ms, Command::Join { token_hash, name, address, role: Role::Radiator })?;
            }
        }

        let declare = Command::Declare {
            revision_was: 0,
            text: String::new(),
            spec: Box::new(spec),
            keep_overrides: false,
            not_grown: BTreeMap::new(),
            sealed: BTreeMap::new(),
        };
        leader.apply(at_ms, declare)?;
        leader.observe(at_ms);
        Ok(leader)
    }

    pub fn apply(&mut self, at_ms: UnixMs, command: Command) -> Result<(), SimulationError> {
        self.is_settled = false;
        match self.state.apply(&Proposal { at_ms, command }) {
            // As in a real home, the next plan proposes the command again.
            Outcome::Refused(refusal) if refusal.is_stale() => Ok(()),
            Outcome::Refused(refusal) => Err(SimulationError::Refused(refusal)),
            _ => Ok(()),
        }
    }

    /// Plans until nothing is left to do. Returns whether it has planned at all.
    pub fn decide(&mut self, now: Now) -> Result<bool, SimulationError> {
        let waits_for_a_time = self.state.members.values().any(|member| member.off.is_some());
        if self.is_settled && !waits_for_a_time && !may_move_for_heat(&self.state, &self.observed, now) {
            return Ok(false);
        }

        for _ in 0..PLANS_MAX {
            self.is_settled = true;
            for action in plan(&self.state, &self.observed, now).actions {
                self.is_settled = false;
                match action {
                    Action::Propose(command) => self.apply(now.unix_ms, command)?,
                    Action::SetVoters(voters) => self.observed.voters = voters,
                    Action::TransferLeader(to) => self.observed.leader = to,
                }
            }
            for command in self.radiator_proposals() {
                self.apply(now.unix_ms, command)?;
            }

            if self.is_settled {
                break;
            }
            self.observe(now.unix_ms);
        }
        Ok(true)
    }

    /// What the radiators propose once they have followed the state.
    fn radiator_proposals(&self) -> Vec<Command> {
        let resynced =
            self.state.volumes.iter().filter_map(|(name, v)| replica_change(name, v, |_| true, |_| false));
        let stopped = self.state.services.iter().filter_map(|(name, service)| {
            let node = service.active?;
            if service.phase == Phase::Run {
                return None;
            }
            Some(Command::Stopped { service: name.clone(), epoch_was: service.epoch, node })
        });
        resynced.chain(stopped).collect()
    }

    /// Brings the reports up to the state, and keeps their measurements.
    fn observe(&mut self, now_ms: UnixMs) {
        let Self { state, observed, .. } = self;
        let before = std::mem::take(&mut observed.reports);
        let service_w = |name| before.values().find_map(|report| report.service_w.get(name).copied());
        for &node in state.members.keys() {
            let actives = state.services.iter().filter(|(_, service)| service.active == Some(node));
            let report = Report {
                demand_w: before.get(&node).and_then(|report| report.demand_w),
                heat: before.get(&node).and_then(|report| report.heat.clone()),
                service_w: actives.map(|(name, _)| (name.clone(), service_w(name).unwrap_or(0.0))).collect(),
                ..healthy_report(state, node)
            };
            observed.reports.insert(node, report);
            observed.silent_ms.insert(node, 0);
        }

        let lease = |is_active| if is_active { LeaseState::MayBeHeld } else { LeaseState::Ended };
        observed.leases =
            state.services.iter().map(|(name, s)| (name.clone(), lease(s.active.is_some()))).collect();
        observed.known.observe(state, now_ms);
    }
}
