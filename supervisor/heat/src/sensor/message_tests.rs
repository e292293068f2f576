//! Messages in the shapes that devices' makers document, with more than one temperature, unit or direction in them.

use super::payload::PayloadReader;
use super::quantity::Quantity::{self, Power, Temperature};

fn read(quantity: Quantity, topic: &str, factor: Option<f64>, text: &str) -> Result<f64, String> {
    let conversions = Vec::from_iter(factor.map(|factor| (factor, 0.0)));
    let parsed = PayloadReader { quantity, path: String::new(), topic: topic.into(), conversions }
        .read(text.as_bytes(), 0);
    parsed
        .map(|parsed| (parsed.value.number().unwrap() * 10.0).round() / 10.0)
        .map_err(|flaw| flaw.to_string())
}

#[test]
fn the_room_s_temperature_is_found_beside_all_others_and_in_any_unit() {
    for text in [
        // Shelly: a 1PM with a probe, an H&T, a valve, a Plus 1PM with a probe, an event
        r#"{"relays":[{"ison":false}],"temperature":36.8,"overtemperature":false,"tmp":{"tC":36.8,"tF":98.2},
            "ext_temperature":{"0":{"hwID":"28ff","tC":14,"tF":57.2}}}"#,
        r#"{"tmp":{"value":57.2,"units":"F","tC":14,"tF":57.2,"is_valid":true},"hum":{"value":60},"bat":{"value":90}}"#,
        r#"{"thermostats":[{"target_t":{"value":5,"units":"C"},"tmp":{"value":57.2,"units":"F"}}]}"#,
        r#"{"switch:0":{"output":false,"temperature":{"tC":51,"tF":123.8}},"temperature:100":{"id":100,"tC":14,"tF":57.2}}"#,
        r#"{"method":"NotifyFullStatus","params":{"humidity:0":{"rh":43},"temperature:0":{"id":0,"tC":14,"tF":57.2}}}"#,
        // zigbee2mqtt: a valve, and a thermometer whose display shows °F
        r#"{"away_preset_temperature":"5.0","device_temperature":24,"external_temperature_input":null,"local_temperature":14,
            "local_temperature_calibration":-1,"occupied_heating_setpoint":21}"#,
        r#"{"linkquality":60,"temperature":14,"temperature_unit":"fahrenheit","max_temperature_alarm":30,"temperature_precision":1}"#,
        // OpenMQTTGateway, rtl_433, ESPHome, Open-Meteo
        r#"{"model":"RuuviTag","hum":20.5,"tempc":14,"tempf":57.2}"#,
        r#"{"model":"Acurite-5n1","battery_ok":1,"temperature_F":57.2}"#,
        r#"{"id":"sensor-temperature","state":"57.2 °F","value":57.2}"#,
        r#"{"current_units":{"temperature_2m":"°F"},"current":{"interval":900,"temperature_2m":57.2}}"#,
        // Home Assistant
        r#"{"entity_id":"weather.home","state":"cloudy","attributes":{"temperature":57.2,"temperature_unit":"°F"}}"#,
        r#"{"entity_id":"climate.salon","state":"heat","attributes":{"current_temperature":14,"temperature":21}}"#,
        // People's own
        r#"{"temperature":57.2,"unit":"°F"}"#,
        r#"{"temperature":57.2,"temperature_unit":"Fahrenheit"}"#,
        r#"{"data":{"temperature":57.2},"units":{"temperature":"degF"}}"#,
        r#"{"temperature":{"value":287.15,"unit":"kelvin"}}"#,
        r#"{"temperature":14,"cpu":{"temperature":50},"forecast":[{"temperature":3}]}"#,
        r#"{"temperature":57.2,"unit":"fahrenheit","battery":90}"#,
        r#"{"temperature":14,"output":0,"battery":{"temperature":30}}"#,
        "57.2 ºF",
        "57.2 Fahrenheit",
        "57.2 degrees F",
        "57.2° F",
    ] {
        assert_eq!(read(Temperature, "", None, text), Ok(14.0), "{text}");
    }

    assert_eq!(read(Temperature, "rtl_433/7/temperature_F", None, "57.2"), Ok(14.0));
    for topic in ["house/temp_roof", "ble/temperature_a4c1383f", "house/temp_1f"] {
        assert_eq!(read(Temperature, topic, None, "14"), Ok(14.0), "{topic}");
    }
}

#[test]
fn a_huge_message_is_searched_only_near_its_top() {
    let long_key = "k".repeat(500_000);
    let hours = r#"{"temperature":3},"#.repeat(20_000);
    let huge =
        format!(r#"{{"{long_key}":[{}0],"hourly":[{hours}{{}}],"temperature":14}}"#, "0,".repeat(200_000));
    assert_eq!(read(Temperature, "", None, &huge), Ok(14.0));
    assert!(read(Quantity::Price, "", None, &huge).unwrap_err().contains("has no `price`"));
}

#[test]
fn an_uncertain_temperature_is_refused_with_its_candidates() {
    for (text, expected) in [
        (
            r#"{"temperature":31,"probe":{"temperature":14}}"#,
            "`probe.temperature` and `temperature`: choose one",
        ),
        (r#"{"temperature":21,"external_temperature":14}"#, "`external_temperature`"),
        (r#"{"tempinf":"76.5","tempf":"91.4","temp1f":"77.7"}"#, "`tempinf`"),
        (r#"{"temperature_1_C":4,"temperature_2_C":14}"#, "`temperature_1_C` and `temperature_2_C`"),
        (
            r#"{"id":0,"output":true,"apower":36.7,"temperature":{"tC":45.5,"tF":113.9}}"#,
            "device's own temperature in `temperature.tC`",
        ),
        (r#"{"power":3.6,"state":"ON","device_temperature":47}"#, "device's own temperature"),
        (r#"{"params":{"switch:0":{"id":0,"temperature":{"tC":52.1}}}}"#, "device's own temperature"),
        (r#"{"em:0":{"id":0},"temperature:0":{"tC":46.6}}"#, "device's own temperature"),
        (r#"{"src":"shellypro3em-1","params":{"temperature:0":{"tC":46.6}}}"#, "device's own temperature"),
        (r#"{"ts":1700000000000,"v":21.4}"#, "but `ts` and `v`"),
        (r#"{"main":{"temp":280.3,"temp_min":279}}"#, "add `unit: K`"),
        (r#"{"state":{"temperature":2134}}"#, "add `factor: 0.01`"),
    ] {
        let error = read(Temperature, "", None, text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_meter_counts_as_its_maker_or_home_yaml_says_and_is_refused_otherwise() {
    let shelly = r#"{"id":0,"a_act_power":700.1,"total_act_power":2500.0,"total_aprt_power":2600.1}"#;
    let unknown = r#"{"power":2500,"voltage":230}"#;
    for (topic, factor, text, surplus_w) in [
        ("", None, shelly, -2500.0),
        ("", Some(-1.0), shelly, -2500.0),
        ("", Some(1.0), shelly, 2500.0),
        ("evcc/site/grid/power", None, "2500", -2500.0),
        ("evcc/site/grid/power", Some(-1.0), "2500", -2500.0),
        ("", Some(-1.0), unknown, -2500.0),
        ("", None, r#"{"surplus":2500,"power":-1}"#, 2500.0),
        ("meter/export", None, "2500", 2500.0),
    ] {
        assert_eq!(read(Power, topic, factor, text), Ok(surplus_w), "{topic} {text} {factor:?}");
    }

    for text in [unknown, r#"{"active_power_w":-543,"active_power_l1_w":-676}"#] {
        assert!(
            read(Power, "", None, text).unwrap_err().contains("add `factor: -1` if it is positive"),
            "{text}"
        );
    }
}
