//! The values of a declaration that may hold a password: variables, the texts into which a `.env` usually puts them,
//! and the URLs and commands of sensors, plugs and notifications. The state has a placeholder for each, and their table
//! as a secret, so a witness can't read them.

use super::used_variables::{HOME_OWNER, UsedVariable, UsedVariables, names_a_secret};
use super::{BuildSpec, EnvValue, HealthSpec, HomeSpec, MountSource, Origin, PartSpec, ServiceSpec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use url::Url;

/// The secret that has the [`SealedValues`] of the declaration.
pub const VALUES_SECRET: &str = "thermidor/declared-values";

/// The secret that has the files from which the declaration was read.
pub const SOURCES_SECRET: &str = "thermidor/declared-sources";

/// Whether a secret belongs to the declaration, so that only `apply` sets it.
pub fn is_declarations_secret(name: &str) -> bool {
    [VALUES_SECRET, SOURCES_SECRET].contains(&name)
}

/// No variable or argument can contain NUL, so a placeholder is never taken for a value.
const PLACEHOLDER_START: &str = "\0sealed:";

/// The length of the shortest password that is warned of. A shorter value may be part of any name by chance.
const PASSWORD_MIN_BYTES: usize = 6;

fn placeholder(start: &str, owner: &str, value: &str, key: &[u8; 32]) -> String {
    let hash = blake3::keyed_hash(key, format!("{owner}\0{value}").as_bytes()).to_hex();
    format!("{start}{}", &hash[..32])
}

fn is_placeholder(text: &str) -> bool {
    text.starts_with(PLACEHOLDER_START)
}

/// Returns a URL that leads to the same server as `url`, which may be sealed.
pub(crate) fn with_same_server(url: &str) -> &str {
    match url.split_once(' ') {
        Some((_, server)) if is_placeholder(url) => server,
        _ => url,
    }
}

/// The values by their placeholders. It has no `Debug`, so that it is never printed.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct SealedValues(BTreeMap<String, String>);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("this member can't open its sealed variables")]
pub struct UnknownPlaceholder;

impl SealedValues {
    /// Replaces the values by placeholders. Under one `key` the same value gets the same placeholder, so sealed
    /// declarations can be compared.
    pub fn take(spec: &mut HomeSpec, key: &[u8; 32]) -> Self {
        let mut table = Self::default();
        let is_clear = |value: &str| !value.is_empty() && !is_placeholder(value);
        for (name, service) in &mut spec.services {
            for (_, value) in service.private_values().into_iter().filter(|(_, value)| is_clear(value)) {
                let placeholder = placeholder(PLACEHOLDER_START, name.as_str(), value, key);
                table.seal(value, placeholder);
            }
        }

        for setting in spec.private_settings().into_iter().filter(|setting| is_clear(setting.value)) {
            let mut placeholder = placeholder(PLACEHOLDER_START, &setting.place, setting.value, key);
            // The server stays readable, because it shows whether a plug is local, prices are wholesale, or a channel
            // leads to the home itself.
            if setting.may_be_url
                && let Ok(url) = Url::parse(setting.value)
                && ["http", "https"].contains(&url.scheme())
            {
                placeholder = format!("{placeholder} {}", url.origin().ascii_serialization());
            }
            table.seal(setting.value, placeholder);
        }
        table
    }

    /// Replaces the text of home.yaml by its placeholder and `public`, which is what a witness may read of it.
    pub fn take_text(&mut self, text: &mut String, public: &str, key: &[u8; 32]) {
        let placeholder = placeholder(SEALED_TEXT_START, "", text, key);
        self.seal(text, placeholder);
        text.extend(["\n", public]);
    }

    fn seal(&mut self, value: &mut String, placeholder: String) {
        self.0.insert(placeholder.clone(), std::mem::replace(value, placeholder));
    }

    /// Takes over all values of another table.
    pub fn add(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// A table with only these placeholders.
    pub fn only(&self, placeholders: &[&str]) -> Self {
        let wanted = self.0.iter().filter(|(placeholder, _)| placeholders.contains(&placeholder.as_str()));
        Self(wanted.map(|(placeholder, value)| (placeholder.clone(), value.clone())).collect())
    }

    /// Takes over from an earlier table what a service needs that may be declared again.
    pub fn keep(&mut self, earlier: &Self, service: &ServiceSpec) {
        let values = service.values().into_values();
        self.0.extend(values.filter_map(|placeholder| {
            let value = earlier.0.get(&placeholder)?.clone();
            Some((placeholder, value))
        }));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Puts back the text of home.yaml as it was applied, if this table has it.
    pub fn open_text(&self, text: &mut String) {
        if !is_sealed_text(text) {
            return;
        }
        if let Some(clear) = text.lines().next().and_then(|placeholder| self.0.get(placeholder)) {
            text.clone_from(clear);
        }
    }

    /// Returns a value as it was declared, whether or not it is sealed.
    pub fn open_value(&self, stored: &str) -> Result<String, UnknownPlaceholder> {
        if !is_placeholder(stored) {
            return Ok(stored.to_owned());
        }
        self.0.get(stored).cloned().ok_or(UnknownPlaceholder)
    }

    /// Puts back the values outside of services, as far as this table has them. No placeholder can be called or run.
    pub fn open_settings(&self, spec: &mut HomeSpec) {
        for setting in spec.private_settings() {
            if let Some(clear) = self.0.get(setting.value.as_str()) {
                setting.value.clone_from(clear);
            }
        }
    }

    /// Returns a service as it was declared.
    pub fn open(&self, sealed: &ServiceSpec) -> Result<ServiceSpec, UnknownPlaceholder> {
        let mut service = sealed.clone();
        for (_, value) in service.private_values().into_iter().filter(|(_, value)| is_placeholder(value)) {
            *value = self.0.get(value.as_str()).ok_or(UnknownPlaceholder)?.clone();
        }
        Ok(service)
    }
}

impl HomeSpec {
    /// Assumes that each value that is still sealed is the value that `new` has in its place, so that a witness can
    /// compare two declarations. Returns whether there was any such value.
    pub fn assume_values_of(&mut self, new: &Self) -> bool {
        let mut has_assumed = false;
        for (name, service) in &mut self.services {
            let mut theirs = new.services.get(name).map(ServiceSpec::values).unwrap_or_default();
            for (place, value) in
                service.private_values().into_iter().filter(|(_, value)| is_placeholder(value))
            {
                *value =
                    theirs.remove(&place).filter(|value| !value.is_empty()).unwrap_or_else(|| "***".into());
                has_assumed = true;
            }
        }

        let mut new = new.clone();
        let mut theirs: BTreeMap<_, _> =
            new.private_settings().into_iter().map(|setting| (setting.place, setting.value)).collect();
        for setting in self.private_settings().into_iter().filter(|setting| is_placeholder(setting.value)) {
            *setting.value = theirs.remove(&setting.place).map_or_else(|| "***".into(), std::mem::take);
            has_assumed = true;
        }
        has_assumed
    }

    /// Whether the declaration has a value that [`SealedValues::take`] would seal.
    pub fn has_clear_values(&self) -> bool {
        !SealedValues::take(&mut self.clone(), &[0; 32]).is_empty()
    }

    /// Warnings of the passwords that a witness could still read in this declaration once it is sealed.
    pub fn unsealed_passwords(&self, variables: &UsedVariables) -> Vec<String> {
        let mut sealed = self.clone();
        SealedValues::take(&mut sealed, &[0; 32]);
        let contains_value = |stored: &str, value: &str| stored.contains(json_of(&value).trim_matches('"'));

        let mut warnings = Vec::new();
        for (owner, used) in variables {
            let stored = match sealed.services.get(owner.as_str()) {
                Some(service) => json_of(service),
                None => json_of(&sealed),
            };
            let whose = if owner == HOME_OWNER { "home.yaml" } else { owner };
            let is_readable = |(name, used): &(&String, &UsedVariable)| {
                let UsedVariable::Set(value) = used else { return false };
                names_a_secret(name) && value.len() >= PASSWORD_MIN_BYTES && contains_value(&stored, value)
            };
            warnings.extend(used.iter().filter(is_readable).map(|(name, _)| {
                format!(
                    "a witness can read the value of {name}: {whose} has it outside of variables, commands, URLs and labels, \
                     where it is not sealed"
                )
            }));
        }
        warnings
    }
}

fn json_of(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// Where a value is in its service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValuePlace {
    /// The value's key, after the name of its part: `db.environment`.
    pub key: String,
    /// The value's name in a mapping, or its position in a list.
    pub name: String,
    /// Whether the value is a word of a command.
    pub is_word: bool,
}

/// A collector of the values of a service that may hold a password.
#[derive(Default)]
struct PrivateValues<'s>(Vec<(ValuePlace, &'s mut String)>);

impl<'s> PrivateValues<'s> {
    fn add_named(&mut self, key: &str, values: impl IntoIterator<Item = (&'s String, &'s mut String)>) {
        let place = |name: &String| ValuePlace { key: key.to_owned(), name: name.clone(), is_word: false };
        self.0.extend(values.into_iter().map(|(name, value)| (place(name), value)));
    }

    fn add_words(&mut self, key: &str, words: impl IntoIterator<Item = &'s mut String>) {
        let place = |index: usize| ValuePlace { key: key.to_owned(), name: index.to_string(), is_word: true };
        self.0.extend(words.into_iter().enumerate().map(|(index, word)| (place(index), word)));
    }

    /// Adds the values that services and parts have alike. `prefix` is empty, or the part's name and a dot.
    fn add_container(
        &mut self,
        prefix: &str,
        environment: &'s mut BTreeMap<String, EnvValue>,
        [command, entrypoint]: [&'s mut Option<Vec<String>>; 2],
        health: &'s mut Option<HealthSpec>,
        build: &'s mut Option<BuildSpec>,
    ) {
        let variables = environment.iter_mut().filter_map(|(name, value)| Some((name, plain(value)?)));
        self.add_named(&format!("{prefix}environment"), variables);
        self.add_words(&format!("{prefix}command"), command.iter_mut().flatten());
        self.add_words(&format!("{prefix}entrypoint"), entrypoint.iter_mut().flatten());

        // The first word says whether there is a test, which the home's decisions need.
        let test = health.iter_mut().flat_map(|health| health.test.iter_mut().skip(1));
        self.add_words(&format!("{prefix}healthcheck"), test);
        self.add_named(&format!("{prefix}build.args"), build.iter_mut().flat_map(|build| &mut build.args));
    }

    fn add_part(&mut self, name: &str, part: &'s mut PartSpec) {
        let commands = [&mut part.command, &mut part.entrypoint];
        let prefix = format!("{name}.");
        self.add_container(&prefix, &mut part.environment, commands, &mut part.healthcheck, &mut part.build);
        self.add_named(&format!("{name}.labels"), &mut part.options.labels);
        let log_options = part.options.logging.iter_mut().flat_map(|logging| &mut logging.options);
        self.add_named(&format!("{name}.logging"), log_options);

        for (key, hooks) in [("post_start", &mut part.post_start), ("pre_stop", &mut part.pre_stop)] {
            for (at, hook) in hooks.iter_mut().enumerate() {
                self.add_words(&format!("{name}.{key}.{at}.command"), &mut hook.command);
                self.add_named(&format!("{name}.{key}.{at}.environment"), &mut hook.environment);
            }
        }

        for mount in &mut part.mounts {
            if let MountSource::Remote { name: volume, options } = &mut mount.source {
                let options = options.iter_mut().filter(|(option, _)| *option != "type");
                self.add_named(&format!("{name}.volumes.{volume}"), options);
            }
        }
    }
}

pub(super) fn plain(value: &mut EnvValue) -> Option<&mut String> {
    match value {
        EnvValue::Plain(text) => Some(text),
        EnvValue::Secret(_) => None,
    }
}

impl ServiceSpec {
    fn private_values(&mut self) -> Vec<(ValuePlace, &mut String)> {
        let mut all = PrivateValues::default();
        let commands = [&mut self.command, &mut self.entrypoint];
        all.add_container("", &mut self.environment, commands, &mut self.healthcheck, &mut self.build);
        if let Some(app) = self.app.as_deref_mut() {
            for (name, part) in app.parts.iter_mut().chain(&mut app.on_demand) {
                all.add_part(name, part);
            }
            let texts = app.contents.iter_mut().filter_map(|(at, content)| match &mut content.origin {
                Origin::Text(text) => Some((at, plain(text)?)),
                _ => None,
            });
            all.add_named("contents", texts);
        }
        all.0
    }

    /// Copies of the values that are sealed in the state.
    pub fn values(&self) -> BTreeMap<ValuePlace, String> {
        let mut copy = self.clone();
        copy.private_values().into_iter().map(|(place, value)| (place, std::mem::take(value))).collect()
    }

    /// Whether the service's declaration may hold a password beside those of `secret:`.
    pub fn has_variables(&self) -> bool {
        self.values().values().any(|value| !value.is_empty())
    }
}

/// The beginning of a sealed home.yaml's first line. That line ends with a hash, and is the placeholder of the whole
/// text.
pub(super) const SEALED_TEXT_START: &str =
    "# The variables of this file are sealed; only a radiator can print them. ";

pub fn is_sealed_text(text: &str) -> bool {
    text.starts_with(SEALED_TEXT_START)
}
