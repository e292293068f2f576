//! Entries for heat now record what they leave out, and Home Assistant is served only on request. The stored declaration
//! has the old defaults filled in, so only its text says what was written.

use serde_json::{Value, json};

/// What starts the timer of a Shelly, of a plug behind zigbee2mqtt, and of Tasmota.
const TIMERS: [&str; 5] = ["timer", "toggle_after", "on_time", "pulsetime", "timedpower"];

pub(super) fn record_omissions(state: &mut Value) {
    // A sealed text may be empty. Every key then counts as left out, which keeps all behaviour and at worst adds a to-do.
    let written = super::written::home_yaml(state);

    if let Some(radiators) = state.pointer_mut("/declared/spec/radiators").and_then(Value::as_object_mut) {
        for (name, radiator) in radiators {
            mark_plug(radiator, &written["radiators"][name]["element"]);
        }
    }
    mark_meter(state, &written["energy"]["surplus"]);
    inherit_price(state, &written["energy"]["price"]);
    inherit_home_assistant(state, &written["mqtt"]);
}

/// The object at a path of the declaration.
fn declared<'a>(state: &'a mut Value, path: &str) -> Option<&'a mut Value> {
    state.pointer_mut(&format!("/declared/spec/{path}")).filter(|value| value.is_object())
}

fn mark_plug(radiator: &mut Value, written: &Value) {
    let Some(element) = radiator.pointer_mut("/heating/element").filter(|it| it.is_object()) else { return };
    if written["timer"] != true && !starts_timer(&element["switch"]) {
        element["lacks_timer"] = json!(true);
    }
}

/// Whether `on` names one of [`TIMERS`], followed by a time that is not 0.
fn starts_timer(switch: &Value) -> bool {
    let fields =
        ["/Mqtt/topic", "/Mqtt/on", "/Http/on", "/Http/body"].iter().filter_map(|at| switch.pointer(at));
    let arguments = switch["Command"]["on"].as_array().into_iter().flatten();
    let on = Vec::from_iter(fields.chain(arguments).filter_map(Value::as_str)).join(" ");

    let on = on.to_ascii_lowercase().replace("%20", " ").replace("%3b", ";");
    let words = on.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    Vec::from_iter(words).windows(2).any(|pair| {
        TIMERS.contains(&pair[0].trim_end_matches(|c: char| c.is_ascii_digit()))
            && pair[1].parse::<u64>().is_ok_and(|time| time > 0)
    })
}

fn mark_meter(state: &mut Value, written: &Value) {
    let Some(energy) = declared(state, "heating/energy").filter(|it| it["surplus"].is_object()) else {
        return;
    };

    // `unit: kW` alone was stored like a factor of 1000.
    let factor = &energy["surplus"]["Converted"]["factor"];
    if factor.is_null() || (*factor == 1000.0 && written["factor"].is_null()) {
        energy["surplus_lacks_sign"] = json!(true);
    }
}

fn inherit_price(state: &mut Value, written: &Value) {
    let Some(price) = declared(state, "heating/energy/price/Read") else { return };
    if price["add"] == 0.0 && written["add"].is_null() {
        price["add"] = Value::Null;
    }
    state["inherited_heating"]["price"] = json!(true);
}

fn inherit_home_assistant(state: &mut Value, written: &Value) {
    let Some(mqtt) = declared(state, "heating/mqtt") else { return };
    if mqtt["home_assistant"].is_null() {
        mqtt["declines_home_assistant"] = json!(true);
    } else if mqtt["home_assistant"] == "homeassistant" && written["home_assistant"].is_null() {
        let prefix = mqtt["home_assistant"].take();
        state["inherited_heating"]["home_assistant"] = prefix;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(text: &str, spec: Value) -> Value {
        let mut state = json!({"declared": {"text": text, "spec": spec}});
        record_omissions(&mut state);
        state
    }

    #[test]
    fn home_assistant_is_inherited_only_where_the_file_says_nothing() {
        let prefix = Some("homeassistant");
        for (text, stored, expected) in [
            ("mqtt: broker.lan # home_assistant: true", prefix, (None, prefix, false)),
            ("", prefix, (None, prefix, false)),
            ("mqtt: { host: b, home_assistant: true }", prefix, (prefix, None, false)),
            ("", Some("ha"), (Some("ha"), None, false)),
            ("mqtt: { host: b, home_assistant: false }", None, (None, None, true)),
        ] {
            let state = converted(text, json!({"heating": {"mqtt": {"home_assistant": stored}}}));
            let mqtt = &state["declared"]["spec"]["heating"]["mqtt"];
            let inherited = state["inherited_heating"]["home_assistant"].as_str();
            let found = (mqtt["home_assistant"].as_str(), inherited, mqtt["declines_home_assistant"] == true);
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn a_plug_has_a_timer_by_its_command_or_by_the_text() {
        let plain = json!({"Mqtt": {"topic": "cmnd/plug/POWER", "on": "ON"}});
        for (element, switch, lacks_timer) in [
            ("{ mqtt: { on: ON, off: OFF } }", &plain, true),
            ("{ mqtt: { on: ON, off: OFF }, timer: true }", &plain, false),
            ("{ <<: *plug }", &plain, false),
            ("{}", &json!({"Http": {"on": "http://p/relay/0?turn=on&timer=120", "body": null}}), false),
            ("{}", &json!({"Command": {"on": ["relay", "--timer", "0"]}}), true),
        ] {
            let text =
                format!("x-plug: &plug {{ timer: true }}\nradiators: {{ salon: {{ element: {element} }} }}");
            let state = converted(
                &text,
                json!({"radiators": {"salon": {"heating": {"element": {"switch": switch}}}}}),
            );
            let stored = &state["declared"]["spec"]["radiators"]["salon"]["heating"]["element"];
            assert_eq!(stored["lacks_timer"] == true, lacks_timer, "{element} {switch}");
        }
    }

    #[test]
    fn a_meter_and_a_price_record_what_was_left_out() {
        let times = |factor: f64| json!({"Converted": {"factor": factor}});
        for (text, surplus, lacks_sign, add) in [
            ("", json!({"File": {}}), true, None),
            ("", times(-1.0), false, None),
            ("energy: { surplus: { unit: kW } }", times(1000.0), true, None),
            (
                "energy: { surplus: { unit: kW, factor: 1 }, price: { add: 0 } }",
                times(1000.0),
                false,
                Some(0.0),
            ),
        ] {
            let energy = json!({"surplus": surplus, "price": {"Read": {"add": 0.0}}});
            let state = converted(text, json!({"heating": {"energy": energy}}));
            let energy = &state["declared"]["spec"]["heating"]["energy"];
            assert_eq!(
                (energy["surplus_lacks_sign"] == true, energy["price"]["Read"]["add"].as_f64()),
                (lacks_sign, add)
            );
            assert_eq!(state["inherited_heating"]["price"], true);
        }
    }
}
