//! Each list says 0.30 €/kWh for a quarter of an hour from A, and 0.10 for the next, from B until C.

use crate::sensor::payload::PayloadReader;
use crate::sensor::quantity::{Quantity, SensorValue};

/// 2027-01-01T12:00:00Z
const A_S: u64 = 1_798_804_800;

/// `$A` is a time with an offset, `$a` one without, `#A` its seconds and `%A` its milliseconds.
fn read(shape: &str, path: &str, factor: Option<f64>) -> Result<Vec<(u64, u64, f64)>, String> {
    let mut text = shape.to_owned();
    for (name, minute) in [("A", 0), ("B", 15), ("C", 30)] {
        let seconds = A_S + 60 * minute;
        text = text.replace(&format!("${name}"), &format!("\"2027-01-01T13:{minute:02}:00+01:00\""));
        text =
            text.replace(&format!("${}", name.to_lowercase()), &format!("\"2027-01-01T12:{minute:02}:00\""));
        text = text
            .replace(&format!("#{name}"), &seconds.to_string())
            .replace(&format!("%{name}"), &format!("{seconds}000"));
    }

    let conversions = Vec::from_iter(factor.map(|factor| (factor, 0.0)));
    let reader =
        PayloadReader { quantity: Quantity::Price, path: path.into(), topic: String::new(), conversions };
    let SensorValue::Slots(slots) = reader.read(text.as_bytes(), 0).map_err(|flaw| flaw.to_string())?.value
    else {
        return Err("it is no list".into());
    };

    let minute = |ms: u64| (ms / 1000 - A_S) / 60;
    Ok(slots
        .iter()
        .map(|slot| (minute(slot.from_ms), minute(slot.until_ms), (slot.price * 1e6).round() / 1e6))
        .collect())
}

fn expected() -> Result<Vec<(u64, u64, f64)>, String> {
    Ok(vec![(0, 15, 0.3), (15, 30, 0.1)])
}

#[test]
fn lists_are_recognised_by_their_shape_with_the_unit_of_their_message_or_publisher() {
    for shape in [
        // evcc by MQTT, energy-charts, SMARD
        "[[#A,#B,0.3],[#B,#C,0.1]]",
        r#"{"unix_seconds":[#A,#B,#C],"price":[300.0,100.0,null],"unit":"EUR / MWh"}"#,
        r#"{"meta_data":{"version":1,"created":%A},"series":[[%A,300],[%B,100],[%C,null]]}"#,
        // Nord Pool, and its action and its custom integration in Home Assistant
        r#"{"multiAreaEntries":[{"deliveryStart":$A,"deliveryEnd":$B,"entryPerArea":{"GER":300}},
            {"deliveryStart":$B,"deliveryEnd":$C,"entryPerArea":{"GER":100}}],"currency":"EUR",
            "blockPriceAggregates":[{"deliveryStart":$A,"deliveryEnd":$C,"averagePrice":{"GER":{"average":200}}}]}"#,
        r#"{"service_response":{"SE3":[{"start":$A,"end":$B,"price":300},{"start":$B,"end":$C,"price":100}]}}"#,
        r#"{"entity_id":"sensor.nordpool","state":"30","attributes":{"unit":"kWh","unit_of_measurement":"Öre/kWh","today":[30],
            "raw_today":[{"start":$A,"end":$B,"value":30}],"raw_tomorrow":[{"start":$B,"end":$C,"value":10}]}}"#,
        // ENTSO-e in Home Assistant, whose state is the day's mean
        r#"{"entity_id":"sensor.average","state":"0.2","attributes":{"prices_today":[{"time":$A,"price":0.3}],"prices_tomorrow":[],
            "prices":[{"time":$A,"price":0.3},{"time":$B,"price":0.1}],"unit_of_measurement":"€/kWh"}}"#,
        // Octopus, and its integration, which has the same key in pounds
        r#"{"results":[{"value_exc_vat":9,"value_inc_vat":10,"valid_from":$B,"valid_to":$C},
            {"value_exc_vat":28,"value_inc_vat":30,"valid_from":$A,"valid_to":$B}]}"#,
        r#"{"rates":[{"start":$A,"end":$B,"value_inc_vat":0.3,"is_capped":false},{"start":$B,"end":$C,"value_inc_vat":0.1}]}"#,
        // Energi Data Service, elprisetjustnu.se, spot-hinta.fi, smartENERGY, ComEd
        r#"{"records":[{"TimeDK":$c,"TimeUTC":$b,"PriceArea":"DK1","DayAheadPriceEUR":100,"DayAheadPriceDKK":746},
            {"TimeDK":$b,"TimeUTC":$a,"PriceArea":"DK1","DayAheadPriceEUR":300,"DayAheadPriceDKK":2238}]}"#,
        r#"[{"SEK_per_kWh":3.3,"EUR_per_kWh":0.3,"EXR":11,"time_start":$A,"time_end":$B},{"EUR_per_kWh":0.1,"time_start":$B,"time_end":$C}]"#,
        r#"[{"Rank":2,"DateTime":$A,"PriceNoTax":0.2,"PriceWithTax":0.3},{"Rank":1,"DateTime":$B,"PriceNoTax":0.05,"PriceWithTax":0.1}]"#,
        r#"{"unit":"ct/kWh","interval":15,"data":[{"date":$A,"value":30},{"date":$B,"value":10}]}"#,
        r#"[{"millisUTC":"%B","price":"10"},{"millisUTC":"%A","price":"30"}]"#,
        // Nobody's
        r#"{"unit":"p/kWh","prices":{$A:30,$B:10}}"#,
        r#"[{"from":$A,"till":$B,"price_ct_per_kwh":30},{"from":$B,"till":$C,"price_ct_per_kwh":10}]"#,
        r#"{"currency":"EUR","unit":"MWh","slots":[{"begin":#A,"cost":"300,0"},{"begin":#B,"cost":"100,0"}]}"#,
    ] {
        assert_eq!(read(shape, "", None), expected(), "{shape}");
    }
}

#[test]
fn what_is_open_is_refused_with_the_line_that_settles_it() {
    for (shape, hint, path, factor) in [
        (r#"[{"from":$A,"rate":3},{"from":$B,"rate":1}]"#, "does not say the unit", "", Some(0.1)),
        (r#"[{"start":$A,"price":300},{"start":$B,"price":100}]"#, "add `factor: 0.001`", "", Some(0.001)),
        (
            r#"{"co2":[[#A,#B,5]],"grid":[[#A,#B,0.3],[#B,#C,0.1]]}"#,
            "the lists `grid` and `co2`",
            "grid",
            None,
        ),
        (
            r#"{"multiAreaEntries":[{"deliveryStart":$A,"entryPerArea":{"SE3":300,"SE4":1}},{"deliveryStart":$B,"entryPerArea":{"SE3":100}}]}"#,
            "`multiAreaEntries.entryPerArea.SE3` and `multiAreaEntries.entryPerArea.SE4`",
            "multiAreaEntries.entryPerArea.SE3",
            None,
        ),
    ] {
        let error = read(shape, "", None).unwrap_err();
        assert!(error.contains(hint), "{shape}: {error}");
        assert_eq!(read(shape, path, factor), expected(), "{shape}");
    }

    assert!(
        read("[[#A,#B,0.3],[#A,#B,0.1]]", "", None).unwrap_err().contains("several prices for the same time")
    );
}

#[test]
fn a_factor_that_was_written_for_the_unit_does_not_convert_twice() {
    let pence = r#"[{"value_inc_vat":30,"valid_from":$A},{"value_inc_vat":10,"valid_from":$B}]"#;
    let action = r#"{"service_response":{"DE":[{"start":$A,"end":$B,"price":300},{"start":$B,"end":$C,"price":100}]}}"#;
    let ore = r#"{"unit":"öre/kWh","data":[{"start":$A,"value":300},{"start":$B,"value":100}]}"#;
    for (shape, factor) in [(pence, 0.01), (action, 0.001), (ore, 0.001), (ore, 0.1)] {
        assert_eq!(read(shape, "", Some(factor)), expected(), "{shape}");
    }
}

#[test]
fn the_columns_of_a_message_are_copied_up_to_a_limit() {
    let table = serde_json::json!({ "time": vec![A_S; 20_000], "price": vec![1; 20_000] });
    let message = serde_json::json!({ "a": table, "b": table });
    assert_eq!(super::shapes::lists(&[&message], &[]).len(), 1);
}

#[test]
fn a_list_that_is_too_cheap_for_a_household_needs_add() {
    let reader = PayloadReader {
        quantity: Quantity::Price,
        path: String::new(),
        topic: String::new(),
        conversions: Vec::new(),
    };
    for shape in [
        r#"{"attributes":{"unit_of_measurement":"EUR/kWh","raw_today":[LIST]}}"#,
        r#"{"result":{"rates":[LIST]}}"#,
    ] {
        for (prices, is_doubted) in [([0.08, 0.149], true), ([0.08, 0.3], false)] {
            let entries = [(12, prices[0]), (13, prices[1])].map(|(hour, price)| {
                let end = hour + 1;
                format!(r#"{{"start":"2027-01-01T{hour}:00:00Z","end":"2027-01-01T{end}:00:00Z","value":{price}}}"#)
            });
            let text = shape.replace("LIST", &entries.join(","));

            let doubts = reader.read(text.as_bytes(), 0).unwrap().doubts;
            assert_eq!(
                doubts.clone().diagnosis(false).is_some_and(|it| it.to_string().contains("`add: 0`")),
                is_doubted,
                "{text}"
            );
            assert_eq!(doubts.diagnosis(true), None);
        }
    }
}
