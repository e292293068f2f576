//! The variables to which home.yaml and the Compose files refer, and their values when the files were read.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The file beside home.yaml in which `thermidor home-yaml --to` keeps the variables that `apply` got from its shell.
pub const SHELL_FILE: &str = ".thermidor.env";

/// The key in [`UsedVariables`] for the variables of home.yaml itself.
pub const HOME_OWNER: &str = "";

/// The prefix that makes the path of a missing optional env file a key among the variables. It can't clash with a
/// variable, because no name has a space.
pub const MISSING_FILE_PREFIX: &str = "missing ";

/// The used variables, by the name of the app and then of the variable.
pub type UsedVariables = BTreeMap<String, BTreeMap<String, UsedVariable>>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UsedVariable {
    /// The variable is not set, and the file has a default.
    Defaulted,
    /// The variable is not set and has no default, so it is empty.
    Unset,
    Set(String),
}

/// Whether the name of a variable suggests a password or a key.
pub fn names_a_secret(name: &str) -> bool {
    name.to_ascii_uppercase().split(|c: char| !c.is_ascii_alphabetic()).any(|word| {
        ["PASS", "SECRET", "TOKEN", "SALT"].iter().any(|fragment| word.contains(fragment))
            || ["KEY", "PW", "PWD"].iter().any(|end| word.ends_with(end))
    })
}

/// Returns the names that follow `$` and `${` in a text.
fn names_in(text: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once('$') {
        rest = after.strip_prefix('$').unwrap_or(after);
        let from_name = after.strip_prefix('{').unwrap_or(after);
        let name = from_name.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next();
        names.extend(name.filter(|name| name.starts_with(|c: char| !c.is_ascii_digit())));
    }
    names
}

/// Collects the variables that are used while the files are read, app by app.
#[derive(Debug, Clone, Default)]
pub struct VariableLog {
    /// The variables of the app that is being read.
    current: BTreeMap<String, UsedVariable>,
    pub all: UsedVariables,
}

impl VariableLog {
    /// Records the variables in a text as it is written. `unset` are the variables without value or default.
    pub fn record(&mut self, text: &str, variables: &BTreeMap<String, String>, unset: &[String]) {
        self.record_set(text, variables);
        for name in names_in(text) {
            self.current.entry(name.to_owned()).or_insert(UsedVariable::Defaulted);
        }
        for name in unset {
            let used = self.current.entry(name.clone()).or_insert(UsedVariable::Unset);
            if *used == UsedVariable::Defaulted {
                *used = UsedVariable::Unset;
            }
        }
    }

    /// Records only the variables that are set, because in an env file the others may come from its own lines.
    pub fn record_set(&mut self, text: &str, variables: &BTreeMap<String, String>) {
        for (name, value) in names_in(text).into_iter().filter_map(|name| variables.get_key_value(name)) {
            if !matches!(self.current.get(name), Some(UsedVariable::Set(_))) {
                self.current.insert(name.clone(), UsedVariable::Set(value.clone()));
            }
        }
    }

    /// Records a variable that is passed on by its name alone. If it is not set, the image's own value counts.
    pub fn record_passed_on(&mut self, name: &str, variables: &BTreeMap<String, String>) {
        self.record(&format!("${name}"), variables, &[]);
    }

    /// Records an optional env file that is not there.
    pub fn record_missing_file(&mut self, path: &str) {
        self.current.insert(format!("{MISSING_FILE_PREFIX}{path}"), UsedVariable::Defaulted);
    }

    /// Assigns the variables that were recorded since the last call to `owner`.
    pub fn end(&mut self, owner: &str) {
        if !self.current.is_empty() {
            self.all.insert(owner.to_owned(), std::mem::take(&mut self.current));
        }
    }
}
