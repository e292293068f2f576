//! Apps without an engine: plans, requests, epochs, the order of stops, and the folders of the volume.

use super::exec::health_test;
use super::folders::{file_sources, image_volumes, make_mountable, place_holders, remove_holders};
use super::held_parts::gets_holder;
use super::label::{FoundPart, PartLabel};
use super::memory::EngineFacts;
use super::networks::check_subnets;
use super::plan::AppPlan;
use super::request::NewPart;
use super::seed::{InImage, Seeding};
use super::stop::{PartStep, dependents_first};
use super::wiring::{PartWiring, wire};
use crate::docker::inspect::Inspected;
use crate::docker::network::ListedNetwork;
use crate::docker::{BindMount, Engine, EngineConfig, EngineError, LABEL_HOME};
use crate::recipe::{self, ResolveInputs, VolumePlace};
use bollard::models::ContainerCreateBody;
use bytes::Bytes;
use futures::FutureExt;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use thermidor_model::spec::{
    AppNetwork, AppSpec, AppSubnet, Arrival, Attachment, BuildSpec, Condition, Content, Dependency, EnvValue,
    MountSource, Origin, PartMount, PartNetwork, PartSpec,
};
use thermidor_model::testing::{box_volume, mail, service_on};

fn app(names: &[&str]) -> AppSpec {
    let part = |name: &str| {
        let attachment = Attachment { names: [name.to_owned()].into(), ..Attachment::default() };
        let network = PartNetwork::Joined([("default".to_owned(), attachment)].into());
        (name.to_owned(), PartSpec { image: Some("notes".into()), network, ..PartSpec::default() })
    };
    AppSpec {
        parts: names.iter().copied().map(part).collect(),
        networks: [("default".to_owned(), AppNetwork::default())].into(),
        ..AppSpec::default()
    }
}

fn part<'a>(app: &'a mut AppSpec, name: &str) -> &'a mut PartSpec {
    app.parts.get_mut(name).unwrap()
}

fn in_volume(at: &str, path: &str) -> PartMount {
    PartMount {
        source: MountSource::Volume { at: at.into(), seed: false },
        path: path.into(),
        read_only: false,
    }
}

fn planned(app: &AppSpec) -> AppPlan {
    let volumes = BTreeMap::from([(box_volume(), VolumePlace { folder: "/v".into(), mountpoint: None })]);
    let inputs = ResolveInputs {
        volumes: &volumes,
        config: Path::new("/c"),
        run: Path::new("/r"),
        program: Path::new("/p"),
        secret: &|_| None,
        context: &|_| Some(Bytes::from_static(b"tar")),
    };
    recipe::app::resolve(&mail(), &service_on(box_volume()), app, &inputs, &|_, _| None).unwrap()
}

fn engine(dir: &Path) -> Engine {
    Engine::new(EngineConfig { socket: dir.join("none"), ..EngineConfig::new("maison", dir) }).unwrap()
}

fn network(subnet: &str) -> ListedNetwork {
    serde_json::from_value(json!({ "Id": "1", "Name": "net", "IPAM": { "Config": [{ "Subnet": subnet }] } }))
        .unwrap()
}

fn request(engine: &Engine, plan: &AppPlan, name: &str) -> ContainerCreateBody {
    let wiring = PartWiring::default();
    let ids = BTreeMap::from([("db".to_owned(), "f00d".to_owned())]);
    let part = &plan.parts[name];
    let new = NewPart { plan, name, part, binds: vec![], wiring: &wiring, ids: &ids, cgroup_parent: None };
    engine.part_body(&new).unwrap()
}

fn found(name: &str, started_at: Option<&str>, running: bool) -> FoundPart {
    let inspection = json!({ "Id": name, "State": { "Running": running, "StartedAt": started_at } });
    FoundPart {
        name: name.into(),
        inspected: serde_json::from_value(inspection).unwrap(),
        label: PartLabel::default(),
    }
}

fn bind(root: &Path, at: &str, path: &str) -> BindMount {
    let host = root.to_owned();
    let subpath = Some(at.to_owned());
    BindMount { host, subpath, path: path.into(), read_only: false, mountpoint: None, seed: true }
}

#[test]
fn changed_settings_change_only_the_parts_that_mount_them() {
    let hashes = |files: &str, text: &str| {
        let mut app = app(&["db", "proxy", "web"]);
        app.files_hash = Some(files.into());
        let origins = [Origin::Path("conf".into()), Origin::Text(EnvValue::Plain(text.into()))];
        for (name, origin) in ["proxy", "web"].into_iter().zip(origins) {
            app.contents.insert(name.into(), Content { origin, read_only: true, arrival: Arrival::File });
            part(&mut app, name).mounts.push(in_volume(name, "/conf"));
        }
        let plan = planned(&app);
        plan.parts.values().map(|part| plan.part_hash(part)).collect::<Vec<_>>()
    };
    let changed =
        |other: Vec<String>| hashes("1", "a").iter().zip(&other).map(|(a, b)| a != b).collect::<Vec<_>>();

    assert_eq!(changed(hashes("2", "a")), [false, true, false]);
    assert_eq!(changed(hashes("1", "b")), [false, false, true]);
}

#[test]
fn a_built_image_has_a_valid_name_and_serves_the_parts_that_name_it() {
    let mut app = app(&["_My__App.", "worker"]);
    let hash = Some(blake3::hash(b"tar").to_hex().to_string());
    let build =
        BuildSpec { context: ".".into(), dockerfile: "Dockerfile".into(), args: BTreeMap::new(), hash };
    part(&mut app, "_My__App.").build = Some(build);
    let name = |app: &AppSpec, part: &str| planned(app).parts[part].container.image.name();

    let whole = name(&app, "_My__App.");
    assert!(whole.starts_with("thermidor/mail.my-app:"), "{whole}");
    assert_eq!(name(&app, "worker"), whole);

    part(&mut app, "_My__App.").build_target = Some("test".into());
    assert_ne!(name(&app, "worker"), whole);
}

#[test]
fn an_apps_slice_lies_beside_the_engines_other_containers() {
    let group = |driver: &str, is_podman, configured: Option<&str>| {
        EngineFacts { cgroup_driver: driver.into(), is_podman, ..EngineFacts::default() }
            .group_of_app("ID", configured)
    };
    assert_eq!(group("systemd", false, None), "system-thermidor.app.ID.slice");
    assert_eq!(group("systemd", true, None), "machine-thermidor.app.ID.slice");
    assert_eq!(group("systemd", true, Some("lab.slice")), "lab-thermidor.app.ID.slice");
    assert_eq!(group("cgroupfs", true, None), "/thermidor.app.ID");
}

#[test]
fn a_subnet_has_room_for_all_parts() {
    let names: Vec<String> = (0..30).map(|number| number.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    assert_eq!([1, 29, 30].map(|count| planned(&app(&names[..count])).prefix("default")), [27, 27, 26]);
}

#[test]
fn traefik_finds_the_port_and_the_network_of_a_part() {
    let dir = tempfile::tempdir().unwrap();
    let label = "traefik.docker.network";
    let mut app = app(&["web"]);
    let web = part(&mut app, "web");
    web.inner_ports = vec![8000];
    web.options.labels.insert(label.into(), "project_default".into());

    let engine = engine(dir.path());
    let plan = planned(&app);
    let body = serde_json::to_value(request(&engine, &plan, "web")).unwrap();
    assert_eq!(body["ExposedPorts"], serde_json::json!({ "8000/tcp": {} }));
    assert_eq!(body["Labels"][label], format!("{}_default", engine.container(&plan.service)));
}

#[test]
fn a_part_gets_what_compose_gives_and_keeps_our_labels_and_logs() {
    let dir = tempfile::tempdir().unwrap();
    let mut app = app(&["db", "web"]);
    let web = part(&mut app, "web");
    web.network = PartNetwork::OfPart("db".into());
    web.options.pid = Some("service:db".into());
    web.options.oom_score_adj = Some(-1000);
    web.options.memory_max_bytes = Some(64 << 20);
    web.options.cpus_max = Some(0.5);
    web.options.labels =
        [LABEL_HOME, "thermidor.trial", "own"].map(|name| (name.to_owned(), "x".to_owned())).into();

    let body = request(&engine(dir.path()), &planned(&app), "web");
    let host = body.host_config.unwrap();
    let labels = body.labels.unwrap();

    assert_eq!((host.cap_drop, host.security_opt, body.hostname), (None, None, None));
    assert_eq!([host.network_mode.as_deref(), host.pid_mode.as_deref()], [Some("container:f00d"); 2]);
    assert_eq!((host.memory, host.nano_cpus), (Some(64 << 20), Some(500_000_000)));
    assert_eq!(host.init, Some(false), "the image may have its own");
    assert!(host.log_config.is_some() && host.oom_score_adj == Some(0));
    assert_eq!((labels[LABEL_HOME].as_str(), labels["own"].as_str()), ("maison", "x"));
    assert!(!labels.contains_key("thermidor.trial"));
}

#[test]
fn a_restore_test_has_nothing_of_the_radiator() {
    let dir = tempfile::tempdir().unwrap();
    let mut app = app(&["hub"]);
    let hub = part(&mut app, "hub");
    hub.network = PartNetwork::Host;
    hub.options.privileged = true;
    hub.options.pid = Some("host".into());
    hub.options.cap_add = vec!["SYS_MODULE".into(), "cap_chown".into()];
    hub.mounts.push(PartMount {
        source: MountSource::EngineSocket,
        path: "/socket".into(),
        read_only: false,
    });

    let plan = planned(&app).for_test_restore();
    assert!(plan.networks.values().all(|network| network.internal));

    let body = request(&engine(dir.path()).for_test_restores(), &plan, "hub");
    let host = body.host_config.unwrap();
    assert_eq!((host.privileged, host.pid_mode, host.mounts), (Some(false), None, Some(vec![])));
    assert_eq!((host.cap_add, host.cpu_shares), (Some(vec!["cap_chown".to_owned()]), Some(64)));
    assert_ne!(host.network_mode.as_deref(), Some("host"));
    assert!(!body.labels.unwrap().contains_key(LABEL_HOME));
}

#[test]
fn beside_a_fixed_address_every_part_has_one() {
    let mut app = app(&["a", "b"]);
    part(&mut app, "a").options.extra_hosts.push("radiator:host-gateway".into());
    let networks = BTreeMap::from([("default".to_owned(), network("10.0.0.0/24"))]);
    let wired =
        |app: &AppSpec, in_hosts| wire(&planned(app), &networks, in_hosts).unwrap().remove("a").unwrap();

    assert_eq!(wired(&app, false).endpoints[0].attachment.ipv4_address, None);
    assert_eq!(wired(&app, true).extra_hosts, ["radiator:10.0.0.1", "a:10.0.0.2", "b:10.0.0.3"]);

    let fixed = Attachment { ipv4_address: Some([10, 0, 0, 2].into()), ..Attachment::default() };
    part(&mut app, "b").network = PartNetwork::Joined([("default".to_owned(), fixed)].into());
    assert_eq!(wired(&app, false).endpoints[0].attachment.ipv4_address, Some([10, 0, 0, 3].into()));
}

#[test]
fn a_declared_subnet_that_is_taken_is_named() {
    let subnets = vec![AppSubnet { subnet: "172.20.0.0/24".into(), ..AppSubnet::default() }];
    let declared = AppNetwork { subnets, ..AppNetwork::default() };
    check_subnets("back", &declared, &[network("172.21.0.0/16")], &[]).unwrap();
    assert_eq!(
        check_subnets("back", &declared, &[network("172.20.0.0/16")], &[]).unwrap_err().to_string(),
        "the subnet 172.20.0.0/24 of its network back overlaps the engine's network net: run `docker network rm net` \
         if that is no longer needed, or choose another subnet in the Compose file"
    );
}

#[test]
fn each_part_has_the_epoch_of_its_own_last_start() {
    let dir = tempfile::tempdir().unwrap();
    let engine = engine(dir.path());
    let status =
        |db, job| engine.app_status(&mail(), &[found("db", db, true), found("job", job, false)]).unwrap();
    let epochs = |db, job| status(db, job).parts.values().map(|part| part.epoch).collect::<Vec<_>>();

    assert_eq!(epochs(Some("1"), None), [0, 0], "nothing is recorded");
    engine.epochs.begin(&status(None, None), 7).unwrap();
    assert_eq!(epochs(Some("1"), None), [7, 0]);
    engine.epochs.begin(&status(Some("1"), None), 7).unwrap();
    assert_eq!(epochs(Some("1"), Some("2")), [7, 7]);
    engine.epochs.begin(&status(Some("1"), Some("2")), 9).unwrap();
    assert_eq!(epochs(Some("3"), Some("2")), [9, 7]);
    assert_eq!(status(Some("1"), Some("4")).epoch, 7, "what runs is of the earlier epoch");
}

#[tokio::test]
async fn a_part_stops_after_those_that_need_it_even_if_one_is_refused() {
    let mut parts = ["db", "app", "web"].map(|name| found(name, None, true));
    parts[1].label.needs.insert("db".into());
    parts[2].label.needs.insert("app".into());

    let stopped = parking_lot::Mutex::new(Vec::<String>::new());
    let mut steps: Vec<PartStep<'_>> = Vec::new();
    for part in &parts {
        let stopped = &stopped;
        let step = async move {
            stopped.lock().push(part.name.clone());
            if part.name == "web" { Err(EngineError::Unfit("no".into())) } else { Ok(()) }
        };
        steps.push((part, step.boxed()));
    }

    assert_eq!(dependents_first(steps).await.unwrap_err().to_string(), "no");
    assert_eq!(*stopped.lock(), ["web", "app", "db"]);
}

#[test]
fn a_health_test_is_read_in_all_its_forms() {
    let command = |test: &[&str]| {
        let inspection = json!({ "Config": { "Healthcheck": { "Test": test } } });
        health_test(&serde_json::from_value::<Inspected>(inspection).unwrap().config)
            .map(|(words, _)| words.join("|"))
    };
    assert_eq!(command(&["CMD", "a", "b"]).as_deref(), Some("a|b"));
    assert_eq!(command(&["CMD-SHELL", "a b"]).as_deref(), Some("/bin/sh|-c|a b"));
    assert_eq!([command(&["NONE"]), command(&[])], [None, None]);
}

#[test]
fn volumes_of_an_image_are_kept_unless_the_part_mounts_that_very_path() {
    let mut app = app(&["db"]);
    part(&mut app, "db").mounts.push(in_volume("volumes/db", "/var/db"));
    part(&mut app, "db").options.tmpfs.insert("/run".into(), String::new());

    let plan = planned(&app);
    let declared = json!({ "/var/db/": {}, "/var/db/data": {}, "/run": {}, "../logs": {} });
    let binds = image_volumes(&plan, "db", &plan.parts["db"], &declared, &[]);
    let kept: Vec<&str> = binds.iter().filter_map(|bind| bind.subpath.as_deref()).collect();
    assert_eq!(kept, ["unnamed/db/logs", "unnamed/db/var/db/data"]);
}

#[test]
fn volumes_from_shares_the_volumes_of_the_others_image() {
    let mut app = app(&["php", "web"]);
    part(&mut app, "web").volumes_from.push(("php".into(), true));
    part(&mut app, "web").mounts.push(in_volume("folder/logs", "/logs"));

    let plan = planned(&app);
    assert_eq!(plan.parts["web"].owners().collect::<Vec<_>>(), ["php"]);

    let of_php = image_volumes(&plan, "php", &plan.parts["php"], &json!({ "/www": {}, "/logs": {} }), &[]);
    let binds =
        image_volumes(&plan, "web", &plan.parts["web"], &json!({ "/www": {}, "/cache": {} }), &[of_php]);
    let kept: Vec<_> = binds.iter().map(|bind| (bind.subpath.as_deref().unwrap(), bind.read_only)).collect();
    assert_eq!(kept, [("unnamed/php/www", true), ("unnamed/web/cache", false)]);
}

#[test]
fn place_holders_leave_nothing_and_a_start_needs_its_files_and_follows_no_link() {
    let dir = tempfile::tempdir().unwrap();
    let outside = tempfile::tempdir().unwrap();
    let root = dir.path();
    let site = BindMount { read_only: true, ..bind(root, "folder/site", "/site") };
    let binds = [site, bind(root, "folder/data", "/site/data"), bind(root, "folder/app.conf", "/app.conf")];
    let files = BTreeSet::from([root.join("folder/app.conf")]);

    let holders = place_holders(&binds, &files).unwrap();
    assert!(binds.iter().all(|bind| bind.source().exists()));
    remove_holders(&holders).unwrap();
    assert_eq!(fs::read_dir(root).unwrap().count(), 0);

    assert!(make_mountable(&binds, &files).unwrap_err().to_string().contains("app.conf"));
    fs::write(root.join("folder/app.conf"), "").unwrap();
    make_mountable(&binds, &files).unwrap();
    assert!(root.join("folder/site/data").is_dir(), "a mountpoint in a read-only folder");

    std::os::unix::fs::symlink(outside.path(), root.join("folder/link")).unwrap();
    for at in ["folder/link", "folder/link/below"] {
        let binds = [bind(root, at, "/x")];
        assert!(make_mountable(&binds, &files).is_err() && place_holders(&binds, &files).is_err(), "{at}");
    }
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
}

#[test]
fn only_an_empty_folder_is_filled_and_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let image = tempfile::tempdir().unwrap();
    fs::write(image.path().join("first"), "").unwrap();
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_dir_all("data", image.path()).unwrap();
    let archive = archive.into_inner().unwrap();
    let seeding = |at: &str| Seeding::new(&bind(dir.path(), at, "/data"), "notes", true);

    let filled = seeding("volumes/a");
    assert!(filled.unpack(&archive[..700]).is_err() && filled.is_due().unwrap(), "interrupted");
    filled.finish(filled.unpack(&archive[..]).unwrap()).unwrap();
    fs::remove_file(dir.path().join("volumes/a/first")).unwrap();
    assert!(!filled.is_due().unwrap(), "the app has emptied it");

    let used = seeding("volumes/b");
    fs::create_dir_all(dir.path().join("volumes/b/letters")).unwrap();
    assert!(!used.is_due().unwrap());
    assert_eq!(seeding("volumes/c").unpack(std::io::empty()).unwrap().1, InImage::NoFolder);
}

#[test]
fn the_root_of_a_services_volume_gets_the_images_files_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("volume");
    fs::create_dir(&root).unwrap();
    let mut archive = tar::Builder::new(Vec::new());
    for name in ["data/first", "data/../../../outside"] {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o640);
        header.set_uid(rustix::process::getuid().as_raw().into());
        header.set_gid(rustix::process::getgid().as_raw().into());
        header.set_size(0);
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_cksum();
        archive.append(&header, std::io::empty()).unwrap();
    }

    let seeding = Seeding::new(&BindMount::plain(&root, "/data", false), "notes", false);
    seeding.finish(seeding.unpack(&archive.into_inner().unwrap()[..]).unwrap()).unwrap();
    let names = |folder| fs::read_dir(folder).unwrap().map(|it| it.unwrap().file_name()).collect::<Vec<_>>();
    assert_eq!([names(dir.path()), names(&root)], [["volume"], ["first"]]);
}

#[test]
fn a_file_of_the_app_says_nothing_about_that_path_in_a_shared_folder() {
    let shared = tempfile::tempdir().unwrap();
    let plan = AppPlan { files: ["folder/notes".to_owned()].into(), ..planned(&app(&["web"])) };
    make_mountable(&[bind(shared.path(), "folder/notes", "/notes")], &file_sources(&plan)).unwrap();
    assert!(shared.path().join("folder/notes").is_dir());
}

#[test]
fn an_empty_folder_that_has_replaced_a_placeholder_stays() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let holders = place_holders(&[bind(root, "folder/inbox", "/inbox")], &BTreeSet::new()).unwrap();
    fs::rename(root.join("folder"), root.join("before")).unwrap();
    fs::create_dir_all(root.join("folder/inbox")).unwrap();
    remove_holders(&holders).unwrap();
    assert!(root.join("folder/inbox").is_dir());
}

#[test]
fn parts_in_a_chain_get_a_network_holder_unless_it_could_be_noticed() {
    let held = |change: fn(&mut AppSpec)| {
        let mut app = app(&["alone", "db", "web"]);
        let dependency = Dependency { condition: Condition::Started, is_optional: false, restarts: false };
        part(&mut app, "web").depends_on.insert("db".into(), dependency);
        change(&mut app);
        let plan = planned(&app);
        let names: Vec<_> = app.parts.into_keys().filter(|name| gets_holder(&plan, name)).collect();
        assert_eq!(plan.wants_holder(), !names.is_empty());
        names.join(" ")
    };

    assert_eq!(held(|_| {}), "db web");
    assert_eq!(held(|app| part(app, "web").network = PartNetwork::Host), "db");
    assert_eq!(held(|app| part(app, "alone").network = PartNetwork::OfPart("web".into())), "db");
    assert_eq!(held(|app| part(app, "web").options.cap_add.push("net_admin".into())), "db");
    assert_eq!(held(|app| part(app, "web").options.labels = [("caddy".into(), "a".into())].into()), "db");
    assert_eq!(held(|app| app.networks.get_mut("default").unwrap().shared = Some("proxy".into())), "");
}

#[test]
fn a_part_has_the_names_that_compose_gives_and_is_not_replaced_for_them() {
    let plan = planned(&AppSpec { project: "wiki".into(), ..app(&["db"]) });
    assert_eq!(plan.hash(), planned(&app(&["db"])).hash());
    let networks = BTreeMap::from([("default".to_owned(), network("10.0.0.0/24"))]);
    let wired = wire(&plan.for_test_restore(), &networks, false).unwrap();
    for name in ["db", "wiki-db-1", "wiki_db_1", "db.wiki_default", "wiki-db-1.wiki_default"] {
        assert!(wired["db"].endpoints[0].attachment.names.contains(name), "{name}");
    }
}

#[test]
fn a_further_instance_has_the_number_that_compose_gives() {
    let plan = planned(&AppSpec { project: "wiki".into(), ..app(&["db", "db-2"]) });
    let networks = BTreeMap::from([("default".to_owned(), network("10.0.0.0/24"))]);
    let wired = wire(&plan.for_test_restore(), &networks, false).unwrap();
    assert!(wired["db-2"].endpoints[0].attachment.names.contains("wiki-db-2"));
}

#[test]
fn a_part_has_the_names_from_another_project_name_and_a_named_network() {
    let plan = planned(&AppSpec {
        project: "wiki".into(),
        started_as: Some("other".into()),
        network_names: [("default".to_owned(), "rear".to_owned())].into(),
        ..app(&["db"])
    });
    assert_eq!(plan.hash(), planned(&app(&["db"])).hash());
    let networks = BTreeMap::from([("default".to_owned(), network("10.0.0.0/24"))]);
    let wired = wire(&plan, &networks, false).unwrap();
    for name in ["wiki-db-1", "other-db-1", "db.rear", "other-db-1.rear"] {
        assert!(wired["db"].endpoints[0].attachment.names.contains(name), "{name}");
    }
}
