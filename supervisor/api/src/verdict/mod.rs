//! Whether all is well, in one sentence, and what is not. `status`, `doctor` and the notifications show the same list.

mod condition;
mod merged;
#[cfg(test)]
mod tests;
mod to_do;

pub use crate::verdict_type::{Level, Verdict};
pub use condition::{Condition, copies, is_unreachable};
pub use merged::merged_problems;

use crate::format::listed;
use crate::states::RadiatorState;
use crate::status::{HomeStatus, RadiatorLine};
use thermidor_model::name::UnixMs;
use thermidor_model::{Problem, ProblemCode, ProblemSubject, State};

/// How long a service may take until it answers before that is a problem, ms.
const START_MAX_MS: u64 = 10 * 60_000;

/// More services than this are counted, not named.
const NAMED_MAX: usize = 3;

impl Verdict {
    /// Without the `state` it knows less of what is to do, and of when problems began.
    pub fn of(home: &HomeStatus, state: Option<&State>, now: UnixMs) -> Self {
        let mut problems = if home.quorum { with_majority(home, now) } else { vec![no_majority(home, now)] };
        for problem in &mut problems {
            let told = state.and_then(|state| state.open_problem(&problem.id())).map(|event| event.at_ms);
            problem.since_ms = problem.since_ms.into_iter().chain(told).min();
            problem.meaning = problem.meaning.take().or_else(|| meaning(&problem.code).map(str::to_owned));
        }
        problems.sort_by_key(|problem| problem.severity.clone());
        let conditions: Vec<_> =
            home.services.iter().map(|line| (&line.name, Condition::of(home, line))).collect();
        let needed = problems.iter().filter(|problem| problem.needs_a_person()).count();
        let level = match () {
            () if !home.quorum || conditions.iter().any(|(_, it)| it.is_failure()) => Level::Down,
            () if needed > 0 => Level::Attention,
            () if conditions.iter().any(|(_, it)| it.is_passing()) => Level::Changing,
            () => Level::Good,
        };
        let more = match needed {
            _ if !home.quorum => String::new(),
            0 if level == Level::Good && survives_a_failure(home) => " Any one radiator may fail.".to_owned(),
            0 => String::new(),
            1 => " One problem needs you.".to_owned(),
            many => format!(" {many} problems need you."),
        };
        let text = if home.quorum { of_services(&conditions) } else { without_majority(home) };
        let to_do = if home.quorum { to_do::of(home, state) } else { Vec::new() };
        Self { level, text: format!("{text}.{more}"), problems, to_do }
    }

    /// What the daemon has sent, or what follows from the status of an older one.
    pub fn in_status(home: &HomeStatus, now: UnixMs) -> Self {
        home.verdict.clone().unwrap_or_else(|| Self::of(home, None, now))
    }

    pub fn needs_a_person(&self) -> bool {
        self.level == Level::Down || self.problems.iter().any(Problem::needs_a_person)
    }
}

fn with_majority(home: &HomeStatus, now: UnixMs) -> Vec<Problem> {
    let away = home.radiators.iter().filter(|line| is_unreachable(line));
    let mut all: Vec<Problem> = away.map(|line| unreachable(home, line, now)).collect();
    // These two are to do, or follow from a radiator that is away.
    let is_apart = |it: &Problem| matches!(it.code, ProblemCode::Voters | ProblemCode::NoFloatingAddress);
    all.extend(merged_problems(home).into_iter().filter(|problem| !is_apart(problem)));
    for line in &home.services {
        let is_late = Condition::of(home, line) == Condition::Starting && line.since_ms + START_MAX_MS < now;
        // A daemon that has just started has not asked a running service yet.
        let is_unasked =
            line.awaits_answer && line.probe.as_ref().is_none_or(|probe| probe.trouble.is_empty());
        if is_late && !is_unasked && all.iter().all(|problem| problem.service() != Some(&line.name)) {
            let name = &line.name;
            let slow =
                Problem::new(ProblemCode::ServiceSlow, format!("{name} has not answered since its start"));
            let slow = slow.about(ProblemSubject::Service { name: name.clone() });
            all.push(slow.with_hint(format!("`thermidor logs {name}` may show what it is doing")));
        }
    }
    all
}

fn unreachable(home: &HomeStatus, line: &RadiatorLine, now: UnixMs) -> Problem {
    let name = &line.name;
    let has_copy =
        |volume: &&crate::status::VolumeLine| volume.replicas.iter().any(|it| it.radiator == *name);
    let mut meaning: Vec<String> = (home.volumes.iter().filter(has_copy))
        .filter_map(|volume| Some(format!("{} has {} copies.", volume.name, copies(home, volume)?)))
        .collect();
    if has_code(home, &ProblemCode::Voters) {
        meaning.push("One more failure stops the home.".to_owned());
    }
    let hint = format!(
        "check its power and network. If it is off on purpose, run `thermidor off {name} --power-off`"
    );
    let problem = Problem::new(ProblemCode::RadiatorUnreachable, format!("{name} does not answer"));
    Problem {
        meaning: (!meaning.is_empty()).then(|| meaning.join(" ")),
        since_ms: line.unheard_ms.map(|ms| now.saturating_sub(ms)),
        ..problem.about(ProblemSubject::Radiator { name: name.clone() }).with_hint(hint).without_command()
    }
}

fn has_code(home: &HomeStatus, code: &ProblemCode) -> bool {
    home.home_problems().iter().any(|problem| problem.code == *code)
}

fn silent_names(home: &HomeStatus) -> Vec<&str> {
    home.radiators
        .iter()
        .filter(|line| line.state == RadiatorState::Silent)
        .map(|line| line.name.as_str())
        .collect()
}

fn no_majority(home: &HomeStatus, now: UnixMs) -> Problem {
    let silent = silent_names(home);
    let (text, hint) = match &home.refused {
        Some(why) => (format!("the home refuses this machine: {why}"), None),
        None if silent.is_empty() => {
            ("the radiators are electing a leader".to_owned(), Some("try again in a few seconds"))
        }
        None => (
            format!("{} {} not answer", listed(&silent), if silent.len() == 1 { "does" } else { "do" }),
            Some(
                "switch on what is off, and check the network: the services then start by themselves. If most radiators \
                  are gone for good, read `thermidor rescue --help`",
            ),
        ),
    };
    let problem = Problem::new(ProblemCode::NoQuorum, text);
    let meaning =
        "Services run only while more than half of the voting radiators reach one another. Heating goes on.";
    Problem {
        since_ms: home.leaderless_ms.map(|ms| now.saturating_sub(ms)),
        meaning: (home.refused.is_none() && !silent.is_empty()).then(|| meaning.to_owned()),
        ..hint.map_or(problem.clone(), |hint| problem.with_hint(hint).without_command())
    }
}

/// A radiator that is cut off can't tell that from the failure of all others.
fn without_majority(home: &HomeStatus) -> String {
    let wanted = home.services.iter().filter(|line| line.down_on_purpose != Some(true));
    let names: Vec<&str> = wanted.map(|line| line.name.as_str()).collect();
    let silent = silent_names(home);
    match () {
        () if home.refused.is_some() => "this machine is no longer a member".to_owned(),
        () if silent.is_empty() => "the home has no leader at the moment".to_owned(),
        () if names.is_empty() => "the home has no majority".to_owned(),
        () if home.others_may_lead => {
            format!("{}, unless {} still reach each other", are(&names, "stopped"), listed(&silent))
        }
        () => format!("{}, because the home has no majority", are(&names, "stopped")),
    }
}

/// "mail is running", "mail and wiki are running", "5 services are running"
fn are(names: &[&str], word: &str) -> String {
    match names.len() {
        1 => format!("{} is {word}", names[0]),
        ..=NAMED_MAX => format!("{} are {word}", listed(names)),
        many => format!("{many} services are {word}"),
    }
}

fn of_services(conditions: &[(&String, Condition)]) -> String {
    let mut groups = std::collections::BTreeMap::<Condition, Vec<&str>>::new();
    conditions.iter().for_each(|(name, condition)| groups.entry(*condition).or_default().push(name));
    let clauses: Vec<String> = groups.iter().map(|(condition, names)| are(names, condition.word())).collect();
    if clauses.is_empty() { "no service is declared yet".to_owned() } else { clauses.join("; ") }
}

fn survives_a_failure(home: &HomeStatus) -> bool {
    let mut running =
        home.services.iter().filter(|line| Condition::of(home, line) == Condition::Running).peekable();
    running.peek().is_some()
        && running.all(|line| line.can_fail_over)
        && home.address.is_some()
        && !has_code(home, &ProblemCode::Voters)
}

/// For the problems whose text leaves that open.
fn meaning(code: &ProblemCode) -> Option<&'static str> {
    Some(match code {
        ProblemCode::VolumeFull => {
            "A service with a full volume can store nothing more; mail then refuses new messages."
        }
        ProblemCode::DiskFull => "A radiator with a full disk can't keep its copies up to date.",
        ProblemCode::Engine | ProblemCode::Guard => "No service can start on this radiator.",
        ProblemCode::Ingress | ProblemCode::PortBlocked => {
            "Clients that connect to this radiator may get no answer."
        }
        ProblemCode::FloatingAddressMissing => "Clients that use this address get no answer.",
        ProblemCode::BackupAtRisk => "If the home were lost now, a restore might lack data.",
        _ => return None,
    })
}
