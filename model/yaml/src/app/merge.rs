//! How a later Compose file, or a service that `extends` another, changes what is there.
//!
//! Lists are joined. Where their items must be unique, as mounts are by their target, the later item wins when the
//! list is read.

use crate::compose_syntax::named_values;
use crate::diagnostics::{Findings, Place};
use crate::fields::{join_path, text};
use crate::yaml_tree::{Key, Node, Value, YamlMarks, entries_mut, get_mut, retain};

/// The path of any service, as [`merge`] takes it.
pub(super) const SERVICE: &str = "services.*";

/// Values that are replaced as a whole, even by an empty value.
const REPLACED: &[&str] =
    &["services.*.command", "services.*.entrypoint", "services.*.healthcheck.test", "networks.*.ipam.config"];

/// Mappings whose values are replaced as a whole.
const VALUES_REPLACED: &[&str] =
    &["services.*.environment", "services.*.labels", "services.*.build.args", "services.*.ulimits"];

/// Merges `over` into `base`. `at` is the path of both, with `*` for the name of a service or a network.
pub(super) fn merge(base: &mut Node, over: Node, at: &str, marks: &YamlMarks) {
    match (&mut base.value, over.value) {
        (_, Value::Null) => {}
        (Value::List(items), Value::List(more)) => items.extend(more),
        (Value::Map(entries), Value::Map(more)) => {
            for (key, node) in more {
                let Some(index) = entries.iter().position(|(old, _)| old.text == key.text) else {
                    entries.push((key, node));
                    continue;
                };

                let inner =
                    join_path(at, if matches!(at, "services" | "networks") { "*" } else { &key.text });
                let is_replaced = marks.replace.contains(&key.place)
                    || marks.reset.contains(&key.place)
                    || marks.reset.contains(&entries[index].0.place)
                    || REPLACED.contains(&inner.as_str())
                    || VALUES_REPLACED.contains(&at);
                if is_replaced {
                    entries[index] = (key, node);
                } else {
                    merge(&mut entries[index].1, node, &inner, marks);
                }
            }
        }
        (old, value) => {
            *old = value;
            base.place = over.place;
        }
    }
}

/// Removes the keys with `!reset`, once all is merged.
pub(super) fn remove_reset(node: &mut Node, marks: &YamlMarks) {
    retain(node, |key, _| !marks.reset.contains(&key.place));
    for (_, node) in entries_mut(node) {
        remove_reset(node, marks);
    }
}

/// Brings the keys of a service that have a short and a long form into one form, in which they can be merged.
pub(super) fn unify(service: &mut Node, findings: &mut Findings) {
    for (key, node) in entries_mut(service) {
        let place = node.place;
        match key.text.as_str() {
            "environment" | "labels" | "sysctls" | "networks" => list_to_map(node, &key.text, findings),
            "depends_on" if matches!(node.value, Value::List(_) | Value::Text(_)) => {
                list_to_map(node, &key.text, findings);
                for (name, dependency) in entries_mut(node) {
                    dependency.value =
                        single_entry_map("condition", Value::Text("service_started".into()), name.place);
                }
            }
            "build" => {
                if matches!(node.value, Value::Text(_)) {
                    node.value = single_entry_map("context", node.value.clone(), place);
                }
                if let Some(args) = get_mut(node, "args") {
                    list_to_map(args, "args", findings);
                }
            }
            "dns" | "dns_opt" | "dns_search" | "env_file" | "label_file" | "tmpfs"
                if matches!(node.value, Value::Text(_) | Value::Map(_)) =>
            {
                node.value = Value::List(vec![node.clone()]);
            }
            "extra_hosts" => hosts_to_list(node, findings),
            _ => {}
        }
    }
}

fn single_entry_map(key: &str, value: Value, place: Place) -> Value {
    Value::Map(vec![(Key { place, text: key.to_string() }, Node { place, value })])
}

/// Turns a list of `NAME=value` and `NAME` into a mapping.
pub(super) fn list_to_map(node: &mut Node, path: &str, findings: &mut Findings) {
    if matches!(node.value, Value::Null | Value::Map(_)) {
        return;
    }

    let mut entries: Vec<(Key, Node)> = Vec::new();
    for (key, Node { place, value }) in named_values(node, path, findings) {
        let name = key.text.as_str();
        if name.is_empty() && matches!(value, Value::Null) {
            continue;
        }
        if let Some(secret) = name.split('\0').nth(1) {
            findings.error(place, format!("`secret:{secret}` can't be a name in `{path}`"));
            continue;
        }

        if let Some(index) = entries.iter().position(|(key, _)| key.text == name) {
            let (_, earlier) = entries.remove(index);
            if !matches!((&earlier.value, &value), (Value::Text(a), Value::Text(b)) if a == b) {
                findings.sum_up(place, "given twice, and the last counts: %", name);
            }
        }
        entries.push((key, Node { place, value }));
    }

    node.value = Value::Map(entries);
}

/// Turns a mapping of hosts, in which a name may have several addresses, into a list of `NAME=address`.
fn hosts_to_list(node: &mut Node, findings: &mut Findings) {
    let Value::Map(hosts) = &node.value else { return };
    let mut lines = Vec::new();
    for (name, given) in hosts {
        let addresses = match &given.value {
            Value::List(addresses) => addresses.as_slice(),
            _ => std::slice::from_ref(given),
        };
        for item in addresses {
            let Some(address) = text(item, "extra_hosts", findings) else { continue };
            lines.push(Node { place: item.place, value: Value::Text(format!("{}={address}", name.text)) });
        }
    }
    node.value = Value::List(lines);
}
