//! Reads a service's `build:`: a folder beside home.yaml, its Dockerfile and its arguments.

use super::compose_syntax::named_values;
use super::diagnostics::Findings;
use super::fields::{Fields, non_empty_text, text};
use super::yaml_tree::{Node, Value};
use std::collections::BTreeMap;
use thermidor_model::spec::BuildSpec;

/// Keys of `build:` that are refused because they would change what is built.
const BUILD_REFUSED: &[&str] = &[
    "target",
    "dockerfile_inline",
    "additional_contexts",
    "secrets",
    "ssh",
    "network",
    "entitlements",
    "extra_hosts",
    "isolation",
    "privileged",
    "shm_size",
    "ulimits",
    "platforms",
];

/// Keys of `build:` that are ignored with a warning.
const BUILD_IGNORED: &[&str] = &[
    "cache_from",
    "cache_to",
    "labels",
    "no_cache",
    "pull",
    "tags",
    "provenance",
    "sbom",
    "no_cache_filter",
];

/// Reads `build:`; `apply` then packs and hashes the folder.
pub(super) fn read(node: &Node, service: &str, findings: &mut Findings) -> Option<BuildSpec> {
    let path = format!("{service}.build");
    if !matches!(node.value, Value::Map(_)) {
        let context = folder(node, &path, findings)?;
        return Some(BuildSpec {
            context,
            dockerfile: "Dockerfile".into(),
            args: BTreeMap::new(),
            hash: None,
        });
    }

    let mut fields = Fields::of(node, node.place, &path, findings)?;
    let context = match fields.take("context") {
        Some(node) => folder(node, &fields.path_of("context"), findings),
        None => Some(".".to_string()),
    };
    let dockerfile = match fields.take("dockerfile") {
        Some(node) => non_empty_text(node, &fields.path_of("dockerfile"), findings).map(str::to_string),
        None => Some("Dockerfile".to_string()),
    };
    let args =
        fields.take("args").map_or_else(BTreeMap::new, |n| build_args(n, &fields.path_of("args"), findings));

    let instead = "a build is a folder, its Dockerfile and `args:`; put the rest into the Dockerfile";
    fields.refuse(BUILD_REFUSED, instead, findings);
    fields.ignore(BUILD_IGNORED, "every radiator builds its own image", findings);
    fields.finish(&["context", "dockerfile", "args"], findings);
    Some(BuildSpec { context: context?, dockerfile: dockerfile?, args, hash: None })
}

fn folder(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?;
    if given.contains("://") || given.starts_with("git@") {
        findings
            .error(node.place, format!("`{path}` must be a folder, not `{given}`"))
            .help("clone it beside the YAML and name the folder, as in `build: ./site`");
        return None;
    }
    Some(given.to_string())
}

fn build_args(node: &Node, path: &str, findings: &mut Findings) -> BTreeMap<String, String> {
    let mut args = BTreeMap::new();
    for (name, given) in named_values(node, path, findings) {
        if matches!(given.value, Value::Null) {
            findings
                .error(name.place, format!("`{path}`: `{}` has no value", name.text))
                .help("write NAME=value");
        } else if let Some(value) = text(&given, &format!("{path}.{}", name.text), findings) {
            args.insert(name.text, value.to_string());
        }
    }
    args
}
