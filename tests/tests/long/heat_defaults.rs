//! A home whose machines have different time zones, and whose broker is only named for a sensor.

use anyhow::Result;
use std::sync::Arc;
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::{CLIENT, switch};
use thermidor_testing::mosquitto::Mosquitto;
use thermidor_tests::lab;

const TIMEOUT_S: u64 = 60;

#[test]
fn schedules_and_commands_follow_the_time_zone_of_the_home() -> Result<()> {
    let home = Home::new(lab("time-zone", &["salon", "bureau"], &[])?, "salon");
    home.form()?;

    // The span covers three hours around the present time in Tokyo.
    let hour =
        jiff::Timestamp::now().to_zoned_datetime(jiff::tz::TimeZone::fixed(jiff::tz::offset(9))).hour();
    let span = format!("{:02}:00-{:02}:00", (hour + 23) % 24, (hour + 2) % 24);
    let keys = format!(
        "{{ heats: room, power: 50, sensor: {{ command: [echo, \"25\"] }}, comfort: {{ target: 20, schedule: {{ \"{span}\": 17 }} }} }}"
    );

    let declare = |line: &str| {
        home.apply(&format!("home: maison\n{line}\nradiators:\n  salon: {keys}\n  bureau: {keys}\n"))
    };
    let wait_for_target = |target_c: f64| {
        home.wait(TIMEOUT_S, "the target", |status| {
            status.radiators.iter().all(|it| it.target_c == Some(target_c))
        })
    };

    let refused = format!("{:#}", declare("time_zone: Asia/Tokio").unwrap_err());
    assert!(refused.contains("knows no zone `Asia/Tokio`"), "{refused}");
    declare("time_zone: Asia/Kolkata")?;
    wait_for_target(20.0)?;
    declare("time_zone: Asia/Tokyo")?;
    wait_for_target(17.0)?;

    // The zone outlasts its key and a restart, and a terminal's own zone changes nothing.
    declare("")?;
    let bureau = home.lab.radiator("bureau")?;
    bureau.unit("run", |unit| unit.kill9())?;
    let holiday = ["mode", "holiday", "--until", "2099-01-06T00:00Z"];
    let printed = until(Duration::from_secs(TIMEOUT_S), "the mode to be set", || {
        let done = bureau.thermidor_command(&holiday, TIMEOUT_S)?.env("TZ", "EST5").output().unwrap();
        Ok(done
            .status
            .success()
            .then(|| String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned()))
    })?;
    assert!(printed.contains("09:00"), "{printed}");
    home.run_here(&["mode", "home"])?;
    wait_for_target(17.0).map(drop)
}

#[test]
fn a_broker_for_sensors_gets_no_state_and_gives_no_orders() -> Result<()> {
    let home = Arc::new(Home::new(lab("mqtt-closed", &["salon"], &[])?, "salon"));
    let client = home.clone();
    let host = switch::address(CLIENT);
    let broker = Mosquitto::start(
        (host, 1883).into(),
        None,
        Box::new(move |program: &str| client.lab.client(program)),
    )
    .unwrap();

    home.form()?;
    broker.publish("salon", "9", true).unwrap();
    home.apply(&format!(
        "home: maison\nmqtt: {host}\nradiators:\n  salon: {{ heats: room, power: 25, comfort: {{ target: 20 }}, \
         sensor: {{ mqtt: salon }}, element: {{ power: 1500, mqtt: plug, timer: true }} }}\n"
    ))?;

    let first_on = |topic: &str, limit_s: &str| {
        let printed =
            broker.client("mosquitto_sub").args(["-t", topic, "-C", "1", "-W", limit_s]).output().unwrap();
        String::from_utf8_lossy(&printed.stdout).trim().to_owned()
    };
    let mentions = || home.run_here(&["events"]).unwrap().matches("seems to use the MQTT broker").count();

    until(Duration::from_secs(2 * TIMEOUT_S), "the plug's `on`", || {
        Ok((first_on("plug", "35") == "ON").then_some(()))
    })?;

    broker.publish("thermidor/maison/salon/target/set", "28", false).unwrap();
    assert_eq!(
        (first_on("thermidor/#", "3"), first_on("homeassistant/#", "1")),
        (String::new(), String::new())
    );
    assert_eq!(mentions(), 0);

    for _ in 0..2 {
        broker.publish("homeassistant/status", "online", true).unwrap();
        until(Duration::from_secs(TIMEOUT_S), "the event", || Ok((mentions() > 0).then_some(())))?;
    }
    assert_eq!(mentions(), 1);
    home.wait(TIMEOUT_S, "the declared target", |status| status.radiators[0].target_c == Some(20.0)).map(drop)
}
