//! Files of the home's copy that are on this machine only while a command needs them. They may have passwords.

use super::source_tree::TreeEntry;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;
use tokio::signal::unix::{SignalKind, signal};

/// All paths that this process has borrowed.
static BORROWED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Absolute paths of files and folders, which are removed when this is dropped or a signal ends the command.
#[derive(Default)]
pub struct BorrowedFiles(BTreeSet<PathBuf>);

impl BorrowedFiles {
    pub fn paths(&self) -> &BTreeSet<PathBuf> {
        &self.0
    }

    pub(super) fn create(&mut self, path: &Path, entry: &TreeEntry) -> io::Result<()> {
        static LISTEN: Once = Once::new();
        let mut listening = Ok(());
        LISTEN.call_once(|| listening = remove_on_signals());
        listening?;

        let mut all = BORROWED.lock();
        for new in path.ancestors().take_while(|it| is_missing(it)) {
            self.0.insert(new.to_owned());
            all.insert(new.to_owned());
        }
        entry.create(path)
    }

    /// Leaves the files on this machine for good, and returns their paths.
    pub(super) fn keep(&mut self) -> BTreeSet<PathBuf> {
        BORROWED.lock().retain(|path| !self.0.contains(path));
        std::mem::take(&mut self.0)
    }
}

impl Drop for BorrowedFiles {
    fn drop(&mut self) {
        let mut all = BORROWED.lock();
        remove(&self.0);
        all.retain(|path| !self.0.contains(path));
    }
}

pub(super) fn is_missing(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
}

fn remove(paths: &BTreeSet<PathBuf>) {
    for path in paths.iter().rev() {
        if let Err(e) = std::fs::remove_file(path).or_else(|_| std::fs::remove_dir(path)) {
            eprintln!("warning: {} was written from the home's copy, and stays: {e}", path.display());
        }
    }
}

fn remove_on_signals() -> io::Result<()> {
    // A command under `nohup` has no terminal, and must go on after a hangup.
    let hangup = io::stdin().is_terminal().then(SignalKind::hangup);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    for kind in [SignalKind::interrupt(), SignalKind::terminate()].into_iter().chain(hangup) {
        let mut signals = runtime.block_on(async { signal(kind) })?;
        runtime.spawn(async move {
            signals.recv().await;
            remove_and_exit(kind.as_raw_value());
        });
    }

    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    Ok(())
}

/// A shell stops its script and restores the terminal only if the signal itself ends the process. `exec` brings back
/// the signal's default action.
fn remove_and_exit(signal_number: i32) {
    let all = BORROWED.lock();
    remove(&all);
    let _no_shell = Command::new("sh").args(["-c", &format!("kill -{signal_number} $$")]).exec();
    std::process::exit(128 + signal_number);
}
