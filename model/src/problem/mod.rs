//! What is wrong, or why a command was refused, as a value. Programs look at its code and subject, never at its text.

mod code;
mod id;
mod open;

pub use code::{ProblemCode, Severity};
pub use id::ProblemId;
pub use open::{Delays, Notified, OpenProblem, SHORT_DELAY_MS, USUAL_DELAY_MS};

use crate::name::{HomeName, RadiatorName, ServiceName, UnixMs, VolumeName};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The aspects of problems with a heater that readers tell apart.
pub mod heater_aspect {
    /// The heater may be on, and a person should unplug it.
    pub const MAY_BE_ON: &str = "may-be-on";
    /// The silent radiator heats only with its computer.
    pub const ABSENT: &str = "no-heater";
}

/// It is displayed as the one sentence that `warnings` and `troubles` have of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Problem {
    pub code: ProblemCode,
    pub subject: ProblemSubject,
    pub severity: Severity,
    /// At most 60 characters, in plain words. Each problem of a verdict has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// What is wrong, in detail.
    pub text: String,
    /// The text without the service's name. Services with the same reason share one problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The last output of a failed build or command. It may contain anything, so it is neither stored nor sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// What to do, beginning in lower case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The `thermidor` command that the hint suggests first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// What joins text and hint to one sentence; `None`: the sentence is only the text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub separator: Option<String>,
    /// What it means for the household, in one sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meaning: Option<String>,
    /// When it began, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<UnixMs>,
    /// The other radiators and services that it concerns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub affects: Vec<ProblemSubject>,
    /// The problem from which it follows, as `CODE` or `CODE/KIND/NAME`; or `not-running` if it does not matter until
    /// its service runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<ProblemId>,
    /// A word that tells problems with the same code and subject apart, so that each is notified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aspect: Option<String>,
    /// When the household is notified, if not as usual for its code. With these a notice is notified too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delays: Option<Delays>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum ProblemSubject {
    Home,
    Radiator {
        name: String,
    },
    Service {
        name: String,
    },
    Volume {
        name: String,
    },
    Friend {
        name: String,
    },
    Secret {
        name: String,
    },
    /// From a newer version.
    #[serde(other)]
    Other,
}

impl ProblemSubject {
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Home | Self::Other => None,
            Self::Radiator { name }
            | Self::Service { name }
            | Self::Volume { name }
            | Self::Friend { name }
            | Self::Secret { name } => Some(name),
        }
    }
}

impl Problem {
    /// A problem of the whole home, without a hint.
    pub fn new(code: ProblemCode, text: impl Into<String>) -> Self {
        let subject = ProblemSubject::Home;
        let severity = code.severity();
        Self {
            code,
            subject,
            severity,
            text: text.into(),
            reason: None,
            output: None,
            hint: None,
            command: None,
            separator: None,
            meaning: None,
            since_ms: None,
            title: None,
            affects: Vec::new(),
            cause: None,
            aspect: None,
            delays: None,
        }
    }

    pub fn about(self, subject: impl Into<ProblemSubject>) -> Self {
        Self { subject: subject.into(), ..self }
    }

    pub fn affecting(mut self, others: impl IntoIterator<Item = impl Into<ProblemSubject>>) -> Self {
        for other in others.into_iter().map(Into::into) {
            if !self.concerns(&other) {
                self.affects.push(other);
            }
        }
        self
    }

    pub fn subjects(&self) -> impl Iterator<Item = &ProblemSubject> {
        std::iter::once(&self.subject).chain(&self.affects)
    }

    pub fn concerns(&self, subject: &ProblemSubject) -> bool {
        self.subjects().any(|it| it == subject)
    }

    /// Adds what to do, which is shown apart from the text. The hint marks its command with backticks.
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        let hint = hint.into();
        let command = marked_command(&hint).filter(|command| !is_drastic(command)).map(str::to_owned);
        Self { hint: Some(hint), command, separator: None, ..self }
    }

    /// Like [`Self::with_hint`], but the hint also ends the sentence, after `": "`, `"; "` or `". "`.
    pub fn advise(self, separator: &str, hint: impl Into<String>) -> Self {
        let mut hint = hint.into();
        if let Some(first) = hint.get_mut(..1) {
            first.make_ascii_lowercase();
        }
        Self { separator: Some(separator.to_owned()), ..self.with_hint(hint) }
    }

    /// Drops the suggested command, for a hint whose command must not be run without reading the hint.
    pub fn without_command(self) -> Self {
        Self { command: None, ..self }
    }

    pub fn with_aspect(self, aspect: impl Into<String>) -> Self {
        Self { aspect: Some(aspect.into()), ..self }
    }

    pub fn notified_after(self, delays: Delays) -> Self {
        Self { delays: Some(delays), ..self }
    }

    pub fn id(&self) -> ProblemId {
        ProblemId { code: self.code.clone(), subject: self.subject.clone(), aspect: self.aspect.clone() }
    }

    pub fn needs_a_person(&self) -> bool {
        self.severity != Severity::Notice
    }

    /// Whether the problem does not matter until its service runs, so that it is listed only for scripts.
    pub fn is_moot(&self) -> bool {
        self.cause.as_ref().is_some_and(|cause| cause.code == ProblemCode::NotRunning)
    }

    /// What is wrong, what that means and what to do, each with its full stop.
    pub fn sentences(&self) -> Vec<String> {
        [Some(with_full_stop(&self.text)), self.meaning.clone(), self.remedy()]
            .into_iter()
            .flatten()
            .collect()
    }

    /// The hint as a sentence.
    pub fn remedy(&self) -> Option<String> {
        let mut hint = with_full_stop(self.hint.as_ref()?);
        if let Some(first) = hint.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        Some(hint)
    }

    /// What a terminal adds to the text, so that it shows the output too.
    pub fn output_suffix(&self) -> String {
        self.output.as_ref().map(|output| format!("; last output: {output}")).unwrap_or_default()
    }

    pub fn heading(&self) -> &str {
        self.title.as_ref().unwrap_or(&self.text)
    }

    /// The name of the service that the problem is about.
    pub fn service(&self) -> Option<&str> {
        match &self.subject {
            ProblemSubject::Service { name } => Some(name),
            _ => None,
        }
    }
}

pub fn with_full_stop(text: &str) -> String {
    if text.ends_with(['.', '?']) { text.to_owned() } else { format!("{text}.") }
}

/// Whether a command deletes data or overrides a safeguard, so that no script may run it because a problem names it.
fn is_drastic(command: &str) -> bool {
    const WORDS: [&str; 12] = [
        "accept-folders",
        "confirm",
        "forget",
        "leave",
        "promote",
        "rescue",
        "restore",
        "resume",
        "rm",
        "--accept-loss",
        "--delete-data",
        "--start-empty",
    ];
    command.split(' ').any(|word| WORDS.contains(&word))
}

/// The first `thermidor` command between backticks. A test parses all of these in the source tree.
pub fn marked_command(text: &str) -> Option<&str> {
    text.split('`').skip(1).step_by(2).find(|code| code.split(' ').next() == Some("thermidor"))
}

/// Returns the sentence of each problem, for `warnings` and `troubles`.
pub fn sentences_of(problems: &[Problem]) -> Vec<String> {
    problems.iter().map(Problem::to_string).collect()
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        let (Some(separator), Some(mut hint)) = (&self.separator, self.hint.clone()) else { return Ok(()) };
        if separator.starts_with('.')
            && let Some(first) = hint.get_mut(..1)
        {
            first.make_ascii_uppercase();
        }
        write!(f, "{separator}{hint}")
    }
}

impl From<&RadiatorName> for ProblemSubject {
    fn from(name: &RadiatorName) -> Self {
        Self::Radiator { name: name.to_string() }
    }
}

impl From<&ServiceName> for ProblemSubject {
    fn from(name: &ServiceName) -> Self {
        Self::Service { name: name.to_string() }
    }
}

impl From<&VolumeName> for ProblemSubject {
    fn from(name: &VolumeName) -> Self {
        Self::Volume { name: name.to_string() }
    }
}

impl From<&HomeName> for ProblemSubject {
    fn from(name: &HomeName) -> Self {
        Self::Friend { name: name.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::mail;
    use serde_json::json;

    #[test]
    fn a_problem_has_its_parts_and_is_one_sentence() {
        let down = Problem::new(ProblemCode::ServiceDown, "mail is down").about(&mail());
        let advised = down.clone().advise(". ", "Plug `/dev/x` in, and run `thermidor on salon`");
        assert_eq!(advised.to_string(), "mail is down. Plug `/dev/x` in, and run `thermidor on salon`");

        let written = json!({
            "code": "service-down", "subject": { "kind": "service", "name": "mail" }, "severity": "error",
            "text": "mail is down", "hint": "plug `/dev/x` in, and run `thermidor on salon`",
            "command": "thermidor on salon", "separator": ". ",
        });
        assert_eq!(serde_json::to_value(advised).unwrap(), written);

        assert_eq!(down.clone().advise(": ", "wait").to_string(), "mail is down: wait");
        assert_eq!(down.with_hint("wait").to_string(), "mail is down");
    }

    #[test]
    fn a_command_that_deletes_or_overrides_is_only_in_the_hint() {
        for command in
            ["backup forget mail --at alpes", "service accept-folders wiki", "friend confirm alpes"]
        {
            let hint = format!("run `thermidor {command}`");
            let problem = Problem::new(ProblemCode::Refused, "it is so").with_hint(&hint);
            assert_eq!((problem.hint, problem.command), (Some(hint), None));
        }
    }

    #[test]
    fn a_problem_of_a_newer_version_can_be_read() {
        let subject = json!({ "kind": "job", "number": 7 });
        let newer =
            json!({ "code": "job-failed", "subject": subject, "severity": "fatal", "text": "it has failed" });
        let problem: Problem = serde_json::from_value(newer).unwrap();
        assert_eq!((problem.code.to_string(), problem.subject), ("job-failed".into(), ProblemSubject::Other));
        assert_eq!(problem.severity, Severity::Other("fatal".into()));
    }
}
