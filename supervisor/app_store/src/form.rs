//! The fields of an entry's form: what is asked, which answers fit, and what is generated.

use crate::error::{StoreError, printable};
use base64::Engine as _;
use serde::Deserialize;
use serde_json::Value;
use std::net::IpAddr;
use thermidor_api::store::StoreQuestion;
use thermidor_yaml::host_name;

const VALUE_MAX: usize = 4096;
const NAME_MAX: usize = 64;
const RANDOM_LENGTH: usize = 32;

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum FieldKind {
    Random,
    Password,
    Boolean,
    Number,
    Email,
    Url,
    Ip,
    Fqdn,
    Fqdnip,
    #[default]
    #[serde(other)]
    Text,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct FormField {
    #[serde(rename = "type")]
    kind: FieldKind,
    pub(crate) env_variable: String,
    label: String,
    hint: String,
    required: bool,
    /// Limits of a text's length.
    min: Option<usize>,
    max: Option<usize>,
    default: Value,
    encoding: String,
    options: Vec<Value>,
}

fn as_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

impl FormField {
    pub(crate) fn ensure_valid(&self) -> Result<(), StoreError> {
        let name = &self.env_variable;
        if !(1..=NAME_MAX).contains(&name.len())
            || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-.".contains(&b))
        {
            return Err(StoreError::Refused(format!("`{name}` is not the name of a variable")));
        }
        Ok(())
    }

    pub(crate) fn is_secret(&self) -> bool {
        matches!(self.kind, FieldKind::Random | FieldKind::Password)
    }

    fn choices(&self) -> Vec<(String, String)> {
        let text = |value: &Value| printable(&as_text(value));
        match self.kind {
            FieldKind::Boolean => vec![("true".into(), "yes".into()), ("false".into(), "no".into())],
            _ => self.options.iter().map(|option| (text(&option["value"]), text(&option["label"]))).collect(),
        }
    }

    fn default_value(&self) -> String {
        match (self.kind, &self.default) {
            (FieldKind::Boolean, Value::Null) => "false".to_owned(),
            (_, given) => as_text(given),
        }
    }

    /// Returns the question to ask, or `None` if the field's value is generated.
    pub fn question(&self) -> Option<StoreQuestion> {
        let default = printable(&self.default_value());
        (self.kind != FieldKind::Random).then(|| StoreQuestion {
            variable: self.env_variable.clone(),
            label: printable(if self.label.is_empty() { &self.env_variable } else { &self.label }),
            hint: printable(&self.hint),
            is_required: self.required && default.is_empty(),
            default,
            is_secret: self.is_secret(),
            choices: self.choices(),
        })
    }

    /// The variable's value for an answer. An empty answer gives the default, or a new random value.
    pub fn value(&self, answer: &str) -> Result<String, StoreError> {
        let choices = self.choices();
        let chosen = choices
            .iter()
            .find(|(value, _)| value == answer)
            .or(choices.iter().find(|(_, label)| label.eq_ignore_ascii_case(answer)));
        let value = match answer {
            "" if self.kind == FieldKind::Random => return Ok(self.random()),
            "" => self.default_value(),
            _ => chosen.map_or(answer, |(value, _)| value).to_owned(),
        };

        let broken = if value.len() > VALUE_MAX || value.contains(char::is_control) {
            Some(format!("must be one line of at most {VALUE_MAX} bytes"))
        } else if answer.is_empty() || chosen.is_some() {
            (self.required && value.is_empty()).then(|| "needs an answer".to_owned())
        } else if !choices.is_empty() {
            Some(format!(
                "must be one of {}",
                Vec::from_iter(choices.iter().map(|(value, _)| value.as_str())).join(", ")
            ))
        } else {
            self.broken_rule(&value)
        };

        match broken {
            Some(rule) => Err(StoreError::Answer {
                variable: self.env_variable.clone(),
                label: printable(&self.label),
                rule,
            }),
            None => Ok(value),
        }
    }

    fn broken_rule(&self, value: &str) -> Option<String> {
        let is_address = value.parse::<IpAddr>().is_ok();
        let is_host = host_name(value).is_some();
        let (fits, what) = match self.kind {
            FieldKind::Number => (value.parse::<f64>().is_ok_and(f64::is_finite), "a number"),
            FieldKind::Email => (value.trim_matches('@').contains('@'), "a mail address"),
            FieldKind::Url => (reqwest::Url::parse(value).is_ok_and(|url| url.has_host()), "a URL"),
            FieldKind::Ip => (is_address, "an IP address"),
            FieldKind::Fqdn => (is_host, "a host name"),
            FieldKind::Fqdnip => (is_host || is_address, "a host name or an IP address"),
            _ => {
                let length = value.chars().count();
                if let Some(min) = self.min
                    && length < min
                {
                    return Some(format!("needs at least {min} characters"));
                }
                if let Some(max) = self.max
                    && length > max
                {
                    return Some(format!("takes at most {max} characters"));
                }
                return None;
            }
        };
        (!fits).then(|| format!("must be {what}"))
    }

    /// Generates a random value. Apps rely on its length: `min` hexadecimal digits, or `min` bytes in Base64.
    fn random(&self) -> String {
        let length = self.min.filter(|min| *min > 0).unwrap_or(RANDOM_LENGTH).min(VALUE_MAX);
        let bytes: Vec<u8> = rand::random_iter().take(length).collect();
        match self.encoding.as_str() {
            "base64" => base64::engine::general_purpose::STANDARD.encode(bytes),
            _ => bytes.iter().filter_map(|byte| char::from_digit(u32::from(byte % 16), 16)).collect(),
        }
    }
}
