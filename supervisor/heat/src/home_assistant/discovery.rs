//! The discovery messages: the entities that Home Assistant creates for a home and its radiators.

use super::topics::{DECLARED_TARGET, DeviceTopics, RetainedPayloads, mode_when_on};
use serde_json::{Value, json};
use thermidor_model::State;
use thermidor_model::heat::Mode;
use thermidor_model::spec::Heats;
use thermidor_model::state::Role;

/// An entity's component, its name within its device, and its own keys of the configuration.
type Entity = (&'static str, &'static str, Value);

/// Returns the name, kind and topics of each radiator that home.yaml lists, and that has joined.
pub fn radiators<'a>(
    state: &'a State,
    home: &'a DeviceTopics,
) -> impl Iterator<Item = (&'a str, Heats, DeviceTopics)> {
    state.members.values().filter(|member| member.role == Role::Radiator).filter_map(move |member| {
        let heats = state.spec()?.listed_radiator(&member.name)?.heats;
        Some((member.name.as_str(), heats, home.of_radiator(&member.name)))
    })
}

pub fn discovery(state: &State, prefix: &str, home: &DeviceTopics) -> RetainedPayloads {
    let mut messages = RetainedPayloads::new();
    let mut add = |topics: &DeviceTopics, device: Value, availability: Value, entities: Vec<Entity>| {
        for (component, name, mut config) in entities {
            let id = format!("{}_{name}", topics.id());
            let object_id = id.trim_end_matches("_thermostat").replace('-', "_");
            config["unique_id"] = json!(id);
            // Older versions of Home Assistant know only `object_id`.
            config["object_id"] = json!(object_id);
            config["default_entity_id"] = json!(format!("{component}.{object_id}"));
            config["device"] = device.clone();
            config["origin"] = json!({ "name": "Thermidor" });
            config["availability"] = availability.clone();
            config["availability_mode"] = json!("any");
            messages.insert(format!("{prefix}/{component}/{}/{id}/config", home.id()), config.to_string());
        }
    };

    let mut wills = Vec::new();
    for (name, heats, topics) in radiators(state, home) {
        let will = json!({ "topic": topics.state("availability") });
        let device = json!({
            "identifiers": [topics.id()], "name": name, "manufacturer": "Thermidor", "model": "Radiator",
            "via_device": home.id(),
        });
        add(&topics, device, json!([will]), of_radiator(heats, &topics, home));
        wills.push(will);
    }

    if !wills.is_empty() {
        let device = json!({
            "identifiers": [home.id()], "name": state.home, "manufacturer": "Thermidor", "model": "Home",
        });
        add(home, device, json!(wills), of_home(home));
    }
    messages
}

fn of_home(home: &DeviceTopics) -> Vec<Entity> {
    let control = |name: &str, what: &str| {
        let state = home.state(what);
        let command = home.command(what);
        json!({ "name": name, "state_topic": state, "command_topic": command })
    };
    let mut mode = control("Mode", "mode");
    mode["options"] = json!(Mode::ALL.map(Mode::name));
    vec![("select", "mode", mode), ("switch", "summer", control("Summer", "summer"))]
}

fn of_radiator(heats: Heats, topics: &DeviceTopics, home: &DeviceTopics) -> Vec<Entity> {
    let text = |what: &'static str, name: &str| -> Entity {
        ("sensor", what, json!({ "name": name, "state_topic": topics.state(what) }))
    };
    let figure = |what: &'static str, name: &str, unit: &str, state_class: &str| {
        let mut sensor = text(what, name);
        sensor.2["device_class"] = json!(what);
        sensor.2["unit_of_measurement"] = json!(unit);
        sensor.2["state_class"] = json!(state_class);
        sensor
    };

    let schedule = json!({
        "name": "Follow schedule", "command_topic": topics.command("target"), "payload_press": DECLARED_TARGET,
    });
    // As a setting, this switch is left out when all switches of a room are turned off.
    let in_service = json!({
        "name": "In service", "entity_category": "config", "state_topic": topics.state("mode"),
        "command_topic": topics.command("mode"), "payload_on": mode_when_on(heats), "payload_off": "off",
    });
    let boost = json!({ "name": "Boost", "command_topic": topics.command("boost"), "payload_press": "1h" });

    vec![
        thermostat(heats, topics, home),
        ("switch", "in_service", in_service),
        ("button", "schedule", schedule),
        figure("temperature", "Temperature", "°C", "measurement"),
        figure("power", "Power", "W", "measurement"),
        figure("energy", "Energy", "kWh", "total_increasing"),
        text("services", "Services"),
        text("activity", "Activity"),
        ("button", "boost", boost),
    ]
}

fn thermostat(heats: Heats, topics: &DeviceTopics, home: &DeviceTopics) -> Entity {
    let (component, min_c, max_c) = match heats {
        Heats::Room => ("climate", 5, 30),
        Heats::Water { .. } => ("water_heater", 20, 65),
    };

    let mut config = json!({
        "name": null,
        "current_temperature_topic": topics.state("temperature"),
        "temperature_state_topic": topics.state("target"),
        "temperature_command_topic": topics.command("dial"),
        "mode_state_topic": topics.state("heat"),
        "mode_command_topic": topics.command("heat"),
        "modes": ["off", mode_when_on(heats)],
        "min_temp": min_c,
        "max_temp": max_c,
        "precision": 0.1,
        "temperature_unit": "C",
    });

    if heats == Heats::Room {
        config["temp_step"] = json!(0.5);
        config["action_topic"] = json!(topics.state("action"));
        config["preset_modes"] = json!([Mode::Away, Mode::Holiday, Mode::Summer].map(Mode::name));
        config["preset_mode_state_topic"] = json!(home.state("preset"));
        config["preset_mode_command_topic"] = json!(home.command("mode"));
    } else {
        // Without these a water heater has no `turn_on` and `turn_off`.
        config["power_command_topic"] = json!(topics.command("heat"));
        config["payload_on"] = json!(mode_when_on(heats));
        config["payload_off"] = json!("off");
    }
    (component, "thermostat", config)
}
