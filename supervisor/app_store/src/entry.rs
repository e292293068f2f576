//! One app of a store: its description, its Compose file, and the files that it starts with.

use crate::compose::{MainPart, main_part};
use crate::error::{StoreError, printable};
use crate::form::FormField;
use crate::json_format;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use thermidor_api::store::{StoreApp, StoreOffer};
use thermidor_yaml::{TEXT_MAX_BYTES, compose_as_json};

pub(crate) const CONFIG: &str = "config.json";
const COMPOSE_YAML: &str = "docker-compose.yml";
const COMPOSE_JSON: &str = "docker-compose.json";
pub(crate) const DATA: &str = "data/";

const FIELDS_MAX: usize = 100;

/// The contents of files, by their paths in the entry.
pub(crate) type EntryFiles = BTreeMap<String, Vec<u8>>;

pub(crate) fn is_needed(path: &str) -> bool {
    [CONFIG, COMPOSE_YAML, COMPOSE_JSON].contains(&path) || path.starts_with(DATA)
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct EntryConfig {
    name: String,
    short_desc: String,
    version: String,
    available: Option<bool>,
    deprecated: bool,
    dynamic_config: Option<bool>,
    no_gui: bool,
    /// Stores also say this of games and databases, so it does not mean HTTP.
    exposable: bool,
    /// Whether the app works only behind a web server.
    force_expose: bool,
    /// Where Runtipi publishes the main port.
    pub port: Option<u16>,
    /// Whether that port speaks TLS.
    pub https: bool,
    generate_vapid_keys: bool,
    supported_architectures: Vec<String>,
    pub form_fields: Vec<FormField>,
}

impl EntryConfig {
    pub fn is_offered(&self) -> bool {
        self.available != Some(false) && !self.deprecated
    }

    pub fn line(&self, id: &str) -> StoreApp {
        let title = printable(if self.name.is_empty() { id } else { &self.name });
        StoreApp { id: id.to_owned(), title, summary: printable(&self.short_desc) }
    }
}

pub struct StoreEntry {
    pub offer: StoreOffer,
    pub(crate) config: EntryConfig,
    /// The Compose file, in which every scalar is a string.
    pub(crate) compose: Value,
    pub(crate) main: Option<MainPart>,
    pub(crate) files: EntryFiles,
}

impl StoreEntry {
    pub(crate) fn of(id: &str, store: &str, files: EntryFiles) -> Result<Self, StoreError> {
        let config: EntryConfig = json(&files, CONFIG)?;
        if config.form_fields.len() > FIELDS_MAX {
            return Err(StoreError::Refused(format!("it has more than {FIELDS_MAX} questions")));
        }
        config.form_fields.iter().try_for_each(FormField::ensure_valid)?;

        let compose = compose_of(&files, &config)?;
        let may_use_port = config.exposable || !config.no_gui;
        let main = main_part(&compose, if may_use_port { config.port } else { None });

        let mut hash = blake3::Hasher::new();
        for (path, content) in &files {
            hash.update(path.as_bytes()).update(blake3::hash(content).as_bytes());
        }

        let offer = StoreOffer {
            app: config.line(id),
            store: printable(store),
            version: printable(&config.version),
            fingerprint: hash.finalize().to_hex().to_string(),
            has_site: main.is_some() && (config.force_expose || !config.no_gui),
            has_media: compose.to_string().contains("${ROOT_FOLDER_HOST}/media"),
            shared_folders: Vec::new(),
            questions: config.form_fields.iter().filter_map(FormField::question).collect(),
        };
        Ok(Self { offer, config, compose, main, files })
    }

    /// Whether a script gets both a site and the port. Scripts rely on the rule by which `exposable` decided between them.
    pub fn has_site_and_port_in_scripts(&self) -> bool {
        self.main.is_some() && self.config.no_gui && self.config.exposable != self.config.force_expose
    }

    pub fn fields(&self) -> &[FormField] {
        &self.config.form_fields
    }

    /// What a person should know before they add it.
    pub fn warnings(&self) -> Vec<String> {
        let config = &self.config;
        let text = self.compose.to_string();
        let cases = [
            (!config.is_offered(), "the store no longer offers this app"),
            (
                config.generate_vapid_keys,
                "it needs VAPID keys for push messages: add them to its Compose file",
            ),
            (
                self.compose["x-runtipi"]["overrides"].as_array().is_some_and(|all| !all.is_empty()),
                "the entry's variants for other processors are ignored",
            ),
            (
                text.split("${ROOT_FOLDER_HOST}").skip(1).any(|rest| !rest.starts_with("/media")),
                "it expects files of Runtipi or of another app, and gets an empty folder instead",
            ),
        ];

        let mut all: Vec<String> =
            cases.iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_string()).collect();
        if let [only] = &config.supported_architectures[..] {
            all.push(format!(
                "it runs only on {}: keep it from other radiators with `place:`",
                printable(only)
            ));
        }
        all
    }
}

/// Reads the entry's Compose file, from YAML or JSON. Beside a JSON file, a YAML file without `x-runtipi` is a
/// leftover that is often out of date.
fn compose_of(files: &EntryFiles, config: &EntryConfig) -> Result<Value, StoreError> {
    let has_json = files.contains_key(COMPOSE_JSON) && config.dynamic_config != Some(false);
    match text(files, COMPOSE_YAML).and_then(|text| Ok(compose_as_json(COMPOSE_YAML, text)?)) {
        Ok(compose) if compose.get("x-runtipi").is_some() => Ok(compose),
        _ if has_json => Ok(json_format::as_compose(json(files, COMPOSE_JSON)?)),
        older => older,
    }
}

pub(crate) fn text<'a>(files: &'a EntryFiles, file: &str) -> Result<&'a str, StoreError> {
    let malformed = |reason: &str| StoreError::Malformed { file: file.to_owned(), reason: reason.to_owned() };
    match files.get(file) {
        None => Err(malformed("it is missing")),
        Some(bytes) if bytes.len() > TEXT_MAX_BYTES => Err(malformed("it is larger than 1 MiB")),
        Some(bytes) => str::from_utf8(bytes).map_err(|_| malformed("it is not UTF-8")),
    }
}

fn json<T: DeserializeOwned>(files: &EntryFiles, file: &str) -> Result<T, StoreError> {
    serde_json::from_str(text(files, file)?)
        .map_err(|e| StoreError::Malformed { file: file.to_owned(), reason: e.to_string() })
}
