//! Puts the home's status together, and makes sure that somebody learns of it: through the review of its problems,
//! the heartbeat, the message of a radiator that has no leader, and the record of an outage.

use super::last_lead::LastLead;
use super::upgrade::Upgrades;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::status::{HomeStatus, LeaderView};
use thermidor_api::verdict::{Level, Verdict, is_unknown};
use thermidor_backups::backups;
use thermidor_heat::shared::SharedHeat;
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::event::{Event, Fact, OutageCause, OutageEvent, RadiatorEvent};
use thermidor_model::name::UnixMs;
use thermidor_model::notification::review;
use thermidor_model::problem::ProblemId;
use thermidor_model::telemetry::Report;
use thermidor_model::{Command, NodeId, Problem, ProblemCode, ProblemSubject, State};
use thermidor_radiator::command_support::{record, voting_members};
use thermidor_radiator::home_keys::open_named;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::notify::notifier;
use thermidor_radiator::observed::SharedObserved;
use thermidor_radiator::sealed_declaration::SealedDeclaration;
use thermidor_raft::Node;
use thermidor_worker::Worker;
use tokio::sync::watch;
use tracing::warn;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);

/// A radiator that has had no leader for so long sends a notification by itself.
const LEADERLESS_NOTICE_DELAY: Duration = Duration::from_secs(120);

/// A shorter time without a leader is no outage, because members start one after another.
const OUTAGE_MIN: Duration = Duration::from_secs(20);
/// A shorter power cut can't be told from a failover, because the leader records the time only once a minute.
const POWER_CUT_MIN: Duration = Duration::from_secs(90);
/// How long after the return of a leader the services have their radiators again.
const SETTLE_DELAY: Duration = Duration::from_secs(15);

/// The parts of the daemon that the home's status is made from. Cheap to clone.
#[derive(Clone)]
pub struct HomeWatch {
    pub node: Node,
    pub leader: Leader,
    pub heat: SharedHeat,
    pub shared: SharedObserved,
    pub upgrades: Upgrades,
    pub sealed: SealedDeclaration,
    /// This radiator's last report, whether or not a leader got it.
    pub reports: watch::Sender<Option<Report>>,
    /// Since when this member has known no leader.
    pub leaderless: Arc<Mutex<Option<Instant>>>,
}

/// Returns the whole status as this member knows it.
pub fn status(parts: &HomeWatch, state: &State, view: Option<&LeaderView>) -> HomeStatus {
    let node = &parts.node;
    let mut home = HomeStatus::of(state, view);
    let refusal = node.refusal();
    if view.is_none() {
        home.refused = refusal.map(|reason| reason.to_string());
    } else {
        home.refused = None;
    }

    // Without a leader, this member adds what it knows itself.
    if view.is_none() && home.refused.is_none() {
        home.add_unreachable(state, voting_members(node), &node.unreachable_voters());
        home.leaderless_ms = parts.leaderless.lock().map(|since| since.elapsed().as_millis() as u64);
        if let Some(report) = &*parts.reports.borrow() {
            home.add_own_report(state, report);
        }
        let paused = parts.shared.lock().services_with_paused_lease();
        home.services.iter_mut().for_each(|line| line.paused = paused.contains(line.name.as_str()));
    }

    let (statuses, warnings) = backups::backup_statuses(state);
    home.backups = statuses;
    home.add_problems(warnings);
    home.add_problems(thermidor_mail::problems(state, unix_ms()));
    home.add_problems(parts.upgrades.problem());
    home.add_problems(backups::untested_problem(state, unix_ms()));
    home.add_problems(thermidor_heat::heater_watch::problems(&parts.heat, state, node.id()));

    let here = || ProblemSubject::Radiator { name: state.name_of(node.id()) };
    let own = |code, text: Option<String>| text.map(|text| Problem::new(code, text).about(here()));
    home.add_problems(own(ProblemCode::AddressMissing, node.missing_address_warning()));
    home.add_problems(node.rolled_back_disk_warning().map(|problem| problem.about(here())));

    if let Some(spec) = state.spec() {
        home.own_secret_channels = spec.own_secret_channels(state, |name| open_named(node, state, name).ok());
    }
    home.verdict = Some(Verdict::of(&home, Some(state), unix_ms()));
    home
}

/// A time in which this member had no leader.
struct LeaderlessPeriod {
    since: Instant,
    /// When this member had last led the home, if its machine has been off since.
    off_since_ms: Option<UnixMs>,
    /// The voters that this member could not reach.
    missing: BTreeSet<String>,
    /// For how long the leader had led with a majority when this member reached it again.
    led_for: Duration,
    has_notified: bool,
    notify_at: Instant,
}

impl LeaderlessPeriod {
    fn begin(off_since_ms: Option<UnixMs>) -> Self {
        let since = Instant::now();
        Self {
            since,
            off_since_ms,
            missing: BTreeSet::new(),
            led_for: Duration::ZERO,
            has_notified: false,
            notify_at: since + LEADERLESS_NOTICE_DELAY,
        }
    }

    /// Resumes the past period if its all-clear or its power cut is still to be reported, or else begins a new one.
    fn begin_or_resume(past: &mut Option<(Self, Instant)>) -> Self {
        let unreported = past.take_if(|(period, _)| period.has_notified || period.off_since_ms.is_some());
        unreported.map_or_else(|| Self::begin(None), |(period, _)| period)
    }
}

/// Records outages and the home's problems, and sends the heartbeat.
pub struct HomeMonitor {
    parts: HomeWatch,
    /// Passes the problems of the verdict on to the notifier.
    seen_problems: watch::Sender<Vec<Problem>>,
    last_lead: LastLead,
    /// The present period without a leader.
    leaderless: Option<LeaderlessPeriod>,
    /// The last period without a leader and its end, until it is recorded.
    past: Option<(LeaderlessPeriod, Instant)>,
    next_heartbeat: Instant,
}

impl HomeMonitor {
    pub fn new(parts: HomeWatch, paths: &Paths, seen_problems: watch::Sender<Vec<Problem>>) -> Self {
        let (last_lead, off_since_ms) = LastLead::open(paths);
        let leaderless = off_since_ms.map(|at| LeaderlessPeriod::begin(Some(at)));
        Self { parts, seen_problems, last_lead, leaderless, past: None, next_heartbeat: Instant::now() }
    }

    /// Ends the present period without a leader, and records a past one once the home has settled.
    async fn end_leaderless_period(&mut self, state: &State, view: &LeaderView) {
        *self.parts.leaderless.lock() = None;
        if let Some(period) = self.leaderless.take() {
            let led_for = Duration::from_millis(view.leading_ms);
            self.past = Some((LeaderlessPeriod { led_for, ..period }, Instant::now()));
        }

        let node = &self.parts.node;
        if let Some((period, ended)) = self.past.take_if(|(_, ended)| ended.elapsed() >= SETTLE_DELAY)
            && let Some(fact) = event_after_period(state, node.id(), &period, ended)
            && let Err(e) = record(node, Command::Record { fact: Box::new(fact) }).await
        {
            warn!("can't record the end of an outage yet: {e}");
            self.past = Some((period, ended));
        }
    }

    /// Records the home's problems, ends expired targets, and sends the heartbeat.
    async fn speak_for_home(&mut self, view: &LeaderView) {
        let node = &self.parts.node;
        let state = node.state().borrow();
        let home = status(&self.parts, &state, Some(view));
        let verdict = Verdict::in_status(&home, unix_ms());
        let review = review(&state, &verdict.problems, |id| is_unknown(&state, &home, id), unix_ms());
        self.seen_problems.send_replace(verdict.problems);
        if let Some(review) = review
            && let Err(e) = record(node, Command::Review { review: Box::new(review) }).await
        {
            warn!("can't record the home's problems: {e}");
        }

        let has_target_ended = state.overrides.target_ends_ms.values().any(|end| *end <= unix_ms());
        if has_target_ended && let Err(e) = record(node, Command::EndTargets).await {
            warn!("can't end a target: {e}");
        }

        if verdict.level != Level::Down && self.next_heartbeat <= Instant::now() {
            // The next heartbeat is due a little early, so that it is not a tick late.
            self.next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL - CHECK_INTERVAL / 2;
            if let Err(error) = notifier::send_heartbeat(&self.parts.sealed, &state).await {
                warn!("can't send the heartbeat: {error:#}");
            }
        }
    }
}

impl Worker for HomeMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "home-monitor"
    }

    fn interval(&self) -> Option<Duration> {
        Some(CHECK_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let HomeWatch { node, leader, .. } = &self.parts;
        let state = node.state().borrow();
        let leadership = node.leadership().borrow().clone();
        if leadership.leader.is_some() {
            self.last_lead.record(leadership.is_me);
        }

        // A follower that is in contact with its leader has nothing to check. A leader may have lost its majority.
        let speaks_for_home = notifier::speaks_for_home(node, leader).await;
        let is_follower = leadership.leader.is_some() && !leadership.is_me;
        let has_open_period = self.leaderless.is_some() || self.past.is_some();
        if is_follower && !speaks_for_home && !has_open_period && node.unreachable_voters().is_empty() {
            return Ok(());
        }

        let Some(view) = leader.query_view().await else {
            let period =
                self.leaderless.get_or_insert_with(|| LeaderlessPeriod::begin_or_resume(&mut self.past));
            *self.parts.leaderless.lock() = Some(period.since);
            handle_leaderless(&self.parts, &state, period).await;
            return Ok(());
        };

        self.end_leaderless_period(&state, &view).await;
        if speaks_for_home {
            self.speak_for_home(&view).await;
        }
        Ok(())
    }
}

/// Records the missing voters, and notifies the household once this member has had no leader for too long.
async fn handle_leaderless(parts: &HomeWatch, state: &State, period: &mut LeaderlessPeriod) {
    let node = &parts.node;
    period.missing.extend(node.unreachable_voters().into_iter().map(|voter| state.name_of(voter)));

    let is_off =
        state.members.get(&node.id()).is_some_and(|member| member.off.is_some_and(|off| off.power_off));
    if period.has_notified || is_off || node.refusal().is_some() || Instant::now() < period.notify_at {
        return;
    }

    let verdict = Verdict::in_status(&status(parts, state, None), unix_ms());
    let shown = verdict.problems.iter().filter(|it| !it.is_moot());
    let details: Vec<String> = shown.flat_map(Problem::sentences).collect();
    let text = format!("{} reports: {} {}", state.name_of(node.id()), verdict.text, details.join(" "));
    match notifier::notify_directly(&parts.sealed, state, Some(ProblemCode::NoQuorum), &text).await {
        Ok(()) => period.has_notified = true,
        Err(error) => warn!("can't send the message that the home has no majority: {error:#}"),
    }
    period.notify_at = Instant::now() + HEARTBEAT_INTERVAL;
}

/// Returns the event about a leaderless period that has ended `SETTLE_DELAY` ago. No lease is renewed without a
/// majority, so the period was an outage if the others had no leader either, and all services were resumed or started
/// anew at its end. Otherwise only this member was away.
fn event_after_period(state: &State, me: NodeId, period: &LeaderlessPeriod, ended: Instant) -> Option<Fact> {
    let ended_ms = unix_ms().saturating_sub((ended.elapsed() + SETTLE_DELAY).as_millis() as u64);
    let restarted_ms = state.services.values().filter(|it| it.active.is_some()).map(|it| it.since_ms).min();
    let off = period.off_since_ms.zip(restarted_ms).and_then(|times| power_cut(state, me, times));
    let away = off.unwrap_or(ended - period.since);
    let leaderless = away.saturating_sub(period.led_for);

    let was_outage = off.is_some() || (leaderless >= OUTAGE_MIN && have_all_returned(state, ended_ms));
    let lasted_ms = away.as_millis() as u64;
    if !was_outage {
        return period
            .has_notified
            .then(|| OutageEvent::RadiatorIsBack { radiator: state.name_of(me), lasted_ms }.into());
    }

    let cause = if off.is_some() {
        OutageCause::PowerCut
    } else if period.missing.is_empty() {
        OutageCause::NoLeader
    } else {
        OutageCause::Unreached { from: state.name_of(me), voters: period.missing.iter().cloned().collect() }
    };
    let mut active = state.services.values().filter(|it| it.active.is_some());
    let were_only_paused = off.is_none() && active.all(|it| it.since_ms < ended_ms);
    let fact = Fact::from(OutageEvent::Ended { lasted_ms, cause, were_only_paused });

    // Each member that was without a leader gets here, and the first one records the outage.
    let covers_this_outage = |other: &Event| other.at_ms >= ended_ms && other.fact.weight() >= fact.weight();
    let last = state.last_event(|other| matches!(other, Fact::Outage(OutageEvent::Ended { .. })));
    if last.is_some_and(covers_this_outage) { None } else { Some(fact) }
}

/// Whether there are active services, and each has been started anew or gone on after a pause since then.
fn have_all_returned(state: &State, since_ms: UnixMs) -> bool {
    let returned_ms = state.services.values().filter_map(|service| {
        let active = state.name_of(service.active?);
        let pause = state.last_event(
            |fact| matches!(fact, Fact::Radiator(RadiatorEvent::Paused { radiator, .. }) if *radiator == active),
        );
        Some(service.since_ms.max(pause.map_or(0, |event| event.at_ms)))
    });
    returned_ms.min().is_some_and(|at| at >= since_ms)
}

/// Returns for how long the whole home was off, from when this member last led it until the first service was started
/// anew. Returns `None` if the others went on: they then take services over at once, and soon miss this member.
fn power_cut(state: &State, me: NodeId, (led_ms, restarted_ms): (UnixMs, UnixMs)) -> Option<Duration> {
    let here = ProblemSubject::Radiator { name: state.name_of(me) };
    let missed = state.problems.get(&ProblemId::new(ProblemCode::RadiatorUnreachable, here));

    let off = Duration::from_millis(restarted_ms.saturating_sub(led_ms));
    let has_gone_on = missed.is_some_and(|it| it.is_reported() && it.due_ms <= restarted_ms);
    (off >= POWER_CUT_MIN && !has_gone_on).then_some(off)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::events::Wording;
    use thermidor_model::testing::record;

    fn pause_of(radiator: &str) -> RadiatorEvent {
        RadiatorEvent::Paused { radiator: radiator.into(), services: Vec::new(), lasted_ms: 30_000 }
    }

    #[test]
    fn services_that_were_only_paused_were_down_too() {
        let mut state = thermidor_model::testing::serving_home(3, 1);
        let ended_ms = unix_ms();
        for (radiator, was_outage) in [("bureau", false), ("salon", true)] {
            record(&mut state, ended_ms, pause_of(radiator));
            assert_eq!(have_all_returned(&state, ended_ms), was_outage, "{radiator}");
        }
    }

    #[test]
    fn an_outage_is_told_only_if_the_others_had_no_leader_either() {
        let mut state = thermidor_model::testing::serving_home(3, 1);
        record(&mut state, unix_ms(), pause_of("salon"));
        for (since_ms, led_s, text) in
            [(0, 2, Some("were paused for")), (unix_ms(), 2, Some("were down for")), (unix_ms(), 33, None)]
        {
            state.services.values_mut().for_each(|it| it.since_ms = since_ms);
            let ended = Instant::now();
            let since = ended - Duration::from_secs(35);
            let period = LeaderlessPeriod {
                since,
                led_for: Duration::from_secs(led_s),
                ..LeaderlessPeriod::begin(None)
            };
            match (event_after_period(&state, 1, &period, ended), text) {
                (Some(fact), Some(text)) => assert!(Wording::of(&fact).text.contains(text), "{fact:?}"),
                (event, _) => assert!(event.is_none() && text.is_none(), "{event:?}"),
            }
        }
    }

    #[test]
    fn a_standstill_that_was_told_keeps_its_all_clear_if_the_leader_is_lost_again() {
        let mut past =
            Some((LeaderlessPeriod { has_notified: true, ..LeaderlessPeriod::begin(None) }, Instant::now()));
        let again = LeaderlessPeriod::begin_or_resume(&mut past);
        assert!(past.is_none());
        let event = event_after_period(&State::default(), 1, &again, Instant::now());
        assert!(matches!(event, Some(Fact::Outage(OutageEvent::RadiatorIsBack { .. }))), "{event:?}");
    }
}
