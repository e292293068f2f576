//! Takes passwords out of text that is shown, stored in events or mailed.

use super::HomeSpec;
use super::used_variables::{UsedVariable, UsedVariables, names_a_secret};
use std::collections::BTreeSet;

const MASK: &str = "***";

/// The shortest password that is masked, bytes. Shorter values are settings such as `yes` and `8`.
const PASSWORD_MIN: usize = 4;

/// The shortest value of any other variable that is masked. From this length on a value is also masked within a word.
const VALUE_MIN: usize = 8;

/// A shorter value of nothing but letters is taken for a word that the engine may use too: `required`, `container`.
const WORD_MAX: usize = 12;

/// What comes before a password among options and parameters.
const PASSWORD_KEYS: [&str; 6] = ["password=", "password2=", "passwd=", "pass=", "secret=", "token="];

/// The values that must not appear in text from the engine. It has no `Debug`, so that it is never printed.
#[derive(Default)]
pub struct ValueMask {
    /// The longest first, because one may contain another.
    values: Vec<String>,
}

impl ValueMask {
    /// `spec` is opened, and `secrets` are the values of the secrets that its containers get.
    pub fn of(spec: &HomeSpec, used: &UsedVariables, secrets: Vec<String>) -> Self {
        let mut named: Vec<(bool, String)> = secrets.into_iter().map(|value| (true, value)).collect();
        for (name, used) in used.values().flatten() {
            if let UsedVariable::Set(value) = used {
                named.push((names_a_secret(name), value.clone()));
            }
        }
        // Masking these would hide nothing, and make every message about them unreadable.
        let mut public: BTreeSet<&str> = ["true", "false"].into();
        for (name, service) in &spec.services {
            let is_variable = |key: &str| {
                ["environment", "args", "contents", "logging"].iter().any(|end| key.ends_with(end))
            };
            let values = service.values().into_iter().filter(|(place, _)| is_variable(&place.key));
            named.extend(values.map(|(place, value)| (names_a_secret(&place.name), value)));
            let parts = || service.app.iter().flat_map(|app| &app.parts);
            let images = parts().filter_map(|(_, part)| part.image.as_ref()).chain(&service.image);
            public.extend(images.flat_map(|image| image.split(['/', ':']).chain([image.as_str()])));
            public.extend(parts().map(|(part, _)| part.as_str()).chain([name.as_str()]));
        }
        let is_masked = |is_password: bool, value: &str| {
            let is_word = value.len() < WORD_MAX && value.chars().all(|c| c.is_ascii_alphabetic());
            let is_telling = if is_password {
                value.len() >= PASSWORD_MIN
            } else {
                value.len() >= VALUE_MIN && !is_word && !value.starts_with('/')
            };
            is_telling && !public.contains(value)
        };
        let trimmed = named.iter().map(|(is_password, value)| (*is_password, value.trim()));
        let masked: BTreeSet<&str> =
            trimmed.filter(|(is_password, value)| is_masked(*is_password, value)).map(|it| it.1).collect();
        let mut values: Vec<String> = masked.into_iter().map(str::to_owned).collect();
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        Self { values }
    }

    /// The text without these values, without what follows `password=`, and without the logins of URLs.
    pub fn apply(&self, text: &str) -> String {
        let masked = self.values.iter().fold(text.to_owned(), |text, value| without_value(&text, value));
        without_passwords(&with_urls(&masked, without_login))
    }
}

fn without_value(text: &str, value: &str) -> String {
    let mut out = String::new();
    let mut done = 0;
    for (at, _) in text.match_indices(value) {
        let end = at + value.len();
        let is_in_word =
            text[..at].ends_with(char::is_alphanumeric) || text[end..].starts_with(char::is_alphanumeric);
        if value.len() >= VALUE_MIN || !is_in_word {
            out.extend([&text[done..at], MASK]);
            done = end;
        }
    }
    out + &text[done..]
}

fn without_passwords(text: &str) -> String {
    let lower = text.to_ascii_lowercase();
    let mut out = String::new();
    let mut done = 0;
    for (at, _) in lower.match_indices('=') {
        let begin = at + 1;
        if at < done || !PASSWORD_KEYS.iter().any(|key| lower[..begin].ends_with(key)) {
            continue;
        }
        let rest = &text[begin..];
        let length = match rest.chars().next() {
            Some(quote @ ('"' | '\'')) => rest[1..].find(quote).map_or(rest.len(), |end| end + 2),
            _ => rest.find(|c: char| c.is_whitespace() || ",&\"".contains(c)).unwrap_or(rest.len()),
        };
        if length > 0 {
            out.extend([&text[done..begin], MASK]);
            done = begin + length;
        }
    }
    out + &text[done..]
}

/// Changes what follows the `://` of each URL in a text.
fn with_urls(text: &str, change: fn(&str) -> &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("://") {
        let end = after.find(|c: char| c.is_whitespace() || c == '"').unwrap_or(after.len());
        let url = after[..end].trim_end_matches(',');
        out.extend([before, "://", change(url)]);
        rest = &after[url.len()..];
    }
    out + rest
}

fn without_login(url: &str) -> &str {
    let server = url.split(['/', '?']).next().unwrap_or_default();
    &url[server.rfind('@').map_or(0, |at| at + 1)..]
}

/// Whether a text has a URL with a login, or `password=` with a value.
pub fn has_login(text: &str) -> bool {
    without_passwords(&with_urls(text, without_login)) != text
}

/// A text whose URLs have neither login nor query, as in the troubles of sensors and plugs, and no `password=`.
pub fn with_bare_urls(text: &str) -> String {
    without_passwords(&with_urls(text, |url| without_login(url).split('?').next().unwrap_or_default()))
}
