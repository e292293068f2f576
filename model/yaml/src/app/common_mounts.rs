//! Folders and volumes that several apps mount. Under Compose the apps share them, so such a folder becomes a shared
//! folder automatically, unless that would hide the files of an app that has its own copy already.

use super::caveats::FoundCaveat;
use super::project::whole_path;
use super::shared_folders::SharedFolder;
use crate::diagnostics::Findings;
use crate::service::{Draft, SpecInputs};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use thermidor_model::ServiceName;
use thermidor_model::backup::HOME_ITSELF;
use thermidor_model::spec::app_paths::{below, is_rooted, overlap};
use thermidor_model::spec::sharing::FOLDER_CONTENT;
use thermidor_model::spec::{AppSpec, Arrival, Caveat, Content, Origin};

type Services = BTreeMap<ServiceName, Draft>;

/// The home adds the web server and its volume after the apps are read.
const RESERVED_NAMES: [&str; 3] = [HOME_ITSELF, "web", "web-certificates"];

const CONFIGURATION_ENDINGS: [&str; 12] =
    ["cfg", "cnf", "conf", "crt", "env", "ini", "key", "pem", "sh", "toml", "yaml", "yml"];

/// A folder, file or volume that apps of several projects mount, and one of them writes to.
struct CommonMount {
    /// The origin of the outermost mount.
    origin: Origin,
    /// See [`source_of`].
    source: String,
    /// Where each app would have its copy in its volume.
    places: BTreeMap<ServiceName, Vec<String>>,
    is_written: bool,
}

/// The absolute path of a content, or a colon and the name of its Docker volume. `None` for configs and secrets.
fn source_of(content: &Content, inputs: &SpecInputs<'_>) -> Option<String> {
    match &content.origin {
        _ if content.arrival == Arrival::File => None,
        Origin::Path(path) => Some(whole_path(inputs, path)),
        Origin::DockerVolume(volume) => Some(format!(":{volume}")),
        Origin::Nothing | Origin::Text(_) => None,
    }
}

/// Whether the home has a copy of a source for this app, or is about to get one. `places` are where the copy would lie
/// in the app's volume.
fn has_copy(app: &ServiceName, source: &str, places: &[String], inputs: &SpecInputs<'_>) -> bool {
    let Some(state) = inputs.destination.state else { return false };
    let mut settled = state.settled_contents(app).keys();
    let declared = state.declared_app(app).into_iter().flat_map(|app| app.contents.values());
    let mut sources = declared.filter_map(|content| source_of(content, inputs));
    settled.any(|place| places.iter().any(|at| overlap(place, at)))
        || sources.any(|had| overlap(&had, source))
}

fn apps(services: &Services) -> impl Iterator<Item = (&ServiceName, &AppSpec)> {
    let all = services.iter().filter_map(|(name, draft)| Some((name, draft.spec.app.as_deref()?)));
    all.filter(|(_, app)| !app.is_folder)
}

fn common_mounts(services: &Services, inputs: &SpecInputs<'_>) -> Vec<CommonMount> {
    let mut sources = Vec::new();
    for (name, app) in apps(services).filter(|(_, app)| !app.accepted.contains(&Caveat::OwnCopies)) {
        for (at, content) in &app.contents {
            sources.extend(source_of(content, inputs).map(|source| (source, name, at, content)));
        }
    }
    // A folder sorts before what it contains.
    sources.sort_by(|a, b| a.0.cmp(&b.0));

    let mut all = BTreeMap::<&Path, CommonMount>::new();
    for (source, name, at, content) in &sources {
        let path = Path::new(source);
        let outer = path.ancestors().find(|outer| all.contains_key(outer)).unwrap_or(path);
        let common = all.entry(outer).or_insert_with(|| CommonMount {
            origin: content.origin.clone(),
            source: source.clone(),
            places: BTreeMap::new(),
            is_written: false,
        });
        common.places.entry((*name).clone()).or_default().push((*at).clone());
        common.is_written |= !content.read_only;
    }

    // Two apps of one project are meant to be two instances.
    let is_common = |common: &CommonMount| common.is_written && common.projects(services).len() > 1;
    all.into_values().filter(is_common).collect()
}

impl CommonMount {
    fn projects<'a>(&self, services: &'a Services) -> BTreeSet<&'a str> {
        let mounting = apps(services).filter(|(name, _)| self.places.contains_key(*name));
        mounting.map(|(_, app)| app.folder.as_str()).collect()
    }

    fn has_copy(&self, app: &ServiceName, inputs: &SpecInputs<'_>) -> bool {
        has_copy(app, &self.source, &self.places[app], inputs)
    }

    fn is_file(&self, inputs: &SpecInputs<'_>) -> bool {
        matches!(self.origin, Origin::Path(_)) && (inputs.destination.is_file)(&self.source)
    }

    /// The path of the folder, if it is to be shared automatically. A folder that contains a whole project is not
    /// shared, since that would take the project's database out of its own backups and rollbacks.
    fn path_to_share(&self, services: &Services, inputs: &SpecInputs<'_>) -> Option<&str> {
        let Origin::Path(path) = &self.origin else { return None };
        let contains = |project: &str| below(&self.source, &whole_path(inputs, project)).is_some();
        let stays_apart = self.projects(services).into_iter().any(contains)
            || self.places.keys().any(|app| self.has_copy(app, inputs))
            || self.is_file(inputs);
        (!stays_apart).then_some(path.as_str())
    }
}

/// A shared folder that home.yaml does not name.
pub(super) struct ImpliedFolder {
    pub folder: SharedFolder,
    /// The apps that mount it.
    pub apps: Vec<ServiceName>,
}

/// Finds the folders that must be shared although home.yaml does not declare them.
///
/// `services` were read with the `declared` folders only. `is_free` says whether home.yaml leaves a name unused.
pub(super) fn implied_folders(
    services: &Services,
    declared: &[SharedFolder],
    is_free: impl Fn(&str) -> bool,
    inputs: &SpecInputs<'_>,
) -> Vec<ImpliedFolder> {
    let mut implied: Vec<ImpliedFolder> = Vec::new();
    let add = |implied: &mut Vec<ImpliedFolder>, name: ServiceName, path: &str, apps: Vec<ServiceName>| {
        let Some(last) = apps.last() else { return };
        let folder = SharedFolder::new(name, path, services[last].place, inputs);
        let mut others = declared.iter().chain(implied.iter().map(|earlier| &earlier.folder));
        if others.all(|other| !overlap(&other.whole, &folder.whole)) {
            implied.push(ImpliedFolder { folder, apps });
        }
    };

    // A folder that is shared stays so while any app mounts it, because that app's files are in it.
    let present = inputs.destination.state.and_then(|state| state.spec()).into_iter();
    for (name, service) in present.flat_map(|spec| &spec.services) {
        let Some(folder) = service.app.as_deref().filter(|app| app.is_folder) else { continue };
        let whole = whole_path(inputs, &folder.folder);
        let mounts_it = |app: &AppSpec| {
            let mut sources = app.contents.values().filter_map(|content| source_of(content, inputs));
            sources.any(|source| below(&whole, &source).is_some())
        };

        if is_free(name.as_str()) {
            let mounting = apps(services).filter(|(_, app)| mounts_it(app)).map(|(name, _)| name.clone());
            add(&mut implied, name.clone(), &folder.folder, mounting.collect());
        }
    }

    // Folders that the apps newly have in common become shared.
    for common in common_mounts(services, inputs) {
        let Some(path) = common.path_to_share(services, inputs) else { continue };
        let is_unused =
            |name: &str| is_free(name) && implied.iter().all(|earlier| earlier.folder.name.as_str() != name);
        if let Some(name) = folder_name(path, is_unused, inputs) {
            add(&mut implied, name, path, common.places.keys().cloned().collect());
        }
    }

    implied
}

/// Picks a name for the folder at `path`. As with an app, the kept volume of a removed folder returns with its name.
fn folder_name(path: &str, is_free: impl Fn(&str) -> bool, inputs: &SpecInputs<'_>) -> Option<ServiceName> {
    let last = path.rsplit('/').next().unwrap_or_default().to_lowercase().replace(['_', '.', ' '], "-");
    let numbered = (1..100).map(|number| format!("shared-{number}"));
    let names = [last.clone(), format!("{last}-folder")].into_iter().chain(numbered);

    let has_other_data = |name: &ServiceName| {
        let Some(state) = inputs.destination.state else { return false };
        if state.declared_service(name).is_some() {
            return !state.is_shared_folder(name);
        }
        let was_folder = state.settled_contents(name).keys().map(String::as_str).eq([FOLDER_CONTENT]);
        state.volumes.contains_key(name.as_str()) && !was_folder
    };

    names
        .filter(|name| is_free(name) && !RESERVED_NAMES.contains(&name.as_str()))
        .filter_map(|name| ServiceName::new(name).ok())
        .find(|name| !has_other_data(name))
}

/// Whether a file is of a kind that apps only read, even where its mount lacks `:ro`.
fn is_configuration(source: &str) -> bool {
    let ending = source.rsplit_once('.').map(|(_, ending)| ending);
    source.starts_with("/etc/") || ending.is_some_and(|ending| CONFIGURATION_ENDINGS.contains(&ending))
}

/// Reports what several apps mount but do not share, so that each has its own copy.
pub(super) fn report_own_copies(services: &mut Services, inputs: &SpecInputs<'_>, findings: &mut Findings) {
    for common in common_mounts(services, inputs) {
        let names = common.places.keys().map(ServiceName::as_str).collect::<Vec<_>>().join(", ");
        let (what, path, first_step) = match &common.origin {
            Origin::Path(path) => (path.clone(), path.as_str(), ""),
            Origin::DockerVolume(name) => {
                (format!("the volume {name}"), name.as_str(), "mount one folder in its place, and ")
            }
            Origin::Nothing | Origin::Text(_) => continue,
        };
        let text =
            format!("{names} each have their own copy of {what}, and do not see what the others write");

        // The apps that have a copy already are not refused.
        let newcomer = common.places.keys().rfind(|app| !common.has_copy(app, inputs));
        let Some(name) = newcomer.or(common.places.keys().next_back()) else { continue };
        let place = services[name].place;
        let is_file = common.is_file(inputs);
        if is_file && is_configuration(&common.source) {
            findings.notice(place, format!("{text}. To share it, mount the folder that has it"));
            continue;
        }

        let remedy = if is_file {
            "add `:ro` to its mounts if no app writes to it, or else mount the folder that has it".to_owned()
        } else {
            let entry = folder_name(path, |name| !services.contains_key(name), inputs);
            let entry = entry.map_or("NAME".to_owned(), |name| name.to_string());
            let path =
                if is_rooted(path) || path.starts_with('.') { path.to_owned() } else { format!("./{path}") };
            let fetch = match common.places.keys().find(|app| common.has_copy(app, inputs)) {
                Some(owner) => format!("fetch the files of {owner} into {path} with `thermidor cp`, "),
                None => String::new(),
            };
            format!("to share it, {fetch}{first_step}add `{entry}: {{ folder: {path:?} }}` under `apps:`")
        };

        let caveat =
            FoundCaveat { caveat: Caveat::OwnCopies, place, text, remedy, is_known: newcomer.is_none() };
        if let Some(app) = services.get_mut(name).and_then(|draft| draft.spec.app.as_deref_mut()) {
            caveat.report(name, app, inputs, findings);
        }
    }
}

/// Reports the apps that get a copy of a folder which another app keeps on the radiator with `host:`. A folder around
/// the app's whole project, as a file manager has it, does not count.
pub(super) fn report_copies_of_host_folders(
    services: &mut Services,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) {
    let of_apps =
        apps(services).flat_map(|(name, app)| app.host_folders().into_iter().map(move |path| (name, path)));
    let host_folders: Vec<(ServiceName, String)> =
        of_apps.map(|(name, path)| (name.clone(), path.to_owned())).collect();

    for (name, draft) in services {
        let Some(app) = draft.spec.app.as_deref_mut().filter(|app| !app.is_folder) else { continue };
        let project = whole_path(inputs, &app.folder);

        let mut caveats = Vec::new();
        for (at, content) in &app.contents {
            let Some(source) = source_of(content, inputs) else { continue };
            let contains_source = |(other, path): &&(ServiceName, String)| {
                other != name && below(path, &source).is_some() && below(path, &project).is_none()
            };
            let Some((other, path)) = host_folders.iter().find(contains_source) else { continue };
            caveats.push(FoundCaveat {
                caveat: Caveat::OwnCopies,
                place: draft.place,
                text: format!("it has its own copy of {source}, whereas {other} uses {path} of the radiator"),
                remedy: "to share it, list it under this app's `host:` too".to_owned(),
                is_known: has_copy(name, &source, std::slice::from_ref(at), inputs),
            });
        }

        for caveat in caveats {
            caveat.report(name, app, inputs, findings);
        }
    }
}
