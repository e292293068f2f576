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
        let output =
            thermidor(dir.path(), &[&["check"], arguments].concat()).env_remove("VERSION").output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        String::from_utf8(if code == 0 { output.stdout } else { output.stderr }).unwrap()
    };

    // The project is refused until its variable is set.
    fs::create_dir(dir.path().join("films")).unwrap();
    write("films/compose.yaml", COMPOSE);
    assert!(check(&["films"], 1).contains("films/compose.yaml:3:"));

    write("films/.env", "VERSION=1\n");
    let printed = check(&["films"], 0);
    for expected in [
        "this log driver",
        "`size:` changes that",
        "# host: [ ",
        "apps:\n  films:\n    compose: ",
        "/mnt/films: outside the project",
        "./config: the app writes to a copy",
        "`web: { name: films.lan, part: player, port: 8096 }`",
    ] {
        assert!(printed.contains(expected), "{expected}: {printed}");
    }
    assert_eq!(check(&["films/compose.yaml"], 0).replace("./films/compose.yaml", "./films"), printed);
    assert!(
        check(&["films", "--with", "host: /mnt/films"], 0)
            .contains("/mnt/films: the app runs only on radiators")
    );

    // Without an argument, the command checks home.yaml.
    write("home.yaml", "home: a\nradiators: { a: { heats: room, power: 9 } }\napps: { films: ./films }\n");
    assert!(check(&[], 0).contains("/mnt/films: outside the project"));

    // A shared folder and a shared network are named too.
    write(
        "proxy.yaml",
        "services: { a: { image: a } }\nnetworks: { default: { name: films_default, external: true } }\n",
    );
    write(
        "home.yaml",
        "home: a\nradiators: { a: { heats: room, power: 9 } }\n\
         apps: { films: ./films, proxy: ./proxy.yaml, media: { folder: /mnt/films } }\n",
    );
    let printed = check(&[], 0);
    for expected in ["the shared folder media: ", "the network films_default: "] {
        assert!(printed.contains(expected), "{expected}: {printed}");
    }
    assert!(!printed.contains("/mnt/films: "), "{printed}");
    assert_eq!(fs::read_dir(dir.path().join("films")).unwrap().count(), 2, "it writes nothing");
}

#[test]
fn all_lines_that_a_project_needs_are_named_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let compose = "services: { a: { image: a, use_api_socket: true, ports: [ '192.168.0.9:80:80' ] } }";
    fs::write(dir.path().join("compose.yaml"), compose).unwrap();

    let output = thermidor(dir.path(), &["check"]).output().unwrap();
    let lines = "one machine's containers\n    ports: { 80: 80 }  # opens them";
    assert!(
        String::from_utf8_lossy(&output.stdout)
            .contains("docker_socket: root-on-every-radiator  # or { root_on: "),
        "{output:?}"
    );
    assert!(
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stdout).contains(lines),
        "{output:?}"
    );
}

#[test]
fn auto_update_is_proposed_in_place_of_watchtower() {
    let dir = tempfile::tempdir().unwrap();
    let compose = "services: { a: { image: a }, b: { image: containrrr/watchtower, use_api_socket: true } }";
    fs::write(dir.path().join("compose.yaml"), compose).unwrap();

    let output = thermidor(dir.path(), &["check"]).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("    auto_update: true") && printed.contains("b is left out"), "{output:?}");
    assert!(!printed.contains("docker_socket"), "{printed}");
}

#[test]
fn an_error_is_printed_once() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("compose.yaml"), "services: { a: { image: a, profiles: [ b ] } }").unwrap();
    let output = thermidor(dir.path(), &["check"]).output().unwrap();
    let times = String::from_utf8_lossy(&output.stderr).matches("runs without a profile").count();
    assert_eq!((output.status.code(), times), (Some(1), 1), "{output:?}");
}

#[test]
fn proposed_lines_are_accepted_and_not_proposed_again() {
    let dir = tempfile::tempdir().unwrap();
    let check = |compose: &str, line: &str| {
        fs::write(dir.path().join("compose.yaml"), compose).unwrap();
        let output = thermidor(dir.path(), &["check", "--with", line]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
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
    let output = thermidor(dir.path(), &["check"]).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && printed.contains("b.pem") && printed.contains("c.pem"), "{output:?}");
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
        let output = thermidor(dir.path(), &["check", name]).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        // A file with a zero byte is no text, and none of its lines is shown.
        assert!(!output.status.success() && (printed.contains("?[2J") || name == "zero.yaml"), "{printed:?}");
        assert!(!printed.contains(|letter: char| letter.is_control() && letter != '\n'), "{printed:?}");
    }
}
