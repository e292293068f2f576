//! Writes the values of an entry's variables into its Compose file. Only secrets stay variables, under names of our
//! choice, so an entry can't ask for a variable of the shell that runs `apply`.

use crate::error::StoreError;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_yaml::{TEXT_MAX_BYTES, with_variables};

/// Surrounds the name of a secret within a value. Neither an entry nor an answer may contain it.
const MARK: char = '\0';

/// Leaves room for the app's name in the name of a sealed secret.
const SECRET_NAME_MAX: usize = 48;

const SECRETS_MAX: usize = 100;

/// Values by the name of their variable.
pub(crate) type Values = BTreeMap<String, String>;

/// Replaces the variables of one entry, and collects the secrets that the result needs.
#[derive(Default)]
pub(crate) struct Substitution {
    /// The value of each variable. A secret has its marked name here instead.
    marked: Values,
    secrets: Values,
    /// The variables that the result needs from sealed secrets.
    pub sealed: Values,
    /// For each sealed variable, the entry's secret variables that it contains.
    pub sealed_from: BTreeMap<String, BTreeSet<String>>,
    /// The variables that the result needs from `.env`, because they are used where no sealed secret can be.
    pub unsealed: Values,
    /// Whether a template has got a secret in clear.
    pub has_rendered_secret: bool,
    written_bytes: usize,
}

impl Substitution {
    pub fn set(&mut self, name: &str, value: &str) {
        self.marked.insert(name.to_owned(), value.to_owned());
    }

    pub fn set_secret(&mut self, name: &str, value: &str) {
        self.set(name, &format!("{MARK}{name}{MARK}"));
        self.secrets.insert(name.to_owned(), value.to_owned());
    }

    /// The text with its variables replaced, and its secrets marked.
    pub fn expanded(&mut self, text: &str) -> Result<String, StoreError> {
        refuse_controls(text, &['\n', '\t'])?;
        // Runtipi keeps the media of all apps there.
        let text = text.replace("${ROOT_FOLDER_HOST}/media", "${MEDIA_FOLDER}");
        let expanded = with_variables(&text, &self.marked)?;
        self.count(&expanded)?;
        Ok(expanded)
    }

    /// Adds a text to the total that was written, and refuses an entry that has exceeded the limits.
    fn count(&mut self, text: &str) -> Result<(), StoreError> {
        self.written_bytes += text.len();
        if self.written_bytes > TEXT_MAX_BYTES || self.sealed.len() > SECRETS_MAX {
            return Err(StoreError::Refused(format!(
                "it expands to more than 1 MiB of text or {SECRETS_MAX} secrets"
            )));
        }
        Ok(())
    }

    /// Replaces the marked names in a text with the secrets' values. After a split at the marks, every second segment
    /// is a name.
    fn revealed(&mut self, marked: &str) -> Result<String, StoreError> {
        let mut whole = String::new();
        for (index, segment) in marked.split(MARK).enumerate() {
            let segment = if index % 2 == 0 { segment.to_owned() } else { self.secrets[segment].clone() };
            self.count(&segment)?;
            whole.push_str(&segment);
        }
        Ok(whole)
    }

    /// Fills in a `.template` file, which has its variables as `{{NAME}}`.
    pub fn rendered(&mut self, template: &str) -> Result<String, StoreError> {
        let mut segments = template.split("{{");
        let mut whole = segments.next().unwrap_or_default().to_owned();
        for segment in segments {
            match segment
                .split_once("}}")
                .and_then(|(name, rest)| Some((self.marked.get(name)?.clone(), rest)))
            {
                Some((value, rest)) => {
                    self.has_rendered_secret |= value.contains(MARK);
                    whole.extend([self.revealed(&value)?.as_str(), rest]);
                }
                None => whole.extend(["{{", segment]),
            }
        }
        Ok(whole)
    }

    /// Replaces the variables in `value` and everything below it. `path` has the keys above `value`.
    pub fn apply(&mut self, value: &mut Value, path: &[&str]) -> Result<(), StoreError> {
        match value {
            Value::String(text) => {
                let marked = self.expanded(text)?;
                *text = self.written(&marked, path)?;
            }
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.apply(item, path))?,
            Value::Object(entries) => {
                let is_environment = matches!(path, ["services", _, "environment"]);
                // A name alone passes a variable on.
                entries.retain(|key, value| {
                    !is_environment || !value.is_null() || self.marked.contains_key(key)
                });

                for (key, value) in entries {
                    refuse_controls(key, &[])?;
                    if key == "<<" {
                        return Err(StoreError::Refused("it has a key `<<`".to_owned()));
                    }
                    if is_environment && value.is_null() {
                        *value = format!("${{{key}}}").into();
                    }
                    self.apply(value, &[path, &[key.as_str()]].concat())?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A value as the Compose file has it. A container's variable that contains a secret is sealed whole.
    fn written(&mut self, marked: &str, path: &[&str]) -> Result<String, StoreError> {
        let segments: Vec<&str> = marked.split(MARK).collect();
        // A value that is only a secret is sealed under that secret's name, and any other under its key's name.
        if let (["services", _, "environment", _], ["", name, ""])
        | (["services", _, "environment", name], [_, _, ..]) = (path, &segments[..])
        {
            let value = self.revealed(marked)?;
            let variable = add_value(&mut self.sealed, name, "", value);
            let secrets = segments.iter().skip(1).step_by(2).map(|secret| (*secret).to_owned());
            self.sealed_from.entry(variable.clone()).or_default().extend(secrets);
            return Ok(format!("${{{variable}}}"));
        }

        let segment = |(index, segment): (usize, &&str)| match index % 2 {
            0 => segment.replace('$', "$$"),
            _ => format!(
                "${{{}}}",
                add_value(&mut self.unsealed, segment, "__UNSEALED", self.secrets[*segment].clone())
            ),
        };
        Ok(segments.iter().enumerate().map(segment).collect())
    }
}

/// Adds a value under a valid name that is like `wanted`, and returns that name.
fn add_value(values: &mut Values, wanted: &str, suffix: &str, value: String) -> String {
    let words = wanted.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut stem = Vec::from_iter(words).join("_").to_uppercase();
    // `COMPOSE_FILE` and its like would change how the project is read.
    if !stem.starts_with(char::is_alphabetic) || stem.starts_with("COMPOSE") {
        stem.insert_str(0, "APP_");
    }
    stem.truncate(SECRET_NAME_MAX);

    let mut name = format!("{stem}{suffix}");
    let mut number = 1;
    while values.get(&name).is_some_and(|other| *other != value) {
        number += 1;
        name = format!("{stem}_{number}{suffix}");
    }
    values.insert(name.clone(), value);
    name
}

fn refuse_controls(text: &str, allowed: &[char]) -> Result<(), StoreError> {
    if text.contains(|c: char| c.is_control() && !allowed.contains(&c)) {
        Err(StoreError::Refused(format!("{text:?} has a control character")))
    } else {
        Ok(())
    }
}
