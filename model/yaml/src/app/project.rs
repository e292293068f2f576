//! A Compose project whose files are merged into one tree, and what each position in it refers to.

use super::variables::{PROJECT_FOLDER, Variables, read_env_text};
use crate::diagnostics::{Findings, Place};
use crate::fields::Fields;
use crate::files::FileError;
use crate::service::SpecInputs;
use crate::yaml_tree::{Node, YamlMarks, empty_map, entries, get, text_weight};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use thermidor_model::spec::app_paths::{
    clean, is_compose_name, is_rooted, place_of_relative, place_of_rooted, resolve,
};
use thermidor_model::spec::nearest;

/// The variable that tells the reader of home.yaml the absolute path of that file's folder. Without it an app's
/// `host:` takes no relative path, and a relative and an absolute path are never the same.
pub const HOME_FOLDER_VARIABLE: &str = "THERMIDOR_HOME_FOLDER";

/// The largest total weight of a project's files and of all copies of their values; see [`crate::yaml_tree::measure`].
const WEIGHT_MAX: usize = 1_000_000;

fn without_tilde(inputs: &SpecInputs<'_>, path: &str) -> String {
    match (path.strip_prefix('~'), inputs.env.get("HOME")) {
        (Some(rest), Some(home)) => clean(&format!("{home}/{rest}")),
        _ => clean(path),
    }
}

/// See [`ComposeProject::whole`].
pub(super) fn whole_path(inputs: &SpecInputs<'_>, path: &str) -> String {
    let folder = inputs.env.get(HOME_FOLDER_VARIABLE).map_or(".", String::as_str);
    resolve(folder, &without_tilde(inputs, path))
}

/// What the paths and variables of one file mean.
#[derive(Default)]
pub(super) struct FileScope {
    /// The folder in which the file's paths begin. It is relative to home.yaml, or absolute.
    pub folder: String,
    pub variables: Variables,
}

/// A file or folder of the machine, which a Compose file names.
pub(super) struct MachinePath {
    /// The path, which is absolute, below `~`, or relative to home.yaml.
    pub origin: String,
    /// `origin` as an absolute path, if that is known.
    pub whole: String,
    /// Whether the Compose file writes the path with a leading `/`.
    pub is_absolute: bool,
    /// The path's place in the app's volume, unless another of the app's paths contains it.
    pub at: String,
    /// The variables in the path that are not set and have no default.
    pub unset: Vec<String>,
}

/// The merged files of a project, with what is needed to resolve the paths and variables in them.
pub(super) struct ComposeProject<'a> {
    inputs: &'a SpecInputs<'a>,
    pub name: String,
    pub root: Node,
    pub marks: YamlMarks,
    /// The scope of the files that home.yaml names.
    pub own: Rc<FileScope>,
    /// The scope of each file, by [`Place::file`].
    pub scopes: BTreeMap<usize, Rc<FileScope>>,
    /// The variables that home.yaml gives.
    pub given: Variables,
    /// The variables of `given` that no file has mentioned yet.
    pub unused_variables: RefCell<BTreeSet<String>>,
    /// [`MachinePath::unset`], by the position of the mount.
    pub unset_in_sources: BTreeMap<Place, Vec<String>>,
    /// The files that the parts read so far have under `env_file:`, each as [`Self::whole`] gives it.
    pub env_files_of_parts: RefCell<BTreeSet<String>>,
    /// The path of an example `.env`, if the project has one but lacks the `.env` itself.
    pub env_example: Option<String>,
    weight: Cell<usize>,
}

impl<'a> ComposeProject<'a> {
    pub fn new(inputs: &'a SpecInputs<'a>, given: &Variables) -> Self {
        Self {
            inputs,
            name: String::new(),
            root: empty_map(Place::START),
            marks: YamlMarks::default(),
            own: Rc::default(),
            scopes: BTreeMap::new(),
            given: given.clone(),
            unused_variables: RefCell::new(given.keys().cloned().collect()),
            unset_in_sources: BTreeMap::new(),
            env_files_of_parts: RefCell::default(),
            env_example: None,
            weight: Cell::new(0),
        }
    }

    /// Charges the project's budget for something that a few words can make large, such as a file, an extended service
    /// or a range of ports. Reports an error and returns `None` once the budget is exceeded.
    pub fn spend(&self, weight: usize, place: Place, findings: &mut Findings) -> Option<()> {
        self.weight.set(self.weight.get().saturating_add(weight));
        if self.weight.get() > WEIGHT_MAX {
            findings.error(
                place,
                "the project is too large, with its files, `extends` and ranges of ports written out",
            );
            return None;
        }
        Some(())
    }

    /// Spends the weight of these variables, and returns them if the budget allows.
    pub fn spend_on_variables(
        &self,
        variables: Variables,
        place: Place,
        findings: &mut Findings,
    ) -> Option<Variables> {
        let weight = variables.values().map(|value| text_weight(value)).sum();
        self.spend(weight, place, findings)?;
        Some(variables)
    }

    pub fn scope(&self, place: Place) -> &FileScope {
        self.scopes.get(&place.file).unwrap_or(&self.own)
    }

    /// Converts a path that is written at `place` into a path from home.yaml.
    pub fn path(&self, written: &str, place: Place) -> String {
        match written.strip_prefix(PROJECT_FOLDER) {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => resolve(&self.own.folder, written),
            _ => resolve(&self.scope(place).folder, written),
        }
    }

    pub fn without_tilde(&self, path: &str) -> String {
        without_tilde(self.inputs, path)
    }

    /// Makes a path from home.yaml absolute, if the folder of home.yaml is known.
    pub fn whole(&self, path: &str) -> String {
        whole_path(self.inputs, path)
    }

    pub fn machine_path(&self, written: &str, place: Place) -> MachinePath {
        let origin = self.path(written, place);
        let at = if is_rooted(written) {
            place_of_rooted(&origin)
        } else {
            place_of_relative(&self.own.folder, &origin)
        };
        let unset = self.unset_in_sources.get(&place).cloned().unwrap_or_default();
        MachinePath { whole: self.whole(&origin), is_absolute: written.starts_with('/'), origin, at, unset }
    }

    fn text(&self, path: &str) -> Result<String, FileError> {
        let text = (self.inputs.files)(&self.without_tilde(path))?;
        self.unused_variables.borrow_mut().retain(|name| !text.contains(name.as_str()));
        Ok(text)
    }

    /// Whether there is such a file, even one that can't be read.
    pub fn has_file(&self, path: &str) -> bool {
        !matches!((self.inputs.files)(&self.without_tilde(path)), Err(FileError::Missing(_)))
    }

    /// Reads a file that is named at `place`.
    pub fn read(&self, path: &str, place: Place, findings: &mut Findings) -> Option<String> {
        match self.text(path) {
            Ok(text) => {
                self.spend(text_weight(&text), place, findings)?;
                Some(text)
            }
            Err(error) => {
                let message = error.to_string();
                let reason =
                    message.split_once(&format!("{path}: ")).map_or(message.as_str(), |(_, reason)| reason);
                let problem = findings.error(place, format!("{path} can't be read: {reason}"));
                if !self.has_file(path) && path.contains("env") {
                    problem.help("many projects ship an example of it, which is to be copied and filled in");
                }
                None
            }
        }
    }

    /// Reads the variables of env files, of which a later file wins. Their values may use the variables of `outer`.
    pub fn read_env_files(
        &self,
        files: &[(String, Place)],
        outer: &Variables,
        findings: &mut Findings,
    ) -> Variables {
        let mut all = Variables::new();
        for (path, place) in files.iter().filter(|(path, _)| path != "/dev/null") {
            let Some(text) = self.read(path, *place, findings) else { continue };
            let own = read_env_text(path, &text, *place, outer, &all, findings);
            all.extend(self.spend_on_variables(own, *place, findings).unwrap_or_default());
        }
        all
    }

    /// The entries of the top-level `volumes:`, `networks:`, `configs:` or `secrets:`.
    pub fn declared(&self, section: &str) -> Vec<(&str, &Node)> {
        let all = get(&self.root, section).map(entries).unwrap_or_default();
        all.iter().map(|(key, node)| (key.text.as_str(), node)).collect()
    }

    /// Returns the entry `name` of such a top-level section, or reports at `place` that there is none.
    pub fn definition(
        &self,
        section: &str,
        name: &str,
        place: Place,
        findings: &mut Findings,
    ) -> Option<Fields<'_>> {
        let all = get(&self.root, section).map(entries).unwrap_or_default();
        let Some((key, node)) = all.iter().find(|(key, _)| key.text == name) else {
            let help = match nearest(name, all.iter().map(|(key, _)| key.text.as_str())) {
                Some(near) => format!("did you mean `{near}`?"),
                None if section == "volumes" => format!("declare it there, or write `./{name}` for a folder"),
                None => "declare it there".to_string(),
            };
            findings.error(place, format!("the top-level `{section}:` has no `{name}`")).help(help);
            return None;
        };

        if section != "networks" && !is_compose_name(name) {
            findings.error(
                key.place,
                format!("`{name}` is not a valid name: use letters, digits, `.`, `_` and `-`"),
            );
            return None;
        }
        Fields::of(node, key.place, &format!("{section}.{name}"), findings)
    }
}
