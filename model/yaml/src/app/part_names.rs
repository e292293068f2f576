//! Decides which services of a project run, and resolves the names by which they refer to one another.

use super::docker_tools::is_image_of;
use super::entry::AppEntry;
use super::project::ComposeProject;
use crate::diagnostics::{Findings, Place};
use crate::fields::items;
use crate::yaml_tree::{Key, Node, as_text, entries, get, get_mut, retain, whole_number};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::spec::app_paths::is_compose_name;
use thermidor_model::spec::{PartName, nearest};

/// The services of a project, sorted by whether they run.
#[derive(Default)]
pub(super) struct PartNames {
    active: BTreeSet<PartName>,
    /// The services that have `scale: 0`, or that `auto_update` replaces.
    pub without_instance: BTreeSet<PartName>,
    /// The services that are in no active profile, each with the first of its own profiles.
    pub of_other_profiles: BTreeMap<PartName, String>,
    /// The definitions of the services in `of_other_profiles`.
    inactive: Vec<(Key, Node)>,
    /// The active parts, by the names that Compose gives their containers.
    containers: BTreeMap<String, PartName>,
}

impl PartNames {
    /// Takes the services that do not run out of the project.
    pub fn select(
        project: &mut ComposeProject<'_>,
        entry: &AppEntry,
        findings: &mut Findings,
    ) -> Option<Self> {
        let listed = project.own.variables.get("COMPOSE_PROFILES").map_or("", String::as_str);
        let wanted: Vec<&str> = if entry.profiles.is_empty() {
            listed.split(',').map(str::trim).collect()
        } else {
            entry.profiles.iter().map(|(name, _)| name.as_str()).collect()
        };

        let services = get(&project.root, "services").map(entries).unwrap_or_default();
        if services.is_empty() {
            findings
                .error(project.root.place, format!("the Compose file of {} has no services", entry.name))
                .help("they stand in a mapping below `services:`");
            return None;
        }

        let mut names = Self::default();
        // A Watchtower that has the socket is kept, since it still updates the containers that are not the home's.
        let replaces_watchtower = entry.auto_update.is_some() && !entry.may_use_socket && services.len() > 1;
        let mut known_profiles = BTreeSet::new();
        for (key, service) in services {
            let name = key.text.clone();
            let profiles = get(service, "profiles").map(|node| items(node, "profiles", findings));
            let profiles: Vec<&str> = profiles.unwrap_or_default().iter().filter_map(as_text).collect();
            known_profiles.extend(profiles.iter().copied());
            let is_wanted = wanted.iter().any(|wanted| *wanted == "*" || profiles.contains(wanted));

            if !is_compose_name(&name) {
                let message = format!("`{name}` is not a valid name: use letters, digits, `.`, `_` and `-`");
                findings.error(key.place, message);
            } else if !is_wanted && let Some(first) = profiles.first() {
                names.of_other_profiles.insert(name, first.to_string());
                names.inactive.push((key.clone(), service.clone()));
            } else if instances(service).and_then(whole_number) == Some(0) {
                names.without_instance.insert(name);
            } else if replaces_watchtower
                && is_image_of(get(service, "image").and_then(as_text), "watchtower")
            {
                let sentence = "% is left out, with its schedule and other settings: `auto_update` updates this app instead";
                findings.sum_up(key.place, sentence, name.as_str());
                names.without_instance.insert(name);
            } else {
                let usual = format!("{}-{name}-1", project.name);
                let container =
                    get(service, "container_name").and_then(as_text).map_or(usual, str::to_string);
                names.containers.insert(container, name.clone());
                names.active.insert(name);
            }
        }

        names.check_selection(&known_profiles, entry, findings);
        retain(get_mut(&mut project.root, "services")?, |key, _| names.active.contains(&key.text));
        Some(names)
    }

    /// Refuses profiles that the project lacks, and a selection that leaves nothing to run.
    fn check_selection(&self, known_profiles: &BTreeSet<&str>, entry: &AppEntry, findings: &mut Findings) {
        let all = known_profiles.iter().copied().collect::<Vec<&str>>().join(", ");
        let help = if all.is_empty() { "it has none".to_string() } else { format!("its profiles: {all}") };
        for (name, place) in entry.profiles.iter().filter(|(name, _)| name != "*") {
            if !known_profiles.contains(name.as_str()) {
                findings.error(*place, format!("{} has no profile `{name}`", entry.name)).help(help.as_str());
            }
        }

        if self.active.is_empty() && !self.of_other_profiles.is_empty() {
            findings
                .error(entry.place, format!("no service of {} runs without a profile", entry.name))
                .help(format!("choose with `profiles: [ NAME ]` at the app; {help}"));
        } else if self.active.is_empty() && !self.without_instance.is_empty() {
            findings.error(entry.place, format!("no service of {} has an instance to run", entry.name));
        }
    }

    /// Returns the services of inactive profiles, which can be named from now on.
    pub fn admit_inactive(&mut self) -> Vec<(Key, Node)> {
        self.active.extend(self.of_other_profiles.keys().cloned());
        std::mem::take(&mut self.inactive)
    }

    /// Resolves the name of a service that is written at `path`, and reports an error if no such service runs.
    pub fn part(&self, name: &str, place: Place, path: &str, findings: &mut Findings) -> Option<PartName> {
        if self.active.contains(name) {
            return Some(name.to_string());
        }

        let problem = findings.error(place, format!("`{path}`: no service `{name}` runs in this app"));
        let near = nearest(name, self.active.iter().map(String::as_str));
        match (self.of_other_profiles.get(name), near) {
            (Some(profile), _) => {
                problem.help(format!("write `profiles: [ {profile} ]` at the app in home.yaml"))
            }
            (None, Some(near)) => problem.help(format!("did you mean `{near}`?")),
            (None, None) => problem
                .help("what belongs together is one app: list the other project's file too under `compose:`"),
        };
        None
    }

    /// Like [`Self::part`], for the name of a container.
    pub fn container(
        &self,
        name: &str,
        place: Place,
        path: &str,
        findings: &mut Findings,
    ) -> Option<PartName> {
        let name = self.containers.get(name).map_or(name, String::as_str);
        if self.active.contains(name) || self.of_other_profiles.contains_key(name) {
            return self.part(name, place, path, findings);
        }
        // Under `compose: [ a, b ]` the `./config` of both projects would be one folder.
        findings.error(place, format!("`{path}`: no container `{name}` runs in this app")).help(
            "if it is in another project, make them one app: point `compose:` at a new file with the line \
             `include: [ OTHER/compose.yaml, THIS/compose.yaml ]`. Each keeps its own folder and .env",
        );
        None
    }

    /// Resolves `service:NAME` or `container:NAME`. Returns `None` without an error for any other mode.
    pub fn namespace_owner(
        &self,
        mode: &str,
        place: Place,
        path: &str,
        findings: &mut Findings,
    ) -> Option<PartName> {
        match mode.split_once(':')? {
            ("service", name) => self.part(name, place, path, findings),
            ("container", name) => self.container(name, place, path, findings),
            _ => None,
        }
    }
}

/// The value of `scale:`, or else of `deploy.replicas:`.
fn instances(service: &Node) -> Option<&str> {
    get(service, "scale").or_else(|| get(get(service, "deploy")?, "replicas")).and_then(as_text)
}
