//! What an entry of `apps:` in home.yaml says about its Compose project.

use super::caveats::take_accepted;
use super::values::{child, is_udp, placed_strings, port_range};
use super::variables::{Variables, secret_marker};
use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, boolean, items, name, non_empty_text, text};
use crate::secret_reference::secret_name;
use crate::service::read_place;
use crate::yaml_tree::{self, Key, Node, Value, get};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use thermidor_model::RadiatorName;
use thermidor_model::spec::{Caveat, VolumeSpec};

/// The value of `docker_socket:` with which the user agrees that the app is root wherever it runs.
pub const SOCKET_CONSENT: &str = "root-on-every-radiator";

/// The keys of an app's entry that affect how its Compose project is read.
pub(super) struct AppEntry {
    pub name: String,
    pub place: Place,
    /// The files or the folder that `compose:` names.
    pub files: Vec<(String, Place)>,
    pub profiles: Vec<(String, Place)>,
    /// Inactive services that may add builds and files to the app.
    pub on_demand: Vec<(String, Place)>,
    /// Jobs that are not repeated.
    pub once: Vec<(String, Place)>,
    /// Services whose `image:` wins over their `build:`.
    pub pull: Vec<(String, Place)>,
    /// Networks that count as `external`, by their names in Docker.
    pub share_networks: Vec<(String, Place)>,
    /// The files that are read instead of the project's `.env`.
    pub env_files: Vec<(String, Place)>,
    /// The variables of `environment:`.
    pub variables: Variables,
    /// The paths that stay on the radiator and are not copied into the volume.
    pub host: Vec<(String, Place)>,
    /// The paths of `host` that have `shared: true`.
    pub shared: Vec<String>,
    /// The position of `sync_writes: true`, if the entry has it.
    pub sync_writes: Option<Place>,
    /// The position of `auto_update: true`, if the entry has it.
    pub auto_update: Option<Place>,
    pub may_use_socket: bool,
    /// The radiator that `docker_socket.root_on` names.
    pub engine_of: Option<(RadiatorName, Place)>,
    pub ports: Vec<PortChange>,
    /// The caveats that `accept:` lists.
    pub accepted: BTreeSet<Caveat>,
}

/// An entry of the app's `ports:`.
pub(super) struct PortChange {
    /// The published ports as the Compose file has them.
    pub from: RangeInclusive<u16>,
    /// The address that the file binds the ports to. `None` matches any address.
    pub ip: Option<IpAddr>,
    /// Whether the change is for UDP or for TCP. `None` matches both.
    pub udp: Option<bool>,
    /// The number at which the first of the ports is published instead. `None` if they are not published.
    pub to: Option<u16>,
    pub place: Place,
}

impl PortChange {
    pub fn applies_to(&self, ip: Option<IpAddr>, port: u16, udp: bool) -> bool {
        self.from.contains(&port)
            && self.udp.is_none_or(|only| only == udp)
            && (self.ip.is_none() || self.ip == ip)
    }
}

impl AppEntry {
    pub fn take(name: &str, files: Option<&Node>, fields: &mut Fields<'_>, findings: &mut Findings) -> Self {
        let host = host_paths(fields, findings);
        let socket = fields.take("docker_socket");
        Self {
            name: name.to_string(),
            place: fields.place,
            files: files.map_or_else(Vec::new, |node| file_list(node, &fields.path_of("compose"), findings)),
            profiles: placed_strings(fields, "profiles", findings),
            on_demand: placed_strings(fields, "on_demand", findings),
            once: placed_strings(fields, "once", findings),
            pull: placed_strings(fields, "pull", findings),
            share_networks: placed_strings(fields, "share_networks", findings),
            env_files: placed_strings(fields, "env_file", findings),
            variables: variables(fields, findings),
            shared: host.iter().filter(|given| given.is_shared).map(|given| given.path.clone()).collect(),
            host: host.into_iter().map(|given| (given.path, given.place)).collect(),
            sync_writes: place_if_true(fields, "sync_writes", findings),
            auto_update: place_if_true(fields, "auto_update", findings),
            may_use_socket: socket.is_some(),
            engine_of: socket
                .and_then(|node| socket_radiator(node, &fields.path_of("docker_socket"), findings)),
            ports: port_changes(fields, findings),
            accepted: take_accepted(fields, findings),
        }
    }

    /// Refuses `sync_writes` and `auto_update` if the volume is a plain folder. The first is an option of a mount, and
    /// the second needs snapshots.
    pub fn refuse_what_a_folder_lacks(&self, volume: Option<&VolumeSpec>, findings: &mut Findings) {
        if !volume.is_some_and(|volume| volume.driver.is_folder()) {
            return;
        }

        for (key, place) in [("sync_writes", self.sync_writes), ("auto_update", self.auto_update)] {
            let Some(place) = place else { continue };
            findings
                .error(place, format!("`apps.{}` has both `{key}` and `replication: none`", self.name))
                .help("keep one of them; for a volume on a single radiator write `replicas: 1`");
        }
    }
}

/// Returns the radiators that the lines of an entry name. Errors in the lines are reported when the entry is read.
pub fn radiators_in_entry(lines: &str) -> BTreeSet<RadiatorName> {
    let discarded = &mut Findings::default();
    let Some(entry) = yaml_tree::parse(lines, discarded) else { return BTreeSet::new() };
    let mut named = get(&entry, "place").map(|node| read_place(node, "", discarded).1).unwrap_or_default();
    named.extend(get(&entry, "docker_socket").and_then(|node| socket_radiator(node, "", discarded)));
    named.into_iter().map(|(radiator, _)| radiator).collect()
}

/// An entry of the app's `host:`.
struct HostEntry {
    path: String,
    place: Place,
    is_shared: bool,
}

/// Reads `host:`, in which each entry is a path, or `{ path: PATH, shared: true }`.
fn host_paths(fields: &mut Fields<'_>, findings: &mut Findings) -> Vec<HostEntry> {
    let at = fields.path_of("host");
    let given = fields.take_items("host", findings);
    let read = |item: &Node| {
        if !matches!(item.value, Value::Map(_)) {
            let path = text(item, &at, findings).filter(|path| !path.is_empty())?;
            return Some(HostEntry { path: path.to_owned(), place: item.place, is_shared: false });
        }

        let mut long = Fields::of(item, item.place, &at, findings)?;
        let path = long.require("path", "/mnt/nas", findings);
        let is_shared = place_if_true(&mut long, "shared", findings).is_some();
        long.finish(&["path", "shared"], findings);

        let node = path?;
        let path = non_empty_text(node, &format!("{at}.path"), findings)?;
        Some(HostEntry { path: path.to_owned(), place: node.place, is_shared })
    };
    given.iter().filter_map(read).collect()
}

fn place_if_true(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Option<Place> {
    let node = fields.take(key)?;
    boolean(node, &fields.path_of(key), findings)?.then_some(node.place)
}

fn file_list(node: &Node, path: &str, findings: &mut Findings) -> Vec<(String, Place)> {
    if matches!(&node.value, Value::List(list) if list.is_empty()) {
        findings.error(node.place, format!("`{path}` names no file"));
    }
    items(node, path, findings)
        .iter()
        .filter_map(|item| Some((non_empty_text(item, path, findings)?.to_string(), item.place)))
        .collect()
}

fn variables(fields: &mut Fields<'_>, findings: &mut Findings) -> Variables {
    let mut given = child(fields, "environment", findings);
    let mut variables = Variables::new();
    for (key, node) in given.take_all() {
        let Some(value) = text(node, &given.path_of(&key.text), findings) else { continue };
        let value = if value.starts_with("secret:") {
            secret_name(value, node.place, findings).map(|name| secret_marker(&name))
        } else {
            Some(value.to_string())
        };
        if let Some(value) = value {
            variables.insert(key.text.clone(), value);
        }
    }
    variables
}

/// Checks the value of `docker_socket:`, and returns the radiator if it names one.
fn socket_radiator(node: &Node, path: &str, findings: &mut Findings) -> Option<(RadiatorName, Place)> {
    if matches!(node.value, Value::Map(_)) {
        let mut fields = Fields::of(node, node.place, path, findings)?;
        let radiator = fields.require("root_on", "salon", findings);
        fields.finish(&["root_on"], findings);
        let radiator = radiator?;
        let given = text(radiator, &format!("{path}.root_on"), findings)?;
        return Some((name::<RadiatorName>(given, radiator.place, findings)?, radiator.place));
    }

    if text(node, path, findings)? != SOCKET_CONSENT {
        findings
            .error(node.place, format!("`{path}` must be `{SOCKET_CONSENT}` or `{{ root_on: RADIATOR }}`"))
            .help("whoever commands Docker is root on the machine; leave the key out to refuse that");
    }
    None
}

fn port_changes(fields: &mut Fields<'_>, findings: &mut Findings) -> Vec<PortChange> {
    let path = fields.path_of("ports");
    let Some((key, node)) = fields.take_entry("ports") else { return Vec::new() };
    if !matches!(node.value, Value::Map(_)) {
        findings.error(key.place, format!("`{path}` must be a mapping, not {}", node.value.kind())).help(
            "it changes the ports of the Compose file: if that has `8080:80`, `ports: { 8080: 8082 }` publishes it at 8082",
        );
        return Vec::new();
    }

    let Some(mut ports) = Fields::of(node, key.place, &path, findings) else { return Vec::new() };
    ports.take_all().into_iter().filter_map(|(key, node)| port_change(key, node, &path, findings)).collect()
}

fn port_change(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<PortChange> {
    let given = text(node, path, findings)?;
    let read = || {
        let (ip, ports) = match key.text.rsplit_once(':') {
            Some((ip, ports)) => (Some(ip.trim_matches(['[', ']']).parse::<IpAddr>().ok()?), ports),
            None => (None, key.text.as_str()),
        };
        let (from, udp) = match ports.split_once('/') {
            Some((from, protocol)) => (port_range(from)?, Some(is_udp(protocol)?)),
            None => (port_range(ports)?, None),
        };
        let fits = |first: &u16| *first > 0 && first.checked_add(from.end() - from.start()).is_some();
        let to = if given == "none" { None } else { Some(given.parse::<u16>().ok().filter(fits)?) };
        Some(PortChange { from, ip, udp, to, place: key.place })
    };

    let change = read();
    if change.is_none() {
        findings
            .error(key.place, format!("`{path}`: `{}: {given}` is not a change of a port", key.text))
            .help("write the file's port and the home's, as in `{ 80: 8081, 443: none, 53/udp: 5300 }`");
    }
    change
}
