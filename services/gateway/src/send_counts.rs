//! How many connections to mail servers each home has asked for today (UTC). The file outlasts a restart of the vault.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::{read_if_there, write_volatile};
use thermidor_model::name::{HomeName, UnixMs};

const FILE: &str = "sent-mail.json";
const DAY_MS: u64 = 24 * 3600 * 1000;

#[derive(Default, Serialize, Deserialize)]
struct Day {
    number: u64,
    counts: BTreeMap<HomeName, u32>,
}

/// Today's counts and their file. The methods block on the disk.
pub(super) struct SendCounts {
    path: PathBuf,
    today: Day,
}

impl SendCounts {
    /// Loads the counts. A file that a power cut has damaged is ignored: that costs one day's counts, and must not
    /// stop the vault.
    pub fn load(folder: &Path) -> Self {
        let path = folder.join(FILE);
        let read =
            || io::Result::Ok(read_if_there(&path)?.map(|text| serde_json::from_slice(&text)).transpose()?);
        let today =
            read().inspect_err(|error| tracing::warn!(%error, "can't read today's count of sent mail"));
        Self { today: today.ok().flatten().unwrap_or_default(), path }
    }

    /// Counts one more connection, unless the home has reached its limit.
    pub fn admit(&mut self, home: &HomeName, limit: u32, now_ms: UnixMs) -> bool {
        if self.today.number != now_ms / DAY_MS {
            self.today = Day { number: now_ms / DAY_MS, counts: BTreeMap::new() };
        }

        let count = self.today.counts.entry(home.clone()).or_default();
        if *count >= limit {
            return false;
        }
        *count += 1;

        let text = serde_json::to_vec(&self.today).map_err(io::Error::from);
        if let Err(error) = text.and_then(|text| write_volatile(&self.path, &text)) {
            tracing::warn!(%error, "can't save today's count of sent mail: a restart would forget it");
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_for_one_home_and_one_day_and_outlasts_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let maison = "maison".parse().unwrap();
        let alpes = "alpes".parse().unwrap();
        let admit = |home, now_ms| SendCounts::load(dir.path()).admit(home, 2, now_ms);
        assert_eq!([1, 2, DAY_MS - 1].map(|now_ms| admit(&maison, now_ms)), [true, true, false]);
        assert!(admit(&alpes, 3) && admit(&maison, DAY_MS));

        std::fs::write(dir.path().join(FILE), "").unwrap();
        assert!(admit(&maison, DAY_MS));
    }
}
