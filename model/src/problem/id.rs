//! The identity of a problem, which stays the same while the problem lasts.

use super::{ProblemCode, ProblemSubject};
use serde::{Deserialize, Serialize};
use std::fmt;

/// It is written as `CODE` or `CODE/KIND/NAME`, such as `disk-full/radiator/cave`. An aspect follows after `#`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(from = "String", into = "String")]
#[schemars(inline)]
pub struct ProblemId {
    pub code: ProblemCode,
    pub subject: ProblemSubject,
    /// See [`Problem::aspect`](super::Problem::aspect).
    pub aspect: Option<String>,
}

impl ProblemId {
    pub fn new(code: ProblemCode, subject: impl Into<ProblemSubject>) -> Self {
        Self { code, subject: subject.into(), aspect: None }
    }
}

impl fmt::Display for ProblemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.code)?;
        match &self.subject {
            ProblemSubject::Home | ProblemSubject::Other => {}
            ProblemSubject::Radiator { name } => write!(f, "/radiator/{name}")?,
            ProblemSubject::Service { name } => write!(f, "/service/{name}")?,
            ProblemSubject::Volume { name } => write!(f, "/volume/{name}")?,
            ProblemSubject::Friend { name } => write!(f, "/friend/{name}")?,
            ProblemSubject::Secret { name } => write!(f, "/secret/{name}")?,
        }
        match &self.aspect {
            Some(aspect) => write!(f, "#{aspect}"),
            None => Ok(()),
        }
    }
}

impl From<ProblemId> for String {
    fn from(id: ProblemId) -> Self {
        id.to_string()
    }
}

impl From<String> for ProblemId {
    fn from(written: String) -> Self {
        let (code, subject) =
            written.split_once('/').filter(|(code, _)| !code.contains('#')).unwrap_or((&written, ""));
        // Only a secret's name may contain `#`, and its problems have no aspect.
        if let Some(name) = subject.strip_prefix("secret/") {
            return Self::new(code.to_owned().into(), ProblemSubject::Secret { name: name.to_owned() });
        }

        let (rest, aspect) = match written.split_once('#') {
            Some((rest, aspect)) => (rest, Some(aspect.to_owned())),
            None => (written.as_str(), None),
        };
        let mut parts = rest.splitn(3, '/').map(str::to_owned);
        let code = parts.next().unwrap_or_default().into();
        let subject = match (parts.next().as_deref(), parts.next()) {
            (Some("radiator"), Some(name)) => ProblemSubject::Radiator { name },
            (Some("service"), Some(name)) => ProblemSubject::Service { name },
            (Some("volume"), Some(name)) => ProblemSubject::Volume { name },
            (Some("friend"), Some(name)) => ProblemSubject::Friend { name },
            _ => ProblemSubject::Home,
        };
        Self { code, subject, aspect }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_as_it_was_written() {
        for (written, name, aspect) in [
            ("no-quorum", None, None),
            ("gateway#a/b", None, Some("a/b")),
            ("disk-full/radiator/cave", Some("cave"), None),
            ("heat/radiator/cave#a/b#c", Some("cave"), Some("a/b#c")),
            ("secret-missing/secret/mail/marie#2", Some("mail/marie#2"), None),
        ] {
            let id = ProblemId::from(written.to_owned());
            assert_eq!((id.subject.name(), id.aspect.as_deref()), (name, aspect), "{written}");
            assert!(!matches!(id.code, ProblemCode::Other(_)), "{written}");
            assert_eq!(id.to_string(), written);
        }
    }
}
