//! An error that says what to do next, for the inside of an `anyhow::Error` or an `io::Error`.

use std::error::Error;
use std::fmt;

/// An error with a hint. A log shows both as one sentence. A command finds this error among the causes of its own, and
/// prints the hint separately.
///
/// ```text
/// bail!(Advised::new(format!("{name} is a link"), "give the real path"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advised {
    /// What happened, to what.
    pub text: String,
    /// What to do next, beginning in lower case.
    pub hint: String,
}

impl Advised {
    pub fn new(text: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { text: text.into(), hint: hint.into() }
    }
}

impl fmt::Display for Advised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.text, self.hint)
    }
}

impl Error for Advised {}
