//! Whether all is well, in one sentence, and what is not. `status`, `doctor` and the notifications show the same list.

mod app_to_do;
mod causes;
mod condition;
mod mail_to_do;
mod merged;
mod omissions;
mod plugs;
mod table;
#[cfg(test)]
mod tests;
mod to_do;
mod unknown;
mod wording;

pub use condition::{Condition, Copies, copies, is_unreachable};
pub use merged::merged_problems;
pub use plugs::{failover_warning, not_off_yet, unplugging_caveat};
pub use unknown::is_unknown;
pub use wording::{title, titles, usual_problem, with_usual_remedy};

use crate::format::listed;
use crate::states::{RadiatorState, ServiceState};
use crate::status::{HomeStatus, RadiatorLine, ServiceLine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{Notified, ProblemId, Severity, heater_aspect};
use thermidor_model::{Problem, ProblemCode, ProblemSubject, State, open_enum};

/// How long a starting service may take to answer before that counts as a problem.
const START_TIMEOUT_MS: u64 = 10 * 60_000;

/// How long a new or recovered service may wait for its image and its volume.
const FIRST_START_TIMEOUT_MS: u64 = 30 * 60_000;

/// More services than this are counted, not named.
const NAMED_MAX: usize = 3;

impl Verdict {
    /// Judges a home by its status. Without the `state`, the verdict has no to-do list, and knows less about when
    /// problems began.
    pub fn of(home: &HomeStatus, state: Option<&State>, now: UnixMs) -> Self {
        let all = if home.quorum {
            problems_with_majority(home, state, now)
        } else {
            problems_without_majority(home, now)
        };
        let (moot, mut problems): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| is_moot(home, it));
        for problem in &mut problems {
            adjust_for_history(home, state, problem, now);
        }
        causes::link(&mut problems, home);

        // Scripts still find these. No screen shows them, because their cause is no problem.
        problems.extend(moot.into_iter().map(|it| Problem {
            severity: Severity::Notice,
            cause: Some(ProblemId::new(ProblemCode::NotRunning, ProblemSubject::Home)),
            ..it
        }));
        problems.sort_by_key(|problem| problem.severity.clone());

        let conditions: Vec<_> =
            home.services.iter().map(|line| (&line.name, Condition::of(home, line))).collect();
        let open_causes = problems.iter().filter(|it| it.needs_a_person() && it.cause.is_none()).count();
        let is_overdue = problems.iter().any(|it| {
            matches!(it.code, ProblemCode::ServiceSlow | ProblemCode::ServiceWaiting) && it.needs_a_person()
        });
        let level = if !home.quorum || is_overdue || home.services.iter().any(|line| is_down(home, line)) {
            Level::Down
        } else if open_causes > 0 {
            Level::Attention
        } else if conditions.iter().any(|(_, it)| it.is_transient()) {
            Level::Changing
        } else {
            Level::Good
        };

        let second_sentence = match open_causes {
            _ if !home.quorum => String::new(),
            0 if level == Level::Good && survives_a_failure(home) => {
                " The home survives the loss of any one radiator.".to_owned()
            }
            0 => String::new(),
            1 => " One problem needs you.".to_owned(),
            many => format!(" {many} problems need you."),
        };

        let text =
            if home.quorum { summary_of_services(&conditions) } else { summary_without_majority(home) };
        let to_do = if home.quorum { to_do::of(home, state) } else { Vec::new() };
        let plugs = state.and_then(|state| Plugs::of(home, state));
        Self { level, text: format!("{text}.{second_sentence}"), problems, to_do, plugs }
            .with_default_wording()
    }

    fn with_default_wording(mut self) -> Self {
        self.problems.iter_mut().chain(&mut self.to_do).for_each(wording::fill_in_defaults);
        self
    }

    /// The problems that follow from no other, the most serious first, with their consequences counted in.
    pub fn causes(&self) -> Vec<&Problem> {
        let mut all: Vec<_> = self.problems.iter().filter(|it| it.cause.is_none()).collect();
        all.sort_by_cached_key(|it| self.worst_of(it));
        all
    }

    pub fn consequences(&self, cause: &Problem) -> Vec<&Problem> {
        let id = Some(cause.id());
        self.problems.iter().filter(|it| it.cause == id).collect()
    }

    /// Returns the worst severity among a problem and its consequences.
    pub fn worst_of(&self, cause: &Problem) -> Severity {
        self.consequences(cause).iter().map(|it| &it.severity).fold(&cause.severity, Ord::min).clone()
    }

    /// Returns the verdict that the daemon has added to the status, or else derives one from the status alone.
    pub fn in_status(home: &HomeStatus, now: UnixMs) -> Self {
        home.verdict.clone().map_or_else(|| Self::of(home, None, now), Self::with_default_wording)
    }

    /// Returns the first to-do without which a fire would destroy data: a missing backup or recovery kit.
    pub fn missing_protection(&self) -> Option<&Problem> {
        self.to_do.iter().find(|it| matches!(it.code, ProblemCode::NoBackup | ProblemCode::NoKit))
    }

    pub fn needs_a_person(&self) -> bool {
        self.level == Level::Down || self.problems.iter().any(Problem::needs_a_person)
    }
}

/// Corrects a problem's code, start time and severity by what the home has already tried and reported.
fn adjust_for_history(home: &HomeStatus, state: Option<&State>, problem: &mut Problem, now: UnixMs) {
    // A service whose image has failed keeps the same problem during each further attempt.
    let is_retried = |line: &ServiceLine| line.retries_image && problem.service() == Some(&line.name);
    if problem.code == ProblemCode::ServiceWaiting && home.services.iter().any(is_retried) {
        problem.code = ProblemCode::ServiceDown;
        problem.hint = None;
        problem.separator = None;
    }

    let open = state.and_then(|state| state.problems.get(&problem.id()));
    problem.since_ms = problem.since_ms.into_iter().chain(open.map(|it| it.since_ms)).min();

    // Copies that catch up after the end of their cause need nobody yet.
    let is_reported = open.is_some_and(|it| match problem.code {
        ProblemCode::VolumeDegraded => it.notified == Notified::Sent,
        _ => it.is_reported(),
    });
    if !is_reported && is_in_progress(home, state, problem, now) {
        problem.severity = Severity::Notice;
    }
}

/// Whether a problem is about running a service that is stopped or removed, or about the site of a starting service.
fn is_moot(home: &HomeStatus, problem: &Problem) -> bool {
    use ProblemCode::*;
    let is_idle = |name: &str| {
        home.services.iter().find(|line| line.name == name).is_none_or(|line| match problem.code {
            SiteFailing => line.state != ServiceState::Runs || line.awaits_answer,
            _ => matches!(Condition::of(home, line), Condition::Stopped | Condition::Completed),
        })
    };
    // A service that has ended with `restart: no` counts as stopped, but its end is still worth reporting.
    let is_of_running = problem.code != ServiceEnded && causes::SYMPTOMS.contains(&problem.code)
        || matches!(
            problem.code,
            StepFailed | NoStandby | DataAwaited | FolderAwaited | DeviceMissing | PortBlocked | ImagesDiffer
        );

    let mut services = problem.subjects().filter(|it| matches!(it, ProblemSubject::Service { .. }));
    problem.code == VolumeBehind
        || is_of_running && problem.service().is_some() && services.all(|it| it.name().is_some_and(is_idle))
}

/// Whether the home is working on a problem, so that no person is needed.
fn is_in_progress(home: &HomeStatus, state: Option<&State>, problem: &Problem, now: UnixMs) -> bool {
    match problem.code {
        ProblemCode::ServiceWaiting => {
            let applied_ms = state.and_then(|state| state.applied_ms);
            let is_recent = |at_ms: UnixMs| now.abs_diff(at_ms) < FIRST_START_TIMEOUT_MS;
            let mut waiting = home
                .services
                .iter()
                .filter(|line| problem.concerns(&ProblemSubject::Service { name: line.name.clone() }));
            waiting.all(|line| match line.epoch {
                0 => applied_ms.is_some_and(is_recent),
                _ => line.just_recovered && is_recent(line.since_ms),
            })
        }
        ProblemCode::VolumeDegraded => {
            let volumes = home.volumes.iter().filter(|it| problem.subject.name() == Some(&it.name));
            volumes.flat_map(|it| &it.replicas).any(|it| it.resync.is_some())
        }
        // Arming takes a moment, and a place may be away for one. It needs a person once the household has been told.
        ProblemCode::TieBreakerUnarmed => true,
        _ => false,
    }
}

/// A service that fails only a later step of its probe is not down: the web server may lack only one certificate.
fn is_down(home: &HomeStatus, line: &ServiceLine) -> bool {
    let failed = line.probe.iter().filter(|probe| probe.healthy == Some(false));
    let answers = failed.flat_map(|probe| &probe.legs).any(|leg| leg.name != "connect");
    let condition = Condition::of(home, line);
    // With the state `Runs` only its site fails, as during maintenance.
    condition.is_failure()
        && !(condition == Condition::Unhealthy && (answers || line.state == ServiceState::Runs))
}

fn problems_with_majority(home: &HomeStatus, state: Option<&State>, now: UnixMs) -> Vec<Problem> {
    let away = home.radiators.iter().filter(|line| is_unreachable(line));
    let mut all: Vec<Problem> = away.map(|line| unreachable(home, line, now)).collect();
    all.extend(plugs::still_off(home));
    // These two are on the to-do list, or follow from a radiator that is away.
    let is_apart = |it: &Problem| matches!(it.code, ProblemCode::Voters | ProblemCode::NoFloatingAddress);
    all.extend(merged_problems(home).into_iter().filter(|problem| !is_apart(problem)));

    let common_cause = state.and_then(|state| too_few_radiators(state, &all));
    all.extend(common_cause);

    // `unanswered` below describes unhealthy services in the verdict's own wording.
    all.retain(|problem| problem.code != ProblemCode::ServiceSick);

    // No snapshot is to be removed while its volume is still damaged.
    let damaged: Vec<_> =
        all.iter().filter(|it| it.code == ProblemCode::VolumeDamaged).map(|it| it.subject.clone()).collect();
    all.retain(|it| it.code != ProblemCode::VolumeRepaired || !damaged.contains(&it.subject));

    for line in &home.services {
        let has_error =
            all.iter().any(|it| it.service() == Some(&line.name) && it.severity == Severity::Error);
        all.extend(
            unanswered(home, line, now).filter(|it| !has_error || it.code == ProblemCode::ServiceSick),
        );
    }
    all
}

/// The common cause of several volumes that lack copies because a machine is no longer a member, as after a rescue.
fn too_few_radiators(state: &State, problems: &[Problem]) -> Option<Problem> {
    let joined = state.radiators().count();
    let lacks_radiator = |problem: &&Problem| {
        let volume = problem.subject.name().and_then(|name| state.volumes.get(name));
        problem.code == ProblemCode::VolumeDegraded
            && volume.is_some_and(|it| joined < it.durability as usize)
    };
    let degraded = Vec::from_iter(problems.iter().filter(lacks_radiator));
    let [first, _, ..] = degraded[..] else { return None };

    let text = format!("the home has too few radiators for the copies of {} volumes", degraded.len());
    let problem =
        Problem::new(ProblemCode::VolumeDegraded, text).with_hint(first.hint.clone()?).without_command();
    Some(problem.affecting(degraded.iter().map(|it| it.subject.clone())))
}

/// Returns the problem of a service that runs or starts, but gives its clients no good answer.
fn unanswered(home: &HomeStatus, line: &ServiceLine, now: UnixMs) -> Option<Problem> {
    let name = &line.name;
    let detail = &line.detail;
    let place = line.active.as_ref().map(|radiator| format!(" on {radiator}")).unwrap_or_default();
    let failed = line.probe.as_ref().filter(|probe| probe.healthy == Some(false));
    // A restore or an update may keep the service stopped, and reports its own problems.
    let is_held = line.state == ServiceState::Starts
        && (home.restores.iter().any(|it| it.service == *name)
            || home.updates.iter().any(|it| it.service == *name));
    let is_late = line.since_ms + START_TIMEOUT_MS < now && line.unchanged_ms > START_TIMEOUT_MS && !is_held;

    let (code, text) = match (Condition::of(home, line), failed) {
        (Condition::Running, Some(probe)) => {
            (ProblemCode::ServiceSick, format!("{name} answers{place}, but refuses mail: {}", probe.trouble))
        }
        (_, Some(probe)) => {
            (ProblemCode::ServiceSick, format!("{name} is unhealthy{place}: {}", probe.trouble))
        }
        (Condition::Unhealthy, _) => {
            (ProblemCode::ServiceSilent, format!("{name} does not answer{place}: {detail}"))
        }
        (Condition::Starting, _) if is_late => {
            let reason = if detail.is_empty() { String::new() } else { format!(": {detail}") };
            (ProblemCode::ServiceSlow, format!("{name} has not answered since its start{reason}"))
        }
        _ => return None,
    };
    Some(with_usual_remedy(Problem::new(code, text).about(ProblemSubject::Service { name: name.clone() })))
}

fn unreachable(home: &HomeStatus, line: &RadiatorLine, now: UnixMs) -> Problem {
    let name = &line.name;
    // The volume of a removed service is no news.
    let has_copy = |volume: &&crate::status::VolumeLine| {
        volume.replicas.iter().any(|it| it.radiator == *name)
            && home.services.iter().any(|service| service.name == volume.service)
    };

    let mut by_copies = BTreeMap::<String, Vec<&str>>::new();
    for volume in home.volumes.iter().filter(has_copy) {
        if let Some(left) = copies(home, volume) {
            by_copies.entry(left.text()).or_default().push(&volume.name);
        }
    }

    let sentence = |(remaining, names): (String, Vec<&str>)| match names.len() {
        1 => format!("{} has {remaining}", names[0]),
        ..=NAMED_MAX => format!("{} have {remaining}", listed(&names)),
        many => format!("{many} volumes have {remaining}"),
    };
    let mut meaning: Vec<String> = by_copies.into_iter().map(sentence).collect();
    if meaning.is_empty() {
        meaning.push("It takes no part in the home".to_owned());
    }

    if let Some(voter) = plugs::only_voter(home) {
        meaning.push(format!("the home stops if {voter} fails too"));
    } else if has_code(home, &ProblemCode::Voters) {
        meaning.push("one more failure stops the home".to_owned());
    }

    let problem = Problem::new(ProblemCode::RadiatorUnreachable, format!("{name} does not answer"));
    Problem {
        meaning: Some(meaning.join(", and ") + "."),
        since_ms: line.unheard_ms.map(|ms| now.saturating_sub(ms)),
        ..with_usual_remedy(problem.about(ProblemSubject::Radiator { name: name.clone() })).without_command()
    }
}

fn has_code(home: &HomeStatus, code: &ProblemCode) -> bool {
    home.problems.iter().any(|problem| problem.code == *code)
}

fn silent_names(home: &HomeStatus) -> Vec<&str> {
    home.radiators
        .iter()
        .filter(|line| line.state == RadiatorState::Silent)
        .map(|line| line.name.as_str())
        .collect()
}

/// Without a majority the state may be out of date, so only what this radiator sees by itself counts.
fn problems_without_majority(home: &HomeStatus, now: UnixMs) -> Vec<Problem> {
    use ProblemCode::*;
    let is_own = |it: &Problem| match it.code {
        AddressMissing | DiskRolledBack | DiskFull | Heat | Superseded => true,
        // The standstill says all about a silent radiator without a heater, and this radiator may be the one cut off.
        HeaterUnwatched => it.aspect.as_deref() != Some(heater_aspect::ABSENT),
        _ => false,
    };
    [no_majority(home, now)].into_iter().chain(merged_problems(home).into_iter().filter(is_own)).collect()
}

/// Returns the verb for what the services do when the home has a majority again.
fn resume_verb(home: &HomeStatus) -> &'static str {
    if home.services.iter().any(|line| line.paused) { "go on" } else { "start" }
}

fn missing_voter(home: &HomeStatus, name: &str) -> Problem {
    let resume = resume_verb(home);
    let hint = format!(
        "switch {name} on, and check its network: the services then {resume} by themselves. Only if {name} is broken and \
         stays unplugged, read `thermidor rescue --help`: the home then goes on from another radiator, and loses what \
         was written while that one was off or out of sync"
    );

    let problem =
        Problem::new(ProblemCode::NoQuorum, format!("{name} has the only vote, and does not answer"));
    let meaning = match home.radiators.len() {
        ..3 if home.heats => "Services can't run without it, but heating goes on.",
        ..3 => "Services can't run without it.",
        _ => {
            "If this machine was off, the vote may have moved since, so switch all radiators on before any rescue."
        }
    };
    Problem { meaning: Some(meaning.to_owned()), ..problem.with_hint(hint).without_command() }
}

/// Returns the other radiator of a tie and the tie-breaker, if that radiator does not answer and may have won.
fn missing_partner(home: &HomeStatus) -> Option<(&str, &str)> {
    let tie = home.tie_breaker.as_ref()?;
    let [partner] = silent_names(home)[..] else { return None };
    home.others_may_lead.then_some((partner, tie.place.as_str()))
}

fn no_majority(home: &HomeStatus, now: UnixMs) -> Problem {
    let since_ms = home.leaderless_ms.map(|ms| now.saturating_sub(ms));
    if let Some(name) = &home.missing_voter {
        return Problem { since_ms, ..missing_voter(home, name) };
    }

    if let Some((partner, place)) = missing_partner(home) {
        let text = format!("{partner} does not answer, and this radiator has not won the tie at {place}");
        let hint = format!(
            "switch {partner} on, and check the network: the services then start by themselves. If {partner} has not gone \
             on alone, it is enough that {place} answers. If it has, only {partner} has the newest data. Only if {partner} is \
             gone for good, and {place} is gone or does not help, read `thermidor rescue --help`"
        );
        return Problem {
            since_ms,
            ..Problem::new(ProblemCode::NoQuorum, text).with_hint(hint).without_command()
        };
    }

    let silent = silent_names(home);
    let switch_on = format!(
        "switch on what is off, and check the network: the services then {} by themselves. If most radiators are gone \
         for good, read `thermidor rescue --help`",
        resume_verb(home)
    );

    let (text, hint) = match &home.refused {
        Some(reason) => (format!("the home refuses this machine: {reason}"), None),
        None if has_code(home, &ProblemCode::DiskRolledBack) => {
            ("this radiator has no leader".to_owned(), None)
        }
        // A member that was off may reach every voter that it knows of, although none of them votes any more.
        None if silent.is_empty() => (
            "the radiators are electing a leader".to_owned(),
            Some(
                "try again in a few seconds. If that does not help, switch all radiators on: the vote may have moved while \
                 this one was off",
            ),
        ),
        None => (
            format!("{} {} not answer", listed(&silent), if silent.len() == 1 { "does" } else { "do" }),
            Some(switch_on.as_str()),
        ),
    };

    let mut problem = Problem::new(ProblemCode::NoQuorum, text);
    if let Some(hint) = hint {
        problem = problem.with_hint(hint).without_command();
    }

    let heating = if home.heats { ", but heating goes on" } else { "" };
    let meaning =
        format!("Services run only while more than half of the voting radiators reach one another{heating}.");
    Problem {
        since_ms,
        meaning: (home.refused.is_none() && !silent.is_empty()).then_some(meaning),
        ..problem
    }
}

/// A radiator that is cut off can't tell that from the failure of all others.
fn summary_without_majority(home: &HomeStatus) -> String {
    let wanted = home.services.iter().filter(|line| !line.down_on_purpose);
    let names: Vec<&str> = wanted.map(|line| line.name.as_str()).collect();
    let paused = home.services.iter().filter(|line| line.paused);
    let paused: Vec<&str> = paused.map(|line| line.name.as_str()).collect();
    if !paused.is_empty() {
        let subject = if paused.len() == 1 { "It goes" } else { "They go" };
        return format!(
            "{} here, because this radiator reaches no leader. {subject} on if one answers within ten minutes, unless \
             another radiator has taken over",
            state_clause(&paused, "paused")
        );
    }

    if let Some(voter) = &home.missing_voter
        && !names.is_empty()
    {
        return format!(
            "{}, unless {voter} is on and only this machine can't reach it",
            state_clause(&names, "stopped")
        );
    }
    if let Some((partner, _)) = missing_partner(home)
        && !names.is_empty()
    {
        return format!("{}, unless {partner} is on and has taken over", state_clause(&names, "stopped"));
    }

    let silent = silent_names(home);
    if home.refused.is_some() {
        "this machine is no longer a member".to_owned()
    } else if silent.is_empty() {
        "the home has no leader at the moment".to_owned()
    } else if names.is_empty() {
        "the home has no majority".to_owned()
    } else if home.others_may_lead {
        format!("{}, unless {} still reach each other", state_clause(&names, "stopped"), listed(&silent))
    } else {
        format!("{}, because the home has no majority", state_clause(&names, "stopped"))
    }
}

/// Returns a clause such as "mail is running", "mail and wiki are running" or "5 services are running".
fn state_clause(names: &[&str], word: &str) -> String {
    clause(names, ("is", "are"), word)
}

fn clause(names: &[&str], (singular, plural): (&str, &str), word: &str) -> String {
    match names.len() {
        1 => format!("{} {singular} {word}", names[0]),
        ..=NAMED_MAX => format!("{} {plural} {word}", listed(names)),
        many => format!("{many} services {plural} {word}"),
    }
}

fn summary_of_services(conditions: &[(&String, Condition)]) -> String {
    let mut groups = BTreeMap::<Condition, Vec<&str>>::new();
    for (name, condition) in conditions {
        groups.entry(*condition).or_default().push(name);
    }

    let clauses: Vec<String> = groups
        .iter()
        .map(|(condition, names)| match condition {
            Condition::Completed => clause(names, ("has", "have"), condition.word()),
            _ => state_clause(names, condition.predicate()),
        })
        .collect();
    if clauses.is_empty() { "no service is declared yet".to_owned() } else { clauses.join("; ") }
}

/// Whether clients still reach every running service after the loss of any one radiator.
pub fn survives_a_failure(home: &HomeStatus) -> bool {
    let mut running =
        home.services.iter().filter(|line| Condition::of(home, line) == Condition::Running).peekable();
    running.peek().is_some()
        && running.all(|line| line.can_fail_over)
        && home.address.is_some()
        && !has_code(home, &ProblemCode::Voters)
}

open_enum! {
    Level {
        Good = "good",
        /// A service starts, stops or moves.
        Changing = "changing",
        /// The services run, but a person is needed.
        Attention = "attention",
        /// A service that should run does not work, or that is not known.
        Down = "down",
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Verdict {
    pub level: Level,
    /// One or two sentences.
    pub text: String,
    /// The most serious first.
    pub problems: Vec<Problem>,
    /// What the home lacks, without what `silence:` names.
    pub to_do: Vec<Problem>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plugs: Option<Plugs>,
}

/// Which machines a home of several needs while only one of them votes, or while its tie-breaker is armed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Plugs {
    /// An only voter comes first.
    pub keep_on: Vec<String>,
    /// Those that answer, and may lose their power.
    pub spare: Vec<String>,
    /// Services that need another radiator besides the voter; while armed, those that can't fail over.
    pub depend_on_two: Vec<String>,
    /// Radiators besides the voter that have a backup disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub with_backup_disk: Vec<String>,
    /// The tie-breaker is armed. Only one of `spare` may lose its power.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub armed: bool,
}
