//! `gateway:` of a closed home, and `passes:` in the settings of its gateway's vault.

use super::diagnostics::{Findings, Place};
use super::fields::{Fields, boolean, bounded_integer, items, name, text};
use super::yaml_tree::{Key, Node, Value};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::gateway::{GatewaySpec, OUTGOING_PORT, PORTS_MAX, Passage, SENDS_DEFAULT};
use thermidor_model::name::HomeName;
use thermidor_model::spec::{HomeSpec, PAGE_PORT, VAULT_PORT};

const SENDS_MAX: u32 = 100_000;

/// Reads `gateway:`. All other sections must be in `home` already.
pub(super) fn read(key: &Key, node: &Node, home: &HomeSpec, findings: &mut Findings) -> Option<GatewaySpec> {
    let publisher = |port: u16| {
        home.services.iter().find(|(_, service)| service.ports.iter().any(|it| it.published == port))
    };
    if let Some((service, _)) = publisher(OUTGOING_PORT) {
        findings
            .error(
                key.place,
                format!("a home with a gateway needs port {OUTGOING_PORT}, which {service} publishes"),
            )
            .help(format!("publish {service} on another port"));
    }

    let mut via = Some(node);
    let mut ports = None;
    let mut sends = None;
    if matches!(node.value, Value::Map(_)) {
        let mut fields = Fields::of(node, key.place, "gateway", findings)?;
        via = fields.require("via", "porte", findings);
        ports = fields.take("ports");
        sends = fields.take("sends");
        fields.finish(&["via", "ports", "sends"], findings);
    }

    let ports = ports.map(|node| port_list(node, "gateway.ports", findings));
    for (port, place) in ports.iter().flatten().filter(|(port, _)| publisher(**port).is_none()) {
        findings
            .error(*place, format!("`gateway.ports`: no service or app publishes TCP port {port}"))
            .help("name only published ports; without `ports:`, those of mail, web and vault are accepted");
    }
    let sends = sends.and_then(|node| boolean(node, "gateway.sends", findings));

    let via = via?;
    let given = text(via, "gateway", findings)?;
    let place = via.place;
    if given.contains(['.', ':']) || given == home.home.as_str() {
        findings
            .error(place, format!("`gateway` must be the name of a friend, not `{given}`"))
            .help("pair with the gateway first; `thermidor friend ls` then shows its name");
        return None;
    }

    let ports = ports.map(|ports| ports.into_keys().collect());
    Some(GatewaySpec { via: name(given, place, findings)?, ports, sends })
}

/// Reads `passes:`, in which each friend has a list of ports, or `ports:` and `sends:`.
pub(super) fn passes(settings: &mut Fields<'_>, findings: &mut Findings) -> BTreeMap<HomeName, Passage> {
    let mut passages = BTreeMap::new();
    let mut owners = BTreeMap::new();
    for (key, node) in settings.take_entries("passes", findings) {
        let path = format!("{}.{}", settings.path_of("passes"), key.text);
        let (ports, sends_a_day) = terms(key, node, &path, findings);
        // Every friend has the vault's port, whether it is named or not.
        let ports: BTreeMap<_, _> = ports.into_iter().filter(|(port, _)| *port != VAULT_PORT).collect();

        let mut granted = BTreeSet::new();
        for (port, place) in ports {
            if matches!(port, OUTGOING_PORT..=PAGE_PORT | 7500..=7599) {
                findings.error(place, format!("`{path}`: port {port} is one that Thermidor itself needs"));
            } else if let Some((other, first)) = owners.insert(port, (&key.text, place)) {
                findings
                    .error(place, format!("port {port} is passed to {other} and to {}", key.text))
                    .also(first, format!("{other} gets it here"))
                    .help(
                        "only the vault's port is shared: a second home with mail needs a gateway of its own",
                    );
            } else {
                granted.insert(port);
            }
        }

        if let Some(friend) = name(&key.text, key.place, findings) {
            passages.insert(friend, Passage { ports: granted, sends_a_day });
        }
    }
    passages
}

/// Returns a friend's ports with their positions, and how many outgoing mail connections it may make in a day.
fn terms(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> (BTreeMap<u16, Place>, u32) {
    if !matches!(node.value, Value::Map(_)) {
        return (port_list(node, path, findings), 0);
    }

    let Some(mut fields) = Fields::of(node, key.place, path, findings) else { return Default::default() };
    let ports = fields.take("ports").map(|node| port_list(node, &fields.path_of("ports"), findings));
    let sends = fields.take("sends").and_then(|node| match &node.value {
        Value::Text(given) if given.starts_with(|c: char| c.is_ascii_digit()) => {
            bounded_integer(node, &fields.path_of("sends"), 0..=SENDS_MAX, findings)
        }
        _ => boolean(node, &fields.path_of("sends"), findings)?.then_some(SENDS_DEFAULT),
    });
    fields.finish(&["ports", "sends"], findings);
    (ports.unwrap_or_default(), sends.unwrap_or(0))
}

fn port_list(node: &Node, path: &str, findings: &mut Findings) -> BTreeMap<u16, Place> {
    let given = items(node, path, findings);
    if given.len() > PORTS_MAX {
        findings.error(node.place, format!("`{path}` names more than {PORTS_MAX} ports"));
        return BTreeMap::new();
    }
    given
        .iter()
        .filter_map(|item| Some((bounded_integer(item, path, 1..=u16::MAX, findings)?, item.place)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::RecipeSpec;

    fn home(passes: &str, more: &str) -> Result<HomeSpec, String> {
        let text = format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 35 }} }}\nvolumes: {{ vault: {{ size: 2g }} }}\n\
             services:\n  wiki: {{ image: wiki, ports: [ \"8080:80\" ] }}\n  \
             vault: {{ recipe: vault, volumes: [ \"vault:/srv/vault\" ], settings: {{ lend: 1g, passes: {passes} }} }}\n{more}\n"
        );
        let read = crate::parse(&text, "home.yaml", &BTreeMap::new(), &crate::no_files);
        read.map(|(home, _)| home).map_err(|errors| errors.problems[0].message.clone())
    }

    #[test]
    fn a_vault_publishes_the_ports_that_it_passes_on() {
        let passes =
            "{ alpes: [], lac: , col: [8443, 7746], port: { ports: [25], sends: true }, val: { sends: 20 } }";
        let vault = home(passes, "").unwrap().services.remove("vault").unwrap();
        assert_eq!(Vec::from_iter(vault.ports.iter().map(|it| it.published)), [7746, 8443, 25]);

        let Some(RecipeSpec::Vault(settings)) = vault.recipe else { panic!("no vault") };
        let read =
            Vec::from_iter(settings.passes.iter().map(|(friend, passage)| format!("{friend}: {passage}")));
        let wanted = [
            "alpes: the vault",
            "col: the vault and port 8443",
            "lac: the vault",
            "port: the vault and port 25; outgoing mail, 500 connections a day",
            "val: the vault; outgoing mail, 20 connections a day",
        ];
        assert_eq!(read, wanted);
    }

    #[test]
    fn a_gateway_is_a_name_or_has_settings() {
        let read =
            |given: &str| home("", given).unwrap().gateway.map(|it| (it.via.to_string(), it.ports, it.sends));
        assert_eq!(read("gateway: porte"), Some(("porte".into(), None, None)));
        let long = "gateway: { via: porte, ports: [8080], sends: false }";
        assert_eq!(read(long), Some(("porte".into(), Some([8080].into()), Some(false))));
    }

    #[test]
    fn wrong_settings_are_refused() {
        for (passes, more, message) in [
            ("{ a: [25], b: [25] }", "", "port 25 is passed to a and to b"),
            ("{ a: [8080] }", "", "port 8080 is published by wiki and by vault"),
            ("{ a: [7470] }", "", "one that Thermidor itself needs"),
            ("{ a: [smtp] }", "", "must be a whole number"),
            ("{ a: { sends: yes } }", "", "must be true or false"),
            ("[a]", "", "must be a mapping"),
            ("", "gateway: porte.example.org", "must be the name of a friend"),
            ("", "gateway: maison", "must be the name of a friend"),
            ("", "gateway: { ports: [8080] }", "needs `via:`"),
            ("", "gateway: { via: porte, ports: [22] }", "no service or app publishes TCP port 22"),
        ] {
            let refused = home(passes, more).unwrap_err();
            assert!(refused.contains(message), "{refused}");
        }
    }
}
