//! The schema for editors and the reader of `home.yaml` know the same keys.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_yaml::{no_files, parse, schema};

fn keys(schema: &Value, pointer: &str) -> BTreeSet<String> {
    let place = schema.pointer(pointer).unwrap_or_else(|| panic!("{pointer} in {schema:#}"));
    place["properties"].as_object().expect("properties").keys().cloned().collect()
}

/// The keys that the reader lists after an unknown one.
fn known_keys(text: &str, path: &str) -> BTreeSet<String> {
    let read = parse(text, "home.yaml", &BTreeMap::new(), &no_files);
    let errors = read.expect_err("an unknown key");

    let message = if path.is_empty() {
        "unknown key `zzzzzzzz`".to_string()
    } else {
        format!("unknown key `zzzzzzzz` in `{path}`")
    };
    let problem = errors.problems.iter().find(|p| p.message == message).unwrap_or_else(|| panic!("{errors}"));
    let help = problem.help.as_deref().and_then(|h| h.strip_prefix("known here: ")).expect("the known keys");
    help.split(", ").map(str::to_string).collect()
}

#[test]
fn the_schema_has_the_keys_that_are_read() {
    let schema = schema();
    let unknown = "zzzzzzzz: 1";
    let service = |inner: &str| format!("home: a\nservices: {{ w: {{ image: x, {inner} }} }}\n");
    let radiator = |inner: &str| format!("home: a\nradiators: {{ r: {{ {inner} }} }}\n");
    let recipe = |name: &str| service(&format!("recipe: {name}, settings: {{ {unknown} }}"));
    let setting =
        |name: &str, key: &str| service(&format!("recipe: {name}, settings: {{ {key}: {{ {unknown} }} }}"));

    let cases = [
        ("", format!("home: a\n{unknown}\n"), ""),
        ("/$defs/Radiator", radiator(unknown), "radiators.r"),
        ("/$defs/Sensor", radiator(&format!("sensor: {{ {unknown} }}")), "radiators.r.sensor"),
        ("/$defs/Http", radiator(&format!("sensor: {{ http: {{ {unknown} }} }}")), "radiators.r.sensor.http"),
        ("/$defs/File", radiator(&format!("sensor: {{ file: {{ {unknown} }} }}")), "radiators.r.sensor.file"),
        (
            "/$defs/CommandLong",
            radiator(&format!("sensor: {{ command: {{ {unknown} }} }}")),
            "radiators.r.sensor.command",
        ),
        (
            "/$defs/Simulated",
            radiator(&format!("sensor: {{ simulated: {{ {unknown} }} }}")),
            "radiators.r.sensor.simulated",
        ),
        ("/$defs/Comfort", radiator(&format!("comfort: {{ {unknown} }}")), "radiators.r.comfort"),
        (
            "/$defs/Topic",
            radiator(&format!("sensor: {{ mqtt: {{ {unknown} }} }}")),
            "radiators.r.sensor.mqtt",
        ),
        (
            "/$defs/Hwmon",
            radiator(&format!("sensor: {{ hwmon: {{ {unknown} }} }}")),
            "radiators.r.sensor.hwmon",
        ),
        ("/$defs/Element", radiator(&format!("element: {{ {unknown} }}")), "radiators.r.element"),
        (
            "/$defs/MqttSwitch",
            radiator(&format!("element: {{ mqtt: {{ {unknown} }} }}")),
            "radiators.r.element.mqtt",
        ),
        (
            "/$defs/HttpSwitch",
            radiator(&format!("element: {{ http: {{ {unknown} }} }}")),
            "radiators.r.element.http",
        ),
        (
            "/$defs/CommandSwitch",
            radiator(&format!("element: {{ command: {{ {unknown} }} }}")),
            "radiators.r.element.command",
        ),
        ("/$defs/Air", radiator(&format!("air: {{ {unknown} }}")), "radiators.r.air"),
        ("/$defs/AirMail", radiator(&format!("air: {{ mail: {{ {unknown} }} }}")), "radiators.r.air.mail"),
        ("/$defs/Room", radiator(&format!("room: {{ {unknown} }}")), "radiators.r.room"),
        ("/$defs/Mqtt", format!("home: a\nmqtt: {{ {unknown} }}\n"), "mqtt"),
        ("/$defs/Energy", format!("home: a\nenergy: {{ {unknown} }}\n"), "energy"),
        ("/$defs/PriceRead", format!("home: a\nenergy: {{ price: {{ {unknown} }} }}\n"), "energy.price"),
        ("/$defs/Filler", format!("home: a\nfiller: [{{ {unknown} }}]\n"), "filler"),
        (
            "/$defs/BoincSettings",
            format!("home: a\nfiller: [{{ settings: {{ {unknown} }} }}]\n"),
            "filler.settings",
        ),
        ("/$defs/Placement", format!("home: a\nplacement: {{ {unknown} }}\n"), "placement"),
        ("/$defs/PlaceShape", service(&format!("place: {{ {unknown} }}")), "services.w.place"),
        ("/$defs/Build", service(&format!("build: {{ {unknown} }}")), "services.w.build"),
        ("/$defs/PortLong", service(&format!("ports: [{{ {unknown} }}]")), "services.w.ports"),
        ("/$defs/Mount", service(&format!("volumes: [{{ target: /d, {unknown} }}]")), "services.w.volumes"),
        (
            "/$defs/MountOptions",
            service(&format!("volumes: [{{ target: /d, volume: {{ {unknown} }} }}]")),
            "services.w.volumes.volume",
        ),
        ("/$defs/EnvFile", service(&format!("env_file: [{{ {unknown} }}]")), "services.w.env_file"),
        ("/$defs/MailSettings", recipe("mail"), "services.w.settings"),
        (
            "/$defs/Account",
            service(&format!("recipe: mail, settings: {{ accounts: {{ m: {{ {unknown} }} }} }}")),
            "services.w.settings.accounts.m",
        ),
        (
            "/$defs/Relay",
            service(&format!("recipe: mail, settings: {{ relay: {{ {unknown} }} }}")),
            "services.w.settings.relay",
        ),
        ("/$defs/YacySettings", recipe("yacy"), "services.w.settings"),
        ("/$defs/WebSettings", recipe("web"), "services.w.settings"),
        ("/$defs/SiteLong", service(&format!("web: {{ {unknown} }}")), "services.w.web"),
        ("/$defs/VaultSettings", recipe("vault"), "services.w.settings"),
        (
            "/$defs/VaultTerms",
            service(&format!("recipe: vault, settings: {{ friends: {{ alice: {{ {unknown} }} }} }}")),
            "services.w.settings.friends.alice",
        ),
        (
            "/$defs/Passage",
            service(&format!("recipe: vault, settings: {{ passes: {{ alice: {{ {unknown} }} }} }}")),
            "services.w.settings.passes.alice",
        ),
        ("/$defs/Gateway", format!("home: a\ngateway: {{ {unknown} }}\n"), "gateway"),
        ("/$defs/App", format!("home: a\napps: {{ w: {{ {unknown} }} }}\n"), "apps.w"),
        ("/$defs/SharedFolder", format!("home: a\napps: {{ w: {{ folder: f, {unknown} }} }}\n"), "apps.w"),
        (
            "/$defs/HostPath",
            format!("home: a\napps: {{ w: {{ host: [{{ {unknown} }}] }} }}\n"),
            "apps.w.host",
        ),
        (
            "/$defs/OneEngine",
            format!("home: a\napps: {{ w: {{ docker_socket: {{ {unknown} }} }} }}\n"),
            "apps.w.docker_socket",
        ),
        ("/$defs/Volume", format!("home: a\nvolumes: {{ v: {{ {unknown} }} }}\n"), "volumes.v"),
        ("/$defs/HomeBackup", format!("home: a\nbackup: {{ {unknown} }}\n"), "backup"),
        (
            "/$defs/BackupPlace",
            format!("home: a\nbackup_places: {{ usb: {{ {unknown} }} }}\n"),
            "backup_places.usb",
        ),
        ("/$defs/Registry", format!("home: a\nregistries: {{ a.io: {{ {unknown} }} }}\n"), "registries.a.io"),
        ("/$defs/Notify", format!("home: a\nnotify: {{ {unknown} }}\n"), "notify"),
        ("/$defs/Smtp", format!("home: a\nnotify: {{ smtp: {{ {unknown} }} }}\n"), "notify.smtp"),
        ("/$defs/NotifyUrl", format!("home: a\nnotify: {{ ntfy: {{ {unknown} }} }}\n"), "notify.ntfy"),
        ("/$defs/Page", format!("home: a\npage: {{ {unknown} }}\n"), "page"),
        ("/$defs/Lending", format!("home: a\njobs: {{ {unknown} }}\n"), "jobs"),
        (
            "/$defs/LendingTerms",
            format!("home: a\njobs: {{ for: {{ b: {{ {unknown} }} }} }}\n"),
            "jobs.for.b",
        ),
        ("/$defs/Backup", service(&format!("backup: {{ {unknown} }}")), "services.w.backup"),
        ("/$defs/BackupKeep", format!("home: a\nbackup: {{ keep: {{ {unknown} }} }}\n"), "backup.keep"),
        ("/$defs/Health", service(&format!("healthcheck: {{ {unknown} }}")), "services.w.healthcheck"),
        ("/$defs/MailExpiry", setting("mail", "expire"), "services.w.settings.expire"),
        ("/$defs/CertificateSettings", setting("mail", "certificate"), "certificate"),
        ("/$defs/ContributionLimit", setting("yacy", "contribute"), "services.w.settings.contribute"),
        (
            "/$defs/CrawledSite",
            service(&format!("recipe: yacy, settings: {{ sites: [{{ {unknown} }}] }}")),
            "services.w.settings.sites",
        ),
    ];

    // Every definition that refuses unknown keys has a case.
    for (name, definition) in schema["$defs"].as_object().expect("definitions") {
        if definition["additionalProperties"] == false && name != "Service" {
            let pointer = format!("/$defs/{name}");
            assert!(cases.iter().any(|(it, ..)| *it == pointer), "add a case for {pointer}");
        }
    }

    for (pointer, text, path) in cases {
        let read = known_keys(&text, path);
        assert_eq!(keys(&schema, pointer), read, "{pointer}");
    }

    // The schema of a service also has the keys that are ignored with a warning.
    let read = known_keys(&service(unknown), "services.w");
    let described = keys(&schema, "/$defs/Service");
    assert!(read.is_subset(&described), "{:?}", read.difference(&described));
}

#[test]
fn the_schema_refuses_unknown_keys_and_lets_extensions_stand() {
    let schema = schema();
    assert_eq!(schema["additionalProperties"], Value::Bool(false));
    assert_eq!(schema["patternProperties"]["^x-"], Value::Bool(true));
    assert_eq!(schema["required"], serde_json::json!(["home"]));
    assert_eq!(schema.pointer("/$defs/Service/patternProperties/^x-"), Some(&Value::Bool(true)));
}
