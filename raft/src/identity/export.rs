//! The home's keys for the export that is stored with the backups, so that the home can be recovered when every disk is
//! lost. The caller must seal them.

use super::{HomeKey, Identity, IdentityError};
use std::collections::BTreeMap;
use thermidor_model::State;
use thermidor_model::state::Sealed;
use zeroize::Zeroizing;

/// The keys that a home's radiators have and its state does not contain. They have no Debug, so that they can't be
/// printed.
#[derive(Clone)]
pub struct ExportedKeys {
    /// The private key of the authority whose certificate is in the state, as PEM.
    pub authority_key_pem: Zeroizing<String>,
    /// All home keys, by their numbers: secrets may still be sealed under an earlier one.
    pub home_keys: BTreeMap<u64, Zeroizing<[u8; 32]>>,
}

impl ExportedKeys {
    /// Opens a secret of the exported state.
    pub fn open(&self, name: &str, sealed: &Sealed) -> Result<Zeroizing<Vec<u8>>, IdentityError> {
        self.key_of_number(sealed.key)?.open(name, sealed)
    }

    /// Seals a secret under the home key of that number.
    pub fn seal(&self, number: u64, name: &str, secret: &[u8]) -> Result<Sealed, IdentityError> {
        Ok(Sealed { key: number, ..self.key_of_number(number)?.seal(name, secret)? })
    }

    fn key_of_number(&self, number: u64) -> Result<HomeKey, IdentityError> {
        HomeKey::from_bytes(&self.home_keys.get(&number).ok_or(IdentityError::NotYet(number))?[..])
    }

    /// Checks that these are the keys of the home with this state, and that none is missing.
    pub(crate) fn check(&self, state: &State) -> Result<BTreeMap<u64, HomeKey>, IdentityError> {
        let keys: BTreeMap<u64, HomeKey> = self
            .home_keys
            .iter()
            .map(|(number, key)| Ok((*number, HomeKey::from_bytes(&key[..])?)))
            .collect::<Result<_, IdentityError>>()?;

        let sealing_keys = state.secrets.values().map(|sealed| sealed.key);
        for number in sealing_keys.chain([state.keys.number, state.keys.sealed_under]) {
            if !keys.contains_key(&number) {
                return Err(IdentityError::NotYet(number));
            }
        }

        let hash = keys.get(&state.keys.number).map(HomeKey::hash);
        if !state.keys.home_key_hash.is_empty() && hash.as_ref() != Some(&state.keys.home_key_hash) {
            return Err(IdentityError::Damaged("home.key", "it belongs to another home".into()));
        }
        super::Authority::load(&state.authority_pem, &self.authority_key_pem)?;
        Ok(keys)
    }
}

impl Identity {
    /// Returns the home's keys, for an export with this state. Fails on a witness, which has no keys, and on a radiator
    /// that does not have the current ones yet.
    pub fn export_keys(&self, state: &State) -> Result<ExportedKeys, IdentityError> {
        let authority = self.authority()?;
        let key = |(number, key): (&u64, &HomeKey)| (*number, Zeroizing::new(*key.as_bytes()));
        let exported = ExportedKeys {
            authority_key_pem: Zeroizing::new(authority.key_pem().to_owned()),
            home_keys: self.home_keys.iter().map(key).collect(),
        };

        if self.own.keys != state.keys.number {
            return Err(IdentityError::NotYet(state.keys.number));
        }
        exported.check(state)?;
        Ok(exported)
    }
}
