//! The configuration that the daemon writes for the vault: this home, its friends, and what was agreed with each. It
//! is one file that only root can read, and is replaced by a rename.

use crate::vault::{HomeKey, Terms, TransferLimits, Window};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_gateway::PassedTerms;
use thermidor_host::durable_file::{read_if_there, write_if_changed};
use thermidor_model::backup::UploadLimit;
use thermidor_model::gateway::Passage;
use thermidor_model::mail::holding::HoldOffer;
use thermidor_model::name::HomeName;
use thermidor_transport::{TransportKey, TransportKeyPair};
use zeroize::Zeroizing;

const FILE: &str = "vault.json";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct VaultConfig {
    /// Format of this record.
    pub version: u8,
    pub home: HomeName,
    pub generation: u64,
    /// The secret seed of the transport key, in base64.
    seed: String,
    /// The secret seed of the previous kit's key, as long as a friend expects that key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    seed_before: Option<String>,
    /// The homes that are lent space.
    pub friends: BTreeMap<HomeName, FriendConfig>,
    /// Homes whose data is to be deleted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub gone: BTreeSet<HomeName>,
    /// The offers for the friends whose mail this home has agreed to hold.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hold_offers: BTreeMap<HomeName, HoldOffer>,
    /// The homes for which this home is a gateway. Only those among `friends` count.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub passes: BTreeMap<HomeName, Passage>,
}

impl std::fmt::Debug for VaultConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("VaultConfig")
            .field("home", &self.home)
            .field("generation", &self.generation)
            .field("friends", &self.friends)
            .field("gone", &self.gone)
            .finish_non_exhaustive()
    }
}

/// A friend and its terms.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FriendConfig {
    /// The key of the friend's TLS certificate.
    pub transport: TransportKey,
    /// The key that the friend signs with.
    pub key: HomeKey,
    /// The generation that a person here has confirmed.
    pub generation: u64,
    pub quota: u64,
    /// How long a blob stays after its deletion was announced.
    pub keep_s: u64,
    /// Bytes per second that the vault accepts; `None` is unlimited.
    pub up: Option<u64>,
    /// Further limits like `up`, each for a span of the day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub up_by_hours: Vec<UploadLimit>,
    /// Bytes per second that the vault sends; `None` is unlimited.
    pub down: Option<u64>,
    /// When the friend may send, as start and end in minutes of the day. Without any window it may always send.
    pub windows: Vec<(u16, u16)>,
    /// What the friend calls this home, if not by the home's own name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calls_us: Option<HomeName>,
}

impl FriendConfig {
    pub(super) fn terms(&self) -> Terms {
        let windows = self.windows.iter().map(|&(from, to)| Window { from, to }).collect();
        Terms {
            key: Some(self.key),
            vault_name: self.calls_us.clone(),
            generation: self.generation,
            keep: Duration::from_secs(self.keep_s),
            hours: TransferLimits {
                up: self.up,
                up_by_hours: self.up_by_hours.clone(),
                down: self.down,
                windows,
            },
            ..Terms::new(self.quota)
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("can't read or write {0}")]
    Io(PathBuf, #[source] io::Error),
    #[error("{0} is not a valid configuration of a vault")]
    Unreadable(PathBuf, #[source] serde_json::Error),
    #[error("{0} has format {1}, which this program does not know: it is older than the daemon")]
    Version(PathBuf, u8),
}

impl VaultConfig {
    pub const VERSION: u8 = 1;

    pub fn new(
        home: HomeName,
        generation: u64,
        key: &TransportKeyPair,
        friends: BTreeMap<HomeName, FriendConfig>,
    ) -> Self {
        let seed = BASE64_STANDARD.encode(&key.seed()[..]);
        Self {
            version: Self::VERSION,
            home,
            generation,
            seed,
            seed_before: None,
            friends,
            gone: BTreeSet::new(),
            hold_offers: BTreeMap::new(),
            passes: BTreeMap::new(),
        }
    }

    /// Adds the previous kit's key. It is shown to every caller that does not ask for the new one.
    pub fn with_previous_key(mut self, key: &TransportKeyPair) -> Self {
        self.seed_before = Some(BASE64_STANDARD.encode(&key.seed()[..]));
        self
    }

    /// Adds the homes whose data is to be deleted.
    pub fn with_removed_homes(self, gone: BTreeSet<HomeName>) -> Self {
        Self { gone, ..self }
    }

    pub(super) fn passed_terms(&self) -> BTreeMap<HomeName, PassedTerms> {
        let terms = |(name, passage): (&HomeName, &Passage)| {
            let FriendConfig { transport: key, generation, .. } = *self.friends.get(name)?;
            Some((name.clone(), PassedTerms { key, generation, passage: passage.clone() }))
        };
        self.passes.iter().filter_map(terms).collect()
    }

    /// Whether a friend knows this home by `name`, and this home is not the gateway of another home of that name.
    pub(super) fn is_called(&self, name: &str) -> bool {
        self.friends.keys().any(|friend| self.name_at(friend).as_str() == name)
            && !self.passes.keys().any(|passed| passed.as_str() == name)
    }

    pub(super) fn friend_with(&self, key: TransportKey) -> Option<(&HomeName, &FriendConfig)> {
        self.friends.iter().find(|(_, friend)| friend.transport == key)
    }

    /// The name by which a friend knows this home.
    pub(super) fn name_at(&self, friend: &HomeName) -> &HomeName {
        self.friends.get(friend).and_then(|agreed| agreed.calls_us.as_ref()).unwrap_or(&self.home)
    }

    /// Returns this home's transport key, or `None` if the seed is invalid.
    pub fn transport(&self) -> Option<TransportKeyPair> {
        TransportKeyPair::from_base64(&self.seed)
    }

    /// Returns all keys that friends may expect, or `None` if a seed is invalid. The first key is shown to callers
    /// that name none.
    pub(super) fn transports(&self) -> Option<Vec<TransportKeyPair>> {
        self.seed_before.iter().chain([&self.seed]).map(|seed| TransportKeyPair::from_base64(seed)).collect()
    }

    /// Writes the file into a folder unless it is unchanged; returns whether it has changed.
    pub fn write(&self, folder: &Path) -> Result<bool, ConfigError> {
        let path = folder.join(FILE);
        let text = serde_json::to_vec(self).map_err(|e| ConfigError::Unreadable(path.clone(), e))?;
        write_if_changed(&path, &Zeroizing::new(text)).map_err(|e| ConfigError::Io(path, e))
    }
}

/// Notices changes of the configuration, by the hash of the last file that was read.
#[derive(Default)]
pub(super) struct ConfigWatcher(Option<blake3::Hash>);

impl ConfigWatcher {
    /// The configuration, if it has changed. An invalid one is reported once.
    pub(super) fn read_if_changed(&mut self, folder: &Path) -> Result<Option<VaultConfig>, ConfigError> {
        let path = folder.join(FILE);
        let text = read_if_there(&path).map_err(|e| ConfigError::Io(path.clone(), e))?;
        let Some(text) = text.map(Zeroizing::new) else { return Ok(None) };

        let hash = blake3::hash(&text);
        if self.0.replace(hash) == Some(hash) {
            return Ok(None);
        }

        let config: VaultConfig =
            serde_json::from_slice(&text).map_err(|e| ConfigError::Unreadable(path.clone(), e))?;
        match config.version {
            VaultConfig::VERSION => Ok(Some(config)),
            other => Err(ConfigError::Version(path, other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_friends_limits_by_hours_reach_its_terms() {
        let agreed = FriendConfig {
            transport: TransportKey([1; 32]),
            key: HomeKey([2; 32]),
            generation: 1,
            quota: 1,
            keep_s: 1,
            up: None,
            up_by_hours: vec![UploadLimit { hours: Some(Window { from: 60, to: 120 }), bytes_s: 7 }],
            down: None,
            windows: Vec::new(),
            calls_us: None,
        };
        assert_eq!([59, 60].map(|minute| agreed.terms().hours.up_at(minute)), [None, Some(7)]);
    }

    #[test]
    fn a_changed_config_is_read_once_and_readable_only_by_root() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let key = TransportKeyPair::from_seed(Zeroizing::new([7; 32])).unwrap();
        let mut config = VaultConfig::new(HomeName::new("alice").unwrap(), 1, &key, BTreeMap::new());
        let mut watcher = ConfigWatcher::default();

        assert_eq!(watcher.read_if_changed(dir.path()).unwrap(), None);
        assert!(config.write(dir.path()).unwrap());
        assert!(!config.write(dir.path()).unwrap());
        assert_eq!(watcher.read_if_changed(dir.path()).unwrap().as_ref(), Some(&config));
        assert_eq!(watcher.read_if_changed(dir.path()).unwrap(), None);
        assert_eq!(config.transport().unwrap().public(), key.public());
        let mode = fs::metadata(dir.path().join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        config.generation = 2;
        assert!(config.write(dir.path()).unwrap());
        assert_eq!(watcher.read_if_changed(dir.path()).unwrap().unwrap().generation, 2);

        let config = config.with_removed_homes([HomeName::new("bob").unwrap()].into());
        assert!(config.write(dir.path()).unwrap());
        assert_eq!(watcher.read_if_changed(dir.path()).unwrap(), Some(config.clone()));

        // An invalid file is reported once, and the previous configuration stays.
        fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(matches!(watcher.read_if_changed(dir.path()), Err(ConfigError::Unreadable(..))));
        assert_eq!(watcher.read_if_changed(dir.path()).unwrap(), None);
        assert!(!format!("{config:?}").contains(&config.seed[..]), "{config:?}");
    }
}
