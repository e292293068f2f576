//! Invalid files: each error has its line and column, and says what is wrong and how to fix it.

use proptest::prelude::*;
use std::collections::BTreeMap;
use thermidor_yaml::{SpecErrors, no_files, parse};

pub(super) fn errors(text: &str) -> SpecErrors {
    match parse(text, "home.yaml", &BTreeMap::new(), &no_files) {
        Err(errors) => errors,
        Ok((spec, _)) => panic!("taken: {spec:?}\nfrom:\n{text}"),
    }
}

/// Checks that `text` has exactly one error, which is at `place` and contains all `parts`.
fn assert_one_error(text: &str, place: &str, parts: &[&str]) {
    let errors = errors(text);
    let shown = errors.to_string();
    assert_eq!(errors.problems.len(), 1, "{shown}\nfrom:\n{text}");
    assert!(shown.starts_with(&format!("home.yaml:{place}: ")), "expected {place}: {shown}\nfrom:\n{text}");
    for part in parts {
        assert!(shown.contains(part), "expected {part:?}: {shown}");
    }

    let line = text.lines().nth(errors.problems[0].place.line - 1).unwrap_or("").trim();
    assert!(errors.render(false).contains(line), "the offending line is not shown: {}", errors.render(false));
}

const ROOMS: &str =
    "radiators:\n  salon: { heats: room, power: 250 }\n  bureau: { heats: room, power: 120 }\n";

/// A file in which `lines` begin at line 1.
fn home(lines: &str) -> String {
    format!("{lines}home: maison\n{}", if lines.contains("radiators:") { "" } else { ROOMS })
}

/// A service `web` in which `lines` begin at line 4.
fn web(lines: &str) -> String {
    home(&format!("services:\n  web:\n    image: x\n{lines}volumes: {{ data: }}\n"))
}

#[test]
fn backups_need_a_friend_and_a_time() {
    let backup = |fields: &str| web(&format!("    backup: {fields}\n"));
    assert_one_error(&backup("off"), "4:13", &["must be a mapping or `none`"]);
    assert_one_error(&backup("{ to: [alice], keep: 30 }"), "4:34", &["from `1d` to `100y`"]);
    assert_one_error(&backup("{ to: [alice], exclude: ['*'] }"), "4:38", &["names no file or folder"]);
    assert_one_error(
        &backup("{ to: [alice], exclude: /cache }"),
        "4:37",
        &["is in nothing that this entry mounts"],
    );
    assert_one_error(&backup("{ every: 1h, to: [] }"), "4:30", &["names no friend", "thermidor friend ls"]);
    assert_one_error(&backup("{ every: 1h, to: [alice, alice] }"), "4:38", &["names alice twice"]);
    assert_one_error(&backup("{ every: 1h }"), "4:5", &["`services.web.backup` needs `to:`"]);
    assert_one_error(
        &backup("{ every: 1h, spread: [a, b] }"),
        "4:34",
        &["needs 4 to 16 friends, not 2", "write `to:` instead"],
    );
    assert_one_error(&backup("{ every: 1h, spread: [a, b, c, a] }"), "4:44", &["names a twice"]);
    assert_one_error(&backup("{ every: 1s, to: [alice] }"), "4:22", &["services.web.backup.every"]);
    assert_one_error(
        &backup("{ every: 1h, to: [alice], windows: [\"at night\"] }"),
        "4:49",
        &["not a time span"],
    );
    assert_one_error(
        &backup("{ every: 1h, to: [alice], drill: often }"),
        "4:46",
        &["services.web.backup.drill"],
    );
    assert_one_error(
        &backup("{ every: 1h, to: [alice], retry: 3h }"),
        "4:46",
        &["services.web.backup.retry", "from 1s to 2h"],
    );
    assert_one_error(
        &backup("{ every: 1h, to: [alice], while: pause }"),
        "4:46",
        &["did you mean `paused`?"],
    );

    let reserved = home("services:\n  home-itself:\n    image: x\n");
    assert_one_error(&reserved, "2:3", &["reserved for the backups of the home itself"]);
}

#[test]
fn the_file_itself() {
    assert_one_error("radiators: {}\n", "1:1", &["the file needs `home:`", "write `home: maison`"]);
    assert_one_error(
        "services:\n  a: { image: '${A:?}', dns: x }\n",
        "1:1",
        &["looks like a Compose file", "apps: { NAME:"],
    );
    assert_one_error("- a\n", "1:1", &["the file is a list, not a mapping"]);
    assert_one_error("home: [\n", "1:7", &["this is not valid YAML: unclosed bracket"]);
    assert_one_error("home: maison\n  x: y\n", "2:4", &["this is not valid YAML"]);
    assert_one_error("home: Maison!\n", "1:7", &["is not a valid home name", "`maison-` would do"]);
    assert_one_error(&home("homme: x\n"), "1:1", &["unknown key `homme`", "did you mean `home`?"]);
    assert_one_error(&home("colour: red\n"), "1:1", &["unknown key `colour`", "known here: home, address"]);
    assert_one_error(&home("services:\n- web\n"), "1:1", &["`services` must be a mapping, not a list"]);
    assert_one_error(&home("networks: { a: {} }\n"), "1:1", &["`networks` is refused", "published port"]);
    assert_one_error(
        &home("secrets: { a: { file: x } }\n"),
        "1:1",
        &["`secrets` is refused", "thermidor secret set NAME"],
    );
    assert_one_error("home: maison\nhome: autre\n", "2:1", &["`home` is given twice", "keep one"]);
}

#[test]
fn a_syntax_error_is_shown_where_it_is() {
    let text = "home: maison\n# é\nradiators:\n  salon: { heats: room, power: 250 }\n  bureau: {{ heats: room\nvolumes: {}\n";
    for (text, place) in [
        (text.replace("{{", "{"), "[home.yaml:6:"),
        (text.replace("  bureau: {{", "\tbureau: {"), "[home.yaml:5:"),
        (text.replace("bureau: {{ heats: room", "bureau: \"x"), "[home.yaml:5:"),
        (text.replace("bureau: {{ heats: room", "bureau: x: y"), "[home.yaml:5:"),
    ] {
        let errors = errors(&text);
        let at = format!("[home.yaml:{}:{}]", errors.problems[0].place.line, errors.problems[0].place.column);
        let shown = errors.render(false);
        assert!(at.starts_with(place) && shown.contains(&at), "expected {place}, {at}: {shown}");
    }
}

#[test]
fn text_from_a_web_page_is_taken_or_explained() {
    assert_one_error("```yaml\nhome: maison\n```\n", "1:1", &["leave out the ``` lines"]);
    let tab = errors("home: maison\nradiators:\n  salon: {}\n\tbureau: {}\n").to_string();
    assert!(tab.starts_with("home.yaml:4:") && tab.contains("not with tabs"), "{tab}");

    let pasted = format!("home: maison\n{ROOMS}---\nservices:\n  web: {{ image: x }}\n");
    assert!(with_files(&pasted, "").unwrap().services.contains_key("web"));
    assert_one_error(&pasted.replace("image: x", "image: x, heat: warm"), "7:26", &["steady or elastic"]);
}

#[test]
fn addresses() {
    assert_one_error(&home("address: 192.168.1.50\n"), "1:10", &["write `192.168.1.50/24`"]);
    assert_one_error(&home("address: maison.lan/24\n"), "1:10", &["not `maison.lan/24`", "DHCP"]);
    assert_one_error(&home("address: 192.168.1.50/33\n"), "1:10", &["192.168.1.50/33"]);
    assert_one_error(&home("address: 192.168.1.255/24\n"), "1:10", &["can't be a machine's address"]);
    assert_one_error(&home("address: 127.0.0.1/8\n"), "1:10", &["can't be a machine's address"]);
}

#[test]
fn radiators() {
    let salon = |fields: &str| home(&format!("radiators:\n  salon: {{ {fields} }}\n"));
    assert_one_error(&salon("power: 250, tank: 9"), "2:24", &["has a tank, but no `heats:`", "heats: water"]);
    assert_one_error(
        &salon("heats: rom, power: 250"),
        "2:19",
        &["room or water, not `rom`", "did you mean `room`?"],
    );
    assert_one_error(&salon("heats: water, power: 250"), "2:19", &["has no `tank:`", "tank: 200"]);
    assert_one_error(&salon("heats: room, power: 250, tank: 9"), "2:37", &["has no tank"]);
    assert_one_error(
        &salon("heats: room, power: 250W"),
        "2:32",
        &["in watts, not `250W`", "write `power: 250`"],
    );
    assert_one_error(
        &salon("heats: room, power: -5"),
        "2:32",
        &["is -5 in watts: it must be from 1 to 20000"],
    );
    assert_one_error(
        &salon("heats: room, power: 250, comfort: { target: 68 }"),
        "2:56",
        &["5 to 30", "68 °F is 20.0"],
    );
    assert_one_error(
        &salon("heats: room, power: 250, comfort: { target: 20C }"),
        "2:56",
        &["not `20C`", "write `target: 20`"],
    );
    assert_one_error(
        &salon("heats: room, power: 250, comfort: { target: 20, schedule: { \"22-6\": 17 } }"),
        "2:72",
        &["`22-6` is not a time span", "22:00-06:00"],
    );
    assert_one_error(
        &salon(
            "heats: room, power: 250, comfort: { target: 20, schedule: { \"22:00-06:00\": 17, \"05:00-07:00\": 21 } }",
        ),
        "2:91",
        &["05:00-07:00 overlaps 22:00-06:00"],
    );
    assert_one_error(
        &salon("heats: room, power: 250, sensor: { mqtt: x }"),
        "2:47",
        &["has no broker", "mqtt: broker.lan"],
    );
    assert_one_error(
        &salon("heats: room, power: 250, sensor: { file: /a, http: \"http://b\" }"),
        "2:57",
        &["two sources"],
    );
    assert_one_error(
        &salon("heats: room, power: 250, sensor: { file: a }"),
        "2:53",
        &["an absolute path", "write `/a`"],
    );
    assert_one_error(
        &salon("heats: room, power: 250, sensor: { http: salon.lan }"),
        "2:53",
        &["http or https address"],
    );
    assert_one_error(
        &home("radiators:\n  Salon: { heats: room, power: 250 }\n"),
        "2:3",
        &["not a valid radiator name", "`salon` would do"],
    );
    assert_one_error(
        &home("radiators:\n  salon: { heats: room, power: 250 }\n  salon: { heats: room, power: 120 }\n"),
        "3:3",
        &["`radiators.salon` is given twice", "merge them"],
    );
}

#[test]
fn services() {
    assert_one_error(
        &home("services:\n  web: { ports: [\"80:80\"] }\n"),
        "2:3",
        &["`services.web` has nothing to run", "recipe:"],
    );
    assert_one_error(
        &home("services:\n  my_web: { image: x }\n"),
        "2:3",
        &["not a valid service name", "`my-web` would do"],
    );
    assert_one_error(
        &web("    imagee: y\n"),
        "4:5",
        &["unknown key `imagee` in `services.web`", "did you mean `image`?"],
    );
    assert_one_error(
        &web("    privileged: true\n"),
        "4:5",
        &["`services.web.privileged` is refused", "unprivileged"],
    );
    assert_one_error(&web("    network_mode: host\n"), "4:5", &["refused", "ports:"]);
    assert_one_error(
        &web("    depends_on: [db]\n"),
        "4:5",
        &["`services.web.depends_on` is refused", "retry"],
    );
    assert_one_error(&web("    deploy: { resources: { limits: { memory: 1g } } }\n"), "4:5", &["mem_limit:"]);
    assert_one_error(&web("    stop_grace_period: 10\n"), "4:24", &["must be a duration, not `10`", "`10s`"]);
    assert_one_error(&web("    mem_limit: 1gigabyte\n"), "4:16", &["must be a size", "`512m`"]);
    assert_one_error(&web("    mem_limit: 512\n"), "4:16", &["512 bytes", "write `512g`"]);
    assert_one_error(&web("    restart: sometimes\n"), "4:14", &["`sometimes`", "unless-stopped"]);
    assert_one_error(&web("    heat: elastc\n"), "4:11", &["did you mean `elastic`?"]);
    assert_one_error(&web("    command: run 'it\n"), "4:14", &["a quote is not closed"]);
    assert_one_error(&web("    environment: [\"A=1\", \"A=2\"]\n"), "4:26", &["sets `A` twice"]);
    assert_one_error(
        &web("    environment: { A: secret:Über }\n"),
        "4:23",
        &["not a valid secret name", "secret:mail/marie"],
    );
    assert_one_error(&web("    environment: { A: \"${B:?say B}\" }\n"), "4:23", &["${B} must be set: say B"]);
    assert_one_error(&web("    environment: { A: \"5 $\" }\n"), "4:23", &["not a variable", "$$"]);
    assert_one_error(&web("    env_file: gone.env\n"), "4:15", &["gone.env can't be read: it is not there"]);
    assert_one_error(&web("    healthcheck: { test: [curl] }\n"), "4:26", &["CMD, CMD-SHELL or NONE"]);
    assert_one_error(
        &web("    place: { only: [salon], never: [salon] }\n"),
        "4:37",
        &["under `only` and `never`"],
    );
    assert_one_error(
        &web("    place: { never: [saln] }\n"),
        "4:22",
        &["no radiator `saln`", "did you mean `salon`?"],
    );
    assert_one_error(&web("    place: { never: [salon, bureau] }\n"), "4:22", &["leaves no radiator"]);
    assert_one_error(&web("    settings: { domain: a.b }\n"), "4:5", &["needs a `recipe:`", "environment:"]);
    assert_one_error("home: maison\nservices: { web: { image: x } }\n", "2:13", &["no radiator to run them"]);
}

#[test]
fn ports_and_volumes() {
    assert_one_error(&web("    ports: [\"8080\"]\n"), "4:13", &["no published port", "`\"8080:8080\"`"]);
    assert_one_error(&web("    ports: [\"53:53/udp\"]\n"), "4:13", &["udp is refused", "only TCP"]);
    assert_one_error(&web("    ports: [\"8000-8010:8000-8010\"]\n"), "4:13", &["is a range", "its own line"]);
    assert_one_error(
        &web("    ports: [\"127.0.0.1:80:80\"]\n"),
        "4:13",
        &["binds to 127.0.0.1", "leave this one out"],
    );
    assert_one_error(&web("    ports: [\"99999:80\"]\n"), "4:13", &["`99999` is not from 1 to 65535"]);
    assert_one_error(
        &web("    ports: [\"80:80\", \"80:81\"]\n"),
        "4:22",
        &["port 80 is published twice by web"],
    );
    assert_one_error(&web("    volumes: [\"./data:/data\"]\n"), "4:15", &["bind mount", "under `apps:`"]);
    assert_one_error(
        &web("    volumes: [\"/var/run/docker.sock:/x\"]\n"),
        "4:15",
        &["must not control the radiator"],
    );
    assert_one_error(
        &web("    volumes: [\"dta:/data\"]\n"),
        "4:15",
        &["no volume `dta`", "did you mean `data`?"],
    );
    assert_one_error(&web("    volumes: [\"music:/data\"]\n"), "4:15", &["no volume `music`", "declare it"]);
    assert_one_error(&web("    volumes: [\"data:data\"]\n"), "4:15", &["not a valid path for a volume"]);
    assert_one_error(&web("    volumes: [\"data:/\"]\n"), "4:15", &["not a valid path for a volume"]);
    assert_one_error(&web("    volumes: [\"data:/a:rx\"]\n"), "4:15", &["`:rx`", "`:ro`"]);
    for path in ["../b", "/b/c", "b/.."] {
        let mount = format!("{{ source: data, target: /a, volume: {{ subpath: {path} }} }}");
        assert_one_error(
            &web(&format!("    volumes: [{mount}]\n")),
            "4:62",
            &[path, "not a folder in the volume"],
        );
    }
    assert_one_error(
        &home(
            "services:\n  a: { image: x, volumes: [\"d:/d\"] }\n  b: { image: x, volumes: [\"d:/d\"] }\nvolumes: { d: }\n",
        ),
        "3:28",
        &["volume `d` is used by a and by b"],
    );

    let volume = |fields: &str| home(&format!("volumes:\n  data: {{ {fields} }}\n"));
    assert_one_error(&volume("replicas: 3"), "2:21", &["is 3, but 2 radiators are declared", "replicas: 2"]);
    assert_one_error(&volume("replicas: 1, durability: 2"), "2:36", &["durability` is 2, but replicas is 1"]);
    assert_one_error(&volume("replicas: 0"), "2:21", &["from 1 to 64"]);
    assert_one_error(&volume("replicas: two"), "2:21", &["a whole number from 1 to 64, not `two`"]);
    assert_one_error(
        &volume("replcias: 2"),
        "2:11",
        &["unknown key `replcias` in `volumes.data`", "did you mean `replicas`?"],
    );
    assert_one_error(&volume("size: 50"), "2:17", &["50 bytes", "for gigabytes write `50g`"]);
    assert_one_error(&volume("size: 50go"), "2:17", &["must be a size, not `50go`"]);
    assert_one_error(&volume("size: 4t"), "2:17", &["is 4 TiB: it must be from 16 MiB to 3.8 TiB"]);
    assert_one_error(&volume("on_degraded: contineu"), "2:24", &["did you mean `continue`?"]);
    assert_one_error(&volume("replication: none, replicas: 2"), "2:40", &["can't set `replicas`"]);
    assert_one_error(&volume("external: true"), "2:21", &["external: true` is refused"]);
    assert_one_error(&volume("driver: nfs"), "2:11", &["driver `nfs` is refused", "driver: shared"]);
    assert_one_error(&volume("driver: shared"), "2:11", &["but no `path:`", "path: /mnt/ceph/data"]);
    assert_one_error(&volume("path: /mnt/ceph/data"), "2:17", &["only `driver: shared` has a path"]);
    assert_one_error(&volume("driver: shared, path: /data"), "2:33", &["not a folder below a mountpoint"]);
    assert_one_error(
        &volume("driver: shared, path: /mnt/../data"),
        "2:33",
        &["not a folder below a mountpoint"],
    );
    assert_one_error(
        &volume("driver: shared, path: /mnt/data, replicas: 2"),
        "2:54",
        &["can't set `replicas`"],
    );
    assert_one_error(&volume("replication: none, driver: shared"), "2:30", &["keep one of them"]);
}

/// A mail service whose settings begin at line 5.
fn mail(lines: &str) -> String {
    home(&format!(
        "services:\n  mail:\n    recipe: mail\n    settings:\n{lines}    volumes: [mail]\nvolumes: {{ mail: }}\n"
    ))
}

#[test]
fn recipes_and_notifications() {
    assert_one_error(
        &home("services:\n  m: { recipe: mial }\n"),
        "2:16",
        &["mail or vault or web or yacy, not `mial`", "did you mean `mail`?"],
    );
    assert_one_error(&mail("      accounts: {}\n"), "4:5", &["`services.mail.settings` needs `domain:`"]);
    assert_one_error(&mail("      domain: localhost\n"), "5:15", &["`localhost`, which is not a domain"]);
    assert_one_error(&mail("      domain: a.b\n      heap: 1g\n"), "6:7", &["unknown key `heap`"]);
    assert_one_error(
        &mail("      domain: a.b\n      accounts: { marie: {} }\n"),
        "6:19",
        &["needs `password:`", "secret:mail/marie"],
    );

    let aliases = "      domain: a.b\n      accounts:\n        marie: { password: secret:m, aliases: [info] }\n        paul: { password: secret:p, aliases: [info, marie] }\n";
    let both = errors(&mail(aliases));
    assert_eq!(both.problems.len(), 2, "{both}");
    assert!(both.problems[0].message.contains("the alias `info` is taken by an alias of marie"), "{both}");
    assert!(both.problems[1].message.contains("the alias `marie` is taken by the account marie"), "{both}");

    assert_one_error(
        &mail("      domain: a.b\n      accounts: { \"marie@a.b\": { password: secret:m } }\n"),
        "6:19",
        &["only the part before the @: `marie`"],
    );
    assert_one_error(
        &home("services:\n  mail: { recipe: mail, settings: { domain: a.b } }\n"),
        "2:3",
        &["which needs a volume", "\"mail:/srv/mail\""],
    );

    assert_one_error(&home("notify: { to: marie, smtp: { host: s } }\n"), "1:15", &["not a mail address"]);
    for (url, expected) in
        [("ntfy.sh/sesame", "must be an http or https address"), ("https://sesame/", "names no topic")]
    {
        let shown = errors(&home(&format!("notify: {{ ntfy: \"{url}\" }}\n"))).render(false);
        assert!(shown.contains(expected) && !shown.contains("sesame"), "{shown}");
    }
    assert_one_error(
        &home("notify: { ntfy: \"https://n/t\", to: a@b.c }\n"),
        "1:1",
        &["`notify` needs `smtp:`"],
    );
    assert_one_error(&home("silence: [ backups ]\n"), "1:12", &["no reminder `backups`"]);
    assert_one_error(&home("notify: { to: a@b.c }\n"), "1:1", &["`notify` needs `smtp:`"]);
    assert_one_error(
        &home("notify: { to: a@b.c, smtp: { host: s, user: u } }\n"),
        "1:39",
        &["a user without a password"],
    );
}

#[test]
fn a_password_in_clear_is_refused_and_never_shown() {
    for text in [
        mail("      domain: a.b\n      accounts: { marie: { password: hunter2é } }\n"),
        home("notify: { to: a@b.c, smtp: { host: s, user: u, password: hunter2é } }\n"),
    ] {
        let errors = errors(&text);
        let shown = format!("{errors}\n{}\n{}\n{errors:?}", errors.render(false), errors.render(true));
        assert!(shown.contains("must not be in the file") && shown.contains("secret:"), "{shown}");
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn all_errors_come_at_once_in_the_order_of_the_file() {
    let text = "home: maison\naddress: 192.168.1.50\nradiators:\n  salon: { heats: room, power: 1kW }\nservices:\n  a: { image: x, ports: [\"80:80\"] }\n  b: { image: x, ports: [\"80:80\"], privileged: true }\nvolumes:\n  data: { replicas: 4 }\n";
    let errors = errors(text);
    let places: Vec<(usize, usize)> =
        errors.problems.iter().map(|p| (p.place.line, p.place.column)).collect();
    assert_eq!(places, [(2, 10), (4, 32), (7, 26), (7, 36), (9, 21)], "{errors}");

    let rendered = errors.render(false);
    assert!(errors.problems.iter().all(|problem| rendered.contains(&problem.message)), "{rendered}");
    assert!(!rendered.contains('\u{1b}') && errors.render(true).contains('\u{1b}'));
}

#[test]
fn two_clashing_values_are_both_shown() {
    let rendered = errors("home: maison\nhome: autre\n").render(false);
    let parts = ["home: maison", "home: autre", "first here", "and here", "help: keep one of them"];
    for part in parts {
        assert!(rendered.contains(part), "{part}: {rendered}");
    }
}

#[test]
fn an_alias_bomb_is_cut_short() {
    let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_string();
    for i in 1..12 {
        let last = i - 1;
        text.push_str(&format!("a{i}: &a{i} [{}]\n", vec![format!("*a{last}"); 10].join(", ")));
    }
    assert!(errors(&text).to_string().contains("this is not valid YAML"));

    let large = format!("home: maison\n# {}\n", "x".repeat(1 << 20));
    assert!(errors(&large).to_string().contains("at most 1048576"));
}

const SEED: &str = "home: maison\naddress: 192.168.1.50/24\nx: &a { b: [1, *a] }\nradiators:\n  salon: { heats: room, power: 250, comfort: { target: 20, schedule: { \"22:00-06:00\": 17 } } }\nservices:\n  mail:\n    recipe: mail\n    settings: { domain: é.org, accounts: { m: { password: \"secret:${X:-m}\", aliases: [a] } } }\n    ports: [\"80:80\", { target: 1 }]\n    command: |\n      a 'b'\n  web:\n    image: x\n    environment: [A=1, B]\n    volumes: [\"data:/data\", ./x:/y]\n    healthcheck: { test: [CMD, x], interval: 1h30m }\nvolumes: { data: { size: 10g, <<: { replicas: 2 } } }\n";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    /// Reading any file ends with a home, or with errors that can be shown.
    #[test]
    fn no_file_makes_the_reader_panic(
        edits in prop::collection::vec((any::<prop::sample::Index>(), 0usize..6, "[-a-z0-9:{}\\[\\]\"'$&*!|>#,\n é€/]{0,6}"), 1..6)
    ) {
        let mut chars: Vec<char> = SEED.chars().collect();
        for (at, removed, added) in edits {
            let at = at.index(chars.len() + 1);
            let end = (at + removed).min(chars.len());
            chars.splice(at..end, added.chars());
        }
        let text: String = chars.into_iter().collect();

        let read = parse(&text, "home.yaml", &BTreeMap::new(), &no_files);
        if let Err(errors) = read {
            prop_assert!(!errors.problems.is_empty());
            let first_line = errors.problems[0].message.lines().next().unwrap_or_default();
            prop_assert!(errors.render(false).contains(first_line));
        }
    }
}

/// A mail service with `line` in its `settings:`, at line 7.
fn mail_with_setting(line: &str) -> String {
    format!(
        "services:\n  mail:\n    recipe: mail\n    volumes: [ mail ]\n    settings:\n      domain: example.org\n      {line}\n\
         home: maison\n{ROOMS}volumes: {{ mail: }}\n"
    )
}

#[test]
fn settings_of_mail() {
    let account = "accounts: { thermidor-probe: { password: \"secret:x\" } }";
    assert_one_error(
        &mail_with_setting(account),
        "7:19",
        &["`thermidor-probe` is reserved for the home's own probe"],
    );
    let alias = "accounts: { m: { password: \"secret:x\", aliases: [thermidor-probe] } }";
    assert_one_error(&mail_with_setting(alias), "7:56", &["the home's own probe"]);
    assert_one_error(&mail_with_setting("probe_every: 1s"), "7:20", &["probe_every"]);
    assert_one_error(
        &mail_with_setting("certificate: { key: secret:k, chain: none.pem }"),
        "7:44",
        &["it is not there"],
    );
    assert_one_error(
        &mail_with_setting("certificate: fullchain.pem"),
        "7:20",
        &["`certificate` must be a mapping"],
    );
}

fn with_files(text: &str, file: &str) -> Result<thermidor_model::spec::HomeSpec, SpecErrors> {
    parse(text, "home.yaml", &BTreeMap::new(), &|_| Ok(file.to_string())).map(|(spec, _)| spec)
}

const CHAIN: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

#[test]
fn a_certificates_key_is_never_in_the_declaration() {
    let text = mail_with_setting("certificate: { chain: both.pem, key: both.pem }");
    let file = format!("-----BEGIN PRIVATE KEY-----\nBBBB\n-----END PRIVATE KEY-----\n{CHAIN}");
    let spec = with_files(&text, &file).unwrap();
    let declared = serde_json::to_string(&spec).unwrap();
    assert!(declared.contains("AAAA") && !declared.contains("BBBB"), "{declared}");

    let refused = with_files(
        &mail_with_setting("certificate: { chain: a.pem, key: \"-----BEGIN PRIVATE KEY-----\" }"),
        CHAIN,
    );
    let refused = refused.unwrap_err();
    assert!(
        refused.to_string().contains("private key must not")
            && !refused.render(false).contains("BEGIN PRIVATE")
    );

    let empty = with_files(&text, "nothing").unwrap_err();
    assert!(empty.to_string().starts_with("home.yaml:7:29: `both.pem` contains no certificate"), "{empty}");
}

#[test]
fn errors_found_after_parsing_have_a_line_too() {
    let text = mail_with_setting("certificate: { chain: a.pem, key: b.pem }");
    let path = ["services", "mail", "settings", "certificate", "key"];
    let error = SpecErrors::at_path("home.yaml", &text, &path, "another pair".into(), None);
    assert_eq!(error.to_string(), "home.yaml:7:41: another pair");
    assert!(error.render(false).contains("certificate: { chain"));

    let unknown = SpecErrors::at_path("home.yaml", &text, &["services", "nope"], "x".into(), None);
    assert_eq!(unknown.problems[0].place.line, 2, "the nearest that is there");
}

#[test]
fn vaults() {
    let vault = |settings: &str| {
        home(&format!(
            "services:\n  vault:\n    recipe: vault\n    settings: {{ {settings} }}\n    volumes: [vault]\nvolumes: {{ vault: }}\n"
        ))
    };

    assert_one_error(&vault("addresses: [a.example]"), "4:5", &["needs `lend:`", "write `lend: 50g`"]);
    assert_one_error(&vault("lend: 50"), "4:23", &["for gigabytes write `50g`"]);
    assert_one_error(
        &vault("lend: 1g, addresses: [\"a b\"]"),
        "4:39",
        &["`a b` is not an address", "maison.example.org:7746"],
    );
    assert_one_error(&vault("lend: 1g, addresses: [\"a:99999\"]"), "4:39", &["is not an address"]);
    assert_one_error(&vault("lend: 1g, friends: { alice: { lnd: 1g } }"), "4:47", &["did you mean `lend`?"]);
    assert_one_error(
        &vault("lend: 1g, friends: { alice: { hours: [night] } }"),
        "4:55",
        &["`night` is not a time span"],
    );
}

#[test]
fn a_misspelt_option_of_a_mount_is_an_error() {
    let mount = web("    volumes: [{ source: data, target: /d, volume: { subpth: a, nocopy: true } }]\n");
    assert_one_error(
        &mount,
        "4:53",
        &["unknown key `subpth` in `services.web.volumes.volume`", "did you mean `subpath`?"],
    );
}

#[test]
fn the_login_of_a_sensor_is_a_secret() {
    let sensor = |keys: &str| {
        let http = format!("      http:\n        url: http://ha/x\n        {keys}\n");
        home(&format!("radiators:\n  salon:\n    heats: room\n    power: 250\n    sensor:\n{http}"))
    };

    for clear in ["token: abc123", "headers: { authorization: Bearer abc123 }"] {
        let shown = errors(&sensor(clear)).render(false);
        assert!(shown.contains("must not be in the file") && !shown.contains("abc123"), "{shown}");
    }

    assert_one_error(&sensor("headers: { a b: c }"), "8:20", &["not a valid name of a header"]);
    assert_one_error(
        &sensor("token: secret:a\n        headers: { Authorization: secret:b }"),
        "9:20",
        &["has both"],
    );
}

#[test]
fn a_meter_with_a_factor_of_zero_is_told_its_signs() {
    assert_one_error(&home("energy: { surplus: { command: [x], factor: 0 } }\n"), "1:44", &["`factor: -1`"]);
}
