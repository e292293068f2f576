//! Apps: where the data of each mount is kept.

use super::apps::{app, app_with, read, service};
use thermidor_model::spec::{AppSpec, Arrival, EnvValue, MountSource, Origin, SecretName};

/// The source of each mount of a part, in short.
fn sources(app: &AppSpec, part: &str) -> Vec<String> {
    let each = app.parts[part].mounts.iter().map(|mount| match &mount.source {
        MountSource::Volume { at, seed } => {
            assert!(app.contents.contains_key(at), "{at}");
            format!("{at}{}", if *seed { " seeded" } else { "" })
        }
        MountSource::Host { path, .. } => format!("host {path}"),
        MountSource::Shared { folder, at } => format!("{at} of {folder}"),
        MountSource::HostIfThere(path) => format!("if there {path}"),
        MountSource::EngineSocket => "socket".to_string(),
        MountSource::Remote { name, options } => format!("{} {name}", options["type"]),
    });
    each.collect()
}

/// An app whose part mounts these paths, and its notices.
fn mounting(keys: &str, paths: &[&str]) -> (AppSpec, String) {
    let mounts: Vec<String> = paths.iter().enumerate().map(|(i, path)| format!("'{path}:/m{i}'")).collect();
    let compose = service(&format!("volumes: [ {} ]", mounts.join(", ")));
    app_with(keys, &[("wiki/compose.yaml", &compose)])
}

fn sources_of_paths(keys: &str, paths: &[&str]) -> Vec<String> {
    sources(&mounting(keys, paths).0, "a")
}

/// The sources of a part that mounts `now`, after it has run with `before`.
fn sources_after(before: &[&str], now: &[&str]) -> Result<Vec<String>, String> {
    let settled = mounting("", before).0.contents.into_keys().map(|at| (at, Arrival::CopiedOnce)).collect();
    let whole = |path: &str| match path.strip_prefix('~') {
        Some(rest) => format!("/home/marie{rest}"),
        None => std::path::Path::new("/srv/home").join(path).display().to_string(),
    };

    let mut app = mounting("", now).0;
    app.keep_places(&settled, &whole).map_err(|error| error.to_string())?;
    Ok(sources(&app, "a"))
}

#[test]
fn a_path_keeps_its_place_however_it_is_written_later() {
    assert_eq!(sources_after(&["./a"], &["/srv/home/wiki/a", "./b"]).unwrap(), ["folder/a", "folder/b"]);
    assert_eq!(sources_after(&["./a"], &["./a", "."]).unwrap(), ["folder/a", "folder"]);
    assert_eq!(sources_after(&["~/a"], &["/home/marie/a"]).unwrap(), ["paths/~/a"]);
    assert_eq!(
        sources_after(&["./a", ".."], &["./a", "./a/b"]).unwrap(),
        ["outside/1/wiki/a", "outside/1/wiki/a/b"]
    );
    assert_eq!(sources_after(&["./a", ".."], &["./a", ".."]).unwrap(), ["outside/1/wiki/a", "outside/1"]);
}

#[test]
fn a_new_mount_that_would_hide_data_is_refused() {
    for outer in ["..", "/srv/home/wiki"] {
        let refused = sources_after(&["./a"], &["./a", outer]).unwrap_err();
        assert!(refused.contains("can't contain wiki/a, which has its data"), "{refused}");
    }
}

#[test]
fn folders_are_places_in_the_volume() {
    let paths = ["./data/", "${PWD}/b", r".\c\d", "../x", "/mnt/films", "~/music", "${HOME}/books"];
    let places = [
        "folder/data",
        "folder/b",
        "folder/c/d",
        "outside/1/x",
        "paths/mnt/films",
        "paths/~/music",
        "paths/~/books",
    ];
    assert_eq!(sources_of_paths("", &paths), places);
}

#[test]
fn equal_and_nested_paths_stay_so() {
    assert_eq!(
        sources_of_paths("", &["./a", "../wiki/a", "/srv/home/wiki/a/b"]),
        ["folder/a", "folder/a", "folder/a/b"]
    );
    assert_eq!(sources_of_paths("", &["./a", ".."]), ["outside/1/wiki/a", "outside/1"]);
    assert_eq!(sources_of_paths("", &["~/a", "/home/marie/a/b"]), ["paths/~/a", "paths/~/a/b"]);
}

#[test]
fn devices_sockets_and_the_system_are_no_folders_to_back_up() {
    let paths = ["/dev/dri", "/dev/ttyUSB0", "/tmp/a.sock", "/run/dbus", "/mnt/films"];
    let read = mounting("host: [ /mnt ]", &paths).0;
    assert_eq!(Vec::from_iter(read.host_folders()), ["/mnt/films"]);
}

#[test]
fn the_system_and_what_host_names_stay_on_the_radiator() {
    let system = ["/", "/dev/dri", "/run/dbus", "/lib/modules", "/etc/passwd", "/var/log", "/tmp/a.sock"];
    assert_eq!(sources_of_paths("", &system), system.map(|path| format!("host {path}")));

    let others =
        ["/etc/localtime", "/etc/ntfy", "/var/log/wiki", "//var/run/docker.sock", "./in/a", "/mnt/films"];
    let keys = "host: [ ./in, /mnt ], docker_socket: root-on-every-radiator";
    let expected = [
        "if there /etc/localtime",
        "paths/etc/ntfy",
        "paths/var/log/wiki",
        "socket",
        "host /srv/home/wiki/in/a",
        "host /mnt/films",
    ];
    assert_eq!(sources_of_paths(keys, &others), expected);

    assert_eq!(
        sources(&app(&service("volumes: [ '/var/log/nginx:/l:ro' ]")).0, "a"),
        ["host /var/log/nginx"]
    );
}

#[test]
fn a_host_path_may_be_shared_and_without_the_new_keys_an_app_is_stored_as_before() {
    let paths = ["./in/a", "/mnt/films"];
    let (app, _) = mounting("host: [ { path: ./in, shared: true }, /mnt ], sync_writes: true", &paths);
    assert!(app.is_shared("/srv/home/wiki/in/a") && app.sync_writes);
    assert_eq!(app.written_host_folder(), Some("/mnt/films"));

    let (plain, _) = mounting("host: [ { path: ./in, shared: false }, /mnt ], sync_writes: false", &paths);
    assert_eq!(plain, mounting("host: [ ./in, /mnt ]", &paths).0);
    let stored = serde_json::to_string(&plain).unwrap();
    assert!(!stored.contains("shared_paths") && !stored.contains("sync_writes"), "{stored}");
}

#[test]
fn volumes_of_every_kind() {
    let (app, messages) = app(
        "services:\n  a:\n    image: x\n    volumes:\n      - d:/d\n      - My_db.1:/db:nocopy\n      \
        - /var/cache\n      - { type: volume, source: d, target: /s, volume: { subpath: one } }\n      - old:/old\n      \
        - nas:/nas\n      - bound:/bound\n      - { type: tmpfs, target: /t, tmpfs: { size: 1k, mode: 01777 } }\n  \
        b: { image: x, volumes: [ './own:/d' ], volumes_from: [ 'a:ro' ] }\nvolumes:\n  d:\n  My_db.1: { name: db }\n  \
        old: { external: true }\n  nas: { driver_opts: { type: nfs, o: addr=nas, device: ':/films' } }\n  \
        bound: { driver: local, driver_opts: { type: none, o: bind, device: /mnt/a } }\n",
    );

    let expected = [
        "volumes/d seeded",
        "volumes/My_db.1",
        "unnamed/a/var/cache seeded",
        "volumes/d/one",
        "volumes/old seeded",
        "nfs nas",
        "paths/mnt/a seeded",
    ];
    assert_eq!(sources(&app, "a"), expected);
    assert_eq!(app.parts["a"].options.tmpfs["/t"], "size=1024,mode=1777");
    for (at, name) in [("volumes/d", "wiki_d"), ("volumes/My_db.1", "db"), ("volumes/old", "old")] {
        assert_eq!(app.contents[at].origin, Origin::DockerVolume(name.into()));
    }
    assert!(messages.contains(": old; ") && messages.contains("`thermidor import`"), "{messages}");

    let of_b = sources(&app, "b");
    assert_eq!(of_b[0], "folder/own");
    assert_eq!(of_b[1..], expected[1..]);
    assert!(app.parts["b"].mounts[1..].iter().all(|mount| mount.read_only));
    assert_eq!(app.parts["b"].volumes_from, [("a".to_owned(), true)]);
}

#[test]
fn a_content_is_read_only_if_no_part_can_write_to_it() {
    let (app, _) = app(&service("volumes: [ './app.conf:/c:ro', './www:/w:ro', './www/up:/u' ]"));
    let read_only: Vec<bool> = app.contents.values().map(|content| content.read_only).collect();
    assert_eq!(read_only, [true, false, false]);
}

#[test]
fn configs_and_secrets_are_files() {
    let compose = service("configs: [ c ], secrets: [ f, { source: e, target: key } ]")
        + "configs: { c: { content: 'a $OF_SHELL' } }\nsecrets: { f: { file: ./f.txt }, e: { environment: KEY } }\n";
    let (app, _) = app_with("environment: { KEY: 'secret:key' }", &[("wiki/compose.yaml", &compose)]);

    assert_eq!(sources(&app, "a"), ["configs/c", "folder/f.txt", "secrets/e"]);
    let targets: Vec<&str> = app.parts["a"].mounts.iter().map(|mount| mount.path.as_str()).collect();
    assert_eq!(targets, ["/c", "/run/secrets/f", "/run/secrets/key"]);
    assert_eq!(app.contents["configs/c"].origin, Origin::Text(EnvValue::Plain("a shell".into())));
    assert_eq!(app.contents["secrets/e"].origin, Origin::Text(EnvValue::Secret(SecretName("key".into()))));
    assert_eq!(app.contents["secrets/e"].arrival, Arrival::File);
}

#[test]
fn a_folder_that_has_the_engines_socket_is_named_unless_the_app_may_use_that() {
    let paths = ["/", "/run/dbus", "/var/run/"];
    let messages = mounting("", &paths).1;
    assert!(messages.contains("Docker's socket lies in /, /var/run, so"), "{messages}");
    assert!(!mounting("docker_socket: root-on-every-radiator", &paths).1.contains("socket lies"));
}

#[test]
fn the_socket_of_one_radiator_ties_the_app_to_it_and_brings_composes_names() {
    let tool = service("use_api_socket: true, container_name: wiki-db-1");
    let wiki = "services: { web: { image: x }, db: { image: x } }";
    let files = [("tool/compose.yaml", tool.as_str()), ("wiki/compose.yaml", wiki)];
    let home = |value: &str| {
        read(
            &format!("apps: {{ wiki: ./wiki, tool: {{ compose: ./tool, docker_socket: {value} }} }}"),
            &files,
        )
    };

    for (value, is_tied) in [("{ root_on: salon }", true), ("root-on-every-radiator", false)] {
        let (spec, notices) = home(value).unwrap_or_else(|errors| panic!("{}", errors.render(false)));
        assert_eq!(spec.services["tool"].place.only.len(), usize::from(is_tied));
        assert_eq!(notices.iter().any(|it| it.message.contains("does not fail over")), is_tied);
        let parts = &spec.services["wiki"].app.as_ref().unwrap().parts;
        assert_eq!(parts["web"].options.container_name.as_deref(), is_tied.then_some("wiki-web-1"));
        assert_eq!(parts["db"].options.container_name, None, "the tool has that name");
    }

    let errors = home("{ root_on: salon }, place: { never: salon }").unwrap_err();
    assert!(errors.render(false).contains("contradicts"));
}

#[test]
fn root_on_leaves_a_stack_folder_on_the_radiator() {
    let is_replicated = |socket: &str, other: &str| {
        let compose = service(&format!(
            "use_api_socket: true, volumes: [ '/opt/stacks:/opt/stacks', '{other}:/data' ]"
        ));
        let (app, _) = app_with(&format!("docker_socket: {socket}"), &[("wiki/compose.yaml", &compose)]);
        app.parts["a"].mounts.iter().all(|mount| !matches!(mount.source, MountSource::Host { .. }))
    };

    assert!(!is_replicated("{ root_on: salon }", "./data"));
    assert!(is_replicated("{ root_on: salon }", "/opt/stacks/data"));
    assert!(is_replicated("root-on-every-radiator", "./data"));
}

#[test]
fn auto_update_warns_of_folders_that_a_rollback_leaves_out() {
    let compose = service("volumes: [ '/mnt/db:/db', '/mnt/films:/films:ro', './data:/data' ]");
    let notices_of = |keys: &str| app_with(keys, &[("wiki/compose.yaml", &compose)]).1;
    assert!(notices_of("auto_update: true, host: /mnt").contains("update writes to /mnt/db;"));
    assert!(!notices_of("auto_update: true").contains("roll back"));
    assert!(!notices_of("host: /mnt").contains("roll back"));
}
