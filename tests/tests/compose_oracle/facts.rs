//! What a project means, in a form that both readers can be brought to.

use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

/// Values by their path, such as `db environment TZ`.
#[derive(Debug, Default)]
pub struct Facts(BTreeMap<String, String>);

impl Facts {
    /// Each entry of a mapping is a fact of its own. Null, false and an empty list are the same as nothing.
    pub fn put(&mut self, path: &str, value: impl Serialize) {
        self.put_value(path, &json!(value));
    }

    fn put_value(&mut self, path: &str, value: &Value) {
        let text = match value {
            Value::Null | Value::Bool(false) => return,
            Value::Object(entries) => {
                return entries
                    .iter()
                    .for_each(|(key, value)| self.put_value(&format!("{path} {key}"), value));
            }
            Value::Array(items) if items.is_empty() => return,
            other => text(other),
        };
        self.0.insert(path.to_owned(), text);
    }

    /// Returns a line for each fact in which Thermidor's facts (`self`) differ from those of Docker Compose.
    pub fn differences(&self, theirs: &Self) -> Vec<String> {
        let paths: BTreeSet<&String> = self.0.keys().chain(theirs.0.keys()).collect();
        let shown =
            |facts: &Self, path: &String| facts.0.get(path).map_or("nothing".into(), |v| format!("`{v}`"));
        let differing = paths.into_iter().filter(|path| self.0.get(*path) != theirs.0.get(*path));
        differing
            .map(|path| format!("{path}: {}, Compose has {}", shown(self, path), shown(theirs, path)))
            .collect()
    }
}

/// Returns a value as text. A number equals its text, because Docker Compose prints sizes in quotes.
pub fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.as_f64().map_or_else(|| number.to_string(), |n| n.to_string()),
        other => other.to_string(),
    }
}

/// A path without `.` and `..`.
pub fn absolute(path: &Path) -> String {
    let mut clean = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            clean.pop();
        } else {
            clean.push(component);
        }
    }
    clean.display().to_string()
}

/// The source of every mount of the engine's socket.
pub const SOCKET: &str = "the engine's socket";
/// The source of a volume without a name.
pub const UNNAMED: &str = "a volume without a name";

#[test]
fn a_missing_or_other_value_is_a_difference_and_a_default_is_none() {
    let mut ours = Facts::default();
    let mut theirs = Facts::default();
    ours.put("db", json!({ "tty": false, "dns": [], "size": 64, "user": "a", "variables": { "EMPTY": "" } }));
    theirs.put("db", json!({ "size": "64", "user": "b", "init": true }));

    assert_eq!(
        ours.differences(&theirs),
        [
            "db init: nothing, Compose has `true`",
            "db user: `a`, Compose has `b`",
            "db variables EMPTY: ``, Compose has nothing"
        ]
    );
}
