//! Copies a volume's files into a folder.

use std::io;
use std::path::Path;
use std::process::Stdio;
use tokio::process::Command;

/// With owners, permissions, times, extended attributes, hard links and holes. A file that is already there with
/// the same time stays. Ends when it is dropped.
pub async fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    let mut command = Command::new("cp");
    command
        .args(["--archive", "--update", "--reflink=auto", "--no-target-directory", "--"])
        .arg(from.join("."))
        .arg(to);
    let done = command.env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true).output().await?;
    let words = String::from_utf8_lossy(&done.stderr);
    match done.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(words.lines().next().unwrap_or("cp failed"))),
    }
}
