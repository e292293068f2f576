//! The firewall rules that were loaded last. Daemon and guard both keep them in force, so they share this record in
//! the run folder.

use super::firewall::NFT_TIMEOUT;
use super::rules::FirewallRules;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_host::durable_file::{read_if_there, remove_if_there, write_volatile};
use thermidor_host::slowness;

const RECORD_FILE: &str = "network-rules.json";
const LOCK_FILE: &str = "network-rules.lock";

const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WantedRules {
    /// The input of nft.
    pub text: String,
    /// See [`FirewallRules::confined`].
    pub confined: BTreeSet<String>,
}

impl WantedRules {
    pub fn of(rules: &FirewallRules) -> Self {
        Self { text: rules.text(), confined: rules.confined.clone() }
    }
}

/// The locked record. While one process has it, the other leaves the table alone, so neither replaces newer rules with
/// older ones.
pub(super) struct RulesRecord {
    path: PathBuf,
    _lock: Option<File>,
}

impl RulesRecord {
    pub fn exists(run_dir: &Path) -> bool {
        run_dir.join(RECORD_FILE).exists()
    }

    /// Locks the record. If the other process is frozen while it has the lock, this one goes on without the lock,
    /// because the rules matter more.
    pub async fn lock(run_dir: &Path) -> Self {
        let lock = match wait_for_lock(&run_dir.join(LOCK_FILE)).await {
            Ok(file) => Some(file),
            // Without a run folder there is no other process.
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            Err(e) => {
                tracing::warn!("can't lock the record of the firewall rules: {e}");
                None
            }
        };
        Self { path: run_dir.join(RECORD_FILE), _lock: lock }
    }

    /// The rules, and the table as nft listed it after loading them.
    pub fn read(&self) -> io::Result<Option<(WantedRules, Vec<Value>)>> {
        let Some(json) = read_if_there(&self.path)? else { return Ok(None) };
        Ok(Some(serde_json::from_slice(&json)?))
    }

    pub fn write(&self, rules: &WantedRules, table: &[Value]) -> io::Result<()> {
        write_volatile(&self.path, &serde_json::to_vec(&(rules, table))?)
    }

    pub fn remove(&self) -> io::Result<()> {
        remove_if_there(&self.path).map(drop)
    }
}

async fn wait_for_lock(path: &Path) -> io::Result<File> {
    let file = File::options().append(true).create(true).open(path)?;
    let deadline = Instant::now() + slowness::stretched(NFT_TIMEOUT);
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                tokio::time::sleep(LOCK_POLL_INTERVAL).await;
            }
            Err(e) => return Err(e.into()),
        }
    }
}
