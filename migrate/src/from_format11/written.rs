//! Reads the stored text of home.yaml, for what the stored declaration does not say.

use serde_json::Value;
use serde_saphyr::from_str;
use serde_saphyr::granit_parser::{Event, Parser};

/// The applied home.yaml of a state. Null if its text is sealed, or can't be read.
pub(super) fn home_yaml(state: &Value) -> Value {
    read(state["declared"]["text"].as_str().unwrap_or_default())
}

fn read(text: &str) -> Value {
    // JSON has no whole number beyond 64 bits, and one such password would make the whole text unreadable.
    let mut quoted = text.to_string();
    let events = Vec::from_iter(Parser::new_from_str(text).map_while(Result::ok));
    for (event, span) in events.into_iter().rev() {
        if let Event::Scalar { value, style, .. } = event
            && style.is_plain()
            && is_beyond_64_bits(&value)
            && let Some(bytes) = span.byte_range()
        {
            quoted.replace_range(bytes, &format!("'{value}'"));
        }
    }

    // `on` and `no` are words in home.yaml, not booleans.
    let options = serde_saphyr::options! { strict_booleans: true };
    serde_saphyr::from_str_with_options(&quoted, options).unwrap_or_default()
}

fn is_beyond_64_bits(scalar: &str) -> bool {
    from_str::<u128>(scalar).is_ok_and(|number| number > u128::from(u64::MAX))
        || from_str::<i128>(scalar).is_ok_and(|number| number < i128::from(i64::MIN))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_long_number_does_not_hide_the_rest() {
        for long in ["123456789012345678901234", "-123456789012345678901234", "0x123456789abcdef012"] {
            let text = format!("é: {long}\nb: [{long}, 1]\nauto_update: false\n");
            let expected = json!({"é": long, "b": [long, 1], "auto_update": false});
            assert_eq!(read(&text), expected);
        }
    }
}
