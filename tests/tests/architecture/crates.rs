//! Which crate may depend on which.

use super::root;
use std::collections::BTreeSet;
use std::fs;

/// The product's crates, each with the crates that it may use. It may also use their dependencies.
const ARROWS: [(&str, &[&str]); 37] = [
    ("model", &[]),
    ("yaml", &["model"]),
    ("replication", &["model"]),
    ("regulator", &["model"]),
    ("planner", &["regulator"]),
    ("host", &[]),
    ("tls", &[]),
    ("dns", &[]),
    ("histogram", &[]),
    ("format11", &[]),
    ("migrate", &["model", "format11"]),
    ("raft", &["migrate", "host", "tls"]),
    ("transport", &["model", "host", "tls"]),
    ("gateway", &["transport"]),
    // A vault's process is also the gateway of closed homes.
    ("backup", &["migrate", "gateway"]),
    ("fence", &["model", "host", "tls"]),
    ("network", &["host"]),
    ("volume", &["replication", "fence", "network"]),
    ("ingress", &["fence", "network", "gateway"]),
    ("imap", &["tls"]),
    ("mail-import", &["imap", "model", "host"]),
    ("services", &["volume", "imap"]),
    ("worker", &["model", "host"]),
    ("api", &["worker", "planner", "raft", "backup", "services", "mail-import"]),
    ("app-data", &["api"]),
    ("app-store", &["api", "yaml"]),
    ("machine", &["app-data", "ingress"]),
    // The commands see the daemon's interface, and not the daemon.
    ("cli", &["machine", "app-store", "dns"]),
    // The core sees no feature.
    ("radiator", &["machine", "yaml"]),
    ("heat", &["radiator"]),
    ("friends", &["radiator"]),
    ("backups", &["friends"]),
    ("domain", &["radiator", "dns"]),
    // Friends hold mail for one another.
    ("mail", &["friends", "domain"]),
    // Jobs get their cores from the thermostat, and friends work on them.
    ("work", &["heat", "friends"]),
    // It faces the network, and sees only the daemon's interface.
    ("page", &["api"]),
    ("supervisor", &["cli", "mail", "work", "backups", "page"]),
];

/// The crates that only tests and benchmarks use. An edit of a feature does not build the lab or the tests again.
const TOOLS: [(&str, &[&str]); 6] = [
    ("testing", &["raft", "backup"]),
    ("lab", &["cli"]),
    ("tests", &["lab", "testing"]),
    ("rooms", &["planner"]),
    ("bench", &["tests", "heat", "rooms", "page"]),
    ("libraries", &[]),
];

/// The tests of any crate may use these too.
const FOR_ALL_TESTS: [&str; 5] = ["model", "testing", "yaml", "backup", "mail-import"];

fn workspace() -> String {
    fs::read_to_string(root().join("Cargo.toml")).unwrap()
}

/// The folders of all crates.
pub fn members() -> Vec<String> {
    let workspace = workspace();
    let list = workspace.split_once("members = [").unwrap().1.split_once(']').unwrap().0;
    list.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

fn name_of(folder: &str) -> String {
    folder.rsplit('/').next().unwrap().replace('_', "-")
}

/// The packages in a manifest's tables `dependencies` or `dev-dependencies`.
fn dependencies<'m>(manifest: &'m str, kind: &str) -> BTreeSet<&'m str> {
    let mut inside = false;
    let mut packages = BTreeSet::new();
    for line in manifest.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(table) = line.strip_prefix('[').and_then(|l| l.strip_suffix(']')) {
            inside = table.rsplit('.').next() == Some(kind);
            packages.extend(table.strip_prefix(kind).and_then(|rest| rest.strip_prefix('.')));
        } else if inside {
            packages.extend(line.split(['.', ' ', '=']).next());
        }
    }
    packages
}

fn may_use(user: &str, used: &str) -> bool {
    let (_, direct) = ARROWS.iter().chain(&TOOLS).find(|(name, _)| *name == user).expect(user);
    direct.iter().any(|next| *next == used || may_use(next, used))
}

#[test]
fn every_arrow_points_the_way_the_design_says() {
    let mut wrong = Vec::new();
    for folder in members() {
        let manifest = fs::read_to_string(root().join(&folder).join("Cargo.toml")).unwrap();
        for (kind, also_allowed) in [("dependencies", &[][..]), ("dev-dependencies", &FOR_ALL_TESTS)] {
            let ours =
                dependencies(&manifest, kind).into_iter().filter_map(|name| name.strip_prefix("thermidor-"));
            let others =
                ours.filter(|used| !also_allowed.contains(used) && !may_use(&name_of(&folder), used));
            wrong.extend(others.map(|used| format!("{folder} uses {used}")));
        }
    }

    assert_eq!(wrong, Vec::<String>::new());
    assert_eq!(members().len(), ARROWS.len() + TOOLS.len());
}

#[test]
fn a_forbidden_arrow_would_be_seen_however_it_is_written() {
    let manifest = "[dependencies]\nserde = \"1\"\nthermidor-raft.workspace = true\n\
        [dev-dependencies]\nthermidor-yaml = { path = \"../yaml\" }\n\
        [dependencies.thermidor-heat]\npath = \"../heat\"\n";

    assert_eq!(dependencies(manifest, "dependencies"), ["serde", "thermidor-heat", "thermidor-raft"].into());
    assert!(may_use("supervisor", "model") && !may_use("cli", "radiator") && !may_use("radiator", "heat"));
}

#[test]
fn one_package_depends_on_every_library() {
    let workspace = workspace();
    let manifest = fs::read_to_string(root().join("tests/libraries/Cargo.toml")).unwrap();
    let table = workspace.split_once("[workspace.dependencies]").unwrap().1.split("\n[").next().unwrap();

    let names = table.lines().filter_map(|line| Some(line.split_once(" = ")?.0));
    let libraries: BTreeSet<&str> =
        names.filter(|name| !name.starts_with(['#', ' ']) && !name.starts_with("thermidor-")).collect();
    assert_eq!(dependencies(&manifest, "dependencies"), libraries);
}

/// With native-tls, every client of reqwest would use OpenSSL, and the package would need that library.
#[test]
fn no_library_brings_native_tls() {
    assert!(!fs::read_to_string(root().join("Cargo.lock")).unwrap().contains("native-tls"));
}
