//! The leader's loop: observe -> plan -> propose. Telemetry and granted leases stay in memory, so a new leader knows
//! nothing, and the planner takes that into account.

mod moves;
mod own_link;
mod requests;
mod tie_rounds;
mod unreported;

pub use requests::{LeaderError, RemoveMember, ShowView};

use crate::placement_changes::placement_changed;
use anyhow::{Context as _, bail, ensure};
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use thermidor_api::leader_view::LeaderView;
use thermidor_host::clock::{boottime_ns, unix_ms};
use thermidor_host::slowness;
use thermidor_host::ticks::within;
use thermidor_model::lease::{Connectivity, GrantedLeases, LeaseScope, TermStart};
use thermidor_model::telemetry::{LeaseGrant, LeaseRequest, LeaseState, Observed, Report};
use thermidor_model::{Command, KnownSince, NodeId, Outcome, Proposal, ServiceName, State};
use thermidor_planner::placement::{Action, Now, Reason, UNREACHABLE_TIMEOUT_MS, plan, small_disks};
use thermidor_planner::voters;
use thermidor_raft::{Leadership, Node, ProposeError, StateWatch};
use thermidor_worker::{Stopped, Worker, Workers};
use tokio::sync::{Notify, watch};
use tracing::{debug, info, warn};

/// The longest delay between two rounds while something is in progress.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

/// The longest delay between two rounds while the home is at rest: there is nothing to do, every service is in its
/// place, and no member is newly silent.
const ROUND_INTERVAL_AT_REST: Duration = Duration::from_millis(200);

/// At rest, only absent members have been silent for longer than this. Together with [`ROUND_INTERVAL_AT_REST`] it is
/// less than any silence that the planner acts on.
const REST_SILENT_MAX_MS: u64 = 250;

/// A new leader is not at rest earlier than this, because it may still learn about previous leaders.
const REST_AFTER_MS: u64 = 5_000;

/// The delay between two rounds on a member that does not lead. Becoming leader wakes it.
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(5);

/// How long an action that failed is not tried again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The least time between two warnings. A leader that is cut off fails in every round, for as long as that lasts.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The delay before the other members are asked for the time again.
const CLOCK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The time limit of one proposal.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit for a change of the voters: a new one has to receive the log first.
const VOTER_CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// A leader that no majority has answered for longer than this does not present itself as one.
const QUORUM_SILENT_MAX_MS: u64 = 2_000;

/// A proof of leadership that took longer than this is logged: it may explain a lost lease.
const SLOW_PROOF_MS: u64 = 150;

/// A report that is older than this does not count.
const REPORT_AGE_MAX_NS: u64 = 2_000_000_000;

/// What a leader keeps in memory while it leads.
struct LeaderMemory {
    /// The start of the leadership that this memory belongs to.
    since_ns: u64,
    /// The end of the last blackout, or else `since_ns`.
    resumed_ns: u64,
    /// Whether this is the only voter, and the last round found it without its carrier.
    is_link_down: bool,
    ledger: GrantedLeases,
    reports: BTreeMap<NodeId, (Report, u64)>,
    unreported: unreported::Unreported,
    known: KnownSince,
    probation: voters::Probation,
    /// Whether the state has everything that earlier leaders committed.
    has_caught_up: bool,
    /// When the last round began.
    last_round_ns: u64,
    reasons: BTreeMap<ServiceName, Reason>,
    /// Actions that failed, and when.
    failed: Vec<(Action, Instant)>,
    /// When a failed action was last logged as a warning.
    warned: Option<Instant>,
    /// Whether the last round found nothing to do, and nothing that becomes due with time alone.
    at_rest: bool,
}

impl LeaderMemory {
    fn of(node: &Node, since_ns: u64, beginning: TermStart) -> Self {
        let ledger = GrantedLeases::begin(node.state().borrow().timing, since_ns, beginning);
        Self {
            since_ns,
            resumed_ns: since_ns,
            is_link_down: false,
            ledger,
            reports: BTreeMap::new(),
            unreported: Default::default(),
            known: KnownSince::default(),
            probation: voters::Probation::default(),
            has_caught_up: false,
            last_round_ns: 0,
            reasons: BTreeMap::new(),
            failed: Vec::new(),
            warned: None,
            at_rest: false,
        }
    }

    /// The time until the next lease ends whose end the last round has not seen.
    fn until_lease_ends(&self, now_ns: u64) -> Option<Duration> {
        self.ledger
            .next_end_ns(self.last_round_ns)
            .map(|end| Duration::from_nanos(end.saturating_sub(now_ns)))
    }
}

/// The leader's side of a daemon; idle while another member leads.
#[derive(Clone)]
pub struct Leader {
    node: Node,
    memory: Arc<Mutex<LeaderMemory>>,
    wake: Arc<Notify>,
    /// Held while the voters change or the leadership is transferred: that may take seconds, and a failover must not
    /// wait for it.
    membership: Arc<tokio::sync::Mutex<()>>,
    is_upgrading: Arc<AtomicBool>,
    /// Held for reading while this member removes itself.
    leaving: Arc<tokio::sync::RwLock<()>>,
}

impl Leader {
    /// The leader's side on this member.
    pub fn new(node: Node) -> Self {
        let memory = LeaderMemory::of(&node, 0, TermStart::Handed);
        Self {
            node,
            memory: Arc::new(Mutex::new(memory)),
            wake: Arc::default(),
            membership: Arc::default(),
            is_upgrading: Arc::default(),
            leaving: Arc::default(),
        }
    }

    /// The memory of the present leadership; a new one begins empty. For an earlier leadership, which a late answer may
    /// still refer to, this fails: its memory would say nothing about leases granted since.
    fn memory(&self, leadership: &Leadership) -> Result<MutexGuard<'_, LeaderMemory>, LeaderError> {
        // Every writer leaves it consistent, so a panic elsewhere does not spoil it.
        let mut memory = self.memory.lock();
        if memory.since_ns > leadership.since_boottime_ns {
            return Err(LeaderError::LeadershipOver);
        }
        if memory.since_ns < leadership.since_boottime_ns {
            let beginning = if leadership.by_election { TermStart::Elected } else { TermStart::Handed };
            *memory = LeaderMemory::of(&self.node, leadership.since_boottime_ns, beginning);
        }

        if let Some(quiet_ns) = self.node.earlier_leaders_silent_since_ns(leadership) {
            memory.ledger.earlier_leaders_silent_since(quiet_ns);
        }
        memory.ledger.observe(&self.node.state().borrow(), boottime_ns());
        Ok(memory)
    }

    fn leadership(&self) -> Result<Leadership, LeaderError> {
        let leadership = self.node.leadership().borrow().clone();
        if leadership.is_me { Ok(leadership) } else { Err(LeaderError::NotLeader) }
    }

    /// Answers a guard: grants what the applied state says, after a quorum round that began after the request arrived.
    pub async fn grant(&self, mut request: LeaseRequest) -> Result<LeaseGrant, LeaderError> {
        let before = self.leadership()?;
        let received_ns = boottime_ns();
        let only_renews = {
            let state = self.node.state().borrow();
            let mut memory = self.memory(&before)?;
            if memory.ledger.record_releases(&state, &request) {
                self.wake.notify_one();
            }
            memory.ledger.only_renews(&state, request.node)
        };

        // A new service waits for its first lease; a renewal is one of several under way.
        let proven = if only_renews {
            self.node.read_index_by_heartbeat().await
        } else {
            self.node.read_index().await.map(drop)
        };
        let ms = boottime_ns().saturating_sub(received_ns) / 1_000_000;
        if ms > SLOW_PROOF_MS || proven.is_err() {
            debug!(guard = request.node, ms, only_renews, ?proven, "a proof of leadership took long");
        }
        proven.map_err(LeaderError::Unproven)?;

        let leadership = self.leadership()?;
        if leadership.since_boottime_ns != before.since_boottime_ns {
            return Err(LeaderError::LeadershipChanged);
        }

        let state = self.node.state().borrow();
        let mut memory = self.memory(&leadership)?;
        request.daemon_alive &= memory.unreported.record_request(request.node, received_ns, &state.timing);
        // The lease counts from when the request arrived. The guard sent it earlier, so the count is never too short.
        Ok(memory.ledger.grant(&state, &request, received_ns, unix_ms()))
    }

    /// Takes a radiator's report.
    pub fn report(&self, report: Report) -> Result<(), LeaderError> {
        let leadership = self.leadership()?;
        let mut memory = self.memory(&leadership)?;
        let has_changed = memory.reports.get(&report.node).is_none_or(|(old, _)| differs(old, &report));
        memory.unreported.record_report(report.node);
        memory.reports.insert(report.node, (report, boottime_ns()));
        drop(memory);
        if has_changed {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// The only voter extends the leases before its daemon stops, because no other member can renew them.
    /// Returns once every guard has its long leases. Does nothing on other members.
    pub async fn extend_leases(&self) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        let alone = self.leadership().ok().filter(|it| it.voters.iter().eq([&self.node.id()]));
        let Some(leadership) = alone else { return Ok(()) };

        let command = self.memory(&leadership)?.ledger.begin_extension(&state);
        let deadline = within(slowness::stretched(PROPOSE_TIMEOUT));
        if let Outcome::Refused(refusal) = self.node.propose_as_leader(command, deadline).await? {
            bail!("{refusal}");
        }

        while !self.memory(&leadership)?.ledger.is_extension_confirmed() {
            ensure!(tokio::time::Instant::now() < deadline, "a guard has not confirmed them");
            tokio::time::sleep(Duration::from_millis(state.timing.renew_ms / 2)).await;
        }
        Ok(())
    }

    /// Removes a member for good: first its vote, then the member.
    pub async fn remove_member(&self, node: NodeId) -> Result<(), LeaderError> {
        // This leader, or the one that follows it, would arm the tie-breaker again between the two.
        let has_tie_breaker = self.node.state().borrow().tie_place().is_some();
        let _leaving = if node == self.node.id() { Some(self.leaving.read().await) } else { None };
        let _turn = if has_tie_breaker { Some(self.membership.lock().await) } else { None };

        let leadership = self.leadership()?;
        let mut after = self.node.state().borrow().as_ref().clone();
        let leave = Proposal { at_ms: unix_ms(), command: Command::Leave { node } };
        if let Outcome::Refused(refusal) = after.apply(&leave) {
            return Err(LeaderError::Refused(refusal));
        }

        let (observed, _) = self.observe(&leadership)?;
        let voters = voters::voters(&after, &observed, &after.timing);
        self.node.leave(node, voters, within(VOTER_CHANGE_TIMEOUT)).await.map_err(LeaderError::Membership)
    }

    /// What the leader knows, for `status` and `explain`.
    pub fn view(&self) -> Result<LeaderView, LeaderError> {
        let leadership = self.leadership()?;
        // A leader that is cut off from the others still calls itself leader.
        if self
            .node
            .quorum_silent_ms()
            .is_some_and(|ms| leadership.voters.len() > 1 && ms > QUORUM_SILENT_MAX_MS)
        {
            return Err(LeaderError::CutOff);
        }

        let (observed, _) = self.observe(&leadership)?;
        if !voters::has_quorum(&observed) {
            return Err(LeaderError::VotersSilent);
        }

        let reasons = self.memory(&leadership)?.reasons.clone();
        let state = self.node.state().borrow();
        let warning = voters::warning(&state, &observed);
        let small_disks = small_disks(&state, &observed, now());
        Ok(LeaderView {
            warning,
            small_disks,
            tie_breaker: voters::tie_status(&state, &observed),
            older: self.node.older_members(),
            leader: observed.leader,
            reports: observed.reports,
            silent_ms: observed.silent_ms,
            leading_ms: observed.leading_ms,
            voters: observed.voters,
            reasons,
        })
    }

    fn observe(&self, leadership: &Leadership) -> Result<(Observed, Connectivity), LeaderError> {
        let now = boottime_ns();
        let state = self.node.state().borrow();
        let mut silent_ms = self.node.silent_ms();
        let mut memory = self.memory(leadership)?;

        memory.known.observe(&state, now / 1_000_000);
        for (node, (_, at)) in &memory.reports {
            let ms = now.saturating_sub(*at) / 1_000_000;
            silent_ms.entry(*node).and_modify(|s| *s = (*s).min(ms)).or_insert(ms);
        }
        silent_ms.insert(self.node.id(), 0);
        let fresh = memory.reports.iter().filter(|(_, (_, at))| now.saturating_sub(*at) < REPORT_AGE_MAX_NS);
        // The connectivity is read after the silences, so that it knows of any blackout that explains them.
        let connectivity = self.node.connectivity(leadership);

        let mut observed = Observed {
            leader: self.node.id(),
            reports: fresh.map(|(n, (r, _))| (*n, r.clone())).collect(),
            silent_ms,
            voters: leadership.voters.clone(),
            leading_ms: now.saturating_sub(leadership.since_boottime_ns) / 1_000_000,
            is_in_grace: connectivity == Connectivity::Grace || memory.is_link_down,
            known: memory.known.clone(),
            has_won_round: self.node.plays_stand_in(),
            is_upgrading: self.is_upgrading(),
            ..Observed::default()
        };

        let resumed_ns = self.node.resumed_ns(leadership);
        if resumed_ns > leadership.since_boottime_ns {
            observed.count_from_blackout(now.saturating_sub(resumed_ns) / 1_000_000);
        }
        if resumed_ns > memory.resumed_ns {
            memory.resumed_ns = resumed_ns;
            memory.probation = voters::Probation::default();
        }
        observed.on_probation = memory.probation.observe(&state, &observed);

        memory.ledger.observe_members(&observed, now);
        let ledger = &memory.ledger;
        observed.leases =
            state.services.keys().map(|s| (s.clone(), ledger.lease_of(&state, s, now))).collect();
        observed.address_lease = ledger.lease_of_address(&state, now);
        observed.address_given_back = ledger.address_given_back(&state);
        Ok((observed, connectivity))
    }

    /// Starts the leader's loop, and the watch of the only voter's link.
    pub fn spawn_workers(&self, workers: &Workers) {
        workers.spawn_together(LeaderLoop::new(self.clone()), own_link::OwnLinkMonitor::new(self.clone()));
    }

    /// The delay before the next round, which ends early when a lease does.
    fn next_round_delay(&self) -> Duration {
        let Ok(leading) = self.leadership() else { return FOLLOWER_INTERVAL };
        let now = boottime_ns();
        let Ok(memory) = self.memory(&leading) else { return slowness::stretched_less(ROUND_INTERVAL) };
        let delay =
            slowness::stretched_less(if memory.at_rest { ROUND_INTERVAL_AT_REST } else { ROUND_INTERVAL });
        memory.until_lease_ends(now).map_or(delay, |left| left.min(delay))
    }

    /// Observes, plans, and carries out the actions that are due.
    async fn run_round(&self, leadership: &Leadership) -> Result<(), LeaderError> {
        self.memory(leadership)?.last_round_ns = boottime_ns();
        // An earlier leader may have extended the leases.
        if !self.memory(leadership)?.has_caught_up {
            self.node.read_index().await.map_err(LeaderError::Unproven)?;
            self.memory(leadership)?.has_caught_up = true;
        }
        // The link is checked in each round, because the kernel may report a lost carrier only just before a lease
        // ends.
        let is_link_down = leadership.is_only_voter() && self.is_link_down(leadership).await;
        self.memory(leadership)?.is_link_down = is_link_down;

        let state: Arc<State> = self.node.state().borrow();
        let (observed, connectivity) = self.observe(leadership)?;
        if !connectivity.may_plan() {
            self.memory(leadership)?.at_rest = false;
            return Err(LeaderError::CutOff);
        }

        let mut plan = plan(&state, &observed, now());
        let turn = self.membership.clone().try_lock_owned();
        if turn.is_ok() {
            let tie_action = self.tie_action(&state, &observed, &plan.actions);
            plan.actions.extend(tie_action);
        }

        let failed = {
            let mut memory = self.memory(leadership)?;
            for (service, reason) in &plan.reasons {
                if memory.reasons.get(service).is_none_or(|old| old.sentence != reason.sentence) {
                    info!(%service, "{}", reason.sentence);
                }
            }
            memory.reasons = plan.reasons;
            plan.actions.extend(memory.ledger.end_extension(boottime_ns()).map(Action::Propose));
            memory.failed.retain(|(_, at)| at.elapsed() < RETRY_DELAY);
            memory.at_rest =
                plan.actions.is_empty() && memory.failed.is_empty() && is_at_rest(&state, &observed);
            memory.failed.clone()
        };

        let due = plan.actions.into_iter().filter(|action| failed.iter().all(|(known, _)| known != action));
        // What waits for other members must not hold up a failover.
        let (membership, commands): (Vec<_>, Vec<_>) = due.partition(needs_membership_turn);
        if let Some(turn) = turn.ok().filter(|_| !membership.is_empty()) {
            let this = self.clone();
            let leadership = leadership.clone();
            thermidor_worker::spawn(async move {
                for action in membership {
                    this.execute(&leadership, action).await;
                }
                drop(turn);
            });
        }
        join_all(commands.into_iter().map(|action| self.execute(leadership, action))).await;
        Ok(())
    }

    /// Bars a lease while a command is under way that relies on its end. Returns `None` if the command relies on none.
    /// Fails if the lease may still be held, or another leadership may have granted it.
    fn stop_granting(
        &self,
        leadership: &Leadership,
        action: &Action,
    ) -> Result<Option<LeaseScope>, LeaderError> {
        let state = self.node.state().borrow();
        let is_active = |service: &ServiceName| state.active_radiator(service).is_some();
        let (right, epoch) = match action {
            Action::Propose(Command::Activate { service, epoch_was, .. }) if is_active(service) => {
                (LeaseScope::Service(service.clone()), *epoch_was)
            }
            // Sent in place of a radiator that is gone. The next start follows no active one, and waits for no lease.
            Action::Propose(Command::Stopped { service, epoch_was, .. }) => {
                (LeaseScope::Service(service.clone()), *epoch_was)
            }
            // Taking the address away gives it to nobody, so it does not rely on the end of a lease.
            Action::Propose(Command::HoldAddress { epoch_was, to: Some(_) }) => {
                (LeaseScope::Address, *epoch_was)
            }
            _ => return Ok(None),
        };
        if self.memory(leadership)?.ledger.stop_granting(right.clone(), epoch, boottime_ns()) {
            Ok(Some(right))
        } else {
            Err(LeaderError::LeaseHeld(right))
        }
    }

    async fn execute(&self, leadership: &Leadership, action: Action) {
        if let Action::Propose(Command::On { node }) = action
            && !self.is_time_to_switch_on(node).await
        {
            if self.may_warn(leadership) {
                warn!(node, "a radiator stays off: by the other members' clocks its time has not come");
            }
            return tokio::time::sleep(CLOCK_RETRY_DELAY).await;
        }

        let barred = match self.stop_granting(leadership, &action) {
            Ok(barred) => barred,
            Err(error) => return info!("{error}: trying again"),
        };

        let failure = self.carry_out(leadership, &action, barred.as_ref()).await;

        if let Some(error) = failure {
            // A later round computes the action again from the state of that time.
            debug!(?action, "a planned action failed: {error}");
            if self.may_warn(leadership) {
                warn!(?action, "can't carry out a planned action: {error}");
            }
            if let Ok(mut memory) = self.memory(leadership) {
                memory.failed.push((action, Instant::now()));
            }
        }
    }

    /// Carries out an action, and returns why it has failed, if so. `barred` is the lease that was barred for it.
    async fn carry_out(
        &self,
        leadership: &Leadership,
        action: &Action,
        barred: Option<&LeaseScope>,
    ) -> Option<String> {
        match action {
            Action::Propose(command) => {
                let result = self.node.propose_as_leader(command.clone(), within(PROPOSE_TIMEOUT)).await;
                if let (Some(right), Ok(mut memory)) = (barred, self.memory(leadership)) {
                    lift_bar_if_failed(&mut memory.ledger, right, &result);
                }
                match result {
                    Ok(Outcome::Refused(refusal)) => Some(refusal.to_string()),
                    Ok(_) => None,
                    Err(e) => Some(e.to_string()),
                }
            }
            Action::SetVoters(voters) => self
                .node
                .set_voters(voters.clone(), within(VOTER_CHANGE_TIMEOUT))
                .await
                .err()
                .map(|e| e.to_string()),
            Action::TransferLeader(to) => {
                self.node.transfer_leader(*to, within(PROPOSE_TIMEOUT)).await.err().map(|e| e.to_string())
            }
        }
    }

    fn may_warn(&self, leadership: &Leadership) -> bool {
        let Ok(mut memory) = self.memory(leadership) else { return true };
        let is_due = memory.warned.is_none_or(|at| at.elapsed() > WARN_INTERVAL);
        if is_due {
            memory.warned = Some(Instant::now());
        }
        is_due
    }
}

/// Whether an action waits for other members, or must not overlap a change of the voters.
fn needs_membership_turn(action: &Action) -> bool {
    let Action::Propose(command) = action else { return true };
    matches!(command, Command::On { .. } | Command::OpenTieRound { .. } | Command::CloseTieRound { .. })
}

/// A paused service can go on if the command that was to end its epoch will certainly not do so.
fn lift_bar_if_failed(
    ledger: &mut GrantedLeases,
    right: &LeaseScope,
    result: &Result<Outcome, ProposeError>,
) {
    match result {
        Ok(Outcome::Refused(_)) => ledger.resume_granting(right),
        Err(ProposeError::NoLeader(_) | ProposeError::Refused(_) | ProposeError::Stopped) => {
            ledger.withdraw_proposal(right);
        }
        Ok(_) | Err(ProposeError::Unknown(_)) => {}
    }
}

/// Whether every service and the address hold their leases, and every member was heard from just now or is long gone.
fn is_at_rest(state: &State, observed: &Observed) -> bool {
    let is_here_or_gone = |node: &NodeId| {
        let silent_ms = observed.silent_ms.get(node).copied().unwrap_or(observed.leading_ms);
        !(REST_SILENT_MAX_MS + 1..=UNREACHABLE_TIMEOUT_MS).contains(&silent_ms)
    };
    let held = |lease: &LeaseState| *lease == LeaseState::MayBeHeld;
    // A home that was recovered elsewhere is at rest once no service is active.
    let stands_down = state.superseded_by().is_some();
    observed.leading_ms > REST_AFTER_MS
        && state.members.keys().all(is_here_or_gone)
        && state.services.values().all(|service| service.active.is_some() != stands_down)
        && (stands_down || observed.leases.values().all(held))
        && (state.address.holder.is_none() || held(&observed.address_lease))
}

/// Whether a report contains something that the planner should see at once.
fn differs(old: &Report, new: &Report) -> bool {
    let replicas =
        |r: &Report| r.replicas.iter().map(|(n, v)| (n.clone(), v.state.clone())).collect::<Vec<_>>();
    old.images != new.images
        || old.tie != new.tie
        || old.instances != new.instances
        || replicas(old) != replicas(new)
}

/// The wall clock in the form that the planner takes.
pub fn now() -> Now {
    let zoned = thermidor_host::time_zone::now();
    let minute_of_day = zoned.hour() as u16 * 60 + zoned.minute() as u16;
    let weekday = zoned.weekday().to_monday_zero_offset() as u16;
    Now { unix_ms: zoned.timestamp().as_millisecond().max(0) as u64, minute_of_day, weekday }
}

/// Observes, plans and proposes while this member leads.
struct LeaderLoop {
    leader: Leader,
    states: StateWatch,
    leadership: watch::Receiver<Leadership>,
    /// The state at the start of the last round.
    seen: Arc<State>,
}

impl LeaderLoop {
    fn new(leader: Leader) -> Self {
        Self {
            states: leader.node.state(),
            leadership: leader.node.leadership(),
            seen: Arc::default(),
            leader,
        }
    }
}

impl Worker for LeaderLoop {
    const WAITS_FIRST: bool = true;
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        "leader"
    }

    /// A round must begin just when a lease ends, which a shared tick would not ensure.
    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.seen = self.states.borrow();
        if let Ok(leading) = self.leader.leadership() {
            self.leader.run_round(&leading).await.context("trying again")?;
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            () = tokio::time::sleep(self.leader.next_round_delay()) => {}
            () = self.leader.wake.notified() => {}
            changed = placement_changed(&mut self.states, &self.seen) => changed?,
            changed = self.leadership.changed() => changed?,
        }
        Ok(())
    }
}

#[cfg(test)]
mod late_answer_tests;
#[cfg(test)]
mod lease_end_tests;
#[cfg(test)]
mod reported_end_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::serving_home;

    #[test]
    fn a_home_is_at_rest_only_while_everything_is_in_its_place_and_nobody_is_newly_silent() {
        let state = serving_home(3, 1);
        let rest = Observed {
            leader: 1,
            silent_ms: [(1, 0), (2, 40), (3, 90)].into(),
            leases: state.services.keys().map(|s| (s.clone(), LeaseState::MayBeHeld)).collect(),
            leading_ms: 60_000,
            ..Observed::default()
        };
        assert!(is_at_rest(&state, &rest));

        let but = |change: fn(&mut State, &mut Observed)| {
            let mut state = state.clone();
            let mut observed = rest.clone();
            change(&mut state, &mut observed);
            is_at_rest(&state, &observed)
        };
        assert!(!but(|_, o| o.silent_ms.extend([(3, 300)])), "one is silent");
        assert!(but(|_, o| o.silent_ms.extend([(3, 11_000)])), "one is long gone");
        assert!(but(|_, o| o.silent_ms.retain(|node, _| *node != 2)), "one was gone before this leader");
        assert!(!but(|_, o| o.leading_ms = 3_000), "it has just begun to lead");
        assert!(
            !but(|_, o| o.leases.values_mut().for_each(|lease| *lease = LeaseState::Ended)),
            "a lease has ended"
        );
        assert!(
            !but(|s, _| s.services.values_mut().for_each(|service| service.active = None)),
            "nobody serves"
        );
        let holder = |s: &mut State, o: &mut Observed| {
            s.address.holder = Some(1);
            o.address_lease = LeaseState::Ended;
        };
        assert!(!but(holder), "the address's lease has ended");
        let outlived = |s: &mut State, o: &mut Observed| {
            let from = thermidor_model::name::HomeName::new("alpes").unwrap();
            let command = Command::StandDown { generation: 2, since_ms: 0, from };
            s.apply(&Proposal { at_ms: 0, command });
            o.leases.values_mut().for_each(|lease| *lease = LeaseState::Ended);
        };
        assert!(!but(outlived), "its services are stopping");
        let stopped = |s: &mut State, o: &mut Observed| {
            let from = thermidor_model::name::HomeName::new("alpes").unwrap();
            let command = Command::StandDown { generation: 2, since_ms: 0, from };
            s.apply(&Proposal { at_ms: 0, command });
            s.services.values_mut().for_each(|service| service.active = None);
            o.leases.values_mut().for_each(|lease| *lease = LeaseState::Ended);
        };
        assert!(but(stopped), "a home that stands down has nothing left to do");
    }
}
