//! Translates `docker-compose.json` into Compose with `x-runtipi`, which is replacing it in the stores.

use serde_json::{Map, Value, json};

pub(crate) fn as_compose(mut file: Value) -> Value {
    stringify(&mut file);
    let services: Value = items(&file["services"]).map(|it| (text(&it["name"]), service(it))).collect();
    json!({ "services": services, "x-runtipi": { "overrides": file["overrides"] } })
}

fn stringify(value: &mut Value) {
    match value {
        Value::Bool(_) | Value::Number(_) => *value = value.to_string().into(),
        Value::Array(items) => items.iter_mut().for_each(stringify),
        Value::Object(entries) => entries.values_mut().for_each(stringify),
        Value::Null | Value::String(_) => {}
    }
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn entries(mapping: &Value) -> impl Iterator<Item = (&String, &Value)> {
    mapping.as_object().into_iter().flatten()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn service(given: &Value) -> Value {
    let mut keys = Map::new();
    for (key, value) in entries(given) {
        let (key, value) = match key.as_str() {
            "name" | "isMain" | "internalPort" | "extraLabels" | "addToMainNetwork" => continue,
            "environment" if value.is_array() => {
                ("environment", items(value).map(|it| (text(&it["key"]), it["value"].clone())).collect())
            }
            "volumes" => ("volumes", items(value).map(volume).collect()),
            "addPorts" => ("ports", items(value).flat_map(ports).collect()),
            "healthCheck" => {
                ("healthcheck", entries(value).map(|(key, value)| (snake_case(key), value.clone())).collect())
            }
            other => (other, value.clone()),
        };
        keys.insert(snake_case(key), value);
    }

    keys.insert(
        "x-runtipi".into(),
        json!({ "is_main": given["isMain"], "internal_port": given["internalPort"] }),
    );
    keys.into()
}

fn snake_case(key: &str) -> String {
    key.chars()
        .flat_map(|c| c.is_ascii_uppercase().then_some('_').into_iter().chain([c.to_ascii_lowercase()]))
        .collect()
}

fn volume(given: &Value) -> String {
    let options = [(given["readOnly"] == "true").then_some("ro"), given["bind"]["propagation"].as_str()];
    let options = Vec::from_iter(options.into_iter().flatten()).join(",");
    format!("{}:{}:{options}", text(&given["hostPath"]), text(&given["containerPath"]))
        .trim_matches(':')
        .to_owned()
}

fn ports(given: &Value) -> impl Iterator<Item = String> {
    let interface = given["interface"].as_str().map(|address| format!("{address}:")).unwrap_or_default();
    let port = format!("{interface}{}:{}", text(&given["hostPort"]), text(&given["containerPort"]));
    let udp = (given["udp"] == "true").then(|| format!("{port}/udp"));
    (udp.is_none() || given["tcp"] == "true").then_some(port).into_iter().chain(udp)
}
