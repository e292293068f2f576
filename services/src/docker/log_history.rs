//! A service's log on this radiator, across its containers. The engine deletes a log with its container, which is
//! replaced at each update and after the service has run elsewhere. So the end of that log is copied to a file first.

use super::epoch_file::file_error;
use super::inspect::Inspected;
use super::{Engine, EngineError, LABEL_PART};
use bollard::query_parameters::LogsOptionsBuilder;
use futures::TryStreamExt;
use jiff::Timestamp;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use thermidor_host::durable_file::{
    entries_in, make_dir, names_in, read_if_there, remove_dir_if_there, remove_if_there, write_volatile,
};
use thermidor_host::error_chain::chain;
use thermidor_host::slowness::stretched;
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::failure::Failure;
use thermidor_model::spec::PartName;
use thermidor_model::update::WHOLE_SERVICE;

/// The most lines that are read at once.
const LOG_LINES_MAX: usize = 50_000;

/// The most bytes that are read from one container's log. A kept log is deleted once the newer logs of its service or
/// part are this large.
const KEPT_BYTES_MAX: u64 = 8 << 20;

/// How long a container's removal waits for a copy of its log.
const COPY_TIMEOUT: Duration = Duration::from_secs(2);

/// How many last lines are copied in a second attempt, after the first has timed out.
const FALLBACK_LINES: usize = 1000;

/// How long the log of a former container is kept.
const KEPT_AGE_MAX: Duration = Duration::from_hours(30 * 24);

/// Each file counts as at least one block, which also limits their number.
const BLOCK_BYTES: u64 = 4096;

const NS_PER_S: i64 = 1_000_000_000;

/// A line of a container, with the time that the engine gave it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct StampedLine {
    /// The Unix time at which the line was written.
    pub at_ns: i64,
    /// The part that wrote the line; `None` if the service has no parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<PartName>,
    pub text: String,
}

impl StampedLine {
    /// Reads `TIME TEXT`. Docker writes the time in UTC with nanoseconds, and Podman may write local seconds.
    fn parse(line: &str, part: Option<&PartName>) -> Option<Self> {
        let (stamp, text) = line.split_once(' ')?;
        let at_ns = stamp.parse::<Timestamp>().ok()?.as_nanosecond().try_into().ok()?;
        Some(Self { at_ns, part: part.cloned(), text: text.to_owned() })
    }
}

/// Which lines of a service's log are wanted.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct LogFilter {
    /// The part of an app whose lines are wanted; `None` for all parts.
    pub part: Option<PartName>,
    /// How many of the last lines are wanted.
    pub tail: usize,
    /// Selects the lines after this Unix time.
    pub after_ns: Option<i64>,
    /// Selects the lines up to this Unix time.
    pub until_ns: Option<i64>,
}

impl LogFilter {
    fn wants_part(&self, part: Option<&PartName>) -> bool {
        self.part.is_none() || self.part.as_ref() == part
    }

    fn wants(&self, line: &StampedLine) -> bool {
        self.after_ns.is_none_or(|after_ns| line.at_ns > after_ns)
            && self.until_ns.is_none_or(|until_ns| line.at_ns <= until_ns)
    }
}

/// What a radiator has of a service's log.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct LogHistory {
    /// The lines, oldest first.
    pub lines: Vec<StampedLine>,
    /// Whether earlier lines were wanted, but are more than is read at once.
    pub is_cut: bool,
    /// Whether a container has as many lines as the filter's `tail`, and so may have more.
    pub has_reached_tail: bool,
    /// Why lines of the present containers are missing.
    pub engine_error: Option<Failure>,
}

/// A container's last lines as `TIME TEXT`.
struct StampedTail {
    lines: VecDeque<String>,
    is_cut: bool,
}

/// The file with the log of a former container: `ID.log`, or `ID.PART.log`.
#[derive(Debug)]
struct KeptLog {
    path: PathBuf,
    container: String,
    part: Option<PartName>,
    bytes: u64,
    kept_at: SystemTime,
}

impl KeptLog {
    fn file_name(container: &str, part: Option<&PartName>) -> String {
        match part {
            Some(part) => format!("{container}.{part}.log"),
            None => format!("{container}.log"),
        }
    }

    /// Lists the logs in the folder of a service, newest first.
    fn all_in(folder: &Path) -> io::Result<Vec<Self>> {
        let mut all = Vec::new();
        for entry in entries_in(folder)? {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(stem) = name.strip_suffix(".log") else { continue };
            let metadata = match entry.metadata() {
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };

            let (container, part) = match stem.split_once('.') {
                Some((id, part)) => (id, Some(part)),
                None => (stem, None),
            };
            all.push(Self {
                path: entry.path(),
                container: container.to_owned(),
                part: part.map(str::to_owned),
                bytes: metadata.len(),
                kept_at: metadata.modified()?,
            });
        }

        all.sort_by_key(|log| Reverse(log.kept_at));
        Ok(all)
    }

    /// Returns the log's last lines that pass the filter, oldest first.
    fn read(&self, filter: &LogFilter) -> io::Result<Vec<StampedLine>> {
        // A reader who follows the log asks twice a second, and has all of this already.
        let after = filter.after_ns.map(|ns| SystemTime::UNIX_EPOCH + Duration::from_nanos(ns.max(0) as u64));
        if after.is_some_and(|after| self.kept_at < after) {
            return Ok(Vec::new());
        }

        let text = String::from_utf8_lossy_owned(read_if_there(&self.path)?.unwrap_or_default());
        let newest_first = text.lines().rev().filter_map(|line| StampedLine::parse(line, self.part.as_ref()));
        let count = filter.tail.min(LOG_LINES_MAX + 1);
        let mut lines: Vec<_> = newest_first.filter(|line| filter.wants(line)).take(count).collect();
        lines.reverse();
        Ok(lines)
    }
}

/// Returns the logs that are too old or exceed the size limit, from a service's `logs`, which are sorted newest first.
/// Each part has a limit of its own, so that a verbose part does not displace the others.
fn expired(logs: &[KeptLog], now: SystemTime) -> Vec<&KeptLog> {
    let mut bytes_by_part: BTreeMap<Option<PartName>, u64> = BTreeMap::new();
    let is_expired = |log: &&KeptLog| {
        let bytes = bytes_by_part.entry(log.part.clone()).or_default();
        let newer_bytes = *bytes;
        *bytes += log.bytes.max(BLOCK_BYTES);
        newer_bytes >= KEPT_BYTES_MAX || now.duration_since(log.kept_at).is_ok_and(|age| age > KEPT_AGE_MAX)
    };
    logs.iter().filter(is_expired).collect()
}

fn remove_expired(folder: &Path) -> io::Result<()> {
    for log in expired(&KeptLog::all_in(folder)?, SystemTime::now()) {
        remove_if_there(&log.path)?;
    }
    Ok(())
}

/// Returns the lines of former containers. `present` has the ids of the containers that the engine still has, since a
/// removal may have failed.
fn kept_lines(folder: &Path, filter: &LogFilter, present: &[String]) -> io::Result<Vec<StampedLine>> {
    let mut lines = Vec::new();
    for log in KeptLog::all_in(folder)?.iter().rev() {
        if filter.wants_part(log.part.as_ref()) && !present.contains(&log.container) {
            lines.extend(log.read(filter)?);
        }
    }
    Ok(lines)
}

impl Engine {
    /// Where the logs of former containers are.
    pub fn logs_folder(&self) -> &Path {
        &self.config.logs
    }

    /// Returns the last lines of a service on this radiator, from its present and former containers. `timeout` applies
    /// to the lines that come from the engine.
    pub async fn log_history(
        &self,
        service: &ServiceName,
        filter: &LogFilter,
        timeout: Duration,
    ) -> Result<LogHistory, EngineError> {
        // The engine is asked first: a container that goes meanwhile has its file by then.
        let mut history = LogHistory::default();
        let mut present = Vec::new();
        let read = self.add_present_lines(service, filter, &mut history, &mut present);
        history.engine_error = with_timeout(service, timeout, read).await.err().map(|e| e.failure());

        let folder = self.config.logs.join(service.as_str());
        let filter = filter.clone();
        blocking(move || {
            let mut lines =
                kept_lines(&folder, &filter, &present).map_err(|e| file_error("read", &folder, e))?;
            lines.append(&mut history.lines);
            lines.sort_by_key(|line| line.at_ns);

            history.is_cut |= filter.tail > LOG_LINES_MAX && lines.len() > LOG_LINES_MAX;
            history.lines = lines.split_off(lines.len().saturating_sub(filter.tail.min(LOG_LINES_MAX)));
            Ok(history)
        })
        .await
    }

    /// Adds the lines of the service's present containers to `history`, and the ids of those containers to `present`.
    async fn add_present_lines(
        &self,
        service: &ServiceName,
        filter: &LogFilter,
        history: &mut LogHistory,
        present: &mut Vec<String>,
    ) -> Result<(), EngineError> {
        let parts = self.find(service).await?.into_iter().flat_map(|whole| whole.parts);
        let mut containers: Vec<_> =
            parts.map(|(part, container)| ((part != WHOLE_SERVICE).then_some(part), container)).collect();
        containers
            .retain(|(part, container)| container.started_at.is_some() && filter.wants_part(part.as_ref()));

        for (part, container) in containers {
            let tail = match self.stamped_tail(service, &container.id, filter).await {
                Err(e) if e.is_status(404) || e.is_status(409) => continue,
                tail => tail?,
            };
            let parsed = tail.lines.iter().filter_map(|line| StampedLine::parse(line, part.as_ref()));
            history.lines.extend(parsed.filter(|line| filter.wants(line)));
            history.is_cut |= tail.is_cut;
            history.has_reached_tail |= tail.lines.len() >= filter.tail;
            present.push(container.id);
        }
        Ok(())
    }

    /// Reads the end of a container's log, but no more than one kept file may hold. The engine filters by whole
    /// seconds.
    async fn stamped_tail(
        &self,
        service: &ServiceName,
        container: &str,
        filter: &LogFilter,
    ) -> Result<StampedTail, EngineError> {
        let seconds = |ns: i64| (ns / NS_PER_S).clamp(0, i32::MAX.into()) as i32;
        let options = LogsOptionsBuilder::default().stdout(true).stderr(true).timestamps(true);
        let options = options.since(filter.after_ns.map_or(0, seconds));
        // The engine takes the tail first, and looks at the times only then.
        let options = match filter.until_ns {
            Some(until_ns) if filter.tail > LOG_LINES_MAX => {
                options.until(seconds(until_ns).saturating_add(1)).tail("all").build()
            }
            _ => options.tail(&filter.tail.to_string()).build(),
        };

        let mut stream = std::pin::pin!(self.container_lines(service, container.to_owned(), options).await?);

        let mut tail = StampedTail { lines: VecDeque::new(), is_cut: false };
        let mut bytes = 0;
        while let Some(line) = stream.try_next().await? {
            bytes += line.text.len() + 1;
            tail.lines.push_back(line.text);
            while (bytes as u64 > KEPT_BYTES_MAX || tail.lines.len() > LOG_LINES_MAX)
                && let Some(oldest) = tail.lines.pop_front()
            {
                bytes -= oldest.len() + 1;
                tail.is_cut = true;
            }
        }
        Ok(tail)
    }

    /// Copies the log of a container that is about to be removed. No log is worth keeping a service from starting, so a
    /// failure is only a warning.
    pub(super) async fn keep_log(&self, service: &ServiceName, container: &Inspected) {
        if self.is_trial || container.started_at().is_none() {
            return;
        }
        if let Err(e) = self.copy_log(service, container).await {
            tracing::warn!(%service, "the log of its former container is lost: {}", chain(&e));
        }
    }

    async fn copy_log(&self, service: &ServiceName, container: &Inspected) -> Result<(), EngineError> {
        let read = async |tail| {
            let filter = LogFilter { part: None, tail, after_ns: None, until_ns: None };
            let tail = self.stamped_tail(service, &container.id, &filter);
            with_timeout(service, stretched(COPY_TIMEOUT), tail).await
        };
        let StampedTail { lines, .. } = match read(LOG_LINES_MAX).await {
            Err(EngineError::Slow { .. }) => read(FALLBACK_LINES).await?,
            tail => tail?,
        };
        if lines.is_empty() {
            return Ok(());
        }

        let folder = self.config.logs.join(service.as_str());
        let file = folder.join(KeptLog::file_name(&container.id, container.label(LABEL_PART)));
        let write = move || {
            let text: String = lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
            let failed = |e| file_error("write", &file, e);
            make_dir(&folder).map_err(failed)?;
            write_volatile(&file, text.as_bytes()).map_err(failed)?;
            remove_expired(&folder).map_err(failed)
        };
        blocking(write).await
    }

    /// Deletes the logs that have been kept for long enough, and all logs of services that are not in `services`.
    pub async fn expire_logs(&self, services: BTreeSet<ServiceName>) -> Result<(), EngineError> {
        let logs_folder = self.config.logs.clone();
        blocking(move || expire(&logs_folder, &services).map_err(|e| file_error("clean up", &logs_folder, e)))
            .await
    }
}

async fn with_timeout<T>(
    service: &ServiceName,
    timeout: Duration,
    read: impl Future<Output = Result<T, EngineError>>,
) -> Result<T, EngineError> {
    let slow = |_| EngineError::Slow { what: format!("read the log of {service}"), limit: timeout };
    tokio::time::timeout(timeout, read).await.map_err(slow)?
}

fn expire(logs_folder: &Path, services: &BTreeSet<ServiceName>) -> io::Result<()> {
    for name in names_in(logs_folder)? {
        if services.contains(name.as_str()) {
            remove_expired(&logs_folder.join(name))?;
        } else {
            remove_dir_if_there(&logs_folder.join(name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_stamps_of_both_engines_are_read() {
        let at_ns = |line| StampedLine::parse(line, None).map(|line| line.at_ns);
        assert_eq!(at_ns("2026-11-26T04:35:10.123456789Z up"), Some(1_795_667_710_123_456_789));
        assert_eq!(at_ns("2026-11-26T05:35:10+01:00 up"), Some(1_795_667_710 * NS_PER_S));
        assert_eq!(at_ns("yesterday up"), None);
    }

    #[test]
    fn each_part_keeps_its_newest_logs_within_size_and_age() {
        let now = SystemTime::now();
        let table = [
            ("web", 0, 1, false),
            ("db", 5, 2, false),
            ("web", 8, 3, false),
            ("web", 0, 4, true),
            ("db", 1, 29, false),
            ("db", 1, 31, true),
        ];

        let logs = table.map(|(part, mib, days, _): (&str, u64, u64, bool)| KeptLog {
            path: PathBuf::new(),
            container: days.to_string(),
            part: Some(part.into()),
            bytes: mib << 20,
            kept_at: now - Duration::from_hours(days * 24),
        });

        let gone = expired(&logs, now);
        for (log, (.., expected)) in logs.iter().zip(table) {
            assert_eq!(gone.iter().any(|it| it.container == log.container), expected, "{log:?}");
        }
    }

    #[test]
    fn kept_lines_are_filtered_never_doubled_and_go_with_their_service() {
        let dir = tempfile::tempdir().unwrap();
        let wiki = dir.path().join("wiki");
        fs::create_dir(&wiki).unwrap();
        for (id, part) in [("a", "web.1"), ("b", "db")] {
            let text = format!("1970-01-01T00:00:01Z {part} one\n1970-01-01T00:00:02Z {part} two\n1970-01-");
            fs::write(wiki.join(KeptLog::file_name(id, Some(&part.to_owned()))), text).unwrap();
        }

        let texts = |part: Option<&str>, tail, after_ns, present: &[String]| {
            let filter = LogFilter { part: part.map(str::to_owned), tail, after_ns, until_ns: None };
            Vec::from_iter(kept_lines(&wiki, &filter, present).unwrap().into_iter().map(|line| line.text))
        };

        assert_eq!(texts(Some("web.1"), 9, None, &[]), ["web.1 one", "web.1 two"]);
        assert_eq!(texts(Some("db"), 1, None, &[]), ["db two"]);
        assert_eq!(texts(None, 9, Some(NS_PER_S), &["a".into()]), ["db two"]);

        expire(dir.path(), &["wiki".parse().unwrap()].into()).unwrap();
        assert_eq!(texts(None, 9, None, &[]).len(), 4);
        expire(dir.path(), &BTreeSet::new()).unwrap();
        assert!(!wiki.exists());
    }
}
