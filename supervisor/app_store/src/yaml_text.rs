//! Writes a tree of strings as a Compose file that people can edit.

use serde_json::Value;

/// These keys come first.
const LEADING: [&str; 2] = ["services", "image"];

/// YAML takes these for something other than text.
const RESERVED: [&str; 9] = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];

/// Returns a text as a YAML string, in quotes unless it is a simple word or path.
pub fn quoted(text: &str) -> String {
    let is_plain = (text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        || text.starts_with("./"))
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-./:@".contains(&b))
        && !text.ends_with(':')
        && !RESERVED.contains(&text.to_ascii_lowercase().as_str());
    if is_plain { text.to_owned() } else { Value::from(text).to_string() }
}

/// Appends a value to a text that ends with its key or its dash.
pub fn append(value: &Value, depth: usize, out: &mut String) {
    let margin = "  ".repeat(depth);
    match value {
        Value::Object(entries) if !entries.is_empty() => {
            let mut entries = Vec::from_iter(entries);
            entries.sort_by_key(|(key, _)| !LEADING.contains(&key.as_str()));
            for (key, value) in entries {
                out.extend(["\n", &margin, &quoted(key), ":"]);
                append(value, depth + 1, out);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                out.extend(["\n", &margin, "-"]);
                append(item, depth + 1, out);
            }
        }
        Value::Null => {}
        Value::String(text) => out.extend([" ", &quoted(text)]),
        other => out.extend([" ", &other.to_string()]),
    }
}
