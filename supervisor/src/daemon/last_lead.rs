//! When this member last led its home, so that the length of a power cut is known afterwards. It is the time stamp of an
//! empty file, which is never flushed: losing it costs a minute of that length.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use thermidor_host::durable_file::remove_if_there;
use thermidor_host::paths::Paths;
use thermidor_model::name::UnixMs;
use tracing::warn;

/// In the data folder. One of the same name in the run folder shows that the machine has not restarted.
const FILE: &str = "last-lead";

const NOTE_EVERY: Duration = Duration::from_secs(60);

pub struct LastLead {
    file: PathBuf,
    noted: Option<(bool, Instant)>,
}

impl LastLead {
    /// Also returns that time, if the machine has restarted since.
    pub fn open(paths: &Paths) -> (Self, Option<UnixMs>) {
        let file = paths.data.join(FILE);
        let has_restarted = File::create_new(paths.run.join(FILE)).is_ok();
        let led = file.metadata().and_then(|file| file.modified()).ok().filter(|_| has_restarted);
        let led_ms = led.and_then(|at| at.duration_since(UNIX_EPOCH).ok()).map(|at| at.as_millis() as u64);
        (Self { file, noted: None }, led_ms)
    }

    pub fn note(&mut self, leads: bool) {
        if self.noted.is_some_and(|(led, at)| led == leads && (!leads || at.elapsed() < NOTE_EVERY)) {
            return;
        }
        self.noted = Some((leads, Instant::now()));
        let noted: io::Result<()> = if leads {
            File::create(&self.file).and_then(|file| file.set_modified(SystemTime::now()))
        } else {
            remove_if_there(&self.file).map(drop)
        };
        if let Err(e) = noted {
            warn!("can't write {}, so a power cut may be missing from the events: {e}", self.file.display());
        }
    }
}
