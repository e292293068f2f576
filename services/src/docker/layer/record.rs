//! What a radiator remembers of a container's layer. It is on disk, because the engine knows only the last start.

use super::tree::{LayerEntry, children, unix_ms_of};
use crate::docker::Engine;
use crate::docker::inspect::Inspected;
use procfs::process::MountInfo;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_host::durable_file::{make_dir, read_if_there, write_if_changed};
use thermidor_host::slowness;
use thermidor_model::ServiceName;
use thermidor_model::layer::{StartWindows, examples_of};
use thermidor_model::name::UnixMs;

/// What a container writes within this time after it has become ready belongs to its start.
const SETTLING_TIME: Duration = Duration::from_secs(120);

/// A start also covers this much time before it, in which an earlier start may have failed unseen.
const RETRY_TIME: Duration = Duration::from_secs(10);

/// A container counts as ready after this time, even if its health check has no result yet.
const READY_TIMEOUT: Duration = Duration::from_secs(600);

/// A first start is slow if it takes longer than this, and installs more than [`INSTALLED_MIN_BYTES`].
const SLOW_START: Duration = Duration::from_secs(60);
const INSTALLED_MIN_BYTES: u64 = 20 << 20;

fn stretched_ms(usual: Duration) -> u64 {
    slowness::stretched_less(usual).as_millis() as u64
}

fn parse_ms(time: Option<&String>) -> UnixMs {
    let parsed = time.and_then(|time| time.parse::<jiff::Timestamp>().ok());
    parsed.and_then(|at| u64::try_from(at.as_millisecond()).ok()).unwrap_or(0)
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LayerRecord {
    /// The container's id.
    container: String,
    /// The upper folder of its overlay. With containerd's store only a running container shows it.
    pub upper: Option<PathBuf>,
    starts: StartWindows,
    /// Examples of its data. A file stays here for as long as it exists, also if a later start writes to it.
    pub data: BTreeSet<String>,
    /// Where a volume would keep each of the first examples. Only a running container shows that.
    pub folders: BTreeMap<String, Option<String>>,
    pub has_started_slowly: bool,
}

impl Engine {
    pub(super) fn layer_record(&self, service: &ServiceName, container: &Inspected) -> PathBuf {
        let part = container.part().map(|part| format!(".{part}")).unwrap_or_default();
        self.config.layers.join("records").join(format!("{service}{part}.json"))
    }
}

impl Inspected {
    pub(super) fn created_ms(&self) -> UnixMs {
        parse_ms(self.created.as_ref())
    }

    pub(super) fn running_pid(&self) -> Option<i64> {
        (self.state.running && self.state.pid > 0).then_some(self.state.pid)
    }

    /// The upper folder of the container's overlay, from the engine or else from the table of its mounts. Blocks.
    fn upper_folder(&self) -> Option<PathBuf> {
        let named = self.graph_driver["Data"]["UpperDir"].as_str().map(PathBuf::from);
        named.or_else(|| {
            let table = std::fs::read_to_string(format!("/proc/{}/mountinfo", self.running_pid()?)).ok()?;
            let mut mounts = table.lines().filter_map(|line| MountInfo::from_line(line).ok());
            let mut root = mounts.find(|mount| mount.mount_point == Path::new("/"))?;
            root.super_options.remove("upperdir")?.map(PathBuf::from)
        })
    }
}

impl LayerRecord {
    /// Reads a container's record. Returns `None` if it has none yet, or a damaged one, which is then begun again.
    pub(super) fn read(file: &Path, container: &Inspected) -> io::Result<Option<Self>> {
        let record = read_if_there(file)?.and_then(|bytes| serde_json::from_slice::<Self>(&bytes).ok());
        Ok(record.filter(|record| record.container == container.id))
    }

    pub(super) fn write(&self, file: &Path) -> io::Result<()> {
        if let Some(folder) = file.parent() {
            make_dir(folder)?;
        }
        write_if_changed(file, &serde_json::to_vec(self)?).map(drop)
    }

    /// The record, with what the engine says of the container now. Blocks.
    pub(super) fn updated(known: Option<Self>, container: &Inspected, now: UnixMs) -> io::Result<Self> {
        let is_new = known.is_none();
        let mut record = known.unwrap_or_else(|| Self { container: container.id.clone(), ..Self::default() });
        let upper = container.upper_folder().or(record.upper.take());
        record.upper = upper.filter(|folder| folder.is_absolute() && folder.is_dir());
        let settling_ms = SETTLING_TIME.as_millis() as u64;

        // The container may have run for months before its first check. Its oldest entry then dates its first start.
        if is_new {
            record.starts.add(container.created_ms(), container.created_ms() + settling_ms);
            let top = record.upper.as_deref().map(|upper| children(upper, Path::new("/"), &|_| true));
            let top = top.transpose()?.unwrap_or_default();
            let oldest = top.iter().filter_map(|entry| entry.metadata.created().ok()).min();
            if let Some(first) = oldest.map(unix_ms_of) {
                record.starts.add(first, first + settling_ms);
            }
        }

        let started_ms = parse_ms(container.started_at());
        let ready_ms = started_ms + starting_for_ms(container, now);
        record.starts.add(started_ms.saturating_sub(stretched_ms(RETRY_TIME)), ready_ms + settling_ms);
        Ok(record)
    }

    /// Updates the examples of data from the entries that the layer has now. `time_of` says when an entry has changed.
    pub(super) fn judge(&mut self, entries: &[LayerEntry], time_of: fn(&LayerEntry) -> UnixMs) {
        let files = || entries.iter().filter(|entry| entry.may_be_data());
        let known = files().filter(|file| self.data.contains(&*file.path.to_string_lossy()));
        let late = files().filter(|file| !self.starts.contains(time_of(file)));
        self.data = examples_of(known.chain(late).map(|file| file.path.as_path()));
    }

    /// Updates whether the container starts slowly, which counts only while its layer is large.
    pub(super) fn judge_start(&mut self, entries: &[LayerEntry], container: &Inspected, now: UnixMs) {
        let bytes: u64 =
            entries.iter().filter(|entry| entry.may_be_data()).map(|entry| entry.metadata.len()).sum();
        let is_slow = starting_for_ms(container, now) > stretched_ms(SLOW_START);
        self.has_started_slowly = (self.has_started_slowly || is_slow) && bytes > INSTALLED_MIN_BYTES;
    }
}

/// How long a container has been waiting for the first result of its health check, or 0 if it is not waiting.
fn starting_for_ms(container: &Inspected, now: UnixMs) -> u64 {
    let health = container.state.health.as_ref().and_then(|health| health.status.as_deref());
    if !container.state.running || health != Some("starting") {
        return 0;
    }
    now.saturating_sub(parse_ms(container.started_at())).min(stretched_ms(READY_TIMEOUT))
}

#[cfg(test)]
mod tests {
    use super::super::tree::{entries_below, inside};
    use super::*;
    use serde_json::json;
    use std::fs::{self, File};
    use std::time::UNIX_EPOCH;
    use thermidor_host::clock::unix_ms;

    const MINUTE_MS: u64 = 60_000;

    /// A container whose first start is now, and whose times are minutes from then.
    struct TestLayer {
        upper: tempfile::TempDir,
        first_ms: UnixMs,
        record: Option<LayerRecord>,
    }

    impl TestLayer {
        fn new() -> Self {
            Self { upper: tempfile::tempdir().unwrap(), first_ms: unix_ms(), record: None }
        }

        fn write(&self, path: &str, minute: u64, bytes: u64) {
            let path = inside(self.upper.path(), Path::new(path));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let file = File::create(path).unwrap();
            file.set_len(bytes).unwrap();
            let at_ms = self.first_ms + minute * MINUTE_MS + 5000;
            file.set_modified(UNIX_EPOCH + Duration::from_millis(at_ms)).unwrap();
        }

        fn check(&mut self, started_minute: u64, health: &str, minute: u64) -> Vec<String> {
            let text = |ms: u64| jiff::Timestamp::from_millisecond(ms as i64).unwrap().to_string();
            let started_at = text(self.first_ms + started_minute * MINUTE_MS);
            let container: Inspected = serde_json::from_value(json!({
                "Id": "1",
                "Created": text(self.first_ms - 1000 * MINUTE_MS),
                "GraphDriver": { "Data": { "UpperDir": self.upper.path() } },
                "State": { "Running": true, "StartedAt": started_at, "Health": { "Status": health } },
            }))
            .unwrap();

            let now = self.first_ms + minute * MINUTE_MS;
            let record = self.record.take();
            let record = self.record.insert(LayerRecord::updated(record, &container, now).unwrap());
            let entries = entries_below(self.upper.path(), Path::new("/"), &|_| true).unwrap();
            record.judge(&entries, LayerEntry::modified_ms);
            record.judge_start(&entries, &container, now);
            record.data.iter().cloned().collect()
        }
    }

    #[test]
    fn a_late_file_is_data_until_it_is_deleted() {
        let mut layer = TestLayer::new();
        layer.write("/etc/passwd", 0, 1);
        layer.write("/app/data/db", 1, 1);
        layer.write("/app/healthy", 30, 0);
        assert!(layer.check(0, "healthy", 40).is_empty());

        layer.write("/app/data/db", 50, 1);
        assert_eq!(layer.check(0, "healthy", 60), ["/app/data/db"]);
        layer.write("/app/data/db", 70, 1);
        layer.write("/etc/group", 70, 1);
        assert_eq!(layer.check(70, "healthy", 80), ["/app/data/db"], "a restart has written to it");

        fs::remove_file(layer.upper.path().join("app/data/db")).unwrap();
        assert!(layer.check(70, "healthy", 90).is_empty());
    }

    #[test]
    fn data_from_before_the_first_check_is_told_from_the_first_start() {
        let mut layer = TestLayer::new();
        layer.write("/etc/ssh/host_key", 0, 1);
        layer.write("/app/uploads/photo", 500, 1);
        layer.write("/etc/passwd", 9000, 1);
        assert_eq!(layer.check(9000, "healthy", 9001), ["/app/uploads/photo"]);
    }

    #[test]
    fn a_start_lasts_until_the_container_is_ready_and_is_slow_if_it_installs_much() {
        for (bytes, is_slow) in [(1, false), (INSTALLED_MIN_BYTES + 1, true)] {
            let mut layer = TestLayer::new();
            layer.write("/opt/tool/program", 4, bytes);
            assert!(layer.check(0, "starting", 5).is_empty());
            assert!(layer.check(0, "healthy", 60).is_empty());
            assert_eq!(layer.record.unwrap().has_started_slowly, is_slow);
        }
    }

    #[test]
    fn the_log_of_a_database_is_data_and_other_logs_are_not() {
        let mut layer = TestLayer::new();
        for path in ["/app/server.pid", "/app/logs/2027-01-05.log", "/app/run/1.lock", "/app/db/000003.log"] {
            layer.write(path, 30, 1);
        }
        assert_eq!(layer.check(0, "healthy", 40), ["/app/db/000003.log"]);
    }
}
