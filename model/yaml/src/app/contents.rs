//! Decides where each mount of an app lies: on the radiator, or at which place in the app's volume.

use super::caveats::FoundCaveat;
use super::docker_tools::socket_help;
use super::entry::AppEntry;
use super::mounts::{DraftSource, MountDraft};
use super::part::PartDraft;
use super::project::{ComposeProject, MachinePath};
use super::shared_folders::{self, SharedFolder};
use super::variables::with_example;
use crate::diagnostics::Findings;
use std::collections::BTreeMap;
use thermidor_model::spec::app_paths::{below, clean, overlap, resolve};
use thermidor_model::spec::system_paths::{PathKind, has_engine_socket, kind_of};
use thermidor_model::spec::{AppSpec, Arrival, Caveat, Content, MountSource, Origin, PartMount, PartName};

/// Sets the mounts of all parts, and returns the contents of the volume.
pub(super) fn place(
    drafts: &mut BTreeMap<PartName, PartDraft>,
    entry: &AppEntry,
    project: &ComposeProject<'_>,
    folders: &[SharedFolder],
    findings: &mut Findings,
) -> BTreeMap<String, Content> {
    let mut mounts: Vec<(PartName, MountDraft)> = Vec::new();
    for (name, draft) in drafts.iter_mut() {
        mounts.extend(std::mem::take(&mut draft.mounts).into_iter().map(|mount| (name.clone(), mount)));
    }

    // The mounts that lie outside the app's volume are settled first.
    settle_host_mounts(&mut mounts, entry, project, findings);
    for (_, mount) in &mut mounts {
        shared_folders::settle(mount, folders, findings);
    }
    if entry.engine_of.is_some() {
        settle_stack_folders(&mut mounts, findings);
    }

    let data_paths: Vec<(String, String)> = mounts
        .iter()
        .filter_map(|(_, mount)| path_of(mount))
        .map(|path| (path.whole.clone(), path.at.clone()))
        .collect();

    let mut contents: BTreeMap<String, Content> = BTreeMap::new();
    let mut add = |at: &str, origin: Origin| {
        let arrival = if matches!(origin, Origin::Text(_)) { Arrival::File } else { Arrival::Empty };
        contents.entry(at.to_string()).or_insert(Content { origin, read_only: true, arrival });
    };
    let mut written: Vec<String> = Vec::new();
    let mut configs: Vec<String> = Vec::new();
    for (name, MountDraft { source, target, read_only, place }) in mounts {
        let source = match source {
            DraftSource::Settled(source) => source,
            DraftSource::Stored { mut at, origin, seed, subpath } => {
                add(&at, origin);
                if let Some(subpath) = subpath {
                    at = format!("{at}/{subpath}");
                    add(&at, Origin::Nothing);
                }
                MountSource::Volume { at, seed }
            }
            DraftSource::Path { path, seed, propagation, is_config } => {
                if propagation.is_some() {
                    let sentence =
                        "mounts below % are not passed on: name it under the app's `host:` for that";
                    findings.sum_up(place, sentence, path.origin.as_str());
                }
                let at = place_in_volume(&path, &data_paths);
                add(&at, Origin::Path(path.origin));
                if is_config {
                    configs.push(at.clone());
                }
                MountSource::Volume { at, seed }
            }
        };

        match &source {
            MountSource::Volume { at, .. } if !read_only => written.push(at.clone()),
            MountSource::EngineSocket if !entry.may_use_socket => {
                let image = drafts.get(&name).and_then(|draft| draft.spec.image.as_deref());
                findings
                    .error(place, format!("`services.{name}` asks for Docker's socket"))
                    .help(socket_help(image));
            }
            MountSource::Host { path, .. } if !entry.may_use_socket && has_engine_socket(path) => {
                let sentence = "Docker's socket lies in %, so the app is root on every radiator on which it runs, also \
                                with `:ro`; mount less, or agree with the app's `docker_socket:`";
                findings.sum_up(place, sentence, path.as_str());
            }
            _ => {}
        }

        if let Some(draft) = drafts.get_mut(&name) {
            draft.spec.mounts.push(PartMount { source, path: target, read_only });
        }
    }

    // A content is read-only unless some part writes to it, or to a path above or below it.
    for (at, content) in &mut contents {
        content.read_only = !written.iter().any(|other| overlap(at, other));
        if configs.contains(at) {
            content.arrival = Arrival::File;
        }
    }
    contents
}

/// Applies `volumes_from:`. A part's own mounts win, then the mounts of the last part that it names.
pub(super) fn inherit_mounts(name: &str, drafts: &mut BTreeMap<PartName, PartDraft>) {
    let Some(draft) = drafts.get(name) else { return };
    let mut mounts = draft.spec.mounts.clone();
    let mut sources = Vec::new();
    for (other, read_only) in draft.volumes_from.iter().rev() {
        let Some(source) = drafts.get(other) else { continue };
        sources.insert(0, (other.clone(), *read_only));
        for mount in &source.spec.mounts {
            let is_taken = mounts.iter().any(|own| own.path == mount.path);
            if !is_taken && !draft.spec.options.tmpfs.contains_key(&mount.path) {
                mounts.push(PartMount { read_only: mount.read_only || *read_only, ..mount.clone() });
            }
        }
    }

    if let Some(draft) = drafts.get_mut(name) {
        draft.spec.mounts = mounts;
        draft.spec.volumes_from = sources;
    }
}

/// Returns a caveat for each `env_file:` that the app can write to. `former` is the app as the home has it.
///
/// Must be called before [`place`], which takes the mounts out of the drafts.
pub(super) fn written_env_files(
    drafts: &BTreeMap<PartName, PartDraft>,
    entry: &AppEntry,
    project: &ComposeProject<'_>,
    former: Option<&AppSpec>,
) -> Vec<FoundCaveat> {
    let app = &entry.name;
    let mut env_files = project.env_files_of_parts.take();
    let had_mount = |target: &str| {
        let mut mounts = former.iter().flat_map(|app| app.parts.values()).flat_map(|part| &part.mounts);
        mounts.any(|mount| mount.path == target && !mount.read_only)
    };
    let is_on_host = |path: &MachinePath| {
        let mut kept =
            entry.host.iter().map(|(given, _)| project.whole(&resolve(&project.own.folder, given)));
        kept.any(|outer| below(&outer, &path.whole).is_some())
    };

    let mut caveats = Vec::new();
    for (part, draft) in drafts {
        for mount in draft.mounts.iter().filter(|mount| !mount.read_only) {
            let Some(path) = path_of(mount).filter(|path| env_files.remove(&path.whole)) else { continue };
            let fetch = if is_on_host(path) {
                "take the file from the app's radiator".to_owned()
            } else {
                format!("run `thermidor cp {app}/{part}:{} {}`", mount.target, path.whole)
            };
            caveats.push(FoundCaveat {
                caveat: Caveat::FixedEnvFile,
                place: mount.place,
                text: format!(
                    "the app can write to {}, but `env_file:` reads only your copy, during `apply`, so keys and \
                     passwords that the app generates there may change at every start",
                    path.origin
                ),
                remedy: format!(
                    "if the app only reads the file, mount it with `:ro`. Otherwise put the keys into your file \
                     first; or, once the app has written them, {fetch} and apply again"
                ),
                is_known: had_mount(&mount.target),
            });
        }
    }
    caveats
}

fn path_of(mount: &MountDraft) -> Option<&MachinePath> {
    match &mount.source {
        DraftSource::Path { path, .. } => Some(path),
        _ => None,
    }
}

/// Where a path lies in the volume: below the outermost of the app's paths that contains it. `data_paths` has the
/// absolute form of each of these paths, and its own place in the volume.
fn place_in_volume(path: &MachinePath, data_paths: &[(String, String)]) -> String {
    let containing =
        data_paths.iter().filter_map(|(outer, at)| Some((outer.len(), at, below(outer, &path.whole)?)));
    match containing.min() {
        Some((_, at, rest)) => clean(&format!("{at}/{rest}")),
        None => path.at.clone(),
    }
}

/// Settles the mounts that stay on the radiator: the paths of the system, and the paths that `host:` names.
fn settle_host_mounts(
    mounts: &mut [(PartName, MountDraft)],
    entry: &AppEntry,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) {
    let kind = |path: &MachinePath| if path.is_absolute { kind_of(&path.origin) } else { PathKind::Data };
    let written: Vec<String> = mounts
        .iter()
        .filter(|(_, mount)| !mount.read_only)
        .filter_map(|(_, mount)| path_of(mount))
        .filter(|path| kind(path) == PathKind::DataIfWritten)
        .map(|path| path.origin.clone())
        .collect();

    let kept = checked_host_paths(mounts, entry, project, findings);

    for (_, mount) in mounts {
        let DraftSource::Path { path, propagation, .. } = &mount.source else { continue };
        let of_radiator = MountSource::Host { path: path.whole.clone(), propagation: propagation.clone() };
        let source = match kind(path) {
            PathKind::EngineSocket => MountSource::EngineSocket,
            PathKind::TimeZone => MountSource::HostIfThere(path.origin.clone()),
            PathKind::System => of_radiator,
            PathKind::DataIfWritten if !written.iter().any(|other| overlap(other, &path.origin)) => {
                of_radiator
            }
            _ if kept.iter().any(|outer| below(outer, &path.whole).is_some()) => of_radiator,
            PathKind::Data | PathKind::DataIfWritten => continue,
        };

        // A variable that is not set can turn a path of the app's data into a path of the system.
        if let Some(name) = path.unset.first()
            && matches!(source, MountSource::Host { .. })
            && kind(path) != PathKind::Data
        {
            let help = format!(
                "set it in the project's .env, or in the app's `environment:` in home.yaml; if that path is meant, \
                 set `{name}=` to nothing"
            );
            findings
                .error(
                    mount.place,
                    format!("${{{name}}} is not set, so this would mount {} of the radiator", path.origin),
                )
                .help(with_example(&help, project.env_example.as_deref()));
        }

        mount.source = DraftSource::Settled(source);
    }
}

/// Returns the absolute paths of the app's `host:`, and reports those that no part mounts or that can't be located.
fn checked_host_paths(
    mounts: &[(PartName, MountDraft)],
    entry: &AppEntry,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<String> {
    let mut host_paths = Vec::new();
    for (given, place) in &entry.host {
        let whole = project.whole(&resolve(&project.own.folder, given));
        let mut paths = mounts.iter().filter_map(|(_, mount)| path_of(mount));
        if !paths.any(|path| below(&whole, &path.whole).is_some()) {
            findings
                .error(
                    *place,
                    format!("`apps.{}.host`: no part mounts {given}, or a path below it", entry.name),
                )
                .help("write it as the Compose file does, before the colon");
        } else if !whole.starts_with('/') {
            findings
                .error(
                    *place,
                    format!("`apps.{}.host`: where {given} is on a radiator is not known", entry.name),
                )
                .help("write the path of the Compose file from `/` on");
        }
        host_paths.push(whole);
    }
    host_paths
}

/// Keeps a folder on the radiator if a part with Docker's socket mounts it at its own path. Such a part passes paths
/// in the folder to the engine, which can't see a copy. A folder that overlaps any other mount may hold the app's
/// data, and stays replicated.
fn settle_stack_folders(mounts: &mut [(PartName, MountDraft)], findings: &mut Findings) {
    let managers: Vec<PartName> = mounts
        .iter()
        .filter(|(_, mount)| matches!(mount.source, DraftSource::Settled(MountSource::EngineSocket)))
        .map(|(name, _)| name.clone())
        .collect();
    let paths: Vec<String> =
        mounts.iter().filter_map(|(_, mount)| Some(path_of(mount)?.whole.clone())).collect();

    for (_, mount) in mounts.iter_mut().filter(|(name, _)| managers.contains(name)) {
        let DraftSource::Path { path, propagation, is_config: false, .. } = &mount.source else { continue };
        let is_alone = paths.iter().filter(|other| overlap(other, &path.whole)).count() == 1;
        if is_alone && path.is_absolute && path.unset.is_empty() && path.whole == clean(&mount.target) {
            let sentence =
                "kept on the radiator, where Docker looks for it, and so not replicated or backed up: %";
            findings.sum_up(mount.place, sentence, path.whole.as_str());
            let source = MountSource::Host { path: path.whole.clone(), propagation: propagation.clone() };
            mount.source = DraftSource::Settled(source);
        }
    }
}

/// Warns of what an app with `auto_update` writes outside its own volume, which is all that a rollback restores.
pub(super) fn warn_of_writes_beyond_rollback(app: &AppSpec, entry: &AppEntry, findings: &mut Findings) {
    let Some(place) = entry.auto_update else { return };
    for mount in app.parts.values().flat_map(|part| &part.mounts).filter(|mount| !mount.read_only) {
        let what = match &mount.source {
            MountSource::Host { path, .. } if kind_of(path) != PathKind::System => path.clone(),
            MountSource::Remote { name, options }
                if options.get("type").is_none_or(|kind| kind != "tmpfs") =>
            {
                format!("the volume {name}")
            }
            MountSource::Shared { folder, .. } => format!("the shared folder {folder}"),
            _ => continue,
        };
        let sentence = "`auto_update` can't roll back what a failed update writes to %; if the app keeps a database \
                        there, back it up and update by hand";
        findings.sum_up(place, sentence, what);
    }
}
