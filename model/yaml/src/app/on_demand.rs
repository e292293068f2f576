//! Reads the services of inactive profiles, for `thermidor run`. They must not change the app or have it refused, so a
//! service that has an error, or needs something that the active parts lack, is left out with a notice. The services
//! that the app's `on_demand:` names may add their own builds and files, and the default network.

use super::contents;
use super::entry::AppEntry;
use super::part::{self, PartDraft};
use super::part_names::PartNames;
use super::project::ComposeProject;
use super::shared_folders::SharedFolder;
use super::variables::refuse_secrets_of_service;
use crate::diagnostics::Findings;
use crate::yaml_tree::{Key, Node};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::spec::app_paths::{below, clean, overlap};
use thermidor_model::spec::{AppSpec, Condition, Content, EnvValue, MountSource, Origin, PartName, PartSpec};

const LEFT_OUT: &str = "`thermidor run` can't use these services until their profile is active: %";

/// Why `thermidor run` can't use an inactive service.
#[derive(Debug, thiserror::Error)]
enum NotRunnable {
    #[error("it has an error")]
    Invalid,
    #[error("no active part uses {0}")]
    Needs(String),
    #[error("it depends on another inactive service")]
    Dependency,
    #[error("it has its own build, files or network")]
    NotListed,
}

type OwnContents = BTreeMap<String, Content>;

/// An app whose active parts have been read, against which its inactive services are checked.
pub(super) struct ActiveApp<'a, 'p> {
    pub spec: &'a AppSpec,
    pub project: &'a ComposeProject<'p>,
    pub entry: &'a AppEntry,
    pub names: &'a PartNames,
    pub folders: &'a [SharedFolder],
}

impl ActiveApp<'_, '_> {
    /// Returns the inactive services that can be run, and what they add to the app's volume. `drafts` are the drafts
    /// of the active parts.
    pub fn read_inactive(
        &self,
        services: Vec<(Key, Node)>,
        mut drafts: BTreeMap<PartName, PartDraft>,
        findings: &mut Findings,
    ) -> (BTreeMap<PartName, PartSpec>, OwnContents) {
        let mut leave_out = |key: &Key, reason: NotRunnable| {
            let profile = &self.names.of_other_profiles[&key.text];
            findings.sum_up(
                key.place,
                LEFT_OUT,
                format!("{} (`profiles: [ {profile} ]`; {reason})", key.text),
            );
        };

        let mut waiting: Vec<(Key, PartDraft)> = Vec::new();
        let mut added = OwnContents::new();
        let mut unlisted = Vec::<Key>::new();
        for (key, node) in services {
            match self.read(&key, node, &drafts, &mut added) {
                Ok(draft) => waiting.push((key, draft)),
                Err(NotRunnable::NotListed) => unlisted.push(key),
                Err(reason) => leave_out(&key, reason),
            }
        }

        // A service is usable once all that it depends on is usable.
        while let Some(at) = waiting.iter().position(|(_, draft)| self.has_dependencies(&draft.spec, &drafts))
        {
            let (key, draft) = waiting.remove(at);
            drafts.insert(key.text.clone(), draft);
            contents::inherit_mounts(&key.text, &mut drafts);
        }
        for (key, _) in &waiting {
            leave_out(key, NotRunnable::Dependency);
        }

        drafts.retain(|name, _| !self.spec.parts.contains_key(name));
        self.propose_listing(&unlisted, findings);
        (drafts.into_iter().map(|(name, draft)| (name, draft.spec)).collect(), added)
    }

    fn propose_listing(&self, unlisted: &[Key], findings: &mut Findings) {
        let Some(first) = unlisted.first() else { return };
        let listed = self.entry.on_demand.iter().map(|(name, _)| name.as_str());
        let names: Vec<&str> = listed.chain(unlisted.iter().map(|key| key.text.as_str())).collect();
        let line = format!("on_demand: [ {} ]", names.join(", "));

        let profiles: BTreeSet<&str> =
            unlisted.iter().map(|key| self.names.of_other_profiles[&key.text].as_str()).collect();
        let profiles = Vec::from_iter(profiles).join(", ");
        let message = format!(
            "{}: `{line}` lets `thermidor run` use these inactive services, which have their own builds, files or network. \
             To start them with the app instead, add {profiles} to its `profiles:`",
            self.entry.name
        );
        let remedy = format!("{line}  # only for `thermidor run`; a server needs `profiles:` ({profiles})");
        findings.propose(first.place, message, self.entry.on_demand.is_empty().then_some(remedy));
    }

    fn has_dependencies(&self, part: &PartSpec, usable: &BTreeMap<PartName, PartDraft>) -> bool {
        part.depends_on.iter().all(|(other, dependency)| {
            self.spec.parts.contains_key(other)
                || (usable.contains_key(other) && dependency.condition == Condition::Completed)
        })
    }

    fn read(
        &self,
        key: &Key,
        mut node: Node,
        active: &BTreeMap<PartName, PartDraft>,
        added: &mut OwnContents,
    ) -> Result<PartDraft, NotRunnable> {
        let mut findings = Findings::default();
        let mut networks = BTreeMap::new();
        refuse_secrets_of_service(&mut node, &mut findings);
        let draft =
            part::read(key, &node, self.entry, self.project, self.names, &mut networks, &mut findings);

        let mut alone = BTreeMap::from([(key.text.clone(), draft.ok_or(NotRunnable::Invalid)?)]);
        let contents = contents::place(&mut alone, self.entry, self.project, self.folders, &mut findings);
        // A single service need not mount all that `host:` names.
        findings.problems.retain(|problem| self.entry.host.iter().all(|(_, place)| *place != problem.place));
        let mut draft = alone.remove(&key.text).ok_or(NotRunnable::Invalid)?;
        if !findings.problems.is_empty() {
            return Err(NotRunnable::Invalid);
        }

        // Only an undeclared default network may be added. A declared one may have a subnet, or tie the app to others.
        let adds_network = self.project.declared("networks").iter().all(|(name, _)| *name != "default")
            && networks.remove("default").is_some()
            && !self.spec.networks.contains_key("default");
        if let Some(name) = networks.keys().find(|name| !self.spec.networks.contains_key(*name)) {
            return Err(NotRunnable::Needs(format!("the network {name}")));
        }

        let part = &mut draft.spec;
        use_build_of_active_part(part, active);
        let has_own_build = part.build.is_some() && self.spec.part_with_image_of(part).is_none();

        for value in part.environment.values() {
            if let EnvValue::Secret(name) = value
                && self.spec.secrets().all(|used| used != name)
            {
                return Err(NotRunnable::Needs(format!("`secret:{}`", name.0)));
            }
        }

        let own = self.place_mounts(part, &contents, added)?;

        let adds_to_app = has_own_build || adds_network || !own.is_empty();
        if adds_to_app && self.entry.on_demand.iter().all(|(name, _)| *name != key.text) {
            return Err(NotRunnable::NotListed);
        }

        for (at, mut content) in own {
            content.read_only &= added.get(&at).is_none_or(|earlier| earlier.read_only);
            added.insert(at, content);
        }
        Ok(draft)
    }

    /// Points the mounts of an inactive part at the contents that the app has, and returns the contents that it lacks.
    fn place_mounts(
        &self,
        part: &mut PartSpec,
        contents: &OwnContents,
        added: &OwnContents,
    ) -> Result<OwnContents, NotRunnable> {
        let mut own = OwnContents::new();
        for mount in &mut part.mounts {
            match &mut mount.source {
                MountSource::Volume { at, .. } if self.is_apart(at, &contents[at.as_str()], added) => {
                    own.insert(at.clone(), contents[at.as_str()].clone());
                }
                MountSource::Volume { at, .. } => *at = self.place_of(at, &contents[at.as_str()])?,
                MountSource::Shared { folder, .. } if !self.spec.shared_folders().contains(&*folder) => {
                    return Err(NotRunnable::Needs(format!("the shared folder {folder}")));
                }
                _ => {}
            }
        }
        Ok(own)
    }

    /// Whether `content` is a path that overlaps none that the app has, so that adding it moves no data.
    fn is_apart(&self, at: &str, content: &Content, added: &OwnContents) -> bool {
        let Origin::Path(path) = &content.origin else { return false };
        let path = self.project.whole(path);
        let mut others =
            self.spec.contents.iter().chain(added.iter().filter(|(place, _)| place.as_str() != at));
        !others.any(|(place, other)| {
            overlap(place, at)
                || matches!(&other.origin, Origin::Path(other) if overlap(&self.project.whole(other), &path))
        })
    }

    /// Finds where the app's volume has the content that the service alone would keep `at` this place.
    fn place_of(&self, at: &str, content: &Content) -> Result<String, NotRunnable> {
        let existing =
            self.spec.contents.iter().find_map(|(place, active)| match (&active.origin, &content.origin) {
                (Origin::Path(outer), Origin::Path(path)) => {
                    let outer = self.project.whole(outer);
                    let path = self.project.whole(path);
                    below(&outer, &path).map(|rest| clean(&format!("{place}/{rest}")))
                }
                _ => (place == at).then(|| at.to_owned()),
            });
        let unnamed = below("unnamed", at).map(|_| at.to_owned());
        existing.or(unnamed).ok_or_else(|| NotRunnable::Needs(content.source_text(at)))
    }
}

/// Gives `part` the build of the active part that builds its image, if there is one.
fn use_build_of_active_part(part: &mut PartSpec, active: &BTreeMap<PartName, PartDraft>) {
    let untagged =
        |image: &Option<String>| image.as_ref().map(|name| name.trim_end_matches(":latest").to_owned());
    let image = untagged(&part.image);
    if let Some(builder) = active.values().find(|draft| image.is_some() && untagged(&draft.built_as) == image)
    {
        part.image = None;
        part.build = builder.spec.build.clone();
        part.build_target.clone_from(&builder.spec.build_target);
    }
}
