//! A list of changes, and how it is printed.

use serde::{Deserialize, Serialize};
use std::fmt;
use thermidor_model::Refusal;
use thermidor_model::spec::masks::with_bare_urls;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Added,
    Removed,
    Changed,
}

/// One line of a [`Difference`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub kind: Kind,
    /// The path in the YAML, such as `volumes.mail.size`.
    pub what: String,
    /// The old value, which is empty if the key is new.
    pub from: String,
    /// The new value, which is empty if the key is removed.
    pub to: String,
    /// The effect on the home, if that is not obvious.
    pub consequence: String,
    /// Whether something is lost, although nothing is removed from the file.
    pub loses: bool,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.kind {
            Kind::Added => '+',
            Kind::Removed => '-',
            Kind::Changed => '~',
        };
        write!(f, "{sign} {}", self.what)?;

        match (self.from.as_str(), self.to.as_str()) {
            ("", "") => {}
            ("", to) => write!(f, ": {to}")?,
            (from, "") => write!(f, ": {from}")?,
            (from, to) => write!(f, ": {from} -> {to}")?,
        }
        if !self.consequence.is_empty() {
            write!(f, "  ({})", self.consequence)?;
        }
        Ok(())
    }
}

/// What applying a declaration would change. `Display` prints the changes, without the refusals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The changes, in the order of the YAML's sections.
    pub changes: Vec<Change>,
    /// The reasons why the declaration can't be applied. It can be if there are none.
    pub refusals: Vec<String>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return writeln!(f, "nothing changes");
        }
        for change in &self.changes {
            writeln!(f, "{change}")?;
        }
        Ok(())
    }
}

impl Difference {
    /// Lists what the home itself would refuse.
    pub(super) fn refuse(&mut self, refusals: impl IntoIterator<Item = impl Into<Refusal>>) {
        self.refusals.extend(refusals.into_iter().map(|refusal| refusal.into().to_string()));
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.refusals.is_empty()
    }

    /// Whether something is removed or lost, or an override would be cleared.
    pub fn removes_or_loses(&self) -> bool {
        self.changes.iter().any(|c| c.kind == Kind::Removed || c.loses)
    }

    pub(super) fn add(
        &mut self,
        what: impl Into<String>,
        to: impl Into<String>,
        consequence: impl Into<String>,
    ) {
        self.push(Kind::Added, what, String::new(), to, consequence);
    }

    pub(super) fn remove(
        &mut self,
        what: impl Into<String>,
        from: impl Into<String>,
        consequence: impl Into<String>,
    ) {
        self.push(Kind::Removed, what, from, String::new(), consequence);
    }

    pub(super) fn push(
        &mut self,
        kind: Kind,
        what: impl Into<String>,
        from: impl Into<String>,
        to: impl Into<String>,
        consequence: impl Into<String>,
    ) {
        let what = what.into();
        let consequence = consequence.into();
        // The URL of a sensor or a plug may have a password.
        let from = with_bare_urls(&from.into());
        let to = with_bare_urls(&to.into());
        self.changes.push(Change { kind, what, from, to, consequence, loses: false });
    }

    /// Adds the change of a value by which something is lost.
    pub(super) fn push_loss(
        &mut self,
        what: impl Into<String>,
        from: impl Into<String>,
        to: impl Into<String>,
        consequence: impl Into<String>,
    ) {
        self.push(Kind::Changed, what, from, to, consequence);
        if let Some(change) = self.changes.last_mut() {
            change.loses = true;
        }
    }

    /// Compares one field, and adds a change if it differs.
    pub(super) fn compare_field(&mut self, what: String, from: String, to: String, consequence: &str) {
        if from == to {
            return;
        }

        let kind = match (from.is_empty(), to.is_empty()) {
            (true, _) => Kind::Added,
            (_, true) => Kind::Removed,
            _ => Kind::Changed,
        };
        self.push(kind, what, from, to, consequence);
    }
}
