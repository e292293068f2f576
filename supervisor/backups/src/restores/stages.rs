//! What each stage does to a service's volumes, on the radiator where they are attached.

use super::Restores;
use super::covers::NoStart;
use thermidor_backup::volume_files;

use super::databases::left_alone;
use super::find_snapshot::ALL_VOLUMES;
use anyhow::Context as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_api::format::timestamp;
use thermidor_backup::restore::{self, PresentMail};
use thermidor_backup::volume_files::OpenFolder;
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::backup_sources::path_on_radiator;
use thermidor_model::event::RestoreEvent;
use thermidor_model::reconcile::Device;
use thermidor_model::restore::{Restore, RestoreOptions, RestoreOrder, RestoreStage};
use thermidor_model::restore_part::MAILDIR;
use thermidor_model::restore_result::{MergeCounts, MergeSummary, Names};
use thermidor_model::{ServiceName, State, VolumeName};
use thermidor_radiator::apps::app_files::{jobs_with_inputs, record_restored_data, repeat_restored_jobs};
use thermidor_radiator::command_support::record_event;

/// How long a service must have been stopped before its files are exchanged.
pub(super) const SETTLE_DELAY: Duration = Duration::from_millis(700);
/// How long a service may take to stop before its restore reports that.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// A volume and the folder where it is mounted here, or a `host:` folder.
pub(super) struct Place {
    /// The name of the volume or folder in a snapshot.
    pub volume: String,
    pub root: PathBuf,
}

impl Place {
    pub fn of(paths: &Paths, volume: &VolumeName) -> Self {
        Self { volume: volume.to_string(), root: paths.volume(volume.as_str()).join("mnt") }
    }

    /// Whether a request is about all files, or about a path in this one.
    pub fn is_meant_by(&self, options: &RestoreOptions) -> bool {
        options.path.as_ref().is_none_or(|path| path.split('/').next() == Some(self.volume.as_str()))
    }

    /// Folder of its files in a snapshot, and below a staging folder.
    pub fn in_snapshot(&self) -> PathBuf {
        Path::new(ALL_VOLUMES).join(self.volume.as_str())
    }

    /// The folder with the mailboxes of a mail service, if it is in this volume.
    fn mailboxes(&self, state: &State, service: &ServiceName) -> Option<PathBuf> {
        let (volume, folder) = state.mailboxes_location(service)?;
        (volume.as_str() == self.volume).then(|| folder.into())
    }

    /// Runs blocking work on the root folder, in a thread where that is allowed.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let root = self.root.clone();
        let done = tokio::task::spawn_blocking(move || work(&root)).await?;
        done.with_context(|| {
            path_on_radiator(&self.volume).unwrap_or_else(|| format!("the volume {}", self.volume))
        })
    }
}

pub(super) fn places(paths: &Paths, state: &State, service: &ServiceName) -> Vec<Place> {
    state.volumes_of(service).map(|(volume, _)| Place::of(paths, volume)).collect()
}

impl Restores {
    /// Whether a stage can be done: the volumes are attached, and the service is stopped if it has to be.
    pub(super) fn is_ready(&self, state: &State, service: &ServiceName, stage: RestoreStage) -> bool {
        let found = self.shared.lock();
        let attached =
            state.volumes_of(service).all(|(name, volume)| found.is_attached(name.as_str(), volume.epoch));
        let is_running = found.is_in_use(service);
        attached && !(stage.holds_service() && is_running)
    }

    async fn repeat_jobs(
        &self,
        state: &State,
        service: &ServiceName,
        restore: &Restore,
    ) -> anyhow::Result<()> {
        if restore.stage == RestoreStage::Swapping && restore.options.path.is_none() {
            self.shared.lock().forget_end(service);
        }

        let jobs = jobs_with_inputs(state, service);
        let restore = restore.clone();
        // An app has one volume.
        let Some(place) = places(&self.paths, state, service).pop() else { return Ok(()) };
        if jobs.is_empty() {
            return Ok(());
        }
        place
            .run(move |root| repeat_restored_jobs(root, &jobs, &restore).map_err(std::io::Error::other))
            .await
    }

    /// Does a stage, or finishes it if it was interrupted. Returns the order that records its result.
    pub(super) async fn do_stage(
        &self,
        state: &State,
        service: &ServiceName,
        restore: &Restore,
    ) -> anyhow::Result<RestoreOrder> {
        let Restore { number, stage, .. } = *restore;
        // `earlier` says whether earlier files are kept. For `Filling` it says whether the restored snapshot was made
        // after the service started without its earlier data.
        let earlier = match stage {
            RestoreStage::Filling { held } => {
                self.despite_starts(state, service, || self.fill(state, service, restore, held)).await?
            }
            RestoreStage::Merging => {
                let summary = self.merge(state, service, restore).await?;
                return Ok(RestoreOrder::Merged { number, summary });
            }
            RestoreStage::Swapping | RestoreStage::Undoing => {
                let _no_start = self.until_stopped(state, service, stage).await?;
                let has_earlier = self.swap(state, service, restore).await?;
                self.repeat_jobs(state, service, restore).await?;
                record_restored_data(&self.node, &self.paths, state, service).await?;
                has_earlier
            }
            RestoreStage::Cleaning => {
                self.clean_volumes(state, service, restore::delete_kept_files).await?;
                false
            }
            RestoreStage::Swapped => true,
        };
        Ok(RestoreOrder::Done { number, stage, earlier })
    }

    /// Waits until a held service has stopped, and keeps it from starting. If it was starting when it was held, its
    /// container appears first.
    async fn until_stopped(
        &self,
        state: &State,
        service: &ServiceName,
        stage: RestoreStage,
    ) -> anyhow::Result<NoStart> {
        let began = Instant::now();
        loop {
            tokio::time::sleep(SETTLE_DELAY).await;
            let no_start = self.no_start(state, service).await?;
            if self.is_ready(state, service, stage) {
                return Ok(no_start);
            }
            anyhow::ensure!(began.elapsed() < STOP_TIMEOUT, "its container has not stopped yet");
        }
    }

    /// Exchanges the restored files with the present ones, and returns whether earlier files are kept.
    async fn swap(&self, state: &State, service: &ServiceName, wanted: &Restore) -> anyhow::Result<bool> {
        let number = wanted.number;
        let turn = wanted.turn;
        let mut earlier = false;
        let exclusions =
            state.declared_service(service).map(|spec| spec.backup_exclusions()).unwrap_or_default();

        let mut left_aside = Vec::new();
        for place in self.filled_places(state, service, wanted).await? {
            let restored = place.in_snapshot();
            let boxes = place.mailboxes(state, service);
            let part = wanted.options.path.as_deref().and_then(path_in_volume);
            let staged = restored.clone();
            if !place.run(move |root| restore::has_restored(root, number, &staged)).await? {
                continue;
            }

            let swap = move |root: &Path| {
                if let Some(boxes) = boxes
                    && let Some(next) = restore::next_files(root, number, turn, &restored)?
                {
                    let next = OpenFolder::open(&next)?;
                    let present = OpenFolder::open(root)?;
                    let present = match &part {
                        Some(part) if is_inside_maildir(part, &boxes) => {
                            PresentMail::PartlyReplaced(&present)
                        }
                        _ => PresentMail::Replaced(&present),
                    };
                    restore::prepare_mailboxes(&next, &boxes, present, now_s())?;
                }

                if let Some(part) = part {
                    return Ok(restore::exchange_part(root, number, turn, &restored, &part)?.earlier);
                }
                restore::carry_set_aside(root, number, &restored)?;
                Ok(restore::exchange(root, number, turn, &restored)?.earlier)
            };
            earlier |= place.run(swap).await?;

            let volume = place.volume.clone();
            let patterns = exclusions.clone();
            for path in place.run(move |root| restore::put_back_excluded(root, &volume, &patterns)).await? {
                left_aside
                    .push(state.part_in_container(service, &format!("{}/{}", place.volume, path.display())));
            }
        }

        if !left_aside.is_empty() {
            let event = RestoreEvent::ExcludedSetAside {
                service: service.clone(),
                number,
                turn,
                paths: Names::of(&left_aside),
            };
            anyhow::ensure!(
                record_event(&self.node, event).await,
                "can't record which excluded files are set aside"
            );
        }
        Ok(earlier)
    }

    /// Merges the restored files into the present ones, and returns what has come back.
    pub(super) async fn merge(
        &self,
        state: &State,
        service: &ServiceName,
        wanted: &Restore,
    ) -> anyhow::Result<MergeSummary> {
        let mut all = restore::MergeResult::default();
        let label = timestamp(wanted.begun_ms).unwrap_or_default().strftime("%Y-%m-%d").to_string();
        for place in self.filled_places(state, service, wanted).await? {
            let restored = place.in_snapshot();
            let label = label.clone();

            // Under a cover there would seem to be nothing to merge. A folder that is open is not affected.
            let no_start = self.no_start(state, service).await?;
            let staging = place.run(|root| OpenFolder::open(root)?.folder(volume_files::STAGING)).await?;
            drop(no_start);
            // The restore concerns one of several volumes.
            let Some(staging) = staging else { continue };

            let boxes = place.mailboxes(state, service);
            let merge = move |root: &Path| {
                let Some(from) = staging.folder(restored)? else { return Ok(Default::default()) };
                let present = OpenFolder::open(root)?;
                if let Some(boxes) = boxes {
                    restore::prepare_mailboxes(&from, &boxes, PresentMail::MergedInto(&present), now_s())?;
                }
                let mut merged = restore::merge(&from, &present, &label)?;
                merged.left_alone.extend(restore::left_alone(&staging)?);
                Ok(merged)
            };

            let merged = place.run(merge).await?;
            tracing::info!(%service, volume = %place.volume, ?merged, "merged the restored files into the volume");
            all += merged;
        }

        let left_alone = left_alone(state, service, wanted, &all.left_alone);
        let counts = MergeCounts { added: all.added, messages: all.messages, beside: all.beside };
        Ok(MergeSummary {
            // An earlier attempt has merged an unknown number.
            counts: wanted.error.is_empty().then_some(counts),
            was_search: wanted.options.deleted_since_s.is_some(),
            more_left_alone: all.left_alone.len() - left_alone.len(),
            left_alone,
        })
    }

    /// Deletes what a restore keeps beside the data: everything, or only the restored files.
    pub(super) async fn clean_volumes(
        &self,
        state: &State,
        service: &ServiceName,
        remove: fn(&Path) -> std::io::Result<()>,
    ) -> anyhow::Result<()> {
        let is_there = |place: &Place| {
            let found = self.shared.lock();
            path_on_radiator(&place.volume).is_some()
                || matches!(found.device(place.volume.as_str()), Some(Device::Attached(_)))
        };
        let all = self.places_in_use(state, service, &RestoreOptions::default()).await?;
        for place in all.into_iter().filter(is_there) {
            self.despite_starts(state, service, || place.run(remove)).await?;
        }
        Ok(())
    }
}

/// Finishes exchanges of files that no restore continues: of a service that had another name, or that an earlier
/// version abandoned half-way. No service may start on files that are half moved.
pub(super) async fn finish_exchanges(
    paths: &Paths,
    state: &State,
    service: &ServiceName,
) -> anyhow::Result<()> {
    for place in places(paths, state, service) {
        let restored = place.in_snapshot();
        if place.run(move |root| restore::finish(root, &restored)).await? {
            tracing::warn!(%service, volume = %place.volume, "finished an interrupted exchange of its files");
        }
    }
    Ok(())
}

/// Gives the folders of a mail service new numbers if its volume has gone back in time since its last start.
pub(super) async fn renew_rewound_mail(
    paths: &Paths,
    state: &State,
    service: &ServiceName,
) -> anyhow::Result<()> {
    let Some((mark, (volume, boxes))) = state.mail_rewound(service).zip(state.mailboxes_location(service))
    else {
        return Ok(());
    };
    let renew = move |root: &Path| restore::renew_mailboxes(root, boxes.as_ref(), mark, now_s());
    if Place::of(paths, volume).run(renew).await? {
        tracing::warn!(%service, %volume, "its folders have a new UIDVALIDITY, since later writes may be lost");
    }
    Ok(())
}

/// Returns a `VOLUME/PATH` relative to its volume's root, or `None` for the root itself.
pub(super) fn path_in_volume(path: &str) -> Option<PathBuf> {
    let below: PathBuf = Path::new(path).components().skip(1).collect();
    below.file_name().is_some().then_some(below)
}

/// Whether a path is less than an account's whole Maildir. `boxes` is the folder of the accounts.
fn is_inside_maildir(path: &Path, boxes: &Path) -> bool {
    let below: Vec<_> = path.strip_prefix(boxes).into_iter().flatten().collect();
    matches!(below[..], [_account, maildir, _, ..] if maildir == MAILDIR)
}

fn now_s() -> u64 {
    unix_ms() / 1000
}
