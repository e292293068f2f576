//! Apps: each error is in the right file, and has a way out.

use super::apps::{Files, read, service};
use proptest::prelude::*;

/// Checks that there is exactly one error, which begins with `start`.
fn assert_one_error(lines: &str, files: Files<'_>, start: &str, expected: &str) {
    let errors = read(lines, files).expect_err(expected);
    let shown = errors.to_string();
    assert!(
        errors.problems.len() == 1 && shown.starts_with(start) && shown.contains(expected),
        "{expected}: {shown}"
    );
}

#[test]
fn what_a_part_cannot_have() {
    let top = "networks: { lan: { driver: macvlan } }\nvolumes: { v: { driver: rclone } }\nsecrets: { s: { external: true } }\n";
    for (keys, line, expected) in [
        ("imgae: y", 2, "did you mean `image`?"),
        ("volumes: [ '/var/run/docker.sock:/s' ]", 2, "docker_socket: root-on-every-radiator"),
        (r"volumes: [ 'C:\data:/d' ]", 2, "is a path of Windows"),
        ("volumes: [ 'data:/d' ]", 2, "`volumes:` has no `data`"),
        ("volumes: [ './a:b' ]", 2, "is absolute"),
        ("ports: [ '80-81:80-82' ]", 2, "differ in length"),
        ("ports: [ '80:80/sctp' ]", 2, "only TCP and UDP"),
        ("ports: [ '10000-20000:10000-20000/udp' ]", 2, "at most 1024"),
        ("ports: [ '7470:80' ]", 2, "Thermidor itself needs"),
        ("deploy: { replicas: 17 }", 2, "the limit is 16"),
        ("scale: 2, container_name: one", 2, "can't share a `container_name`"),
        ("depends_on: [ db ]", 2, "no service `db` runs"),
        ("depends_on: [ a ]", 2, "in a circle"),
        ("extends: a", 2, "in a circle"),
        ("network_mode: 'container:vpn'", 2, "one app"),
        ("build: { dockerfile_inline: FROM x }", 2, "save its text"),
        ("environment: [ 'H=$2a$10$abc' ]", 2, "write each $ of it as $$"),
        ("user: '${WHO:?}'", 2, "${WHO} must be set"),
        ("user: a, user: b", 2, "given twice"),
        ("mem_limit: lots", 2, "must be a size"),
        ("networks: [ lan ]", 3, "`network_mode: host`"),
        ("volumes: [ 'v:/v' ]", 4, "driver `rclone` is refused"),
        ("secrets: [ s ]", 5, "only Swarm"),
    ] {
        let compose = service(keys) + top;
        assert_one_error(
            "apps: { wiki: wiki }",
            &[("wiki/compose.yaml", &compose)],
            &format!("wiki/compose.yaml:{line}:"),
            expected,
        );
    }
}

#[test]
fn a_sealed_secret_is_only_a_whole_variable() {
    let lines = "apps: { wiki: { compose: wiki, environment: { DB: 'secret:db' } } }";
    for keys in
        ["environment: [ 'URL=pg://a:$DB@db' ]", "command: $DB", "labels: [ DB=$DB ]", "env_file: a.env"]
    {
        let compose = service(keys);
        let files = [("wiki/compose.yaml", compose.as_str()), ("wiki/a.env", "URL=a$DB")];
        assert_one_error(lines, &files, "wiki/compose.yaml:2:", "`secret:db` can't be used here");
    }

    let forged = service(r#"environment: { P: "\0mail/marie\0" }"#);
    assert_one_error(lines, &[("wiki/compose.yaml", &forged)], "wiki/compose.yaml:2:", "NUL");
}

#[test]
fn the_entry_in_home_yaml() {
    let compose = service("ports: [ '80:80' ]");
    let files = [("wiki/compose.yaml", compose.as_str())];
    for (keys, expected) in [
        ("profiles: [ ocr ]", "has no profile `ocr`"),
        ("host: [ /mnt ]", "no part mounts /mnt"),
        ("host: [ { path: /mnt, shared: true } ]", "no part mounts /mnt"),
        ("host: [ { shared: true } ]", "needs `path:`"),
        ("hold_replies: never", "must be true or false"),
        ("sync_writes: always", "must be true or false"),
        ("sync_writes: true, replication: none", "write `replicas: 1`"),
        ("ports: { 81: 82 }", "has no port 81"),
        ("ports: { 80: off }", "443: none"),
        ("docker_socket: true", "must be `root-on-every-radiator`"),
        ("docker_socket: {}", "needs `root_on:`"),
        ("docker_socket: { root_on: cave }", "cave"),
        ("auto_update: true, replication: none", "write `replicas: 1`"),
        ("env_file: my.env", "my.env can't be read"),
        ("place: { only: [ cave ] }", "`apps.wiki.place`"),
        ("replicas: 2", "1 radiator is declared"),
        ("sise: 1g", "did you mean `size`?"),
    ] {
        assert_one_error(
            &format!("apps: {{ wiki: {{ compose: wiki, {keys} }} }}"),
            &files,
            "home.yaml:4:",
            expected,
        );
    }

    assert_one_error(
        "apps: { wiki: wikki }",
        &files,
        "home.yaml:4:15:",
        "neither a Compose file nor a folder",
    );
    assert_one_error(
        "apps: { wiki: wiki }\nservices: { wiki: { image: x } }",
        &files,
        "home.yaml:4:9:",
        "and of a service",
    );
    assert_one_error("apps: { wiki: wiki }\nvolumes: { wiki: }", &files, "home.yaml:4:9:", "and of a volume");
}

#[test]
fn two_apps_do_not_share_a_port_of_one_protocol() {
    let tcp = service("ports: [ '53-54:53-54' ]");
    let udp = service("ports: [ '53-54:53-54/udp' ]");
    let files = [("t.yml", tcp.as_str()), ("t2.yml", tcp.as_str()), ("u.yml", udp.as_str())];
    assert!(read("apps: { a: t.yml, b: u.yml }", &files).is_ok());
    assert_one_error("apps: { a: t.yml, b: t2.yml }", &files, "t2.yml:2:", "a publishes 53 here: t.yml:2:");
    assert_one_error(
        "apps: { a: u.yml, b: u.yml }",
        &files,
        "home.yaml:4:",
        "UDP port 53 is published by a and by b",
    );
    assert!(read("apps: { a: t.yml, b: { compose: t2.yml, ports: { 53-54: 5300 } } }", &files).is_ok());
}

#[test]
fn an_error_is_shown_with_the_text_of_its_file() {
    let main = service("extends: { file: base.yml, service: b }");
    let base = "# é\nservices:\n  b:\n    restart: sometimes\n";
    let errors = read("apps: { w: w/c.yml }", &[("w/c.yml", &main), ("w/base.yml", base)]).unwrap_err();
    let shown = errors.render(false);
    assert!(shown.contains("[w/base.yml:4:14]") && shown.contains("restart: sometimes"), "{shown}");

    let env = "A=hunter2\nB='hunter3\n";
    let shown = read("apps: { w: w/c.yml }", &[("w/c.yml", &service("")), ("w/.env", env)])
        .unwrap_err()
        .render(false);
    assert!(shown.contains("[w/.env:2:1]") && !shown.contains("hunter"), "{shown}");

    assert_one_error(
        "apps: { w: c.yml }",
        &[("c.yml", "```yaml\nservices:\n```\n")],
        "c.yml:1:1:",
        "``` lines",
    );
    assert_one_error("apps: { w: c.yml }", &[("c.yml", "services:\n  a: {}\n\tb: {}\n")], "c.yml:3:", "tabs");
    assert_one_error(
        "apps: { w: c.yml }",
        &[("c.yml", "include: [ c.yml, c.yml ]\n")],
        "c.yml:1:",
        "in a circle",
    );
}

#[test]
fn an_alias_bomb_is_cut_short() {
    let mut text = "x-0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_string();
    for i in 1..12 {
        text.push_str(&format!("x-{i}: &a{i} [{}]\n", vec![format!("*a{}", i - 1); 10].join(", ")));
    }
    assert_one_error("apps: { w: c.yml }", &[("c.yml", &text)], "c.yml:", "too large");
}

const SEED: &str = "x-a: &a { image: é }\nservices:\n  a:\n    <<: *a\n    ports: [ '1-3:4-6/udp', { target: 1 } ]\n    \
    volumes: [ 'C:/a:/b', ../x:/y:ro, v:/v ]\n    environment: !override [ 'A=${B:-$C}' ]\n    command: a 'b'\n  \
    b: { extends: a, depends_on: [ a ], mem_limit: 1g }\nvolumes: { v: }\n";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn no_compose_file_makes_the_reader_panic(
        edits in prop::collection::vec((any::<prop::sample::Index>(), 0usize..6, "[-a-z0-9:{}\\[\\]\"'$&*!|>#,\n é/~.]{0,6}"), 1..4)
    ) {
        let mut chars: Vec<char> = SEED.chars().collect();
        for (at, removed, added) in edits {
            let at = at.index(chars.len() + 1);
            let end = (at + removed).min(chars.len());
            chars.splice(at..end, added.chars());
        }
        let text: String = chars.into_iter().collect();

        if let Err(errors) = read("apps: { w: c.yml }", &[("c.yml", &text)]) {
            let first_line = errors.problems[0].message.lines().next().unwrap_or_default();
            prop_assert!(errors.render(false).contains(first_line));
        }
    }
}

#[test]
fn a_variable_that_is_not_set_mounts_nothing_of_the_system() {
    let lines = "apps: { w: w }";
    let volume = "volumes: { v: { driver_opts: { o: bind, device: '${MEDIA}/' } } }\n";
    for (mount, path) in [
        ("'${MEDIA}/:/media'", "/"),
        ("'${A:-$MEDIA}/etc:/media:ro'", "/etc"),
        ("{ type: bind, source: '$MEDIA/usr/x', target: /media, read_only: true }", "/usr/x"),
        ("'v:/media'", "/"),
    ] {
        let compose = service(&format!("volumes: [ {mount} ]")) + volume;
        let expected = format!("${{MEDIA}} is not set, so this would mount {path} of the radiator");
        assert_one_error(lines, &[("w/compose.yaml", &compose)], "w/compose.yaml:2:", &expected);
        assert!(read(lines, &[("w/compose.yaml", &compose), ("w/.env", "MEDIA=\n")]).is_ok(), "{mount}");
    }

    let meant = service("volumes: [ '${A:-}/proc:/p', '/sys:/s$A', '${A}/films:/f' ]");
    assert!(read(lines, &[("w/compose.yaml", &meant)]).is_ok());
}

#[test]
fn the_example_of_a_missing_env_file_is_named() {
    let lines = "apps: { w: w }";
    let expected = "there is no .env, but w/.env.example";
    for keys in ["user: '${A:?}'", "volumes: [ '$A/:/a' ]", "volumes: [ '$A:/a' ]"] {
        assert_one_error(
            lines,
            &[("w/compose.yaml", &service(keys)), ("w/.env.example", "")],
            "w/compose.yaml:2:",
            expected,
        );
    }

    let is_mentioned = |keys: &str, other: &str| {
        let compose = service(keys);
        let files = [("w/compose.yaml", compose.as_str()), ("w/.env.example", ""), (other, "")];
        read(lines, &files).unwrap().1.iter().any(|notice| notice.message.contains(expected))
    };
    assert!(is_mentioned("user: $A", "w/README"));
    assert!(!is_mentioned("user: $A", "w/.env") && !is_mentioned("user: a", "w/README"));
}

#[test]
fn a_mistaken_entry_is_shown_the_right_form() {
    let compose = service("");
    let files = [("w/compose.yaml", compose.as_str())];
    assert_one_error(
        "apps: { w: ./w/docker-compose.yml }",
        &files,
        "home.yaml:4:",
        "did you mean `w/compose.yaml`?",
    );
    assert_one_error(
        "apps: { w: { compose: w, ports: [ '8082:80' ] } }",
        &files,
        "home.yaml:4:",
        "{ 8080: 8082 }",
    );
}

#[test]
fn variables_stop_expanding_at_their_limit() {
    let big = format!("BIG={}\n", "x".repeat(1_000_000));
    let in_one_value = format!("services: {{ a: {{ image: x, user: '{}' }} }}", "${BIG}".repeat(20_000));
    let in_many_values = format!("services: {{ a: {{ image: x, command: [{}] }} }}", "$BIG, ".repeat(20_000));
    let in_many_lines: String = (0..20_000).map(|n| format!("A{n}=$BIG\n")).collect();
    let plain = "services: { a: { image: x } }".to_owned();

    for (compose, env) in
        [(in_one_value, big.clone()), (in_many_values, big.clone()), (plain, big + &in_many_lines)]
    {
        let files = [("wiki/compose.yaml", compose.as_str()), ("wiki/.env", env.as_str())];
        let errors = super::apps::read("apps: { wiki: ./wiki }", &files).unwrap_err();
        let is_limit =
            |message: &str| message.contains("the variables expand to more than the limit of 16 MiB");
        assert_eq!(errors.problems.iter().filter(|problem| is_limit(&problem.message)).count(), 1);
    }
}
