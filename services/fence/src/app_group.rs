//! Resets and removes the control group of an app, which is still there when its parts have ended.

use super::freezer::thaw;
use super::{FenceTarget, is_empty};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};
use thermidor_host::cgroup::{Hierarchy, is_gone};
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_host::threads::blocking;
use tokio::process::Command;

/// How long Podman's monitors, or systemd, may take to leave a group.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the app's group, if there is one and nothing runs in it. This blocks.
fn empty_group(id: String) -> io::Result<Option<PathBuf>> {
    let Some(group) = FenceTarget::Container(id).cgroups().map_err(io::Error::other)?.pop() else {
        return Ok(None);
    };
    Ok(is_empty(&group).map_err(io::Error::other)?.then_some(group))
}

/// Thaws an app's empty group and lifts its CPU quota, in case an earlier run of the app has left it frozen or
/// limited.
pub async fn reset_app_group(id: String) -> io::Result<()> {
    blocking(move || {
        let Some(group) = empty_group(id)? else { return Ok(()) };
        thaw(&group)?;
        CpuGroup::of_container(&group).release(None)
    })
    .await
}

/// Removes the group of an app whose containers are gone.
pub async fn remove_app_group(id: String) -> io::Result<()> {
    let Some(group) = blocking(move || empty_group(id)).await? else { return Ok(()) };

    let removed = async {
        match group.file_name().and_then(|name| name.to_str()).filter(|name| name.ends_with(".slice")) {
            Some(slice) => stop_slice(slice).await,
            None => remove_everywhere(&group).await,
        }
    };
    tokio::time::timeout(REMOVE_TIMEOUT, removed).await?
}

/// Has systemd remove a slice. It would not set up a slice again whose folder somebody else has removed.
async fn stop_slice(slice: &str) -> io::Result<()> {
    let output = Command::new("systemctl").args(["stop", slice]).kill_on_drop(true).output().await?;
    if output.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}

/// Removes a group from all hierarchies. In version 1 it has the same path in each of them.
async fn remove_everywhere(group: &Path) -> io::Result<()> {
    let roots: Vec<PathBuf> = Hierarchy::all()?.into_iter().map(|hierarchy| hierarchy.root).collect();
    let relative = roots.iter().find_map(|root| group.strip_prefix(root).ok());
    let relative = relative.ok_or_else(|| io::Error::other("it is in no mounted hierarchy"))?;

    for root in &roots {
        loop {
            match remove_tree(&root.join(relative)) {
                Err(e) if e.kind() == io::ErrorKind::ResourceBusy => tokio::time::sleep(POLL_INTERVAL).await,
                Err(e) if !is_gone(&e) => return Err(e),
                _ => break,
            }
        }
    }
    Ok(())
}

fn remove_tree(group: &Path) -> io::Result<()> {
    for entry in fs::read_dir(group)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    fs::remove_dir(group)
}
