//! The source of a backup: all volumes of a service at one moment, as snapshots or as copies of folders. Backups that
//! begin together share one; a slow one keeps it while later ones take their own.

use super::database_copies::{DatabaseCopies, LiveFolder};
use super::holds::HoldClaim;
use super::queue::BackupQueue;
use super::{Backups, folder_copy, host_folders};
use anyhow::Context as _;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_host::threads::blocking;
use thermidor_model::backup::{BackupMode, Subject};
use thermidor_model::backup_images::PartImage;
use thermidor_model::backup_sources::folder_name;
use thermidor_model::state::State;
use thermidor_model::volume_history::VolumePosition;
use thermidor_model::{ServiceName, SnapshotName, VolumeName};
use thermidor_radiator::volumes::write_back;
use thermidor_raft::{Node, StateWatch};
use thermidor_volume::control::VolumeControl;
use thermidor_volume::host_path::Folder;
use thermidor_volume::image::position::read_position;
use thermidor_volume::snapshot::SnapshotPurpose;

/// How long a service may be held for snapshots. On a standby each waits a few seconds for a flush.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(20);

/// Files that do not change until they are released, unless they are folders of a service that keeps running.
pub struct BackupSource {
    /// When the files were captured, in Unix milliseconds.
    pub taken: u64,
    /// Where each volume is read; empty for the home itself.
    pub volumes: Vec<(VolumeName, PathBuf)>,
    /// The positions of the replicated volumes.
    pub positions: Vec<VolumePosition>,
    /// Whether the snapshots have all that the service had written, and nothing beyond these positions.
    is_at_positions: bool,
    /// The images that have written the files.
    pub images: Vec<PartImage>,
    /// The `host:` folders, which are read in place.
    pub folders: BTreeSet<String>,
    /// Patterns for `VOLUME/PATH` that are left out.
    pub exclude: Vec<String>,
    /// Copies of the databases in the folders that are read in place.
    pub(super) databases: DatabaseCopies,
    /// The name of the snapshots, and of the folder with the copies.
    name: SnapshotName,
    snapshots: Vec<(VolumeName, VolumeControl)>,
    copies: Option<PathBuf>,
    queue: BackupQueue,
}

impl Drop for BackupSource {
    fn drop(&mut self) {
        self.queue.lock().snapshots.remove(&self.name);
    }
}

impl BackupSource {
    pub async fn take(backups: &Backups, state: &State, subject: &Subject) -> anyhow::Result<Self> {
        let Subject::Service(service) = subject else { return Self::empty(&backups.queue) };
        let capturing = backups.queue.lock().capturing.entry(service.clone()).or_default().clone();
        let _capture_guard = capturing.lock().await;

        let mut source = Self::empty(&backups.queue)?;
        match source.capture(backups, state, service).await {
            Ok(()) => Ok(source),
            Err(e) => {
                source.release().await;
                Err(e)
            }
        }
    }

    fn empty(queue: &BackupQueue) -> anyhow::Result<Self> {
        let taken = unix_ms();
        let mut number = taken;
        let name = loop {
            let name = SnapshotName::new(SnapshotPurpose::backup_name(number))?;
            if queue.lock().snapshots.insert(name.clone()) {
                break name;
            }
            number += 1;
        };

        Ok(Self {
            taken,
            volumes: Vec::new(),
            positions: Vec::new(),
            is_at_positions: false,
            images: Vec::new(),
            folders: BTreeSet::new(),
            exclude: Vec::new(),
            databases: DatabaseCopies::default(),
            name,
            snapshots: Vec::new(),
            copies: None,
            queue: queue.clone(),
        })
    }

    async fn capture(
        &mut self,
        backups: &Backups,
        state: &State,
        service: &ServiceName,
    ) -> anyhow::Result<()> {
        let paths = &backups.paths;
        let home = state.home.clone().context("this home is not created yet")?;
        let spec = state.spec().context("this home has no home.yaml")?;

        host_folders::ensure_present(backups, state, service).await?;
        if let Some(declared) = spec.services.get(service) {
            self.folders = declared.backed_up_folders().cloned().collect();
            self.exclude = declared.backup_exclusions();
            self.exclude.extend(host_folders::own_folders_inside(state, service, &paths.data));
        }

        for (name, volume) in state.volumes_of(service) {
            if volume.driver.is_folder() {
                let folder =
                    Folder::new(paths.volume(name.as_str()), home.clone(), name.clone(), &volume.driver);
                self.volumes.push((name.clone(), folder.path()));
            } else {
                let control = VolumeControl::new(&paths.run, name.clone());
                self.remove_unused_snapshots(&control)
                    .await
                    .with_context(|| format!("taking a snapshot of {name}"))?;
                self.snapshots.push((name.clone(), control));
            }
        }
        let has_volumes = !self.volumes.is_empty() || !self.snapshots.is_empty();
        anyhow::ensure!(has_volumes, "{service} has no volume: there is nothing to back up");

        let mut mode = spec.backup_mode(service);
        if mode != BackupMode::Running && !self.volumes.is_empty() {
            self.copies = Some(folder_copy::copies_dir(&paths.data).join(self.name.as_str()));
        }
        if declared_mode(state, service) != Some(BackupMode::Running) {
            self.databases = self.find_databases(paths).await;
        }
        if mode == BackupMode::Running && !self.databases.is_empty() {
            mode = BackupMode::Paused;
        }

        self.take_at_one_moment(&backups.node, paths, state, service, mode).await?;

        for (name, control) in &self.snapshots {
            let at = control.mount_snapshot(self.name.clone()).await;
            self.volumes
                .push((name.clone(), at.with_context(|| format!("mounting the snapshot of {name}"))?));
        }
        Ok(())
    }

    /// Takes the snapshots and makes the copies, while the service is held as `mode` says.
    async fn take_at_one_moment(
        &mut self,
        node: &Node,
        paths: &Paths,
        state: &State,
        service: &ServiceName,
        mode: BackupMode,
    ) -> anyhow::Result<()> {
        let makes_copies = self.copies.is_some() || !self.databases.is_empty();
        let limit =
            if makes_copies { folder_copy::COPY_TIMEOUT + SNAPSHOT_TIMEOUT } else { SNAPSHOT_TIMEOUT };
        // Unless a person has asked for it, volumes that are a moment apart are better than no backup.
        let tolerate = |error: anyhow::Error| {
            if declared_mode(state, service).is_some() {
                return Err(error);
            }
            tracing::warn!(%service, "its backup may not be of one moment: {error:#}");
            Ok(())
        };

        // A hold writes the volumes back itself. After a failure, which is logged, the snapshots have what was
        // fsynced.
        let mut is_written_back = true;
        if mode == BackupMode::Running {
            is_written_back = write_back::before_snapshot(node, state, service).await.is_none();
        }

        let hold = HoldClaim::make(node, state, service, mode, limit).await;
        is_written_back &= hold.is_ok();
        let hold = match hold {
            Ok(hold) => hold,
            Err(e) => {
                tolerate(e)?;
                None
            }
        };

        // Read first, so that a backup never claims a write that it lacks.
        let positions = self.read_positions(paths, state).await;
        let frozen = self.freeze().await;
        let positions_after = self.read_positions(paths, state).await;
        let copied = self.databases.make().await;
        let released = match hold {
            Some(hold) => hold.release(node).await,
            None => Ok(()),
        };

        // Errors are returned only now that the service is released.
        frozen?;
        self.positions = positions?;
        self.is_at_positions = is_written_back && positions_after? == self.positions;

        let now = node.state().borrow();
        let is_torn = now.has_swapped_since(state, service);
        anyhow::ensure!(!is_torn, "a restore has exchanged the files of {service} meanwhile");
        self.images = state.images_of_data(service);
        let has_switched = now.is_between_versions(service) && now.images_of_data(service) != self.images;
        anyhow::ensure!(!has_switched, "an update has given {service} another version meanwhile");

        released.or_else(tolerate)?;
        if let Err(e) = copied {
            tolerate(e)?;
            self.databases.remove().await;
        }
        Ok(())
    }

    /// Searches the folders that are not copied whole. Call it before snapshots are added to the volumes.
    async fn find_databases(&self, paths: &Paths) -> DatabaseCopies {
        let uncopied = if self.copies.is_none() { &self.volumes[..] } else { &[] };
        let volumes =
            uncopied.iter().map(|(name, path)| LiveFolder { name: name.to_string(), path: path.clone() });
        let on_host =
            self.folders.iter().map(|path| LiveFolder { name: folder_name(path), path: path.into() });
        let folders: Vec<_> = volumes.chain(on_host).collect();
        let exclude = self.exclude.clone();

        let dir = folder_copy::copies_dir(&paths.data).join(format!("{}-databases", self.name));
        blocking(move || DatabaseCopies::plan(&folders, &exclude, dir)).await
    }

    async fn read_positions(&self, paths: &Paths, state: &State) -> anyhow::Result<Vec<VolumePosition>> {
        let mut positions = Vec::new();
        for (name, _) in &self.snapshots {
            let dir = paths.volume(name.as_str());
            let position = tokio::task::spawn_blocking(move || read_position(&dir)).await?;
            let position = position.with_context(|| format!("reading the position of {name}"))?;
            positions.push(state.volume_position(name, position));
        }
        Ok(positions)
    }

    /// Takes all snapshots at the same time, and copies the folders if there is a place for that.
    async fn freeze(&mut self) -> anyhow::Result<()> {
        let taken =
            join_all(self.snapshots.iter().map(|(_, control)| control.take_snapshot(self.name.clone())))
                .await;
        for ((name, _), taken) in self.snapshots.iter().zip(taken) {
            taken.with_context(|| format!("taking a snapshot of {name}"))?;
        }
        match &self.copies {
            Some(copies) => folder_copy::copy_all(&mut self.volumes, copies).await,
            None => Ok(()),
        }
    }

    async fn remove_unused_snapshots(&self, control: &VolumeControl) -> anyhow::Result<()> {
        for snapshot in control.snapshots().await? {
            let is_read = self.queue.lock().snapshots.contains(&snapshot.name);
            if SnapshotPurpose::of(&snapshot.name) == SnapshotPurpose::Backup && !is_read {
                remove(control, snapshot.name).await;
            }
        }
        Ok(())
    }

    /// Returns a hash that two sources share only if their backups would be the same. Returns `None` if the replicas
    /// don't prove what this source contains: nothing counts the writes to a folder.
    pub fn content(&self, state: &State) -> Option<String> {
        let has_folders = !self.folders.is_empty() || self.volumes.len() > self.positions.len();
        if has_folders || !self.is_at_positions {
            return None;
        }

        // A volume of the same name may have been created anew, and a new epoch reaches the header only with its first
        // flush.
        let identity = |at: &VolumePosition| state.volumes.get(&at.volume).map(|it| (it.epoch, &it.replicas));
        let identities = Vec::from_iter(self.positions.iter().map(identity));
        let all = (state.generation, identities, &self.positions, &self.images, &self.exclude);
        Some(blake3::hash(format!("{all:?}").as_bytes()).to_hex().to_string())
    }

    /// Returns why the files can no longer be read, if a snapshot was given up or its process has ended.
    pub async fn loss(&self) -> Option<String> {
        for (name, control) in &self.snapshots {
            let snapshots = control.snapshots().await;
            let own = snapshots.map(|all| all.into_iter().find(|snapshot| snapshot.name == self.name));
            let reason = match own {
                Ok(Some(view)) if view.lost.is_none() && view.mounted.is_some() => continue,
                Ok(view) => {
                    view.and_then(|view| view.lost).unwrap_or_else(|| "it is no longer mounted".into())
                }
                Err(e) => e.to_string(),
            };
            return Some(format!("the snapshot of {name} ended before the backup did: {reason}"));
        }
        None
    }

    /// Waits until a restore begins to exchange the files of a folder that is read in place. `earlier` is the state in
    /// which the backup began. Never ends for snapshots and copies.
    pub async fn until_exchanged(&self, mut states: StateWatch, earlier: &State, service: &ServiceName) {
        let has_uncopied_volume = self.copies.is_none() && self.volumes.len() > self.snapshots.len();
        let is_in_place = has_uncopied_volume || !self.folders.is_empty();
        if is_in_place && states.wait_for(|state| state.has_swapped_since(earlier, service)).await.is_ok() {
            return;
        }
        std::future::pending().await
    }

    /// Removes snapshots and copies. A snapshot that cannot be removed now is removed by the next backup.
    pub async fn release(mut self) {
        self.databases.remove().await;
        for (_, control) in &self.snapshots {
            remove(control, self.name.clone()).await;
        }
        if let Some(copies) = &self.copies {
            folder_copy::remove(copies.clone()).await;
        }
    }
}

fn declared_mode(state: &State, service: &ServiceName) -> Option<BackupMode> {
    state.declared_service(service)?.backup.as_ref()?.mode
}

async fn remove(control: &VolumeControl, name: SnapshotName) {
    // Unmounting a snapshot that was never mounted fails; only the removal matters.
    let unmounted = control.unmount_snapshot(name.clone()).await;
    if let Err(e) = control.remove_snapshot(name.clone()).await {
        tracing::warn!(snapshot = %name, ?unmounted, "can't remove the snapshot of a backup: {e}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::sync::Arc;
    use thermidor_model::replica::Position;
    use thermidor_model::restore::{Restore, RestoreStage};
    use thermidor_model::testing::{box_volume, mail, serving_home};
    use thermidor_testing::small_home::SmallHome;
    use tokio::sync::watch;

    #[test]
    fn the_content_is_known_only_of_replicated_volumes_and_changes_with_all_that_a_backup_depends_on() {
        let content = |change: fn(&mut BackupSource, &mut State)| {
            let mut state = serving_home(3, 2);
            let mut source = BackupSource::empty(&BackupQueue::default()).unwrap();
            source.volumes.push((box_volume(), "snapshot".into()));
            source.positions.push(state.volume_position(&box_volume(), Position { epoch: 1, seq: 40 }));
            source.is_at_positions = true;
            change(&mut source, &mut state);
            source.content(&state)
        };

        let same = content(|_, _| ());
        assert!(same.is_some());
        assert_eq!(content(|source, _| source.taken += 1), same);

        assert_eq!(content(|source, _| source.is_at_positions = false), None);
        assert_eq!(content(|source, _| source.folders = ["/mnt/photos".into()].into()), None);
        assert_eq!(
            content(|source, _| source.volumes.push(("plain".parse().unwrap(), "plain".into()))),
            None
        );

        assert_ne!(content(|source, _| source.positions[0].position.seq += 1), same);
        assert_ne!(content(|source, _| source.exclude.push("*/thumbs".into())), same);
        assert_ne!(content(|_, state| state.generation += 1), same);
        assert_ne!(content(|_, state| state.volumes.get_mut(&box_volume()).unwrap().epoch += 1), same);
        assert_ne!(content(|_, state| state.volumes.get_mut(&box_volume()).unwrap().replicas.clear()), same);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_content_is_unknown_if_the_volumes_could_not_be_written_back() {
        // The home's only member has no address of any other.
        let home = SmallHome::new().await;
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let content = async |state: &State, mode| {
            let mut source = BackupSource::empty(&BackupQueue::default()).unwrap();
            source.take_at_one_moment(&home.node, &paths, state, &mail(), mode).await.unwrap();
            source.content(state)
        };

        for mode in [BackupMode::Running, BackupMode::Paused] {
            assert_eq!(content(&serving_home(3, 2), mode).await, None, "{mode:?}");
            assert!(
                content(&home.state(), mode).await.is_some(),
                "a service that runs nowhere writes nothing"
            );
        }
    }

    #[tokio::test]
    async fn a_folder_that_is_read_in_place_is_given_up_when_a_restore_exchanges_its_files() {
        let earlier = serving_home(3, 2);
        let ends = |source: &BackupSource, stage| {
            let mut state = earlier.clone();
            state.restores.insert(mail(), Restore { stage, ..Restore::new(1, Default::default(), false, 0) });
            let (_sender, states) = watch::channel(Arc::new(state));
            source.until_exchanged(states.into(), &earlier, &mail()).now_or_never().is_some()
        };

        let mut source = BackupSource::empty(&BackupQueue::default()).unwrap();
        source.volumes.push((box_volume(), "folder".into()));
        assert!(!ends(&source, RestoreStage::Filling { held: false }));
        assert!(ends(&source, RestoreStage::Swapping) && ends(&source, RestoreStage::Undoing));
        source.copies = Some("copies".into());
        assert!(!ends(&source, RestoreStage::Swapping));
    }
}
