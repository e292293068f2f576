//! Rules for the source tree: which crate may depend on which, names that no crate may have, and how every file begins.

mod crates;
mod deleting_hints;
mod error_types;
mod own_sentences;
mod questions;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Names of crates and modules that do not describe their contents.
const MEANINGLESS_NAMES: [&str; 12] =
    ["util", "utils", "common", "helper", "helpers", "misc", "words", "look", "found", "said", "left", "way"];

/// Files of the daemon that put its parts together, start its tasks or pass requests on. Every other file gets the parts
/// that it uses.
const COMPOSITION: [&str; 6] =
    ["api_server.rs", "commands.rs", "context.rs", "member_calls.rs", "mod.rs", "workers.rs"];

/// People write these requests, and a misspelt field must not be ignored.
const API_BODIES: &str = "supervisor/page/src/api/table.rs";

/// The types in this folder are published in the schema of home.yaml under their names.
const PUBLISHED: &str = "model/yaml/src/schema";

/// People change the simulated rooms in a file.
const SIMULATED_ROOM: &str = "supervisor/heat/src/sensor/simulated.rs";

fn root() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().unwrap().to_owned()
}

fn collect_files(dir: &Path, paths: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap().flatten() {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        // `.git` is a folder, or a file in a linked worktree.
        if name == "target" || name == ".git" {
            continue;
        }
        if path.is_dir() {
            collect_files(&path, paths);
        } else {
            paths.push(path);
        }
    }
}

fn tree() -> Vec<PathBuf> {
    let mut paths = Vec::new();
    collect_files(&root(), &mut paths);
    paths.sort();
    paths
}

fn rust() -> impl Iterator<Item = (PathBuf, String)> {
    let is_rust = |path: &PathBuf| path.extension().is_some_and(|e| e == "rs");
    tree().into_iter().filter(is_rust).map(|path| {
        let text = fs::read_to_string(&path).unwrap();
        (path.strip_prefix(root()).unwrap().to_owned(), text)
    })
}

/// The text without comments and without what is only compiled for tests.
fn code(text: &str) -> String {
    let mut for_tests = false;
    let lines = text.lines().filter(|line| {
        let is_left_out = for_tests || *line == "#[cfg(test)]";
        // An item ends with the first line that closes it and is not indented.
        for_tests = is_left_out && *line != "}" && (line.starts_with(' ') || !line.ends_with(';'));
        !is_left_out
    });
    lines.map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
}

#[test]
fn no_folder_or_file_has_a_meaningless_name() {
    let hidden: Vec<_> = rust()
        .filter(|(path, _)| {
            let parts = path.components().map(|part| part.as_os_str().to_string_lossy().into_owned());
            parts.into_iter().any(|part| MEANINGLESS_NAMES.contains(&part.trim_end_matches(".rs")))
        })
        .map(|(path, _)| path)
        .collect();
    assert_eq!(hidden, Vec::<PathBuf>::new());
}

/// The name of the type that a line defines, also inside a function or a module.
fn defined_type(line: &str) -> Option<&str> {
    let is_nested = line.starts_with(' ');
    let line = line.trim_start();
    let line = match line.strip_prefix("pub") {
        Some(rest) if rest.starts_with('(') => rest.split_once(") ")?.1,
        Some(rest) => rest.trim_start(),
        None => line,
    };

    let kinds = ["struct ", "enum ", "trait ", "type ", "union "];
    // An indented `type` is usually an associated type, whose name the trait chooses.
    let mut kinds = kinds.iter().filter(|kind| !is_nested || **kind != "type ");
    let rest = kinds.find_map(|kind| line.strip_prefix(kind))?;
    // A macro's `$name` is not a type's name.
    rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().filter(|name| !name.is_empty())
}

#[test]
fn a_type_name_stands_once_in_a_crate() {
    let mut places: BTreeMap<(PathBuf, String), Vec<PathBuf>> = BTreeMap::new();
    for (path, text) in rust().filter(|(path, _)| !path.starts_with(PUBLISHED)) {
        let Some(source) = path.ancestors().find(|part| part.ends_with("src")) else { continue };
        for name in text.lines().filter_map(defined_type) {
            places.entry((source.to_owned(), name.to_owned())).or_default().push(path.clone());
        }
    }

    assert!(places.len() > 500, "only {} types were found", places.len());
    places.retain(|_, files| files.len() > 1);
    assert_eq!(places, BTreeMap::new());
}

#[test]
fn only_what_starts_tasks_or_passes_requests_on_sees_the_whole_daemon() {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let names_it = |line: &str| {
        // This is the trait of anyhow.
        !line.contains("Context as _") && line.split(|c| !is_word(c)).any(|word| word == "Context")
    };

    let mut seen = 0;
    let mut reaching = Vec::new();
    for (path, text) in rust() {
        let Ok(file) = path.strip_prefix("supervisor/src/daemon") else { continue };
        seen += 1;
        let may_see = COMPOSITION.iter().any(|name| file == Path::new(name))
            || file.to_string_lossy().ends_with("tests.rs");
        let extends = file != Path::new("context.rs") && text.contains("impl Context {");
        if extends || (!may_see && text.lines().any(names_it)) {
            reaching.push(path);
        }
    }

    assert!(seen > 15, "only {seen} files were found");
    assert_eq!(reaching, Vec::<PathBuf>::new(), "take the parts that are used, not `Context`");
}

#[test]
fn the_modules_of_backup_use_one_another_in_no_circle() {
    let mut uses: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (path, text) in rust() {
        let Some(top) = path.strip_prefix("backup/src").ok().and_then(|path| path.iter().next()) else {
            continue;
        };
        let module = top.to_string_lossy().trim_end_matches(".rs").to_owned();
        let code = code(&text);
        let paths = code.split("crate::").skip(1);
        let used = paths.filter_map(|path| path.split(|c: char| !c.is_alphanumeric() && c != '_').next());
        uses.entry(module.clone()).or_default().extend(used.filter(|it| *it != module).map(str::to_owned));
    }

    assert!(uses["job"].contains("vault"), "{uses:?}");

    // Whatever remains is in a circle, or uses one.
    while let Some(lowest) = uses.keys().find(|it| uses[*it].iter().all(|used| !uses.contains_key(used))) {
        uses.remove(&lowest.clone());
    }
    assert_eq!(uses, BTreeMap::new());
}

/// A task that tokio starts has no span, so its log lines would name no worker.
#[test]
fn the_daemon_starts_its_tasks_as_workers_or_parts_of_one() {
    let crates = ["src", "radiator", "heat", "friends", "backups", "domain", "mail", "work"];
    let is_in_daemon =
        |path: &Path| crates.iter().any(|it| path.starts_with(Path::new("supervisor").join(it)));
    let nameless: Vec<_> = rust()
        .filter(|(path, _)| is_in_daemon(path) && !path.to_string_lossy().ends_with("tests.rs"))
        .filter(|(_, text)| code(text).contains("tokio::spawn("))
        .map(|(path, _)| path)
        .collect();
    assert_eq!(nameless, Vec::<PathBuf>::new(), "use `Workers::spawn` or `thermidor_worker::spawn`");
}

#[test]
fn every_file_opens_with_what_lives_there() {
    let silent: Vec<_> = rust().filter(|(_, text)| !text.starts_with("//! ")).map(|(path, _)| path).collect();
    assert_eq!(silent, Vec::<PathBuf>::new());
}

#[test]
fn unsafe_code_is_forbidden_or_the_crate_says_why_not() {
    let mut open = Vec::new();
    for name in crates::members() {
        for file in ["lib.rs", "main.rs"] {
            let path = root().join(&name).join("src").join(file);
            let Ok(text) = fs::read_to_string(&path) else { continue };
            let is_declared =
                text.contains("#![forbid(unsafe_code)]") || text.contains("Unsafe code is allowed here");
            if !is_declared {
                open.push(format!("{name}/src/{file}"));
            }
        }
    }
    assert_eq!(open, Vec::<String>::new());

    let used: Vec<_> = rust()
        .filter(|(path, _)| path != Path::new(file!()))
        .filter(|(_, text)| text.lines().any(|l| !l.trim_start().starts_with("//") && l.contains("unsafe {")))
        .map(|(path, _)| path)
        .collect();
    for path in used {
        let text = fs::read_to_string(root().join(&path)).unwrap();
        assert!(text.contains("SAFETY"), "{} has unsafe code without saying why it is sound", path.display());
    }
}

/// The standard library's locks fail once a thread has panicked while it held one; parking_lot's do not.
#[test]
fn every_lock_outlives_a_panic() {
    let poisoned: Vec<_> = rust()
        .filter(|(path, _)| path.iter().any(|part| part == "src"))
        .filter(|(_, text)| text.contains("PoisonError"))
        .map(|(path, _)| path)
        .collect();
    assert_eq!(poisoned, Vec::<PathBuf>::new());
}

/// Programs of different versions read one another's records, so each ignores fields that it does not know. Only in files
/// that people write an unknown field is a mistake.
#[test]
fn a_record_of_the_next_version_can_be_read() {
    let strict: Vec<_> = rust()
        .filter(|(path, _)| !path.starts_with("model/yaml") && path != Path::new(SIMULATED_ROOM))
        .filter(|(path, _)| path != Path::new(API_BODIES))
        .filter(|(_, text)| {
            text.lines().any(|l| l.starts_with("#[serde(") && l.contains("deny_unknown_fields"))
        })
        .map(|(path, _)| path)
        .collect();
    assert_eq!(strict, Vec::<PathBuf>::new());
}
