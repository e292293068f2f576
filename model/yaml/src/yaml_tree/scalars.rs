//! What single values mean beyond their text: tags such as `!!binary` in home.yaml, and numbers in a Compose file.

use super::Value;
use serde_json::Value as Json;

/// Converts a value whose tag names a type of YAML. Returns `None` if the value is not of that type.
pub(super) fn typed(tag: &str, text: &str, is_plain: bool) -> Option<Value> {
    // serde-saphyr refuses `!!null word`, which a home.yaml may have.
    if tag == "null" {
        return Some(Value::Null);
    }

    let text = match serde_saphyr::from_str::<Json>(&format!("!!{tag} {}", Json::from(text))).ok()? {
        Json::String(decoded) => decoded,
        _ if is_plain => text.to_string(),
        number if number.is_f64() => number.as_f64()?.to_string(),
        other => other.to_string(),
    };
    Some(Value::Text(text))
}

/// How Compose prints a value without quotes that it takes for a number or a boolean.
pub(super) fn compose_spelling(text: &str) -> Option<String> {
    if matches!(text, "True" | "TRUE" | "False" | "FALSE") {
        return Some(text.to_ascii_lowercase());
    }
    if !text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.')) {
        return None;
    }

    let digits = text.replace('_', "");
    if let Some(whole) = whole_number(&digits) {
        return Some(whole.to_string());
    }

    // In Compose, other numbers get an exponent or lose digits, which nobody means.
    let is_plain = |number: &f64| *number == 0.0 || (1e-4..1e15).contains(&number.abs());
    digits.parse::<f64>().ok().filter(is_plain).map(|number| number.to_string())
}

/// Parses a whole number of Compose's YAML, where a leading 0 means octal.
pub(crate) fn whole_number(given: &str) -> Option<i64> {
    let (sign, digits) = match given.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, given.strip_prefix('+').unwrap_or(given)),
    };

    let prefixes = [("0x", 16), ("0X", 16), ("0o", 8), ("0b", 2), ("0", 8)];
    let prefixed =
        prefixes.into_iter().find_map(|(prefix, radix)| Some((digits.strip_prefix(prefix)?, radix)));
    let (digits, radix) = match prefixed {
        Some(prefixed) if digits != "0" => prefixed,
        _ => (digits, 10),
    };

    // `from_str_radix` would accept a second sign.
    if digits.starts_with(['+', '-']) {
        return None;
    }
    let magnitude = i64::from_str_radix(digits, radix).ok()?;
    Some(sign * magnitude)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_null_tag_fits_any_text() {
        for text in ["", "~", "word"] {
            assert!(matches!(typed("null", text, true), Some(Value::Null)), "{text}");
        }
    }
}
