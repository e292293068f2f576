//! The passwords of a declaration are sealed in the state, and masked in what people read.

use super::apps::read;
use std::collections::BTreeMap;
use thermidor_model::State;
use thermidor_model::heat::Omission;
use thermidor_model::spec::{
    HomeSpec, SealedValues, UnknownPlaceholder, UsedVariable, ValueMask, is_sealed_text,
};
use thermidor_yaml::{difference, no_files};

/// A Compose file with `${PW}` wherever it may have a password.
const COMPOSE: &str = r#"
services:
  db:
    image: postgres:17
    environment: { POSTGRES_PASSWORD: $PW, POSTGRES_USER: postgres, URL: "pg://u:$PW@db", EMPTY: "" }
    env_file: .env
    command: "serve --password $PW"
    entrypoint: [ run, $PW ]
    healthcheck: { test: "ping -p$PW" }
    labels: { auth: $PW }
    post_start: [ { command: "greet $PW", environment: { A: $PW } } ]
    pre_stop: [ { command: "part $PW" } ]
    volumes: [ "nas:/nas" ]
    configs: [ c ]
    secrets: [ s ]
  web: { build: { context: ., args: { TOKEN: $PW } } }
volumes:
  nas: { driver_opts: { type: cifs, device: //nas/a, o: "username=me,password=$PW" } }
configs: { c: { content: "key $PW" } }
secrets: { s: { environment: PW } }
"#;

fn home(password: &str) -> HomeSpec {
    let env =
        format!("PW={password}\nMODE=required\nDSN=abc-123-def\nPGDATA=/var/lib/data\nALLOW_PASSWORD=yes");
    let files = [("wiki/compose.yaml", COMPOSE), ("wiki/.env", &env), ("wiki/Dockerfile", "FROM x")];
    let lines = "apps: { wiki: ./wiki }\nservices: { notes: { image: n, env_file: wiki/.env } }";
    read(lines, &files).unwrap_or_else(|errors| panic!("{}", errors.render(false))).0
}

fn sealed(mut spec: HomeSpec, key: u8) -> (HomeSpec, SealedValues) {
    let values = SealedValues::take(&mut spec, &[key; 32]);
    (spec, values)
}

fn seal_text(text: &mut String) -> SealedValues {
    let mut values = SealedValues::default();
    if let Some(public) = thermidor_yaml::without_variables(text) {
        values.take_text(text, &public, &[1; 32]);
    }
    values
}

#[test]
fn a_sealed_declaration_has_no_variable_and_opens_as_it_was() {
    let clear = home("hunter2");
    let (spec, values) = sealed(clear.clone(), 1);
    assert_eq!(serde_json::to_string(&clear).unwrap().matches("hunter2").count(), 15);
    let stored = serde_json::to_string(&spec).unwrap();
    assert!(!stored.contains("hunter2") && !stored.contains("abc-123"), "{stored}");

    for (name, service) in &spec.services {
        assert_eq!(values.open(service).unwrap(), clear.services[name]);
        assert_eq!(SealedValues::default().open(service), Err(UnknownPlaceholder));
        assert!(service.has_variables());
    }
    let health = spec.services["wiki"].app.as_ref().unwrap().parts["db"].healthcheck.as_ref().unwrap();
    assert_eq!(health.test[0], "CMD-SHELL");
}

#[test]
fn what_an_earlier_version_has_declared_opens_without_a_table() {
    let clear = &home("hunter2").services["wiki"];
    assert_eq!(&SealedValues::default().open(clear).unwrap(), clear);
}

#[test]
fn placeholders_change_with_their_values_and_need_the_key() {
    assert_eq!(sealed(home("a"), 1).0, sealed(home("a"), 1).0);
    assert_ne!(sealed(home("a"), 1).0, sealed(home("b"), 1).0);
    assert_ne!(sealed(home("a"), 1).0, sealed(home("a"), 2).0);
}

#[test]
fn home_yaml_itself_is_sealed_if_it_spells_out_a_variable() {
    let cases = [
        ("apps: { a: { environment: { PW: hunter2 } } }", true),
        ("apps: { a: { environment: { PW: \"${PW:-hunter2}\" } } }", true),
        ("services: { a: { environment: [ PW=hunter2 ] } }", true),
        ("services: { a: { environment: PW=hunter2 } }", true),
        ("services: { a: { command: [ serve, hunter2 ], build: { args: { PW: hunter2 } } } }", true),
        ("services: { a: { environment: [ \"PW=secret:pw\" ] } }", false),
        ("home: maison\n# notify: { ntfy: https://ntfy.example/hunter2 }", true),
        ("stores: [ \"https://me:hunter2@git.example/store\" ]", true),
        ("notify: { ntfy: \"secret:topic\" }\noutdoor: { http: \"${WEATHER}\" }", false),
        ("x-all: &all { environment: { PW: hunter2 } }\napps: { a: { <<: *all } }", true),
        ("apps: { a: { environment: { PW: \"secret:pw\", TZ: \"${TZ}\" } }, b: ./b }", false),
    ];

    for (given, is_sealed) in cases {
        let mut text = given.to_string();
        let values = seal_text(&mut text);
        assert_eq!(is_sealed_text(&text), is_sealed, "{given}");
        assert!(!text.contains("hunter2"), "{text}");
        values.open_text(&mut text);
        assert_eq!(text, given);
    }
}

#[test]
fn a_witness_has_the_rest_of_the_text_and_cannot_apply_it() {
    let shown = |environment: &str| {
        let mut text = format!(
            "home: maison # été: hunter0\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nx-pw: &pw hunter2\n\
             services:\n  a:\n    image: n\n    environment:\n      {environment}\n      Z: *pw\n"
        );
        seal_text(&mut text);
        assert!(!text.contains("hunter"), "{text}");
        text
    };

    for line in ["PW: hunter2", "PW: 'hunter''2' # mine", "PW: \"hunter2\"", "PW: 1234\n      B: hunter3"] {
        let text = shown(line);
        assert!(text.contains("home: maison\n") && text.contains("PW: \"(sealed)\""), "{text}");
        let read = thermidor_yaml::parse(&text, "home.yaml", &BTreeMap::new(), &no_files);
        assert!(read.unwrap_err().render(false).contains("a witness has printed this file"));
    }

    for line in [
        "PW: |\n        hunter1\n        hunter2",
        "PW: hunter1\n        hunter2",
        "PW: \"a\n        hunter2\"",
    ] {
        shown(line);
    }
}

#[test]
fn a_witness_sees_every_change_but_that_of_a_sealed_value() {
    let changes = |new: &HomeSpec| {
        let mut old = sealed(home("a"), 1).0;
        assert!(old.assume_values_of(new));
        difference(Some(&old), new, &State::default()).to_string()
    };

    let mut new = home("b");
    assert_eq!(changes(&new), "nothing changes\n");
    new.services.get_mut("notes").unwrap().environment.remove("MODE");
    assert!(changes(&new).contains("MODE"), "{}", changes(&new));
}

#[test]
fn a_password_outside_of_the_sealed_values_is_named() {
    let warnings = |part: &str, on: &str| {
        let text = format!(
            "home: maison\napps: {{ wiki: a.yaml }}\nradiators:\n  salon:\n    heats: room\n    power: 250\n    \
             comfort: {{ target: 20 }}\n    sensor: {{ file: /t }}\n    \
             element: {{ power: 2000, http: {{ on: \"{on}\", off: \"http://plug/off\" }} }}\n"
        );
        let files = |path: &str| match path {
            "a.yaml" => Ok(format!("services: {{ a: {{ image: \"x:${{TAG}}\", {part} }} }}")),
            ".env" => Ok("DB_PASSWORD=hunter2\nTAG=latest".into()),
            _ => no_files(path),
        };
        let read = thermidor_yaml::parse_with_variables(&text, "home.yaml", &BTreeMap::new(), &files);
        let (spec, _, used) = read.unwrap_or_else(|errors| panic!("{}", errors.render(false)));
        spec.unsealed_passwords(&used).join("\n")
    };

    assert_eq!(warnings("command: [ $DB_PASSWORD ]", "http://plug/on?turn=on"), "");
    assert!(warnings("user: $DB_PASSWORD", "http://plug/on").contains("the value of DB_PASSWORD: wiki"));
    assert_eq!(warnings("", "http://me:pw@plug/on"), "");
}

/// A home with `hunter2` wherever a sensor, a plug, filler or a channel may have a password.
const SETTINGS: &str = r#"
home: maison
outdoor: { http: "https://weather.example/hunter2/now", unit: C }
presence: { command: [ who-is-home, hunter2 ] }
energy:
  price: { http: { url: "https://prices.example/?key=hunter2", headers: { X-Key: hunter2 } }, add: 0.2 }
  surplus: { http: "http://me:hunter2@meter/", factor: -1 }
filler: [ { name: folding, image: f, command: [ hunter2 ], environment: { KEY: hunter2 } } ]
notify:
  ntfy: https://ntfy.example/hunter2
  webhook: { url: "http://maison.local/hunter2" }
  heartbeat: https://beat.example/hunter2
radiators:
  salon:
    heats: room
    power: 250
    comfort: { target: 20 }
    sensor: { http: "http://probe/hunter2", unit: F, offset: 1 }
    case: { http: "http://case/hunter2", unit: C }
    meter: { http: "http://meter/hunter2" }
    air:
      co2: { http: "http://air/1/hunter2" }
      humidity: { http: "http://air/2/hunter2" }
      window: { http: "http://air/3/hunter2" }
      presence: { http: "http://air/4/hunter2" }
    element:
      power: 2000
      timer: true
      reports: { http: "http://plug/state?password=hunter2" }
      http: { on: "http://me:hunter2@plug/on", off: "http://plug/off?password=hunter2", body: '{"key": "hunter2"}' }
  bureau:
    heats: room
    power: 250
    comfort: { target: 20 }
    sensor: { file: /t, unit: C }
    element: { power: 500, timer: true, command: { on: [ heater, on, hunter2 ], off: [ heater, off, hunter2 ] } }
  cave:
    heats: room
    power: 250
    comfort: { target: 20 }
    sensor: { file: /t, unit: C }
    element: { power: 500, timer: true, http: { on: "http://:hunter2@localhost/1", off: "http://localhost/0" } }
"#;

fn settings() -> HomeSpec {
    let read = thermidor_yaml::parse(SETTINGS, "home.yaml", &BTreeMap::new(), &no_files);
    read.unwrap_or_else(|errors| panic!("{}", errors.render(false))).0
}

#[test]
fn sensors_plugs_filler_and_channels_are_sealed_and_open_as_they_were() {
    let (mut spec, values) = sealed(settings(), 1);
    let stored = serde_json::to_string(&spec).unwrap();
    assert!(!stored.contains("hunter2"), "{stored}");
    assert!(settings().has_clear_values() && !spec.has_clear_values());

    let mut on_witness = spec.clone();
    assert!(on_witness.assume_values_of(&settings()));
    assert_eq!(on_witness, settings());
    values.open_settings(&mut spec);
    assert_eq!(spec, settings());

    let mut text = SETTINGS.to_owned();
    seal_text(&mut text);
    assert!(text.contains("power: 2000") && !text.contains("hunter2"), "{text}");
    assert_eq!(thermidor_yaml::without_variables(&text), None);
    assert!(!thermidor_yaml::text_for_page(SETTINGS).unwrap().contains("hunter2"));
}

#[test]
fn a_sealed_url_still_says_whether_it_leads_to_the_home_itself() {
    let spec = sealed(settings(), 1).0;
    let is_local = |name: &str| spec.radiators[name].heating.element.as_ref().unwrap().switch.is_local();
    assert_eq!(["salon", "cave"].map(is_local), [false, true]);
    let warnings = spec.own_channel_warnings(&State::default());
    assert!(matches!(&warnings[..], [only] if only.contains("`notify.webhook`")), "{warnings:?}");
}

#[test]
fn text_from_the_engine_loses_its_passwords_and_stays_readable() {
    let only_in_command = [("REDIS_PASS".to_string(), UsedVariable::Set("s3 cr,t".into()))];
    let used = BTreeMap::from([("wiki".to_string(), only_in_command.into())]);
    let mask = ValueMask::of(&home("tree"), &used, vec!["sealed one\n".into()]);
    let cases = [
        (
            "mount //nas/a:/x, data: username=you,Password=other!,vers=3: no route",
            "mount //nas/a:/x, data: username=you,Password=***,vers=3: no route",
        ),
        ("wrong `tree` in a street", "wrong `***` in a street"),
        ("AUTH s3 cr,t; sealed one; xabc-123-defx", "AUTH ***; ***; x***x"),
        (
            "can't reach https://me:pw@host/a?b=1, token='a b' é",
            "can't reach https://host/a?b=1, token=*** é",
        ),
    ];

    for (text, masked) in cases {
        assert_eq!(mask.apply(text), masked);
    }

    let harmless = "postgres: authentication required for /var/lib/data, yes; password= is empty";
    assert_eq!(mask.apply(harmless), harmless);
}

#[test]
fn a_difference_shows_urls_without_login_and_query_and_still_sees_them_change() {
    let with = |password: &str| {
        let text = format!(
            "home: maison\nradiators:\n  salon:\n    heats: room\n    power: 250\n    comfort: {{ target: 20 }}\n    \
             sensor: {{ http: {{ url: \"http://probe/t?key={password}\" }} }}\n    element:\n      power: 2000\n      \
             http: {{ on: \"http://me:{password}@plug/on\", off: \"http://plug/cm?password={password}&cmnd=off\" }}\n"
        );
        let read = thermidor_yaml::parse(&text, "home.yaml", &BTreeMap::new(), &no_files);
        read.unwrap_or_else(|errors| panic!("{}", errors.render(false))).0
    };

    let shown = difference(Some(&with("hunter2")), &with("hunter3"), &State::default()).to_string();
    assert!(!shown.contains("hunter"), "{shown}");
    assert!(shown.contains("-> 2000 W, on http://plug/on, off http://plug/cm"), "{shown}");
    assert!(shown.contains("-> http://probe/t, valid"), "{shown}");
}

#[test]
fn sealed_wholesale_prices_keep_their_to_do() {
    for source in ["http: \"https://api.awattar.de/v1\"", "command: [ curl, \"https://api.awattar.de/v1\" ]"]
    {
        let text = format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nenergy: {{ price: {{ {source} }} }}"
        );
        let spec = thermidor_yaml::parse(&text, "home.yaml", &BTreeMap::new(), &no_files).unwrap().0;
        assert_eq!(
            Omission::all_in(&sealed(spec, 1).0, &State::default()),
            [Omission::Surcharge],
            "{source}"
        );
    }
}

#[test]
fn mail_to_the_homes_own_mailboxes_does_not_say_that_it_is_down() {
    let notifying = |to: &str| {
        let text = format!(
            "home: maison
radiators:
  salon: {{ heats: room, power: 250 }}
services:
  mail:
    recipe: mail
    settings: {{ domain: example.org, accounts: {{ marie: {{ password: \"secret:mail/marie\" }} }} }}
    volumes: [ \"mail:/srv/mail\" ]
volumes:
  mail: {{ size: 32g }}
notify: {{ to: {to}, smtp: {{ host: smtp.elsewhere.example }} }}
"
        );
        let read = thermidor_yaml::parse(&text, "home.yaml", &BTreeMap::new(), &no_files);
        read.unwrap_or_else(|errors| panic!("{}", errors.render(false))).0
    };
    let state = State::default();

    let own = notifying("[ marie@Example.org, paul@example.org ]");
    let warnings = own.own_channel_warnings(&state);
    assert!(matches!(&warnings[..], [only] if only.contains("`notify.to`")), "{warnings:?}");
    assert!(!own.notifies_from_outside(&state, &[]));

    let mixed = notifying("[ marie@example.org, marie@elsewhere.example ]");
    assert!(mixed.own_channel_warnings(&state).is_empty() && mixed.notifies_from_outside(&state, &[]));
}
