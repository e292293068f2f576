//! `jobs:`, the computing that friends' jobs may use.

use super::diagnostics::Findings;
use super::fields::{Fields, name, number, size};
use super::yaml_tree::{Key, Node};
use std::collections::BTreeMap;
use thermidor_model::name::HomeName;
use thermidor_model::spec::LendingTerms;

pub(super) fn read(node: &Node, findings: &mut Findings) -> BTreeMap<HomeName, LendingTerms> {
    let Some(mut fields) = Fields::of(node, node.place, "jobs", findings) else { return BTreeMap::new() };
    let friends = fields.take_entries("for", findings);
    fields.finish(&["for"], findings);

    let read = |(key, node): (&Key, &Node)| {
        let terms = terms(key, node, findings);
        name(&key.text, key.place, findings).zip(terms)
    };
    friends.into_iter().filter_map(read).collect()
}

fn terms(key: &Key, node: &Node, findings: &mut Findings) -> Option<LendingTerms> {
    let mut fields = Fields::of(node, key.place, &format!("jobs.for.{}", key.text), findings)?;
    let kwh = fields.require("kwh_a_month", "50", findings);
    let kwh = kwh.and_then(|n| number(n, &fields.path_of("kwh_a_month"), "kWh", 0.0..=100_000.0, findings));
    let mut required_size = |key: &str, example: &str| {
        size(fields.require(key, example, findings)?, &fields.path_of(key), 64 << 20..=1 << 50, findings)
    };
    let memory = required_size("memory", "4g");
    let disk = required_size("disk", "20g");
    fields.finish(&["kwh_a_month", "memory", "disk"], findings);

    Some(LendingTerms { kwh_a_month: kwh?, memory_bytes: memory?, disk_bytes: disk? })
}
