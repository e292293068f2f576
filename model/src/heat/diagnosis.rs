//! What is wrong with a sensor, a broker or a meter, and how to remedy it.

use crate::problem::{Problem, ProblemCode};
use std::fmt;

/// An error with an optional remedy. It is displayed as `text: hint`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnosis {
    pub text: String,
    /// What to do, beginning in lower case.
    pub hint: Option<String>,
}

impl Diagnosis {
    pub fn new(text: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { text: text.into(), hint: Some(hint.into()) }
    }

    /// Puts `context` and a colon before the text.
    pub fn context(self, context: impl fmt::Display) -> Self {
        Self { text: format!("{context}: {}", self.text), ..self }
    }

    pub fn problem(&self, code: ProblemCode) -> Problem {
        let problem = Problem::new(code, &self.text);
        match &self.hint {
            Some(hint) => problem.advise(": ", hint),
            None => problem,
        }
    }
}

impl From<String> for Diagnosis {
    fn from(text: String) -> Self {
        Self { text, hint: None }
    }
}

impl From<&str> for Diagnosis {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.hint {
            Some(hint) => write!(f, "{}: {hint}", self.text),
            None => f.write_str(&self.text),
        }
    }
}
