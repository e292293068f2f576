//! The plain values in JSON, each with the path to it.

use serde_json::Value;

/// These limit the search for a value without a `path`: its depth, the values and array items that it visits, and the
/// bytes of a key. A hostile message must cost little.
const DEPTH_MAX: usize = 8;
const VALUES_MAX: usize = 1000;
const ITEMS_MAX: usize = 16;
pub(super) const KEY_MAX: usize = 200;

/// The most candidates that an error names.
const LISTED_MAX: usize = 6;

#[derive(Debug, Clone)]
pub(super) struct Leaf<'a> {
    pub steps: Vec<String>,
    /// The objects and arrays that hold the value, the outermost first.
    pub around: Vec<&'a Value>,
    pub value: &'a Value,
}

impl Leaf<'_> {
    pub fn key(&self) -> &str {
        self.steps.last().map_or("", String::as_str)
    }

    /// Returns the path in the form that `path:` takes.
    pub fn path(&self) -> String {
        self.steps.join(".")
    }
}

/// Returns what an object or an array holds, by key or index, within the limits.
pub(super) fn children(json: &Value) -> Vec<(String, &Value)> {
    match json {
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(key, _)| key.len() <= KEY_MAX).take(VALUES_MAX);
            fields.map(|(key, value)| (key.clone(), value)).collect()
        }
        Value::Array(items) => {
            items.iter().take(ITEMS_MAX).enumerate().map(|(at, item)| (at.to_string(), item)).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the plain values, those nearest to the top first.
pub(super) fn leaves(json: &Value) -> Vec<Leaf<'_>> {
    let mut all = vec![Leaf { steps: Vec::new(), around: Vec::new(), value: json }];
    let mut next = 0;
    while let Some(outer) =
        all.get(next).filter(|it| it.steps.len() < DEPTH_MAX && all.len() < VALUES_MAX).cloned()
    {
        all.extend(children(outer.value).into_iter().map(|(key, value)| Leaf {
            steps: [outer.steps.as_slice(), &[key]].concat(),
            around: [outer.around.as_slice(), &[outer.value]].concat(),
            value,
        }));
        next += 1;
    }

    all.retain(|leaf| !leaf.value.is_object() && !leaf.value.is_array());
    all
}

/// Normalizes a key, so that `validFrom`, `valid_from` and `Valid from` are equal.
pub(super) fn plain(key: &str) -> String {
    key.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

/// Whether one of the words, which spaces separate, is a part of the name.
pub(super) fn has_any(name: &str, words: &str) -> bool {
    words.split_whitespace().any(|word| name.contains(word))
}

/// Lists names for a message, as in "`a`, `b` and `c`".
pub(super) fn list_names(names: impl IntoIterator<Item = String>) -> String {
    let shown =
        |name: String| format!("`{}`", name.chars().filter(|c| !c.is_control()).take(80).collect::<String>());
    let mut names: Vec<String> = names.into_iter().map(shown).collect();

    let last = if names.len() > LISTED_MAX {
        format!("{} more", names.split_off(LISTED_MAX - 1).len())
    } else {
        names.pop().unwrap_or_default()
    };
    if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) }
}
