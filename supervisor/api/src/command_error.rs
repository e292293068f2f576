//! Why a command has failed, as the daemon sends it and the command line prints it.

use serde::{Deserialize, Serialize};
use std::error::Error;
use std::{fmt, io};
use thermidor_host::advised::Advised;
use thermidor_model::name::BadName;
use thermidor_model::{Problem, ProblemCode, ProblemSubject, Refusal};
use thermidor_raft::{IdentityError, InitError, JoinError, MembershipError, RecoverError};
use thermidor_raft::{RescueError, TokenError};

const EXIT_FAILED: u8 = 1;
const EXIT_USAGE: u8 = 2;
const EXIT_NO_QUORUM: u8 = 3;

/// A command's error, split into code, text and hint. [`Self::context`] adds to the text, and keeps the other parts.
///
/// ```text
/// let error = CommandError::advised("cave is off", ": ", "run `thermidor on cave`");
/// Err(error.context("mail can't move").nothing_changed())
/// ```
///
/// Releases exchange it during an upgrade, so every field but `text` and `exit` may be missing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CommandError {
    /// The kind of error. Prefer [`Self::problem`], which also takes `exit` into account.
    #[serde(default = "default_code")]
    pub code: ProblemCode,
    /// What the error is about; `None` for the whole home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Box<ProblemSubject>>,
    /// What happened, to what.
    pub text: String,
    /// What to do next, with the command to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The punctuation that joins text and hint where the error is one sentence, as in a log. If it is `None`, that
    /// sentence is only the text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub separator: Option<char>,
    /// The exit code: 1 if refused or failed, 2 for wrong usage, 3 without a majority.
    pub exit: u8,
    /// The home's refusal, if the error is one. The page has its own wording for refusals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Box<Refusal>>,
    /// The field of the page's form that is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<Box<str>>,
}

fn default_code() -> ProblemCode {
    ProblemCode::Refused
}

impl CommandError {
    pub fn new(text: impl Into<String>) -> Self {
        Problem::new(default_code(), text).into()
    }

    /// An error whose sentence ends with what to do next.
    pub fn advised(text: impl Into<String>, separator: &str, hint: impl Into<String>) -> Self {
        Problem::new(default_code(), text).advise(separator, hint).into()
    }

    pub fn no_quorum(text: impl Into<String>) -> Self {
        Self { exit: EXIT_NO_QUORUM, ..Self::new(text) }
    }

    pub fn is_no_quorum(&self) -> bool {
        self.exit == EXIT_NO_QUORUM
    }

    /// Adds what to do next. Advice with which the sentence ended becomes part of the text.
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { text: self.to_string(), hint: Some(hint.into()), separator: None, ..self }
    }

    /// Puts what was attempted, or on what, before the text.
    pub fn context(self, context: impl fmt::Display) -> Self {
        Self { text: format!("{context}: {}", self.text), ..self }
    }

    /// Assures the reader that the command has had no effect.
    pub fn nothing_changed(self) -> Self {
        Self { text: format!("{}; nothing was changed", self.text), ..self }
    }

    pub fn problem(&self) -> Problem {
        let code = match self.exit {
            EXIT_USAGE => ProblemCode::Usage,
            EXIT_NO_QUORUM => ProblemCode::NoQuorum,
            _ => self.code.clone(),
        };

        let subject = self.subject.as_deref().cloned().unwrap_or(ProblemSubject::Home);
        let problem = Problem::new(code, &self.text).about(subject);
        match (&self.hint, &self.separator) {
            (Some(hint), Some(separator)) => problem.advise(&format!("{separator} "), hint),
            (Some(hint), None) => problem.with_hint(hint),
            (None, _) => problem,
        }
    }

    fn with_optional_advice(text: String, hint: Option<impl Into<String>>) -> Self {
        match hint {
            Some(hint) => Self::advised(text, ": ", hint),
            None => Self::new(text),
        }
    }

    /// Converts one link of a chain of causes, and keeps its code and hint if it has any.
    fn of_cause(cause: &(dyn Error + 'static)) -> Self {
        // An `io::Error` shows the error inside it, but does not name that as its source.
        if let Some(inner) = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Self::of_cause(inner)
        } else if let Some(error) = cause.downcast_ref::<Self>() {
            error.clone()
        } else if let Some(refusal) = cause.downcast_ref::<Refusal>() {
            refusal.clone().into()
        } else if let Some(Advised { text, hint }) = cause.downcast_ref() {
            Self::advised(text, ": ", hint)
        } else {
            let hint = cause.downcast_ref().and_then(IdentityError::hint);
            Self::with_optional_advice(cause.to_string(), hint)
        }
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.problem(), f)
    }
}

impl Error for CommandError {}

impl From<Problem> for CommandError {
    fn from(problem: Problem) -> Self {
        let Problem { code, subject, text, hint, separator, .. } = problem;
        let subject = (subject != ProblemSubject::Home).then(|| Box::new(subject));
        let separator = separator.and_then(|separator| separator.chars().next());
        Self { code, subject, text, hint, separator, exit: EXIT_FAILED, refusal: None, field: None }
    }
}

impl From<Refusal> for CommandError {
    fn from(refusal: Refusal) -> Self {
        let error = Self::from(refusal.problem());
        Self { refusal: Some(Box::new(refusal)), ..error }
    }
}

impl From<String> for CommandError {
    fn from(text: String) -> Self {
        Self::new(text)
    }
}

/// The text names all causes. The code and the hint are those of the root cause.
impl From<&anyhow::Error> for CommandError {
    fn from(error: &anyhow::Error) -> Self {
        error.chain().rev().skip(1).fold(Self::of_cause(error.root_cause()), Self::context)
    }
}

impl From<anyhow::Error> for CommandError {
    fn from(error: anyhow::Error) -> Self {
        Self::from(&error)
    }
}

impl From<BadName> for CommandError {
    fn from(error: BadName) -> Self {
        Self::advised(error.text(), ": ", BadName::HINT)
    }
}

impl From<MembershipError> for CommandError {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::Refused(problem) => Self::from(*problem),
            other => Self::new(other.to_string()),
        }
    }
}

/// Converts the errors of the crates below this one that have a method `hint`.
macro_rules! from_errors_with_hints {
    ($($error:ty),*) => {$(
        impl From<$error> for CommandError {
            fn from(error: $error) -> Self {
                Self::with_optional_advice(error.to_string(), error.hint())
            }
        }
    )*};
}

from_errors_with_hints!(IdentityError, InitError, JoinError, RecoverError, RescueError, TokenError);

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use thermidor_model::testing::serving_home;
    use thermidor_model::{Command, Outcome, Proposal};

    fn parts(error: &CommandError) -> (&str, Option<&str>) {
        (&error.text, error.hint.as_deref())
    }

    #[test]
    fn a_refusal_of_the_state_arrives_with_its_code() {
        let command = Command::SetStopped { service: "mial".parse().unwrap(), stopped: true };
        let outcome = serving_home(3, 1).apply(&Proposal { at_ms: 0, command });
        let sent = serde_json::to_string(&outcome).unwrap();
        let Outcome::Refused(refusal) = serde_json::from_str(&sent).unwrap() else { panic!("{sent}") };

        let sent = serde_json::to_value(CommandError::from(refusal).context("can't stop it")).unwrap();
        let given = serde_json::from_value::<CommandError>(sent).unwrap().problem();
        assert_eq!(given.code, ProblemCode::UnknownName);
        assert_eq!(given.subject, ProblemSubject::Service { name: "mial".into() });
        assert_eq!(given.command.as_deref(), Some("thermidor service ls"));
    }

    #[test]
    fn the_text_decides_neither_code_nor_hint() {
        let problem = CommandError::new("stale: it is the last member: choose another name").problem();
        assert_eq!((problem.code, problem.hint), (ProblemCode::Refused, None));
    }

    #[test]
    fn additions_keep_the_hint_apart() {
        let error = CommandError::advised("cave is off", ": ", "switch it on");
        assert_eq!(error.to_string(), "cave is off: switch it on");
        assert_eq!(parts(&error.clone().with_hint("wait")), ("cave is off: switch it on", Some("wait")));

        let error = error.context("mail can't move").nothing_changed();
        assert_eq!(
            parts(&error),
            ("mail can't move: cave is off; nothing was changed", Some("switch it on"))
        );
    }

    #[test]
    fn the_hint_of_a_cause_is_found() {
        let advised = Advised::new("it is a link", "give the real path");
        for cause in [
            anyhow::Error::new(advised.clone()),
            io::Error::other(advised).into(),
            CommandError::advised("it is a link", ": ", "give the real path").into(),
        ] {
            let error = CommandError::from(cause.context("can't read a").context("wiki"));
            assert_eq!(parts(&error), ("wiki: can't read a: it is a link", Some("give the real path")));
        }
    }

    #[test]
    fn an_error_of_release_0_2_0_is_read() {
        let problem = json!({
            "code": "refused", "subject": { "kind": "home" }, "severity": "error", "text": "cave is off",
            "hint": "switch it on", "separator": ": ",
        });
        let advised = json!({ "text": "cave is off: switch it on", "exit": 1, "problem": problem });
        assert_eq!(
            serde_json::from_value(advised).ok(),
            Some(CommandError::new("cave is off: switch it on"))
        );

        let hinted = json!({ "text": "no answer", "hint": "wait", "exit": 3 });
        assert_eq!(
            serde_json::from_value(hinted).ok(),
            Some(CommandError::no_quorum("no answer").with_hint("wait"))
        );
    }
}
