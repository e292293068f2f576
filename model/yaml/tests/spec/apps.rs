//! Apps: what the keys of a Compose service become.

use std::collections::BTreeMap;
use thermidor_model::spec::{
    AppPort, AppSpec, Condition, Dependency, EnvValue, HomeSpec, PartNetwork, PartSpec, Restart, SecretName,
};
use thermidor_yaml::FileError;
use thermidor_yaml::{HOME_FOLDER_VARIABLE, Notice, SpecErrors, parse};

pub(super) type Files<'a> = &'a [(&'a str, &'a str)];

/// Reads a home in `/srv/home` whose `lines` begin at line 4.
pub(super) fn read(lines: &str, files: Files<'_>) -> Result<(HomeSpec, Vec<Notice>), SpecErrors> {
    let text = format!(
        "home: maison\naddress: 192.168.1.50/24\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\n{lines}\n"
    );
    let env = [(HOME_FOLDER_VARIABLE, "/srv/home"), ("HOME", "/home/marie"), ("OF_SHELL", "shell")];
    let env: BTreeMap<String, String> = env.map(|(name, value)| (name.to_string(), value.to_string())).into();

    let file = |path: &str| {
        let found = files.iter().find(|(name, _)| *name == path);
        found.map(|(_, text)| text.to_string()).ok_or_else(|| FileError::Missing("it is not there".into()))
    };
    parse(&text, "home.yaml", &env, &file)
}

/// Reads the app `wiki` with `keys` in its entry, and returns it with all notices in one text.
pub(super) fn app_with(keys: &str, files: Files<'_>) -> (AppSpec, String) {
    let read = read(&format!("apps: {{ wiki: {{ compose: ./wiki, {keys} }} }}"), files);
    let (spec, notices) = read.unwrap_or_else(|errors| panic!("{}", errors.render(false)));
    let messages: Vec<String> = notices.iter().map(|notice| format!("{}:{notice}", notice.file)).collect();
    (spec.services["wiki"].app.as_deref().unwrap().clone(), messages.join("\n"))
}

pub(super) fn app(compose: &str) -> (AppSpec, String) {
    app_with("", &[("wiki/compose.yaml", compose)])
}

/// A Compose file whose service `a` has these keys.
pub(super) fn service(keys: &str) -> String {
    format!("services:\n  a: {{ image: x, {keys} }}\n")
}

fn part(keys: &str) -> (PartSpec, String) {
    let (app, messages) = app(&service(keys));
    (app.parts["a"].clone(), messages)
}

/// `NAME=value` of each variable, with spaces between them.
pub(super) fn variables(part: &PartSpec) -> String {
    let each = part.environment.iter().map(|(name, value)| match value {
        EnvValue::Plain(text) => format!("{name}={text}"),
        EnvValue::Secret(secret) => format!("{name}=<{}>", secret.0),
    });
    each.collect::<Vec<_>>().join(" ")
}

fn tcp(published: u16, target: u16) -> AppPort {
    AppPort { published, target, udp: false }
}

#[test]
fn the_radiators_keep_the_port_of_their_dhcp_client() {
    let (part, messages) = part(r#"ports: [ "68:68/udp", "68:68" ]"#);
    assert_eq!(part.ports, [tcp(68, 68)]);
    assert!(messages.contains("68/udp of a"), "{messages}");
}

#[test]
fn an_app_is_one_service_with_one_volume_and_needs_no_word() {
    let compose = "---\nversion: '3.8'\nx-same: &same { restart: unless-stopped }\nservices:\n  web:\n    <<: *same\n    \
        image: x\n    container_name: wiki_web\n    ports: [ '8080:80', '53:53/udp' ]\n    stop_grace_period: 20s\n    \
        depends_on: { db: { condition: service_healthy } }\n  db: { image: y, x-note: 1 }\n";
    let lines = "apps: { wiki: { compose: ./wiki/compose.yaml, heat: elastic } }\nfiller: [ wiki ]";
    let (spec, notices) = read(lines, &[("wiki/compose.yaml", compose)]).unwrap();

    assert_eq!(notices, []);
    let wiki = &spec.services["wiki"];
    assert_eq!((wiki.lan, wiki.own_network, wiki.stop_grace_s), (Some(true), true, 30));
    assert_eq!(wiki.ports.iter().map(|port| port.published).collect::<Vec<_>>(), [8080]);
    assert_eq!((wiki.volumes[0].volume.as_str(), wiki.volumes[0].path.as_str()), ("wiki", "/"));
    assert_eq!(spec.volumes["wiki"].size_bytes, 25 << 30);

    let app = wiki.app.as_deref().unwrap();
    assert_eq!((app.project.as_str(), app.folder.as_str()), ("wiki", "wiki"));
    let web = &app.parts["web"];
    assert_eq!(web.restart, Restart::Always);
    assert_eq!(web.ports, [tcp(8080, 80), AppPort { udp: true, ..tcp(53, 53) }]);
    let healthy = Dependency { condition: Condition::Healthy, is_optional: false, restarts: false };
    assert_eq!(web.depends_on["db"], healthy);
    let PartNetwork::Joined(joined) = &web.network else { panic!("{:?}", web.network) };
    assert_eq!(joined["default"].names.iter().collect::<Vec<_>>(), ["web", "wiki_web"]);
}

#[test]
fn only_ports_that_are_open_to_everybody_are_published() {
    let ports = "ports: [ '8000-8002:9000-9002', 80, '81:81/TCP', '127.0.0.1:82:82', '[::1]:83:83', '10.0.0.9:84:84', \
        '192.168.1.50:85:85', '0.0.0.0:81:81', { target: 86, published: '87' } ], expose: [ 88, 81 ]";
    let (a, messages) = part(ports);
    let open = [tcp(8000, 9000), tcp(8001, 9001), tcp(8002, 9002), tcp(81, 81), tcp(85, 85), tcp(87, 86)];
    assert_eq!(a.ports, open);
    assert_eq!(a.inner_ports, [88, 80, 82, 83, 84]);
    assert!(messages.contains("outside: 80 of a;") && messages.contains(": 83 of a, 84 of a;"), "{messages}");

    let compose = service("ports: [ '80:80', '443:443', '443:443/udp', '127.0.0.1:82:82' ]");
    let (app, messages) =
        app_with("ports: { 80: 8081, 443: none, 82: 82 }", &[("wiki/compose.yaml", &compose)]);
    assert_eq!(app.parts["a"].ports, [tcp(8081, 80), tcp(82, 82)]);
    assert_eq!(app.parts["a"].inner_ports, [443]);
    assert_eq!(messages, "");

    let (a, messages) = part("network_mode: host, ports: [ '80:80' ]");
    assert_eq!((a.network, a.ports.len()), (PartNetwork::Host, 0));
    assert!(messages.contains("`network_mode: host`"), "{messages}");
}

#[test]
fn variables_are_those_of_compose() {
    let (a, messages) = part("environment: [ A=1, A=2, 'R=^a?$', 'P=$1$$x', OF_SHELL, UNSET, 'E=$GONE' ]");
    assert_eq!(variables(&a), "A=2 E= OF_SHELL=shell P=$1$x R=^a?$");
    assert!(messages.contains("the last counts: A") && messages.contains("empty: GONE;"), "{messages}");
    assert!(!messages.contains("UNSET"), "{messages}");

    let (a, messages) = part("environment: { B: True, N: 1.10, O: 022, Q: '022', Y: yes, Z: 0 }");
    assert_eq!(variables(&a), "B=true N=1.1 O=18 Q=022 Y=yes Z=0");
    assert!(messages.contains("N is 1.1, O is 18;"), "{messages}");

    let keys = "env_file: [ a.env, { path: gone, required: false }, { path: raw.env, format: raw } ], \
        environment: { W: own }";
    let compose = service(keys);
    let files = [
        ("wiki/compose.yaml", compose.as_str()),
        ("wiki/a.env", "a.b=1\nOF_SHELL\nC: $W\nW=file\n"),
        ("wiki/raw.env", "R='$x'\n"),
    ];
    assert_eq!(variables(&app_with("", &files).0.parts["a"]), "C=own OF_SHELL=shell R='$x' W=own a.b=1");
}

#[test]
fn a_sealed_secret_stays_sealed() {
    let compose = service("env_file: .env, environment: { P: '${DB:-x}', DB2: }");
    let files = [("wiki/compose.yaml", compose.as_str()), ("wiki/.env", "DB=example\nDB2=$DB\n")];
    let (spec, _) =
        read("apps: { wiki: { compose: wiki, environment: { DB: 'secret:db' } } }", &files).unwrap();
    let app = spec.services["wiki"].app.as_deref().unwrap();
    assert_eq!(variables(&app.parts["a"]), "DB=<db> DB2=<db> P=<db>");
    assert_eq!(app.secrets().next(), Some(&SecretName("db".into())));
    assert_eq!(spec.secrets()["db"], ["apps.wiki.environment"]);
}

#[test]
fn limits_and_options_reach_the_engine() {
    let keys = "deploy: { resources: { limits: { memory: 1000M, cpus: '1', pids: 50 }, reservations: { devices: [ \
        { driver: nvidia, capabilities: [ gpu ] } ] } } }, shm_size: 128mb, memswap_limit: -1, tmpfs: '/tmp:size=1m', \
        ulimits: { nproc: 9, nofile: { soft: 1, hard: 2 } }, extra_hosts: { nas: '::1' }, dns: 1.1.1.1, \
        group_add: [ 44 ], devices: [ /dev/ttyUSB0, '/dev/a:/dev/b:r' ], sysctls: [ net.a=1 ], init: 'true'";

    let (a, messages) = part(keys);
    let options = a.options;

    assert_eq!(messages, "");
    assert_eq!(
        (options.memory_max_bytes, options.cpus_max, options.pids_limit),
        (Some(1000 << 20), Some(1.0), Some(50))
    );
    assert_eq!(
        (options.shm_size_bytes, options.memory_and_swap_bytes, options.init),
        (Some(128 << 20), Some(-1), true)
    );
    assert_eq!((options.ulimits["nproc"], options.ulimits["nofile"]), ((9, 9), (1, 2)));
    assert_eq!((options.tmpfs["/tmp"].as_str(), options.sysctls["net.a"].as_str()), ("size=1m", "1"));
    assert_eq!([options.extra_hosts, options.dns, options.group_add].concat(), ["nas:::1", "1.1.1.1", "44"]);
    let devices: Vec<_> =
        options.devices.iter().map(|d| format!("{} {} {}", d.host, d.path, d.permissions)).collect();
    assert_eq!(devices, ["/dev/ttyUSB0 /dev/ttyUSB0 rwm", "/dev/a /dev/b r"]);
    assert_eq!(options.device_requests[0].count, Some(-1));
    assert_eq!(part("cpus: 0").0.options.cpus_max, None);
}

#[test]
fn restarts_commands_and_health_tests() {
    for (keys, restart) in [
        ("restart: 'no'", Restart::No),
        ("restart: no", Restart::No),
        ("restart: 'on-failure:3'", Restart::OnFailureUpTo(3)),
        ("deploy: { restart_policy: { condition: on-failure, max_attempts: 2 } }", Restart::OnFailureUpTo(2)),
        ("deploy: { replicas: 1 }", Restart::OnFailure),
    ] {
        assert_eq!(part(keys).0.restart, restart, "{keys}");
    }

    let (a, messages) = part(r#"command: 'sh -c "a \"b\" \d" '''' && c', entrypoint: []"#);
    assert_eq!(a.command.unwrap(), ["sh", "-c", "a \"b\" d", ""]);
    assert_eq!(a.entrypoint, Some(Vec::new()));
    assert!(messages.contains("ends before `&`"), "{messages}");

    let health = part("healthcheck: { test: ping, retries: 5, x-a: 1 }").0.healthcheck.unwrap();
    assert_eq!((health.test.join(" "), health.retries, health.interval_ms), ("CMD-SHELL ping".into(), 5, 0));
}

#[test]
fn parts_find_one_another() {
    let (app, messages) = app(
        "services:\n  vpn: { image: x, container_name: tunnel, networks: { proxy: , inner: { \
        ipv4_address: 172.28.0.2 } } }\n  a: { image: x, network_mode: 'container:tunnel' }\n  b: { image: x, links: [ \
        'a:other' ], pid: 'service:vpn', network_mode: bridge }\nnetworks:\n  proxy: { external: true }\n  inner: { \
        internal: true, ipam: { config: [ { subnet: 172.28.0.0/16 } ] } }\n  unused: { driver: macvlan }\n",
    );

    assert_eq!(app.networks.keys().collect::<Vec<_>>(), ["default", "inner", "proxy"]);
    assert_eq!(app.parts["a"].network, PartNetwork::OfPart("vpn".into()));
    assert!(app.parts["a"].depends_on["vpn"].restarts);
    assert_eq!(app.parts["b"].depends_on.keys().collect::<Vec<_>>(), ["a", "vpn"]);

    let PartNetwork::Joined(joined) = &app.parts["vpn"].network else { panic!("{app:?}") };
    assert_eq!(joined["inner"].names.iter().collect::<Vec<_>>(), ["other", "tunnel", "vpn"]);
    assert_eq!(joined["inner"].ipv4_address, Some([172, 28, 0, 2].into()));
    assert!(messages.contains("proxy; other apps are reached at the home's address"), "{messages}");
}

#[test]
fn an_image_is_built_where_its_dockerfile_is() {
    let compose = "services:\n  a: { image: own, build: { context: ./src, target: t, args: [ A=1, OF_SHELL, GONE ] } }\n  \
        b: { image: 'own:latest' }\n  c: { image: x, build: 'https://example.org/x.git#latest' }\n  d: { image: y, build: . }\n";
    let (app, messages) = app_with("", &[("wiki/compose.yaml", compose), ("wiki/src/Dockerfile", "FROM x")]);

    let build = app.parts["a"].build.clone().unwrap();
    assert_eq!((build.context.as_str(), build.dockerfile.as_str()), ("wiki/src", "Dockerfile"));
    let args = [("A", "1"), ("OF_SHELL", "shell")].map(|(name, value)| (name.to_string(), value.to_string()));
    assert_eq!(build.args, BTreeMap::from(args));
    assert_eq!(app.parts["b"].build, Some(build));
    assert_eq!(app.parts["b"].build_target.as_deref(), Some("t"));

    let images: Vec<_> = app.parts.values().map(|part| part.image.as_deref()).collect();
    assert_eq!(images, [None, None, Some("x"), Some("y")]);
    assert!(messages.ends_with("`build:` is not used: c, d"), "{messages}");
}

#[test]
fn keys_without_effect_are_said_in_one_line() {
    let (_, messages) = app(
        "services:\n  a: { image: x, logging: { driver: none } }\n  b: { image: x, logging: {}, develop: {} }\n",
    );
    assert!(messages.starts_with("wiki/compose.yaml:2:18: wiki: without effect: `logging` ("), "{messages}");
    assert!(messages.contains("`develop`") && messages.lines().count() == 1, "{messages}");
}
