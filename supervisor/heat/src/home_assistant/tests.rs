//! The messages to Home Assistant, and what its commands mean.

use super::bridge::{AssistantSettings, is_withdrawn};
use super::discovery::discovery;
use super::inventory::TopicInventory;
use super::orders::{Knob, KnobOrder};
use super::states::{self, ShownFigures};
use super::topics::{DeviceTopics, RetainedPayloads};
use serde_json::{Value, json};
use thermidor_api::leader_view::LeaderView;
use thermidor_model::heat::{Activity, Mode, ModeOverride};
use thermidor_model::spec::{Heats, MqttSpec};
use thermidor_model::state::Off;
use thermidor_model::superseded::NewerGeneration;
use thermidor_model::telemetry::Report;
use thermidor_model::testing::{done, home_of};
use thermidor_model::{Command, State};

const CLIMATE: &str = "ha/climate/thermidor_maison/thermidor_maison_salon_thermostat/config";

fn home() -> DeviceTopics {
    DeviceTopics::of_home(&"maison".parse().unwrap())
}

/// Returns a home with the room salon and the tank bureau.
fn room_and_tank() -> State {
    let mut state = home_of(2);
    let radiators = &mut state.declared.as_mut().unwrap().spec.radiators;
    radiators.get_mut("bureau").unwrap().heats = Heats::Water { tank_l: 200.0 };
    state
}

fn report(temperature_c: Option<f64>, computer_w: f64, total_kwh: f64) -> Report {
    let instance = |running| json!({ "epoch": 1, "running": running, "ended_count": 0, "detail": "" });
    let report = json!({
        "node": 1, "temperature_c": temperature_c, "target_c": 20.0, "power_w": computer_w, "service_w": {},
        "memory_free_bytes": 0, "cores": 1, "images": {}, "replicas": {}, "troubles": [],
        "instances": { "mail": instance(true), "wiki": instance(true), "yacy": instance(false) },
        "heat": {
            "activity": "preheating", "given": { "services": computer_w, "element": 100.0 }, "total_kwh": total_kwh,
        },
    });
    serde_json::from_value(report).unwrap()
}

fn shown(state: &State, figures: &mut ShownFigures, report: &Report) -> RetainedPayloads {
    figures.follow(report);
    let salon = home().of_radiator(&"salon".parse().unwrap());
    states::of_radiator(state, report, *figures, Heats::Room, &salon)
}

#[test]
fn only_members_of_the_present_home_connect_and_only_home_yaml_withdraws_the_entities() {
    let mut state = home_of(1);
    assert!(AssistantSettings::of(&state, 1).is_none());
    for home_assistant in [None, Some("ha".to_string())] {
        let is_wanted = home_assistant.is_some();
        let mqtt = MqttSpec {
            host: "b".into(),
            port: 1883,
            tls: false,
            user: None,
            password: None,
            home_assistant,
            declines_home_assistant: false,
        };
        state.declared.as_mut().unwrap().spec.heating.mqtt = Some(mqtt);
        assert_eq!(AssistantSettings::of(&state, 1).is_some(), is_wanted);
        assert_eq!(is_withdrawn(&state), !is_wanted);
    }

    let mut without_member = state.clone();
    without_member.members.remove(&1);
    let from = "alpes".parse().unwrap();
    let newer = NewerGeneration { generation: 2, since_ms: 0, from, received_ms: 0, overruled_ms: None };
    for silent in [without_member, State { newer_generation: Some(newer), ..state }] {
        assert!(AssistantSettings::of(&silent, 1).is_none() && !is_withdrawn(&silent));
    }
}

#[test]
fn a_room_is_a_climate_and_a_tank_a_water_heater() {
    let messages = discovery(&room_and_tank(), "ha", &home());
    let config = |topic: &str| serde_json::from_str::<Value>(&messages[topic]).unwrap();
    let expected = r#"{
        "name": null, "unique_id": "thermidor_maison_salon_thermostat",
        "object_id": "thermidor_maison_salon", "default_entity_id": "climate.thermidor_maison_salon",
        "origin": { "name": "Thermidor" },
        "device": {
            "identifiers": ["thermidor_maison_salon"], "name": "salon", "manufacturer": "Thermidor",
            "model": "Radiator", "via_device": "thermidor_maison"
        },
        "availability": [{ "topic": "thermidor/maison/salon/availability" }], "availability_mode": "any",
        "current_temperature_topic": "thermidor/maison/salon/temperature",
        "temperature_state_topic": "thermidor/maison/salon/target",
        "temperature_command_topic": "thermidor/maison/salon/dial/set",
        "mode_state_topic": "thermidor/maison/salon/heat",
        "mode_command_topic": "thermidor/maison/salon/heat/set",
        "action_topic": "thermidor/maison/salon/action",
        "preset_mode_state_topic": "thermidor/maison/preset",
        "preset_mode_command_topic": "thermidor/maison/mode/set",
        "modes": ["off", "heat"], "preset_modes": ["away", "holiday", "summer"],
        "min_temp": 5, "max_temp": 30, "temp_step": 0.5, "precision": 0.1, "temperature_unit": "C"
    }"#;
    assert_eq!(config(CLIMATE), serde_json::from_str::<Value>(expected).unwrap());

    let tank = config("ha/water_heater/thermidor_maison/thermidor_maison_bureau_thermostat/config");
    assert_eq!((&tank["modes"], &tank["max_temp"]), (&json!(["off", "electric"]), &json!(65)));
    assert_eq!(tank["power_command_topic"], "thermidor/maison/bureau/heat/set");
    let order = |key: &str| KnobOrder::read(Knob::Heat, tank[key].as_str().unwrap().as_bytes(), false);
    assert_eq!(["payload_off", "payload_on"].map(order), [Ok(KnobOrder::HeatOff), Ok(KnobOrder::HeatOn)]);

    let energy = config("ha/sensor/thermidor_maison/thermidor_maison_salon_energy/config");
    assert_eq!(
        (&energy["device_class"], &energy["state_class"]),
        (&json!("energy"), &json!("total_increasing"))
    );

    let summer = config("ha/switch/thermidor_maison/thermidor_maison_summer/config");
    assert_eq!(summer["availability"].as_array().unwrap().len(), 2);
}

#[test]
fn every_topic_that_an_entity_reads_is_published() {
    let state = home_of(1);
    let mut published = shown(&state, &mut ShownFigures::default(), &report(None, 0.0, 0.0));
    published.extend(states::of_home(Mode::Home, &home()));

    let mut read = 0;
    for config in discovery(&state, "ha", &home()).values() {
        let config: serde_json::Map<String, Value> = serde_json::from_str(config).unwrap();
        for (_, topic) in config.iter().filter(|(key, _)| key.ends_with("topic") && !key.contains("command"))
        {
            assert!(!published[topic.as_str().unwrap()].is_empty(), "{topic}");
            read += 1;
        }
    }
    assert_eq!(read, 13);
}

#[test]
fn states_change_only_noticeably() {
    let state = home_of(1);
    let mut figures = ShownFigures::default();
    let mut line = |report: Report| {
        let shown = shown(&state, &mut figures, &report);
        states::OF_RADIATOR.map(|what| shown[&format!("thermidor/maison/salon/{what}")].clone()).join("|")
    };

    let first = line(report(Some(19.54), 100.0, 3.0));
    assert_eq!(first, "online|19.5|200|3.00|20.0|heat|heat|preheating|preheating|mail, wiki");
    assert_eq!(line(report(Some(19.56), 107.0, 3.008)), first);
    assert!(line(report(Some(19.7), 120.0, 3.02)).starts_with("online|19.7|220|3.02|"));
    assert!(line(report(None, 120.0, 3.02)).starts_with("online|None|220|"));
}

#[test]
fn a_new_leader_deletes_the_entities_of_a_radiator_that_is_gone_and_nothing_foreign() {
    let mut earlier = TopicInventory::new(home());
    let before = earlier.announce(&room_and_tank(), Mode::Home, "ha");

    let mut later = TopicInventory::new(home());
    later.merge_list(before[&earlier.topic()].as_bytes());
    later.merge_list(
        b"cmnd/plug/POWER\nha/light/hall/lamp/config\nthermidor/maison-2/mode\nthermidor/maison/#",
    );
    later.merge_list(b"\xff");

    let after = later.announce(&home_of(1), Mode::Home, "ha");
    let deleted: Vec<&String> = after.keys().filter(|topic| after[*topic].is_empty()).collect();
    assert_eq!(deleted.len(), 9 + states::OF_RADIATOR.len(), "{deleted:?}");
    assert!(deleted.iter().all(|topic| topic.contains("bureau")), "{deleted:?}");
    assert!(!after[&later.topic()].contains("bureau"));

    assert_eq!(later.announce(&home_of(1), Mode::Home, "other")[CLIMATE], "");
    let withdrawn = later.withdraw();
    assert!(before.keys().all(|topic| withdrawn[topic].is_empty()));
}

#[test]
fn garbage_and_retained_commands_are_ignored() {
    let read = |knob, text: &str| KnobOrder::read(knob, text.as_bytes(), false);
    assert_eq!(read(Knob::Target, "20.555555555555557\n"), Ok(KnobOrder::Target(Some(20.56))));
    assert_eq!(read(Knob::Target, "yaml"), Ok(KnobOrder::Target(None)));
    assert_eq!(read(Knob::RadiatorMode, "off"), Ok(KnobOrder::Off));
    assert_eq!(read(Knob::HomeMode, "none"), Ok(KnobOrder::Mode(Mode::Home)));
    assert_eq!(read(Knob::Summer, "ON"), Ok(KnobOrder::Mode(Mode::Summer)));

    for knob in [Knob::Target, Knob::Heat, Knob::RadiatorMode, Knob::HomeMode, Knob::Summer] {
        for garbage in ["", "NaN", "inf", "1e308", "20,5", "{\"target\":20}", "cool"] {
            assert!(read(knob, garbage).is_err(), "{garbage}");
        }
        assert!(KnobOrder::read(knob, b"\xff\xfe", false).is_err());
    }
    assert!(KnobOrder::read(Knob::Target, b"21", true).unwrap_err().contains("retained"));
}

#[test]
fn a_holiday_keeps_its_end_when_it_is_repeated_or_summer_is_switched_off() {
    let mut state = home_of(1);
    done(
        &mut state,
        Command::SetMode { mode: ModeOverride { mode: Mode::Holiday, until_ms: Some(9_000_000) } },
    );

    let holiday = KnobOrder::Mode(Mode::Holiday);
    for order in [holiday, KnobOrder::EndSummer, KnobOrder::On, KnobOrder::Target(None)] {
        assert!(order.is_in_force(&state, 1, 2_000_000), "{order:?}");
    }
    for order in [holiday, KnobOrder::Off, KnobOrder::Target(Some(20.0))] {
        assert!(!order.is_in_force(&state, 1, 9_000_000), "{order:?}");
    }
}

#[test]
fn a_radiator_that_died_with_the_broker_is_said_to_be_offline() {
    let silent = |leading_ms| {
        let view = LeaderView { leader: 1, leading_ms, silent_ms: [(3, 40)].into(), ..LeaderView::default() };
        states::of_silent(&home_of(3), &view, &home())
    };
    assert!(silent(2000).is_empty(), "a new leader has not heard everyone yet");
    let will = ("thermidor/maison/bureau/availability".to_string(), "offline".to_string());
    assert_eq!(silent(60_000), RetainedPayloads::from([will]));
}

#[test]
fn the_thermostat_shows_what_the_radiator_does() {
    let line = |state: &State, heat_off, activity| {
        let mut report = report(Some(6.0), 0.0, 0.0);
        let heat = report.heat.as_mut().unwrap();
        heat.heat_off = heat_off;
        heat.activity = activity;
        let shown = shown(state, &mut ShownFigures::default(), &report);
        ["mode", "heat", "action"]
            .map(|what| shown[&format!("thermidor/maison/salon/{what}")].clone())
            .join("|")
    };

    let mut state = home_of(1);
    assert_eq!(line(&state, true, Activity::Off), "heat|off|off");
    assert_eq!(line(&state, true, Activity::FrostProtection), "heat|off|heating");
    assert_eq!(line(&state, false, Activity::Idle), "heat|heat|heating", "its element is still on");

    state.members.get_mut(&1).unwrap().off = Some(Off { until_ms: None, power_off: false });
    assert_eq!(line(&state, false, Activity::Off), "off|off|off");
    assert!(!KnobOrder::HeatOn.is_in_force(&state, 1, 0));
}
