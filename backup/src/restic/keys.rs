//! The keys of a repository. Each contains the master key, encrypted with another password. A key for the new password
//! is added before the password changes. Keys are not removed here, since the vault deletes only what is on a signed
//! list.

use super::error::ResticError;
use super::process;
use super::process::{LineUse, ResticCommand};
use super::proxy::ResticProxy;
use super::repository::{Repository, Secret};
use super::{NO_LOCK, Restic};
use crate::vault::BlobName;
use serde::Deserialize;
use std::ffi::OsString;

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct RepositoryKey {
    /// The start of the key's name, at least eight digits.
    pub id: String,
    /// Whether this is the key that has opened the repository.
    pub current: bool,
}

impl RepositoryKey {
    pub fn has_name(&self, name: &BlobName) -> bool {
        self.id.len() >= 8 && name.to_string().starts_with(&self.id)
    }
}

impl Restic {
    /// Lists all keys. Exactly one of them is current.
    pub async fn keys(&self, repository: &Repository) -> Result<Vec<RepositoryKey>, ResticError> {
        let printed = self.output(repository, &["key", "list", "--json", NO_LOCK]).await?;
        let keys: Vec<RepositoryKey> =
            serde_json::from_str(&printed).map_err(|e| ResticError::Unreadable(e.to_string()))?;
        match keys.iter().filter(|key| key.current).count() {
            1 => Ok(keys),
            count => Err(ResticError::Unreadable(format!("{count} keys are marked as current"))),
        }
    }

    /// Adds a key for another password. restic reads the password from a pipe, so that it is in no command line and no
    /// file.
    pub async fn add_key(&self, repository: &Repository, password: &Secret) -> Result<(), ResticError> {
        let proxy = ResticProxy::rewriting_keys(repository, password).await?;
        let repository = &proxy.repository;

        self.trim().await?;
        let _in_use = self.cache.read().await;
        let settings = &self.settings;
        let timeouts = self.timeouts_for(repository);
        let arguments = ["key", "add", "--new-password-file=/dev/stdin"].map(OsString::from).to_vec();
        let command = ResticCommand { settings, arguments, dir: None, timeouts, input: Some(password) };
        process::run(command, repository, |_| LineUse::Kept).await?.into_output(repository).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_identified_by_the_start_of_its_name() {
        let name = BlobName::of(b"a key");
        let key = |id: &str| RepositoryKey { id: id.into(), current: false };
        assert!(key(&name.short()).has_name(&name) && key(&name.to_string()).has_name(&name));
        assert!(!key(&BlobName::of(b"another").short()).has_name(&name));
        assert!(!key("").has_name(&name) && !key(&name.short()[..7]).has_name(&name));
    }
}
