//! The variables to which home.yaml and the Compose files refer, and what they had when the files were read.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The file beside home.yaml in which `thermidor home-yaml --to` keeps the variables that `apply` got from its shell.
pub const SHELL_FILE: &str = ".thermidor.env";

/// The key in [`UsedVariables`] of those of home.yaml itself.
pub const OF_HOME: &str = "";

/// Before the path of an optional env file that is missing, as a key among the variables. No name has a space.
pub const MISSING_FILE: &str = "missing ";

/// By the name of the app, then of the variable.
pub type UsedVariables = BTreeMap<String, BTreeMap<String, UsedVariable>>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UsedVariable {
    /// It is not set, and the file has a default.
    Defaulted,
    /// It is not set, so it is empty.
    Unset,
    Set(String),
}

/// Whether the name of a variable suggests a password or a key.
pub fn names_a_secret(name: &str) -> bool {
    name.to_ascii_uppercase().split(|c: char| !c.is_ascii_alphabetic()).any(|word| {
        ["PASS", "SECRET", "TOKEN", "SALT"].iter().any(|piece| word.contains(piece))
            || ["KEY", "PW", "PWD"].iter().any(|end| word.ends_with(end))
    })
}

/// The names after `$` and `${`.
fn names_in(text: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once('$') {
        rest = after.strip_prefix('$').unwrap_or(after);
        let begun = after.strip_prefix('{').unwrap_or(after);
        let name = begun.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next();
        names.extend(name.filter(|name| name.starts_with(|c: char| !c.is_ascii_digit())));
    }
    names
}

#[derive(Debug, Clone, Default)]
pub struct VariableLog {
    /// Those of the app that is being read.
    open: BTreeMap<String, UsedVariable>,
    pub all: UsedVariables,
}

impl VariableLog {
    /// Notes the variables in a text as it is written. `unset` are those without value or default.
    pub fn note(&mut self, text: &str, variables: &BTreeMap<String, String>, unset: &[String]) {
        self.note_set(text, variables);
        for name in names_in(text) {
            self.open.entry(name.to_owned()).or_insert(UsedVariable::Defaulted);
        }
        for name in unset {
            let used = self.open.entry(name.clone()).or_insert(UsedVariable::Unset);
            if *used == UsedVariable::Defaulted {
                *used = UsedVariable::Unset;
            }
        }
    }

    /// Notes only those that are set: in an env file the others may come from its own lines.
    pub fn note_set(&mut self, text: &str, variables: &BTreeMap<String, String>) {
        for (name, value) in names_in(text).into_iter().filter_map(|name| variables.get_key_value(name)) {
            if !matches!(self.open.get(name), Some(UsedVariable::Set(_))) {
                self.open.insert(name.clone(), UsedVariable::Set(value.clone()));
            }
        }
    }

    /// Notes a variable that is passed on by its name alone. If it is not set, the image's own value counts.
    pub fn note_passed_on(&mut self, name: &str, variables: &BTreeMap<String, String>) {
        self.note(&format!("${name}"), variables, &[]);
    }

    /// Notes an optional env file that is not there.
    pub fn note_missing_file(&mut self, path: &str) {
        self.open.insert(format!("{MISSING_FILE}{path}"), UsedVariable::Defaulted);
    }

    /// Those that were noted since the last call are this app's.
    pub fn end(&mut self, owner: &str) {
        if !self.open.is_empty() {
            self.all.insert(owner.to_owned(), std::mem::take(&mut self.open));
        }
    }
}
