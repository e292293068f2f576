//! Mistakes in the keys for making heat: each is one error, at its place, with what to do.

use super::errors::errors;

/// Checks that `text` has one error, at the `@` in it.
fn assert_error_at_mark(text: &str, parts: &[&str]) {
    let errors = errors(&text.replacen('@', "", 1));
    let shown = errors.to_string();
    assert_eq!(errors.problems.len(), 1, "{shown}\nfrom:\n{text}");
    assert_eq!(Some(errors.problems[0].place.offset), text.find('@'), "{shown}\nfrom:\n{text}");
    for part in parts {
        assert!(shown.contains(part), "expected {part:?}: {shown}");
    }
}

fn room(keys: &str) -> String {
    format!("home: a\nmqtt: b\nradiators:\n  r: {{ heats: room, power: 250, {keys} }}\n")
}

fn tank(keys: &str) -> String {
    room(keys).replace("heats: room", "heats: water, tank: 200")
}

fn top(lines: &str) -> String {
    let services = "services: { web: { image: x }, batch: { image: x, heat: elastic } }";
    format!("home: a\nradiators: {{ r: {{ heats: room, power: 250 }} }}\n{services}\n{lines}\n")
}

#[test]
fn brokers_and_topics() {
    assert_error_at_mark(
        &top("outdoor: { @mqtt: t, unit: F }\npresence: { mqtt: p }"),
        &["`outdoor` uses MQTT", "mqtt: broker.lan"],
    );
    assert_error_at_mark(
        &room("element: { power: 1, @mqtt: t }").replace("mqtt: b\n", ""),
        &["has no broker"],
    );
    assert_error_at_mark(
        &top("mqtt: @broker.lan:1883\noutdoor: { mqtt: t }"),
        &["only a host name", "port: 1883"],
    );
    assert_error_at_mark(&top("mqtt: { host: b, @password: secret:b }"), &["without a user"]);
    assert_error_at_mark(&top("mqtt: { host: b, home_assistant: @off }"), &["true, false or a prefix"]);
    assert_error_at_mark(&room("sensor: { mqtt: @zigbee2mqtt/+ }"), &["has a wildcard"]);
    assert_error_at_mark(&room("element: { power: 1, mqtt: { topic: @\"cmnd/#\" } }"), &["has a wildcard"]);
}

#[test]
fn useful_work() {
    let yacy = |settings: &str| {
        let service = format!("s: {{ recipe: yacy, volumes: [ v ], settings: {{ {settings} }} }}");
        top("volumes: { v: { size: 9g } }").replace("web: { image: x }", &service)
    };

    assert_error_at_mark(&yacy("sites: [ @\"ftp://a.org/\" ]"), &["not the address of a web site"]);
    assert_error_at_mark(&yacy("sites: [ a.org, @\"https://a.org\" ]"), &["twice"]);
    assert_error_at_mark(&yacy("network: intranet, contribute: @true"), &["public network"]);
    assert_error_at_mark(&top("filler: [ @{ image: x } ]"), &["needs `name:` and `image:`"]);
    assert_error_at_mark(&top("filler: [ { name: @boinc, image: x } ]"), &["the recipe's"]);
    assert_error_at_mark(&top("jobs: { for: { @alpes: { memory: 1g, disk: 9g } } }"), &["kwh_a_month"]);
}

#[test]
fn what_yacy_cannot_run_with_is_a_warning() {
    let service = "s: { recipe: yacy, volumes: [ v ], user: \"1000\", mem_limit: 700m }";
    let text = top("volumes: { v: { size: 2g } }").replace("web: { image: x }", service);
    let read = thermidor_yaml::parse(&text, "home.yaml", &Default::default(), &|_| unreachable!());
    let notices: Vec<String> = read.unwrap().1.iter().map(ToString::to_string).collect();
    for part in ["at least 5g", "it needs 900 MiB", "only as the user of its image"] {
        assert!(notices.iter().any(|line| line.contains(part)), "{part}: {notices:?}");
    }
}

#[test]
fn sensors() {
    assert_error_at_mark(&room("case: { @simulated: { start: 1 } }"), &["only a radiator's own `sensor`"]);
    assert_error_at_mark(
        &top("energy: { price: { @thermal: acpitz } }"),
        &["give one of http, file, command, mqtt)"],
    );
    assert_error_at_mark(&room("sensor: { file: /t, unit: @kW }"), &["must be C or F or K or mC"]);
    assert_error_at_mark(&room("case: { hwmon: k10temp, unit: @mC }"), &["always read in °C or W"]);
    assert_error_at_mark(&room("case: { hwmon: @/sys/class/hwmon/hwmon0 }"), &["must be a name"]);
    assert_error_at_mark(&room("sensor: { file: /t, factor: @0 }"), &["every reading 0"]);
    assert_error_at_mark(&room("air: { window: { file: /t, factor: @-1 } }"), &["no number to convert"]);
    assert_error_at_mark(&room("sensor: { mqtt: { topic: t, stale: @25h } }"), &["from 1s to 24h"]);
    assert_error_at_mark(
        &room("air: { window: { mqtt: { topic: t, stale: @169h } } }"),
        &["from 1s to 168h"],
    );
}

#[test]
fn limits() {
    assert_error_at_mark(&room("idle: @250"), &["less than `power`"]);
    assert_error_at_mark(&room("limit: @-1"), &["from 0 to 20000"]);
    assert_error_at_mark(&room("idle: 20, socket: @16"), &["less than `idle`", "2300"]);
    assert_error_at_mark(&room("fallback: @251"), &["has only 250 W"]);
    assert_error_at_mark(
        &room("quiet: { \"22:00-07:00\": 60, @\"06:00-08:00\": 80 }"),
        &["06:00-08:00 overlaps 22:00-07:00"],
    );
    assert_error_at_mark(&room("room: { loss_w_per_k: @0, capacity_kj_per_k: 1 }"), &["from 0.1 to 10000"]);
}

#[test]
fn case_limits() {
    assert_error_at_mark(&room("@case_limit: 60"), &["needs `case:`"]);
    assert_error_at_mark(&room("case: { file: /t }, case_limit: @140"), &["from 25 to 100"]);
}

#[test]
fn elements() {
    assert_error_at_mark(
        &room("socket: 2300, @element: { power: 2400, mqtt: t }"),
        &["more than `socket` allows"],
    );
    assert_error_at_mark(
        &room("idle: 10, socket: 2300, @element: { power: 2300, mqtt: t }"),
        &["the idle machine 10 W"],
    );
    assert_error_at_mark(&room("@element: { power: 1 }"), &["has no switch"]);
    assert_error_at_mark(
        &room("element: { power: 1, mqtt: t, @command: { on: a, off: b } }"),
        &["two switches"],
    );
    assert_error_at_mark(
        &room("element: { power: 1, @mqtt: { topic: t, on: TOGGLE, off: TOGGLE } }"),
        &["the same for `on` and `off`"],
    );
    assert_error_at_mark(&room("element: { power: 1, @command: { on: a } }"), &["needs `off:`"]);
    assert_error_at_mark(
        &room("element: { power: 1, mqtt: { topic: t, on: @{ state: ON } } }"),
        &["single quotes"],
    );
    assert_error_at_mark(
        &room("element: { power: 1, http: { on: \"http://a\", off: \"http://b\", body: @a=b } }"),
        &["is not JSON"],
    );
}

#[test]
fn a_plug_has_one_radiator() {
    let both = |switch: &str| {
        let element = format!("element: {{ power: 1, {switch} }}");
        format!("{}  a: {{ heats: room, power: 250, @{element} }}\n", room(&element))
    };

    assert_error_at_mark(&both("mqtt: t"), &["r and a switch the same plug"]);
    assert_error_at_mark(&both("http: { on: \"http://p/on\", off: \"http://p/off\" }"), &["the same plug"]);

    for own in
        ["command: { on: a, off: b }", "http: { on: \"http://localhost/on\", off: \"http://localhost/off\" }"]
    {
        let text = both(own).replace('@', "");
        let read = thermidor_yaml::parse(&text, "home.yaml", &Default::default(), &thermidor_yaml::no_files);
        assert!(read.is_ok(), "{text}");
    }
}

#[test]
fn rooms_and_tanks() {
    assert_error_at_mark(&room("comfort: { target: 20, @minimum: 18 }"), &["is for a tank"]);
    assert_error_at_mark(&room("comfort: { target: 20, @disinfect: 24h }"), &["is for a tank"]);
    assert_error_at_mark(&room("comfort: { target: 20, away: @21 }"), &["above the target"]);
    assert_error_at_mark(&tank("comfort: { target: 55, @band: 1 }"), &["is for a room"]);
    assert_error_at_mark(&tank("@air: { co2: { file: /t } }"), &["is for a room"]);
    assert_error_at_mark(
        &tank("comfort: { target: 55, minimum: @56 }"),
        &["above the target", "write 55 or less"],
    );
    assert_error_at_mark(
        &tank("comfort: { target: 55, surplus: @54 }"),
        &["below the target", "write 55 or more"],
    );
    assert_error_at_mark(
        &tank("comfort: { target: 55, surplus: @63 }"),
        &["stops at 65 °C", "write 62 or less"],
    );
}

#[test]
fn mail_about_the_air() {
    let notified = |keys: &str| room(keys) + "notify: { to: a@b.c, smtp: { host: s.c } }\n";
    assert_error_at_mark(&room("air: { co2: { file: /t }, @mail: { co2: 1400 } }"), &["needs `notify:`"]);
    assert_error_at_mark(
        &notified("air: { co2: { file: /t }, mail: { @window: 30m } }"),
        &["needs the sensor `air.window`"],
    );
    assert_error_at_mark(
        &notified("air: { presence: { file: /t }, mail: { presence: [@night] } }"),
        &["neither `away` nor"],
    );
}

#[test]
fn prices() {
    assert_error_at_mark(&top("energy: { price: @25 }"), &["in euros for a kWh", "from -5 to 5"]);
    assert_error_at_mark(&top("energy: { price: @{ \"22:00-06:00\": 0.1 } }"), &["needs `usual:`"]);
    assert_error_at_mark(
        &top("energy: { price: { usual: 0.2, \"22:00-06:00\": 0.1, @\"21:00-23:00\": 0.3 } }"),
        &["overlaps"],
    );
    assert_error_at_mark(&top("energy: { price: @{ add: 0.1 } }"), &["has no source for the price"]);
}

#[test]
fn filler() {
    assert_error_at_mark(&top("filler: [@bach]"), &["no service `bach`", "did you mean `batch`?"]);
    assert_error_at_mark(&top("filler: [@crawler]"), &["if it was renamed", "take it out of `filler`"]);
    assert_error_at_mark(&top("filler: [@web]"), &["is steady", "heat: elastic"]);
    assert_error_at_mark(&top("filler: [batch, @{ service: batch }]"), &["names service batch twice"]);
    assert_error_at_mark(&top("filler: [load, @batch]"), &["put `load` last"]);
    assert_error_at_mark(&top("filler: [@boinc]"), &["recipe: boinc"]);
    assert_error_at_mark(&top("filler: [@{ recipe: boinc }]"), &["`recipe:` and `settings:`"]);
}

#[test]
fn a_password_in_plain_text_is_never_shown() {
    let files = [
        top("mqtt: { host: b, user: u, password: hunter2 }"),
        top("mqtt: mqtt://u:hunter2@b"),
        top("filler: [{ recipe: boinc, settings: { project: secret:p, key: hunter2 } }]"),
        top("filler: [{ recipe: boink, settings: { project: secret:p, key: hunter2 } }]"),
        top("outdoor: { http: { url: \"http://a\", token: hunter2 }, unit: F }"),
        room("element: { power: 1, http: { on: \"http://a\", off: \"http://b\", token: hunter2 } }"),
    ];
    for text in files {
        let shown = errors(&text).render(false);
        assert!(shown.contains("*******") && !shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn weeks_offsets_rooms_and_the_limit_of_the_house() {
    let schedule = |spans: &str| room(&format!("comfort: {{ target: 20, schedule: {{ {spans} }} }}"));
    assert_error_at_mark(
        &schedule("@\"workdays 08:00-17:00\": 17"),
        &["is not a time span", "mon-fri 08:00-17:00"],
    );
    assert_error_at_mark(
        &schedule("\"sun 22:00-07:00\": 17, @\"mon 06:00-08:00\": 21"),
        &["mon 06:00-08:00 overlaps sun 22:00-07:00"],
    );
    assert_error_at_mark(&room("sensor: { mqtt: t, offset: @40 }"), &["-15 to 15"]);
    assert_error_at_mark(&top("energy: { price: { file: /p, offset: @1 } }"), &["`add:` adds fees"]);
    assert_error_at_mark(&room("limit: @1.5kW"), &["write `limit: 1500`"]);
    assert_error_at_mark(&room("room: @{ area: 20 }"), &["give `area` and `built`"]);
    assert_error_at_mark(&tank("room: @{ area: 20, built: 1975 }"), &["must describe the tank"]);
    assert_error_at_mark(
        &top("energy: { limit: 3000, @surplus: { file: /w } }"),
        &["which way the meter counts", "factor: -1"],
    );
    assert_error_at_mark(&top("energy: { @shed: [r] }"), &["needs `energy.limit`"]);

    let heater =
        |name| format!("  {name}: {{ heats: room, power: 35, element: {{ power: 900, mqtt: {name} }} }}\n");
    let two = format!("home: a\nmqtt: b\nradiators:\n{}{}", heater("bath"), heater("salon"));
    for energy in ["@limit: 1500", "limit: 1500, @shed: [bath]", "limit: 1500, @shed: [bath, salon, bath]"] {
        assert_error_at_mark(
            &format!("{two}energy: {{ {energy} }}\n"),
            &["each radiator with an element once", "shed: [bath, salon]"],
        );
    }
}
