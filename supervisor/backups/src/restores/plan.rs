//! Plans what a restore will fetch, or finds out why it can't. The restore and its preview use the same plan.

use super::Restores;
use super::commands::resolve_options;
use super::find_snapshot::{ALL_VOLUMES, ChoiceNeeded, HomeLoss, MissingPath, SnapshotOffer, short_id};
use super::friend_backups::{ReadPurpose, tree_of};
use super::host_folders::concerned_folders;
use super::images;
use super::stages::places;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::backups::FoundBackup;
use thermidor_backup::restic::Snapshot;
use thermidor_backup::vault::BlobName;
use thermidor_model::restore::{RestoreOptions, RestoreStage};
use thermidor_model::spec::usual_unnamed_volume;
use thermidor_model::{Problem, ProblemCode, ServiceName, State, VolumeName};

/// How long a command waits to learn which backup is used. The restore itself has no such limit.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(45);

pub(super) struct RestorePlan {
    pub offer: SnapshotOffer,
    /// The root folders of the snapshots from which files are taken, the newest first.
    pub trees: Vec<BlobName>,
    /// The volumes and folders that get files, and the path of these in the snapshots.
    pub paths: Vec<(String, String)>,
}

/// The path in a snapshot that a restore is about.
pub(super) fn wanted_path(options: &RestoreOptions) -> String {
    options.path.as_ref().map_or(ALL_VOLUMES.to_owned(), |path| format!("{ALL_VOLUMES}/{path}"))
}

impl Restores {
    /// Returns the backup that a restore would use, or `None` if that is not known yet. Fails if what is wanted does
    /// not exist, or if a person has to choose.
    pub async fn preview(
        &self,
        state: &State,
        service: &ServiceName,
        options: RestoreOptions,
    ) -> Result<Option<FoundBackup>, CommandError> {
        let options = resolve_options(state, service, options)?;
        let waits_since = match state.restores.get(service).map(|restore| (restore.stage, restore.begun_ms)) {
            None | Some((RestoreStage::Filling { held: false }, _)) => None,
            Some((RestoreStage::Filling { held: true }, begun_ms)) if options.path.is_none() => {
                Some(begun_ms)
            }
            Some((RestoreStage::Swapped, _)) if options.path.is_none() => None,
            // The home refuses the restore, and says why.
            Some(_) => return Ok(None),
        };
        if state.volumes_of(service).next().is_none() || state.overrides.stopped.contains(service) {
            return Ok(None);
        }

        let find = async {
            let plan = self.plan(state, service, &options, waits_since, ReadPurpose::Answer).await?;
            let offer = &plan.offer;
            let mut found =
                FoundBackup { source: offer.source(), files: 0, bytes: 0, remark: offer.remark() };
            let images = images::other_images(state, service, &options, offer);
            if !images.is_empty() {
                found.remark += &format!(". It gets {} as of that time too", images::names(&images));
            }
            for (_, path) in &plan.paths {
                let size = offer.size(path).await?;
                found.files += size.files;
                found.bytes += size.bytes;
            }
            anyhow::Ok(found)
        };

        match tokio::time::timeout(PREVIEW_TIMEOUT, find).await {
            Ok(Ok(found)) => Ok(Some(found)),
            Ok(Err(ref e)) if let Some(missing) = e.downcast_ref::<MissingPath>() => {
                Err(missing.command_error())
            }
            Ok(Err(e)) if e.is::<ChoiceNeeded>() => {
                Err(Problem::new(ProblemCode::RestoreStuck, format!("{e:#}")).into())
            }
            // The restore tries again, and reports what stays in its way.
            Ok(Err(e)) => {
                tracing::info!(%service, "can't tell yet which backup its restore will use: {e:#}");
                Ok(None)
            }
            Err(_) => Ok(None),
        }
    }

    /// Chooses the backup and checks that it has what is wanted. `waits_since` is the time at which the home was lost,
    /// if the service has had no data since.
    pub(super) async fn plan(
        &self,
        state: &State,
        service: &ServiceName,
        options: &RestoreOptions,
        waits_since: Option<u64>,
        purpose: ReadPurpose,
    ) -> anyhow::Result<RestorePlan> {
        // Bringing deleted files back replaces nothing, so it needs no decision.
        let began = if options.deleted_since_s.is_none() { state.unrestored_since(service) } else { None };
        let lost = waits_since.map(HomeLoss::Waits).or(began.map(HomeLoss::Began));
        let offer = self.find_offer(state, service, options, lost, purpose).await?;

        let mut trees = vec![tree_of(&offer.snapshot)?];
        if let Some(since_s) = options.deleted_since_s {
            let is_complete = |snapshot: &Snapshot| offer.backups.is_complete(snapshot);
            let since = made_since(&offer.backups.snapshots, since_s, is_complete);
            trees = since.iter().rev().filter_map(|snapshot| snapshot.tree).collect();
            trees.dedup();
        }

        let path_of = |volume: &str| match options.path {
            Some(_) => wanted_path(options),
            None => format!("{ALL_VOLUMES}/{volume}"),
        };
        let mut all = places(&self.paths, state, service);
        let mut left_alone = concerned_folders(state, service, options);
        if options.path.is_some() || waits_since.is_some() {
            all.append(&mut left_alone);
        }
        all.retain(|place| place.is_meant_by(options));

        let wanted: Vec<_> = all.iter().map(|place| (place.volume.clone(), path_of(&place.volume))).collect();
        if options.snapshot.is_none() && options.deleted_since_s.is_none() && !offer.is_before_deletion {
            // All volumes are compared together, because they may have had other names when they were backed up; and
            // each of several, because a small one may be the emptied one.
            let mut compared = vec![wanted_path(options)];
            if wanted.len() > 1 || !left_alone.is_empty() {
                compared.extend(wanted.iter().map(|(_, path)| path.clone()));
            }
            for path in compared {
                if let Some(question) = offer.check_emptied(service, options, &path).await? {
                    return Err(question.into());
                }
            }
        }

        let mut paths = Vec::new();
        for (volume, path) in wanted {
            let has_path = offer.backups.contents().await?.has(&trees, &path).await;
            if has_path.map_err(|e| offer.explain(service, e))? {
                paths.push((volume, path));
            }
        }
        if options.path.is_none() && waits_since.is_none() {
            ensure_files_are_seen(state, service, &offer, &trees, &paths).await?;
        }
        if !paths.is_empty() {
            self.ensure_databases_stay_whole(state, service, options, &offer, &trees).await?;
            return Ok(RestorePlan { offer, trees, paths });
        }

        if let Some(path) = &options.path {
            return Err(offer.missing_path(state, service, &trees, path).await?.into());
        }
        let id = short_id(&offer.snapshot);
        let vault = &offer.vault;
        anyhow::bail!(
            "{vault}'s backup {id} of {service} has none of the volumes that {service} has now: if one was renamed \
             since, give it its earlier name again in home.yaml. To look at everything in it, run \
             `thermidor restore {service} --from {vault} --snapshot {id} --to FOLDER`"
        )
    }
}

/// Fails if a backup has a folder only in the service's unnamed volume, while another volume is mounted there by now. The
/// service would go on with its present files.
async fn ensure_files_are_seen(
    state: &State,
    service: &ServiceName,
    offer: &SnapshotOffer,
    trees: &[BlobName],
    in_backup: &[(String, String)],
) -> anyhow::Result<()> {
    let Some(spec) = state.declared_service(service).filter(|spec| spec.takes_unnamed_volume()) else {
        return Ok(());
    };
    let unnamed = spec.unnamed_volume().map_or_else(|| usual_unnamed_volume(service), VolumeName::to_string);
    let is_missing = |volume: &VolumeName| in_backup.iter().all(|(name, _)| name != volume.as_str());

    for mount in spec.volumes.iter().filter(|mount| !mount.is_unnamed && is_missing(&mount.volume)) {
        let path = format!("{ALL_VOLUMES}/{unnamed}{}", mount.path);
        let has_folder = offer.backups.contents().await?.has(trees, &path).await;
        anyhow::ensure!(
            !has_folder.map_err(|e| offer.explain(service, e))?,
            "{}'s backup {} is from before {service} had the volume {} at {}. Run `thermidor restore {service} \
             --cancel`, take that mount out of home.yaml, apply, and restore again once {service} runs",
            offer.vault,
            short_id(&offer.snapshot),
            mount.volume,
            mount.path
        );
    }
    Ok(())
}

/// The snapshots that may have what was deleted since a time: the last complete one before it, and all later ones.
fn made_since(all: &[Snapshot], since_s: u64, is_complete: impl Fn(&Snapshot) -> bool) -> &[Snapshot] {
    let is_before = |snapshot: &Snapshot| i128::from(snapshot.time.as_second()) < since_s.into();
    &all[all.iter().rposition(|snapshot| is_before(snapshot) && is_complete(snapshot)).unwrap_or(0)..]
}
