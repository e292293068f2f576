//! Files that import one another in a circle: whoever reads one of them has to read all.

use super::rust;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// How many files the largest circle of a crate may have. Instead of raising a number, move what several files need to
/// one that imports none of them.
const CIRCLE_MAX: usize = 5;
const LARGER: [(&str, usize); 7] = [
    ("model", 13),
    ("model/planner", 15),
    ("model/replication", 8),
    ("model/yaml", 11),
    ("services", 6),
    ("supervisor/friends", 7),
    ("supervisor/machine", 6),
];

/// The files of a crate, by their modules: what each imports, by the names that this has there, and the paths in its code.
/// All paths begin with `crate`.
type Files = BTreeMap<String, (BTreeMap<String, String>, BTreeSet<String>)>;

/// The text without comments and without what is only compiled for tests.
pub fn code(text: &str) -> String {
    let mut for_tests = false;
    let lines = text.lines().filter(|line| {
        let is_left_out = for_tests || *line == "#[cfg(test)]";
        // An item ends with the first line that closes it and is not indented.
        for_tests = is_left_out && *line != "}" && (line.starts_with(' ') || !line.ends_with(';'));
        !is_left_out
    });
    lines.map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
}

/// The paths of a `use`.
fn imported(tree: &str) -> Vec<String> {
    let (mut found, mut groups) = (Vec::new(), vec![String::new()]);
    for part in tree.split_inclusive(['{', ',', '}']) {
        let name = part.trim_end_matches(['{', ',', '}']).trim();
        let path = groups.last().cloned().unwrap_or_default() + name;
        if part.ends_with('{') {
            groups.push(path);
        } else if !name.is_empty() {
            found.push(path.trim_end_matches("::self").to_owned());
        }
        if part.ends_with('}') {
            groups.pop();
        }
    }
    found
}

/// A path that a module uses, from `crate` on. What belongs to another crate then seems to be in the module itself.
fn from_root(module: &str, path: &str) -> String {
    match path.strip_prefix("super::") {
        Some(rest) => from_root(module.rsplit_once("::").map_or(module, |(parent, _)| parent), rest),
        None if path.starts_with("crate::") => path.to_owned(),
        None => format!("{module}::{path}"),
    }
}

/// Adds a file that has this path below `src`.
fn add(files: &mut Files, path: &Path, text: &str) {
    let names = path.iter().filter_map(|part| part.to_str()?.split('.').next());
    let names = names.filter(|name| !["lib", "main", "mod"].contains(name));
    let module = names.fold("crate".to_owned(), |module, name| format!("{module}::{name}"));
    let (imports, paths) = files.entry(module.clone()).or_default();
    for statement in code(text).split(';') {
        // `use` stands at the beginning of a line, or after `pub`.
        let import = statement.split_once("use ").filter(|(before, _)| {
            let line = before.rsplit('\n').next().unwrap_or_default().trim();
            line.is_empty() || line.starts_with("pub")
        });
        let (code, tree) = import.unwrap_or((statement, ""));
        for path in imported(tree) {
            let name = path.rsplit([':', ' ']).next().unwrap_or_default();
            imports.insert(name.to_owned(), from_root(&module, &path));
        }
        let words = code.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
        paths.extend(words.filter(|word| word.contains("::")).map(|path| from_root(&module, path)));
    }
}

/// The module that defines what a path names; `None`: it names a module.
fn definition(files: &Files, path: &str) -> Option<String> {
    let mut path = path.to_owned();
    // `use anyhow::anyhow` would lead to itself forever.
    for _ in 0..9 {
        let mut module = path.as_str();
        while !files.contains_key(module) {
            module = module.rsplit_once("::")?.0;
        }
        let rest = path[module.len()..].strip_prefix("::")?;
        let name = rest.split("::").next()?;
        let Some(import) = files[module].0.get(name) else { return Some(module.to_owned()) };
        path = format!("{import}{}", &rest[name.len()..]);
    }
    None
}

/// The modules of the largest circle.
fn largest_circle(files: &Files) -> Vec<String> {
    let mut reached: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (module, (imports, paths)) in files {
        let used = imports.values().chain(paths).filter_map(|path| definition(files, path));
        reached.insert(module.clone(), used.collect());
    }
    for module in files.keys() {
        let further = reached[module].clone();
        for others in reached.values_mut().filter(|others| others.contains(module)) {
            others.extend(further.iter().cloned());
        }
    }
    let circles = reached.iter().map(|(module, others)| {
        let back = others.iter().filter(|other| reached[*other].contains(module));
        back.cloned().collect::<Vec<String>>()
    });
    circles.max_by_key(Vec::len).unwrap_or_default()
}

#[test]
fn no_circle_of_imports_grows() {
    let mut crates: BTreeMap<String, Files> = BTreeMap::new();
    for (path, text) in rust() {
        let Some(source) = path.ancestors().find(|part| part.ends_with("src")) else { continue };
        let name = source.parent().unwrap().display().to_string();
        add(crates.entry(name).or_default(), path.strip_prefix(source).unwrap(), &text);
    }
    for (name, files) in &crates {
        let most = LARGER.iter().find(|(larger, _)| larger == name).map_or(CIRCLE_MAX, |(_, most)| *most);
        let circle = largest_circle(files);
        assert!(circle.len() <= most, "{name}: more than {most} files import one another: {circle:#?}");
    }
}

#[test]
fn a_circle_would_be_seen_however_it_is_written() {
    let mut files = Files::new();
    for (path, text) in [
        ("lib.rs", "mod a;\nmod b;\nmod c;\nmod d;\npub use b::{B, deep::{self, D}};"),
        ("a.rs", "use crate::B;\n#[cfg(test)]\nmod tests {\n    use crate::d::D;\n}"),
        ("b/mod.rs", "pub mod deep;\nuse super::c;\nfn run() {\n    c::run()\n}"),
        ("c.rs", "fn run() {\n    crate::a::run()\n}"),
        ("d.rs", "use crate::a::A;"),
    ] {
        add(&mut files, Path::new(path), text);
    }
    assert_eq!(largest_circle(&files), ["crate::a", "crate::b", "crate::c"]);
}
