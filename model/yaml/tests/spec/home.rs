//! A complete home.yaml, and the defaults.

use std::collections::BTreeMap;
use thermidor_model::spec::{
    AddressSpec, EnvValue, HeatClass, Heats, HomeSpec, OnDegraded, RecipeSpec, SecretName, SensorSpec,
    VolumeDriver, VolumeSpec,
};
use thermidor_yaml::{FileError, no_files};
use thermidor_yaml::{Notice, SpecErrors, parse};

fn read(text: &str) -> Result<(HomeSpec, Vec<Notice>), SpecErrors> {
    parse(text, "home.yaml", &BTreeMap::new(), &|name| Err(FileError::Missing(format!("no file {name}"))))
}

fn read_valid(text: &str) -> HomeSpec {
    match read(text) {
        Ok((spec, _)) => spec,
        Err(errors) => panic!("{}", errors.render(false)),
    }
}

const HOME: &str = r#"
home: maison
address: 192.168.1.50/24
radiators:
  salon:
    heats: room
    power: 250
    sensor: { http: { url: "http://salon-sensor.lan/state", path: temperature } }
    comfort: { target: 20.0, schedule: { "22:00-06:00": 17.0 } }
  bureau:
    heats: room
    power: 120
    sensor: { file: /run/sensors/bureau }
    comfort: { target: 19.0 }
  ballon:
    heats: water
    tank: 200
    power: 400
    sensor: { simulated: { start: 48.0, loss_w_per_k: 2, capacity_kj_per_k: 837, outdoor: 15, speed: 1 } }
    comfort: { target: 55.0 }
placement: { move_gain_w: 60, minimum_stay: 30m, moves_per_day: 6 }
services:
  mail:
    recipe: mail
    settings:
      domain: example.org
      accounts: { marie: { password: secret:mail/marie, aliases: [contact, postmaster] } }
    volumes: [ "mail:/srv/mail" ]          # mailboxes, queue, keys
    backup: { every: 1h, to: [alice] }
  search:
    recipe: yacy
    heat: elastic
    volumes: [ "index:/opt/yacy_search_server/DATA" ]
  notes:
    image: example/notes:1
    environment: { TZ: Europe/Paris }
    ports: [ "8080:80" ]
    volumes: [ "notes:/data" ]
    place: { never: [ballon] }
volumes:
  mail:  { size: 50g, replicas: 3, durability: 2, on_degraded: continue }
  index: { size: 100g, replicas: 2 }
  notes: { size: 5g }
notify: { to: [marie@elsewhere.example], smtp: { host: smtp.elsewhere.example, user: marie, password: secret:notify } }
"#;

#[test]
fn the_example_home_yaml_is_read() {
    let (spec, notices) = read(HOME).unwrap_or_else(|e| panic!("{}", e.render(false)));
    assert_eq!(spec.home.as_str(), "maison");
    assert_eq!(spec.address, Some(AddressSpec { ip: "192.168.1.50".parse().unwrap(), prefix: 24 }));
    assert_eq!(spec.radiators["ballon"].heats, Heats::Water { tank_l: 200.0 });
    let comfort = spec.radiators["salon"].comfort.clone().unwrap();
    assert_eq!(
        (comfort.target_at(12 * 60), comfort.target_at(23 * 60), comfort.target_at(60)),
        (20.0, 17.0, 17.0)
    );
    assert!(matches!(spec.radiators["salon"].sensor, Some(SensorSpec::Http { stale_s: 300, .. })));
    assert!(matches!(spec.radiators["bureau"].sensor, Some(SensorSpec::File { stale_s: 600, .. })));
    assert_eq!((spec.placement.minimum_stay_s, spec.placement.moves_per_day), (1800, 6));

    let mail = &spec.services["mail"];
    let ports: Vec<_> = mail.ports.iter().map(|p| (p.published, p.target, p.proxy_protocol)).collect();
    assert_eq!(ports, [25, 465, 587, 993].map(|p| (p, p, true)));
    assert_eq!((mail.stop_grace_s, mail.restart, mail.heat), (10, true, HeatClass::Steady));
    let Some(RecipeSpec::Mail(settings)) = &mail.recipe else { panic!("{:?}", mail.recipe) };
    assert_eq!((settings.domain.as_str(), settings.hostname.as_str()), ("example.org", "mail.example.org"));
    assert_eq!(settings.accounts["marie"].password, SecretName("mail/marie".into()));
    assert_eq!(settings.accounts["marie"].aliases.len(), 2);

    let search = &spec.services["search"];
    assert_eq!((search.stop_grace_s, search.ports[0].published, search.heat), (60, 8090, HeatClass::Elastic));
    assert_eq!(search.volumes[0].path, "/opt/yacy_search_server/DATA");

    let notes = &spec.services["notes"];
    assert_eq!(notes.environment["TZ"], EnvValue::Plain("Europe/Paris".into()));
    assert!(notes.place.never.contains("ballon"));

    let volume = |size_g: u64, replicas, durability| VolumeSpec {
        size_bytes: size_g << 30,
        replicas,
        durability,
        is_replicas_given: false,
        is_durability_given: false,
        on_degraded: OnDegraded::Continue,
        driver: VolumeDriver::Replicated,
    };
    let read = |name: &str| VolumeSpec {
        is_replicas_given: false,
        is_durability_given: false,
        ..spec.volumes[name].clone()
    };
    assert_eq!(read("mail"), volume(50, 3, 2));
    assert_eq!(read("index"), volume(100, 2, 2));
    assert_eq!(read("notes"), volume(5, 3, 2));

    let smtp = spec.notify.unwrap().smtp.unwrap();
    assert_eq!((smtp.port, smtp.tls), (465, true));
    assert_eq!(smtp.password, Some(SecretName("notify".into())));

    let messages: Vec<String> = notices.iter().map(ToString::to_string).collect();
    assert_eq!(messages, [""; 0]);

    let backup = spec.services["mail"].backup.as_ref().unwrap();
    assert_eq!(
        (backup.interval_ms, backup.test_restore_interval_ms, backup.retry_ms),
        (3_600_000, 7 * 86_400_000, 120_000)
    );
    assert_eq!(backup.to.iter().map(|f| f.as_str()).collect::<Vec<_>>(), ["alice"]);
}

#[test]
fn a_home_without_services_or_radiators_is_valid() {
    let spec = read_valid("home: maison\n");
    assert!(spec.services.is_empty() && spec.radiators.is_empty() && spec.address.is_none());
    assert!(read_valid("home: maison\nservices:\nvolumes: {}\n").services.is_empty());
}

#[test]
fn replicas_follow_the_number_of_radiators() {
    for (radiators, replicas, durability) in [(1, 1, 1), (2, 2, 2), (3, 3, 2), (5, 3, 2)] {
        let mut text = "home: maison\nvolumes: { data: }\nradiators:\n".to_string();
        for i in 0..radiators {
            text.push_str(&format!("  r{i}: {{ heats: room, power: 250 }}\n"));
        }
        let volume = read_valid(&text).volumes["data"].clone();
        assert_eq!((volume.replicas, volume.durability, volume.size_bytes), (replicas, durability, 10 << 30));
    }

    let one = "home: maison\nvolumes: { data: { replication: none } }\nradiators: { r: { heats: room, power: 9 } }\n";
    assert_eq!(read_valid(one).volumes["data"].driver, VolumeDriver::Local);
}

#[test]
fn a_shared_volume_is_a_folder_that_every_radiator_has() {
    let text = "home: maison\nvolumes: { data: { driver: shared, path: /mnt/ceph/data/ } }\n\
                radiators: { a: { heats: room, power: 9 }, b: { heats: room, power: 9 } }\n";
    let volume = &read_valid(text).volumes["data"];
    assert_eq!(volume.driver, VolumeDriver::Shared { path: "/mnt/ceph/data".into() });
    assert_eq!((volume.replicas, volume.durability, volume.size_bytes), (2, 1, 0));
}

fn service(lines: &str) -> String {
    format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices:\n  web:\n    image: x\n{lines}"
    )
}

#[test]
fn variables_in_env_files_have_the_values_that_compose_gives_them() {
    let text = service("    env_file: [one.env, two.env]\n    environment: { A: yaml, B: yaml }\n");
    let env: BTreeMap<String, String> = [("A".to_string(), "shell".to_string())].into();
    let files = |name: &str| match name {
        "one.env" => Ok("C=one\nD=one\n".to_string()),
        "two.env" => Ok("A=two\nB=two\nC=two\nALL=$A $B $C $D\n".to_string()),
        other => Err(FileError::Missing(format!("no file {other}"))),
    };

    let (spec, _) = parse(&text, "home.yaml", &env, &files).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(spec.services["web"].environment["ALL"], EnvValue::Plain("shell yaml two one".into()));
}

#[test]
fn the_environment_combines_variables_env_files_and_secrets() {
    let text = service(
        "    env_file: [web.env, { path: gone.env, required: false }]\n    environment:\n      - A=${COLOUR:-red}\n      - B=secret:web/b\n      - PASSED\n      - UNSET\n      - V=1.10\n",
    );
    let env: BTreeMap<String, String> = [("PASSED".to_string(), "on".to_string())].into();
    let files = |name: &str| match name {
        "web.env" => Ok("A=overridden\nC='x y'\nD=${PASSED}\n".to_string()),
        other => Err(FileError::Missing(format!("no file {other}"))),
    };

    let (spec, notices) = parse(&text, "home.yaml", &env, &files).unwrap_or_else(|e| panic!("{e}"));

    let plain = |t: &str| EnvValue::Plain(t.to_string());
    let expected: BTreeMap<String, EnvValue> = [
        ("A", plain("red")),
        ("B", EnvValue::Secret(SecretName("web/b".into()))),
        ("C", plain("x y")),
        ("D", plain("on")),
        ("PASSED", plain("on")),
        ("V", plain("1.10")),
    ]
    .map(|(k, v)| (k.to_string(), v))
    .into();
    assert_eq!(spec.services["web"].environment, expected);
    let messages: Vec<&str> = notices.iter().map(|n| n.message.as_str()).collect();
    assert_eq!(messages, ["gone.env is left out: no file gone.env", "`UNSET` is not set here: left out"]);
}

#[test]
fn numbers_in_an_environment_stay_as_written() {
    let spec = read_valid(&service(
        "    environment: { A: 1.10, B: 0755, C: yes, D: true, E: 1e3, F: \"\", G: 0x1F }\n",
    ));
    let env = &spec.services["web"].environment;
    let shown: Vec<(&str, &EnvValue)> = env.iter().map(|(k, v)| (k.as_str(), v)).collect();
    let expected =
        [("A", "1.10"), ("B", "0755"), ("C", "yes"), ("D", "true"), ("E", "1e3"), ("F", ""), ("G", "0x1F")];
    assert_eq!(shown.len(), expected.len());
    for ((key, value), (name, text)) in shown.into_iter().zip(expected) {
        assert_eq!((key, value), (name, &EnvValue::Plain(text.to_string())));
    }
}

#[test]
fn tags_and_pasted_documents_keep_their_meaning() {
    for (written, meant) in [
        ("!!binary aGk=", "hi"),
        ("!!str null", "null"),
        ("! null", "null"),
        ("!!int 0x10", "0x10"),
        ("!!int '0x10'", "16"),
        ("!reset a", "a"),
        ("*earlier", "b"),
        ("|\n        last line", "last line\n"),
    ] {
        let spec = read_valid(&format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\n\
             x-odd: {{ a: &earlier b, a: c, [d]: e, '<<': f }}\n---\n\
             services:\n  web:\n    image: x\n    environment:\n      A: {written}"
        ));
        assert_eq!(spec.services["web"].environment["A"], EnvValue::Plain(meant.into()), "{written}");
    }
}

#[test]
fn aliases_nodes_and_depth_are_limited() {
    let copies =
        |items: usize, aliases: usize| format!("[&a [{}], {}]", "x,".repeat(items), "*a,".repeat(aliases));
    let nested = |depth: usize| format!("{}x{}", "[".repeat(depth), "]".repeat(depth));
    for (within, beyond) in
        [(copies(1, 1000), copies(1, 1001)), (copies(999, 98), copies(999, 99)), (nested(47), nested(48))]
    {
        read_valid(&format!("home: maison\nx-a: {within}\n"));
        let errors = read(&format!("home: maison\nx-a: {beyond}\n")).unwrap_err();
        assert!(errors.to_string().contains("too large or too deep"), "{errors}");
    }
}

#[test]
fn yaml_anchors_and_merge_keys_work() {
    let text = "home: maison\nx-room: &room { heats: room, power: 250 }\nradiators:\n  salon: *room\n  bureau: { <<: *room, power: 120 }\n";
    let (spec, notices) = read(text).unwrap_or_else(|e| panic!("{}", e.render(false)));
    assert_eq!((spec.radiators["salon"].power_w, spec.radiators["bureau"].power_w), (250.0, 120.0));
    assert_eq!(notices[0].to_string(), "2:1: `x-room` is ignored: extensions have no effect");
}

#[test]
fn a_service_shares_the_syntax_of_apps_but_not_their_rules() {
    let lines = "    ports: [ 8080:80/TCP ]\n    volumes: [ 'c:/a//b/:ro,rw' ]\n";
    let spec = read_valid(&format!("{}volumes: {{ c: }}\n", service(lines)));
    let web = &spec.services["web"];
    assert_eq!((web.ports[0].published, web.ports[0].target), (8080, 80));
    assert_eq!((web.volumes[0].path.as_str(), web.volumes[0].read_only), ("/a//b", true));

    for (line, refusal) in [
        ("ports: [ '${UNSET}:80:80' ]", "binds to"),
        ("ports: [ { target: 53, published: 53, protocol: udp } ]", "udp is refused"),
        ("volumes: [ { source: ./a, target: /a } ]", "a bind mount"),
        ("volumes: [ /a ]", "has no name"),
        ("volumes: [ a ]", "has no path"),
        ("env_file: { path: a, format: raw }", "`env_file.format` is refused"),
    ] {
        let errors = read(&service(&format!("    {line}\n"))).unwrap_err();
        assert!(errors.to_string().contains(refusal), "{errors}");
    }
}

#[test]
fn a_long_port_may_repeat_its_protocol() {
    let port = |keys: &str| service(&format!("    ports: [ {{ published: 8080, {keys} }} ]\n"));
    assert_eq!(read_valid(&port("target: 80/tcp, protocol: tcp")).services["web"].ports[0].target, 80);
    assert!(read(&port("target: 80/udp, protocol: tcp")).is_err());
}

#[test]
fn a_tag_decides_whether_a_key_merges() {
    read_valid("!!merge '<<': { home: maison }\nx-a: { !!str <<: 1 }\n");
}

#[test]
fn long_and_short_compose_forms_are_equal() {
    let short = read_valid(&format!(
        "{}volumes: {{ data: }}\n",
        service(
            "    command: run --name 'a b'\n    ports: [\"8080:80\"]\n    volumes: [data:/data:ro]\n    healthcheck: { test: curl -f localhost, interval: 1m30s }\n"
        )
    ));
    let long = read_valid(&format!(
        "{}volumes: {{ data: }}\n",
        service(
            "    command: [run, --name, a b]\n    ports: [{ target: 80, published: \"8080\", protocol: tcp }]\n    volumes: [{ type: volume, source: data, target: /data, read_only: true }]\n    healthcheck: { test: [CMD-SHELL, curl -f localhost], interval: 90s }\n"
        )
    ));
    assert_eq!(short, long);
}

#[test]
fn missing_health_check_fields_are_left_to_the_image() {
    let health = |fields: &str| {
        let spec = read_valid(&service(&format!("    healthcheck: {{ {fields} }}\n")));
        spec.services["web"].healthcheck.clone().unwrap()
    };

    let given = health("retries: 5");
    let times = (given.interval_ms, given.timeout_ms, given.start_period_ms);
    assert_eq!((given.test.len(), times, given.retries), (0, (0, 0, 0), 5));

    let full = given.with_defaults();
    assert_eq!((full.interval_ms, full.timeout_ms, full.start_period_ms), (30_000, 30_000, 0));
    assert_eq!((full.retries, health("interval: 1m").with_defaults().retries), (5, 3));
    assert!(!given.is_off());

    for off in ["disable: true", "test: [NONE]", "disable: true, test: \"true\""] {
        assert!(health(off).is_off(), "{off}");
    }
}

#[test]
fn a_folder_of_a_volume_can_be_mounted() {
    let mounted = |service_keys: &str, options: &str| {
        let text = format!(
            "{}volumes: {{ data: }}\n",
            service(&format!(
                "{service_keys}    volumes: [{{ source: data, target: /data, volume: {{ {options} }} }}]\n"
            ))
        );
        let (spec, notices) = read(&text).unwrap_or_else(|e| panic!("{}", e.render(false)));
        let ignored = notices.iter().filter(|notice| notice.to_string().contains("is ignored")).count();
        (spec.services["web"].volumes[0].subpath.clone(), ignored)
    };

    assert_eq!(mounted("", "subpath: uploads/./photos/"), (Some("uploads/photos".into()), 0));
    assert_eq!(mounted("", "subpath: ."), (None, 0));
    assert_eq!(mounted("", "nocopy: true, subpath: one"), (Some("one".into()), 1));
    let search = "    recipe: yacy\n";
    assert_eq!(mounted(search, "subpath: one"), (None, 1), "a recipe needs the whole volume");
}

#[test]
fn a_recipe_that_cannot_write_its_data_gets_a_warning() {
    let recipes = [
        ("mail", "{ domain: a.b }", "/srv/mail"),
        ("vault", "{ lend: 1g }", "/srv/vault"),
        ("web", "{}", "/srv/web"),
        ("yacy", "{}", "/opt/yacy_search_server/DATA"),
    ];
    for (recipe, settings, at) in recipes {
        let warning = |mount: &str| {
            let text = format!(
                "services:\n  it:\n    volumes: [ '{mount}' ]\n    recipe: {recipe}\n    settings: {settings}\n\
                 volumes: {{ data: }}\nhome: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\n"
            );
            let (_, notices) = read(&text).unwrap_or_else(|e| panic!("{}", e.render(false)));
            let found = notices.into_iter().find(|notice| notice.message.contains("will not start"))?;
            assert_eq!((found.place.line, found.place.column), (3, 16));
            Some(found.message)
        };

        assert!(warning("data:/srv/mial").unwrap().contains(&format!("write `\"data:{at}\"`")), "{recipe}");
        assert!(warning(&format!("data:{at}:ro")).unwrap().contains("remove `:ro`"), "{recipe}");
        for right in ["data".to_string(), format!("data:{at}"), format!("data:{at}/")] {
            assert_eq!(warning(&right), None, "{recipe}: {right}");
        }
    }
}

#[test]
fn a_vault_has_default_terms_and_exceptions_per_friend() {
    let text = r#"
home: maison
radiators: { salon: { heats: room, power: 250 } }
services:
  vault:
    recipe: vault
    settings:
      addresses: ["maison.example.org:7746", "[2001:db8::1]", "2001:db8::2"]
      lend: 50g
      friends: { alice: { lend: 100g, up: 2m, hours: ["22:00-06:00"] }, bob: { down: 1m } }
    volumes: [ "vault:/srv/vault" ]
volumes: { vault: { size: 300g } }
"#;

    let (spec, _) = read(text).unwrap_or_else(|e| panic!("{}", e.render(false)));
    let Some(RecipeSpec::Vault(vault)) = &spec.services["vault"].recipe else { panic!() };
    let of = |name: &str| vault.terms(&name.parse().unwrap());
    let (lent, alice) = of("alice");
    assert_eq!((lent, alice.up_bytes_s, alice.hours.len()), (100 << 30, Some(2 << 20), 1));
    assert_eq!((of("bob").0, of("bob").1.down_bytes_s), (50 << 30, Some(1 << 20)));
    assert_eq!(of("carol").0, 50 << 30);
    assert_eq!(vault.addresses.len(), 3);
    assert_eq!(spec.services["vault"].ports[0].published, 7746);
}

#[test]
fn a_yacy_password_must_be_a_secret_and_is_optional() {
    let search = |settings: &str| {
        let text = format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices: {{ search: {{ recipe: yacy, {settings} volumes: [index] }} }}\nvolumes: {{ index: }}\n"
        );
        read(&text)
    };
    let password = |spec: &HomeSpec| match &spec.services["search"].recipe {
        Some(RecipeSpec::Yacy(yacy)) => yacy.password.clone(),
        other => panic!("{other:?}"),
    };

    let (with, _) = search("settings: { password: secret:search },").unwrap();
    assert_eq!(password(&with), Some(SecretName("search".into())));

    let clear = search("settings: { password: sesame },").unwrap_err().to_string();
    assert!(clear.contains("must not be in the file") && !clear.contains("sesame"), "{clear}");

    let (without, _) = search("").unwrap();
    let written = serde_json::to_string(&without.services["search"]).unwrap();
    assert!(!written.contains("password") && !written.contains("init"), "{written}");
}

#[test]
fn references_to_secrets_have_their_position() {
    let text = "home: maison
radiators: { salon: { heats: room, power: 250 } }
services:
  mail: { recipe: mail, settings: { domain: a.b, accounts: { marie: { password: \"secret:mail/marie\" } } }, volumes: [mail] }
  web: { image: x, environment: { A: \"secret:web\", B: \"secret:web\", C: plain } }
  search: { recipe: yacy, settings: { password: \"secret:search\" }, volumes: [index] }
volumes: { mail: , index: }
notify: { to: a@b.c, smtp: { host: s, user: u, password: \"secret:notify\" } }
";

    let spec = parse(text, "home.yaml", &BTreeMap::new(), &no_files).unwrap().0;
    let shown: Vec<String> =
        spec.secrets().iter().map(|(name, paths)| format!("{name}: {}", paths.join(" "))).collect();
    let expected = [
        "mail/marie: services.mail.settings.accounts.marie.password",
        "notify: notify.smtp.password",
        "search: services.search.settings.password",
        "web: services.web.environment.A services.web.environment.B",
    ];
    assert_eq!(shown, expected);

    assert_eq!(
        thermidor_model::problem::sentences_of(
            &spec.missing_secrets(&["mail/mari", "notify", "search", "web"].into())
        ),
        ["`services.mail.settings.accounts.marie.password`: there is no secret mail/marie (did you mean \
          `secret:mail/mari`?): run `thermidor secret set mail/marie`"]
    );

    assert_eq!(spec.unused_secret("web"), None);
    let unused = "nothing in home.yaml refers to `secret:mail/mari`; did you mean mail/marie?";
    assert_eq!(spec.unused_secret("mail/mari").unwrap(), unused);
}
