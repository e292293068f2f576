//! Why an app can't be taken from a store.

use std::io;
use std::path::PathBuf;
use thermidor_api::CommandError;
use thermidor_model::ProblemCode;
use thermidor_yaml::{SpecErrors, VariableError};

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("can't read the store {store}: {reason}")]
    Unreadable { store: String, reason: io::Error },
    #[error("the entry's {file} can't be read: {reason}")]
    Malformed { file: String, reason: String },
    #[error("the entry is refused, because {0}")]
    Refused(String),
    #[error(
        "the entry is refused, because its site relies on a login or filter in Traefik's labels, which the home's web server lacks"
    )]
    LoginInLabels,
    #[error("the entry is refused, because the home still has the data of another app named {0}")]
    NameHasData(String),
    #[error("the entry's Compose file has errors:\n{0}")]
    Compose(#[from] SpecErrors),
    #[error("in the entry's Compose file, {0}")]
    Variable(#[from] VariableError),
    #[error("{variable} ({label}) {rule}")]
    Answer { variable: String, label: String, rule: String },
    #[error("the entry has no question {given}; it has {}", if known.is_empty() { "none".to_owned() } else { known.join(", ") })]
    UnknownQuestion { given: String, known: Vec<String> },
    #[error("can't create {}: {reason}", path.display())]
    Unwritable { path: PathBuf, reason: io::Error },
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> Self {
        let lines: Vec<String> = error.to_string().lines().map(printable).collect();
        let refused = Self::new(lines.join("\n")).nothing_changed();
        match error {
            StoreError::Unreadable { .. } => refused.with_hint(
                "`stores:` in home.yaml and `--store` take a folder, a GitHub repository, or the URL of a .tar.gz archive",
            ),
            StoreError::LoginInLabels => refused.with_hint("`thermidor add` with `--web none` publishes only its port"),
StoreError::NameHasData(_) => Self { code: ProblemCode::NameTaken, ..refused.with_hint("choose another name") },
StoreError::Answer { .. } | StoreError::UnknownQuestion { .. } => Self { exit: 2, ..refused },
            _ => refused,
        }
    }
}

/// The most characters of a store's text that are shown.
const SHOWN_MAX: usize = 400;

/// Returns a store's text on one line, without the characters that would control a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(SHOWN_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
