//! When this member last led its home, so that the length of a power cut is known afterwards. The time is that of an
//! empty file, which is never flushed: losing an update costs a minute of that length.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use thermidor_host::durable_file::remove_if_there;
use thermidor_host::paths::Paths;
use thermidor_model::name::UnixMs;
use tracing::warn;

/// The file's name in the data folder. A namesake in the run folder shows that the machine has not restarted.
const FILE: &str = "last-lead";

const RECORD_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps the file's time up to date while this member leads, and removes the file when it does not.
pub struct LastLead {
    file: PathBuf,
    /// Whether this member led when the file was last updated, and when that was.
    recorded: Option<(bool, Instant)>,
}

impl LastLead {
    /// Also returns when this member last led, if the machine has restarted since.
    pub fn open(paths: &Paths) -> (Self, Option<UnixMs>) {
        let file = paths.data.join(FILE);
        let has_restarted = File::create_new(paths.run.join(FILE)).is_ok();
        let modified = file.metadata().and_then(|file| file.modified()).ok();
        let led_ms =
            modified.and_then(|at| at.duration_since(UNIX_EPOCH).ok()).map(|at| at.as_millis() as u64);
        (Self { file, recorded: None }, if has_restarted { led_ms } else { None })
    }

    pub fn record(&mut self, leads: bool) {
        if self.recorded.is_some_and(|(led, at)| led == leads && (!leads || at.elapsed() < RECORD_INTERVAL)) {
            return;
        }

        self.recorded = Some((leads, Instant::now()));
        let recorded: io::Result<()> = if leads {
            File::create(&self.file).and_then(|file| file.set_modified(SystemTime::now()))
        } else {
            remove_if_there(&self.file).map(drop)
        };
        if let Err(e) = recorded {
            warn!("can't write {}, so a power cut may be missing from the events: {e}", self.file.display());
        }
    }
}
