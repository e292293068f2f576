//! What the regulator has learned of its room or tank, in a file of the data folder. Nothing waits for the disk while
//! the daemon runs.

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_host::durable_file;
use thermidor_model::RadiatorName;
use thermidor_model::spec::Heats;
use thermidor_regulator::Memory;
use tokio::task::JoinHandle;

const FILE: &str = "heating.json";
const VERSION: u32 = 1;

/// The least time between two writes, unless the memory is urgent: memory cards wear out.
const WRITE_INTERVAL: Duration = Duration::from_secs(6 * 3600);

/// The delay after a write that has failed.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// How long a damaged file is reported.
const DAMAGE_REPORT_DURATION: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct StoredMemory {
    version: u32,
    /// The memory is valid only for the same radiator and the same kind of room or tank.
    radiator: RadiatorName,
    heats: Heats,
    memory: Memory,
}

impl StoredMemory {
    fn read(path: &Path) -> anyhow::Result<Option<Self>> {
        let Some(bytes) = durable_file::read_if_there(path)? else { return Ok(None) };
        let stored: Self = serde_json::from_slice(&bytes).context("it is damaged")?;
        anyhow::ensure!(stored.version <= VERSION, "a newer version has written it");
        Ok(Some(stored))
    }

    fn write(self, path: &Path) -> io::Result<Self> {
        durable_file::write_atomic(path, &serde_json::to_vec(&self)?)?;
        Ok(self)
    }
}

/// The file of the regulator's memory. The latest memory is written when this is dropped.
pub struct MemoryFile {
    path: PathBuf,
    written: Option<StoredMemory>,
    latest: Option<StoredMemory>,
    writing: Option<JoinHandle<io::Result<StoredMemory>>>,
    write_at: Instant,
    opened: Instant,
    /// Why the file could not be read, and why the last write has failed.
    damage: Option<String>,
    failure: Option<String>,
}

impl MemoryFile {
    pub fn open(data: &Path) -> Self {
        let path = data.join(FILE);
        let now = Instant::now();
        let read = StoredMemory::read(&path);
        let damage = read.as_ref().err().map(|e| {
            format!(
                "can't read {}, so the room is learned or the tank disinfected anew: {e:#}",
                path.display()
            )
        });

        let written = read.unwrap_or_default();
        let latest = written.clone();
        Self { path, written, latest, writing: None, write_at: now, opened: now, damage, failure: None }
    }

    /// Returns what is known of this room or tank.
    pub fn recall(&self, radiator: &RadiatorName, heats: Heats) -> Memory {
        let same =
            self.latest.as_ref().filter(|stored| stored.radiator == *radiator && stored.heats == heats);
        same.map(|stored| stored.memory.clone()).unwrap_or_default()
    }

    /// Takes the latest memory, and begins to write it if that is due. Returns the file's error, if it has one.
    pub async fn keep(&mut self, radiator: &RadiatorName, heats: Heats, memory: Memory) -> Option<String> {
        let now = Instant::now();
        if let Some(task) = self.writing.take_if(|task| task.is_finished()) {
            match task.await.unwrap_or_else(|e| Err(io::Error::other(e))) {
                Ok(stored) => {
                    self.written = Some(stored);
                    self.failure = None;
                }
                Err(e) => {
                    self.failure = Some(format!("can't write {}: {e}", self.path.display()));
                    self.write_at = now + RETRY_DELAY;
                }
            }
        }

        let is_urgent = memory.is_urgent(self.written.as_ref().map_or(&Memory::default(), |w| &w.memory));
        if self.latest.is_some() || self.damage.is_some() || memory != Memory::default() {
            self.latest = Some(StoredMemory { version: VERSION, radiator: radiator.clone(), heats, memory });
        }

        let is_due = now >= self.write_at || (is_urgent && self.failure.is_none());
        if is_due && let Some(stored) = self.unwritten().cloned() {
            let path = self.path.clone();
            self.writing = Some(tokio::task::spawn_blocking(move || stored.write(&path)));
            self.write_at = now + WRITE_INTERVAL;
        }

        let shown_damage =
            if now - self.opened < DAMAGE_REPORT_DURATION { self.damage.as_ref() } else { None };
        self.failure.as_ref().or(shown_damage).cloned()
    }

    fn unwritten(&self) -> Option<&StoredMemory> {
        let needs_write = self.latest != self.written && self.writing.is_none();
        if needs_write { self.latest.as_ref() } else { None }
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        self.writing.take_if(|task| task.is_finished());
        if let Some(Err(e)) = self.unwritten().map(|stored| stored.clone().write(&self.path)) {
            tracing::warn!("can't write {}: {e}", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TANK: Heats = Heats::Water { tank_l: 200.0 };

    fn ballon() -> RadiatorName {
        RadiatorName::new("ballon").unwrap()
    }

    /// Keeps a memory, and waits for the write.
    async fn keep(file: &mut MemoryFile, memory: &Memory) -> Option<String> {
        loop {
            let error = file.keep(&ballon(), TANK, memory.clone()).await;
            if file.writing.is_none() {
                return error;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    #[tokio::test]
    async fn a_disinfection_is_written_at_once_and_the_rest_at_the_end_for_the_same_tank_only() {
        let dir = tempfile::tempdir().unwrap();
        let on_disk = || MemoryFile::open(dir.path()).recall(&ballon(), TANK);
        let mut file = MemoryFile::open(dir.path());
        assert_eq!(keep(&mut file, &Memory::default()).await, None);
        assert!(!dir.path().join(FILE).exists(), "nothing was learned");

        for at_ms in [1000, 2000] {
            keep(&mut file, &Memory { disinfected_ms: Some(at_ms), ..Memory::default() }).await;
            assert_eq!(on_disk().disinfected_ms(), Some(at_ms));
        }

        let mut cautious = on_disk();
        cautious.ramps.caution = 1.25;
        keep(&mut file, &cautious).await;
        assert_ne!(on_disk(), cautious);
        assert_eq!(file.recall(&ballon(), TANK), cautious);
        assert_eq!(file.recall(&ballon(), Heats::Water { tank_l: 500.0 }), Memory::default());

        drop(file);
        assert_eq!(on_disk(), cautious);
    }

    #[tokio::test]
    async fn a_condemned_sensor_is_written_at_once_and_only_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = MemoryFile::open(dir.path());
        keep(&mut file, &Memory { disinfected_ms: Some(1), ..Memory::default() }).await;
        for (sensor, is_written) in [
            (r#"{"unchanged_c": 20, "expected_k": 24}"#, false),
            (r#"{"unchanged_c": 20, "expected_k": 25, "stuck": true}"#, true),
            (r#"{"unchanged_c": 20, "expected_k": 26, "stuck": true}"#, false),
            ("{}", false),
            (r#"{"unchanged_c": 21, "expected_k": 25, "stuck": true}"#, true),
            (r#"{"probe": {"level_c": 18, "missing_k": 20, "loose_s": 2}}"#, true),
            (r#"{"probe": {"level_c": 18, "missing_k": 19, "loose_s": 4}}"#, false),
        ] {
            let doubts = serde_json::from_str(sensor).unwrap();
            let memory = Memory { sensor: doubts, disinfected_ms: Some(1), ..Memory::default() };
            keep(&mut file, &memory).await;
            let on_disk = MemoryFile::open(dir.path()).recall(&ballon(), TANK);
            assert_eq!(on_disk == memory, is_written, "{sensor}");
        }
    }

    #[tokio::test]
    async fn a_damaged_file_is_reported_and_replaced() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), "{\"vers").unwrap();
        let error = keep(&mut MemoryFile::open(dir.path()), &Memory::default()).await.unwrap();
        assert!(error.contains(FILE) && error.contains("damaged"), "{error}");
        assert_eq!(keep(&mut MemoryFile::open(dir.path()), &Memory::default()).await, None);
    }

    #[tokio::test]
    async fn a_write_that_fails_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = MemoryFile::open(&dir.path().join("missing"));
        let error = keep(&mut file, &Memory { disinfected_ms: Some(1), ..Memory::default() }).await.unwrap();
        assert!(error.starts_with("can't write"), "{error}");
    }
}
