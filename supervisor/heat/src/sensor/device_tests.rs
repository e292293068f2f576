//! What real devices and servers send, and what the kernel shows.

use super::error::{Flaw, SensorError};
use super::latest::LatestReading;
use super::machine::{is_chip_hot, is_on_battery};
use super::payload::{ParsedValue, PayloadReader};
use super::quantity::Quantity::{Co2, Humidity, Open, Plug, Power, Presence, Price, Temperature};
use super::quantity::{Conversion, Quantity, SensorValue};
use super::sysfs;
use std::fs;
use std::path::Path;
use std::time::Duration;
use thermidor_model::spec::SensorSpec;

/// 2025-01-01T12:00:00Z
const NOON_MS: u64 = 1_735_732_800_000;

const FAHRENHEIT: Conversion = (1.0 / 1.8, -32.0 / 1.8);

fn reader(quantity: Quantity, path: &str) -> PayloadReader {
    PayloadReader { quantity, path: path.into(), topic: String::new(), conversions: Vec::new() }
}

fn parse(reader: &PayloadReader, text: &str) -> Result<ParsedValue, Flaw> {
    reader.read(text.as_bytes(), NOON_MS)
}

fn number(reader: &PayloadReader, text: &str) -> f64 {
    (parse(reader, text).unwrap().value.number().unwrap() * 1e6).round() / 1e6
}

fn entity(id: &str, state: &str, unit: &str) -> String {
    format!(
        r#"{{"entity_id":"{id}","state":"{state}","attributes":{{"temperature":5,"unit_of_measurement":"{unit}"}},
        "last_updated":"2025-01-01T02:00:00.123456+00:00","last_reported":"2025-01-01T11:58:00+00:00"}}"#
    )
}

#[test]
fn a_plug_reports_its_watts_or_else_whether_it_is_on() {
    use SensorValue::{Number, Truth};
    for (text, expected) in [
        ("ON", Truth(true)),
        ("0.4", Number(0.4)),
        (r#"{"ZbReceived":{"0x1234":{"Device":"0x1234","Power":1,"Endpoint":1}}}"#, Truth(true)),
        (r#"{"Status":{"Power":"0","PowerOnState":0}}"#, Truth(false)),
        (r#"{"ENERGY":{"Power":1}}"#, Number(1.0)),
        (r#"{"Time":"2025-01-01T13:00:00","POWER":"OFF"}"#, Truth(false)),
        (r#"{"Time":"2025-01-01T13:00:00","ENERGY":{"Total":3.2,"Power":987,"Voltage":230}}"#, Number(987.0)),
        (r#"{"state":"ON","power":0,"linkquality":80}"#, Number(0.0)),
        (r#"{"state":"ON","linkquality":80}"#, Truth(true)),
        (r#"{"ison":false,"has_timer":false}"#, Truth(false)),
        (r#"{"id":0,"output":true,"apower":1012.5}"#, Number(1012.5)),
        (&entity("switch.heater", "off", ""), Truth(false)),
        (&entity("sensor.heater_power", "1.5", "kW"), Number(1500.0)),
    ] {
        assert_eq!(parse(&reader(Plug, ""), text).unwrap().value, expected, "{text}");
    }
    assert!(parse(&reader(Plug, ""), &entity("switch.heater", "unavailable", "")).is_err());
}

#[test]
fn each_device_s_number_is_found_without_a_path_and_in_our_unit() {
    let zigbee = r#"{"battery":90,"co2":820,"device_temperature":31,"humidity":48.5,"temperature":20.4,
        "temperature_unit":"fahrenheit"}"#;
    let tasmota = r#"{"Time":"2025-01-01T13:00:00","SCD40":{"CarbonDioxide":900,"eCO2":880,"Temperature":68.0,
        "Humidity":41.0,"DewPoint":43.5},"ESP32":{"Temperature":120.2},"TempUnit":"F"}"#;
    let status = format!(r#"{{"StatusSNS":{tasmota}}}"#);

    for (quantity, text, expected) in [
        (Temperature, zigbee, 20.4),
        (Humidity, zigbee, 48.5),
        (Co2, zigbee, 820.0),
        (Temperature, tasmota, 20.0),
        (Humidity, tasmota, 41.0),
        (Co2, tasmota, 900.0),
        (Temperature, status.as_str(), 20.0),
        (Temperature, r#"{"id":0,"tC":21.5,"tF":70.7}"#, 21.5),
        (Temperature, r#"{"id":0,"tF":50}"#, 10.0),
        (Humidity, r#"{"id":0,"rh":55.1}"#, 55.1),
        (Temperature, r#"{"value":293.15,"unit":"K"}"#, 20.0),
        (Temperature, "19.25\n", 19.25),
        (Temperature, "\"19.25\"", 19.25),
        (Temperature, "19.5 degrees", 19.5),
        (Temperature, "16,2", 16.2),
        (Temperature, "-3,25°C", -3.25),
        (Temperature, "68 F", 20.0),
        (Temperature, "-4°F", -20.0),
        (Humidity, "45%", 45.0),
        (Power, "-1.5 kW", -1500.0),
        (Price, "28.5 ct/kWh", 0.285),
        (Temperature, entity("sensor.salon", "68", "°F").as_str(), 20.0),
        (Power, entity("sensor.grid", "1.2", "kW").as_str(), 1200.0),
        (Price, entity("sensor.price", "0.31", "EUR/kWh").as_str(), 0.31),
    ] {
        assert_eq!(number(&reader(quantity, ""), text), expected, "{text}");
    }

    assert_eq!(number(&reader(Temperature, "SCD40.Temperature"), tasmota), 20.0);
    assert_eq!(number(&reader(Temperature, "attributes.temperature"), &entity("weather.a", "fog", "%")), 5.0);
    assert_eq!(number(&reader(Temperature, "room.0.set"), r#"{"room":[{"set":"20.5"}]}"#), 20.5);
}

#[test]
fn a_unit_that_is_said_and_declared_is_applied_once() {
    for (quantity, declared, text, expected) in [
        (Temperature, FAHRENHEIT, "68", 20.0),
        (Temperature, FAHRENHEIT, "68 °F", 20.0),
        (Temperature, FAHRENHEIT, "20 °C", 20.0),
        (Temperature, (0.001, 0.0), "20500", 20.5),
        (Temperature, (0.001, 0.0), "20.5 °C", 20.5),
        (Power, (1000.0, 0.0), "2 kW", 2000.0),
        (Power, (-1.0, 0.0), "2 kW", -2000.0),
        (Power, (-1000.0, 0.0), "2 kW", -2000.0),
        (Power, (-1000.0, 0.0), "2", -2000.0),
        (Price, (1.2, 0.0), "100 Eur/MWh", 0.12),
        (Price, (0.001, 0.0), "100 Eur/MWh", 0.1),
        (Price, (0.01, 0.0), "8 ct/kWh", 0.08),
        (Price, (0.01, 0.0), "8 p/kWh", 0.08),
    ] {
        let reader = PayloadReader { conversions: vec![declared], ..reader(quantity, "") };
        assert_eq!(number(&reader, text), expected, "{text} with {declared:?}");
    }
}

#[test]
fn windows_and_presence_are_understood_in_each_device_s_words() {
    for (quantity, topic, text, expected) in [
        (Open, "", r#"{"contact":false,"battery":100}"#, true),
        (Open, "", r#"{"contact":true}"#, false),
        (Open, "zigbee2mqtt/window/contact", "true", false),
        (Open, "", "open", true),
        (Open, "", "close", false),
        (Open, "", "ON", true),
        (Open, "", "0", false),
        (Open, "", entity("binary_sensor.window", "off", "").as_str(), false),
        (Presence, "", r#"{"occupancy":true}"#, true),
        (Presence, "", "home", true),
        (Presence, "", "not_home", false),
        (Presence, "ha/person/ada/state", "At work", false),
        (Presence, "", entity("zone.home", "2", "").as_str(), true),
    ] {
        let reader = PayloadReader { topic: topic.into(), ..reader(quantity, "") };
        let parsed = parse(&reader, text).map(|parsed| (parsed.value, parsed.age));
        assert_eq!(parsed, Ok((SensorValue::Truth(expected), None)), "{text}");
    }
}

#[test]
fn what_is_no_reading_says_why() {
    for (quantity, path, text, is_garbage, error) in [
        (Temperature, "", "", false, "it is empty"),
        (Temperature, "", "warm", true, "`warm` is not a number"),
        (Power, "", "1,200", true, "`1,200` is not a number"),
        (Power, "", "1.200,5", true, "`1.200,5` is not a number"),
        (Temperature, "", "19,5,40", true, "`19,5,40` is not a number"),
        (Temperature, "", "nan", true, "not plausible"),
        (Temperature, "", "900", true, "900 °C is not plausible"),
        (Temperature, "", "45 %", true, "its unit is %"),
        (Power, "", "3 kWh", true, "its unit is kWh"),
        (Temperature, "", "unavailable", false, "it is unavailable"),
        (
            Temperature,
            "attributes.temperature",
            entity("weather.a", "unavailable", "").as_str(),
            false,
            "unavailable",
        ),
        (Temperature, "", r#"{"temperature":null}"#, false, "`temperature` is null"),
        (Temperature, "", r#"{"ESP32":{"Temperature":48}}"#, false, "own temperature in `ESP32.Temperature`"),
        (
            Temperature,
            "",
            r#"{"A":{"Temperature":1},"B":{"Temperature":2}}"#,
            true,
            "`A.Temperature` and `B.",
        ),
        (Temperature, "", r#"{"temperature":"#, true, "invalid JSON"),
        (Temperature, "a", "<html>", true, "invalid JSON"),
        (Temperature, "room.1.set", r#"{"room":[]}"#, false, "no `1` (path `room.1.set`)"),
        (Temperature, "on", r#"{"on":true}"#, true, "`on` is not a number"),
        (Open, "", "ajar", true, "`ajar` is neither on nor off"),
        (Price, "", r#"[{"start":"soon","value":1}]"#, true, "no valid start"),
    ] {
        let flaw = parse(&reader(quantity, path), text).unwrap_err();
        assert!(flaw.to_string().contains(error), "{text}: {flaw}");
        assert_eq!(!matches!(flaw, Flaw::Absent(_)), is_garbage, "{text}");
    }
}

#[test]
fn a_stamp_gives_the_least_age_that_it_proves() {
    let age_s = |text: &str| parse(&reader(Temperature, ""), text).unwrap().age.map(|age| age.as_secs());
    for (stamp, expected) in [
        (r#""last_seen":"2025-01-01T11:00:00.000Z""#, Some(3600)),
        (r#""last_seen":"2025-01-01T12:30:00+01:00""#, Some(1800)),
        (r#""last_seen":1735732740000"#, Some(60)),
        (r#""last_seen":"2031-01-01T00:00:00Z""#, Some(0)),
        (r#""Time":"2025-01-01T04:00:00""#, Some(0)),
        (r#""Time":"2024-12-31T12:00:00""#, Some(12 * 3600)),
        (r#""Time":"1970-01-01T00:05:10""#, None),
        (r#""last_seen":"yesterday""#, None),
    ] {
        assert_eq!(age_s(&format!(r#"{{"temperature":20,{stamp}}}"#)), expected, "{stamp}");
    }
}

#[test]
fn home_assistant_s_stamp_is_that_of_a_change_and_a_steady_value_counts() {
    for (quantity, state, unit, hours, counts) in [
        (Temperature, "20", "°C", 10, true),
        (Temperature, "20", "°C", 25, false),
        (Power, "0", "W", 100, true),
        (Power, "800", "W", 1, true),
        (Power, "800", "W", 3, false),
        (Price, "0.25", "EUR/kWh", 100, true),
        (Humidity, "45", "%", 100, true),
        (Open, "off", "", 1000, true),
    ] {
        let text = entity("sensor.a", state, unit);
        let age =
            reader(quantity, "").read(text.as_bytes(), NOON_MS + hours * 3_600_000).map(|parsed| parsed.age);
        assert_eq!(age.ok(), counts.then_some(None), "{state} {unit} for {hours} h");
    }
}

#[test]
fn published_prices_become_slots_in_euros() {
    let evcc = r#"[{"start":"2025-01-01T13:00:00+01:00","end":"2025-01-01T13:15:00+01:00","value":0.3},
        {"start":"2025-01-01T13:15:00+01:00","end":"2025-01-01T13:30:00+01:00","value":-0.02}]"#;
    for text in [
        evcc,
        format!(r#"{{"rates":{evcc}}}"#).as_str(),
        format!(r#"{{"result":{{"rates":{}}}}}"#, evcc.replace("value", "price")).as_str(),
        r#"{"object":"list","data":[
            {"start_timestamp":1735733700000,"end_timestamp":1735734600000,"marketprice":-20,"unit":"Eur/MWh"},
            {"start_timestamp":1735732800000,"end_timestamp":1735733700000,"marketprice":300,"unit":"Eur/MWh"}]}"#,
        r#"{"data":{"viewer":{"homes":[{"currentSubscription":{"priceInfo":{"current":{"total":0.3},
            "today":[{"total":0.3,"energy":0.1,"startsAt":"2025-01-01T13:00:00.000+01:00"}],
            "tomorrow":[{"total":-0.02,"startsAt":"2025-01-01T13:15:00.000+01:00"}]}}}]}}}"#,
        r#"{"prices":{"Home":[{"start_time":"2025-01-01 14:00:00+02:00","price":0.3},
            {"start_time":"2025-01-01 14:15:00+02:00","price":-0.02},
            {"start_time":"2025-01-01 14:30:00+02:00","price":null}]}}"#,
    ] {
        let SensorValue::Slots(slots) = parse(&reader(Price, ""), text).unwrap().value else {
            panic!("{text}")
        };
        let minute = |ms: u64| (ms - NOON_MS) / 60_000;
        let seen: Vec<_> = slots
            .iter()
            .map(|slot| (minute(slot.from_ms), minute(slot.until_ms), (slot.price * 100.0).round()))
            .collect();
        assert_eq!(seen, [(0, 15, 30.0), (15, 30, -2.0)], "{text}");
    }
}

#[test]
fn the_last_reading_serves_until_it_is_stale_and_a_trouble_keeps_its_words() {
    let garbage = |error: &str| SensorError::Unusable {
        from: "it".into(),
        what: "one",
        flaw: Flaw::Garbage(error.into()),
    };
    let second = Duration::from_secs;
    let twenty = Some(SensorValue::Number(20.0));
    let first_error = Some("it did not return one: first".into());

    let mut latest = LatestReading::default();
    latest.accept(SensorValue::Number(20.0), second(60));
    latest.fail(SensorError::Slow { from: "it".into() });
    assert_eq!(latest.at(second(1)), (twenty.clone(), None));

    latest.fail(garbage("first"));
    assert_eq!(latest.at(second(2)), (twenty.clone(), None), "a file may be half written");
    latest.fail(garbage("second"));
    assert_eq!(latest.at(second(3)), (twenty.clone(), first_error.clone()));
    assert_eq!(latest.at(second(61)), (None, first_error));

    latest.accept(SensorValue::Number(20.0), second(120));
    assert_eq!(latest.at(second(62)), (twenty, None));
}

pub(super) fn device(sysfs: &Path, name: &str, attributes: &[(&str, &str)]) {
    let dir = sysfs.join("class").join(name);
    fs::create_dir_all(&dir).unwrap();
    for (name, value) in attributes {
        fs::write(dir.join(name), format!("{value}\n")).unwrap();
    }
}

#[test]
fn the_kernel_s_sensors_are_found_by_name_and_a_wrong_name_lists_the_right_ones() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    device(root, "hwmon/hwmon0", &[("name", "meter"), ("power1_average", "42500000")]);
    let inputs =
        [("name", "nct6775"), ("temp10_input", "9000"), ("temp2_input", "31500"), ("temp10_label", "SYSTIN")];
    device(root, "hwmon/hwmon1", &inputs);
    device(root, "thermal/thermal_zone0", &[("type", "cpu-thermal"), ("temp", "-1500")]);

    let read =
        |spec: SensorSpec, quantity| sysfs::read(root, &spec, quantity).unwrap_or_else(|e| e.to_string());
    let chip = |chip: &str, input: &str| SensorSpec::Hwmon { chip: chip.into(), input: input.into() };
    assert_eq!(read(chip("nct6775", ""), Temperature), "31.5 °C");
    assert_eq!(read(chip("nct6775", "SYSTIN"), Temperature), "9 °C");
    assert_eq!(read(chip("nct6775", "temp10"), Temperature), "9 °C");
    assert_eq!(read(chip("meter", ""), Power), "42.5 W");
    assert_eq!(read(SensorSpec::Thermal { zone: "cpu-thermal".into() }, Temperature), "-1.5 °C");

    assert_eq!(read(chip("nct", ""), Temperature), "this machine does not have it; it has meter, nct6775");
    assert_eq!(read(chip("nct6775", "CPU"), Temperature), "it has no input `CPU`; it has SYSTIN, temp2");
    assert_eq!(read(chip("nct6775", ""), Co2), "it does not measure a CO2 level");
}

#[test]
fn a_chip_is_hot_near_its_own_limit_until_it_has_cooled() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    device(root, "hwmon/hwmon0", &[("name", "nct6775"), ("temp1_input", "127000"), ("temp1_max", "80000")]);
    device(root, "hwmon/hwmon1", &[("name", "k10temp"), ("temp1_input", "78000"), ("temp1_max", "70000")]);
    device(root, "hwmon/hwmon2", &[("name", "acpitz"), ("temp1_input", "60000"), ("temp1_crit", "0")]);
    device(root, "hwmon/hwmon3", &[("name", "coretemp"), ("temp1_max", "80000"), ("temp1_crit", "100000")]);

    for (milli, was_hot, is_hot) in
        [("94000", false, false), ("95000", false, true), ("86000", true, true), ("84000", true, false)]
    {
        device(root, "hwmon/hwmon3", &[("temp1_input", milli)]);
        assert_eq!(is_chip_hot(root, was_hot), is_hot, "{milli}");
    }

    device(root, "hwmon/hwmon4", &[("name", "nvme"), ("temp1_input", "82000"), ("temp1_max", "81850")]);
    assert!(is_chip_hot(root, false));
}

#[test]
fn only_the_machine_s_own_battery_counts() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    assert!(!is_on_battery(root));

    device(
        root,
        "power_supply/hidpp_battery_0",
        &[("type", "Battery"), ("scope", "Device"), ("status", "Discharging")],
    );
    assert!(!is_on_battery(root));

    for (online, status, capacity, expected) in [
        ("1", "Charging", "20", false),
        ("0", "Discharging", "99", true),
        ("0", "Unknown", "99", true),
        ("1", "Discharging", "80", false),
        ("1", "Discharging", "40", true),
    ] {
        device(root, "power_supply/AC", &[("type", "Mains"), ("online", online)]);
        device(root, "power_supply/BAT0", &[("type", "Battery"), ("status", status), ("capacity", capacity)]);
        assert_eq!(is_on_battery(root), expected, "{online} {status} {capacity}");
    }
}

#[test]
fn every_line_of_the_manual_is_valid_in_a_home_yaml() {
    let manual =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/sensors.md")).unwrap();
    let mut tried = 0;
    for line in manual.split('`').filter(|part| part.contains(": {") && !part.contains('\n')) {
        let (of_home, of_radiator) = match line.split(':').next() {
            Some("presence" | "energy") => (line.to_owned(), String::new()),
            Some("price") => (format!("energy: {{ {line} }}"), String::new()),
            Some("mqtt" | "http" | "command") => {
                (String::new(), format!("element: {{ power: 900, {line} }}"))
            }
            Some("outdoor") => (line.to_owned(), String::new()),
            Some("reports") => (String::new(), format!("element: {{ power: 900, mqtt: plug, {line} }}")),
            _ => (String::new(), line.to_owned()),
        };

        let sensor = if line.starts_with("sensor") { "" } else { "sensor: { file: /run/salon }" };
        let keys = ["heats: room", "power: 100", "comfort: { target: 20 }", sensor, of_radiator.as_str()]
            .join("\n    ");
        let yaml = format!("home: maison\nmqtt: broker.lan\n{of_home}\nradiators:\n  salon:\n    {keys}\n");

        let read = thermidor_yaml::parse(&yaml, "home.yaml", &Default::default(), &thermidor_yaml::no_files);
        assert!(read.is_ok(), "{yaml}{read:?}");
        tried += 1;
    }
    assert!(tried >= 20, "only {tried} lines were found");
}

#[test]
fn a_homewizard_meter_is_negative_while_the_house_sells() {
    for (path, text) in [
        ("power_w", r#"{"energy_import_t1_kwh":1000.5,"power_w":-678,"power_l1_w":-678}"#),
        ("", r#"{"total_power_import_kwh":1000.5,"active_power_w":-678}"#),
    ] {
        assert_eq!(number(&reader(Power, path), text), 678.0, "{text}");
    }
}

#[test]
fn the_temperature_of_a_plug_is_doubted_until_a_path_names_it() {
    for (text, path) in [
        (r#"{"state":"ON","power":900,"temperature":38}"#, "temperature"),
        (r#"{"ANALOG":{"Temperature":41},"ENERGY":{"Power":900}}"#, "ANALOG.Temperature"),
    ] {
        let doubt = |path: &str| parse(&reader(Temperature, path), text).unwrap().doubts.diagnosis(false);
        assert!(doubt("").unwrap().hint.unwrap().ends_with(&format!("`path: {path}`")), "{text}");
        assert_eq!(doubt(path), None);
    }
}

#[test]
fn kilowatts_and_milliwatts_are_converted_once() {
    for (path, text, factor) in [
        ("", r#"{"id":"sensor-power","value":1.2,"state":"1.200 kW"}"#, 1000.0),
        ("grid_kW", r#"{"grid_kW":1.2}"#, 1000.0),
        ("power_mw", r#"{"power_mw":1200000}"#, 0.001),
    ] {
        assert_eq!(number(&reader(Plug, path), text), 1200.0, "{text}");
        for declared in [-1.0, -factor] {
            let meter = PayloadReader { conversions: vec![(declared, 0.0)], ..reader(Power, path) };
            assert_eq!(number(&meter, text), -1200.0, "{text}");
        }
    }
}

#[test]
fn the_likely_field_comes_first_and_is_in_the_line_to_write() {
    let source = SensorSpec::Mqtt { topic: "salon".into(), path: String::new(), stale_s: 60 };
    let air = r#"{"atmp":21,"boot":6,"noxIndex":1,"pm01":2,"pm02":3,"pm10":4,"rco2":800,"rhum":45}"#;
    let meter = r#"{"any_power_fail_count":4,"power_l1_w":-678,"power_w":-678}"#;

    for (quantity, text, path) in [
        (Co2, air, "rco2"),
        (Humidity, air, "rhum"),
        (Temperature, air, "atmp"),
        (Power, meter, "power_w"),
        (Power, r#"{"power":{"value":1.2,"unit":"kW"}}"#, "power.value"),
        (Price, r#"{"PriceNoTax":0.04,"PriceWithTax":0.05}"#, "PriceWithTax"),
        (Power, r#"{"FlowConsumptionGrid":true,"GridFeedIn_W":-33}"#, "GridFeedIn_W"),
        (Power, r#"{"Power":{"Total_in":3460.1,"Power_curr":"1710"}}"#, "Power.Power_curr"),
        (Power, r#"{"battery":{"instant_power":900},"site":{"instant_power":-21}}"#, "site.instant_power"),
    ] {
        let error = parse(&reader(quantity, ""), text).unwrap_err().with_line(&source, false).to_string();
        assert!(error.contains(&format!("but `{path}`")), "{error}");
        assert!(error.ends_with(&format!(r#"`mqtt: {{ topic: "salon", path: "{path}" }}`"#)), "{error}");
    }
}

#[test]
fn a_price_without_tax_or_in_crowns_is_read_with_the_doubt_until_a_factor_settles_it() {
    let untaxed = r#"{"prices":[{"from":"2025-01-01T12:00:00Z","unit":"kWh","price":0.1,"priceIncVat":0.121,"invoicePrice":0.251}]}"#;
    let peak = r#"{"unit":"kWh","currency":"NOK","today":[{"start":"2025-01-01T12:00:00Z","value":13.16}]}"#;

    for (text, doubt) in [
        (untaxed, "`path: prices.invoicePrice`"),
        (r#"{"price":0.1,"price_incl_vat":0.12}"#, "`path: price_incl_vat`"),
        (peak, "crowns, not euros"),
        (r#"{"price":4.5}"#, "probably cents"),
        ("85 gr/kWh", "złoty, not euros"),
        ("70 HUF/kWh", "forints, not euros"),
    ] {
        let text_of_doubt =
            parse(&reader(Price, ""), text).unwrap().doubts.diagnosis(false).unwrap().to_string();
        assert!(text_of_doubt.contains(doubt), "{text_of_doubt}");
        let settled = PayloadReader { conversions: vec![(0.09, 0.0)], ..reader(Price, "") };
        assert_eq!(parse(&settled, text).unwrap().doubts.diagnosis(false), None, "{text}");
    }

    assert_eq!(parse(&reader(Price, "prices.invoicePrice"), untaxed).unwrap().doubts.tax, None);
    assert!(parse(&reader(Price, ""), &peak.replace("NOK", "EUR")).is_err());
}
