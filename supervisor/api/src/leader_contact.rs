//! Records when the daemon last knew everything that the home had agreed on, for a `rescue` after it has stopped. The
//! file is in the run folder, so a machine that was off has none. Its time counts from the boot, so a wrong clock does
//! no harm.

use std::io;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;
use thermidor_host::durable_file::{read_if_there, write_volatile};
use thermidor_host::paths::Paths;

/// How long a contact counts as recent: long enough to notice that the home is down and to rescue it.
const RECENT_MAX: Duration = Duration::from_secs(15 * 60);

fn file(paths: &Paths) -> PathBuf {
    paths.run.join("leader-contact")
}

/// Records that the leader has just confirmed this member's state.
pub fn record(paths: &Paths) -> io::Result<()> {
    write_volatile(&file(paths), boottime_ns().to_string().as_bytes())
}

pub fn is_recent(paths: &Paths) -> io::Result<bool> {
    let recorded = read_if_there(&file(paths))?;
    let recorded_ns = recorded.and_then(|text| String::from_utf8(text).ok()?.parse::<u64>().ok());
    let age_ns = recorded_ns.and_then(|then| boottime_ns().checked_sub(then));
    Ok(age_ns.is_some_and(|age| Duration::from_nanos(age) <= RECENT_MAX))
}
