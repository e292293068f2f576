//! Entries of `apps:` with `folder:`, and the mounts of other apps that lie in them.

use super::mounts::{DraftSource, MountDraft};
use super::project::whole_path;
use crate::diagnostics::{Findings, Place};
use crate::fields::non_empty_text;
use crate::service::{Draft, SpecInputs};
use crate::yaml_tree::{Key, Node, get};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::ServiceName;
use thermidor_model::spec::app_paths::{below, clean, overlap};
use thermidor_model::spec::sharing::FOLDER_CONTENT;
use thermidor_model::spec::system_paths::{PathKind, kind_of};
use thermidor_model::spec::{AppSpec, Arrival, Content, MountSource, Origin};

/// The keys that an entry with `folder:` may have.
pub(super) const FOLDER_KEYS: &[&str] =
    &["folder", "size", "replicas", "durability", "on_degraded", "place", "backup"];

pub(super) struct SharedFolder {
    pub name: ServiceName,
    /// The folder's path, which is absolute, below `~`, or relative to home.yaml.
    pub origin: String,
    /// `origin` as an absolute path, if that is known.
    pub whole: String,
    pub place: Place,
}

impl SharedFolder {
    pub fn new(name: ServiceName, origin: &str, place: Place, inputs: &SpecInputs<'_>) -> Self {
        Self { name, origin: origin.to_owned(), whole: whole_path(inputs, origin), place }
    }

    pub fn as_app(&self) -> AppSpec {
        let content =
            Content { origin: Origin::Path(self.origin.clone()), read_only: false, arrival: Arrival::Empty };
        AppSpec {
            project: self.name.to_string(),
            folder: self.origin.clone(),
            contents: [(FOLDER_CONTENT.to_owned(), content)].into(),
            is_folder: true,
            ..AppSpec::default()
        }
    }
}

pub(super) fn read(
    entries: &[(&Key, &Node)],
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Vec<SharedFolder> {
    let mut all: Vec<SharedFolder> = Vec::new();
    for (key, node) in entries {
        let Some(node) = get(node, "folder") else { continue };
        // A wrong name is reported with the rest of its entry.
        let Ok(name) = ServiceName::new(key.text.as_str()) else { continue };
        let path = format!("apps.{name}.folder");
        let Some(origin) = non_empty_text(node, &path, findings).map(clean) else { continue };
        let whole = whole_path(inputs, &origin);

        if origin.starts_with('/') && !matches!(kind_of(&origin), PathKind::Data | PathKind::DataIfWritten) {
            findings
                .error(node.place, format!("`{path}`: {origin} belongs to the radiator's system"))
                .help("apps share such a path without this entry");
        } else if let Some(other) = all.iter().find(|other| overlap(&other.whole, &whole)) {
            findings
                .error(node.place, format!("`{path}` overlaps the shared folder {}", other.name))
                .also(other.place, "that is here")
                .help("keep the outer one: apps may mount any path in it");
        } else {
            all.push(SharedFolder { name, origin, whole, place: node.place });
        }
    }
    all
}

/// Settles a mount that lies in a shared folder. Configs and secrets stay the app's own.
pub(super) fn settle(mount: &mut MountDraft, folders: &[SharedFolder], findings: &mut Findings) {
    let DraftSource::Path { path, is_config: false, .. } = &mount.source else { return };
    let Some(folder) = folders.iter().find(|folder| overlap(&folder.whole, &path.whole)) else { return };

    if let Some(rest) = below(&folder.whole, &path.whole) {
        let at = clean(&format!("{FOLDER_CONTENT}/{rest}"));
        mount.source = DraftSource::Settled(MountSource::Shared { folder: folder.name.clone(), at });
    } else {
        findings
            .error(
                mount.place,
                format!(
                    "this mount of {} would have its own copy of the shared folder {}",
                    path.origin, folder.name
                ),
            )
            .also(folder.place, "the folder is here")
            .help(format!("share all of {}, or mount what the app needs of it one by one", path.origin));
    }
}

pub(super) fn warn_of_unmounted(services: &BTreeMap<ServiceName, Draft>, findings: &mut Findings) {
    let apps = || services.iter().filter_map(|(name, draft)| Some((name, draft.spec.app.as_deref()?)));
    let mounted: BTreeSet<&ServiceName> = apps().flat_map(|(_, app)| app.shared_folders()).collect();
    for (name, app) in apps().filter(|(name, app)| app.is_folder && !mounted.contains(name)) {
        findings
            .notice(services[name].place, format!("{name}: no app mounts {}, or a path in it", app.folder));
    }
}
