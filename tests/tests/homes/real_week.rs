//! Two rooms with heaters in a house with a limit, as a family uses them, with messages as devices send them.

use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::{CLIENT, switch};
use thermidor_testing::mosquitto::Mosquitto;
use thermidor_tests::lab;

/// Waits until a command prints all the wanted texts, whatever its exit code.
fn wait_for_output(home: &Home, args: &[&str], wanted: &[&str]) -> String {
    let mut text = String::new();
    let poll = || {
        std::thread::sleep(Duration::from_millis(300));
        text = String::from_utf8_lossy(&home.lab.radiator("salon")?.thermidor(args, 60)?.stdout).into_owned();
        Ok(wanted.iter().all(|part| text.contains(part)).then_some(()))
    };
    let result = until(Duration::from_secs(90), "a command's output", poll);
    assert!(result.is_ok(), "{wanted:?}:\n{text}");
    text
}

/// Waits for a target of the salon, and returns its end.
fn wait_for_target(home: &Home, celsius: f64) -> Option<u64> {
    let poll = || {
        std::thread::sleep(Duration::from_millis(300));
        let status: Value = serde_json::from_str(&home.run_here(&["status", "-o", "json"]).unwrap()).unwrap();
        let salon =
            status["radiators"].as_array().unwrap().iter().find(|line| line["name"] == "salon").unwrap();
        Ok((salon["target_c"] == celsius).then(|| salon["target_until_ms"].as_u64()))
    };
    until(Duration::from_secs(90), "a target", poll).unwrap()
}

#[test]
fn a_house_reads_its_devices_keeps_its_limit_and_follows_dial_boost_and_heat_off() {
    let home = Arc::new(Home::new(lab("real-week", &["salon", "bureau"], &[]).unwrap(), "salon"));
    let client = home.clone();
    let host = switch::address(CLIENT);
    let broker =
        Mosquitto::start((host, 1883).into(), None, Box::new(move |program| client.lab.client(program)))
            .unwrap();
    home.form().unwrap();

    let now_s = unix_ms() / 1000;
    for (topic, message) in [
        (
            "salon",
            r#"{"relays":[],"temperature":36.8,"ext_temperature":{"0":{"tC":19.5,"tF":67.1}}}"#.to_owned(),
        ),
        ("bureau", r#"{"temperature":62.6,"unit":"°F"}"#.to_owned()),
        ("garden", r#"{"north":{"temperature":2},"south":{"temperature":5}}"#.to_owned()),
        ("plug", r#"{"state":"ON","power":41,"energy":1.5}"#.to_owned()),
        ("prices", format!("[[{},{},0.31]]", now_s - 900, now_s + 7200)),
    ] {
        broker.publish(topic, &message, true).unwrap();
    }

    // Both plugs log their commands to one file, which therefore shows the order.
    let log = home.lab.radiator("salon").unwrap().dir().join("plugs");
    let element = |name: &str| {
        let [on, off] =
            ["on", "off"].map(|state| format!("[ sh, -c, \"echo {name} {state} >> {}\" ]", log.display()));
        format!("element: {{ power: 1000, timer: true, command: {{ on: {on}, off: {off} }} }}")
    };
    // Today and tomorrow are cold in the salon, wherever midnight falls.
    let weekday = jiff::ZonedDateTime::now().weekday().to_monday_zero_offset() as usize;
    let [today, tomorrow] =
        [0, 1].map(|later| ["mon", "tue", "wed", "thu", "fri", "sat", "sun"][(weekday + later) % 7]);

    let declare = |energy: &str| {
        home.apply(&format!(
            "home: maison\nmqtt: {{ host: {host}, home_assistant: true }}\noutdoor: {{ mqtt: garden }}\nenergy: {{ price: {{ mqtt: prices }}, {energy} }}\nradiators:\n  \
             salon: {{ heats: room, power: 50, sensor: {{ mqtt: salon, offset: -1.5 }}, meter: {{ mqtt: plug }}, {}, \
             comfort: {{ target: 21, schedule: {{ {today}-{tomorrow}: 15 }} }} }}\n  \
             bureau: {{ heats: room, power: 50, sensor: {{ mqtt: bureau }}, {}, comfort: {{ target: 20 }} }}\n",
            element("salon"),
            element("bureau")
        ))
        .unwrap();
    };

    declare("limit: 1500, shed: [ bureau, salon ]");
    let understood = ["18.0 °C, from `ext_temperature.0.tC`", "17.0 °C", "41 W", "0.310 €/kWh now"];
    let tested = wait_for_output(&home, &["sensor", "test"], &understood);
    assert!(
        tested.contains(r#"{"temperature":62.6"#)
            && tested.contains("`north.temperature` and `south.temperature`"),
        "{tested}"
    );
    home.run_here(&["sensor", "test"]).unwrap_err();
    wait_for_target(&home, 15.0);
    wait_for_output(&home, &["status"], &["Power costs 0.31 €/kWh; prices are known until", " 41 W"]);

    let plugs = || std::fs::read_to_string(&log).unwrap_or_default();
    let is_on = |name: &str| {
        plugs().lines().rfind(|line| line.starts_with(name)).is_some_and(|line| line.ends_with("on"))
    };
    let wait_until = |what: &str, is_so: &dyn Fn() -> bool| {
        until(Duration::from_secs(90), what, || Ok(is_so().then_some(()))).unwrap()
    };

    wait_until("the heater of the bureau", &|| is_on("bureau"));
    home.run_here(&["boost", "salon"]).unwrap();
    assert!(wait_for_target(&home, 20.0) <= Some(unix_ms() + 3_600_000));
    wait_until("the heater of the salon", &|| is_on("salon"));
    wait_for_output(&home, &["status"], &["The heater of bureau waits"]);
    let before = plugs().split("salon on").next().unwrap().to_owned();
    assert_eq!(before.lines().rfind(|line| line.starts_with("bureau")), Some("bureau off"), "{}", plugs());

    home.run_here(&["heat", "off", "salon"]).unwrap();
    wait_until("the heater to go off", &|| !is_on("salon"));
    wait_for_output(&home, &["status"], &["salon heats only against frost"]);
    let boosted = home.lab.radiator("salon").unwrap().thermidor(&["boost", "salon"], 60).unwrap();
    assert!(
        boosted.status.success()
            && String::from_utf8_lossy(&boosted.stderr).contains("the heat of salon is off"),
        "{boosted:?}"
    );
    wait_for_output(&home, &["status"], &["The target of salon lasts until"]);
    home.run_here(&["heat", "on"]).unwrap();

    broker.publish("bureau", "85", false).unwrap();
    wait_for_output(
        &home,
        &["sensor", "test", "bureau"],
        &["85.0 °C is not believed", "17.0 °C, from an earlier message"],
    );

    for (topic, celsius, ends) in [("dial", 22.0, true), ("target", 23.0, false)] {
        broker.publish(&format!("thermidor/maison/salon/{topic}/set"), &celsius.to_string(), false).unwrap();
        let left_h = wait_for_target(&home, celsius).map(|end_ms| (end_ms - unix_ms()) / 3_600_000);
        assert_eq!(left_h.map(|hours| (22..=49).contains(&hours)), ends.then_some(true), "{left_h:?}");
    }

    broker.publish("em", r#"{"id":0,"total_act_power":2500.0,"total_aprt_power":2600.1}"#, true).unwrap();
    declare("surplus: { mqtt: em, factor: -1 }");
    wait_for_output(&home, &["status"], &["The house buys 2500 W."]);
}
