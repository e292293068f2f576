//! A script gets no more than a terminal: what `apply` does without one, in a home of one radiator without an engine.

use crate::program::{once_it_works, start, thermidor};
use std::fs;
use std::os::unix::net::UnixListener;
use std::path::Path;

const HEAD: &str = "home: maison\nradiators:\n  salon:\n    heats: room\n    comfort: { target: 20 }\n";

fn write_home(dir: &Path, file: &str, power_w: u16, rest: &str) {
    fs::write(dir.join(file), format!("{HEAD}    power: {power_w}\n{rest}")).unwrap();
}

/// Founds a home, and runs the test while its daemon runs.
fn in_a_home(test: impl FnOnce(&Path)) {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    once_it_works(dir, &["init", "maison", "--radiator", "salon", "--listen", "127.0.0.1:0"]);
    let _daemon = start(dir);
    write_home(dir, "home.yaml", 100, "");
    once_it_works(dir, &["apply", "home.yaml", "--yes"]);
    test(dir);
}

/// Runs a command line, which must end with that exit code. Returns all that it has printed.
fn run(dir: &Path, line: &str, code: i32) -> String {
    let arguments: Vec<_> = line.split(' ').collect();
    let output = thermidor(dir, &arguments).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {printed}");
    printed
}

#[test]
fn a_change_needs_yes_and_leaves_the_familys_target_alone() {
    in_a_home(|dir| {
        run(dir, "target salon 23.5", 0);
        assert!(run(dir, "apply home.yaml", 0).contains("nothing changes"));

        write_home(dir, "home.yaml", 200, "");
        assert!(run(dir, "apply home.yaml", 1).contains("add `--yes`"));
        assert!(run(dir, "home-yaml", 0).contains("power: 100"));

        run(dir, "apply home.yaml --yes", 0);
        assert!(run(dir, "home-yaml", 0).contains("power: 200"));
        assert!(run(dir, "target salon +1", 0).contains("23.5 → 24.5"));

        let text = fs::read_to_string(dir.join("home.yaml")).unwrap();
        fs::write(dir.join("home.yaml"), text.replace("target: 20", "target: 19")).unwrap();
        run(dir, "apply home.yaml --yes", 0);
        assert!(run(dir, "target salon +1", 0).contains("19 → 20"), "an edited room follows its file");
    });
}

#[test]
fn an_outdated_file_is_refused_even_with_yes_and_its_hint_helps() {
    in_a_home(|dir| {
        write_home(dir, "other.yaml", 300, "");
        run(dir, "apply other.yaml --yes", 0);

        let refusal = run(dir, "apply home.yaml --yes", 1);
        assert!(refusal.contains("`thermidor home-yaml --update home.yaml`"), "{refusal}");
        assert!(run(dir, "home-yaml", 0).contains("power: 300"));
        assert!(fs::read_to_string(dir.join("home.yaml")).unwrap().contains("power: 100"));

        run(dir, "home-yaml --update home.yaml", 0);
        assert!(run(dir, "apply home.yaml --yes", 0).contains("nothing changes"));
        write_home(dir, "home.yaml", 100, "");
        run(dir, "apply home.yaml --yes", 0);
        assert!(run(dir, "home-yaml", 0).contains("power: 100"));
    });
}

#[test]
fn a_new_app_is_refused_without_its_password_or_while_docker_is_down() {
    in_a_home(|dir| {
        let compose = "services:\n  web: { image: example/wiki, environment: [ 'PW=${DB_PASSWORD}' ] }\n";
        fs::create_dir(dir.join("wiki")).unwrap();
        fs::write(dir.join("wiki/compose.yaml"), compose).unwrap();
        fs::write(dir.join(".env"), "DB_PASSWORD=sesame\n").unwrap();
        write_home(dir, "home.yaml", 100, "apps:\n  wiki: { compose: ./wiki, size: 64m }\n");
        let refusal = run(dir, "apply home.yaml --yes", 1);
        assert!(refusal.contains("DB_PASSWORD of wiki is not set"), "{refusal}");

        // The engine has a socket on which nothing listens any more.
        fs::rename(dir.join(".env"), dir.join("wiki/.env")).unwrap();
        let socket = dir.join("no-engine.sock");
        drop(UnixListener::bind(&socket).unwrap());
        let refusal = run(dir, "apply home.yaml --yes", 1);
        assert!(refusal.contains("Docker may have data of it"), "{refusal}");
        assert!(!run(dir, "home-yaml", 0).contains("wiki"));

        fs::remove_file(socket).unwrap();
        run(dir, "apply home.yaml --yes", 0);
    });
}

#[test]
fn a_takeout_in_an_unknown_language_and_starting_over_need_yes() {
    in_a_home(|dir| {
        let mail = "services:
  mail:
    recipe: mail
    settings: { domain: example.org, accounts: { marie: { password: 'secret:marie' } } }
    volumes: [ 'mail:/srv/mail' ]
volumes: { mail: { size: 1g } }
";
        write_home(dir, "home.yaml", 100, mail);
        run(dir, "apply home.yaml --yes", 0);

        let message = "From 1@xxx Mon Mar 01 10:00:00 +0000 2021\nX-Gmail-Labels: Arkistoitu,Verot\n\n";
        fs::write(dir.join("All.mbox"), message).unwrap();
        let refusal = run(dir, "mail import marie --from ./All.mbox", 1);
        assert!(refusal.contains("with `--label`, or with `--yes`"), "{refusal}");
        // Without an engine it gets as far as the server.
        let failure = run(dir, "mail import marie --from ./All.mbox --yes", 1);
        assert!(!failure.contains("or with `--yes`"), "{failure}");

        let refusal = run(dir, "init alpes --start-over", 1);
        assert!(refusal.contains("add `--yes` to answer \"Start over?\""), "{refusal}");
        assert!(run(dir, "home-yaml", 0).contains("recipe: mail"));
    });
}
