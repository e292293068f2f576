//! Apps: what people's own projects have more often than published ones.

use super::apps::{app, app_with, read, service};
use std::collections::BTreeMap;
use thermidor_model::app_start::{PartReport, PartState};
use thermidor_model::host_needs::tie_reason;
use thermidor_model::spec::{Arrival, HomeSpec, MountSource, SealedValues, ServiceSpec};
use thermidor_yaml::differences_from_compose;

fn home(compose: &str) -> HomeSpec {
    read("apps: { wiki: ./wiki }", &[("wiki/compose.yaml", compose)]).unwrap().0
}

#[test]
fn log_options_and_inactive_parts_are_sealed() {
    let compose = service("logging: { driver: splunk, options: { splunk-token: hunter2 } }")
        + "  b: { image: x, profiles: [ cli ], privileged: true, environment: { A: hunter2 } }\n";
    let mut spec = home(&compose);
    assert!(spec.exposure_warnings(None).join("\n").contains("the part b can become root"));
    assert_eq!(serde_json::to_string(&spec).unwrap().matches("hunter2").count(), 2);
    SealedValues::take(&mut spec, &[0; 32]);
    assert!(!serde_json::to_string(&spec).unwrap().contains("hunter2"));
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

    let (mut wiki, messages) = app(&format!("{active}{}", lines.concat()));
    assert_eq!(Vec::from_iter(wiki.on_demand.keys()), ["cli", "init"]);
    for name in ["wrong", "root", "outside", "circle"] {
        assert!(messages.contains(&format!("{name} (`profiles: [ tools ]`")), "{messages}");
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
    let (_, messages) = app(&compose);
    assert!(messages.contains(line), "{messages}");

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
    let mut first = written.clone();
    let mut elsewhere = written.clone();
    let mut with_data = written.clone();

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

#[test]
fn the_proposed_line_pulls_an_image_that_can_be_built() {
    let files = [
        ("wiki/compose.yaml", "services: { a: { image: maker/wiki, build: . } }"),
        ("wiki/Dockerfile", "FROM x"),
    ];
    let (built, messages) = app_with("", &files);
    assert!(built.parts["a"].build.is_some() && messages.contains("`pull: [ a ]`"), "{messages}");

    let (pulled, _) = app_with("pull: [ a ]", &files);
    assert!(pulled.parts["a"].build.is_none());
    assert_eq!(pulled.parts["a"].image.as_deref(), Some("maker/wiki"));
    assert!(read("apps: { wiki: { compose: ./wiki, pull: b } }", &files).is_err());
}

#[test]
fn the_proposed_line_adds_the_build_and_files_of_an_inactive_part() {
    let compose =
        service("") + "  setup: { build: ./setup, profiles: [ setup ], volumes: [ './roles:/roles:ro' ] }\n";
    let (without, messages) = app(&compose);
    assert!(without.on_demand.is_empty() && without.contents.is_empty());
    assert!(messages.contains("`on_demand: [ setup ]`"), "{messages}");
    assert!(messages.contains("add setup to its `profiles:`"), "{messages}");

    let (with, _) = app_with("on_demand: [ setup ]", &[("wiki/compose.yaml", &compose)]);
    assert!(with.on_demand["setup"].build.is_some() && with.contents["folder/roles"].read_only);
    assert_eq!(with.parts, without.parts);
}

#[test]
fn ties_to_the_old_server_are_named() {
    let compose = service("extra_hosts: [ 'auth:192.168.1.9', 'db:host-gateway' ]")
        + "networks: { default: { ipam: { config: [ { subnet: 192.168.0.0/16 } ] } } }";
    let (wiki, messages) = app(&compose);
    assert!(messages.contains("overlap the LAN"), "{messages}");
    assert!(!app(&compose.replace("/16", "/24")).1.contains("overlap"));

    let all = differences_from_compose(&wiki, &ServiceSpec::bare()).join("\n");
    assert!(all.contains("`extra_hosts`") && all.contains("there with `place: "), "{all}");
}

#[test]
fn a_long_comment_may_follow_a_key() {
    let comment = "  # a line\n".repeat(500);
    let compose = format!("services:\n{comment}  a: {{ image: x }}\n");
    let (spec, _) =
        read(&format!("apps:\n{comment}  wiki: ./wiki"), &[("wiki/compose.yaml", &compose)]).unwrap();
    assert_eq!(spec, home(&service("")));
}

#[test]
fn a_subpath_of_a_share_is_appended_to_its_device() {
    let compose = |kind: &str, device: &str| {
        service("volumes: [ { type: volume, source: nas, target: /a, volume: { subpath: ./b/c } } ]")
            + &format!("volumes: {{ nas: {{ driver_opts: {{ type: {kind}, device: '{device}' }} }} }}")
    };

    for (kind, device, whole) in [("nfs", ":/", ":/b/c"), ("cifs", "//nas/data", "//nas/data/b/c")] {
        let (wiki, _) = app(&compose(kind, device));
        let MountSource::Remote { name, options } = &wiki.parts["a"].mounts[0].source else {
            panic!("{wiki:?}")
        };
        assert_eq!((name.as_str(), options["device"].as_str()), ("nas/b/c", whole));
    }

    let refused = read("apps: { wiki: ./wiki }", &[("wiki/compose.yaml", &compose("tmpfs", "tmpfs"))]);
    assert!(refused.unwrap_err().to_string().contains("`subpath` is refused"));
}

#[test]
fn the_proposed_line_adds_the_default_network_for_an_inactive_part() {
    let compose =
        service("networks: [ own ]") + "  fix: { image: x, profiles: [ fix ] }\nnetworks: { own: {} }";
    let (without, messages) = app(&compose);
    assert!(without.on_demand.is_empty() && !without.networks.contains_key("default"));
    assert!(messages.contains("`on_demand: [ fix ]`"), "{messages}");

    let (with, _) = app_with("on_demand: [ fix ]", &[("wiki/compose.yaml", &compose)]);
    assert!(with.on_demand.contains_key("fix") && with.networks.contains_key("default"));
    assert_eq!(with.parts, without.parts);
}

#[test]
fn an_env_file_that_a_part_can_write_gets_one_warning() {
    let notices_of = |keys: &str, mounts: &str| {
        let compose = service(&format!("volumes: [ {mounts} ]")) + "  b: { image: x, env_file: .env }\n";
        app_with(keys, &[("wiki/compose.yaml", &compose), ("wiki/.env", "")]).1
    };

    let written = notices_of("", "'./.env:/app/.env', './.env:/other'");
    assert_eq!(written.matches("can write to").count(), 1, "{written}");
    assert!(written.contains("`thermidor cp wiki/a:/app/.env /srv/home/wiki/.env`"), "{written}");
    assert!(notices_of("host: [ ./.env ]", "'./.env:/app/.env'").contains("from the app's radiator"));
    assert!(!notices_of("", "'./.env:/app/.env:ro', './other:/other'").contains("can write to"));
}

#[test]
fn a_loopback_port_is_opened_unless_its_number_is_taken() {
    let wiki = service("ports: [ '127.0.0.1:81-84:91-94', '127.0.0.1:7470:1', '127.0.0.1:85:1/udp' ]");
    let blog = service("ports: [ '82:80', '127.0.0.1:83:80' ]");
    let lines = "apps: { wiki: { compose: ./wiki, ports: { 84: none } }, blog: ./blog }";
    let (spec, notices) = read(lines, &[("wiki/compose.yaml", &wiki), ("blog/compose.yaml", &blog)]).unwrap();

    let opened = |spec: &HomeSpec| {
        let apps = spec.services.values().filter_map(|service| service.app.as_deref());
        Vec::from_iter(apps.flat_map(|app| &app.loopback_ports).map(|(_, it)| (it.published, it.target)))
    };
    assert_eq!(opened(&spec), [(81, 91)]);
    assert!(spec.services["wiki"].ports.is_empty());
    assert!(notices.iter().any(|notice| notice.message.contains("82, 83, 7470")), "{notices:?}");
}

#[test]
fn a_loopback_port_gives_way_to_a_part_on_the_hosts_network() {
    let wiki = service("ports: [ '127.0.0.1:81-83:81-83' ]");
    let blog = service("network_mode: host, ports: [ '82:82' ]");
    let lines = "apps: { wiki: ./wiki, blog: { compose: ./blog, web: { name: blog.lan, port: 83 } } }";
    let (spec, _) = read(lines, &[("wiki/compose.yaml", &wiki), ("blog/compose.yaml", &blog)]).unwrap();
    let opened = &spec.services["wiki"].app.as_ref().unwrap().loopback_ports;
    assert_eq!(Vec::from_iter(opened.iter().map(|(_, port)| port.published)), [81]);
}

#[test]
fn heat_does_not_move_an_app_whose_only_storage_is_memory() {
    let with_store = |keys: &str| app(&(service(keys) + "  db: { image: 'valkey/valkey:7' }")).0;
    assert!(tie_reason(&with_store("")).unwrap().contains("memory of db"));
    assert_eq!(tie_reason(&with_store("volumes: [ './data:/data' ]")), None);

    let (bare, _) = app(&service(""));
    assert_eq!(tie_reason(&bare), None);
    assert!(
        differences_from_compose(&bare, &ServiceSpec::bare())
            .join("\n")
            .contains("prevent moves with `place: ")
    );
}

#[test]
fn disposable_takes_absolute_paths_without_patterns() {
    let compose = service("restart: always");
    let files = [("wiki/compose.yaml", compose.as_str())];
    for entry in ["apps: { wiki: { compose: ./wiki,", "services: { wiki: { image: x,"] {
        let with = |paths: &str| read(&format!("{entry} disposable: {paths} }} }}"), &files);
        assert!(with("[ /app/thumbs, /etc/app.conf ]").is_ok());
        assert!(with("thumbs").unwrap_err().to_string().contains("must be an absolute path"));
        assert!(with("/app/*.tmp").unwrap_err().to_string().contains("takes no patterns"));
    }
}

#[test]
fn once_takes_only_jobs() {
    let compose = service("restart: always") + "  seed: { image: x, restart: 'no' }";
    let files = [("wiki/compose.yaml", compose.as_str())];
    let advises_once = |compose: &str| {
        differences_from_compose(&app(compose).0, &ServiceSpec::bare()).join("\n").contains("`once:`")
    };
    assert!(!advises_once(&compose) && advises_once(&compose.replace("'no'", "'no', tmpfs: /work")));

    assert!(app_with("once: seed", &files).0.once.contains("seed"));
    for name in ["a", "unknown"] {
        let refused = read(&format!("apps: {{ wiki: {{ compose: ./wiki, once: {name} }} }}"), &files);
        assert!(refused.unwrap_err().to_string().contains("has no job"));
    }
}

#[test]
fn a_gpu_unmounted_data_and_watchtowers_label_are_named() {
    let differences = |line: &str, keys: &str| {
        let (wiki, _) = app_with(line, &[("wiki/compose.yaml", &service(keys))]);
        differences_from_compose(&wiki, &ServiceSpec::bare()).join("\n")
    };

    assert!(differences("", "gpus: all").contains("GPU") && !differences("", "").contains("GPU"));
    assert!(differences("", "volumes: [ './logs:/logs' ]").contains("outside the mounts"));
    let label = "labels: [ com.centurylinklabs.watchtower.enable=true ]";
    assert!(differences("", label).contains("auto_update"));
    assert!(!differences("auto_update: true", label).contains("auto_update"));
    assert!(!differences("", &label.replace("true", "false")).contains("auto_update"));
}

#[test]
fn a_private_network_keeps_its_own_name() {
    let (wiki, _) = app(&(service("networks: [ default, back ]") + "networks: { back: { name: rear } }"));
    assert_eq!(wiki.network_names, BTreeMap::from([("back".to_owned(), "rear".to_owned())]));
}
