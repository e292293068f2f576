//! A message of a device or a service of prices, read for every quantity. Further parts are the `path:` and the topic.

#![no_main]
#![allow(dead_code, reason = "only the readers of the product's modules are called")]

use thermidor_fuzz::{literals, parts, seed};

/// 2027-01-01T12:00:00Z
const NOW_S: u64 = 1_798_804_800;

#[path = "../../../../supervisor/heat/src/sensor"]
mod sensor {
    mod doubts;
    mod error;
    mod leaves;
    mod meter;
    mod payload;
    mod prices;
    mod quantity;
    mod stamp;
    mod thermometer;

    use quantity::Quantity::{Co2, Humidity, Open, Plug, Power, Presence, Price, Temperature};
    use quantity::SensorValue;

    pub fn read(message: &[u8], path: &str, topic: &str) {
        for quantity in [Temperature, Co2, Humidity, Power, Plug, Price, Open, Presence] {
            let reader = payload::PayloadReader {
                quantity,
                path: path.into(),
                topic: topic.into(),
                conversions: Vec::new(),
            };
            match reader.read(message, super::NOW_S * 1000).map(|said| said.value) {
                Ok(SensorValue::Number(number)) => assert!(number.is_finite()),
                Ok(SensorValue::Slots(slots)) => {
                    assert!(slots.iter().all(|slot| slot.price.is_finite() && slot.from_ms < slot.until_ms));
                    assert!(slots.is_sorted_by(|one, next| one.until_ms <= next.from_ms));
                }
                Ok(SensorValue::Truth(_)) => {}
                Err(flaw) => assert!(!flaw.to_string().is_empty()),
            }
        }
    }
}

libfuzzer_sys::fuzz_target!(init: seeds(), |input: &[u8]| {
    let parts = parts(input);
    let [path, topic] = [1, 2].map(|at| String::from_utf8_lossy(parts.get(at).copied().unwrap_or_default()));
    sensor::read(parts[0], &path, &topic);
});

fn seeds() {
    for source in ["device_tests", "message_tests", "prices/tests"] {
        for mut text in literals(&format!("supervisor/heat/src/sensor/{source}.rs")) {
            // The tests of prices abbreviate their times.
            for (name, minute) in [("A", 0), ("B", 15), ("C", 30)] {
                let time = format!("2027-01-01T12:{minute:02}:00");
                let seconds = NOW_S + 60 * minute;
                text = text
                    .replace(&format!("${name}"), &format!("\"{time}Z\""))
                    .replace(&format!("${}", name.to_lowercase()), &format!("\"{time}\""))
                    .replace(&format!("#{name}"), &seconds.to_string())
                    .replace(&format!("%{name}"), &format!("{seconds}000"));
            }
            seed(&[text]);
        }
    }
    for path in ["a.0.b", "a.b"] {
        seed(&[&format!(r#"{{"a":[{{"start":{NOW_S},"b":1}}]}}"#), path, "tele/meter/SENSOR"]);
    }
}
