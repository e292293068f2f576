//! Takes out of an entry's Compose file what belongs to Runtipi: its network, its proxy's labels and its own keys.

use crate::error::StoreError;
use crate::json_format::{entries, items, text};
use serde_json::{Map, Value, json};
use thermidor_model::spec::app_paths::is_compose_name;

const MAIN_NETWORK: &str = "tipi_main_network";
const MAIN_PORT: &str = "${APP_PORT}:";

/// Keys that would make `apply` read files or variables of the user's machine.
const READING_KEYS: [&str; 7] =
    ["build", "configs", "env_file", "extends", "include", "label_file", "secrets"];

/// The part that people connect to.
pub(crate) struct MainPart {
    pub name: String,
    /// The port in the part's container. It may have variables.
    pub port: String,
}

/// Finds the part that people connect to. `usual_port` is for a main part that names no port.
pub(crate) fn main_part(compose: &Value, usual_port: Option<u16>) -> Option<MainPart> {
    entries(&compose["services"]).find_map(|(name, service)| {
        let marked = Some(&service["x-runtipi"]).filter(|own| own["is_main"] == "true");
        let port = marked
            .and_then(|own| own["internal_port"].as_str())
            .or_else(|| items(&service["ports"]).find_map(main_port));
        let on_host = (marked.is_some() && service["network_mode"] == "host").then_some("${APP_PORT}");
        let usual = marked.and(usual_port).map(|port| port.to_string());
        Some(MainPart { name: name.clone(), port: port.or(on_host).map(str::to_owned).or(usual)? })
    })
}

fn main_port(line: &Value) -> Option<&str> {
    text(line).trim_end_matches("/tcp").strip_prefix(MAIN_PORT).filter(|port| !port.contains('/'))
}

pub(crate) fn without_runtipi(
    compose: &Value,
    main: Option<&MainPart>,
    publishes_main_port: bool,
) -> Result<Value, StoreError> {
    refuse_reading(compose)?;

    let mut services = Map::new();
    for (name, given) in entries(&compose["services"]) {
        refuse_reading(given)?;
        if !is_compose_name(name) {
            return Err(StoreError::Refused(format!("`{name}` is not the name of a service")));
        }

        let mut service = plain_service(given);
        if let Some(main) = main.filter(|main| main.name == *name && given["network_mode"] != "host") {
            let others = items(&given["ports"]).filter(|line| main_port(line).is_none()).cloned();
            let own = publishes_main_port.then(|| json!(format!("{MAIN_PORT}{}", main.port)));
            service.insert("ports".into(), others.chain(own).collect());
        }
        service.retain(|key, value| {
            !(["ports", "volumes", "environment"].contains(&key.as_str()) && is_empty(value))
        });
        services.insert(name.clone(), service.into());
    }

    let mut networks = as_mapping(&compose["networks"]);
    let volumes = as_mapping(&compose["volumes"]);
    networks.remove(MAIN_NETWORK);
    let sections = [("services", services), ("networks", networks), ("volumes", volumes)];
    Ok(sections.into_iter().filter(|(_, section)| !section.is_empty()).collect())
}

fn is_empty(value: &Value) -> bool {
    items(value).next().is_none() && entries(value).next().is_none()
}

fn refuse_reading(mapping: &Value) -> Result<(), StoreError> {
    match READING_KEYS.into_iter().find(|key| mapping.get(key).is_some()) {
        Some(key) => Err(StoreError::Refused(format!("its `{key}:` could read files of this machine"))),
        None => Ok(()),
    }
}

fn plain_service(given: &Value) -> Map<String, Value> {
    let mut service = as_mapping(given);
    // Labels are orders to programs that have Docker's socket.
    service.retain(|key, _| !key.starts_with("x-") && key != "labels" && key != "networks");
    // `DNS_IP` is Runtipi's choice of a public name server.
    service.retain(|key, value| key != "dns" || !value.to_string().contains("DNS_IP"));

    service.entry("restart").or_insert(json!("unless-stopped"));
    service.insert("environment".into(), as_mapping(&given["environment"]).into());
    service.insert("volumes".into(), items(&given["volumes"]).map(with_read_only_time_zone).collect());

    let renamed = |(name, keys): (String, Value)| {
        (if name == MAIN_NETWORK { "default".to_owned() } else { name }, keys)
    };
    let networks: Value = as_mapping(&given["networks"]).into_iter().map(renamed).collect();
    if !is_empty(&networks) && networks != json!({ "default": null }) {
        service.insert("networks".into(), networks);
    }
    service
}

/// Reads a mapping, or a list of `NAME` and `NAME=value`.
fn as_mapping(given: &Value) -> Map<String, Value> {
    let pair = |item: &Value| match text(item).split_once('=') {
        Some((name, value)) => (name.to_owned(), json!(value)),
        None => (text(item).to_owned(), Value::Null),
    };
    given.as_object().cloned().unwrap_or_else(|| items(given).map(pair).collect())
}

fn with_read_only_time_zone(mount: &Value) -> Value {
    match Vec::from_iter(text(mount).split(':'))[..] {
        [source @ ("/etc/localtime" | "/etc/timezone"), target, ..] => json!(format!("{source}:{target}:ro")),
        _ => mount.clone(),
    }
}
