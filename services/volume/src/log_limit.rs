//! Limits the log file of a volume process, which may run for years.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_host::threads::blocking;

/// A longer log is shortened.
const LOG_MAX_BYTES: u64 = 8 << 20;

/// How much of a log's end is kept.
const KEPT_BYTES: u64 = 1 << 20;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Drops the older lines of a log that is too long. The file stays the same one, because processes append to it.
pub(super) fn shorten(log: &Path) -> io::Result<()> {
    let mut file = match File::options().read(true).append(true).open(log) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let length = file.metadata()?.len();
    if length <= LOG_MAX_BYTES {
        return Ok(());
    }

    let mut end = vec![0; KEPT_BYTES as usize];
    file.read_exact_at(&mut end, length - KEPT_BYTES)?;
    let first_line = end.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    file.set_len(0)?;
    file.write_all(&end[first_line..])
}

/// Shortens the log regularly, for as long as the process lives.
pub(super) async fn keep_short(log: PathBuf) {
    loop {
        let path = log.clone();
        if let Err(e) = blocking(move || shorten(&path)).await {
            tracing::debug!(error = %e, "can't shorten the log");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_keeps_its_last_lines_while_it_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        shorten(&log).unwrap();
        let mut writer = File::options().create(true).append(true).open(&log).unwrap();
        writer.write_all("a line\n".repeat(1_000_000).as_bytes()).unwrap();
        shorten(&log).unwrap();
        assert_eq!(log.metadata().unwrap().len(), 7_000_000);

        writer.write_all("a line\n".repeat(200_000).as_bytes()).unwrap();
        shorten(&log).unwrap();
        writer.write_all(b"the next\n").unwrap();
        let kept = std::fs::read_to_string(&log).unwrap();
        assert!(kept.starts_with("a line\n") && kept.ends_with("a line\nthe next\n"));
        assert!(kept.len().abs_diff(KEPT_BYTES as usize) < 20, "{}", kept.len());
    }
}
