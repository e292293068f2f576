//! How an app behaves differently than under Docker Compose because it is replicated and moves. The reader's notices
//! cover the keys that it ignores or changes.

use super::docker_tools::is_image_of;
use super::networks::has_fixed_address;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use thermidor_model::host_needs::{memory_store, mounts_no_storage};
use thermidor_model::spec::app_paths::below;
use thermidor_model::spec::{
    AppSpec, Condition, EnvValue, MountSource, Origin, PartName, PartNetwork, PartSpec, Restart, ServiceSpec,
};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
enum Deviation {
    #[display(
        "outside the project, but copied into the app's volume, where other programs don't see it. For a media \
         disk or a NAS, list it under the app's `host:`. Apps that mount it too share it"
    )]
    OutsideFolder,
    #[display(
        "the app writes to a copy in its replicated volume, so its files do not appear here. Your edits arrive \
         with `thermidor apply`. `thermidor cp` copies files in and out, and feeds an inbox with `--move`. For \
         a library or a folder that other programs use, list it under the app's `host:`"
    )]
    WrittenFolder,
    #[display("the app reads a copy in its volume, so an edit here has no effect before `thermidor apply`")]
    ReadFolder,
    #[display(
        "kept in the app's volume, not in Docker's. `thermidor import` copies what Docker has on its \
         own disk"
    )]
    NamedVolume,
    #[display(
        "may have the app's only data in memory, so the app moves only after a failure or by command. That \
         loses the data, as a reboot would"
    )]
    MemoryStore,
    #[display(
        "nothing writable is mounted, so a move keeps only what is in an image's `VOLUME`. If the app has data \
         elsewhere, mount that folder, or prevent moves with `place: {{ only: RADIATOR }}`"
    )]
    NoStorage,
    #[display(
        "a move or failover loses files outside the mounts and the image's `VOLUME`s, as `docker compose down` \
         does. Mount every folder that holds data"
    )]
    UnmountedData,
    #[display(
        "copied into a volume of its own, which the app's backup leaves out. The apps that mount it move together"
    )]
    SharedFolder,
    #[display("the apps on it run on one radiator, and move together")]
    SharedNetwork,
    #[display("the app runs only on radiators that have this. It is not replicated or backed up")]
    HostPath,
    #[display("the app runs only on radiators that have this device")]
    Device,
    #[display(
        "needs a GPU or a special runtime, so the app runs on, and fails over to, only radiators that have it"
    )]
    Gpu,
    #[display("uses its radiator's network, so its address changes when the app moves")]
    HostNetwork,
    #[display("its ports on 127.0.0.1 answer at that address on every radiator, and not on the LAN")]
    Loopback,
    #[display(
        "may connect to a program on its own machine. If that is not part of the home, keep the app there with \
         `place: {{ only: RADIATOR }}`"
    )]
    HostProgram,
    #[display(
        "the app publishes no port, and this fixed address can be reached only from the radiator that runs it. \
         Keep it there with `place: {{ only: RADIATOR }}`, or serve it with `web: {{ name: NAME, part: PART, port: PORT }}`"
    )]
    FixedAddress,
    #[display(
        "`extra_hosts` has a private address. If that is your old server's, and what it served moves into the \
         home, make it the home's `address:` or replace it with that"
    )]
    FixedHost,
    #[display(
        "sees only the containers of its present radiator, and those that it creates are not moved, replicated or \
         backed up. Parts have Compose's project and service \
         labels and their `container_name`, but no port bindings, and look stopped while they run on another \
         radiator. Start, stop and update them only with `thermidor`"
    )]
    EngineSocket,
    #[display(
        "`docker_socket: {{ root_on: RADIATOR }}` keeps it with one engine, and gives the parts of all apps \
         Compose's names in place of thermidor.HOME.APP.PART"
    )]
    ChangingEngine,
    #[display(
        "Watchtower skips the home's containers. `auto_update: true` at an app does its job every night, and \
         rolls back if the update fails"
    )]
    Updater,
    #[display(
        "has Watchtower's label, but Watchtower skips the home's containers. For nightly updates, give the app \
         `auto_update: true`"
    )]
    UpdateLabel,
    #[display(
        "finds a part's image as NAME:TAG@DIGEST, or without its tag if it came from another radiator, so it may \
         miss updates. `thermidor update --check` covers all apps"
    )]
    ImageWatcher,
    #[display(
        "Nextcloud AIO does not start without its own Docker volume, and keeps your files in containers that the \
         home can't replicate. Use a Compose file that lists Nextcloud's services itself"
    )]
    NextcloudAio,
    #[display(
        "each radiator needs Docker with this log driver. Where the driver fails, the part runs with a local log"
    )]
    Logging,
    #[display("has IPv6 between parts and for clients, but not for outbound connections")]
    Ipv6,
    #[display("in an inactive profile: use `thermidor run APP/PART`, or set the app's `profiles:`")]
    OnDemand,
    #[display(
        "runs again after each move and failover, because it may be a server, uses its machine or a tmpfs, or \
         needs only parts without a volume. If that would overwrite your changes, list it under the app's `once:`"
    )]
    Job,
    #[display("restarts after a failure")]
    RestartPolicy,
}

impl Deviation {
    fn is_solved_by_pinning(self) -> bool {
        matches!(
            self,
            Self::NoStorage
                | Self::UnmountedData
                | Self::HostProgram
                | Self::FixedAddress
                | Self::ChangingEngine
        )
    }
}

/// Returns one line for each kind of difference, which begins with the paths or parts that it concerns.
pub fn differences_from_compose(app: &AppSpec, service: &ServiceSpec) -> Vec<String> {
    let shared_networks =
        app.shared_networks().map(|name| (Deviation::SharedNetwork, format!("the network {name}")));
    let ipv6 = app.networks.iter().filter(|(_, network)| network.ipv6 && !network.internal);
    let ipv6_networks = ipv6.map(|(name, _)| (Deviation::Ipv6, format!("the network {name}")));
    let inactive = app.on_demand.keys().map(|name| (Deviation::OnDemand, name.clone()));
    let fixed_addresses =
        reached_only_by_address(app, service).into_iter().map(|part| (Deviation::FixedAddress, part));

    let mut deviations = Vec::new();
    // The contents of a shared folder are reported by the apps that mount it.
    if !app.is_folder {
        deviations.extend(content_deviations(app));
    }
    deviations.extend(shared_networks.chain(ipv6_networks));
    deviations.extend(inactive);
    deviations.extend(storage_deviations(app));
    deviations.extend(fixed_addresses);
    deviations.extend(app.loopback_ports.iter().map(|(part, _)| (Deviation::Loopback, part.clone())));
    deviations.extend(app.parts.iter().flat_map(|(name, part)| part_deviations(name, part)));

    let recorded_jobs = app.recorded_jobs(&service.web);
    let mut subjects_by_kind: BTreeMap<Deviation, BTreeSet<String>> = BTreeMap::new();
    for (kind, subject) in deviations {
        if !(kind == Deviation::Job && recorded_jobs.contains(&subject)) {
            subjects_by_kind.entry(kind).or_default().insert(subject);
        }
    }

    subjects_by_kind
        .into_iter()
        .filter(|(kind, _)| !(is_pinned(service) && kind.is_solved_by_pinning()))
        .filter(|(kind, _)| !(app.auto_update && *kind == Deviation::UpdateLabel))
        .map(|(kind, subjects)| format!("{}: {kind}", Vec::from_iter(subjects).join(", ")))
        .collect()
}

/// Whether the app can move, but seems to use or serve a program of its machine, which would stay behind.
pub fn relies_on_its_machine(app: &AppSpec, service: &ServiceSpec) -> bool {
    !is_pinned(service)
        && (app.parts.values().any(calls_its_machine) || !reached_only_by_address(app, service).is_empty())
}

fn is_pinned(service: &ServiceSpec) -> bool {
    service.place.only.len() == 1
}

/// The parts with a fixed address, if nothing else leads to the app.
fn reached_only_by_address(app: &AppSpec, service: &ServiceSpec) -> Vec<PartName> {
    let has_ports = app.ports().next().is_some() || !app.loopback_ports.is_empty();
    if has_ports || !service.web.is_empty() || app.shared_networks().next().is_some() {
        return Vec::new();
    }
    app.parts.iter().filter(|(_, part)| has_fixed_address(part)).map(|(name, _)| name.clone()).collect()
}

fn calls_its_machine(part: &PartSpec) -> bool {
    let values = part.environment.values().filter_map(|value| match value {
        EnvValue::Plain(text) => Some(text),
        EnvValue::Secret(_) => None,
    });
    let names = match part.network {
        PartNetwork::Host => ["localhost", "127.0.0.1", "[::1]"],
        _ => ["host.docker.internal", "host-gateway", "172.17.0.1"],
    };

    let mut texts = values.chain(part.command.iter().flatten()).chain(&part.options.extra_hosts);
    texts.any(|text| names.iter().any(|name| text.contains(*name)))
}

fn has_private_address(extra_host: &str) -> bool {
    extra_host.split_once(':').is_some_and(|(_, ip)| ip.parse::<Ipv4Addr>().is_ok_and(|ip| ip.is_private()))
}

fn storage_deviations(app: &AppSpec) -> Vec<(Deviation, String)> {
    match memory_store(app) {
        Some(part) => vec![(Deviation::MemoryStore, part.to_owned())],
        None if mounts_no_storage(app) => {
            app.parts.keys().map(|part| (Deviation::NoStorage, part.clone())).collect()
        }
        None if app.is_folder => Vec::new(),
        None => app.parts.keys().map(|part| (Deviation::UnmountedData, part.clone())).collect(),
    }
}

fn content_deviations(app: &AppSpec) -> impl Iterator<Item = (Deviation, String)> {
    app.contents.iter().filter_map(|(at, content)| {
        let kind = match content.origin {
            Origin::Path(_) if below("folder", at).is_none() => Deviation::OutsideFolder,
            Origin::Path(_) if content.read_only => Deviation::ReadFolder,
            Origin::Path(_) => Deviation::WrittenFolder,
            Origin::DockerVolume(_) => Deviation::NamedVolume,
            _ => return None,
        };
        let source = content.source_text(at);
        let is_bare = kind != Deviation::NamedVolume && !source.starts_with(['/', '.', '~']);
        Some((kind, if is_bare { format!("./{source}") } else { source }))
    })
}

fn part_deviations(name: &PartName, part: &PartSpec) -> Vec<(Deviation, String)> {
    let image = part.image.as_deref();
    let update_label = part.options.labels.get("com.centurylinklabs.watchtower.enable");
    let has_runtime = part.options.runtime.as_deref().is_some_and(|runtime| runtime != "runc");
    let flags = [
        (Deviation::Gpu, has_runtime || !part.options.device_requests.is_empty()),
        (
            Deviation::UpdateLabel,
            update_label.is_some_and(|label| label == "1" || label.eq_ignore_ascii_case("true")),
        ),
        (Deviation::Updater, is_image_of(image, "watchtower")),
        (
            Deviation::ImageWatcher,
            ["diun", "wud", "whats-up-docker"].iter().any(|program| is_image_of(image, program)),
        ),
        (
            Deviation::NextcloudAio,
            part.options.container_name.as_deref() == Some("nextcloud-aio-mastercontainer"),
        ),
        (
            Deviation::ChangingEngine,
            part.mounts.iter().any(|mount| mount.source == MountSource::EngineSocket),
        ),
        (Deviation::Logging, part.options.logging.is_some()),
        (Deviation::HostNetwork, part.network == PartNetwork::Host),
        (Deviation::HostProgram, calls_its_machine(part)),
        (Deviation::FixedHost, part.options.extra_hosts.iter().any(|line| has_private_address(line))),
        (Deviation::Job, part.restart == Restart::No),
        (Deviation::RestartPolicy, part.restart == Restart::OnFailure),
    ];
    let flags = flags.into_iter().filter(|(_, applies)| *applies).map(|(kind, _)| (kind, name.clone()));

    let mounts = part.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::Host { path, .. } => Some((Deviation::HostPath, path.clone())),
        MountSource::Shared { folder, .. } => {
            Some((Deviation::SharedFolder, format!("the shared folder {folder}")))
        }
        MountSource::EngineSocket => Some((Deviation::EngineSocket, name.clone())),
        _ => None,
    });
    let devices = part.options.devices.iter().map(|device| (Deviation::Device, device.host.clone()));
    let jobs = part.depends_on.iter().filter(|(_, dependency)| dependency.condition == Condition::Completed);
    flags.chain(mounts).chain(devices).chain(jobs.map(|(job, _)| (Deviation::Job, job.clone()))).collect()
}
