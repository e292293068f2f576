//! The secrets that come and go with a declaration: its sealed values and its source files.

use super::{Applied, invalid, stale};
use crate::Feature;
use crate::spec::is_declarations_secret;
use crate::state::{Sealed, State};
use std::collections::BTreeMap;

impl State {
    /// Whether new declarations are sealed, and come with their source files.
    pub fn seals_declarations(&self) -> bool {
        self.has(Feature::Safeguards)
    }

    /// Runs `declare`, and if that succeeds replaces the secrets of the former declaration.
    pub(super) fn with_declared_secrets(
        &mut self,
        sealed: &BTreeMap<String, Sealed>,
        declare: impl FnOnce(&mut Self) -> Applied,
    ) -> Applied {
        if !self.seals_declarations() {
            return declare(self);
        }
        if !sealed.keys().all(|name| is_declarations_secret(name)) {
            return invalid("a declaration can't set other secrets than its own");
        }
        if sealed.values().any(|sealed| sealed.key != self.keys.sealed_under) {
            return stale("the home key has been changed meanwhile: run the command again");
        }
        let outcome = declare(self)?;
        self.secrets.retain(|name, _| !is_declarations_secret(name));
        self.secrets.extend(sealed.clone());
        Ok(outcome)
    }
}
