//! What a person is told when a restore of one path meets a database.

use super::Restores;
use super::find_snapshot::{ALL_VOLUMES, MissingPath, SnapshotOffer, short_id};
use super::host_folders::concerned_folders;
use super::stages::{path_in_volume, places};
use std::collections::BTreeSet;
use std::path::Path;
use thermidor_backup::restore::{self, DatabaseAtPath, NamedDatabase, OpenFolder};
use thermidor_backup::vault::BlobName;
use thermidor_model::restore::{Restore, RestoreOptions, RestoreStage};
use thermidor_model::spec::suggest::shell_word;
use thermidor_model::{ServiceName, State};

/// So many of the databases that a merge has left alone are named.
const NAMED_MAX: usize = 5;

impl Restores {
    /// Refuses to merge a database that a person has named, and to replace only a part of one.
    pub(super) async fn ensure_databases_stay_whole(
        &self,
        state: &State,
        service: &ServiceName,
        wish: &RestoreOptions,
        offer: &SnapshotOffer,
        trees: &[BlobName],
    ) -> anyhow::Result<()> {
        let Some(path) = &wish.path else { return Ok(()) };
        let contents = offer.backups.contents().await?;
        let in_snapshot = format!("{ALL_VOLUMES}/{path}");
        let mut found =
            contents.database_at(trees, &in_snapshot).await.map_err(|e| offer.explain(service, e))?;
        if found.is_none() && wish.replace {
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
            return Err(MissingPath(format!(
                "{} belongs to a {} database that keeps some of its files in another folder, so nothing was changed. \
                 `thermidor restore {service}` takes both back, with all other data of {service}",
                state.part_in_container(service, &database.path),
                database.engine
            ))
            .into());
        }
        if wish.replace && !is_part {
            return Ok(());
        }

        let named = state.part_in_container(service, path);
        let NamedDatabase { path: whole, engine } = &database;
        let what = match is_part {
            true => format!("part of the {engine} database {}", state.part_in_container(service, whole)),
            false => format!("a database ({engine})"),
        };
        let command = replace_command(state, service, whole, wish, short_id(&offer.snapshot));
        Err(MissingPath(format!(
            "{named} is {what}, and its files only work together, so nothing was changed. `{command}` puts it back \
             as a whole; {service} stops meanwhile, and `--undo` takes that back"
        ))
        .into())
    }

    /// The database at a `VOLUME/PATH` among the service's present files. Only the radiator that has them can tell, and
    /// it does so before it fetches anything.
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
        let Some((place, below)) = place.zip(path_in_volume(path)).filter(|_| is_here) else {
            return Ok(None);
        };
        let mut found =
            place.run(move |root| restore::database_owning(&mut &OpenFolder::open(root)?, &below)).await?;
        if let Some(DatabaseAtPath { database, .. }) = &mut found {
            database.path = format!("{}/{}", place.volume, database.path);
        }
        Ok(found)
    }
}

/// What to say if a restore into a folder gets only half of a database.
pub(super) async fn half_saved_text(
    service: &ServiceName,
    wish: &RestoreOptions,
    offer: &SnapshotOffer,
    trees: &[BlobName],
) -> anyhow::Result<Option<String>> {
    let Some(path) = &wish.path else { return Ok(None) };
    let (contents, path) = (offer.backups.contents().await?, format!("{ALL_VOLUMES}/{path}"));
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

/// The sentences that follow the summary of a merge. The paths of the databases are those in their volume.
pub(super) fn left_alone_text(
    state: &State,
    service: &ServiceName,
    restore: &Restore,
    databases: &BTreeSet<NamedDatabase>,
) -> String {
    let volume = volume_of(restore.wish.path.as_deref().unwrap_or_default());
    let snapshot = restore.source.as_ref().map_or("ID", |source| &source.snapshot);
    let mut text = String::new();
    for NamedDatabase { path, engine } in databases.iter().take(NAMED_MAX) {
        let path = format!("{volume}/{path}");
        let shown = state.part_in_container(service, &path);
        let command = replace_command(state, service, &path, &restore.wish, snapshot);
        text +=
            &format!(". The {engine} database {shown} was left alone: `{command}` puts it back as a whole");
    }
    if databases.len() > NAMED_MAX {
        text += &format!(". Further databases that were left alone: {}", databases.len() - NAMED_MAX);
    }
    text
}

fn volume_of(path: &str) -> &str {
    path.split('/').next().unwrap_or_default()
}

/// The command that replaces a `VOLUME/PATH`, from the same backup if the person has chosen one.
fn replace_command(
    state: &State,
    service: &ServiceName,
    path: &str,
    wish: &RestoreOptions,
    snapshot: &str,
) -> String {
    let part = shell_word(&state.part_in_container(service, path)).into_owned();
    let mut command = format!("thermidor restore {service} {part} --replace");
    if let Some(from) = &wish.from {
        command += &format!(" --from {from}");
    }
    if wish.snapshot.is_some() || wish.as_of_s.is_some() {
        command += &format!(" --snapshot {snapshot}");
    }
    command
}
