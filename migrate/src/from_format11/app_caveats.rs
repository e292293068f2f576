//! Marks the apps that the reader would refuse if they were new, so that `status` lists them as a to-do. The next `apply`
//! replaces these marks with what the apps' files say.

use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) fn mark(state: &mut Value) {
    let Some(services) = state.pointer_mut("/declared/spec/services").and_then(Value::as_object_mut) else {
        return;
    };

    // The projects that mount each folder or volume, and whether any writes to it.
    let mut mounts = BTreeMap::<String, (Vec<Value>, bool)>::new();
    for app in services.values().map(|service| &service["app"]) {
        for content in copied_contents(app) {
            let (projects, is_written) = mounts.entry(content["origin"].to_string()).or_default();
            if !projects.contains(&app["folder"]) {
                projects.push(app["folder"].clone());
            }
            *is_written |= content["read_only"] == false;
        }
    }
    let is_common = |content: &Value| {
        let (projects, is_written) = &mounts[&content["origin"].to_string()];
        *is_written && projects.len() > 1
    };

    for service in services.values_mut() {
        let mut caveats = Vec::new();
        if has_site_with_middlewares(service) {
            caveats.push("no-middlewares");
        }
        if copied_contents(&service["app"]).any(is_common) {
            caveats.push("own-copies");
        }
        if !caveats.is_empty() {
            service["app"]["caveats"] = json!(caveats);
        }
    }
}

fn copied_contents(app: &Value) -> impl Iterator<Item = &Value> {
    app["contents"].as_object().into_iter().flat_map(|contents| contents.values()).filter(|content| {
        let origin = &content["origin"];
        (origin["Path"].is_string() || origin["DockerVolume"].is_string()) && content["arrival"] != "File"
    })
}

/// The values of labels are sealed, so any middleware counts.
fn has_site_with_middlewares(service: &Value) -> bool {
    let parts = service["web"].as_array().into_iter().flatten().filter_map(|site| site["part"].as_str());
    let labels = parts.filter_map(|part| service["app"]["parts"][part]["options"]["labels"].as_object());
    labels
        .flat_map(|labels| labels.keys())
        .any(|key| key.starts_with("traefik.http.routers.") && key.ends_with(".middlewares"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_copies_and_sites_without_their_middlewares_are_marked() {
        let app = |folder: &str, path: &str| {
            let labels = json!({ "traefik.http.routers.a.middlewares": "sealed" });
            json!({
                "folder": folder,
                "contents": { "outside/1/x": { "origin": { "Path": path }, "read_only": false } },
                "parts": { "a": { "options": { "labels": labels } } },
            })
        };
        let mut state = json!({ "declared": { "spec": { "services": {
            "mail": { "recipe": {} },
            "one": { "app": app("one", "shared") },
            "two": { "app": app("two", "shared"), "web": [{ "part": "a" }] },
            "wiki": { "app": app("wiki", "own") },
        } } } });
        mark(&mut state);

        let services = &state["declared"]["spec"]["services"];
        assert_eq!(services["mail"], json!({ "recipe": {} }));
        assert_eq!(services["one"]["app"]["caveats"], json!(["own-copies"]));
        assert_eq!(services["two"]["app"]["caveats"], json!(["no-middlewares", "own-copies"]));
        assert_eq!(services["wiki"]["app"], app("wiki", "own"));
    }
}
