//! Decides whose replies the ingress holds back until their writes are on the replicas, and which volumes they wait
//! for. Also waits for the last replies to leave before a volume is detached.

use crate::volumes::write_back;
use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};
use thermidor_host::paths::Paths;
use thermidor_host::slowness;
use thermidor_ingress::{HeldVolume, ReplyLock};
use thermidor_model::spec::sharing::Bond;
use thermidor_model::spec::{AppSpec, HomeSpec, MountSource, RecipeSpec, ServiceSpec};
use thermidor_model::{NodeId, ServiceName, State, VolumeName};
use thermidor_services::recipe::publications::{PortKind, Publication, publications};
use thermidor_volume::loop_device::VolumePaths;
use tracing::{info, warn};

/// How long a move waits for replies once their volume is written back. Only a slow client needs longer.
const SENDING_TIMEOUT: Duration = Duration::from_secs(1);
const SENDING_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Whether a service's replies are held. By default those of mail and the vault are not, because they fsync what they
/// confirm, nor those of the web server, which only passes on what has been held already.
fn holds_replies(spec: &ServiceSpec) -> bool {
    let is_exempt =
        matches!(spec.recipe, Some(RecipeSpec::Mail(_) | RecipeSpec::Vault(_) | RecipeSpec::Web(_)));
    spec.hold_replies.unwrap_or(!is_exempt)
}

/// Whether a service may have clients whose requests the ingress does not look at.
pub(super) fn has_unseen_clients(spec: &ServiceSpec) -> bool {
    let is_unseen = |port: &Publication<'_>| port.kind == PortKind::Udp || !holds_replies(spec);
    // An app on a shared network may write for a client whose proxy is on another one.
    let has_other_ways = |app: &AppSpec| app.uses_host_network() || app.shared_networks().next().is_some();
    publications(spec).iter().any(is_unseen) || spec.app.as_deref().is_some_and(has_other_ways)
}

/// Whether the ingress holds all that a service tells its clients, as far as its declaration shows.
pub fn covers_all_clients(spec: &ServiceSpec) -> bool {
    let mut mounts = spec.app.iter().flat_map(|app| app.parts.values()).flat_map(|part| &part.mounts);
    let writes_to_host =
        mounts.any(|mount| matches!(mount.source, MountSource::Host { .. }) && !mount.read_only);
    !publications(spec).is_empty() && !has_unseen_clients(spec) && !writes_to_host
}

/// The replicated volumes on this radiator that are written back before a reply of a service leaves: its own, its shared
/// folders, and those of the apps on its shared networks, since it may be their proxy.
pub fn held_volumes(state: &State, node: NodeId, paths: &Paths, name: &ServiceName) -> Vec<HeldVolume> {
    let is_held = |name: &ServiceName| state.declared_service(name).is_some_and(holds_replies);
    let Some(spec) = state.spec() else { return Vec::new() };
    if !is_held(name) {
        return Vec::new();
    }

    let own = with_folders(state, name);
    let neighbours = neighbours(spec, name).into_iter().filter(|other| is_held(other));
    let nearby: BTreeSet<&ServiceName> = neighbours.flat_map(|other| with_folders(state, other)).collect();

    let mut held = Vec::new();
    for (volume_name, volume) in &state.volumes {
        let is_required = own.contains(&volume.service);
        let is_replicated_here = volume.active == Some(node) && !volume.driver.is_folder();
        if is_replicated_here && (is_required || nearby.contains(&volume.service)) {
            let mountpoint = VolumePaths { dir: paths.volume(volume_name.as_str()) }.mount();
            held.push(HeldVolume { name: volume_name.clone(), mountpoint, is_required });
        }
    }
    held
}

/// A service and the shared folders that it mounts.
fn with_folders<'a>(state: &'a State, name: &'a ServiceName) -> BTreeSet<&'a ServiceName> {
    let mut all = state.declared_app(name).map(|app| app.shared_folders()).unwrap_or_default();
    all.insert(name);
    all
}

/// The apps on an app's shared networks.
fn neighbours<'a>(spec: &'a HomeSpec, name: &ServiceName) -> BTreeSet<&'a ServiceName> {
    let mut all = BTreeSet::new();
    for (bond, apps) in spec.bonds() {
        if matches!(bond, Bond::Network(_)) && apps.contains(name) {
            all.extend(apps);
        }
    }
    all
}

/// Returns once the last replies of a stopped service have left, which need its volume and its lease. A failure only
/// costs those clients their answers, so it does not stop a move.
pub async fn wait_until_sent(paths: &Paths, volume: &VolumeName) {
    match try_to_wait(paths, volume).await {
        Ok(true) => {}
        Ok(false) => info!(%volume, "detaching it although a client has not taken its last reply"),
        Err(e) => warn!(%volume, "can't wait for the last replies: {e}"),
    }
}

/// Returns whether all replies have left.
async fn try_to_wait(paths: &Paths, volume: &VolumeName) -> io::Result<bool> {
    let are_waiting = || ReplyLock::is_taken(&paths.run, volume.as_str());
    if !are_waiting()? {
        return Ok(true);
    }

    // Unmounting would take as long, and afterwards the rounds of the ingress have nothing left to write.
    write_back::here(paths, volume).await?;

    let deadline = Instant::now() + slowness::stretched(SENDING_TIMEOUT);
    while are_waiting()? {
        if Instant::now() >= deadline {
            return Ok(false);
        }
        tokio::time::sleep(SENDING_CHECK_INTERVAL).await;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use thermidor_model::spec::PartMount;
    use thermidor_model::spec::{AppNetwork, AppPort, AppSpec, PartNetwork, PartSpec, VolumeDriver};
    use thermidor_model::testing::{box_volume, mail_on, plain_service, serving_home};

    fn paths(dir: &std::path::Path) -> Paths {
        Paths { data: dir.join("data"), run: dir.join("run") }
    }

    fn app(part: PartSpec, network: Option<&str>) -> ServiceSpec {
        let shared = AppNetwork { shared: network.map(str::to_owned), ..AppNetwork::default() };
        let parts = [("main".to_owned(), part)].into();
        let app = AppSpec { parts, networks: [("default".to_owned(), shared)].into(), ..AppSpec::default() };
        ServiceSpec { app: Some(app.into()), ..plain_service() }
    }

    fn mounting(source: MountSource, read_only: bool) -> PartSpec {
        PartSpec {
            mounts: vec![PartMount { source, path: "/data".into(), read_only }],
            ..PartSpec::default()
        }
    }

    #[test]
    fn replies_wait_for_own_volumes_shared_folders_and_the_apps_behind_a_proxy() {
        let with_photos =
            mounting(MountSource::Shared { folder: "photos".parse().unwrap(), at: "folder".into() }, false);
        let on_proxy = app(PartSpec::default(), Some("proxy"));
        let mut state = serving_home(3, 1);
        for (name, service) in [
            ("traefik", on_proxy.clone()),
            ("gallery", app(with_photos.clone(), Some("proxy"))),
            ("importer", app(with_photos, None)),
            ("photos", app(PartSpec::default(), None)),
            ("cache", ServiceSpec { hold_replies: Some(false), ..on_proxy.clone() }),
            ("local", on_proxy),
            ("plain", plain_service()),
            ("post", mail_on(box_volume())),
        ] {
            let mut volume = state.volumes[&box_volume()].clone();
            volume.service = name.parse().unwrap();
            if name == "local" {
                volume.driver = VolumeDriver::Local;
            }
            state.declared.as_mut().unwrap().spec.services.insert(volume.service.clone(), service);
            state.volumes.insert(VolumeName::new(name).unwrap(), volume);
        }

        // A question mark stands for a volume that need not be mounted.
        let held = |node, name: &str| {
            let volumes = held_volumes(&state, node, &paths("/home".as_ref()), &name.parse().unwrap());
            let text = |it: &HeldVolume| format!("{}{}", it.name, if it.is_required { "" } else { "?" });
            volumes.iter().map(text).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(held(1, "traefik"), "gallery? photos? traefik");
        assert_eq!(held(1, "gallery"), "gallery photos traefik?");
        assert_eq!(held(1, "importer"), "importer photos");
        assert_eq!(held(1, "plain"), "plain");
        assert_eq!([held(1, "cache"), held(1, "post"), held(2, "plain")], [""; 3]);
    }

    #[test]
    fn only_an_app_with_nothing_but_held_ports_is_covered() {
        let port = |udp| AppPort { published: 80, target: 80, udp };
        let served = |part: PartSpec| app(PartSpec { ports: vec![port(false)], ..part }, None);
        let host = MountSource::Host { path: "/mnt/disk".into(), propagation: None };
        let with_udp = PartSpec { ports: vec![port(false), port(true)], ..PartSpec::default() };

        for (what, spec, wanted) in [
            ("a port", served(PartSpec::default()), true),
            ("a path that it reads", served(mounting(host.clone(), true)), true),
            ("a path that it writes", served(mounting(host, false)), false),
            (
                "host networking",
                served(PartSpec { network: PartNetwork::Host, ..PartSpec::default() }),
                false,
            ),
            (
                "a shared network",
                app(PartSpec { ports: vec![port(false)], ..PartSpec::default() }, Some("backend")),
                false,
            ),
            ("UDP", app(with_udp, None), false),
            ("no port", app(PartSpec::default(), None), false),
            ("opted out", ServiceSpec { hold_replies: Some(false), ..served(PartSpec::default()) }, false),
            ("mail", mail_on(box_volume()), false),
        ] {
            assert_eq!(covers_all_clients(&spec), wanted, "{what}");
        }
    }

    #[tokio::test]
    async fn a_move_waits_for_replies_but_not_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let paths = paths(dir.path());
        let volume = box_volume();
        assert!(try_to_wait(&paths, &volume).now_or_never().unwrap().unwrap(), "nobody waits");

        let lock = ReplyLock::take(&paths.run, volume.as_str()).unwrap();
        assert!(!try_to_wait(&paths, &volume).await.unwrap(), "a client takes nothing");

        let mut waiting = std::pin::pin!(try_to_wait(&paths, &volume));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(lock);
        assert!(waiting.await.unwrap());
    }
}
