//! `thermidor check` of a Compose project, on a machine without a home.

use crate::program::thermidor;
use std::fs;

const COMPOSE: &str = "\
services:
  player:
    image: player:${VERSION:?}
    restart: always
    logging: { driver: syslog }
    volumes: [ ./config:/config, '/mnt/films:/films:ro' ]
    labels: [ 'traefik.http.routers.a.rule=Host(`films.lan`)', traefik.http.services.a.loadbalancer.server.port=8096 ]
";

#[test]
fn a_folder_a_compose_file_and_a_home_yaml_say_what_will_differ() {
    let dir = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| fs::write(dir.path().join(path), text).unwrap();
    let check = |arguments: &[&str], code: i32| {
        let done =
            thermidor(dir.path(), &[&["check"], arguments].concat()).env_remove("VERSION").output().unwrap();
        assert_eq!(done.status.code(), Some(code), "{done:?}");
        String::from_utf8(if code == 0 { done.stdout } else { done.stderr }).unwrap()
    };
    fs::create_dir(dir.path().join("films")).unwrap();
    write("films/compose.yaml", COMPOSE);
    assert!(check(&["films"], 1).contains("films/compose.yaml:3:"));
    write("films/.env", "VERSION=1\n");
    let said = check(&["films"], 0);
    for words in [
        "this log driver",
        "`size:` changes that",
        "# host: [ ",
        "apps:\n  films:\n    compose: ",
        "/mnt/films: outside the project",
        "./config: the app writes to a copy",
        "`web: { name: films.lan, part: player, port: 8096 }`",
    ] {
        assert!(said.contains(words), "{words}: {said}");
    }
    assert_eq!(check(&["films/compose.yaml"], 0).replace("./films/compose.yaml", "./films"), said);
    assert!(
        check(&["films", "--with", "host: /mnt/films"], 0)
            .contains("/mnt/films: the app runs only on radiators")
    );
    write("home.yaml", "home: a\nradiators: { a: { heats: room, power: 9 } }\napps: { films: ./films }\n");
    assert!(check(&[], 0).contains("/mnt/films: outside the project"));
    write(
        "proxy.yaml",
        "services: { a: { image: a } }\nnetworks: { default: { name: films_default, external: true } }\n",
    );
    write(
        "home.yaml",
        "home: a\nradiators: { a: { heats: room, power: 9 } }\n\
         apps: { films: ./films, proxy: ./proxy.yaml, media: { folder: /mnt/films } }\n",
    );
    let said = check(&[], 0);
    for words in ["the shared folder media: ", "the network films_default: "] {
        assert!(said.contains(words), "{words}: {said}");
    }
    assert!(!said.contains("/mnt/films: "), "{said}");
    assert_eq!(fs::read_dir(dir.path().join("films")).unwrap().count(), 2, "it writes nothing");
}

#[test]
fn all_lines_that_a_project_needs_are_named_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let compose = "services: { a: { image: a, use_api_socket: true, ports: [ '192.168.0.9:80:80' ] } }";
    fs::write(dir.path().join("compose.yaml"), compose).unwrap();
    let done = thermidor(dir.path(), &["check"]).output().unwrap();
    let lines = "one machine's containers\n    ports: { 80: 80 }  # opens them";
    assert!(
        String::from_utf8_lossy(&done.stdout)
            .contains("docker_socket: root-on-every-radiator  # or { root_on: "),
        "{done:?}"
    );
    assert!(
        done.status.code() == Some(1) && String::from_utf8_lossy(&done.stdout).contains(lines),
        "{done:?}"
    );
}

#[test]
fn auto_update_is_proposed_in_place_of_watchtower() {
    let dir = tempfile::tempdir().unwrap();
    let compose = "services: { a: { image: a }, b: { image: containrrr/watchtower, use_api_socket: true } }";
    fs::write(dir.path().join("compose.yaml"), compose).unwrap();
    let done = thermidor(dir.path(), &["check"]).output().unwrap();
    let said = String::from_utf8_lossy(&done.stdout);
    assert!(said.contains("    auto_update: true") && said.contains("b is left out"), "{done:?}");
    assert!(!said.contains("docker_socket"), "{said}");
}

#[test]
fn an_error_is_printed_once() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("compose.yaml"), "services: { a: { image: a, profiles: [ b ] } }").unwrap();
    let done = thermidor(dir.path(), &["check"]).output().unwrap();
    let times = String::from_utf8_lossy(&done.stderr).matches("runs without a profile").count();
    assert_eq!((done.status.code(), times), (Some(1), 1), "{done:?}");
}

#[test]
fn proposed_lines_are_accepted_and_not_proposed_again() {
    let dir = tempfile::tempdir().unwrap();
    let check = |compose: &str, line: &str| {
        fs::write(dir.path().join("compose.yaml"), compose).unwrap();
        let done = thermidor(dir.path(), &["check", "--with", line]).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stdout).unwrap()
    };
    let fixed = "services: { a: { image: a, networks: { n: { ipv4_address: 172.28.0.2 } } } }\n\
                 networks: { n: { ipam: { config: [ { subnet: 172.28.0.0/24 } ] } } }";
    assert!(check(fixed, "size: 1g").contains("# place: { only: RADIATOR }"));
    assert!(!check(fixed, "place: { only: salon }").contains("RADIATOR"));
    let tool = "services: { a: { image: a, use_api_socket: true } }";
    assert!(!check(tool, "docker_socket: { root_on: salon }").contains("RADIATOR"));
    let with_job =
        "services:\n  a: &a { image: a, labels: [ traefik.enable=true ] }\n  b: { <<: *a, restart: 'no' }";
    assert!(check(with_job, "size: 1g").contains("part: a,"));
}

#[test]
fn all_missing_secret_files_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let compose = "services: { a: { image: a, secrets: [ b, c ] } }\nsecrets: { b: { file: b.pem }, c: { file: c.pem } }";
    fs::write(dir.path().join("compose.yaml"), compose).unwrap();
    let done = thermidor(dir.path(), &["check"]).output().unwrap();
    let said = String::from_utf8_lossy(&done.stderr);
    assert!(!done.status.success() && said.contains("b.pem") && said.contains("c.pem"), "{done:?}");
}

#[test]
fn no_control_character_of_a_file_or_of_its_name_is_printed() {
    let dir = tempfile::tempdir().unwrap();
    let files = [
        ("raw.yaml", "home: mai\x1b[2Json\u{9b}\rx\n"),
        ("zero.yaml", "home: mai\x1b[2Json\0\n"),
        ("escaped.yaml", "home: \"mai\\e[2Json\"\n\"key\\a\": 1\n"),
        ("name\x1b[2J.yaml", "home: 7 7\n"),
    ];
    for (name, text) in files {
        fs::write(dir.path().join(name), text).unwrap();
    }

    for name in files.map(|(name, _)| name).into_iter().chain(["missing\x1b[2J.yaml"]) {
        let done = thermidor(dir.path(), &["check", name]).output().unwrap();
        let said = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
        // A file with a zero byte is no text, and none of its lines is shown.
        assert!(!done.status.success() && (said.contains("?[2J") || name == "zero.yaml"), "{said:?}");
        assert!(!said.contains(|letter: char| letter.is_control() && letter != '\n'), "{said:?}");
    }
}
