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

/// How long to wait for an app's volume. `apply` may be what mends an app that has none.
const LOOK_PATIENCE: Duration = Duration::from_secs(30);
const SEND_PATIENCE: Duration = Duration::from_secs(120);

pub struct FollowedApp {
    pub name: ServiceName,
    /// The folder of its Compose file.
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

impl EditedFolders {
    /// An app that can't be reached only gets a warning: it may have no edits, and its radiator may be off for months.
    pub fn find(paths: &Paths, state: &State, apps: &[FollowedApp], overwritten: &[ServiceName]) -> Self {
        let written = WrittenFiles::default();
        let has_given_up = AtomicBool::new(false);
        let apps: Vec<&FollowedApp> = apps.iter().filter(|app| !app.folders.is_empty()).collect();
        let found = side_by_side::map(apps, |app| {
            // Without a majority every app would take as long.
            let patience =
                if has_given_up.load(Ordering::Relaxed) { LOOK_PATIENCE / 6 } else { LOOK_PATIENCE };
            let mut line = CopyConnection::waiting(paths, &app.name, 0, patience);
            let edits: Vec<_> = app
                .folders
                .iter()
                .map(|folder| app.edits(paths, state, folder, &mut line, &written))
                .collect();
            has_given_up.fetch_or(line.has_given_up(), Ordering::Relaxed);
            (app, edits, line.has_given_up())
        });
        let mut folders = Vec::new();
        let mut unsent = Vec::new();
        for (app, of_folders, is_unreachable) in found {
            let overwrites = overwritten.contains(&app.name);
            for (folder, edits) in app.folders.iter().zip(of_folders) {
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
                        unsent.extend(
                            (!is_unreachable)
                                .then(|| format!("{} may lack edits in {}", app.name, folder.name)),
                        );
                    }
                }
            }
        }
        Self { folders, unsent }
    }

    /// The edits that the changed apps must find when they restart, and those that can wait for the declaration.
    pub fn split(self, spec: &HomeSpec, changed: &[String]) -> (Self, Self) {
        let apps = changed.iter().filter_map(|name| spec.services.get(name.as_str())?.app.as_deref());
        let shared: Vec<&ServiceName> = apps.flat_map(|app| app.shared_folders()).collect();
        let is_needed =
            |it: &EditedFolder| changed.contains(&it.app.to_string()) || shared.contains(&&it.app);
        let (early, late) = self.folders.into_iter().partition(is_needed);
        (Self { folders: early, unsent: Vec::new() }, Self { folders: late, unsent: self.unsent })
    }

    pub fn sends_files(&self) -> bool {
        self.folders.iter().any(|it| it.edits.sends_files(it.overwrites))
    }

    pub fn changes(&self) -> Vec<Change> {
        let mut all = Vec::new();
        for it in self.folders.iter().filter(|it| it.edits.sends_files(it.overwrites)) {
            let summary = &it.edits.summary;
            let replaced = it.overwrites.then_some((
                Kind::Changed,
                &summary.conflicts,
                "replaces the app's own version",
            ));
            let rows = [(Kind::Added, &summary.added, ""), (Kind::Changed, &summary.changed, "")]
                .into_iter()
                .chain(replaced);
            all.extend(rows.filter(|(_, files, _)| !files.is_empty()).map(|(kind, files, consequence)| {
                data_change(kind, &it.app, files.to_string(), consequence)
            }));
        }
        all
    }

    /// Warns of what is not sent. With `may_ask`, a person on a terminal decides about conflicts.
    pub fn settle(&mut self, may_ask: bool) -> Result<(), CommandError> {
        for EditedFolder { app, edits, overwrites } in &mut self.folders {
            let summary = &edits.summary;
            if !summary.deleted.is_empty() {
                eprintln!(
                    "warning: {app} keeps what was deleted here: {}. To delete it there too, run `rm` with `thermidor exec`",
                    summary.deleted
                );
            }
            if !summary.busy.is_empty() {
                eprintln!(
                    "warning: {app}: not sent, because a program here is still writing: {}",
                    summary.busy
                );
            }
            if !summary.databases.is_empty() {
                eprintln!(
                    "warning: {app}: not sent, because a database is only replaced as a whole: {}. To use yours, run \
                     `thermidor stop {app}`, copy it with `thermidor cp`, and run `thermidor start {app}`. Then, \
                     or to keep the app's, move yours out of its folder",
                    summary.databases
                );
            }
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
        let send = |it: EditedFolder, shown_bytes: u64| {
            let mut line = CopyConnection::waiting(paths, &it.app, shown_bytes, SEND_PATIENCE);
            let sent = it.edits.send(&mut line, it.overwrites);
            line.end_stage();
            drop(line);
            (it, sent)
        };
        let ends = side_by_side::transfer(self.folders, |it| it.edits.summary.bytes, send);
        let mut failures = self.unsent;
        for (EditedFolder { app, edits, overwrites }, sent) in ends {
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
        line: &mut CopyConnection<'_>,
        written: &WrittenFiles,
    ) -> anyhow::Result<FolderEdits> {
        let name = &self.name;
        let origin = &folder.source.origin;
        anyhow::ensure!(
            !state.is_restoring(name) && !state.is_between_versions(name) && !state.awaits_data(name),
            "a restore, an update or a copy is under way: run `thermidor apply` again after it"
        );
        let edits = FolderEdits::find(line, folder.clone(), &paths.data, written)?;
        let more = edits.summary.growth_bytes;
        let free = edits.summary.free_bytes;
        let content = state.declared_app(name).and_then(|app| app.contents.get(&folder.source.at));
        if more >= LARGE_BYTES
            && let Some(media) =
                MediaFolder::recognise(origin, &self.project, more, content.is_some_and(|it| it.read_only))?
        {
            anyhow::bail!("{}. To copy the new files all the same, use `thermidor cp`", media.advice());
        }
        anyhow::ensure!(
            more <= free,
            "they need {}, and the volume has {} free. {}. Or raise the app's `size:`, and apply again once it has grown",
            bytes(more),
            bytes(free),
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
