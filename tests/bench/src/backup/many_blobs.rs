//! The vault's memory with a large repository.

use super::files;
use super::targets::TripFolders;
use crate::vault;
use crate::vault::Vault;
use anyhow::{Context, Result};
use std::path::Path;
use thermidor_backup::vault::BlobName;

/// Returns the peak memory in MiB of a vault that starts with `packs` packs, takes two backup jobs and serves a
/// restore. Each job lists all packs and sends a head that names them; the second job fetches the first one's head.
pub fn vault_memory(place: &Path, packs: u64) -> Result<f64> {
    let source = place.join("source");
    files::write_small(&source, 10)?;
    let folders = TripFolders { source: &source, place };
    let empty = folders.new_vault()?;
    drop(empty);

    // Real packs would take terabytes, and only their number matters.
    let data = folders.repository_in_vault().join("data");
    for content in (0..packs).map(u64::to_le_bytes) {
        let name = BlobName::of(&content).to_string();
        std::fs::write(data.join(&name[..2]).join(&name), content).context("write a pack")?;
    }

    let full = Vault::start(&folders.vault_root())?;
    for step in ["backup", "backup", "restore"] {
        folders.home_step(step, full.at)?;
    }
    vault::peak_mib(full.process.id())
}
