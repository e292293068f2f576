//! Shows and sends what was edited in the folders that apps have as their data.

use super::apps::data_change;
use super::side_by_side;
use crate::apps::data_copy::CopyConnection;
use crate::arguments::refused;
use crate::console::question::confirmed;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::format::bytes;
use thermidor_app_data::live::edits::{EditSummary, FolderEdits};
use thermidor_app_data::live::followed::{FolderBeginning, FollowedFolder};
use thermidor_app_data::live::writers::WrittenFiles;
use thermidor_app_data::media::{LARGE_BYTES, MediaFolder, host_advice};
use thermidor_host::paths::Paths;
use thermidor_model::spec::HomeSpec;
use thermidor_model::{ServiceName, State};
use thermidor_yaml::{Change, Kind};

/// How long to wait for an app's volume when looking for edits. `apply` may be what mends an app that has no volume.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(30);
const SEND_TIMEOUT: Duration = Duration::from_secs(120);

pub struct FollowedApp {
    pub name: ServiceName,
    /// The folder of the app's Compose file.
    pub project: PathBuf,
    pub folders: Vec<FollowedFolder>,
}

struct EditedFolder {
    app: ServiceName,
    edits: FolderEdits,
    overwrites: bool,
}

#[derive(Default)]
pub struct EditedFolders {
    folders: Vec<EditedFolder>,
    /// A line for each folder whose edits can't be sent until a person has done something.
    unsent: Vec<String>,
}

/// Whether some of a folder's edits stay behind.
fn leaves_edits(summary: &EditSummary, overwrites: bool) -> bool {
    let has_conflicts = !overwrites && !summary.conflicts.is_empty();
    has_conflicts || !summary.busy.is_empty() || !summary.databases.is_empty()
}

/// Warns of the edits that no consent can send: deletions, files that are being written, and databases.
fn warn_of_unsendable(app: &ServiceName, summary: &EditSummary) {
    if !summary.deleted.is_empty() {
        eprintln!(
            "warning: {app} keeps what was deleted here: {}. To delete it there too, run `rm` with `thermidor exec`",
            summary.deleted
        );
    }
    if !summary.busy.is_empty() {
        eprintln!("warning: {app}: not sent, because a program here is still writing: {}", summary.busy);
    }
    if !summary.databases.is_empty() {
        eprintln!(
            "warning: {app}: not sent, because a database is only replaced as a whole: {}. To use yours, run \
             `thermidor stop {app}`, copy it with `thermidor cp`, and run `thermidor start {app}`. Then, \
             or to keep the app's, move yours out of its folder",
            summary.databases
        );
    }
}

impl EditedFolders {
    /// Finds the edits in the apps' folders. An app that can't be reached only gets a warning: it may have no edits,
    /// and its radiator may be off for months.
    pub fn find(paths: &Paths, state: &State, apps: &[FollowedApp], overwritten: &[ServiceName]) -> Self {
        let written = WrittenFiles::default();
        let has_given_up = AtomicBool::new(false);
        let apps: Vec<&FollowedApp> = apps.iter().filter(|app| !app.folders.is_empty()).collect();

        let results = side_by_side::map(apps, |app| {
            // Without a majority every app would take as long.
            let timeout =
                if has_given_up.load(Ordering::Relaxed) { INSPECT_TIMEOUT / 6 } else { INSPECT_TIMEOUT };
            let mut connection = CopyConnection::waiting(paths, &app.name, 0, timeout);
            let edits: Vec<_> = app
                .folders
                .iter()
                .map(|folder| app.edits(paths, state, folder, &mut connection, &written))
                .collect();
            has_given_up.fetch_or(connection.has_given_up(), Ordering::Relaxed);
            (app, edits, connection.has_given_up())
        });

        let mut folders = Vec::new();
        let mut unsent = Vec::new();
        for (app, folder_edits, is_unreachable) in results {
            let overwrites = overwritten.contains(&app.name);
            for (folder, edits) in app.folders.iter().zip(folder_edits) {
                match edits {
                    Ok(edits) => folders.push(EditedFolder { app: app.name.clone(), edits, overwrites }),
                    Err(e) if folder.beginning == FolderBeginning::Delivered => {
                        eprintln!(
                            "warning: can't tell whether {} has changed {}; if so, it keeps its version: {e:#}",
                            app.name, folder.name
                        )
                    }
                    Err(e) => {
                        eprintln!("warning: {}: edits in {} are not sent: {e:#}", app.name, folder.name);
                        if !is_unreachable {
                            unsent.push(format!("{} may lack edits in {}", app.name, folder.name));
                        }
                    }
                }
            }
        }
        Self { folders, unsent }
    }

    /// Splits the edits into those that the changed apps must find when they restart, and those that can wait for the
    /// declaration.
    pub fn split(self, spec: &HomeSpec, changed: &[String]) -> (Self, Self) {
        let apps = changed.iter().filter_map(|name| spec.services.get(name.as_str())?.app.as_deref());
        let shared: Vec<&ServiceName> = apps.flat_map(|app| app.shared_folders()).collect();
        let is_needed = |edited: &EditedFolder| {
            changed.contains(&edited.app.to_string()) || shared.contains(&&edited.app)
        };
        let (early, late) = self.folders.into_iter().partition(is_needed);
        (Self { folders: early, unsent: Vec::new() }, Self { folders: late, unsent: self.unsent })
    }

    pub fn sends_files(&self) -> bool {
        self.folders.iter().any(|edited| edited.edits.sends_files(edited.overwrites))
    }

    pub fn changes(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        for edited in self.folders.iter().filter(|edited| edited.edits.sends_files(edited.overwrites)) {
            let summary = &edited.edits.summary;
            let mut rows = vec![(Kind::Added, &summary.added, ""), (Kind::Changed, &summary.changed, "")];
            if edited.overwrites {
                rows.push((Kind::Changed, &summary.conflicts, "replaces the app's own version"));
            }
            let rows = rows.into_iter();
            changes.extend(rows.filter(|(_, files, _)| !files.is_empty()).map(
                |(kind, files, consequence)| data_change(kind, &edited.app, files.to_string(), consequence),
            ));
        }
        changes
    }

    /// Warns of what is not sent. With `may_ask`, a person on a terminal decides about conflicts.
    pub fn settle(&mut self, may_ask: bool) -> Result<(), CommandError> {
        for EditedFolder { app, edits, overwrites } in &mut self.folders {
            let summary = &edits.summary;
            warn_of_unsendable(app, summary);
            if summary.conflicts.is_empty() || *overwrites {
                continue;
            }

            eprintln!(
                "warning: {app} keeps its own version of {}, which has changed both there and here. `thermidor cp \
                 {app}:PATH .` fetches the app's; `thermidor apply --overwrite {app}` replaces it with yours",
                summary.conflicts
            );
            if summary.has_diverged {
                eprintln!(
                    "warning: {app}: nothing else in {} is sent either: it may hold a database, which a mix of two versions would damage",
                    edits.folder.name
                );
            }
            *overwrites = may_ask && confirmed("Replace the app's version with yours?")?;
        }
        Ok(())
    }

    /// Fails if any edit stays behind. One folder's failure does not hold up the others.
    pub fn send(self, paths: &Paths) -> Result<(), CommandError> {
        let send = |edited: EditedFolder, shown_bytes: u64| {
            let mut connection = CopyConnection::waiting(paths, &edited.app, shown_bytes, SEND_TIMEOUT);
            let sent = edited.edits.send(&mut connection, edited.overwrites);
            connection.end_stage();
            drop(connection);
            (edited, sent)
        };
        let results = side_by_side::transfer(self.folders, |edited| edited.edits.summary.bytes, send);

        let mut failures = self.unsent;
        for (EditedFolder { app, edits, overwrites }, sent) in results {
            let folder = &edits.folder.name;
            if leaves_edits(&edits.summary, overwrites) {
                failures.push(format!("{app} lacks some edits in {folder}"));
            }
            match (sent, edits.sends_files(overwrites)) {
                (Ok(_), false) => {}
                (Err(e), false) => eprintln!("warning: {app}: can't record the state of {folder}: {e:#}"),
                (Ok(missed), true) if missed.is_empty() => eprintln!(
                    "{app} has the edits in {folder}. If it reads them only when it starts, run `thermidor restart {app}`."
                ),
                (Ok(missed), true) => {
                    failures.push(format!("{app}: not sent, because they changed meanwhile: {missed}"))
                }
                (Err(e), true) => failures.push(format!("{app} lacks edits in {folder}: {e:#}")),
            }
        }

        if failures.is_empty() {
            Ok(())
        } else {
            Err(refused(failures.join("\n"))
                .with_hint("the rest is applied; follow any warning above, and run `thermidor apply` again"))
        }
    }
}

impl FollowedApp {
    fn edits(
        &self,
        paths: &Paths,
        state: &State,
        folder: &FollowedFolder,
        connection: &mut CopyConnection<'_>,
        written: &WrittenFiles,
    ) -> anyhow::Result<FolderEdits> {
        let name = &self.name;
        let origin = &folder.source.origin;
        anyhow::ensure!(
            !state.is_restoring(name) && !state.is_between_versions(name) && !state.awaits_data(name),
            "a restore, an update or a copy is under way: run `thermidor apply` again after it"
        );

        let edits = FolderEdits::find(connection, folder.clone(), &paths.data, written)?;
        let growth_bytes = edits.summary.growth_bytes;
        let free_bytes = edits.summary.free_bytes;
        let content = state.declared_app(name).and_then(|app| app.contents.get(&folder.source.at));
        if growth_bytes >= LARGE_BYTES
            && let Some(media) = MediaFolder::recognise(
                origin,
                &self.project,
                growth_bytes,
                content.is_some_and(|it| it.read_only),
            )?
        {
            anyhow::bail!("{}. To copy the new files all the same, use `thermidor cp`", media.advice());
        }

        anyhow::ensure!(
            growth_bytes <= free_bytes,
            "they need {}, and the volume has {} free. {}. Or raise the app's `size:`, and apply again once it has grown",
            bytes(growth_bytes),
            bytes(free_bytes),
            host_advice(origin)
        );
        Ok(edits)
    }
}

/// Fails if the home has come to refuse a declaration since it was compared, as while a person was reading the plan.
pub fn ensure_acceptable(now: &State, spec: &HomeSpec, revision_was: u64) -> Result<(), CommandError> {
    let is_acceptable = now.declared.as_ref().map_or(0, |declared| declared.revision) == revision_was
        && now.interrupted_restores(spec).is_empty()
        && now.interrupted_updates(spec).is_empty()
        && now.services_without_complete_radiator(spec).is_empty();
    if is_acceptable {
        Ok(())
    } else {
        Err(CommandError::new("the home was changed meanwhile, so nothing was applied")
            .with_hint("run the command again"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{declare, done, serving_home};

    #[test]
    fn edits_that_stay_behind_are_a_failure_and_deletions_are_none() {
        let mut summaries: [EditSummary; 4] = Default::default();
        summaries[0].busy.count = 1;
        summaries[1].databases.count = 1;
        summaries[2].conflicts.count = 1;
        summaries[3].deleted.count = 1;
        let failures = |overwrites| summaries.each_ref().map(|it| leaves_edits(it, overwrites));
        assert_eq!(failures(false), [true, true, true, false]);
        assert_eq!(failures(true), [true, true, false, false]);
    }

    #[test]
    fn a_plan_that_another_apply_has_overtaken_is_refused() {
        let mut state = serving_home(3, 1);
        let seen = state.declared.clone().unwrap();
        assert_eq!(ensure_acceptable(&state, &seen.spec, seen.revision), Ok(()));
        let other = declare(&state, seen.spec.clone());
        done(&mut state, other);
        assert!(ensure_acceptable(&state, &seen.spec, seen.revision).is_err());
    }
}
