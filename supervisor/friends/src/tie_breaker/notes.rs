//! What a radiator remembers of the tie-breaker across a restart, in the data folder.

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use thermidor_host::durable_file::{read_if_there, remove_if_there, write_atomic};
use thermidor_host::paths::Paths;
use thermidor_host::threads::blocking;
use thermidor_model::tie_breaker::Round;

const FILE: &str = "tie-breaker.json";

/// This radiator's last round, until its files are deleted at the place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundNote {
    pub round: Round,
    pub is_won: bool,
    /// Those of the round's place. The home's own DNS app does not run before somebody has won.
    pub addresses: Vec<IpAddr>,
}

pub fn read(paths: &Paths) -> Result<Option<RoundNote>> {
    let path = paths.data.join(FILE);
    let read = || anyhow::Ok(read_if_there(&path)?.map(|text| serde_json::from_slice(&text)).transpose()?);
    read().with_context(|| format!("can't read {}", path.display()))
}

pub async fn write(paths: &Paths, note: Option<&RoundNote>) -> Result<()> {
    let path = paths.data.join(FILE);
    let bytes = note.map(serde_json::to_vec).transpose()?;
    let written = blocking(move || match bytes {
        Some(bytes) => write_atomic(&path, &bytes),
        None => remove_if_there(&path).map(drop),
    });
    written.await.with_context(|| format!("can't write {FILE}"))
}
