//! Our own workloads: mail delivery, and many small files.

use anyhow::{Context, Result, ensure};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Parallel deliverers, each with its own Maildir.
const DELIVERERS: usize = 8;
const MESSAGE_BYTES: usize = 10_240;
/// How long mail is delivered.
const MAIL_TIME: Duration = Duration::from_secs(3);

/// Number of small files.
const FILES: usize = 1000;
const FILE_BYTES: usize = 4096;
/// Small files per folder.
const FILES_PER_FOLDER: usize = 100;

/// Waits until a condition is true, for at most this time; returns whether it is.
pub fn wait_until(timeout: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !is_done() {
        if began.elapsed() > timeout {
            return false;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    true
}

/// The contents of a message, which differ for each name.
pub fn content(name: &str) -> Vec<u8> {
    let line = format!("{name}\n");
    line.bytes().cycle().take(MESSAGE_BYTES).collect()
}

/// Delivers one message like a mail server: writes and fsyncs it in `tmp`, renames it to `new`, fsyncs that folder.
/// Returns its path.
fn deliver(maildir: &Path, name: &str) -> io::Result<PathBuf> {
    let tmp = maildir.join("tmp").join(name);
    let new = maildir.join("new").join(name);
    let mut file = File::create(&tmp)?;
    file.write_all(&content(name))?;
    file.sync_all()?;
    drop(file);
    fs::rename(&tmp, &new)?;
    File::open(maildir.join("new"))?.sync_all()?;
    Ok(new)
}

/// Delivers messages in parallel until `stop` is set or a delivery fails. Returns the delivered messages and the first
/// error.
pub fn deliver_until(
    dir: &Path,
    run: &str,
    stop: &(impl Fn() -> bool + Sync),
) -> Result<(Vec<PathBuf>, Option<io::Error>)> {
    let maildir = |n: usize| dir.join(format!("box{n}"));
    for n in 0..DELIVERERS {
        for folder in ["tmp", "new"] {
            let path = maildir(n).join(folder);
            fs::create_dir_all(&path).with_context(|| format!("make {}", path.display()))?;
        }
    }

    let failed = AtomicBool::new(false);
    let run_deliverer = |n: usize| {
        let mut acknowledged = Vec::new();
        while !stop() && !failed.load(Ordering::Relaxed) {
            match deliver(&maildir(n), &format!("{run}-{n}-{}", acknowledged.len())) {
                Ok(path) => acknowledged.push(path),
                Err(e) => {
                    failed.store(true, Ordering::Relaxed);
                    return (acknowledged, Some(e));
                }
            }
        }
        (acknowledged, None)
    };

    let all: Vec<_> = std::thread::scope(|scope| {
        let started: Vec<_> = (0..DELIVERERS).map(|n| scope.spawn(move || run_deliverer(n))).collect();
        started.into_iter().map(|t| t.join().unwrap_or_else(|p| std::panic::resume_unwind(p))).collect()
    });

    let mut acknowledged = Vec::new();
    let mut error = None;
    for (paths, failure) in all {
        acknowledged.extend(paths);
        error = error.or(failure);
    }
    Ok((acknowledged, error))
}

/// Delivers messages for a while, then reads all of them; returns messages/s.
pub fn mail(dir: &Path) -> Result<f64> {
    let dir = dir.join("mail");
    let began = Instant::now();
    let (acknowledged, error) = deliver_until(&dir, "mail", &|| began.elapsed() >= MAIL_TIME)?;
    let seconds = began.elapsed().as_secs_f64();

    if let Some(error) = error {
        return Err(error).with_context(|| format!("deliver in {}", dir.display()));
    }
    let lost = missing(&acknowledged);
    ensure!(lost.is_empty(), "{} messages are not as delivered, such as {:?}", lost.len(), lost[0]);
    fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))?;
    Ok(acknowledged.len() as f64 / seconds)
}

/// The messages that are missing or changed.
pub fn missing(acknowledged: &[PathBuf]) -> Vec<PathBuf> {
    let is_whole = |path: &Path| {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        fs::read(path).is_ok_and(|bytes| bytes == content(&name))
    };
    acknowledged.iter().filter(|path| !is_whole(path)).cloned().collect()
}

/// Creates small files, then syncs the file system; returns files/s.
pub fn small_files(dir: &Path) -> Result<f64> {
    let dir = dir.join("small");
    fs::create_dir(&dir).with_context(|| format!("make {}", dir.display()))?;
    let bytes = [7_u8; FILE_BYTES];
    let file_system = File::open(&dir)?;

    let began = Instant::now();
    for n in 0..FILES {
        let folder = dir.join((n / FILES_PER_FOLDER).to_string());
        if n % FILES_PER_FOLDER == 0 {
            fs::create_dir(&folder)?;
        }
        fs::write(folder.join(n.to_string()), bytes)?;
    }
    rustix::fs::syncfs(&file_system).context("syncfs")?;
    let seconds = began.elapsed().as_secs_f64();

    drop(file_system);
    fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))?;
    Ok(FILES as f64 / seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_delivered_is_there_and_what_was_changed_or_lost_is_missed() {
        let dir = tempfile::tempdir().unwrap();
        let count = std::sync::atomic::AtomicUsize::new(0);
        let stop = || count.fetch_add(1, Ordering::Relaxed) > 40;
        let (acknowledged, error) = deliver_until(dir.path(), "t", &stop).unwrap();

        assert!(error.is_none() && !acknowledged.is_empty());
        assert!(missing(&acknowledged).is_empty());

        fs::write(&acknowledged[0], "else").unwrap();
        assert_eq!(missing(&acknowledged), [acknowledged[0].clone()]);
        fs::remove_file(&acknowledged[0]).unwrap();
        assert_eq!(missing(&acknowledged), [acknowledged[0].clone()]);
    }

    #[test]
    fn a_folder_that_fails_ends_the_delivery() {
        let dir = tempfile::tempdir().unwrap();
        let began = Instant::now();
        let broken = || {
            fs::remove_dir_all(dir.path().join("box0")).ok();
            began.elapsed() > Duration::from_secs(20)
        };
        let (_, error) = deliver_until(dir.path(), "t", &broken).unwrap();
        assert!(error.is_some() && began.elapsed() < Duration::from_secs(20));
    }
}
