//! The command line's end of a copy into an app's volume: its connection to the daemon, its progress and its retries.

use crate::backups::restore::progress_bar::{DRAW_INTERVAL, ProgressBar, seconds_left};
use crate::standard_streams::write_progress;
use anyhow::{bail, ensure};
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use thermidor_api::status::{HomeStatus, LARGE_WRITE_BYTES};
use thermidor_api::{TypedRequest, client, request};
use thermidor_app_data::copy::DataCopy;
use thermidor_app_data::live::edits::FolderEdits;
use thermidor_app_data::live::followed::FollowedFolder;
use thermidor_app_data::protocol::{CopyOrder, CopyRequest, CopyResponse, MESSAGE_MAX, ORDER_TIMEOUT};
use thermidor_app_data::sender::{CopyInterrupted, Destination};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::spec::AppSpec;
use thermidor_model::{ServiceName, VolumeName};

/// How long a copy waits for the app's radiator, which downloads the images first.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

const RECORD_TIMEOUT: Duration = Duration::from_secs(15);

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The reason for a wait is printed after this long, and a new reason no sooner than this after the last.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(3);

/// Writes to standard error. A terminal that is gone must not end the command while containers are stopped.
pub fn print_notice(text: &str) {
    write_progress(text);
}

pub struct CopyConnection<'a> {
    paths: &'a Paths,
    app: &'a ServiceName,
    /// The volume of a service that the copy is about.
    pub volume: Option<VolumeName>,
    stream: Option<UnixStream>,
    session: u64,
    /// How long interruptions may go on before the copy fails.
    pub timeout: Duration,
    /// Set when a person wants the command to end.
    pub is_cancelled: Arc<AtomicBool>,
    /// The size of the data for which the app waits, until it has been compared with the replicas' disks.
    unchecked_bytes: Option<u64>,
    /// The first and the last of the interruptions since something was written.
    waiting: Option<(Instant, Instant)>,
    /// The last reason for waiting that was printed, and when.
    last_notice: (String, Instant),
    bar: ProgressBar,
    total_bytes: u64,
    began: Instant,
    last_drawn: Instant,
}

impl<'a> CopyConnection<'a> {
    pub fn waiting(paths: &'a Paths, app: &'a ServiceName, total_bytes: u64, timeout: Duration) -> Self {
        let now = Instant::now();
        Self {
            paths,
            app,
            volume: None,
            stream: None,
            session: 0,
            timeout,
            is_cancelled: Arc::default(),
            unchecked_bytes: None,
            waiting: None,
            last_notice: (String::new(), now),
            bar: ProgressBar::new(io::stderr().is_terminal()),
            total_bytes,
            began: now,
            last_drawn: now,
        }
    }

    /// Makes this copy fail if the replicas' disks lack the room for it. The check waits until the first session
    /// begins, because a new volume has no replicas before.
    pub fn require_room_for(&mut self, copy: &DataCopy) {
        let stored_bytes: u64 = copy.surveys.iter().map(|survey| survey.stored_bytes).sum();
        self.unchecked_bytes = (stored_bytes >= LARGE_WRITE_BYTES).then_some(stored_bytes);
    }

    fn ensure_room_on_disks(&mut self) -> anyhow::Result<()> {
        let Some(stored_bytes) = self.unchecked_bytes else { return Ok(()) };
        let home: HomeStatus =
            client::call(self.paths, request::Status).map_err(|e| CopyInterrupted(e.text))?;
        self.unchecked_bytes = None;

        // What the volume holds may be an interrupted copy, which is not written again.
        let name = self.app.as_str();
        let replicas =
            home.volumes.iter().filter(|volume| volume.name == name).flat_map(|volume| &volume.replicas);
        let present_bytes = replicas.map(|replica| replica.used_bytes).max().unwrap_or(0);
        Ok(home.check_replica_disks(&[(name, stored_bytes.saturating_sub(present_bytes))])?)
    }

    /// Ends a stage: clears the bar, and forgets the interruptions so far.
    pub fn end_stage(&mut self) {
        print_notice(self.bar.clear());
        self.waiting = None;
    }

    pub fn has_given_up(&self) -> bool {
        self.waiting.is_some_and(|(first, last)| last - first >= self.timeout)
    }

    /// Labels the progress as "checked", because later passes go through everything and send only what differs.
    pub fn show_as_checked(&mut self) {
        self.bar.label = "checked ";
    }

    fn exchange(&mut self, request: &[u8]) -> io::Result<Vec<u8>> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let opening = request::CopyData { app: self.app.clone() }.into_table();
                client::send(self.paths, &opening, Some(ORDER_TIMEOUT * 2)).map_err(io::Error::other)?
            }
        };

        stream.write_all(&(request.len() as u32).to_be_bytes())?;
        stream.write_all(request)?;

        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > MESSAGE_MAX {
            return Err(io::Error::other("it runs another version than this command"));
        }
        let mut response = vec![0; length];
        stream.read_exact(&mut response)?;
        self.stream = Some(stream);
        Ok(response)
    }
}

impl Destination for CopyConnection<'_> {
    fn request(&mut self, order: CopyOrder, bytes: &[u8]) -> anyhow::Result<CopyResponse> {
        ensure!(!self.is_cancelled.load(Ordering::SeqCst), "the copy was interrupted");
        if matches!(order, CopyOrder::Begin) {
            self.session = rand::random();
            self.began = Instant::now();
        }

        let request =
            CopyRequest { app: self.app.clone(), volume: self.volume.clone(), session: self.session, order }
                .encode(bytes)?;
        ensure!(request.len() <= MESSAGE_MAX, "a file has too many extended attributes to be copied");
        let response = self
            .exchange(&request)
            .map_err(|e| CopyInterrupted(format!("no answer from the daemon: {e}")))?;
        let response = serde_json::from_slice::<CopyResponse>(&response)?.into_result()?;

        if matches!(&response, CopyResponse::Awaited(contents) if !contents.is_empty()) {
            self.ensure_room_on_disks()?;
        }
        if !bytes.is_empty() || matches!(response, CopyResponse::Live(_)) {
            self.waiting = None;
        }
        Ok(response)
    }

    fn show_progress(&mut self, bytes: u64) {
        if self.total_bytes == 0 || self.last_drawn.elapsed() < DRAW_INTERVAL {
            return;
        }
        self.last_drawn = Instant::now();

        let taken = self.began.elapsed();
        let total = self.total_bytes.max(bytes);
        let left_s = seconds_left(total - bytes, bytes, taken);
        print_notice(&self.bar.update(taken, bytes, total, left_s).unwrap_or_default());
    }

    fn wait(&mut self, reason: &CopyInterrupted) -> anyhow::Result<()> {
        let now = Instant::now();
        // After so long without an interruption the copy has made progress, if only in comparing.
        let since =
            self.waiting.filter(|(_, last)| now - *last < ORDER_TIMEOUT * 3).map_or(now, |(first, _)| first);
        self.waiting = Some((since, now));
        if now - since >= self.timeout {
            bail!("{reason}");
        }

        if now - since.max(self.last_notice.1) >= WAIT_NOTICE_DELAY && self.last_notice.0 != reason.0 {
            print_notice(&format!("{}Waiting: {reason}\n", self.bar.clear()));
            self.last_notice = (reason.0.clone(), now);
        }
        std::thread::sleep(RETRY_DELAY);
        Ok(())
    }
}

/// Records in the volume what a copy has brought, so that `apply` can tell later edits from the app's own changes.
pub fn record_copied(paths: &Paths, name: &ServiceName, app: &AppSpec, copy: &DataCopy) {
    let record = || {
        let mut connection = CopyConnection::waiting(paths, name, 0, RECORD_TIMEOUT);
        let now_ms = unix_ms() as i64;
        for folder in FollowedFolder::copied(app, &copy.sources, (now_ms / 1000, now_ms % 1000 * 1_000_000)) {
            FolderEdits::find(&mut connection, folder, &paths.data, &Default::default())?
                .send(&mut connection, false)?;
        }
        anyhow::Ok(())
    };
    if let Err(e) = record() {
        print_notice(&format!(
            "warning: {name}: can't record what was copied, which the next `apply` does: {e:#}\n"
        ));
    }
}

/// Warns, before a copy, of the files that it will skip.
pub fn warn_of_skipped(app: &ServiceName, copy: &DataCopy) {
    for text in copy.surveys.iter().filter_map(|survey| survey.skipped_text()) {
        print_notice(&format!("warning: {app}: {text}\n"));
    }
}

/// Warns, after a copy, of the paths at which the volume has kept its own files.
pub fn warn_of_kept(app: &ServiceName, copy: &DataCopy) {
    for path in &copy.kept {
        print_notice(&format!(
            "warning: {app}: its volume had files at {path} already, and has kept these instead of the copy\n"
        ));
    }
}
