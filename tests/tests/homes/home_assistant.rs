//! A home as Home Assistant sees and steers it, through a real Mosquitto on the client's machine.

use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::states::RadiatorState;
use thermidor_lab::command::{output_and_status, until};
use thermidor_lab::home::Home;
use thermidor_lab::{CLIENT, switch};
use thermidor_testing::mosquitto::Mosquitto;
use thermidor_tests::lab;

const SUMMER: &str = "homeassistant/switch/thermidor_maison/thermidor_maison_summer/config";
const CLIMATE: &str = "homeassistant/climate/thermidor_maison/thermidor_maison_bureau_thermostat/config";

fn yaml(radiators: &[&str], home_assistant: bool) -> String {
    let keys = "{ heats: room, power: 250, sensor: { command: [echo, \"18.5\"] }, comfort: { target: 20 } }";
    let radiators: String = radiators.iter().map(|name| format!("  {name}: {keys}\n")).collect();
    let host = switch::address(CLIENT);
    let login = "user: thermidor, password: \"secret:mqtt\"";
    format!(
        "home: maison\nmqtt: {{ host: {host}, {login}, home_assistant: {home_assistant} }}\nradiators:\n{radiators}"
    )
}

fn topic(below_home: &str) -> String {
    format!("thermidor/maison/{below_home}")
}

/// Waits until `poll` returns a text that is wanted.
fn wait_for(what: &str, poll: impl Fn() -> String, is_wanted: impl Fn(&str) -> bool) {
    let result = until(Duration::from_secs(60), what, || {
        std::thread::sleep(Duration::from_millis(200));
        Ok(is_wanted(&poll()).then_some(()))
    });
    assert!(result.is_ok(), "{what}: {}", poll());
}

/// Returns the message on a topic, or an empty string if there is none.
fn payload(broker: &Mosquitto, topic: &str) -> String {
    let output = output_and_status(broker.client("mosquitto_sub").args(["-t", topic, "-C", "1", "-W", "1"]));
    String::from_utf8(output.unwrap().stdout).unwrap().trim().to_owned()
}

fn wait_for_payload(broker: &Mosquitto, topic: &str, wanted: &str) {
    wait_for(&format!("`{wanted}` on {topic}"), || payload(broker, topic), |text| text == wanted);
}

/// The discovery message on a topic, once it is there.
fn discovered(broker: &Mosquitto, topic: &str) -> Value {
    wait_for(topic, || payload(broker, topic), |text| !text.is_empty());
    serde_json::from_str(&payload(broker, topic)).unwrap()
}

fn wait_for_output(home: &Home, args: &[&str], wanted: &str) {
    wait_for(wanted, || home.run_here(args).unwrap(), |text| text.contains(wanted));
}

#[test]
fn home_assistant_finds_and_steers_a_home_whose_broker_and_radiator_fail() {
    let home = Arc::new(Home::new(lab("home-assistant", &["salon", "bureau"], &[]).unwrap(), "salon"));
    let client = home.clone();
    let launch = Box::new(move |program: &str| client.lab.client(program));
    let address = (switch::address(CLIENT), 1883).into();
    let mut broker = Mosquitto::start(address, Some(("thermidor", "sesame")), launch).unwrap();
    broker.publish(&topic("salon/target/set"), "28", true).unwrap();
    home.form().unwrap();
    home.set_secret("mqtt", "sesame").unwrap();
    home.apply(&yaml(&["salon", "bureau"], true)).unwrap();

    let climate = discovered(&broker, CLIMATE);
    let summer = discovered(&broker, SUMMER);
    let of_climate = |key: &str| climate[key].as_str().unwrap().to_owned();
    wait_for_payload(&broker, &of_climate("current_temperature_topic"), "18.5");
    wait_for_payload(&broker, &topic("salon/availability"), "online");

    for bad in ["NaN", "warm", "200"] {
        broker.publish(&topic("salon/target/set"), bad, false).unwrap();
    }
    wait_for_output(&home, &["events"], "a command from Home Assistant failed: 200 °C is out of range");
    let events = home.run_here(&["events"]).unwrap();
    assert!(!events.contains("target temperature of salon"), "a bad or retained command was obeyed");

    let set_target = of_climate("temperature_command_topic");
    broker.publish(&set_target, "22.5", false).unwrap();
    wait_for_output(&home, &["radiator", "show", "bureau"], "22.5 °C");
    wait_for_payload(&broker, &of_climate("temperature_state_topic"), "22.5");
    broker.publish(&set_target, "yaml", false).unwrap();
    wait_for_payload(&broker, &of_climate("temperature_state_topic"), "20.0");

    for (mode, state) in [("off", RadiatorState::Off), ("heat", RadiatorState::On)] {
        broker.publish(&topic("bureau/mode/set"), mode, false).unwrap();
        home.wait(30, mode, |s| s.member("bureau").is_some_and(|m| m.state == state)).unwrap();
        wait_for_payload(&broker, &topic("bureau/mode"), mode);
        wait_for_payload(&broker, &of_climate("mode_state_topic"), mode);
    }

    broker.publish(summer["command_topic"].as_str().unwrap(), "ON", false).unwrap();
    wait_for_output(&home, &["mode"], "summer: ");
    home.run_here(&["mode", "holiday", "--until", "14d"]).unwrap();
    wait_for_payload(&broker, &of_climate("preset_mode_state_topic"), "holiday");
    // A change begins at the schedule's target. From frost protection it would leave the room cold after the holiday.
    wait_for_payload(&broker, &topic("salon/target"), "7.0");
    home.run_here(&["target", "salon", "+1"]).unwrap();
    wait_for_output(&home, &["events", "-n", "3"], "set to 21 °C");

    // The discovery messages are sent again when Home Assistant starts.
    broker.publish(CLIMATE, "", true).unwrap();
    broker.publish("homeassistant/status", "online", false).unwrap();
    assert_eq!(discovered(&broker, CLIMATE), climate);

    broker.kill().unwrap();
    wait_for_output(&home, &["radiator", "show", "bureau"], "Home Assistant: the MQTT broker");
    broker.restart().unwrap();
    assert_eq!(discovered(&broker, CLIMATE), climate);
    wait_for_payload(&broker, &topic("preset"), "holiday");
    wait_for_payload(&broker, &topic("bureau/availability"), "online");

    home.lab.radiator("bureau").unwrap().power_off().unwrap();
    wait_for_payload(&broker, &topic("bureau/availability"), "offline");
    wait_for_payload(&broker, &topic("salon/availability"), "online");

    // What is no longer declared disappears from the broker.
    home.apply(&yaml(&["salon"], true)).unwrap();
    wait_for_payload(&broker, CLIMATE, "");
    wait_for_output(&home, &["mode"], "holiday until ");
    home.apply(&yaml(&["salon"], false)).unwrap();
    wait_for_payload(&broker, SUMMER, "");
    wait_for_payload(&broker, &topic("salon/availability"), "");
}

#[test]
fn off_on_the_thermostat_stops_the_heater_also_without_a_majority_and_keeps_frost_away() {
    let home = Arc::new(Home::new(lab("home-assistant-off", &["salon", "bureau"], &[]).unwrap(), "salon"));
    let client = home.clone();
    let host = switch::address(CLIENT);
    let launch = Box::new(move |program: &str| client.lab.client(program));
    let broker = Mosquitto::start((host, 1883).into(), None, launch).unwrap();
    home.form().unwrap();

    let file = home.lab.radiator("bureau").unwrap().dir().join("element");
    // After an edit the regulator believes any temperature, and may switch the element at once.
    let declare = |celsius: u32| {
        home.apply(&format!(
            "home: maison\nmqtt: {{ host: {host}, home_assistant: true }}\nradiators:\n  salon: {{ heats: room, power: 250 }}\n  bureau:\n    \
             heats: room\n    power: 250\n    comfort: {{ target: 20 }}\n    \
             sensor: {{ command: [echo, \"{celsius}\"] }}\n    case: {{ command: [echo, \"61\"] }}\n    case_limit: 60\n    \
             element: {{ power: 1000, timer: true, command: {{ on: [ touch, {file:?} ], off: [ rm, \"-f\", {file:?} ] }} }}\n"
        ))
        .unwrap();
    };
    let element_is =
        |on: bool| wait_for("the element", || file.exists().to_string(), |is| is == on.to_string());

    declare(12);
    element_is(true);
    wait_for_output(&home, &["radiator", "show", "bureau"], "the case has reached 60 °C");
    let climate = discovered(&broker, CLIMATE);
    let command = climate["mode_command_topic"].as_str().unwrap();
    let shown = climate["mode_state_topic"].as_str().unwrap();
    wait_for_payload(&broker, shown, "heat");

    // salon has the only vote.
    home.lab.cut("salon", "bureau").unwrap();
    broker.publish(command, "off", false).unwrap();
    element_is(false);
    wait_for_payload(&broker, shown, "off");
    home.lab.radiator("bureau").unwrap().unit("run", |unit| unit.kill9()).unwrap();
    home.lab.heal().unwrap();
    wait_for_output(&home, &["events"], "the heat of bureau is off");
    wait_for_output(&home, &["status", "--wide"], "bureau: thermostat is switched off");

    home.wait(60, "bureau to stay in service", |s| {
        s.member("bureau").is_some_and(|m| m.state == RadiatorState::On)
    })
    .unwrap();

    declare(6);
    element_is(true);
    wait_for_payload(&broker, &topic("bureau/activity"), "frost protection");
    wait_for_payload(&broker, shown, "off");

    home.run_here(&["on", "bureau"]).unwrap();
    wait_for_payload(&broker, shown, "heat");

    home.run_here(&["off", "bureau"]).unwrap();
    wait_for_payload(&broker, shown, "off");
    broker.publish(command, "heat", false).unwrap();
    wait_for_payload(&broker, shown, "heat");
}
