//! Apps: how their files are found and merged.

use super::apps::{app, app_with, read, service, variables};
use thermidor_model::spec::Origin;

#[test]
fn each_project_has_its_own_variables() {
    let compose = service("environment: [ 'V=$OF_SHELL $OWN $GIVEN $COMPOSE_PROJECT_NAME' ]");
    let compose = format!("\u{feff}name: My.Wiki\n{compose}");
    let files = [
        ("wiki/docker-compose.yml", compose.as_str()),
        ("wiki/.env", "\u{feff}OF_SHELL=file\nOWN=file\nGIVEN=file\n"),
        ("other.env", "OWN=other\n"),
    ];

    let (app, messages) = app_with("environment: { GIVEN: home, TYPO: x }", &files);
    assert_eq!(variables(&app.parts["a"]), "V=shell file home mywiki");
    assert!(messages.starts_with("home.yaml:4:9: ") && messages.ends_with("TYPO"), "{messages}");

    let (app, _) = app_with("env_file: ./other.env", &files);
    assert_eq!(variables(&app.parts["a"]), "V=shell other  mywiki");

    let (app, messages) = app_with("", &[("wiki/compose.yaml", &compose), (".env", "OF_SHELL=shell\n")]);
    assert_eq!(variables(&app.parts["a"]), "V=   mywiki", "the home's .env is not the app's: {messages}");
}

#[test]
fn a_later_file_is_merged_by_the_rules_of_the_specification() {
    let base = "services:\n  a:\n    image: x\n    command: [ one, two ]\n    environment: [ A=1, B=1, C=1 ]\n    \
        ports: [ '80:80' ]\n    dns: 1.1.1.1\n    cap_add: [ A ]\n    user: '1'\n    volumes: [ './a:/a', './b:/b' ]\n    \
        depends_on: [ gone ]\n  gone: { image: x }\n";
    let over = "services:\n  a:\n    command: [ three ]\n    environment:\n      B: 2\n      C: !reset null\n    \
        ports: !override [ '81:80' ]\n    dns: [ 8.8.8.8 ]\n    cap_add: [ A, B ]\n    user: !reset\n    \
        volumes: [ './c:/b/' ]\n    depends_on: !reset []\n  gone: !reset null\n";
    let files = [("wiki/compose.yaml", base), ("wiki/compose.override.yaml", over)];

    let (merged, messages) = app_with("", &files);
    let a = &merged.parts["a"];
    assert_eq!((merged.parts.len(), messages.as_str()), (1, ""));
    assert_eq!(a.command.clone().unwrap(), ["three"]);
    assert_eq!(variables(a), "A=1 B=2");
    assert_eq!((a.ports.len(), a.ports[0].published, a.options.user.as_deref()), (1, 81, None));
    assert_eq!(a.options.dns, ["1.1.1.1", "8.8.8.8"]);
    assert_eq!(a.options.cap_add, ["A", "B"]);
    assert_eq!(merged.contents.keys().collect::<Vec<_>>(), ["folder/a", "folder/c"]);

    assert_eq!(app(&format!("{base}---\n{over}")).0, merged, "documents are merged as files are");
    let (listed, _) =
        read("apps: { wiki: [ wiki/compose.yaml, wiki/compose.override.yaml ] }", &files).unwrap();
    assert_eq!(listed.services["wiki"].app.as_deref(), Some(&merged));
    let (_, notices) = read("apps: { wiki: wiki/compose.yaml }", &files).unwrap();
    assert!(notices[0].message.starts_with("wiki/compose.override.yaml is not read"), "{notices:?}");
}

#[test]
fn own_keys_win_over_merged_ones_and_the_first_anchor_over_the_second() {
    let (app, _) = app("x-a: &a { A: a, B: a }\nx-b: &b { B: b, C: b }\nservices:\n  a:\n    image: x\n    \
        environment:\n      A: own\n      <<: [ *a, *b ]\n");
    assert_eq!(variables(&app.parts["a"]), "A=own B=a C=b");
}

#[test]
fn paths_of_extended_and_included_files_begin_beside_them() {
    let main = "include: [ ../db/compose.yaml ]\nservices:\n  a:\n    extends: { file: lib/base.yml, service: base }\n    \
        environment: { B: own }\n    depends_on: [ db ]\n  b: { extends: a, image: y }\n";
    let base = "services:\n  first: { image: x, environment: [ A=1, B=1 ] }\n  base: { extends: first, volumes: [ \
        './conf:/conf' ] }\n";
    let files = [
        ("wiki/compose.yaml", main),
        ("wiki/lib/base.yml", base),
        ("db/compose.yaml", "services:\n  db: { image: 'pg:$TAG', volumes: [ './data:/data' ] }\n"),
        ("db/.env", "TAG=17\n"),
    ];

    let (app, messages) = app_with("", &files);
    assert_eq!(messages, "");
    let images: Vec<_> = app.parts.values().map(|part| part.image.as_deref().unwrap()).collect();
    assert_eq!(images, ["x", "y", "pg:17"]);
    assert_eq!(variables(&app.parts["b"]), "A=1 B=own");
    assert_eq!(app.contents["folder/lib/conf"].origin, Origin::Path("wiki/lib/conf".into()));
    assert_eq!(app.contents["outside/1/db/data"].origin, Origin::Path("db/data".into()));
}

#[test]
fn profiles_and_replicas_choose_the_parts() {
    let compose = "services:\n  a: { image: x, depends_on: { b: { condition: service_started, required: false }, \
        off: {} } }\n  b: { image: x, profiles: [ ocr ] }\n  c: { image: x, profiles: [ debug ], pre_start: [] }\n  \
        off: { image: x, deploy: { replicas: 0 } }\n";
    let parts = |keys: &str, env: &str| {
        let (app, _) = app_with(keys, &[("wiki/compose.yaml", compose), ("wiki/.env", env)]);
        (app.parts.keys().cloned().collect::<String>(), app.parts["a"].depends_on.len())
    };

    assert_eq!(parts("", ""), ("a".to_string(), 0));
    assert_eq!(parts("profiles: [ ocr ]", "COMPOSE_PROFILES=debug"), ("ab".to_string(), 1));
    assert_eq!(parts("", "COMPOSE_PROFILES=ocr"), ("ab".to_string(), 1));
}

#[test]
fn instances_share_names_and_folders_but_not_ports_or_unnamed_volumes() {
    let compose = "services:\n  a: { image: x, deploy: { replicas: 3 }, ports: [ '81-83:80' ], volumes: [ /own, './all:/all' ] }\n  \
        b: { image: x, scale: 2, depends_on: [ a ] }\n";
    let (app, _) = app_with("", &[("wiki/compose.yaml", compose)]);
    assert_eq!(Vec::from_iter(app.parts.keys().cloned()), ["a", "a-2", "a-3", "b", "b-2"]);
    assert_eq!(Vec::from_iter(app.parts["b-2"].depends_on.keys().cloned()), ["a", "a-2", "a-3"]);

    let first = &app.parts["a"];
    let last = &app.parts["a-3"];
    assert_eq!(first.network, last.network);
    assert_eq!(app.ports().count(), 1);
    let shared = last.mounts.iter().filter(|mount| first.mounts.contains(mount));
    assert_eq!(Vec::from_iter(shared.map(|mount| mount.path.as_str())), ["/all"]);
    assert!(app.contents.contains_key("unnamed/a-3/own"));
}
