//! Free space on the disk that holds everything of this radiator: warns before it runs out and when it has, and refills
//! the log's reserve once there is enough again. The container engine's disk is watched too.

use super::volume_space;
use crate::apps::app_files::{apps_here, kept_warnings};
use crate::containers::Containers;
use crate::health::fill_rate::FillRate;
use crate::observed::SharedObserved;
use crate::volumes::former_images;
use crate::volumes::write_back::served_by;
use anyhow::Context as _;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_backup::restore::count_sets_aside;
use thermidor_backup::volume_files::{BEFORE, EARLIER};
use thermidor_host::disk_space::{DiskSpace, FILES_LOW, FILES_MIN};
use thermidor_host::paths::Paths;
use thermidor_host::threads::blocking;
use thermidor_model::problem::{Problem, ProblemCode};
use thermidor_model::{NodeId, State, VolumeName};
use thermidor_raft::{Node, Reserve};
use thermidor_worker::Worker;
use tracing::debug;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Less than this counts as full: the file system needs it for itself.
const FREE_MIN_BYTES: u64 = 1 << 20;

/// The free space that must remain beside the reserve before it is refilled, so that the reserve does not fill the
/// disk.
const REFILL_MARGIN_BYTES: u64 = 16 << 20;

const ENGINE_CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// The warning about this disk, if there is one.
fn disk_problem(space: DiskSpace, data: &Path, reserve_missing: u64, rate: &mut FillRate) -> Option<Problem> {
    let filling = rate.warning(space, Instant::now());
    let mib = |bytes: u64| bytes >> 20;
    let free = mib(space.free);
    let size = mib(space.size);
    let data = data.display();

    if space.free < FREE_MIN_BYTES || reserve_missing > 0 {
        let hint = format!(
            "free some space on this disk, but delete nothing in {data}: it holds the home's data. Services that stopped \
             then continue automatically"
        );
        Some(full(format!("the disk is full: {free} of {size} MiB are free under {data}")).advise(". ", hint))
    } else if let Some(filling) = filling
        && !is_out_of_files(space)
    {
        let problem =
            full(format!("the disk is nearly full: {free} of {size} MiB are free under {data}{filling}"));
        Some(problem.advise(". ", format!("free some space on it, but delete nothing in {data}")))
    } else {
        inode_problem(space, &data)
    }
}

fn is_out_of_files(space: DiskSpace) -> bool {
    space.free_files.is_some_and(|files| files < FILES_MIN)
}

/// The warning about a disk that has free bytes but hardly any room for more files.
fn inode_problem(space: DiskSpace, data: &impl std::fmt::Display) -> Option<Problem> {
    let files = space.free_files.filter(|files| *files < FILES_LOW)?;
    let hint = format!(
        "delete files that nobody needs on this disk (`du --inodes` shows where many are), but none in {data}: it \
         holds the home's data"
    );
    let text = if is_out_of_files(space) {
        format!("the disk is full: it has no room for more files, although {} MiB are free", space.free >> 20)
    } else {
        format!("the disk is nearly full: it has room for only {files} more files")
    };
    Some(full(text).advise(". ", hint))
}

fn full(text: String) -> Problem {
    Problem::new(ProblemCode::DiskFull, text)
}

/// Checks the free space of the disk with the home's data, and of the volumes that are served here.
pub struct DiskSpaceMonitor {
    node: Node,
    paths: Paths,
    shared: SharedObserved,
    disk_rate: FillRate,
    volume_rates: Arc<parking_lot::Mutex<BTreeMap<VolumeName, FillRate>>>,
}

impl DiskSpaceMonitor {
    pub fn new(node: Node, paths: Paths, shared: SharedObserved) -> Self {
        Self { disk_rate: FillRate::default(), volume_rates: Arc::default(), node, paths, shared }
    }

    async fn check_disk(&mut self, state: Arc<State>) {
        let on_disk = self.paths.clone();
        let reserve = self.node.reserve().clone();
        let measuring = tokio::task::spawn_blocking(move || {
            // An image that can't be read is no room for anything; the new replica logs why.
            let reusable = former_images::reusable_bytes(&on_disk, &state).unwrap_or_default();
            (measure_and_refill(&on_disk.data, &reserve), space_for_volumes(&on_disk.data), reusable)
        });
        let (measured, space, reusable) =
            measuring.await.unwrap_or_else(|e| (Err(io::Error::other(e)), None, BTreeMap::new()));

        let disk_warning = match measured {
            Ok((space, missing)) => disk_problem(space, &self.paths.data, missing, &mut self.disk_rate),
            Err(e) => Some(full(format!("can't read the free space of the disk: {e}"))),
        };
        self.shared.record_disk_problem(disk_warning);
        self.shared.lock().record_disk_space(space, reusable);
    }

    async fn check_volumes(&self, state: Arc<State>) -> anyhow::Result<()> {
        let me = self.node.id();
        let paths = self.paths.clone();
        let rates = self.volume_rates.clone();
        let serves = served_by(&state, me).next().is_some() || apps_here(&state, me).next().is_some();
        let of_volumes = move || {
            [
                volume_space::problems_of_served_volumes(&state, me, &paths, &mut rates.lock()),
                kept_warnings(&state, me, &paths),
                set_aside_warnings(&state, me, &paths),
            ]
            .concat()
        };

        let problems = if serves {
            tokio::task::spawn_blocking(of_volumes)
                .await
                .context("can't read the free space of the volumes")?
        } else {
            Vec::new()
        };
        self.shared.lock().record_full_volumes(problems);
        Ok(())
    }
}

impl Worker for DiskSpaceMonitor {
    fn name(&self) -> &'static str {
        "disk-space"
    }

    fn interval(&self) -> Option<Duration> {
        Some(CHECK_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        self.check_disk(state.clone()).await;

        // Reading a paused volume would wait until the pause ends.
        if self.shared.lock().has_paused_lease() {
            return Ok(());
        }
        self.check_volumes(state).await
    }
}

/// Returns the space of the disk with the volumes, which may be a disk of their own.
fn space_for_volumes(data: &Path) -> Option<DiskSpace> {
    DiskSpace::of(&data.join("volumes")).or_else(|_| DiskSpace::of(data)).ok()
}

/// Returns the disk's space, and the bytes that the log's reserve lacks. Refills the reserve if there is room.
fn measure_and_refill(data: &Path, reserve: &Reserve) -> io::Result<(DiskSpace, u64)> {
    let space = DiskSpace::of(data)?;
    let mut missing = reserve.missing_bytes()?;
    if missing > 0 && space.free > missing + REFILL_MARGIN_BYTES {
        reserve.refill()?;
        missing = 0;
    }
    Ok((space, missing))
}

/// Reminds of the files that going back has set aside. Blocks.
fn set_aside_warnings(state: &State, node: NodeId, paths: &Paths) -> Vec<Problem> {
    let mut all = Vec::new();
    for service in state.services.keys().filter(|service| state.is_active_on(service, node)) {
        // Until these have ended, the folder belongs to the update or the restore.
        if state.open_update(service).is_some() || state.restores.contains_key(service) {
            continue;
        }

        for (volume, _) in state.volumes_of(service) {
            let root = paths.volume(volume.as_str()).join("mnt");
            // A volume that can't be read has a problem of its own.
            let Ok(sets @ 1..) = count_sets_aside(&root) else { continue };

            let text = format!(
                "what was written to {service} before it went back is in {}, and in no backup",
                root.join(BEFORE).display()
            );
            let copy = match (state.declared_app(service), sets) {
                (Some(_), 1) => {
                    format!("fetch what you need with `thermidor cp --set-aside {service}:PATH .`")
                }
                (Some(_), _) => format!(
                    "it has {sets} sets of files, of which 1 is the newest: fetch what you need from each, as with \
                     `thermidor cp --set-aside=2 {service}:PATH .`"
                ),
                (None, 1) => "copy what you need".to_owned(),
                (None, _) => format!("copy what you need, also from {EARLIER} in it"),
            };
            let hint = format!("{copy}, then delete that folder with `rm -r`");
            all.push(Problem::new(ProblemCode::FilesKept, text).about(service).advise(". ", hint));
        }
    }
    all
}

/// Warns when the disk with the container engine's images is nearly full, if that is not the disk of the home's data.
pub struct EngineDiskMonitor {
    containers: Containers,
    /// Where the engine keeps its images. It is empty while that is unknown.
    folders: Vec<PathBuf>,
}

impl EngineDiskMonitor {
    pub fn new(containers: Containers) -> Self {
        Self { folders: Vec::new(), containers }
    }
}

impl Worker for EngineDiskMonitor {
    fn name(&self) -> &'static str {
        "engine-disk-space"
    }

    fn interval(&self) -> Option<Duration> {
        Some(ENGINE_CHECK_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        // An engine keeps its folders until it is restarted.
        if self.containers.shared.lock().is_engine_down() {
            self.folders.clear();
        } else if self.folders.is_empty() {
            let response = self.containers.engine.image_folders().await;
            self.folders =
                response.inspect_err(|e| debug!("the engine's folders are unknown: {e}")).unwrap_or_default();
        }

        let of_engine = self.folders.clone();
        let data = self.containers.paths.data.clone();
        let problem = blocking(move || engine_disk_nearly_full(&of_engine, &data)).await;
        self.containers.shared.lock().set_problems(ProblemCode::EngineDiskFull, Vec::from_iter(problem));
        Ok(())
    }
}

fn engine_disk_nearly_full(folders: &[PathBuf], data: &Path) -> Option<Problem> {
    let device = |path: &Path| path.metadata().ok().map(|about| about.dev());
    let apart = folders.iter().filter(|folder| device(folder) != device(data));
    let mut spaces = apart.filter_map(|folder| Some((folder, DiskSpace::of(folder).ok()?)));
    let (folder, space) = spaces.find(|(_, space)| space.is_nearly_full())?;

    let free = space.free >> 20;
    let folder = folder.display();
    let text = format!("the container engine's disk is nearly full: {free} MiB are free under {folder}");

    let problem = Problem::new(ProblemCode::EngineDiskFull, text);
    Some(problem.advise(". ", "free some space on that disk; `docker system df` shows what the engine uses"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_disk_is_called_nearly_full_and_full_with_figures() {
        let data = Path::new("/var/lib/thermidor");
        let message = |free, size, missing| {
            disk_problem(
                DiskSpace { free, size, used: size - free, free_files: None },
                data,
                missing,
                &mut FillRate::default(),
            )
            .map(|problem| problem.to_string())
        };
        assert_eq!(message(56 * GIB, 500 * GIB, 0), None);
        assert!(message(50 * GIB, 500 * GIB, 0).unwrap().contains("90 % is used"));
        let nearly = message(20 << 20, 480 << 20, 0).unwrap();
        assert!(nearly.contains("nearly full: 20 of 480 MiB are free under /var/lib/thermidor"), "{nearly}");
        let full = message(1 << 19, 480 << 20, 0).unwrap();
        assert!(full.contains("the disk is full: 0 of 480 MiB"), "{full}");
        assert!(
            message(9 << 20, 480 << 20, 1).unwrap().contains("the disk is full"),
            "the log lives on its reserve"
        );
    }

    #[test]
    fn a_disk_without_room_for_more_files_is_full_whatever_is_free() {
        let disk_warning = |free, free_files| {
            let space = DiskSpace { free, size: 500 * GIB, used: 500 * GIB - free, free_files };
            disk_problem(space, Path::new("/var/lib/thermidor"), 0, &mut FillRate::default())
                .map(|problem| problem.to_string())
        };
        let message = |free_files| disk_warning(300 * GIB, free_files);
        assert_eq!(message(None), None, "the file system has no limit");
        assert_eq!(message(Some(FILES_LOW)), None);
        let nearly = message(Some(500)).unwrap();
        assert!(
            nearly.starts_with("the disk is nearly full: it has room for only 500 more files"),
            "{nearly}"
        );
        let full = message(Some(0)).unwrap();
        assert!(full.starts_with("the disk is full: it has no room for more files"), "{full}");
        assert!(full.contains("Delete files") && full.contains("none in /var/lib/thermidor"), "{full}");
        let both = disk_warning(GIB / 2, Some(0)).unwrap();
        assert!(both.starts_with("the disk is full"), "not only nearly full: {both}");
    }

    #[test]
    fn the_reserve_is_taken_back_once_there_is_room() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::open(dir.path()).unwrap();
        std::fs::File::options().write(true).open(dir.path().join("reserve")).unwrap().set_len(0).unwrap();
        assert!(reserve.missing_bytes().unwrap() > 0);
        measure_and_refill(dir.path(), &reserve).unwrap();
        assert_eq!(reserve.missing_bytes().unwrap(), 0);
    }

    #[test]
    fn a_small_disk_of_the_engine_is_reported_unless_the_homes_data_are_on_it_too() {
        let data = tempfile::tempdir().unwrap();
        let disk = tempfile::tempdir().unwrap();

        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=8m", "none"]).arg(disk.path()).status();
        assert!(mounted.unwrap().success());
        let folders = ["/no/such/folder".into(), disk.path().to_owned()];
        let apart = engine_disk_nearly_full(&folders, data.path());
        let shared = engine_disk_nearly_full(&folders, disk.path());
        assert!(Command::new("umount").arg(disk.path()).status().unwrap().success());

        assert!(apart.unwrap().text.contains("8 MiB are free"));
        assert_eq!(shared, None);
    }
}
