//! Runs restic, Debian's version 0.14 or newer, as a child process. restic encrypts a folder and sends it to a friend's
//! vault; this module starts and supervises it and reads its output.

mod cache;
mod challenge_sampler;
mod error;
mod images;
mod key_file;
mod keys;
mod line_reader;
mod output;
mod partial_restore;
mod positions;
mod process;
mod proxy;
mod prune;
pub(crate) mod reader;
mod repair;
mod repository;
mod session;
mod source_files;
mod stall_detector;

pub use error::ResticError;
pub use keys::RepositoryKey;
pub use output::{Backup, ContentSize, NotASnapshotId, Progress, Snapshot, SnapshotId, SnapshotSummary};
pub use process::ResticPriority;
pub(crate) use process::wrapped_command;
pub use proxy::SamplingProxy;
pub use prune::{IgnoredSnapshots, PrunePlan, RetentionPolicy, kept_snapshots};
pub use reader::Reader;
pub use repository::{Repository, Secret};
pub use stall_detector::ResticTimeouts;

use output::Line;
use process::{LineUse, ProcessResult, ResticCommand};
use proxy::ResticProxy;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_model::backup_images::PartImage;
use thermidor_model::backup_order::BackupOrder;
use thermidor_model::name::HomeName;
use thermidor_model::volume_history::VolumePosition;
use tokio::sync::{RwLock, watch};
use tokio::time::timeout;

/// The oldest version that is supported, which Debian 12 has.
const OLDEST_VERSION: (u32, u32) = (0, 14);
/// From this version on restic gives up on a silent request by itself.
const STUCK_REQUESTS_SINCE: (u32, u32) = (0, 18);
/// From this version on the target of a link need not be UTF-8.
const RAW_LINKS_SINCE: (u32, u32) = (0, 17);
/// From this version on a snapshot has the number and the size of its files.
const SUMMARIES_SINCE: (u32, u32) = (0, 17);

/// How many times as long restic may show no progress with a spread backup.
const SPREAD_TIMEOUT_FACTOR: u32 = 6;

/// The exit code of a backup that lacks some of the files.
const EXIT_INCOMPLETE: i32 = 3;
/// The option for commands that only read.
const NO_LOCK: &str = "--no-lock";

#[derive(Debug, Clone)]
pub struct ResticSettings {
    /// The program, by name or path.
    pub program: PathBuf,
    /// The folder for the cache and temporary files, which nobody else may use.
    pub cache: PathBuf,
    /// Size beyond which the caches of repositories that are no longer used are deleted, in bytes.
    pub cache_max: u64,
    /// The timeouts after which a run is stopped.
    pub timeouts: ResticTimeouts,
    pub priority: ResticPriority,
}

impl ResticSettings {
    /// Returns the settings for the installed restic, with 1 GiB of cache and low priority.
    pub fn new(cache: PathBuf) -> Self {
        let program = PathBuf::from("restic");
        Self {
            program,
            cache,
            cache_max: 1 << 30,
            timeouts: ResticTimeouts::default(),
            priority: ResticPriority::Low,
        }
    }

    /// Like [`Self::new`], but at normal priority.
    pub fn for_restore(cache: PathBuf) -> Self {
        Self { priority: ResticPriority::Normal, ..Self::new(cache) }
    }
}

#[derive(Debug, Clone)]
pub struct Source {
    /// The folder to back up, which must not change meanwhile. Its content is at the root of the snapshot.
    pub dir: PathBuf,
    /// The home, whichever radiator makes the backup.
    pub home: HomeName,
    /// The name of the repository's folder.
    pub tag: String,
    /// The previous snapshot, also if another folder was backed up. Unchanged files are not read again.
    pub parent: Option<SnapshotId>,
    /// The backup's order, which is stored in the snapshot.
    pub order: Option<BackupOrder>,
    /// The positions of the volumes, which are stored in the snapshot.
    pub positions: Vec<VolumePosition>,
    /// The images that have written the files, which are stored in the snapshot.
    pub images: Vec<PartImage>,
    /// Patterns for `VOLUME/PATH` that are left out.
    pub exclude: Vec<String>,
}

/// Which files a backup reads. Only data that the repository lacks is sent in either case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilesRead {
    /// Only the files that differ from the previous snapshot.
    Changed,
    /// All files, because the previous snapshot may lack data.
    All,
}

#[derive(Debug, Clone)]
pub struct Restore {
    pub snapshot: SnapshotId,
    /// The folder to restore into. Existing files of the same names are replaced.
    pub target: PathBuf,
    /// Restore only this file or folder, as a path from the snapshot's root.
    pub only: Option<String>,
    /// Whether the restored files are read and compared.
    pub verify: bool,
}

#[derive(Debug)]
pub struct Restic {
    settings: ResticSettings,
    version: (u32, u32),
    /// Locked for reading by each run, and for writing while the cache is reduced.
    cache: RwLock<()>,
}

impl Restic {
    /// Finds restic and its version.
    pub async fn find(settings: ResticSettings) -> Result<Self, ResticError> {
        let io_error = |e| ResticError::Io(settings.program.clone(), e);
        let mut command = process::wrapped_command(&settings.program, settings.priority);
        let version_timeout = Duration::from_secs(30);
        let finished = timeout(version_timeout, command.arg("version").output()).await;
        let finished = finished.map_err(|_| ResticError::Stuck(version_timeout))?.map_err(io_error)?;
        let printed = String::from_utf8_lossy(&finished.stdout).trim().to_owned();

        if !finished.status.success() {
            return Err(ResticError::NotInstalled);
        }
        let Some(version) = output::parse_version(&printed) else {
            return Err(ResticError::Unreadable(printed.chars().take(100).collect()));
        };

        if version < OLDEST_VERSION {
            return Err(ResticError::TooOld(format!("{}.{}", version.0, version.1)));
        }
        Ok(Self { settings, version, cache: RwLock::new(()) })
    }

    /// Returns restic's version, such as `(0, 14)` for 0.14.
    pub fn version(&self) -> (u32, u32) {
        self.version
    }

    /// Whether this version stores a [`SnapshotSummary`] in its snapshots.
    pub fn stores_summaries(&self) -> bool {
        self.version >= SUMMARIES_SINCE
    }

    /// Finds a symbolic link below a folder that this version would store with a wrong target.
    pub async fn spoiled_link(&self, dir: &Path) -> std::io::Result<Option<PathBuf>> {
        if self.version >= RAW_LINKS_SINCE {
            return Ok(None);
        }
        let dir = dir.to_owned();
        tokio::task::spawn_blocking(move || source_files::find_non_utf8_link(&dir)).await?
    }

    pub async fn init(&self, repository: &Repository) -> Result<(), ResticError> {
        let proxy = ResticProxy::rewriting_keys(repository, &repository.key).await?;
        self.output(&proxy.repository, &["init", "--repository-version", "2"]).await.map(drop)
    }

    /// Backs up a folder and sends its progress to `progress`.
    pub async fn backup(
        &self,
        repository: &Repository,
        source: &Source,
        progress: &watch::Sender<Progress>,
    ) -> Result<Backup, ResticError> {
        self.backup_reading(repository, source, FilesRead::Changed, progress).await
    }

    /// Like [`Self::backup`], with a choice of the files that are read.
    pub async fn backup_reading(
        &self,
        repository: &Repository,
        source: &Source,
        read: FilesRead,
        progress: &watch::Sender<Progress>,
    ) -> Result<Backup, ResticError> {
        let arguments = backup_arguments(source, read).await?;

        let mut made = None;
        let mut unread = 0;
        let mut first_unread = None;
        let mut last = Progress::default();
        let mut has_vanished = false;
        let on_line = |text: &str| match output::parse_progress(text) {
            None => LineUse::Kept,
            Some(Line::Progress(now)) => {
                let is_more = now.bytes_done > last.bytes_done || now.files_done > last.files_done;
                let is_more = is_more || now.total_bytes > last.total_bytes;
                last = now;
                progress.send_replace(now);
                if is_more { LineUse::Progress } else { LineUse::Taken }
            }
            Some(Line::Made(backup)) => {
                made = Some(backup);
                LineUse::Progress
            }
            Some(Line::Unread(_)) if source_files::reports_vanished_file(text, &source.dir) => {
                has_vanished = true;
                LineUse::Taken
            }
            Some(Line::Unread(what)) => {
                unread += 1;
                first_unread.get_or_insert(what);
                LineUse::Taken
            }
        };

        let ended = self.run(repository, arguments, Some(&source.dir), on_line).await?;
        match (ended.status.code(), made) {
            (Some(0), Some(made)) if unread == 0 => Ok(made),
            (Some(EXIT_INCOMPLETE), Some(made)) if unread == 0 && has_vanished => Ok(made),
            (Some(0 | EXIT_INCOMPLETE), Some(made)) => Err(ResticError::Incomplete {
                snapshot: made.snapshot.to_string(),
                count: unread.max(1),
                first: first_unread.unwrap_or_else(|| error::main_error_line(&ended.error_lines, repository)),
            }),
            (Some(0), None) => Err(ResticError::Unreadable("it reported no snapshot".into())),
            _ => Err(ended.error(repository)),
        }
    }

    /// Checks the structure of the repository and reads `read_mib` MiB of random data back.
    pub async fn check(&self, repository: &Repository, read_mib: u32) -> Result<(), ResticError> {
        let mut arguments = vec!["check".to_owned()];
        if read_mib > 0 {
            arguments.push(format!("--read-data-subset={read_mib}M"));
        }
        self.output(repository, &arguments).await.map(drop)
    }

    /// Checks with the cache that the repository lacks nothing that a snapshot needs. It writes and downloads nothing.
    pub async fn check_structure(&self, repository: &Repository) -> Result<(), ResticError> {
        self.output(repository, &["check", "--with-cache", NO_LOCK]).await.map(drop)
    }

    /// Lists all snapshots, the oldest first. Commands that only read take no lock: a vault with a full disk has no
    /// space for one, and it deletes nothing before the agreed time anyway.
    pub async fn snapshots(&self, repository: &Repository) -> Result<Vec<Snapshot>, ResticError> {
        output::parse_snapshots(&self.output(repository, &["snapshots", "--json", NO_LOCK]).await?)
    }

    /// Counts the content of a snapshot, or of one file or folder in it.
    pub async fn measure(
        &self,
        repository: &Repository,
        snapshot: &SnapshotId,
        only: Option<&str>,
    ) -> Result<ContentSize, ResticError> {
        let mut arguments = ["ls", "--json", NO_LOCK, snapshot.as_str()].map(OsString::from).to_vec();
        if let Some(only) = only {
            arguments.push("--recursive".into());
            arguments.push(format!("/{}", only.trim_matches('/')).into());
        }

        let mut total = ContentSize::default();
        let on_line = |text: &str| match output::parse_file(text) {
            None => LineUse::Kept,
            Some(entry) => {
                total.files += 1;
                total.bytes += entry.size;
                LineUse::Progress
            }
        };
        self.run(repository, arguments, None, on_line).await?.into_output(repository)?;
        Ok(total)
    }

    /// Opens a repository for reading its folders and files. `cache` is a folder for this repository alone.
    pub async fn open(&self, repository: &Repository, cache: &Path) -> Result<Reader, ResticError> {
        self.reader(repository, cache).await?.with_present_index().await
    }

    /// Returns a reader that has no index yet.
    async fn reader(&self, repository: &Repository, cache: &Path) -> Result<Reader, ResticError> {
        let key = Secret::new(self.output(repository, &["cat", "masterkey", NO_LOCK]).await?);
        Reader::new(repository, key.expose(), cache, self.timeouts_for(repository))
    }

    /// Restores a snapshot, with owners and permissions as far as this process may set them.
    pub async fn restore(&self, repository: &Repository, restore: &Restore) -> Result<(), ResticError> {
        let mut arguments =
            ["restore", NO_LOCK, restore.snapshot.as_str(), "--target"].map(OsString::from).to_vec();
        arguments.push(restore.target.clone().into());
        if let Some(only) = &restore.only {
            arguments.push(format!("--include=/{}", escape_pattern(only.trim_start_matches('/'))).into());
        }
        if restore.verify {
            arguments.push("--verify".into());
        }
        self.output(repository, &arguments).await.map(drop)
    }

    /// Removes locks of dead processes of this machine, and locks that were not renewed for half an hour.
    pub async fn unlock(&self, repository: &Repository) -> Result<(), ResticError> {
        self.output(repository, &["unlock"]).await.map(drop)
    }

    /// Removes every lock, also those that look alive.
    pub async fn unlock_all(&self, repository: &Repository) -> Result<(), ResticError> {
        self.output(repository, &["unlock", "--remove-all"]).await.map(drop)
    }

    /// Runs a command that reports no progress, and returns what it has printed.
    async fn output(
        &self,
        repository: &Repository,
        arguments: &[impl AsRef<OsStr>],
    ) -> Result<String, ResticError> {
        let arguments = arguments.iter().map(OsString::from).collect();
        self.run(repository, arguments, None, |_| LineUse::Kept).await?.into_output(repository)
    }

    async fn run(
        &self,
        repository: &Repository,
        mut arguments: Vec<OsString>,
        dir: Option<&Path>,
        on_line: impl FnMut(&str) -> LineUse,
    ) -> Result<ProcessResult, ResticError> {
        self.trim().await?;
        let _in_use = self.cache.read().await;
        let timeouts = self.timeouts_for(repository);

        if repository.folder.is_spread() {
            arguments.push(
                format!("--option=rest.connections={}", crate::vault::spread_format::PACKS_AT_ONCE).into(),
            );
            if self.version >= STUCK_REQUESTS_SINCE {
                arguments.push(format!("--stuck-request-timeout={}s", timeouts.silence.as_secs()).into());
            }
        }

        let command = ResticCommand { settings: &self.settings, arguments, dir, timeouts, input: None };
        process::run(command, repository, on_line).await
    }

    /// Returns the timeouts for a repository. The server of a spread backup is silent while whole packs travel, and
    /// watches each friend's line itself.
    fn timeouts_for(&self, repository: &Repository) -> ResticTimeouts {
        let timeouts = self.settings.timeouts;
        let factor = if repository.folder.is_spread() { SPREAD_TIMEOUT_FACTOR } else { 1 };
        ResticTimeouts { silence: timeouts.silence * factor, ..timeouts }
    }

    /// Reduces the cache to its limit, unless a restic is using it.
    async fn trim(&self) -> Result<(), ResticError> {
        let Ok(_alone) = self.cache.try_write() else { return Ok(()) };
        let dir = self.settings.cache.clone();
        let max = self.settings.cache_max;
        let io_error = |e| ResticError::Io(self.settings.cache.clone(), e);
        let trimmed = tokio::task::spawn_blocking(move || cache::trim(&dir, max)).await;
        trimmed.map_err(|e| io_error(std::io::Error::other(e)))?.map_err(io_error).map(drop)
    }
}

async fn backup_arguments(source: &Source, read: FilesRead) -> Result<Vec<OsString>, ResticError> {
    let mut arguments = ["backup", "--json", "--host", source.home.as_str()].map(OsString::from).to_vec();
    arguments.push(format!("--tag={}", source.tag).into());
    if read == FilesRead::All {
        arguments.push("--force".into());
    } else if let Some(parent) = &source.parent {
        arguments.push(format!("--parent={parent}").into());
    }

    let dir = source.dir.clone();
    let patterns = source.exclude.clone();
    let exclusions = tokio::task::spawn_blocking(move || source_files::exclusions(&dir, &patterns)).await;
    let exclusions = exclusions.unwrap_or_else(|e| Err(std::io::Error::other(e)));
    arguments.extend(exclusions.map_err(|e| ResticError::Io(source.dir.clone(), e))?);

    // Order, positions and images are stored as excluded paths that do not exist.
    arguments.extend(source.order.map(output::order_argument).map(OsString::from));
    arguments.extend(source.positions.iter().map(positions::argument).map(OsString::from));
    arguments.extend(source.images.iter().map(images::argument).map(OsString::from));
    arguments.push(".".into());
    Ok(arguments)
}

/// Returns a pattern that matches only this path.
fn escape_pattern(path: &str) -> String {
    let escape = |c: char| if matches!(c, '*' | '?' | '[' | '\\') { format!("\\{c}") } else { c.to_string() };
    path.chars().map(escape).collect()
}
