//! The secrets that come and go with a declaration: its sealed values and its source files.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::refusal::DeclarationRefusal;
use crate::spec::{VALUES_SECRET, is_declarations_secret};
use crate::state::{Declared, Sealed, State};
use std::collections::BTreeMap;

impl State {
    /// Returns the names of all secrets except those of the declaration.
    pub fn secret_names(&self) -> impl Iterator<Item = &String> {
        self.secrets.keys().filter(|name| !is_declarations_secret(name))
    }

    /// Runs `declare`, and if that succeeds replaces the secrets of the former declaration.
    pub(super) fn with_declared_secrets(
        &mut self,
        sealed: &BTreeMap<String, Sealed>,
        declare: impl FnOnce(&mut Self) -> Applied,
    ) -> Applied {
        if !sealed.keys().all(|name| is_declarations_secret(name)) {
            return refuse(DeclarationRefusal::ForeignSecret);
        }
        if sealed.values().any(|sealed| sealed.key != self.keys.sealed_under) {
            return refuse(DeclarationRefusal::HomeKeyChanged);
        }

        let outcome = declare(self)?;
        self.secrets.retain(|name, _| !is_declarations_secret(name));
        self.secrets.extend(sealed.clone());
        Ok(outcome)
    }

    /// Replaces the declaration by its sealed form. It means the same afterwards, so it keeps its revision.
    pub(super) fn seal_declaration(&mut self, sealed: &Declared, values: &Sealed) -> Applied {
        if self.declared.as_ref().is_none_or(|stored| stored.revision != sealed.revision || stored == sealed)
        {
            return refuse(DeclarationRefusal::SealedMeanwhile);
        }
        if values.key != self.keys.sealed_under {
            return refuse(DeclarationRefusal::HomeKeyChanged);
        }

        self.declared = Some(sealed.clone());
        self.secrets.insert(VALUES_SECRET.to_owned(), values.clone());
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::SOURCES_SECRET;
    use crate::testing::{declare, home_spec, joined};
    use crate::{Command, Proposal};

    fn is_done(state: &mut State, command: Command) -> bool {
        state.apply(&Proposal { at_ms: 0, command }) == Outcome::Done
    }

    fn declaration(state: &State, names: &[&str], key: u64) -> Command {
        let mut command = declare(state, home_spec(1));
        let Command::Declare { sealed, .. } = &mut command else { unreachable!() };
        *sealed =
            names.iter().map(|n| (n.to_string(), Sealed { nonce: [0; 12], bytes: vec![1], key })).collect();
        command
    }

    #[test]
    fn sealing_never_undoes_a_later_declaration() {
        let mut state = joined(1);
        let first = declaration(&state, &[], 0);
        assert!(is_done(&mut state, first));
        let declared = Box::new(Declared { text: "sealed".into(), ..state.declared.clone().unwrap() });
        let seal = |key| Command::SealDeclaration {
            declared: declared.clone(),
            values: Sealed { nonce: [0; 12], bytes: vec![1], key },
        };
        assert!(!is_done(&mut state, seal(1)));
        assert!(is_done(&mut state, seal(0)) && state.declared.as_ref() == Some(&*declared));

        let second = declaration(&state, &[], 0);
        assert!(is_done(&mut state, second));
        assert!(!is_done(&mut state, seal(0)));
    }

    #[test]
    fn these_secrets_change_with_the_declaration_and_in_no_other_way() {
        let mut state = joined(1);
        let first = declaration(&state, &[VALUES_SECRET, SOURCES_SECRET], 0);
        let late = declaration(&state, &[VALUES_SECRET, SOURCES_SECRET], 0);
        assert!(is_done(&mut state, first));
        assert_eq!(Vec::from_iter(state.secrets.keys()), [SOURCES_SECRET, VALUES_SECRET]);

        let before = state.clone();
        let refused = [
            late,
            declaration(&state, &[VALUES_SECRET], 1),
            declaration(&state, &["mail/marie"], 0),
            Command::SetSecret { name: VALUES_SECRET.into(), sealed: None },
        ];
        for command in refused {
            assert!(!is_done(&mut state, command) && state == before);
        }

        let without_sources = declaration(&state, &[VALUES_SECRET], 0);
        assert!(is_done(&mut state, without_sources));
        assert_eq!(Vec::from_iter(state.secrets.keys()), [VALUES_SECRET]);
    }
}
