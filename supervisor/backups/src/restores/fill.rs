//! The first stage of a restore: the wanted files are fetched into the staging folders of the service's volumes. Each
//! attempt goes on from what is there, also on another radiator.

use super::Restores;
use super::damaged_names::damaged_names;
use super::find_snapshot::{MissingPath, SnapshotOffer};
use super::friend_backups::ReadPurpose;
use super::host_folders::ensure_first_in_folders;
use super::obstacles::{NoRoom, NothingMissing};
use super::plan::RestorePlan;
use super::progress::report_progress_of;
use super::stages::Place;
use anyhow::Context as _;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::format::timestamp;
use thermidor_api::status::{HomeStatus, LARGE_WRITE_BYTES};
use thermidor_backup::restic::{ContentSize, ResticError};
use thermidor_backup::restore::{self, Contents, DamagedFiles, FetchProgress, PresentFiles, Selection};
use thermidor_backup::volume_files;
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::ticks::within;
use thermidor_model::backup_sources::path_on_radiator;
use thermidor_model::restore::{Restore, RestoreOptions, RestoreOrder};
use thermidor_model::restore_impossible::Impossible;
use thermidor_model::restore_result::{Names, Remark, SearchSummary};
use thermidor_model::{Command, ServiceName, State};

/// The delay before damaged files are fetched once more.
const DAMAGE_RETRY_DELAY: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 60 });
/// Time limit for recording which files are left out.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// Within this time every radiator has reported to a new leader.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(3);

/// What is fetched for one volume.
struct VolumeFetch {
    place: Place,
    selection: Selection,
    bytes: u64,
    /// The space that the files take, beyond what an earlier attempt has written.
    unwritten_bytes: u64,
}

impl Restores {
    /// Restores the wanted files beside the data, after checking that there is enough space. Returns whether the
    /// backup was made after the service started without its earlier data.
    pub(super) async fn fill(
        &self,
        state: &State,
        service: &ServiceName,
        wanted: &Restore,
        held: bool,
    ) -> anyhow::Result<bool> {
        let Restore { number, ref options, .. } = *wanted;
        if held {
            ensure_first_in_folders(state, service)?;
        }

        let plan =
            self.plan(state, service, options, held.then_some(wanted.begun_ms), ReadPurpose::Home).await?;
        let offer = &plan.offer;
        let mut source = offer.source();
        source.remarks = offer.absences().into_iter().map(Remark::PlaceAway).collect();
        tracing::info!(%service, "restoring from {source}{}", offer.remark());
        if wanted.source.as_ref() != Some(&source) {
            self.propose_order(service, RestoreOrder::Chosen { number, source: source.clone() }).await;
        }

        let image_remarks = self.prepare_images(state, service, wanted, offer).await?;
        let (to_fill, skipped) = self.places_to_fill(state, service, options, &plan).await?;
        let fetches = self.make_room(state, service, options, &plan, to_fill).await?;
        self.ensure_room_on_disks(state, &fetches).await?;

        if !wanted.error.is_empty() {
            self.propose_order(
                service,
                RestoreOrder::Stalled { number, error: String::new(), never_kept: false, obstacle: None },
            )
            .await;
        }

        // Bringing deleted files back replaces nothing, so one damaged backup among many needs no decision.
        let accepts_damage = options.accept_damaged || options.deleted_since_s.is_some();
        let total = fetches.iter().map(|fetch| fetch.bytes).sum();
        let counter = self.progress.begin(service, total);
        let mut left_out = Vec::new();
        let mut read_anew = None;
        loop {
            let progress = Arc::<FetchProgress>::default();
            let contents = match &read_anew {
                Some(contents) => contents,
                None => offer.backups.contents().await?,
            };
            let pass = fetch_all(service, offer, contents, &fetches, accepts_damage, &progress);
            let damaged = report_progress_of(pass, &progress, total, |counted| counter.set(counted)).await?;

            // The friend's disk may have failed only for a moment: damage counts once it is found twice.
            let before = std::mem::replace(&mut left_out, damaged);
            if left_out.is_empty() || left_out == before {
                break;
            }
            tokio::time::sleep(DAMAGE_RETRY_DELAY).await;
            read_anew = Some(offer.backups.read_contents().await?);
        }

        let mut remarks_to_add = Vec::from_iter(skipped.iter().map(|(place, reason)| {
            Remark::FolderSkipped { folder: place.root.display().to_string(), reason: *reason }
        }));
        remarks_to_add.extend(image_remarks);
        if !left_out.is_empty() {
            for name in &left_out {
                tracing::warn!(%service, "damaged in the backup, and left out: {name}");
            }
            remarks_to_add.push(Remark::Damaged(Names::of(&left_out)));
        }

        if !remarks_to_add.is_empty() {
            source.remarks.append(&mut remarks_to_add);
            // The restore must not end without saying so.
            let command =
                Command::Restore { service: service.clone(), order: RestoreOrder::Chosen { number, source } };
            self.node
                .propose(command, within(RECORD_TIMEOUT))
                .await
                .context("can't record which files are left out")?;
        }

        let started_empty = state.unrestored_since(service).and_then(timestamp);
        Ok(started_empty.is_some_and(|began| offer.snapshot.is_after_loss(began, state.generation)))
    }

    /// Checks that each volume has room for its files, and deletes what another restore has left in the others.
    async fn make_room(
        &self,
        state: &State,
        service: &ServiceName,
        options: &RestoreOptions,
        plan: &RestorePlan,
        to_fill: Vec<Place>,
    ) -> anyhow::Result<Vec<VolumeFetch>> {
        let offer = &plan.offer;
        let only_deleted = options.deleted_since_s.is_some();
        let mut fetches = Vec::new();
        for place in self.places_in_use(state, service, &RestoreOptions::default()).await? {
            if to_fill.iter().all(|it| it.volume != place.volume) {
                place.run(restore::discard_restored).await?;
            }
        }

        for place in to_fill {
            let Some((_, path)) = plan.paths.iter().find(|(volume, _)| *volume == place.volume) else {
                place.run(restore::discard_restored).await?;
                continue;
            };

            let present =
                PresentFiles { root: place.root.clone(), in_snapshot: place.in_snapshot(), only_deleted };
            let present = options.merges().then_some(present);
            let selection = Selection { trees: plan.trees.clone(), path: path.clone(), present };
            let needed = offer.backups.contents().await?.needed_space(&selection).await;
            let needed = needed.map_err(|e| offer.explain(service, e)).context(place.volume.clone())?;

            if only_deleted && needed.names == 0 {
                return Err(nothing_found(
                    service,
                    offer,
                    state.typed_part(service, options),
                    needed.is_damaged,
                ));
            }
            if needed.is_damaged && needed.names == 0 {
                // Even --accept-damaged does not allow this: it would put an empty volume in the place of the present
                // one.
                let error =
                    anyhow::Error::new(ResticError::Damaged("its list of files can't be read".into()));
                return Err(error.context(format!(
                    "nothing of {} can be restored from {}: choose another one of `thermidor backup ls {service}` with \
                     `--from OTHER` or `--snapshot ID`",
                    place.volume,
                    offer.source()
                )));
            }

            let free = place.run(|root| restore::free_for_restore(root, volume_files::STAGING)).await?;
            if let Err(short) = restore::check_space(&needed.size, free) {
                return Err(no_room_error(state, service, &place.volume, short).into());
            }
            self.hidden_staging(state, service, &place).await?;

            // `free` includes what an earlier attempt has written, and the disks hold that already.
            let staged_bytes = free.free.saturating_sub(place.run(DiskSpace::of).await?.free);
            let unwritten_bytes = restore::stored_bytes(&needed.size).saturating_sub(staged_bytes);
            fetches.push(VolumeFetch { place, selection, bytes: needed.size.bytes, unwritten_bytes });
        }
        Ok(fetches)
    }

    /// Checks that the replicas' disks have room too. The error is no [`NoRoom`], whose remedy is a larger volume.
    async fn ensure_room_on_disks(&self, state: &State, fetches: &[VolumeFetch]) -> anyhow::Result<()> {
        if fetches.iter().map(|fetch| fetch.unwritten_bytes).sum::<u64>() < LARGE_WRITE_BYTES {
            return Ok(());
        }

        // A disk that is not reported passes, so a new leader gets the time to hear from all.
        let mut view = self.leader.query_view().await;
        if view.as_ref().is_none_or(|view| Duration::from_millis(view.leading_ms) < REPORT_DELAY_MAX) {
            tokio::time::sleep(REPORT_DELAY_MAX).await;
            view = self.leader.query_view().await;
        }
        let view = view.context("no leader tells how much room the replicas' disks have")?;

        let writes: Vec<_> =
            fetches.iter().map(|fetch| (fetch.place.volume.as_str(), fetch.unwritten_bytes)).collect();
        Ok(HomeStatus::of(state, Some(&view)).check_replica_disks(&writes)?)
    }
}

/// Returns the error for a volume or `host:` folder that is too small for the restored files.
fn no_room_error(
    state: &State,
    service: &ServiceName,
    volume: &str,
    short: restore::NotEnoughSpace,
) -> NoRoom {
    if let Some(folder) = path_on_radiator(volume) {
        return NoRoom(format!(
            "{folder} has no room for the restored files: {short}. Make room on its disk"
        ));
    }

    let otherwise = match state.backup_check(service) {
        Some(_) => {
            format!("start {service} on its older replica with `thermidor restore {service} --cancel`")
        }
        None => "restore into a folder with --to".into(),
    };
    NoRoom(format!(
        "{volume} has no room for both its files and the restored ones: {short}. Raise its `size` in \
         home.yaml, or {otherwise}"
    ))
}

/// Returns the error that ends a search for deleted files which has found none. The search shows that nothing is
/// missing only if all backups could be read.
fn nothing_found(
    service: &ServiceName,
    offer: &SnapshotOffer,
    part: Option<String>,
    is_damaged: bool,
) -> anyhow::Error {
    let search = SearchSummary { part, places: offer.searched.clone() };
    let absent = offer.absences();
    if absent.is_empty() && !is_damaged {
        return NothingMissing(search).into();
    }
    MissingPath::new(service, Impossible::NothingToAdd { search, absent, is_damaged }).into()
}

/// Makes one pass over all volumes, and returns the names of the damaged files that were left out. Without
/// `accepts_damage` such a file is an error.
async fn fetch_all(
    service: &ServiceName,
    offer: &SnapshotOffer,
    contents: &Contents,
    fetches: &[VolumeFetch],
    accepts_damage: bool,
    progress: &Arc<FetchProgress>,
) -> anyhow::Result<Vec<String>> {
    let mut left_out = Vec::new();
    for VolumeFetch { place, selection, .. } in fetches {
        let staging = place.root.join(volume_files::STAGING);
        let fetched = if accepts_damage {
            let damage = contents.fetch_intact(selection, &staging, progress, DamagedFiles::Deleted).await;
            damage.map(|damage| left_out.extend(damaged_names(&damage)))
        } else {
            contents.fetch(selection, &staging, progress).await
        };
        if let Err(e) = fetched {
            return Err(fetch_error(place, offer.explain(service, e)).await);
        }
        place.run(restore::sync_staging).await?;
    }
    Ok(left_out)
}

/// The error for a volume whose files could not be restored. If the volume became full, the restored files are deleted
/// at once, because the service needs the space too.
async fn fetch_error(place: &Place, error: anyhow::Error) -> anyhow::Error {
    let volume = &place.volume;
    let root = place.root.clone();
    if !matches!(error.downcast_ref(), Some(ResticError::DiskFull)) {
        return error.context(volume.to_string());
    }

    let made_room = tokio::task::spawn_blocking(move || {
        let is_full = restore::check_space(&ContentSize::default(), DiskSpace::of(&root)?).is_err();
        // If the volume is not full, the disk with the cache is.
        if is_full {
            restore::new_staging(&root)?;
        }
        Ok(is_full)
    });

    match made_room.await.unwrap_or_else(|e| Err(std::io::Error::other(e))) {
        Ok(true) => NoRoom(format!(
            "{volume} became full during the restore: the restored files were deleted, and the volume is \
             as it was. Raise its `size` in home.yaml, or restore into a folder with --to"
        ))
        .into(),
        Ok(false) => error.context(volume.to_string()),
        Err(e) => error.context(format!("{volume}, whose restored files can't be deleted either ({e})")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use std::process::Command;

    /// Returns whether a volume's half-restored files remain after this error of restic, and the message.
    async fn outcome_of(root: &Path, error: ResticError) -> (bool, String) {
        let half = root.join(volume_files::STAGING).join("half");
        std::fs::create_dir_all(half.parent().unwrap()).unwrap();
        std::fs::write(&half, "half").unwrap();
        let place = Place { volume: "box".into(), root: root.to_owned() };
        let message = format!("{:#}", fetch_error(&place, error.into()).await);
        (half.exists(), message)
    }

    #[tokio::test]
    async fn a_volume_that_became_full_has_its_room_back_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let (stays, message) = outcome_of(dir.path(), ResticError::DiskFull).await;
        assert!(stays && message == "box: this radiator's disk is full", "{message}");
        let (stays, message) = outcome_of(dir.path(), ResticError::NoSnapshot).await;
        assert!(stays && message.starts_with("box: "), "{message}");

        assert!(rustix::process::geteuid().is_root(), "mounting a small file system takes root");
        let root = dir.path().join("mnt");
        std::fs::create_dir(&root).unwrap();
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=4m", "none"]).arg(&root).status().unwrap();
        assert!(mounted.success());

        let (stays, message) = outcome_of(&root, ResticError::DiskFull).await;
        assert!(Command::new("umount").arg("-l").arg(&root).status().unwrap().success());
        assert!(!stays && message.contains("box became full") && message.contains("`size`"), "{message}");
    }
}
