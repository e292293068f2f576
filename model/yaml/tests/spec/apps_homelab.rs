//! Apps: what people's own projects have more often than published ones.

use super::apps::{app, app_with, read, service};
use std::collections::BTreeMap;
use thermidor_model::app_start::{PartReport, PartState};
use thermidor_model::spec::{Arrival, HomeSpec, MountSource, SealedValues};

fn home(compose: &str) -> HomeSpec {
    read("apps: { wiki: ./wiki }", &[("wiki/compose.yaml", compose)]).unwrap().0
}

#[test]
fn log_options_and_inactive_parts_are_sealed_and_wait_for_the_upgrade() {
    let compose = service("logging: { driver: splunk, options: { splunk-token: hunter2 } }")
        + "  b: { image: x, profiles: [ cli ], privileged: true, environment: { A: hunter2 } }\n";
    let mut spec = home(&compose);
    assert!(spec.exposure_warnings(None).join("\n").contains("the part b can become root"));
    assert_eq!(serde_json::to_string(&spec).unwrap().matches("hunter2").count(), 2);
    SealedValues::take(&mut spec, &[0; 32]);
    assert!(!serde_json::to_string(&spec).unwrap().contains("hunter2"));
    assert!(spec.drop_newer_compose_keys());
    assert_eq!(spec, home(&service("")));
}

#[test]
fn inactive_parts_use_what_the_app_has_and_change_nothing_of_it() {
    let active = service("volumes: [ './data:/data' ]");
    let inactive = [
        (
            "cli",
            "volumes: [ './data/keys:/keys' ], depends_on: { init: { condition: service_completed_successfully } }",
        ),
        ("init", "volumes_from: [ a ], ports: [ '80:80' ]"),
        ("wrong", "imgae: y"),
        ("root", "use_api_socket: true"),
        ("outside", "volumes: [ '..:/all' ]"),
        ("circle", "depends_on: { circle: { condition: service_completed_successfully } }"),
    ];
    let lines =
        inactive.map(|(name, keys)| format!("  {name}: {{ image: x, profiles: [ tools ], {keys} }}\n"));
    let (mut wiki, said) = app(&format!("{active}{}", lines.concat()));
    assert_eq!(Vec::from_iter(wiki.on_demand.keys()), ["cli", "init"]);
    for name in ["wrong", "root", "outside", "circle"] {
        assert!(said.contains(&format!("{name} (`profiles: [ tools ]`")), "{said}");
    }
    assert_eq!(
        wiki.on_demand["cli"].mounts[0].source,
        MountSource::Volume { at: "folder/data/keys".into(), seed: false }
    );
    assert_eq!(wiki.on_demand["init"].mounts, wiki.parts["a"].mounts);
    assert_eq!(wiki.jobs_before("cli"), ["init"]);
    for (state, waits) in [(PartState::Starts, true), (PartState::Runs, false)] {
        let reports =
            BTreeMap::from([("a".to_owned(), PartReport { state, detail: String::new(), ends: 0 })]);
        assert_eq!(wiki.unmet_dependency("init", &reports).is_some(), waits);
    }
    wiki.on_demand.clear();
    assert_eq!(wiki, app(&active).0);
}

#[test]
fn the_proposed_line_publishes_ports_of_several_addresses() {
    let compose = service("ports: [ '80:80', '10.0.0.1:80:81', '10.0.0.2:80:82', '10.0.0.2:90-91:90-91' ]");
    let line = r#"ports: { "10.0.0.1:80": 8001, "10.0.0.2:80": 8002, 90-91: 90 }"#;
    let (_, said) = app(&compose);
    assert!(said.contains(line), "{said}");
    let (wiki, _) = app_with(line, &[("wiki/compose.yaml", &compose)]);
    let ports = Vec::from_iter(wiki.ports().map(|(_, port)| (port.published, port.target)));
    assert_eq!(ports, [(80, 80), (8001, 81), (8002, 82), (90, 90), (91, 91)]);
}

#[test]
fn pwd_is_the_projects_folder_in_other_files_too() {
    let other = service("volumes: [ '${PWD}/own:/own', './theirs:/theirs' ]");
    for compose in
        ["include: [ ../all/a.yaml ]", "services: { a: { extends: { file: ../all/a.yaml, service: a } } }"]
    {
        let (wiki, _) = app_with("", &[("wiki/compose.yaml", compose), ("all/a.yaml", &other)]);
        assert_eq!(Vec::from_iter(wiki.contents.keys()), ["folder/own", "outside/1/all/theirs"]);
    }
}

#[test]
fn an_external_volume_stays_on_its_nas_unless_the_app_has_data_for_it() {
    let (written, _) =
        app(&(service("volumes: [ 'films:/films' ]") + "volumes: { films: { external: true } }"));
    let shares =
        BTreeMap::from([("films".to_owned(), BTreeMap::from([("type".to_owned(), "nfs".to_owned())]))]);
    let (mut first, mut elsewhere, mut with_data) = (written.clone(), written.clone(), written.clone());
    assert_eq!(first.adopt_nas_volumes(&shares, None, &BTreeMap::new()), ["films"]);
    assert!(
        first.contents.is_empty() && matches!(first.parts["a"].mounts[0].source, MountSource::Remote { .. })
    );
    elsewhere.adopt_nas_volumes(&BTreeMap::new(), Some(&first), &BTreeMap::new());
    assert_eq!(elsewhere, first);
    with_data.adopt_nas_volumes(
        &shares,
        None,
        &BTreeMap::from([("volumes/films".to_owned(), Arrival::Empty)]),
    );
    assert_eq!(with_data, written);
}
