//! Finds the files of a project and makes one tree of them: variables, `include`, `extends`, and later files.

use super::entry::AppEntry;
use super::merge::{SERVICE, merge, remove_reset, unify};
use super::project::{ComposeProject, FileScope};
use super::values::{placed_strings, reject_unknown_keys, required_string, string};
use super::variables::{
    Variables, for_other_file, interpolate, process_variables, refuse_secrets, unset_in_source,
};
use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, items};
use crate::service::SpecInputs;
use crate::yaml_tree::{
    self, Key, Node, Value, as_text, empty_map, entries, entries_mut, get, get_mut, remove, retain,
};
use std::rc::Rc;
use thermidor_model::spec::app_paths::{parent, resolve};

/// The usual names of a Compose file, in the order in which Compose looks for them.
pub const USUAL_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

const ENV_EXAMPLES: [&str; 4] = [".env.example", "example.env", ".env.sample", "sample.env"];

/// The longest chain of `include` or `extends`. A longer chain is reported as a cycle.
const CHAIN_MAX: usize = 16;

/// How many times the files of one project may be read in total.
const READS_MAX: usize = 500;

/// Reads the Compose files that `entry` names into one project.
pub(super) fn load<'a>(
    entry: &AppEntry,
    inputs: &'a SpecInputs<'a>,
    findings: &mut Findings,
) -> Option<ComposeProject<'a>> {
    let mut project = ComposeProject::new(inputs, &entry.variables);
    let from_home = |given: &[(String, Place)]| -> Vec<(String, Place)> {
        given.iter().map(|(path, place)| (project.without_tilde(path), *place)).collect()
    };
    let mut files = from_home(&entry.files);
    let env_files = from_home(&entry.env_files);

    let (first, place) = files.first()?.clone();
    let is_folder = files.len() == 1
        && !first.ends_with(".yaml")
        && !first.ends_with(".yml")
        && !project.has_file(&first);
    let folder = if is_folder { first } else { parent(&first) };

    if env_files.is_empty() && !project.has_file(&resolve(&folder, ".env")) {
        project.env_example = first_existing(&project, &folder, ENV_EXAMPLES);
    }

    let mut variables = process_variables(inputs);
    variables.extend(entry.variables.clone());
    let mut variables = with_env_files(&project, variables, &folder, env_files, place, findings);

    if is_folder {
        files = files_of_folder(&project, &folder, &variables, place, findings)?;
    } else if let [(only, _)] = &files[..]
        && first_existing(&project, &folder, USUAL_NAMES).as_ref() == Some(only)
        && let Some(other) = first_existing(&project, &folder, OVERRIDE_NAMES)
    {
        findings.notice(place, format!("{other} is not read: name the folder, or list both files"));
    }

    let documents = read_documents(&mut project, &files, findings)?;
    project.name = project_name(&project, &documents, &folder, &variables, findings)
        .unwrap_or_else(|| entry.name.clone());
    variables.insert("COMPOSE_PROJECT_NAME".into(), project.name.clone());

    let scope = Rc::new(FileScope { folder, variables });
    project.own = Rc::clone(&scope);

    let mut root = merge_documents(&mut project, documents, &scope, place, 0, findings)?;
    remove_reset(&mut root, &project.marks);
    project.root = root;
    Some(project)
}

/// Adds the variables of `files`, or else of the folder's `.env`, to `outer`, whose own variables win.
fn with_env_files(
    project: &ComposeProject<'_>,
    outer: Variables,
    folder: &str,
    mut files: Vec<(String, Place)>,
    place: Place,
    findings: &mut Findings,
) -> Variables {
    let usual = resolve(folder, ".env");
    if files.is_empty() && project.has_file(&usual) {
        files.push((usual, place));
    }
    let mut variables = project.read_env_files(&files, &outer, findings);
    variables.extend(outer);
    variables
}

fn first_existing(project: &ComposeProject<'_>, folder: &str, names: [&str; 4]) -> Option<String> {
    names.into_iter().map(|name| resolve(folder, name)).find(|path| project.has_file(path))
}

fn files_of_folder(
    project: &ComposeProject<'_>,
    folder: &str,
    variables: &Variables,
    place: Place,
    findings: &mut Findings,
) -> Option<Vec<(String, Place)>> {
    let non_empty_variable =
        |name: &str| variables.get(name).map(String::as_str).filter(|value| !value.is_empty());
    if let Some(list) = non_empty_variable("COMPOSE_FILE") {
        let names = list.split(non_empty_variable("COMPOSE_PATH_SEPARATOR").unwrap_or(":"));
        return Some(names.map(|name| (resolve(folder, name), place)).collect());
    }
    let Some(main) = first_existing(project, folder, USUAL_NAMES) else {
        findings
            .error(place, format!("{folder} is neither a Compose file nor a folder that has one"))
            .help(format!("paths begin beside home.yaml; a folder has one of {}", USUAL_NAMES.join(", ")));
        return None;
    };
    let both = std::iter::once(main).chain(first_existing(project, folder, OVERRIDE_NAMES));
    Some(both.map(|path| (path, place)).collect())
}

fn read_documents(
    project: &mut ComposeProject<'_>,
    files: &[(String, Place)],
    findings: &mut Findings,
) -> Option<Vec<Node>> {
    let mut documents = Vec::new();
    for (path, place) in files {
        if project.scopes.len() > READS_MAX {
            findings.error(*place, format!("`include` and `extends` read more than {READS_MAX} files"));
            return None;
        }

        let Some(text) = project.read(path, *place, findings) else {
            let has_usual_name = path.rsplit('/').next().is_some_and(|name| USUAL_NAMES.contains(&name));
            if has_usual_name
                && !project.has_file(path)
                && let Some(other) = first_existing(project, &parent(path), USUAL_NAMES)
                && let Some(problem) = findings.problems.last_mut()
            {
                problem.help(format!("did you mean `{other}`?"));
            }
            return None;
        };

        for document in yaml_tree::documents(path, &text, &mut project.marks, findings)? {
            project.spend(yaml_tree::measure(&document).0, *place, findings)?;
            documents.push(document);
        }
    }
    Some(documents)
}

/// Returns `COMPOSE_PROJECT_NAME`, or else the last `name:`, or else the name of the folder.
fn project_name(
    project: &ComposeProject<'_>,
    documents: &[Node],
    folder: &str,
    variables: &Variables,
    findings: &mut Findings,
) -> Option<String> {
    let mut written = documents.iter().rev().find_map(|document| get(document, "name")).cloned();
    if let Some(node) = &mut written {
        interpolate(node, variables, project.env_example.as_deref(), findings);
        refuse_secrets(node, findings);
    }

    let whole = project.whole(folder);
    let candidates = [
        variables.get("COMPOSE_PROJECT_NAME").map(String::as_str),
        written.as_ref().and_then(as_text),
        whole.rsplit('/').next(),
    ];

    let normalize = |name: &str| {
        let allowed = name.chars().filter(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
        allowed.skip_while(|c| matches!(c, '_' | '-')).collect::<String>().to_ascii_lowercase()
    };
    candidates.into_iter().flatten().map(normalize).find(|name| !name.is_empty())
}

/// Merges the documents of a project that is named at `place` into one tree.
fn merge_documents(
    project: &mut ComposeProject<'_>,
    documents: Vec<Node>,
    scope: &Rc<FileScope>,
    place: Place,
    depth: usize,
    findings: &mut Findings,
) -> Option<Node> {
    let mut root = empty_map(documents.first().map_or(place, |first| first.place));
    for mut document in documents {
        prepare(project, &mut document, scope, findings);

        let mut whole = empty_map(document.place);
        if let Some(list) = remove(&mut document, "include") {
            for item in items(&list, "include", findings) {
                let other = read_included(project, item, scope, depth, findings)?;
                merge(&mut whole, other, "", &project.marks);
            }
        }

        merge(&mut whole, document, "", &project.marks);
        if let Some(as_written) = get(&whole, "services").cloned() {
            for (_, service) in services_mut(&mut whole) {
                apply_extends(project, service, &as_written, scope, 0, findings)?;
            }
        }
        merge(&mut root, whole, "", &project.marks);
    }
    Some(root)
}

/// Makes a document ready for merging: drops the keys that are not read, and fills in its variables.
fn prepare(
    project: &mut ComposeProject<'_>,
    document: &mut Node,
    scope: &Rc<FileScope>,
    findings: &mut Findings,
) {
    project.scopes.insert(document.place.file, Rc::clone(scope));
    retain(document, |key, _| {
        !key.text.starts_with("x-") && !matches!(key.text.as_str(), "name" | "version")
    });

    for (_, service) in services_mut(document) {
        if let Some(Node { value: Value::List(mounts), .. }) = get_mut(service, "volumes") {
            mounts.iter_mut().for_each(home_as_tilde);
        }
    }

    for (place, source) in mount_sources(document) {
        project.unset_in_sources.insert(place, unset_in_source(source, &scope.variables));
    }

    interpolate(document, &scope.variables, project.env_example.as_deref(), findings);
    for (_, service) in services_mut(document) {
        unify(service, findings);
    }
}

/// The entries of `services:`.
fn services_mut(root: &mut Node) -> &mut [(Key, Node)] {
    get_mut(root, "services").map(entries_mut).unwrap_or_default()
}

/// Returns the sources of a document's mounts as they are written: in the `volumes:` of services, and as the `device:`
/// of volumes.
fn mount_sources(document: &Node) -> Vec<(Place, &str)> {
    let section = |name: &str| get(document, name).map(entries).unwrap_or_default();
    let mut all = Vec::new();
    for (_, service) in section("services") {
        let Some(Node { value: Value::List(mounts), .. }) = get(service, "volumes") else { continue };
        for mount in mounts {
            if let Some(text) = as_text(get(mount, "source").unwrap_or(mount)) {
                all.push((mount.place, text));
            }
        }
    }

    for (_, volume) in section("volumes") {
        let options = get(volume, "driver_opts").map(entries).unwrap_or_default();
        let device = options.iter().find(|(key, _)| key.text == "device");
        if let Some((key, node)) = device
            && let Some(text) = as_text(node)
        {
            all.push((key.place, text));
        }
    }
    all
}

/// Rewrites `${HOME}/data` as `~/data`, so that its place in the volume does not depend on who runs `apply`.
fn home_as_tilde(mount: &mut Node) {
    if let Some(source) = get_mut(mount, "source") {
        home_as_tilde(source);
    }
    if let Value::Text(text) = &mut mount.value
        && let Some(rest) = text.strip_prefix("${HOME}").or(text.strip_prefix("$HOME"))
        && (rest.is_empty() || rest.starts_with(['/', ':']))
    {
        *text = format!("~{rest}");
    }
}

/// Reports a chain of `key` that has grown too long, and returns whether it has.
fn refuse_cycle(key: &str, depth: usize, place: Place, findings: &mut Findings) -> bool {
    let is_cycle = depth >= CHAIN_MAX;
    if is_cycle {
        findings.error(place, format!("`{key}` leads in a circle"));
    }
    is_cycle
}

/// Reads the project that an item of `include:` names. That project has its own folder and `.env`.
fn read_included(
    project: &mut ComposeProject<'_>,
    item: &Node,
    scope: &FileScope,
    depth: usize,
    findings: &mut Findings,
) -> Option<Node> {
    if refuse_cycle("include", depth, item.place, findings) {
        return None;
    }

    let (files, env_files, folder) = match as_text(item) {
        Some(path) => (vec![(path.to_string(), item.place)], Vec::new(), None),
        None => {
            let mut fields = Fields::of(item, item.place, "include", findings)?;
            let files = placed_strings(&mut fields, "path", findings);
            let env_files = placed_strings(&mut fields, "env_file", findings);
            let folder = string(&mut fields, "project_directory", findings);
            reject_unknown_keys(fields, "path env_file project_directory", findings);
            (files, env_files, folder)
        }
    };

    let resolve_all = |given: Vec<(String, Place)>| -> Vec<_> {
        given.into_iter().map(|(path, place)| (resolve(&scope.folder, &path), place)).collect()
    };
    let files = resolve_all(files);
    let env_files = resolve_all(env_files);
    let Some((first, _)) = files.first() else {
        findings.error(item.place, "`include` needs `path:`");
        return None;
    };
    let folder = folder.map_or_else(|| parent(first), |folder| resolve(&scope.folder, &folder));

    let inherited = project.spend_on_variables(for_other_file(&scope.variables), item.place, findings)?;
    let variables = with_env_files(project, inherited, &folder, env_files, item.place, findings);
    let documents = read_documents(project, &files, findings)?;
    merge_documents(
        project,
        documents,
        &Rc::new(FileScope { folder, variables }),
        item.place,
        depth + 1,
        findings,
    )
}

/// Merges a service over the service that it `extends`. `services` are the services of its own file.
fn apply_extends(
    project: &mut ComposeProject<'_>,
    service: &mut Node,
    services: &Node,
    scope: &Rc<FileScope>,
    depth: usize,
    findings: &mut Findings,
) -> Option<()> {
    let Some(extends) = remove(service, "extends") else { return Some(()) };
    let place = extends.place;
    if refuse_cycle("extends", depth, place, findings) {
        return None;
    }

    let (name, file) = match as_text(&extends) {
        Some(name) => (name.to_string(), None),
        None => {
            let mut fields = Fields::of(&extends, place, "extends", findings)?;
            let name = required_string(&mut fields, "service", findings);
            let file = string(&mut fields, "file", findings);
            reject_unknown_keys(fields, "service file", findings);
            (name?.0, file)
        }
    };

    // The base is in this file, or in another file, whose paths are relative to its own folder.
    let mut other_file = empty_map(place);
    let (services, scope) = match &file {
        None => (Some(services), Rc::clone(scope)),
        Some(file) => {
            let path = resolve(&scope.folder, file);
            let variables = project.spend_on_variables(for_other_file(&scope.variables), place, findings)?;
            let inner = Rc::new(FileScope { folder: parent(&path), variables });
            for mut document in read_documents(project, &[(path, place)], findings)? {
                prepare(project, &mut document, &inner, findings);
                merge(&mut other_file, document, "", &project.marks);
            }
            (get(&other_file, "services"), inner)
        }
    };

    let Some((services, base)) = services.and_then(|all| Some((all, get(all, &name)?))) else {
        let file = file.as_deref().unwrap_or("this file");
        findings.error(place, format!("`extends`: {file} has no service `{name}`"));
        return None;
    };

    project.spend(yaml_tree::measure(base).0, place, findings)?;
    let mut base = base.clone();
    apply_extends(project, &mut base, services, &scope, depth + 1, findings)?;
    let own = std::mem::replace(service, base);
    merge(service, own, SERVICE, &project.marks);
    Some(())
}
