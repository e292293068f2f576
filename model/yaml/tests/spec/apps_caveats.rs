//! What is open to the internet, and apps that would be less safe than under Compose.

use super::apps::{Files, read, service};
use std::collections::BTreeMap;
use thermidor_model::State;
use thermidor_model::spec::{Caveat, HomeSpec, MountSource};
use thermidor_model::testing::{declare, done, joined};
use thermidor_yaml::{Destination, FileError, HOME_FOLDER_VARIABLE, difference, parse_for};

/// Reads these entries of `apps:` as `apply` does, and returns all notices or errors.
fn read_for(state: &State, apps: &str, files: Files<'_>) -> Result<(HomeSpec, String), String> {
    let text =
        format!("home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\napps: {{ {apps} }}\n");
    let env = BTreeMap::from([(HOME_FOLDER_VARIABLE.to_owned(), "/srv/home".to_owned())]);
    let file = |path: &str| {
        let found = files.iter().find(|(name, _)| *name == path);
        found.map(|(_, text)| text.to_string()).ok_or_else(|| FileError::Missing("it is not there".into()))
    };

    let destination = Destination {
        state: Some(state),
        is_home_unknown: false,
        is_file: &|path| path.ends_with(".conf") || path.ends_with(".db"),
    };
    let (spec, notices, _) =
        parse_for(destination, &text, "home.yaml", &env, &file).map_err(|e| e.to_string())?;
    Ok((spec, notices.iter().map(|notice| notice.message.as_str()).collect()))
}

fn home_with(apps: &str, files: Files<'_>) -> State {
    let mut state = joined(1);
    let command = declare(&state, read_for(&state, apps, files).unwrap().0);
    done(&mut state, command);
    state
}

/// A home as an earlier release has left it: its apps have accepted nothing.
fn upgraded_home_with(apps: &str, files: Files<'_>) -> State {
    let mut state = home_with(apps, files);
    let services = state.declared.as_mut().unwrap().spec.services.values_mut();
    services.filter_map(|service| service.app.as_mut()).for_each(|app| app.accepted.clear());
    state
}

fn caveats(spec: &HomeSpec, app: &str) -> Vec<Caveat> {
    spec.services[app].app.as_ref().unwrap().caveats.iter().copied().collect()
}

fn source(spec: &HomeSpec, app: &str) -> MountSource {
    spec.services[app].app.as_ref().unwrap().parts["a"].mounts[0].source.clone()
}

fn shared(folder: &str, at: &str) -> MountSource {
    MountSource::Shared { folder: folder.parse().unwrap(), at: at.into() }
}

const BOTH: &str = "one: ./one, two: ./two";
const SHARING: Files<'static> = &[
    ("one/compose.yaml", "services: { a: { image: x, volumes: [ '../shared:/data' ] } }"),
    ("two/compose.yaml", "services: { a: { image: x, volumes: [ '/srv/home/shared/in:/in:ro' ] } }"),
];

#[test]
fn only_mail_the_vault_public_sites_and_what_is_opened_answer_the_internet() {
    let game = [("game/compose.yaml", "services: { a: { image: x, ports: [ '8081:80' ] } }")];
    for (lines, open) in [
        ("apps: { game: ./game }", ""),
        ("apps: { game: { compose: ./game, internet: true } }", "game"),
        ("apps: { game: { compose: ./game, web: game.lan } }", ""),
        ("apps: { game: { compose: ./game, web: game.example.org } }", "web"),
        ("apps: { game: { compose: ./game, web: { name: game.lan, internet: true } } }", "web"),
        ("services: { a: { image: x }, b: { image: x, internet: true } }", "b"),
    ] {
        let (spec, _) = read(lines, &game).unwrap();
        let names = spec.services.keys().filter(|name| spec.is_open_to_internet(name));
        assert_eq!(names.map(|name| name.as_str()).collect::<String>(), open, "{lines}");
    }

    let mut spec = thermidor_model::testing::home_spec(1);
    let name = thermidor_model::testing::mail();
    spec.services.insert(name.clone(), thermidor_model::testing::mail_on("box".parse().unwrap()));
    assert!(spec.is_open_to_internet(&name));
    spec.services.get_mut(&name).unwrap().recipe =
        Some(thermidor_model::spec::RecipeSpec::Vault(Default::default()));
    assert!(spec.is_open_to_internet(&name));

    let errors = read("services: { web: { recipe: web, internet: false } }", &[]).unwrap_err().to_string();
    assert!(errors.contains("`services.web.internet` can't close"), "{errors}");

    let state = home_with("game: ./game", &game);
    let (opened, _) = read_for(&state, "game: { compose: ./game, internet: true }", &game).unwrap();
    assert!(difference(state.spec(), &opened, &state).to_string().contains("apps.game.internet"));
}

#[test]
fn apps_that_mount_one_folder_share_it_for_as_long_as_one_of_them_is_left() {
    let apps = "one: { compose: ./one, size: 40g }, two: ./two";
    let state = home_with(apps, SHARING);
    let spec = state.spec().unwrap();
    assert_eq!(source(spec, "one"), shared("shared", "folder"));
    assert_eq!(source(spec, "two"), shared("shared", "folder/in"));
    assert_eq!(spec.volumes["shared"].size_bytes, 40 << 30);

    let (again, messages) = read_for(&state, apps, SHARING).unwrap();
    assert!(messages.is_empty() && difference(Some(spec), &again, &state).is_empty(), "{messages}");

    let (alone, _) = read_for(&state, "two: ./two", SHARING).unwrap();
    assert_eq!(source(&alone, "two"), shared("shared", "folder/in"));
    assert_eq!(alone.volumes["shared"].size_bytes, 40 << 30);

    let (named, _) =
        read_for(&state, &format!("{apps}, shared: {{ folder: ./shared, size: 40g }}"), SHARING).unwrap();
    assert!(difference(Some(spec), &named, &state).is_empty());

    let (beside, _) = read_for(&joined(1), "one: ./one, shared: ./two", SHARING).unwrap();
    assert_eq!(source(&beside, "one"), shared("shared-folder", "folder"));
}

#[test]
fn a_folder_that_is_shared_unasked_stays_in_a_backup() {
    let apps = "one: { compose: ./one, backup: { every: 24h, to: [ alpes ] } }, two: ./two";
    let (spec, _) = read_for(&joined(1), apps, SHARING).unwrap();
    let places = |name: &str| spec.services[name].backup.as_ref().unwrap().to.clone();
    assert_eq!(places("shared"), places("one"));
}

#[test]
fn a_copy_of_what_another_app_keeps_on_the_radiator_is_refused() {
    let one = "one: { compose: ./one, host: ../shared }";
    let errors = read_for(&joined(1), &format!("{one}, two: ./two"), SHARING).unwrap_err();
    assert!(
        errors.contains("whereas one uses /srv/home/shared") && errors.contains("`host:` too"),
        "{errors}"
    );

    let advised = format!("{one}, two: {{ compose: ./two, host: /srv/home/shared/in }}");
    assert_eq!(read_for(&joined(1), &advised, SHARING).unwrap().1, "");
}

#[test]
fn copies_that_a_home_has_are_neither_merged_nor_hidden() {
    let apart = "one: ./one, two: { compose: ./two, accept: own-copies }";
    let state = upgraded_home_with(apart, SHARING);
    let (spec, messages) = read_for(&state, BOTH, SHARING).unwrap();
    assert!(difference(state.spec(), &spec, &state).is_empty() && spec.groups().is_empty());
    assert!(messages.contains("each have their own copy of shared"), "{messages}");
    assert_eq!(caveats(&spec, "two"), [Caveat::OwnCopies]);

    let state = home_with("one: ./one", SHARING);
    let line = r#"shared: { folder: "./shared" }"#;
    let errors = read_for(&state, BOTH, SHARING).unwrap_err();
    assert!(errors.contains("fetch the files of one") && errors.contains(line), "{errors}");
    assert_eq!(read_for(&state, apart, SHARING).unwrap().1, "");

    let (sharing, _) = read_for(&state, &format!("{BOTH}, {line}"), SHARING).unwrap();
    let changes = difference(state.spec(), &sharing, &state);
    let expected = "without its own copy, which stays at outside/1/shared";
    assert!(changes.changes.iter().any(|it| it.loses && it.consequence.contains(expected)), "{changes}");
}

#[test]
fn a_volume_a_data_file_or_a_folder_around_a_project_is_refused_and_a_configuration_is_copied() {
    let volume = service("volumes: [ 'v:/v' ]") + "volumes: { v: { external: true } }";
    let file = service("volumes: [ '../a.conf:/a.conf' ]");
    for (one, two, is_refused) in [
        (volume.clone(), volume, true),
        (service("volumes: [ '..:/all:ro' ]"), service("volumes: [ './db:/db' ]"), true),
        (file.clone(), file, false),
        (service("volumes: [ '../a.db:/a.db' ]"), service("volumes: [ '../a.db:/a.db:ro' ]"), true),
    ] {
        let files = [("one/compose.yaml", one.as_str()), ("two/compose.yaml", two.as_str())];
        let read = read_for(&joined(1), BOTH, &files);
        assert_eq!(read.is_err(), is_refused, "{one}");
        let (Ok((_, messages)) | Err(messages)) = read;
        assert!(messages.contains("each have their own copy"), "{messages}");
    }
}

#[test]
fn a_network_of_the_machine_a_dropped_login_and_a_written_env_file_are_refused_until_they_are_accepted() {
    let external = service("") + "networks: { default: { name: vpn, external: true } }";
    let login = service("expose: [ 80 ], labels: [ traefik.http.routers.a.middlewares=login@file ]");
    let written = service("env_file: .env, volumes: [ './.env:/app/.env' ]");
    for (compose, keys, caveat, expected) in [
        (&written, "size: 1g", Caveat::FixedEnvFile, "may change at every start"),
        (&external, "size: 1g", Caveat::NoVpn, "bypass the VPN"),
        (&login, "web: wiki.lan", Caveat::NoMiddlewares, "lacks the middleware login@file"),
    ] {
        let files = [("wiki/compose.yaml", compose.as_str()), ("wiki/.env", "")];
        let line = format!("accept: [ {} ]", caveat.as_str());
        let plain = format!("wiki: {{ compose: ./wiki, {keys} }}");
        let accepting = format!("wiki: {{ compose: ./wiki, {keys}, {line} }}");

        let errors = read_for(&joined(1), &plain, &files).unwrap_err();
        assert!(errors.contains(expected) && errors.contains(&line), "{errors}");
        let (accepted, messages) = read_for(&joined(1), &accepting, &files).unwrap();
        assert!(!messages.contains(expected) && caveats(&accepted, "wiki").is_empty(), "{messages}");

        let state = upgraded_home_with(&accepting, &files);
        let (unchanged, messages) = read_for(&state, &plain, &files).unwrap();
        assert!(
            messages.contains(expected) && difference(state.spec(), &unchanged, &state).is_empty(),
            "{messages}"
        );
        assert_eq!(caveats(&unchanged, "wiki"), [caveat]);
        assert!(difference(Some(&unchanged), &accepted, &state).to_string().contains(caveat.as_str()));
    }
}

#[test]
fn only_labels_that_may_keep_a_client_out_need_consent() {
    let router = "traefik.http.routers.a";
    for (labels, is_refused) in [
        (format!("{router}.middlewares=zip, traefik.http.middlewares.zip.compress=true"), false),
        (format!("{router}.middlewares=in, traefik.http.middlewares.in.basicAuth.users=a"), true),
        (format!("{router}.middlewares=in@file, traefik.enable=false"), false),
        (format!("'{router}.rule=Host(`wiki.lan`)'"), false),
        (format!("'{router}.rule=Host(`wiki.lan`) && ClientIP(`10.0.0.0/8`)'"), true),
    ] {
        let compose = service(&format!("expose: [ 80 ], labels: [ {labels} ]"));
        let files = [("wiki/compose.yaml", compose.as_str())];
        let read = read_for(&joined(1), "wiki: { compose: ./wiki, web: wiki.lan }", &files);
        assert_eq!(read.is_err(), is_refused, "{labels}");
    }
}

#[test]
fn a_new_site_of_a_service_is_refused_while_its_labels_have_a_login() {
    let read = |state: &State, keys: &str| {
        let text = format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\n\
             services: {{ wiki: {{ image: x, ports: [ '8080:80' ], {keys} }} }}\n"
        );
        let destination = Destination { state: Some(state), is_home_unknown: false, is_file: &|_| false };
        parse_for(destination, &text, "home.yaml", &BTreeMap::new(), &thermidor_yaml::no_files)
    };

    let listed = "labels: [ traefik.http.routers.a.middlewares=login@file ]";
    let mapped = "labels: { traefik.http.routers.a.middlewares: login@file }";
    for labels in [listed, mapped] {
        let errors = read(&joined(1), &format!("web: wiki.lan, {labels}")).unwrap_err().to_string();
        assert!(errors.contains("lacks the middleware login@file"), "{errors}");
    }
    assert!(read(&joined(1), listed).is_ok(), "a port has no login under Compose either");
    assert!(read(&joined(1), "web: wiki.lan, labels: [ traefik.enable=true ]").is_ok());

    let mut state = joined(1);
    let command = declare(&state, read(&state, "web: wiki.lan").unwrap().0);
    done(&mut state, command);
    let (_, notices, _) = read(&state, &format!("web: wiki.lan, {listed}")).unwrap();
    assert!(notices.iter().any(|notice| notice.message.contains("lacks the middleware")));
    assert!(read(&state, &format!("web: other.lan, {listed}")).is_err());
}
