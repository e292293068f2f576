//! Warns when the disk with the container engine's images is nearly full, if that is not the disk of the home's data.

use crate::containers::Containers;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::threads::blocking;
use thermidor_host::ticks::tick;
use thermidor_model::{Problem, ProblemCode};
use tracing::debug;

const CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Runs for as long as the daemon lives.
pub async fn run(containers: Containers) {
    let mut folders = Vec::new();
    loop {
        // An engine keeps its folders until it is restarted.
        if containers.shared.lock().engine_trouble.is_some() {
            folders.clear();
        } else if folders.is_empty() {
            let asked = containers.engine.image_folders().await;
            folders =
                asked.inspect_err(|e| debug!("the engine's folders are unknown: {e}")).unwrap_or_default();
        }
        let (of_engine, data) = (folders.clone(), containers.paths.data.clone());
        let problem = blocking(move || nearly_full(&of_engine, &data)).await;
        containers.shared.lock().set_problems(ProblemCode::EngineDiskFull, Vec::from_iter(problem));
        tick(CHECK_INTERVAL).await;
    }
}

fn nearly_full(folders: &[PathBuf], data: &Path) -> Option<Problem> {
    let device = |path: &Path| path.metadata().ok().map(|about| about.dev());
    let apart = folders.iter().filter(|folder| device(folder) != device(data));
    let mut spaces = apart.filter_map(|folder| Some((folder, DiskSpace::of(folder).ok()?)));
    let (folder, space) = spaces.find(|(_, space)| space.is_nearly_full())?;
    let (free, folder) = (space.free >> 20, folder.display());
    let text = format!("the container engine's disk is nearly full: {free} MiB are free under {folder}");

    let problem = Problem::new(ProblemCode::EngineDiskFull, text);
    Some(problem.advise(". ", "free some space on that disk; `docker system df` shows what the engine uses"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_small_disk_of_the_engine_is_reported_unless_the_homes_data_are_on_it_too() {
        let (data, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=8m", "none"]).arg(disk.path()).status();
        assert!(mounted.unwrap().success());
        let folders = ["/no/such/folder".into(), disk.path().to_owned()];
        let [apart, shared] = [&data, &disk].map(|data| nearly_full(&folders, data.path()));
        assert!(Command::new("umount").arg(disk.path()).status().unwrap().success());
        assert!(apart.unwrap().text.contains("8 MiB are free"));
        assert_eq!(shared, None);
    }
}
