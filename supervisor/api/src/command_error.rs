//! Why a command has failed, as the daemon sends it and the command line prints it.

use serde::{Deserialize, Serialize};
use thermidor_model::sentences::refusal;
use thermidor_model::{Problem, ProblemCode, Refusal};

const EXIT_FAILED: u8 = 1;
const EXIT_USAGE: u8 = 2;
const EXIT_NO_QUORUM: u8 = 3;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct CommandError {
    /// What happened, to what. It may end with advice.
    pub text: String,
    /// What to do next, with the command to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// 1 refused or failed, 2 wrong usage, 3 no quorum.
    pub exit: u8,
    /// The problem of which `text` is the sentence, if it began as one. Ask [`Self::problem`].
    #[serde(default, rename = "problem", skip_serializing_if = "Option::is_none")]
    pub origin: Option<Box<Problem>>,
    /// The home's refusal, if it is one. The page has its own words for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Box<Refusal>>,
}

impl CommandError {
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), hint: None, exit: EXIT_FAILED, origin: None, refusal: None }
    }

    /// An error whose sentence ends with what to do next.
    pub fn advised(text: impl Into<String>, separator: &str, hint: impl Into<String>) -> Self {
        Problem::new(ProblemCode::Refused, text).advise(separator, hint).into()
    }

    pub fn no_quorum(text: impl Into<String>) -> Self {
        Self { exit: EXIT_NO_QUORUM, ..Self::new(text) }
    }

    pub fn is_no_quorum(&self) -> bool {
        self.exit == EXIT_NO_QUORUM
    }

    /// Adds what to do next.
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// The error as a problem, also if it has come as one string.
    pub fn problem(&self) -> Problem {
        // A caller may have added to the text.
        let origin = self.origin.as_deref().filter(|origin| origin.to_string() == self.text);
        let mut problem = origin.cloned().unwrap_or_else(|| refusal::problem(&self.text));
        match self.exit {
            EXIT_USAGE => problem.code = ProblemCode::Usage,
            EXIT_NO_QUORUM => problem.code = ProblemCode::NoQuorum,
            _ => {}
        }
        match &self.hint {
            Some(hint) => Problem { text: self.text.clone(), ..problem }.with_hint(hint),
            None => problem,
        }
    }
}

impl From<Problem> for CommandError {
    fn from(problem: Problem) -> Self {
        let hint = problem.hint.clone().filter(|_| problem.separator.is_none());
        Self {
            text: problem.to_string(),
            hint,
            exit: EXIT_FAILED,
            origin: Some(Box::new(problem)),
            refusal: None,
        }
    }
}

impl From<Refusal> for CommandError {
    fn from(refusal: Refusal) -> Self {
        Self { refusal: Some(Box::new(refusal.clone())), ..Self::from(refusal.problem()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::serving_home;
    use thermidor_model::{Command, Outcome, ProblemSubject, Proposal};

    #[test]
    fn a_refusal_of_the_state_arrives_with_its_code() {
        let command = Command::SetStopped { service: "mial".parse().unwrap(), stopped: true };
        let outcome = serving_home(3, 1).apply(&Proposal { at_ms: 0, command });
        let sent = serde_json::to_string(&outcome).unwrap();
        let Outcome::Refused(refusal) = serde_json::from_str(&sent).unwrap() else { panic!("{sent}") };
        let sent = serde_json::to_value(CommandError::from(refusal)).unwrap();
        let given = serde_json::from_value::<CommandError>(sent).unwrap().problem();
        assert_eq!(given.code, ProblemCode::UnknownName);
        assert_eq!(given.subject, ProblemSubject::Service { name: "mial".into() });
        assert_eq!(given.command.as_deref(), Some("thermidor service ls"));
    }
}
