//! A sandbox's own file system, so that a task can fill nothing else.

use anyhow::{Context, ensure};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::{remove_dir_if_there, remove_if_there};
use thermidor_services::recipe::boinc::USER;
use tokio::process::Command;

/// A mounted file system for one sandbox. Drop it once the sandbox has started. The space is free again when the
/// sandbox ends, whatever becomes of the daemon.
pub struct WorkDisk(PathBuf);

async fn run(command: &mut Command) -> anyhow::Result<()> {
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    let output = command.output().await.with_context(|| format!("can't run {name}"))?;
    ensure!(output.status.success(), "{name} has failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

impl WorkDisk {
    pub async fn mount(at: PathBuf, bytes: u64) -> anyhow::Result<Self> {
        fs::create_dir(&at)?;
        let image = at.with_extension("img");
        let disk = Self(at);

        let file = File::create(&image)?;
        match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
            Err(Errno::OPNOTSUPP) => file.set_len(bytes)?,
            reserved => reserved.context("can't reserve the disk of a task")?,
        }

        let options = format!("nodiscard,root_owner={USER}:{USER}");
        run(Command::new("mkfs.ext4")
            .args(["-q", "-F", "-m", "0", "-O", "^has_journal", "-E", &options])
            .arg(&image))
        .await?;

        // `noinit_itable`: if the kernel zeroed the inode tables later, that would give the reserved space back.
        run(Command::new("mount").args(["-o", "loop,nodev,nosuid,noinit_itable"]).arg(&image).arg(&disk.0))
            .await?;
        Ok(disk)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

fn detach(at: &Path) -> io::Result<()> {
    match unmount(at, UnmountFlags::DETACH) {
        Ok(()) | Err(Errno::INVAL | Errno::NOENT) => Ok(()),
        Err(e) => Err(e.into()),
    }
}

impl Drop for WorkDisk {
    fn drop(&mut self) {
        let removed = detach(&self.0).and_then(|()| fs::remove_dir(&self.0));
        if let Err(error) = remove_if_there(&self.0.with_extension("img")).and(removed) {
            tracing::warn!("can't remove {}: {error}", self.0.display());
        }
    }
}

/// Removes a lane's folder, with whatever an earlier daemon has left mounted in it.
pub fn remove_all(folder: &Path) -> io::Result<()> {
    fs::read_dir(folder)?.try_for_each(|entry| detach(&entry?.path()))?;
    remove_dir_if_there(folder).map(drop)
}
