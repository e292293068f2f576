//! What a person is told when a restore of one path meets a database.

use super::Restores;
use super::find_snapshot::{ALL_VOLUMES, MissingPath, SnapshotOffer, short_id};
use super::host_folders::concerned_folders;
use super::stages::{path_in_volume, places};
use std::collections::BTreeSet;
use std::path::Path;
use thermidor_backup::restore::{self, DatabaseAtPath, NamedDatabase};
use thermidor_backup::vault::BlobName;
use thermidor_backup::volume_files::OpenFolder;
use thermidor_model::restore::{Restore, RestoreOptions, RestoreStage};
use thermidor_model::restore_impossible::Impossible;
use thermidor_model::restore_result::{Replacement, SkippedDatabase};
use thermidor_model::{ServiceName, State};

/// How many of the databases that a merge has left alone are named.
const NAMED_MAX: usize = 5;

impl Restores {
    /// Refuses to merge a database that a person has named, and to replace only a part of one.
    pub(super) async fn ensure_databases_stay_whole(
        &self,
        state: &State,
        service: &ServiceName,
        options: &RestoreOptions,
        offer: &SnapshotOffer,
        trees: &[BlobName],
    ) -> anyhow::Result<()> {
        let Some(path) = &options.path else { return Ok(()) };

        // The database is searched in the backup first, and then among the present files.
        let contents = offer.backups.contents().await?;
        let in_snapshot = format!("{ALL_VOLUMES}/{path}");
        let mut found =
            contents.database_at(trees, &in_snapshot).await.map_err(|e| offer.explain(service, e))?;
        if found.is_none() && options.replace {
            let below = contents.split_database_in(trees, &in_snapshot).await;
            let below = below.map_err(|e| offer.explain(service, e))?;
            found = below.map(|database| DatabaseAtPath { database, is_part: false, is_split: true });
        }

        match &mut found {
            Some(DatabaseAtPath { database, .. }) => {
                database.path = Path::new(&database.path).strip_prefix(ALL_VOLUMES)?.to_string_lossy().into();
            }
            None => found = self.present_database_at(state, service, path).await?,
        }
        let Some(DatabaseAtPath { database, is_part, is_split }) = found else { return Ok(()) };

        if is_split {
            let reason = Impossible::SplitDatabase {
                path: state.part_in_container(service, &database.path),
                engine: database.engine,
            };
            return Err(MissingPath::new(service, reason).into());
        }
        if options.replace && !is_part {
            return Ok(());
        }

        let named = state.part_in_container(service, path);
        let replacement = replacement(state, service, &database.path, options, short_id(&offer.snapshot));
        Err(MissingPath::new(
            service,
            Impossible::Database { path: named, is_part, engine: database.engine, replacement },
        )
        .into())
    }

    /// Returns the database at a `VOLUME/PATH` among the service's present files. Only the radiator that has them can
    /// tell, and it does so before it fetches anything.
    async fn present_database_at(
        &self,
        state: &State,
        service: &ServiceName,
        path: &str,
    ) -> anyhow::Result<Option<DatabaseAtPath>> {
        let is_here = state.is_active_on(service, self.node.id())
            && self.is_ready(state, service, RestoreStage::Filling { held: false });
        let folders = concerned_folders(state, service, &RestoreOptions::default());
        let mut all = places(&self.paths, state, service).into_iter().chain(folders);
        let place = all.find(|it| it.volume == volume_of(path));
        let Some((place, below)) = place.zip(path_in_volume(path)) else { return Ok(None) };
        if !is_here {
            return Ok(None);
        }

        let mut found =
            place.run(move |root| restore::database_owning(&mut &OpenFolder::open(root)?, &below)).await?;
        if let Some(DatabaseAtPath { database, .. }) = &mut found {
            database.path = format!("{}/{}", place.volume, database.path);
        }
        Ok(found)
    }
}

/// Returns a warning if a restore into a folder gets only half of a database.
pub(super) async fn half_saved_text(
    service: &ServiceName,
    options: &RestoreOptions,
    offer: &SnapshotOffer,
    trees: &[BlobName],
) -> anyhow::Result<Option<String>> {
    let Some(path) = &options.path else { return Ok(None) };
    let contents = offer.backups.contents().await?;
    let path = format!("{ALL_VOLUMES}/{path}");
    let split = match contents.database_at(trees, &path).await.map_err(|e| offer.explain(service, e))? {
        Some(found) => found.is_split.then_some(found.database),
        None => contents.split_database_in(trees, &path).await.map_err(|e| offer.explain(service, e))?,
    };

    Ok(split.map(|NamedDatabase { engine, .. }| {
        format!(
            "The {engine} database there keeps some of its files in another folder, and does not open without them. \
             `thermidor restore {service} --to FOLDER` saves both"
        )
    }))
}

/// Returns the first few databases that a merge has left alone. Their paths are relative to their volume.
pub(super) fn left_alone(
    state: &State,
    service: &ServiceName,
    restore: &Restore,
    databases: &BTreeSet<NamedDatabase>,
) -> Vec<SkippedDatabase> {
    let volume = volume_of(restore.options.path.as_deref().unwrap_or_default());
    let snapshot = restore.source.as_ref().map_or("ID", |source| &source.snapshot);
    let skipped = |NamedDatabase { path, engine }: &NamedDatabase| SkippedDatabase {
        engine: engine.clone(),
        replacement: replacement(state, service, &format!("{volume}/{path}"), &restore.options, snapshot),
    };
    databases.iter().take(NAMED_MAX).map(skipped).collect()
}

fn volume_of(path: &str) -> &str {
    path.split('/').next().unwrap_or_default()
}

/// Returns the restore that replaces a `VOLUME/PATH`, from the same backup if the person has chosen one.
fn replacement(
    state: &State,
    service: &ServiceName,
    path: &str,
    options: &RestoreOptions,
    snapshot: &str,
) -> Replacement {
    let is_chosen = options.snapshot.is_some() || options.as_of_s.is_some();
    Replacement {
        path: state.part_in_container(service, path),
        from: options.from.clone(),
        snapshot: is_chosen.then(|| snapshot.to_owned()),
    }
}
