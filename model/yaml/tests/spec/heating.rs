//! The keys for making heat: what they become, their secrets and their changes.

use std::collections::BTreeMap;
use thermidor_model::Command;
use thermidor_model::backup::Window;
use thermidor_model::spec::{
    AirMailSpec, FillerSpec, HomeSpec, MqttSpec, PriceSpec, RoomSpec, SecretName, SensorSpec, SwitchSpec,
};
use thermidor_model::state::State;
use thermidor_model::testing::{done, joined};
use thermidor_yaml::{Entry, adds_only, difference, no_files, parse, with_entries};

fn read(text: &str) -> (HomeSpec, Vec<String>) {
    let read = parse(text, "home.yaml", &BTreeMap::new(), &no_files);
    let (spec, notices) = read.unwrap_or_else(|e| panic!("{}", e.render(false)));
    (spec, notices.iter().map(ToString::to_string).collect())
}

/// A home with more keys in its radiator, and more lines at the top level.
fn home(keys: &str, top: &str) -> HomeSpec {
    read(&format!("home: maison\nradiators: {{ salon: {{ heats: room, power: 250, {keys} }} }}\n{top}\n")).0
}

fn secret(name: &str) -> SecretName {
    SecretName(name.into())
}

const ALL: &str = r#"home: maison
mqtt: { host: broker.lan, tls: true, user: thermidor, password: "secret:mqtt", home_assistant: ha }
outdoor: { http: { url: "http://ha/out", token: secret:out }, unit: F }
presence: { http: { url: "http://ha/anybody", token: secret:anybody } }
energy:
  price: { http: { url: "http://evcc/grid", headers: { Key: secret:price } }, factor: 0.01, add: 0.15 }
  feed_in: 0.08
  surplus: { http: { url: "http://meter/w", token: secret:meter }, unit: kW, factor: -1 }
  co2: 60
filler: [ batch, { service: load }, { recipe: boinc, settings: { project: secret:url, key: secret:key } }, load ]
radiators:
  salon:
    heats: room
    power: 250
    idle: 12
    limit: 200
    quiet: { "22:00-07:00": 60 }
    socket: 2300
    fallback: 25
    sensor: { mqtt: zigbee2mqtt/salon }
    case: { hwmon: { chip: nct6775, input: SYSTIN } }
    element: { power: 1000, timer: true, mqtt: { topic: cmnd/plug/POWER, on: on, off: Off } }
    comfort: { target: 20, band: 1, away: 15 }
    air:
      co2: { http: { url: "http://ha/co2", token: secret:co2 } }
      humidity: { mqtt: { topic: air, path: rh, stale: 3h } }
      window: { mqtt: window }
      presence: { file: { path: /run/there, stale: 168h } }
      mail: { co2: 1400, humidity: 70, window: 30m, presence: [away, "00:00-06:00"] }
    room: { loss_w_per_k: 18, capacity_kj_per_k: 2400, sun: 0.6, gains: 40 }
  tank:
    heats: water
    tank: 200
    power: 400
    sensor: { file: /run/tank, unit: mC }
    case: { thermal: acpitz }
    case_limit: 70
    element: { power: 2000, timer: true, http: { on: "http://ha/on", off: "http://ha/off", body: '{"id": 1}', token: secret:plug } }
    comfort: { target: 55, minimum: 40, surplus: 62, disinfect: 72h }
services:
  batch: { image: batch, heat: elastic }
  load: { image: load, heat: elastic }
notify: { to: a@b.c, smtp: { host: s.c } }
"#;

#[test]
fn every_key_is_read() {
    let (spec, notices) = read(ALL);
    assert_eq!(notices, Vec::<String>::new());
    let broker = MqttSpec {
        host: "broker.lan".into(),
        port: 8883,
        tls: true,
        user: Some("thermidor".into()),
        password: Some(secret("mqtt")),
        home_assistant: Some("ha".into()),
        declines_home_assistant: false,
    };
    assert_eq!(spec.heating.mqtt, Some(broker));

    let service = |name: &str| FillerSpec::Service(name.parse().unwrap());
    let boinc = FillerSpec::Boinc { project: secret("url"), key: secret("key") };
    assert_eq!(spec.heating.filler, [service("batch"), service("load"), boinc, FillerSpec::Load]);

    let salon = &spec.radiators["salon"].heating;
    assert_eq!(
        (salon.idle_w, salon.limit_w, salon.socket_w, salon.fallback_w),
        (12.0, Some(200.0), Some(2300.0), Some(25.0))
    );
    assert_eq!(salon.quiet, [(Window { from: 1320, to: 420 }, 60.0)]);
    assert_eq!((salon.band_k, salon.away_c), (Some(1.0), Some(15.0)));
    assert_eq!(salon.case, Some(SensorSpec::Hwmon { chip: "nct6775".into(), input: "SYSTIN".into() }));
    let mail = AirMailSpec {
        co2_ppm: Some(1400.0),
        humidity_percent: Some(70.0),
        window_s: Some(1800),
        presence_hours: vec![Window { from: 0, to: 360 }],
        presence_away: true,
    };
    assert_eq!(salon.air.mail, mail);

    assert_eq!(
        salon.room,
        Some(RoomSpec {
            loss_w_per_k: 18.0,
            capacity_kj_per_k: 2400.0,
            sun_m2: 0.6,
            gains_w: 40.0,
            year_kwh: None
        })
    );

    let tank = &spec.radiators["tank"].heating;
    assert_eq!(
        (tank.minimum_c, tank.surplus_c, tank.disinfect_interval_s),
        (Some(40.0), Some(62.0), Some(72 * 3600))
    );
}

#[test]
fn every_key_is_shown_when_it_is_added() {
    let old = "home: maison\nradiators: { salon: { heats: room, power: 250, comfort: { target: 20 } } }\n";
    let shown = difference(Some(&read(old).0), &read(ALL).0, &State::default()).to_string();
    let expected = r#"+ mqtt: broker.lan:8883, TLS, user thermidor, password secret:mqtt, Home Assistant under ha
+ outdoor: http://ha/out, token secret:out, valid for 5m, in F
+ presence: http://ha/anybody, token secret:anybody, valid for 5m
+ energy.price: http://evcc/grid, Key: secret:price, valid for 5m, times 0.01, and 0.15 €/kWh more
+ energy.feed_in: 0.08 €/kWh
+ energy.surplus: http://meter/w, token secret:meter, valid for 5m, times -1000
+ energy.co2: 60 g/kWh
+ filler: batch, load, boinc for secret:url with secret:key, plain load  (radiators use power to make heat)
+ radiators.salon.sensor: mqtt zigbee2mqtt/salon, valid for 2h
+ radiators.salon.idle: 12 W
+ radiators.salon.limit: 200 W
+ radiators.salon.quiet: 60 W at 22:00-07:00
+ radiators.salon.socket: 2300 W
+ radiators.salon.fallback: 25 W
+ radiators.salon.case: SYSTIN of hwmon nct6775
+ radiators.salon.element: 1000 W, mqtt cmnd/plug/POWER, on on, off Off
+ radiators.salon.comfort.band: 1 K
+ radiators.salon.comfort.away: 15 °C
+ radiators.salon.air.co2: http://ha/co2, token secret:co2, valid for 5m
+ radiators.salon.air.humidity: rh of mqtt air, valid for 3h
+ radiators.salon.air.window: mqtt window, valid for 168h
+ radiators.salon.air.presence: file /run/there, valid for 168h
+ radiators.salon.air.mail: CO2 above 1400 ppm, humidity above 70 %, window open for 30m, presence while away, presence at 00:00-06:00
+ radiators.salon.room: 18 W/K, 2400 kJ/K, sun 0.6 m², gains 40 W
+ radiators.tank: water of 200 l, 400 W  (expected: it has not joined yet, see `thermidor invite`)
+ radiators.tank.case: thermal acpitz
+ radiators.tank.case_limit: 70 °C
+ radiators.tank.element: 2000 W, on http://ha/on, off http://ha/off, body {"id": 1}, token secret:plug
+ radiators.tank.comfort.minimum: 40 °C
+ radiators.tank.comfort.surplus: 62 °C
+ radiators.tank.comfort.disinfect: 72h
+ services.batch: batch
+ services.load: load
+ notify: a@b.c through s.c:465
"#;
    assert_eq!(shown, expected);
}

#[test]
fn the_order_of_filler_is_a_change_and_a_removed_limit_needs_consent() {
    let shown = |from: &str, to: &str| {
        difference(Some(&read(ALL).0), &read(&ALL.replace(from, to)).0, &State::default())
    };

    let swapped = shown("batch, { service: load }", "{ service: load }, batch");
    assert!(
        swapped.to_string().contains("-> load, batch, boinc") && !swapped.removes_or_loses(),
        "{swapped}"
    );

    let unlimited = shown("    socket: 2300\n", "");
    assert_eq!(unlimited.to_string(), "- radiators.salon.socket: 2300 W\n");
    assert!(unlimited.removes_or_loses());
}

#[test]
fn what_is_stored_is_the_same_as_its_file() {
    let tenths = ALL.replace("unit: F", "unit: F, factor: 0.7");
    for text in [ALL, &tenths] {
        let spec = read(text).0;
        let stored: HomeSpec = serde_json::from_str(&serde_json::to_string(&spec).unwrap()).unwrap();
        assert_eq!(stored, spec);
    }
    assert!(!serde_json::to_string(&home("comfort: { target: 20 }", "")).unwrap().contains("heating"));
}

#[test]
fn every_secret_is_found() {
    let spec = read(ALL).0;
    let found: Vec<String> =
        spec.secrets().iter().map(|(name, paths)| format!("{name}: {}", paths.join(" "))).collect();
    let expected = [
        "anybody: presence.http.token",
        "co2: radiators.salon.air.co2.http.token",
        "key: filler.settings.key",
        "meter: energy.surplus.http.token",
        "mqtt: mqtt.password",
        "out: outdoor.http.token",
        "plug: radiators.tank.element.http.token",
        "price: energy.price.http.headers.Key",
        "url: filler.settings.project",
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_host_is_enough_for_a_broker() {
    let broker = |given: &str| {
        let mqtt = home("", &format!("mqtt: {given}")).heating.mqtt.unwrap();
        (mqtt.host, mqtt.port, mqtt.home_assistant)
    };
    assert_eq!(broker("broker.lan"), ("broker.lan".into(), 1883, None));
    assert_eq!(broker("{ host: b, home_assistant: true }"), ("b".into(), 1883, Some("homeassistant".into())));
    assert_eq!(broker("{ host: \"fd00::1\", port: 1, home_assistant: false }"), ("fd00::1".into(), 1, None));
}

#[test]
fn a_price_is_fixed_or_by_hours() {
    let price =
        |given: &str| home("", &format!("energy: {{ price: {given} }}")).heating.energy.price.unwrap();
    assert_eq!(price("0.25"), PriceSpec::Fixed { usual: 0.25, hours: vec![] });
    let night = vec![(Window { from: 1320, to: 360 }, -0.02)];
    assert_eq!(
        price("{ \"22:00-06:00\": -0.02, usual: 0.25 }"),
        PriceSpec::Fixed { usual: 0.25, hours: night }
    );
}

#[test]
fn a_surplus_by_mqtt_is_soon_stale_and_a_price_late() {
    let energy = home("", "mqtt: b\nenergy: { price: { mqtt: p }, surplus: { mqtt: s } }").heating.energy;
    let topic = |topic: &str, stale_s| SensorSpec::Mqtt { topic: topic.into(), path: String::new(), stale_s };
    assert_eq!(energy.surplus, Some(topic("s", 300)));
    assert_eq!(energy.price, Some(PriceSpec::Read { from: topic("p", 86_400), add: None }));
}

#[test]
fn units_lead_to_celsius() {
    let cases = [
        ("unit: C", 20.0),
        ("unit: F", 68.0),
        ("unit: °F", 68.0),
        ("unit: K", 293.15),
        ("unit: mC", 20_000.0),
        ("factor: 0.1", 200.0),
        ("unit: F, factor: 0.1", 680.0),
    ];

    for (keys, number) in cases {
        let spec = home(&format!("sensor: {{ file: /t, {keys} }}"), "");
        let Some(SensorSpec::Converted { factor, offset, .. }) = spec.radiators["salon"].sensor else {
            panic!("{keys}")
        };
        assert!((number * factor + offset - 20.0).abs() < 1e-9, "{keys}");
    }
}

#[test]
fn on_and_off_stay_as_written() {
    let switch = |given: &str| {
        let spec = home(&format!("element: {{ power: 500, {given} }}"), "mqtt: b");
        spec.radiators["salon"].heating.element.clone().unwrap().switch
    };
    let payloads =
        |on: &str, off: &str| SwitchSpec::Mqtt { topic: "t".into(), on: on.into(), off: off.into() };

    assert_eq!(switch("mqtt: t"), payloads("ON", "OFF"));
    for (on, off) in [("ON", "OFF"), ("on", "off"), ("True", "false"), ("1", "0"), ("yes", "no")] {
        assert_eq!(switch(&format!("mqtt: {{ topic: t, on: {on}, off: {off} }}")), payloads(on, off));
    }

    let command = |last: &str| vec!["relay".to_string(), last.to_string()];
    assert_eq!(
        switch("command: { on: [relay, on], off: relay off }"),
        SwitchSpec::Command { on: command("on"), off: command("off") }
    );
}

#[test]
fn what_may_disappoint_gets_a_notice() {
    let (_, notices) = read(
        "home: maison
radiators:
  tank: { heats: water, tank: 200, power: 400, comfort: { target: 75 } }
  salon: { heats: room, power: 250, element: { power: 500, timer: true, command: { on: a, off: b } } }
services:
  mail: { recipe: mail, settings: { domain: a.org }, volumes: [mail], heat: elastic }
  vault: { recipe: vault, settings: { lend: 1g }, volumes: [vault], heat: elastic }
volumes: { mail: , vault: }
",
    );
    let expected = [
        "3:67: `radiators.tank.comfort.target` is 75 °C, but all heat stops at 65 °C: write 62 or less",
        "4:37: `radiators.salon.element` needs `sensor:` and `comfort:` to hold a temperature",
        "6:71: `services.mail` is elastic: mail is slow while it is throttled for a warm room; leave `heat:` out",
        "7:69: `services.vault` is elastic: friends' backups are slow while it is throttled for a warm room; leave `heat:` out",
    ];
    assert_eq!(notices, expected);
}

#[test]
fn adding_a_service_leaves_the_filler_as_it_is() {
    let entry = Entry { section: "services", lines: vec!["crawl: { image: crawl, heat: elastic }".into()] };
    let (grown, _) = with_entries(ALL, &[entry]).unwrap();
    assert!(adds_only(&read(ALL).0, &read(&grown).0, &"crawl".parse().unwrap()));
}

#[test]
fn the_return_to_the_declared_target_is_an_event() {
    let mut state = joined(1);
    for celsius in [Some(21.0), None, None] {
        done(&mut state, Command::Target { radiator: "salon".parse().unwrap(), celsius });
    }
    assert_eq!(
        state
            .events
            .iter()
            .filter(|event| matches!(event.fact, thermidor_model::event::Fact::Setting(_)))
            .count(),
        2
    );
}

#[test]
fn a_mistyped_name_says_that_heating_ends_where_there_was_some() {
    for (top, ends) in [("filler: [load]", true), ("", false)] {
        let old = home("sensor: { file: /t }, comfort: { target: 20 }", top);
        let mut new = old.clone();
        let (_, salon) = new.radiators.pop_first().unwrap();
        new.radiators.insert("saloon".parse().unwrap(), salon);
        let shown = difference(Some(&old), &new, &joined(1)).to_string();
        assert!(shown.contains("stays a member"), "{shown}");
        assert_eq!(shown.contains("its heating and frost protection end"), ends, "{shown}");
    }
}

#[test]
fn an_element_in_kilowatts_gets_a_notice() {
    let (_, notices) = read(&ALL.replace("power: 1000", "power: 2.2"));
    let expected = "`radiators.salon.element.power` is 2.2 W: for 2.2 kW write 2200";
    assert!(notices.iter().any(|notice| notice.ends_with(expected)), "{notices:?}");
}

#[test]
fn a_new_plug_without_a_timer_is_refused() {
    let cases = [
        (r#"http: { on: "http://p/relay/0?turn=on", off: "http://p/relay/0?turn=off" }"#, false),
        (r#"http: { on: "http://p/relay/0?turn=on&timer=0", off: "http://p/off" }"#, false),
        (r#"http: { on: "http://timer/on", off: "http://timer/off?timer=120" }"#, false),
        (r#"http: { on: "http://p/relay/0?turn=on&timer=120", off: "http://p/off" }"#, true),
        (
            r#"http: { on: "http://p/rpc/Switch.Set?id=0&on=true&toggle_after=120", off: "http://p/off" }"#,
            true,
        ),
        (
            r#"http: { on: "http://p/cm?cmnd=Backlog%20PulseTime1%20220%3BPower%20On", off: "http://p/off" }"#,
            true,
        ),
        (
            r#"mqtt: { topic: z/plug/set, on: '{"state": "ON", "on_time": 120}', off: '{"state": "OFF"}' }"#,
            true,
        ),
        ("mqtt: cmnd/plug/POWER", false),
        ("mqtt: cmnd/plug/POWER, timer: false", false),
        ("mqtt: cmnd/plug/POWER, timer: true", true),
        ("command: { on: relay on, off: relay off }", false),
    ];

    for (switch, has_timer) in cases {
        let spec = home(&format!("element: {{ power: 500, {switch} }}"), "mqtt: b");
        let refusals = difference(None, &spec, &State::default()).refusals;
        assert_eq!(refusals.iter().any(|refusal| refusal.contains("`timer: true`")), !has_timer, "{switch}");
    }
}

#[test]
fn an_omission_is_refused_only_in_a_new_or_changed_entry_and_its_hint_mends_it() {
    let mut state = State::default();
    let declared = |entry: &str, more: &str| {
        let entry = entry.replace("MORE", more);
        if entry.starts_with("element") { home(&entry, "") } else { home("", &entry) }
    };

    for (entry, line) in [
        ("element: { power: 900, command: { on: relay 1 on, off: relay 1 off } MORE }", "timer: true"),
        ("energy: { surplus: { file: /meter1 MORE } }", "factor: -1"),
        ("energy: { surplus: { file: /meter1, unit: kW MORE } }", "factor: 1"),
        ("energy: { price: { http: 'https://api.awattar.de/v1/marketdata', factor: 2 MORE } }", "add: 0.18"),
        ("energy: { price: { command: [curl, 'https://api.energy-charts.info/1'] MORE } }", "add: 0"),
        ("mqtt: { host: broker1 MORE }", "home_assistant: true"),
        ("mqtt: { host: broker1 MORE }", "home_assistant: false"),
    ] {
        state.inherited_heating.home_assistant = entry.starts_with("mqtt").then(|| "homeassistant".into());
        let old = declared(entry, "");
        let changed = declared(&entry.replace('1', "2"), "");
        let mended = declared(entry, &format!(", {line}"));

        assert!(difference(Some(&old), &old, &state).is_empty(), "{entry}");
        for (old, new) in [(&home("", ""), &old), (&old, &changed)] {
            let refusals = difference(Some(old), new, &state).refusals;
            assert!(
                matches!(&refusals[..], [refusal] if refusal.contains(&format!("`{line}`"))),
                "{refusals:?}"
            );
        }
        let mending = difference(Some(&old), &mended, &state);
        assert_eq!((mending.changes.len(), mending.refusals.len()), (1, 0), "{entry}");
    }
}

#[test]
fn the_prices_of_a_supplier_need_no_surcharge() {
    let spec = home("", "energy: { price: { http: 'http://evcc.lan:7070/api/tariff/grid' } }");
    assert_eq!(difference(None, &spec, &State::default()).refusals, [""; 0]);
}

#[test]
fn a_time_zone_is_a_name_and_its_change_is_shown() {
    let paris = home("", "time_zone: Europe/Paris");
    let shown = difference(Some(&home("", "")), &paris, &State::default()).to_string();
    assert_eq!(shown, "+ time_zone: Europe/Paris  (schedules and all other times of day follow it)\n");

    for wrong in ["../../etc/passwd", "/etc/localtime", "'+01:00'", "Europe Paris"] {
        let text = format!("home: maison\ntime_zone: {wrong}\n");
        let errors = parse(&text, "home.yaml", &BTreeMap::new(), &no_files).unwrap_err();
        assert!(errors.render(false).contains("`time_zone: Europe/Paris`"), "{wrong}");
    }
}

#[test]
fn a_case_limit_is_stored_only_if_it_is_given() {
    assert!(!serde_json::to_string(&home("case: { file: /t }", "")).unwrap().contains("case_limit"));
    let spec = home("case: { file: /t }, case_limit: 60", "");
    assert_eq!(spec.radiators["salon"].heating.case_limit_c, Some(60.0));
}

#[test]
fn a_room_follows_from_its_area_and_age() {
    let room = home("room: { area: 20, built: 1975 }", "").radiators["salon"].heating.room.unwrap();
    assert_eq!(
        (room.loss_w_per_k, room.capacity_kj_per_k, room.sun_m2, room.gains_w),
        (62.0, 3300.0, 0.8, 56.0)
    );
}
