//! Old formats are known in one place: few crates may depend on the migration, and only it on the frozen crate.

use std::path::Path;

fn manifest(folder: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder).join("Cargo.toml");
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("can't read {}: {error}", path.display()))
}

/// The folders of the members whose manifests name that crate, also as the `package` of a renamed dependency.
fn dependents(name: &str) -> Vec<String> {
    let workspace = manifest(".");
    let (_, rest) = workspace.split_once("members = [").unwrap();
    let (list, _) = rest.split_once(']').unwrap();
    let members = list.split('"').skip(1).step_by(2);

    let is_dependency =
        |line: &str| line.contains(name) && !line.starts_with('#') && !line.starts_with("name =");
    members.filter(|folder| manifest(folder).lines().any(is_dependency)).map(String::from).collect()
}

#[test]
fn only_the_migration_depends_on_the_frozen_crate() {
    assert_eq!(dependents("thermidor-format11"), ["migrate"]);
}

#[test]
fn only_raft_backup_and_the_tests_depend_on_the_migration() {
    for folder in dependents("thermidor-migrate") {
        let top = folder.split('/').next();
        assert!(folder == "raft" || folder == "backup" || top == Some("tests"), "{folder} depends on it");
    }
}

#[test]
fn the_frozen_crate_depends_on_no_crate_that_changes() {
    assert!(!manifest("migrate/format11").lines().any(|line| line.starts_with("thermidor")));
}
