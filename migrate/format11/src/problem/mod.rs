//! What is wrong, or why a command was refused, as a value. Programs look at its code and subject, never at its text.

mod code;

pub use code::{ProblemCode, Severity};

use crate::name::{HomeName, RadiatorName, ServiceName, UnixMs, VolumeName};
use serde::{Deserialize, Serialize};
use std::fmt;

/// It is displayed as the one sentence that `warnings`, `troubles` and older versions have of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub code: ProblemCode,
    pub subject: ProblemSubject,
    pub severity: Severity,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    pub text: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub separator: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meaning: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<UnixMs>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub affects: Vec<ProblemSubject>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    #[serde(other)]
    Other,
}

impl Problem {
    /// A problem of the whole home, without a hint.
    pub fn new(code: ProblemCode, text: impl Into<String>) -> Self {
        let (subject, severity) = (ProblemSubject::Home, code.severity());
        Self {
            code,
            subject,
            severity,
            text: text.into(),
            hint: None,
            command: None,
            separator: None,
            meaning: None,
            since_ms: None,
            title: None,
            affects: Vec::new(),
            cause: None,
        }
    }

    pub fn about(self, subject: impl Into<ProblemSubject>) -> Self {
        Self { subject: subject.into(), ..self }
    }

    /// Adds what to do, which is shown apart from the text. The hint marks its command with backticks.
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        let hint = hint.into();
        let command = marked_command(&hint).filter(|command| !is_drastic(command)).map(str::to_owned);
        Self { hint: Some(hint), command, separator: None, ..self }
    }

    /// The same for a hint that also ends the sentence, after `": "`, `"; "` or `". "`.
    pub fn advise(self, separator: &str, hint: impl Into<String>) -> Self {
        let mut hint = hint.into();
        hint.get_mut(..1).into_iter().for_each(str::make_ascii_lowercase);
        Self { separator: Some(separator.to_owned()), ..self.with_hint(hint) }
    }

    /// For a hint whose command must not be run without reading it.
    pub fn without_command(self) -> Self {
        Self { command: None, ..self }
    }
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

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        let (Some(separator), Some(mut hint)) = (&self.separator, self.hint.clone()) else { return Ok(()) };
        hint.get_mut(..1)
            .filter(|_| separator.starts_with('.'))
            .into_iter()
            .for_each(str::make_ascii_uppercase);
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
