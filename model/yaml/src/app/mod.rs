//! Reads `apps:`. A Compose project, as its authors ship it, becomes one service with one volume.
//!
//! `entry` reads what home.yaml says. `load` makes one tree of the project's files, `parts` reads it.

pub(crate) mod as_data;
mod build;
pub(crate) mod caveats;
mod checks;
mod command_line;
mod common_mounts;
mod contents;
pub(crate) mod differences;
mod docker_tools;
pub(crate) mod entry;
mod environment;
mod instances;
pub(crate) mod load;
mod merge;
mod mount_lines;
mod mounts;
mod networks;
mod on_demand;
mod options;
mod part;
mod part_names;
mod parts;
mod port_lines;
mod ports;
pub(crate) mod project;
mod resources;
mod shared_folders;
mod shared_networks;
pub(crate) mod values;
mod variables;

pub(super) use checks::{check, drop_taken_loopback_ports};

use super::diagnostics::Findings;
use super::fields::{Fields, boolean, name, report_unknown_key};
use super::service::{Draft, SpecInputs, heat_class, read_place, refuse_reserved_name};
use super::volumes;
use super::yaml_tree::{Key, Node, Value, get};
use common_mounts::ImpliedFolder;
use entry::AppEntry;
use networks::NetworkName;
use parts::AppDraft;
use shared_folders::{FOLDER_KEYS, SharedFolder};
use std::collections::BTreeMap;
use thermidor_model::spec::{AddressSpec, HeatClass, MountSpec, PortSpec, ServiceSpec, VolumeSpec};
use thermidor_model::{ServiceName, VolumeName};

/// The default size of an app's volume. An image takes only what is written to it, but `apply` refuses a size above
/// the largest disk, which may be a card of 32 GB.
const SIZE_DEFAULT_BYTES: u64 = 25 << 30;

const KEYS: &[&str] = &[
    "compose",
    "profiles",
    "on_demand",
    "once",
    "pull",
    "env_file",
    "environment",
    "host",
    "share_networks",
    "docker_socket",
    "auto_update",
    "ports",
    "web",
    "size",
    "replicas",
    "durability",
    "on_degraded",
    "replication",
    "hold_replies",
    "sync_writes",
    "heat",
    "place",
    "backup",
    "lan",
    "internet",
    "disposable",
    "accept",
];

/// What reading an app needs from the rest of home.yaml.
pub(super) struct HomeFacts<'a> {
    pub inputs: &'a SpecInputs<'a>,
    pub radiators: crate::home::RadiatorCount,
    /// The floating address.
    pub address: Option<AddressSpec>,
}

/// What the entries of `apps:` know of one another.
struct Sharing {
    folders: Vec<SharedFolder>,
    networks: Vec<(ServiceName, NetworkName)>,
}

/// Reads the entries of `apps:`, and adds a service and a volume for each.
pub(super) fn add_all<'n>(
    entries: &[(&'n Key, &Node)],
    home: &HomeFacts<'_>,
    services: &mut BTreeMap<ServiceName, Draft>,
    volumes: &mut BTreeMap<VolumeName, (&'n Key, Option<VolumeSpec>)>,
    findings: &mut Findings,
) {
    let mut sharing =
        Sharing { folders: shared_folders::read(entries, home.inputs, findings), networks: Vec::new() };
    let findings_before = findings.clone();
    for (key, node) in entries {
        add(key, node, home, &mut sharing, services, volumes, findings);
    }

    // Only now is it known which folders the apps have in common. If there are any, the apps are read again with them.
    let is_free = |name: &str| !services.contains_key(name) && !volumes.contains_key(name);
    let implied = common_mounts::implied_folders(services, &sharing.folders, is_free, home.inputs);
    if !implied.is_empty() {
        let folder_entries: Vec<_> =
            implied.iter().map(|folder| implied_entry(folder, volumes, home)).collect();
        *findings = findings_before;
        volumes.retain(|name, _| services.get(name.as_str()).is_none_or(|draft| draft.spec.app.is_none()));
        services.retain(|_, draft| draft.spec.app.is_none());
        sharing.networks.clear();
        sharing.folders.extend(implied.into_iter().map(|implied| implied.folder));

        for (key, node) in entries {
            add(key, node, home, &mut sharing, services, volumes, findings);
        }
        for (key, node) in &folder_entries {
            let Some((of_app, _)) = entries.iter().find(|(app, _)| app.place == key.place) else { continue };
            let Ok(service) = key.text.parse::<ServiceName>() else { continue };
            let Ok(volume) = key.text.parse::<VolumeName>() else { continue };
            if let Some(app) = read(key, node, &volume, home, &sharing.folders, findings) {
                services.insert(service, app.service);
                volumes.insert(volume, (*of_app, app.volume));
            }
        }
    }

    // Parts get Compose's names only in a home with `root_on`. Other homes keep the names that their owners' scripts
    // may use.
    let has_root_on =
        |node: &Node| get(node, "docker_socket").and_then(|socket| get(socket, "root_on")).is_some();
    if entries.iter().any(|(_, node)| has_root_on(node)) {
        docker_tools::name_as_compose(services);
    }

    shared_networks::join(&sharing.networks, services, home.inputs, findings);
    shared_folders::warn_of_unmounted(services, findings);
    common_mounts::report_own_copies(services, home.inputs, findings);
    common_mounts::report_copies_of_host_folders(services, home.inputs, findings);
}

/// Builds the entry that would declare an implied folder, at the position of one of its apps. The folder gets the
/// largest size of its apps and of its present volume: their `size:` was meant for its files, and a volume never
/// shrinks.
fn implied_entry(
    implied: &ImpliedFolder,
    volumes: &BTreeMap<VolumeName, (&Key, Option<VolumeSpec>)>,
    home: &HomeFacts<'_>,
) -> (Key, Node) {
    let SharedFolder { name, origin, place, .. } = &implied.folder;
    let of_apps = implied.apps.iter().filter_map(|app| volumes.get(app.as_str())?.1.as_ref());
    let present = home.inputs.destination.state.and_then(|state| state.volumes.get(name.as_str()));
    let sizes = of_apps.map(|volume| volume.size_bytes).chain(present.map(|volume| volume.size_bytes));
    let size_bytes = sizes.filter(|bytes| *bytes > 0).max().unwrap_or(SIZE_DEFAULT_BYTES);

    let key = |text: &str| Key { place: *place, text: text.to_owned() };
    let field = |name: &str, text: String| (key(name), Node { place: *place, value: Value::Text(text) });
    let fields = vec![field("folder", origin.clone()), field("size", size_bytes.to_string())];
    (key(name.as_str()), Node { place: *place, value: Value::Map(fields) })
}

/// Reads one entry of `apps:`, and adds its service and its volume.
fn add<'n>(
    key: &'n Key,
    node: &Node,
    home: &HomeFacts<'_>,
    sharing: &mut Sharing,
    services: &mut BTreeMap<ServiceName, Draft>,
    volumes: &mut BTreeMap<VolumeName, (&'n Key, Option<VolumeSpec>)>,
    findings: &mut Findings,
) {
    let Some(service) = name::<ServiceName>(&key.text, key.place, findings) else { return };
    let Some(volume) = name::<VolumeName>(&key.text, key.place, findings) else { return };
    refuse_reserved_name(key, findings);

    let as_service = services.get(&service).map(|draft| ("service", draft.place));
    let as_volume = volumes.get(&volume).map(|(key, _)| ("volume", key.place));
    if let Some((kind, place)) = as_service.or(as_volume) {
        findings
            .error(key.place, format!("`{service}` is the name of an app and of a {kind}"))
            .also(place, format!("the {kind} is here"))
            .help("an app is a service with a volume of the same name: rename one of them");
        return;
    }

    if let Some(app) = read(key, node, &volume, home, &sharing.folders, findings) {
        sharing.networks.extend(app.networks.into_iter().map(|network| (service.clone(), network)));
        services.insert(service, app.service);
        volumes.insert(volume, (key, app.volume));
    }
}

/// What one entry of `apps:` declares.
struct DeclaredApp {
    service: Draft,
    volume: Option<VolumeSpec>,
    networks: Vec<NetworkName>,
}

fn read(
    key: &Key,
    node: &Node,
    volume_name: &VolumeName,
    home: &HomeFacts<'_>,
    folders: &[SharedFolder],
    findings: &mut Findings,
) -> Option<DeclaredApp> {
    let is_folder = get(node, "folder").is_some();
    let path = format!("apps.{}", key.text);
    let (mut fields, files) = match node.value {
        Value::Text(_) | Value::List(_) => (Fields::empty(key.place, &path), Some(node)),
        Value::Map(_) if is_folder => (fields_of_folder(key, node, &path, findings)?, None),
        Value::Map(_) | Value::Null => {
            let mut fields = Fields::of(node, key.place, &path, findings)?;
            let files = fields.require("compose", &format!("./{}/compose.yaml", key.text), findings);
            (fields, files)
        }
    };
    let entry = AppEntry::take(&key.text, files, &mut fields, findings);

    // An app's volume is never a folder of a NAS.
    for of_shared in ["driver", "path"] {
        if let Some((key, _)) = fields.take_entry(of_shared) {
            report_unknown_key(key, &path, KEYS, findings);
        }
    }

    let volume = volumes::take_volume(key, &mut fields, SIZE_DEFAULT_BYTES, home.radiators, findings);
    entry.refuse_what_a_folder_lacks(volume.as_ref(), findings);
    let heat = fields.take("heat").and_then(|n| heat_class(n, &path, findings));
    let (mut place, mut radiators) =
        fields.take("place").map(|n| read_place(n, &path, findings)).unwrap_or_default();
    docker_tools::tie_to_engine(&entry, &mut place, findings);
    radiators.extend(entry.engine_of.clone());
    // `backup::complete` reads this key.
    fields.take("backup");
    let lan = fields.read("lan", boolean, findings);
    let internet = fields.read("internet", boolean, findings).unwrap_or(false);
    let hold_replies = fields.read("hold_replies", boolean, findings);
    let disposable = if is_folder { Vec::new() } else { super::service::disposable(&mut fields, findings) };

    // Keys that were not reached because of an error must not be reported as unknown.
    for known in KEYS {
        fields.take(known);
    }
    fields.finish(if is_folder { FOLDER_KEYS } else { KEYS }, findings);

    // An app that can't be read is still declared, so that references to it cause no further errors.
    let app = match folders.iter().find(|folder| folder.name.as_str() == key.text) {
        Some(folder) => AppDraft { spec: folder.as_app(), ..AppDraft::default() },
        None if is_folder => AppDraft::default(),
        None => parts::read(&entry, home.inputs, home.address, folders, findings).unwrap_or_default(),
    };
    findings.end_sums(&key.text);
    findings.variables.end(&key.text);

    let tcp = app.ports.iter().filter(|(port, _)| !port.udp).map(|(port, place)| {
        (PortSpec { published: port.published, target: port.target, proxy_protocol: false }, *place)
    });
    let ports: Vec<_> = tcp.collect();
    let mount = MountSpec {
        volume: volume_name.clone(),
        path: "/".into(),
        read_only: false,
        subpath: None,
        is_unnamed: false,
    };
    let spec = ServiceSpec {
        ports: ports.iter().map(|(port, _)| *port).collect(),
        volumes: vec![mount.clone()],
        stop_grace_s: app.stop_grace_s,
        heat: heat.unwrap_or(HeatClass::Steady),
        place,
        lan: Some(lan.unwrap_or(true)),
        internet,
        disposable,
        hold_replies,
        own_network: true,
        app: Some(Box::new(app.spec)),
        ..ServiceSpec::bare()
    };

    let service = Draft { spec, ports, mounts: vec![(mount, key.place)], radiators, place: key.place };
    Some(DeclaredApp { service, volume, networks: app.networks })
}

/// Returns the fields of an entry with `folder:`, after refusing the keys that only an app may have.
fn fields_of_folder<'n>(
    key: &Key,
    node: &'n Node,
    path: &str,
    findings: &mut Findings,
) -> Option<Fields<'n>> {
    let mut fields = Fields::of(node, key.place, path, findings)?;
    fields.take("folder");
    for of_app in KEYS.iter().filter(|known| !FOLDER_KEYS.contains(known)) {
        if let Some((key, _)) = fields.take_entry(of_app) {
            findings
                .error(key.place, format!("`{path}` is a shared folder, and can't have `{of_app}:`"))
                .help(format!("its keys are {}", FOLDER_KEYS.join(", ")));
        }
    }
    Some(fields)
}
