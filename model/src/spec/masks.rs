//! Takes passwords out of text that is shown, stored in events or mailed.

use super::HomeSpec;
use super::used_variables::{UsedVariable, UsedVariables, names_a_secret};
use std::collections::BTreeSet;

const MASK: &str = "***";

/// The length of the shortest password that is masked. Shorter values are settings such as `yes` and `8`.
const PASSWORD_MIN_BYTES: usize = 4;

/// The shortest value of any other variable that is masked. From this length on a value is also masked within a word.
const VALUE_MIN_BYTES: usize = 8;

/// A shorter value of nothing but letters is taken for a word that the engine may use too: `required`, `container`.
const WORD_MAX_BYTES: usize = 12;

/// What comes before a password among options and parameters.
const PASSWORD_KEYS: [&str; 6] = ["password=", "password2=", "passwd=", "pass=", "secret=", "token="];

/// The values that must not appear in text from the engine. It has no `Debug`, so that it is never printed.
#[derive(Default)]
pub struct ValueMask {
    /// The values, longest first, because one may contain another.
    values: Vec<String>,
}

/// A value that may have to be masked.
struct MaskCandidate {
    value: String,
    is_password: bool,
}

impl MaskCandidate {
    /// Whether the value is distinctive enough to give something away.
    fn is_revealing(&self) -> bool {
        let value = self.value.trim();
        if self.is_password {
            return value.len() >= PASSWORD_MIN_BYTES;
        }
        let is_word = value.len() < WORD_MAX_BYTES && value.chars().all(|c| c.is_ascii_alphabetic());
        value.len() >= VALUE_MIN_BYTES && !is_word && !value.starts_with('/')
    }
}

/// Returns the secrets, the values of the variables that the files refer to, and those of the services' variables.
fn mask_candidates(spec: &HomeSpec, used: &UsedVariables, secrets: Vec<String>) -> Vec<MaskCandidate> {
    let mut candidates: Vec<_> =
        secrets.into_iter().map(|value| MaskCandidate { value, is_password: true }).collect();
    for (name, used) in used.values().flatten() {
        if let UsedVariable::Set(value) = used {
            candidates.push(MaskCandidate { value: value.clone(), is_password: names_a_secret(name) });
        }
    }

    let is_variable =
        |key: &str| ["environment", "args", "contents", "logging"].iter().any(|end| key.ends_with(end));
    for service in spec.services.values() {
        for (place, value) in service.values() {
            if is_variable(&place.key) {
                candidates.push(MaskCandidate { value, is_password: names_a_secret(&place.name) });
            }
        }
    }
    candidates
}

/// Returns the booleans, and the names of images, parts and services. Masking these would hide nothing, and make every
/// message about them unreadable.
fn public_values(spec: &HomeSpec) -> BTreeSet<&str> {
    let mut public: BTreeSet<&str> = ["true", "false"].into();
    for (name, service) in &spec.services {
        let parts = || service.app.iter().flat_map(|app| &app.parts);
        let images = parts().filter_map(|(_, part)| part.image.as_ref()).chain(&service.image);
        public.extend(images.flat_map(|image| image.split(['/', ':']).chain([image.as_str()])));
        public.extend(parts().map(|(part, _)| part.as_str()).chain([name.as_str()]));
    }
    public
}

impl ValueMask {
    /// Returns the mask for a declaration. The sealed values of `spec` must be opened, and `secrets` are the values of
    /// the secrets that its containers get.
    pub fn of(spec: &HomeSpec, used: &UsedVariables, secrets: Vec<String>) -> Self {
        let candidates = mask_candidates(spec, used, secrets);
        let public = public_values(spec);
        let masked: BTreeSet<&str> = candidates
            .iter()
            .filter(|candidate| candidate.is_revealing())
            .map(|candidate| candidate.value.trim())
            .filter(|value| !public.contains(value))
            .collect();

        let mut values: Vec<String> = masked.into_iter().map(str::to_owned).collect();
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        Self { values }
    }

    /// Returns the text without the masked values, without what follows `password=`, and without the logins of URLs.
    pub fn apply(&self, text: &str) -> String {
        let masked = self.values.iter().fold(text.to_owned(), |text, value| without_value(&text, value));
        without_passwords(&with_urls(&masked, without_login))
    }
}

fn without_value(text: &str, value: &str) -> String {
    let mut out = String::new();
    let mut copied = 0;
    for (at, _) in text.match_indices(value) {
        let end = at + value.len();
        let is_in_word =
            text[..at].ends_with(char::is_alphanumeric) || text[end..].starts_with(char::is_alphanumeric);
        if value.len() >= VALUE_MIN_BYTES || !is_in_word {
            out.extend([&text[copied..at], MASK]);
            copied = end;
        }
    }
    out + &text[copied..]
}

fn without_passwords(text: &str) -> String {
    let lower = text.to_ascii_lowercase();
    let mut out = String::new();
    let mut copied = 0;
    for (at, _) in lower.match_indices('=') {
        let begin = at + 1;
        if at < copied || !PASSWORD_KEYS.iter().any(|key| lower[..begin].ends_with(key)) {
            continue;
        }

        // The password ends at its closing quote, or else at the next separator.
        let rest = &text[begin..];
        let length = match rest.chars().next() {
            Some(quote @ ('"' | '\'')) => rest[1..].find(quote).map_or(rest.len(), |end| end + 2),
            _ => rest.find(|c: char| c.is_whitespace() || ",&\"".contains(c)).unwrap_or(rest.len()),
        };
        if length > 0 {
            out.extend([&text[copied..begin], MASK]);
            copied = begin + length;
        }
    }
    out + &text[copied..]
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

/// Returns the text without the logins and queries of its URLs, and without what follows `password=`. The errors of
/// sensors and plugs are shown like this.
pub fn with_bare_urls(text: &str) -> String {
    without_passwords(&with_urls(text, |url| without_login(url).split('?').next().unwrap_or_default()))
}
