//! Reads the rules of nftables, written by hand or by firewalld, from the JSON that `nft` lists.

use super::advice::Frontend;
use super::chains::{Action, BaseChain, Condition, Hook, Rule, Table};
use super::output;
use crate::rules::TABLE;
use crate::subnet::Subnet;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

/// The elements of named sets, by `FAMILY TABLE @NAME`.
type NamedSets = BTreeMap<String, Value>;

/// Reads the tables that see IPv4. `known` is a table, as `FAMILY TABLE`, that was read in another way.
pub(super) fn read(known: Option<&str>) -> io::Result<Vec<Table>> {
    // The elements of sets are left out, since lists of banned addresses have hundreds of thousands.
    let objects = list(&["--terse", "list", "ruleset"])?;
    let of_kind = |kind: &'static str| objects.iter().filter_map(move |object| with_table(&object[kind]));

    // Only the sets of ports and of interfaces are read with their elements.
    let mut sets = NamedSets::new();
    for (table, set) in
        of_kind("set").filter(|(_, set)| set["type"] == "inet_service" || set["type"] == "ifname")
    {
        let listed = list(&["list", "set", text(&set["family"]), text(&set["table"]), text(&set["name"])])?;
        let elements = listed.iter().find_map(|object| object["set"].get("elem")).cloned();
        sets.insert(format!("{table} @{}", text(&set["name"])), elements.unwrap_or(json!([])));
    }

    let mut tables = BTreeMap::<String, Table>::new();
    for (table, chain) in of_kind("chain").filter(|(table, _)| Some(table.as_str()) != known) {
        let name = text(&chain["name"]).to_owned();
        let drops_by_default = chain["policy"] == "drop";
        let hook = match text(&chain["hook"]) {
            "input" => Hook::Input,
            "forward" => Hook::Forward,
            "output" => Hook::Output,
            _ => continue,
        };
        let frontend = match text(&chain["table"]) {
            "firewalld" => Frontend::Firewalld,
            _ => Frontend::Nftables { chain: format!("{table} {name}") },
        };
        tables.entry(table).or_default().bases.push(BaseChain { name, hook, drops_by_default, frontend });
    }

    for (table, rule) in of_kind("rule") {
        let named = |name: &str| sets.get(&format!("{table} {name}"));
        let rules = rules(items(&rule["expr"]), &named);
        tables.entry(table).or_default().chains.entry(text(&rule["chain"]).into()).or_default().extend(rules);
    }
    Ok(tables.into_values().collect())
}

fn list(arguments: &[&str]) -> io::Result<Vec<Value>> {
    let mut listing: Value = serde_json::from_slice(&output("nft", &[&["--json"], arguments].concat())?)?;
    Ok(serde_json::from_value(listing["nftables"].take())?)
}

/// An object with `FAMILY TABLE`, if that table sees IPv4 and is not Thermidor's own.
fn with_table(object: &Value) -> Option<(String, &Value)> {
    let family = object["family"].as_str().filter(|family| ["ip", "inet"].contains(family))?;
    let table = format!("{family} {}", text(&object["table"]));
    (table != TABLE).then_some((table, object))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The elements of a list or a set, or else the value itself.
fn items(value: &Value) -> &[Value] {
    let value = value.get("set").unwrap_or(value);
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Parses the statements of a rule into one rule, or into one for each entry of a verdict map.
fn rules<'a>(statements: &'a [Value], named: &dyn Fn(&str) -> Option<&'a Value>) -> Vec<Rule> {
    let mut conditions = Vec::new();
    let mut rules = Vec::new();
    for statement in statements {
        let mut add = |more: Vec<Condition>, action: Action| {
            rules.push(Rule { conditions: [conditions.clone(), more].concat(), action });
        };

        if let Some(action) = action(statement) {
            add(Vec::new(), action);
        } else if let Some(map) = statement.get("vmap") {
            for entry in items(&map["data"]) {
                match action(&entry[1]) {
                    Some(action) => add(parse_comparison(&map["key"], &entry[0], false), action),
                    None => add(vec![Condition::Unknown], Action::Accept),
                }
            }
        } else if let Some(test) = statement.get("match") {
            let right = test["right"].as_str().and_then(named).unwrap_or(&test["right"]);
            conditions.extend(match text(&test["op"]) {
                "==" | "in" => parse_comparison(&test["left"], right, false),
                "!=" => parse_comparison(&test["left"], right, true),
                _ => vec![Condition::Unknown],
            });
        } else if statement.get("counter").or(statement.get("log")).is_none() {
            conditions.push(Condition::Unknown);
        }
    }
    rules
}

fn action(statement: &Value) -> Option<Action> {
    let (verb, argument) = statement.as_object()?.iter().next()?;
    Some(match verb.as_str() {
        "accept" | "queue" => Action::Accept,
        "drop" | "reject" => Action::Drop,
        "return" => Action::Return,
        "jump" => Action::Jump(text(&argument["target"]).into()),
        "goto" => Action::Goto(text(&argument["target"]).into()),
        "masquerade" | "snat" => Action::Masquerade,
        "xt" if argument["name"] == "MASQUERADE" => Action::Masquerade,
        _ => return None,
    })
}

/// Parses a comparison into conditions. A field of a header also demands that header's protocol.
fn parse_comparison(left: &Value, right: &Value, is_negated: bool) -> Vec<Condition> {
    let header = left["payload"]["protocol"].as_str();
    let protocol = header.filter(|header| !["ip", "th", "ether"].contains(header));
    let key = [&left["payload"]["field"], &left["meta"]["key"], &left["ct"]["key"]].map(text).concat();

    let values = items(right).iter();
    let names = || values.clone().map(|value| value.as_str().map(String::from)).collect::<Option<Vec<_>>>();
    let subnets = || values.clone().map(parse_subnet).collect::<Option<Vec<_>>>();
    let has = |word: &str| names().map(|names| Condition::Constant(names.iter().any(|name| name == word)));

    let known = match key.as_str() {
        _ if text(right).starts_with('@') => None,
        "dport" => values.clone().map(parse_ports).collect::<Option<_>>().map(Condition::Ports),
        "sport" => {
            values.clone().map(parse_ports).collect::<Option<Vec<_>>>().as_deref().map(Condition::from_ports)
        }
        "saddr" => subnets().map(Condition::Sources),
        "daddr" => subnets().map(Condition::Destinations),
        "protocol" if header.is_none() => has("ip"),
        "protocol" | "l4proto" => names().map(Condition::Protocols),
        "iif" | "iifname" => names().map(Condition::Interfaces),
        "oif" | "oifname" => names().map(Condition::LeavingBy),
        "nfproto" => has("ipv4"),
        "pkttype" => has("host"),
        "state" => has("new"),
        "status" => Some(Condition::Constant(false)),
        "mark" => Some(Condition::Marked),
        _ if left["&"][0]["meta"]["key"] == "mark" => Some(Condition::Marked),
        _ => parse_port_tuples(left, right),
    };

    let of_header = protocol.map(|name| Condition::Protocols(vec![name.into()]));
    of_header.into_iter().chain([known.unwrap_or(Condition::Unknown).negated_if(is_negated)]).collect()
}

/// A concatenation with the port, such as `meta l4proto . th dport { tcp . 22 }`.
fn parse_port_tuples(left: &Value, right: &Value) -> Option<Condition> {
    let keys =
        left["concat"].as_array().filter(|keys| keys.iter().any(|key| key["payload"]["field"] == "dport"))?;
    let tuple = |element: &Value| {
        let fields = keys.iter().zip(element["concat"].as_array()?);
        Some(fields.flat_map(|(key, value)| parse_comparison(key, value, false)).collect())
    };
    items(right).iter().map(tuple).collect::<Option<_>>().map(Condition::PortTuples)
}

fn parse_ports(value: &Value) -> Option<RangeInclusive<u16>> {
    // An element with a comment is wrapped.
    let value = value["elem"].get("val").unwrap_or(value);
    let port = |end: usize| u16::try_from(value["range"].get(end).unwrap_or(value).as_u64()?).ok();
    Some(port(0)?..=port(1)?)
}

fn parse_subnet(value: &Value) -> Option<Subnet> {
    let address: Ipv4Addr = value["prefix"].get("addr").unwrap_or(value).as_str()?.parse().ok()?;
    let length = u8::try_from(value["prefix"]["len"].as_u64().unwrap_or(32)).ok()?;
    Some(Subnet::new(address.octets(), length))
}
