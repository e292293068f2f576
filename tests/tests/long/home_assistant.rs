//! The real Home Assistant finds a home, and steers it in each way that its guide names.

use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::states::RadiatorState;
use thermidor_lab::command::{output, until};
use thermidor_lab::home::Home;
use thermidor_lab::{CLIENT, switch};
use thermidor_testing::mosquitto::Mosquitto;
use thermidor_tests::lab;
use thermidor_tests::programs::pinned_program;

const URL: &str = "http://127.0.0.1:8123/";
const TIMEOUT: Duration = Duration::from_secs(180);

const ROOM: &str = "climate.thermidor_maison_salon";
const TANK: &str = "water_heater.thermidor_maison_cave";

const RADIATORS: &str = r#"
radiators:
  salon: { heats: room, power: 250, sensor: { command: [ echo, "18.5" ] }, comfort: { target: 20 } }
  cave: { heats: water, tank: 200, power: 250, sensor: { command: [ echo, "48" ] }, comfort: { target: 55 } }
"#;

/// Home Assistant on the client's machine. It is killed when this is dropped.
struct HomeAssistant<'a> {
    home: &'a Home,
    process: Child,
    token: String,
}

impl<'a> HomeAssistant<'a> {
    /// Starts it for the first time, and creates its owner.
    fn install(home: &'a Home) -> Self {
        fs::create_dir(folder(home)).unwrap();
        fs::write(folder(home).join("configuration.yaml"), "homeassistant: { unit_system: metric }\n")
            .unwrap();
        let mut assistant = Self { home, process: spawn(home), token: String::new() };
        assistant.wait_for_page("api/onboarding", Value::is_array);

        let owner = json!({ "name": "Marie", "username": "marie", "password": "thym", "client_id": URL, "language": "en" });
        let code = assistant.post("api/onboarding/users", &owner)["auth_code"].as_str().unwrap().to_owned();
        let form = format!("grant_type=authorization_code&code={code}&client_id={URL}");
        let tokens = assistant.request("auth/token", &["--data", &form]).unwrap();
        assistant.token = tokens["access_token"].as_str().unwrap().to_owned();
        assistant.wait_until_started();
        assistant
    }

    /// Adds the MQTT integration, with the forms that a person fills in.
    fn connect(&self, user: &str, password: &str) {
        let flow = self.post("api/config/config_entries/flow", &json!({ "handler": "mqtt" }));
        let path = format!("api/config/config_entries/flow/{}", flow["flow_id"].as_str().unwrap());
        self.post(&path, &json!({ "next_step_id": "broker" }));

        let broker = json!({
            "broker": switch::address(CLIENT), "username": user, "password": password,
            "other_settings": { "set_client_cert": false, "set_ca_cert": "off" },
        });
        let result = self.post(&path, &broker);
        assert_eq!(result["type"], "create_entry", "{result}");
    }

    fn restart(&mut self) {
        self.post("api/services/homeassistant/stop", &json!({}));
        until(TIMEOUT, "Home Assistant to stop", || Ok(self.process.try_wait().unwrap())).unwrap();
        self.process = spawn(self.home);
        self.wait_until_started();
    }

    fn wait_until_started(&self) {
        self.wait_for_page("api/config", |config| config["state"] == "RUNNING");
    }

    fn request(&self, path: &str, options: &[&str]) -> anyhow::Result<Value> {
        let mut curl = self.home.lab.client("curl");
        curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--max-time", "120"]);
        if !self.token.is_empty() {
            curl.args(["--oauth2-bearer", &self.token]);
        }
        Ok(serde_json::from_str(&output(curl.args(options).arg(format!("{URL}{path}")))?)?)
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        self.request(path, &["--json", &body.to_string()]).unwrap()
    }

    /// Performs an action such as `button/press` on an entity.
    fn act(&self, action: &str, entity: &str, mut data: Value) {
        // Home Assistant would accept an action on an entity that it does not have.
        self.wait_for_page(&format!("api/states/{entity}"), |it| it["state"] != "unavailable");
        data["entity_id"] = json!(entity);
        self.post(&format!("api/services/{action}"), &data);
    }

    #[track_caller]
    fn wait_for_page(&self, path: &str, is_wanted: impl Fn(&Value) -> bool) {
        let waited = until(TIMEOUT, path, || {
            std::thread::sleep(Duration::from_millis(300));
            Ok(self.request(path, &[]).ok().filter(&is_wanted))
        });
        assert!(waited.is_ok(), "{path} is {:?}\n{}", self.request(path, &[]), self.log());
    }

    #[track_caller]
    fn shows(&self, entity: &str, state: &str) {
        self.wait_for_page(&format!("api/states/{entity}"), |it| it["state"] == state);
    }

    #[track_caller]
    fn shows_attribute(&self, entity: &str, attribute: &str, value: impl Into<Value>) {
        let value = value.into();
        self.wait_for_page(&format!("api/states/{entity}"), |it| it["attributes"][attribute] == value);
    }

    fn log(&self) -> String {
        fs::read_to_string(folder(self.home).join("output")).unwrap()
    }
}

impl Drop for HomeAssistant<'_> {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).unwrap();
    }
}

fn folder(home: &Home) -> PathBuf {
    home.lab.dir().join("home-assistant")
}

fn spawn(home: &Home) -> Child {
    let log = File::options().create(true).append(true).open(folder(home).join("output")).unwrap();
    let mut python = home.lab.client(pinned_program("home-assistant").unwrap().to_str().unwrap());
    python.args(["-m", "homeassistant", "--skip-pip", "--log-no-color", "--config"]).arg(folder(home));
    python.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()
}

#[track_caller]
fn prints(home: &Home, args: &[&str], wanted: &str) {
    let printed = until(TIMEOUT, wanted, || Ok(home.run_here(args).unwrap().contains(wanted).then_some(())));
    assert!(printed.is_ok(), "{args:?} lacks `{wanted}`: {}", home.run_here(args).unwrap());
}

fn steer_the_room(assistant: &HomeAssistant<'_>, home: &Home) {
    assistant.shows(ROOM, "heat");
    assistant.shows_attribute(ROOM, "current_temperature", 18.5);
    assistant.shows_attribute(ROOM, "temperature", 20.0);
    assistant.shows("sensor.thermidor_maison_salon_temperature", "18.5");

    assistant.act("climate/set_temperature", ROOM, json!({ "temperature": 22.5 }));
    prints(home, &["radiator", "show", "salon"], "22.5 °C");
    assistant.shows_attribute(ROOM, "temperature", 22.5);
    assistant.act("button/press", "button.thermidor_maison_salon_schedule", json!({}));
    assistant.shows_attribute(ROOM, "temperature", 20.0);

    assistant.act("button/press", "button.thermidor_maison_salon_boost", json!({}));
    let is_boosted = |room: &Value| room["attributes"]["temperature"].as_f64() > Some(20.0);
    assistant.wait_for_page(&format!("api/states/{ROOM}"), is_boosted);
    home.run_here(&["target", "salon", "auto"]).unwrap();
    assistant.shows_attribute(ROOM, "temperature", 20.0);

    assistant.act("climate/turn_off", ROOM, json!({}));
    prints(home, &["events"], "the heat of salon is off");
    assistant.shows(ROOM, "off");
    assistant.shows_attribute(ROOM, "hvac_action", "off");
    assistant.act("climate/set_hvac_mode", ROOM, json!({ "hvac_mode": "heat" }));
    assistant.shows(ROOM, "heat");
}

fn steer_the_tank(assistant: &HomeAssistant<'_>, home: &Home) {
    assistant.shows(TANK, "electric");
    assistant.shows_attribute(TANK, "current_temperature", 48.0);
    assistant.act("water_heater/set_temperature", TANK, json!({ "temperature": 60 }));
    prints(home, &["radiator", "show", "cave"], "60.0 °C");
    assistant.shows_attribute(TANK, "temperature", 60.0);

    for (action, state) in [("turn_off", "off"), ("turn_on", "electric")] {
        assistant.act(&format!("water_heater/{action}"), TANK, json!({}));
        assistant.shows(TANK, state);
    }

    let in_service = "switch.thermidor_maison_cave_in_service";
    for (word, state) in [("off", RadiatorState::Off), ("on", RadiatorState::On)] {
        assistant.act(&format!("switch/turn_{word}"), in_service, json!({}));
        home.wait(60, word, |status| status.member("cave").is_some_and(|it| it.state == state)).unwrap();
        assistant.shows(in_service, word);
    }
}

fn steer_the_mode(assistant: &HomeAssistant<'_>, home: &Home) {
    let mode = "select.thermidor_maison_mode";
    for (preset, name) in [("away", "away"), ("holiday", "holiday"), ("none", "home")] {
        assistant.act("climate/set_preset_mode", ROOM, json!({ "preset_mode": preset }));
        assistant.shows(mode, name);
        assistant.shows_attribute(ROOM, "preset_mode", preset);
        assert!(home.run_here(&["mode"]).unwrap().starts_with(name));
    }

    assistant.act("switch/turn_on", "switch.thermidor_maison_summer", json!({}));
    assistant.shows(mode, "summer");
    assistant.act("select/select_option", mode, json!({ "option": "home" }));
    assistant.shows("switch.thermidor_maison_summer", "off");
}

#[test]
fn the_real_home_assistant_finds_and_steers_a_home() {
    let home = Arc::new(Home::new(lab("real-assistant", &["salon", "cave"], &[]).unwrap(), "salon"));
    let client = home.clone();
    let host = switch::address(CLIENT);
    let launch = Box::new(move |program: &str| client.lab.client(program));
    let _broker = Mosquitto::start((host, 1883).into(), Some(("thermidor", "sesame")), launch).unwrap();
    let mut assistant = HomeAssistant::install(&home);
    assistant.connect("thermidor", "sesame");

    home.form().unwrap();
    home.set_secret("mqtt", "sesame").unwrap();
    let mqtt =
        format!("mqtt: {{ host: {host}, user: thermidor, password: \"secret:mqtt\", home_assistant: true }}");
    home.apply(&format!("home: maison\n{mqtt}{RADIATORS}")).unwrap();

    steer_the_room(&assistant, &home);
    steer_the_tank(&assistant, &home);
    steer_the_mode(&assistant, &home);

    // The energy dashboard offers only such sensors.
    let energy = "sensor.thermidor_maison_salon_energy";
    assistant.shows_attribute(energy, "device_class", "energy");
    assistant.shows_attribute(energy, "state_class", "total_increasing");
    assistant.shows_attribute(energy, "unit_of_measurement", "kWh");

    assistant.restart();
    assistant.shows_attribute(ROOM, "current_temperature", 18.5);
    assistant.shows(TANK, "electric");

    // salon has the only vote.
    home.lab.radiator("cave").unwrap().power_off().unwrap();
    assistant.shows(TANK, "unavailable");
    assistant.shows(ROOM, "heat");
    prints(&home, &["status"], "cave does not answer");
    home.run_here(&["leave", "cave", "--yes"]).unwrap();
    assistant.wait_for_page("api/states", |states| !states.to_string().contains("thermidor_maison_cave"));

    let log = assistant.log();
    let is_about_the_home = |line: &&str| line.contains("mqtt") || line.contains("thermidor_maison");
    assert_eq!(Vec::from_iter(log.lines().filter(is_about_the_home)), Vec::<&str>::new(), "{log}");
    home.lab.ensure_no_panic().unwrap();
}
