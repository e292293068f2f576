//! Decides the switcher's next step from its record and from what it sees. Raft decides whether the home begins with
//! the new version; these rules only keep the pause short, and bring every machine to the version that has won.

#[cfg(test)]
mod tests;

use super::home::HomeView;
use super::record::SwitchRecord;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_api::format::listed;
use thermidor_api::upgrade::{Obstacle, Phase, Progress, Software};
use thermidor_model::state::Role;
use thermidor_model::{NodeId, ServiceName};
use thermidor_raft::version::{Standing, Version};

/// How long the other participants may take to record the services. All of them still run meanwhile.
const ARMED_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the home may take to begin with the new version.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(30);

/// What the switcher has found out about the home in one poll.
#[derive(Debug, Clone)]
pub struct Observation {
    pub me: NodeId,
    pub is_witness: bool,
    /// The members that were polled, including this one.
    pub members: BTreeMap<NodeId, MemberObservation>,
    pub names: BTreeMap<NodeId, String>,
    /// The home's state, or `None` if this machine's daemon does not show it.
    pub home: Option<HomeView>,
    /// The version that this disk has as committed, if its daemon can't be asked.
    pub committed: Option<Version>,
    /// How long this switcher has been in its phase.
    pub waited: Duration,
    /// The factor by which timeouts are stretched for the home's machines.
    pub slowness: u32,
}

#[derive(Debug, Clone, Default)]
pub struct MemberObservation {
    /// `None` if the member does not answer, or runs 0.2.0.
    pub standing: Option<Standing>,
    /// `None` if the member does not answer.
    pub software: Option<Software>,
    /// Whether the member has not answered for a while.
    pub is_off: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Wait,
    Blocked(Obstacle),
    Rehearse,
    /// Record these participants and the services that run, and keep the running program.
    Arm(BTreeSet<NodeId>),
    BeginStopping,
    Stop(Vec<ServiceName>),
    /// Run the new program on trial, with these participants.
    Try(BTreeSet<NodeId>),
    /// The home has begun with this version: run the new program for good.
    GoForward(Version),
    GoBack(GiveUp),
    /// Start these services in this order, and end.
    Finish(Vec<ServiceName>),
}

/// Why a member gives the switch up. It names members or services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GiveUp {
    FailedOn { member: String, reason: String },
    DroppedOut(String),
    TieBreakerStays,
    StillRunning(Vec<String>),
    NotUp(Vec<String>),
}

impl std::fmt::Display for GiveUp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::FailedOn { member, reason } => write!(f, "{member} has given up: {reason}"),
            Self::DroppedOut(member) => write!(f, "{member} no longer takes part"),
            Self::TieBreakerStays => f.write_str("the tie-breaker was not disarmed in time"),
            Self::StillRunning(services) => write!(f, "{} did not stop in time", listed(services)),
            Self::NotUp(members) if members.is_empty() => f.write_str("the home did not agree on it in time"),
            Self::NotUp(members) => write!(f, "it did not come up on {}", listed(members)),
        }
    }
}

pub fn next_step(record: &SwitchRecord, observed: &Observation) -> Step {
    let planner = Planner { record, observed };
    let phase = &record.progress.phase;
    if let Some(version) = planner.begun_version()
        && *phase != Phase::Starting
    {
        return Step::GoForward(version);
    }

    match phase {
        Phase::Rehearsing if record.runs_already => planner.after_trial(),
        Phase::Rehearsing => Step::Rehearse,
        Phase::Ready if observed.is_witness => planner.as_witness(),
        Phase::Ready => match planner.participants() {
            Ok(participants) => Step::Arm(participants),
            Err(obstacle) => Step::Blocked(obstacle),
        },
        Phase::Armed | Phase::Stopping => planner.before_trial(),
        Phase::Trial => planner.on_trial(),
        Phase::Starting | Phase::Returning { .. } => planner.after_trial(),
        Phase::Done | Phase::Failed { .. } => Step::Wait,
    }
}

struct Planner<'a> {
    record: &'a SwitchRecord,
    observed: &'a Observation,
}

impl Planner<'_> {
    fn name(&self, member: NodeId) -> String {
        self.observed.names.get(&member).cloned().unwrap_or_else(|| format!("member {member}"))
    }

    fn has_waited(&self, usual: Duration) -> bool {
        self.observed.waited > usual * self.observed.slowness
    }

    /// A member's progress, if it is about this member's staged program.
    fn progress(&self, member: &MemberObservation) -> Option<Progress> {
        member.software.as_ref()?.progress().filter(|it| it.release.matches(&self.record.progress.release))
    }

    /// A member's standing, if its daemon runs this member's staged program as a later version.
    fn new_standing(&self, member: &MemberObservation) -> Option<Standing> {
        let running = member.software.as_ref()?.running.as_ref()?;
        member
            .standing
            .filter(|it| it.version >= self.record.to && running.matches(&self.record.progress.release))
    }

    fn begun_version(&self) -> Option<Version> {
        let standings = self.observed.members.values().filter_map(|member| self.new_standing(member));
        let begun = standings.filter(|standing| standing.has_begun).map(|standing| standing.version);
        begun.chain(self.observed.committed.filter(|version| *version >= self.record.to)).max()
    }

    fn is_on_trial(&self, member: &MemberObservation) -> bool {
        self.new_standing(member).is_some_and(|standing| standing.version == self.record.to)
    }

    fn is_witness(&self, member: NodeId) -> bool {
        let known = self.observed.home.as_ref().and_then(|home| home.state.members.get(&member));
        known.is_some_and(|it| it.role == Role::Witness)
    }

    fn other_participants(&self) -> impl Iterator<Item = (NodeId, &MemberObservation)> {
        let members = self.observed.members.iter().map(|(id, member)| (*id, member));
        members.filter(|(id, _)| *id != self.observed.me && self.record.participants.contains(id))
    }

    /// Whether a member is on trial without a switcher, as after a replacement by hand. It only waits for the others.
    fn is_ahead(&self, member: &MemberObservation) -> bool {
        self.is_on_trial(member) && self.progress(member).is_none_or(|it| !it.phase.is_under_way())
    }

    /// Returns this member, and the others that are on, were not left out and have yet to switch.
    fn awaited_members(&self) -> BTreeSet<NodeId> {
        let members = self.observed.members.iter();
        let on = members.filter(|(_, member)| !member.is_off && !self.is_ahead(member)).map(|(id, _)| *id);
        let awaited = on.filter(|id| !self.record.progress.left_out.contains(&self.name(*id)));
        awaited.chain([self.observed.me]).collect()
    }

    /// A witness may not stop services, and 0.2.0 shows it nothing. So it follows the first radiator.
    fn as_witness(&self) -> Step {
        if self.observed.members.values().any(|member| self.is_on_trial(member) && !self.is_ahead(member)) {
            return Step::Try(self.awaited_members());
        }
        Step::Wait
    }

    /// The members that can switch together now.
    fn participants(&self) -> Result<BTreeSet<NodeId>, Obstacle> {
        let participants = self.awaited_members();
        self.ensure_all_ready(&participants)?;

        let home = self.observed.home.as_ref().filter(|home| home.has_quorum).ok_or(Obstacle::NoMajority)?;
        let voters = participants.iter().filter(|id| home.voters.contains(&self.name(**id)));
        if 2 * voters.count() <= home.voters.len() {
            return Err(Obstacle::NoMajority);
        }

        for volume in home.state.volumes.values().filter(|volume| home.state.is_active(&volume.service)) {
            let needed = volume.durability.max(1).min(volume.in_sync.len());
            if volume.in_sync.intersection(&participants).count() < needed {
                return Err(Obstacle::DataElsewhere(volume.service.to_string()));
            }
        }
        Ok(participants)
    }

    fn ensure_all_ready(&self, participants: &BTreeSet<NodeId>) -> Result<(), Obstacle> {
        let mut not_staged = Vec::new();
        let mut failed = Vec::new();
        let mut not_ready = Vec::new();
        let others = self
            .observed
            .members
            .iter()
            .filter(|(id, _)| **id != self.observed.me && participants.contains(id));
        for (id, member) in others {
            let is_unknown = member.software.as_ref().is_none_or(Software::is_installing);
            let list = match self.progress(member) {
                _ if is_unknown => &mut not_ready,
                None => &mut not_staged,
                Some(it) if it.phase.failure().is_some() => &mut failed,
                Some(it) if it.left_out != self.record.progress.left_out => &mut not_ready,
                Some(Progress { phase: Phase::Ready | Phase::Armed, .. }) => continue,
                Some(_) => &mut not_ready,
            };
            list.push(self.name(*id));
        }

        if !failed.is_empty() {
            return Err(Obstacle::FailedOn(failed));
        }
        if !not_staged.is_empty() {
            return Err(Obstacle::NotStaged(not_staged));
        }
        if !not_ready.is_empty() {
            return Err(Obstacle::NotReady(not_ready));
        }
        Ok(())
    }

    fn failure_elsewhere(&self) -> Option<GiveUp> {
        self.other_participants().find_map(|(id, member)| {
            let reason = self.progress(member)?.phase.failure()?.to_owned();
            Some(GiveUp::FailedOn { member: self.name(id), reason })
        })
    }

    fn before_trial(&self) -> Step {
        let trial = Step::Try(self.record.participants.clone());
        if let Some(failure) = self.failure_elsewhere() {
            return Step::GoBack(failure);
        }
        // A member on trial has seen every service stopped, and the old version may have lost its majority with it.
        if self.other_participants().any(|(_, member)| self.is_on_trial(member)) {
            return trial;
        }
        if let Some((id, _)) = self.other_participants().find(|(_, member)| member.is_off) {
            return Step::GoBack(GiveUp::DroppedOut(self.name(id)));
        }

        if self.record.progress.phase == Phase::Armed {
            return self.while_armed();
        }

        let running = self.running_services();
        if running.is_empty() {
            return trial;
        }
        if self.observed.waited > Duration::from_secs(self.record.stop_timeout_s) {
            return Step::GoBack(GiveUp::StillRunning(running.iter().map(ToString::to_string).collect()));
        }
        self.stop_next(running)
    }

    /// Stopping begins once every other participant is armed and the tie-breaker is disarmed.
    fn while_armed(&self) -> Step {
        let mut lagging = self.other_participants().filter(|(id, member)| !self.is_armed(*id, member));
        // With an armed tie-breaker, a radiator that restarts with the new program would be taken for lost.
        let has_round = self.observed.home.as_ref().is_some_and(|home| home.state.tie_round.is_some());
        match lagging.next() {
            None if has_round && self.has_waited(ARMED_TIMEOUT) => Step::GoBack(GiveUp::TieBreakerStays),
            None if has_round => Step::Wait,
            None => Step::BeginStopping,
            Some((id, _)) if self.has_waited(ARMED_TIMEOUT) => {
                Step::GoBack(GiveUp::DroppedOut(self.name(id)))
            }
            Some(_) => Step::Wait,
        }
    }

    fn is_armed(&self, id: NodeId, member: &MemberObservation) -> bool {
        self.progress(member).is_some_and(|progress| match progress.phase {
            Phase::Armed | Phase::Stopping | Phase::Trial => true,
            Phase::Ready => self.is_witness(id),
            _ => false,
        })
    }

    /// The recorded services that are not known to have ended.
    fn running_services(&self) -> Vec<ServiceName> {
        let has_ended = |service: &ServiceName| {
            self.observed.home.as_ref().is_some_and(|HomeView { state, .. }| {
                let stays_down =
                    state.overrides.stopped.contains(service) || !state.services.contains_key(service);
                stays_down && !state.is_active(service)
            })
        };
        self.record.services.keys().filter(|service| !has_ended(service)).cloned().collect()
    }

    /// Mail stops only when all else has, and while every participant answers.
    fn stop_next(&self, mut running: Vec<ServiceName>) -> Step {
        let Some(home) = &self.observed.home else { return Step::Wait };
        let is_mail = |service: &ServiceName| self.record.services.get(service).is_some_and(|it| it.is_mail);

        if !running.iter().all(is_mail) {
            running.retain(|service| !is_mail(service));
        }
        running.retain(|service| !home.state.overrides.stopped.contains(service));

        if running.is_empty() || self.other_participants().any(|(id, member)| !self.is_armed(id, member)) {
            return Step::Wait;
        }
        Step::Stop(running)
    }

    fn on_trial(&self) -> Step {
        if let Some(failure) = self.failure_elsewhere() {
            return Step::GoBack(failure);
        }
        if !self.has_waited(TRIAL_TIMEOUT) {
            return Step::Wait;
        }

        let is_up = |id: &NodeId| {
            let standing = self.observed.members.get(id).and_then(|member| self.new_standing(member));
            standing.is_some_and(|standing| standing.is_ready)
        };
        let missing = self.record.participants.iter().filter(|id| !is_up(id));
        Step::GoBack(GiveUp::NotUp(missing.map(|id| self.name(*id)).collect()))
    }

    /// Without a quorum the old version has not won: its next leader may still commit the new version's beginning.
    fn after_trial(&self) -> Step {
        if !self.observed.home.as_ref().is_some_and(|home| home.has_quorum) {
            return Step::Wait;
        }

        let may_still_stop = |member: &MemberObservation| match &member.software {
            None => !member.is_off,
            Some(_) => {
                self.progress(member).is_some_and(|it| matches!(it.phase, Phase::Armed | Phase::Stopping))
            }
        };

        // A witness starts no service, and 0.2.0 would not tell it how far the others are.
        let must_wait = self.record.progress.phase.failure().is_some() && !self.observed.is_witness;
        if must_wait && self.other_participants().any(|(_, member)| may_still_stop(member)) {
            return Step::Wait;
        }
        Step::Finish(self.services_to_start())
    }

    /// Returns the services to start, mail first. A member that was off since the switch must not start what a person
    /// has stopped in the meantime.
    fn services_to_start(&self) -> Vec<ServiceName> {
        let Some(HomeView { state, .. }) = &self.observed.home else { return Vec::new() };

        let has_finished = |member: &MemberObservation| {
            member.software.is_some() && self.progress(member).is_none_or(|it| !it.phase.is_under_way())
        };
        let were_started =
            self.other_participants().any(|(id, member)| !self.is_witness(id) && has_finished(member));

        let mut due = Vec::new();
        for (service, paused) in &self.record.services {
            let has_run_since = state.services.get(service).is_some_and(|now| now.epoch != paused.epoch);
            if state.overrides.stopped.contains(service) && !(were_started && has_run_since) {
                due.push((!paused.is_mail, service.clone()));
            }
        }
        due.sort();
        due.into_iter().map(|(_, service)| service).collect()
    }
}
