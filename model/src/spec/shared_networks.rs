//! What an app's containers need to know of the other apps on its networks.

use super::sharing::TRAEFIK_NETWORK;
use crate::spec::{AppNetwork, AppSpec, Attachment, HomeSpec, MountSource, PartNetwork, PartSpec};
use std::net::Ipv4Addr;

impl HomeSpec {
    /// Returns the app as it joins its shared networks: with their common settings, with the names that Compose gives
    /// to containers, and with the label without which Traefik would pick any network of a part.
    pub fn on_shared_networks(&self, app: &AppSpec) -> AppSpec {
        let mut app = app.clone();
        for (key, network) in &mut app.networks {
            let Some(name) = network.shared.clone() else { continue };
            let has_proxy = self.parts_on(&name).any(|(part, _)| may_be_proxy(part));

            for (part_name, part) in &mut app.parts {
                let PartNetwork::Joined(joined) = &mut part.network else { continue };
                let Some(attachment) = joined.get_mut(key) else { continue };
                attachment.names.insert(format!("{}-{part_name}-1", app.project));
                let labels = &mut part.options.labels;
                if has_proxy && labels.keys().any(|label| label.starts_with("traefik.")) {
                    labels.entry(TRAEFIK_NETWORK.into()).or_insert_with(|| name.clone());
                }
            }
            *network = self.shared_network(&name);
        }
        app
    }

    /// Returns the project that an app's containers are labelled with. Traefik takes like-named parts of one project
    /// for replicas, so apps that have the same project get none.
    pub fn unique_project(&self, app: &AppSpec) -> Option<String> {
        let apps = self.services.values().filter_map(|service| service.app.as_deref());
        let users = apps.filter(|other| !other.is_folder && other.project == app.project).count();
        (users == 1).then(|| app.project.clone())
    }

    /// Returns each app on a shared network, with the app's key and settings for that network.
    fn apps_on<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a AppSpec, &'a String, &'a AppNetwork)> {
        self.services.values().filter_map(move |service| {
            let app = service.app.as_deref()?;
            let (key, network) =
                app.networks.iter().find(|(_, network)| network.shared.as_deref() == Some(name))?;
            Some((app, key, network))
        })
    }

    fn parts_on<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a PartSpec, &'a Attachment)> {
        self.apps_on(name).flat_map(|(app, key, _)| {
            app.parts.values().filter_map(move |part| match &part.network {
                PartNetwork::Joined(joined) => Some((part, joined.get(key)?)),
                _ => None,
            })
        })
    }

    /// Returns the settings of a shared network, which are those of the app that declares any.
    fn shared_network(&self, name: &str) -> AppNetwork {
        let plain = AppNetwork { shared: Some(name.to_owned()), ..AppNetwork::default() };
        let declared = self.apps_on(name).map(|(.., network)| network).find(|network| **network != plain);
        let mut network = declared.cloned().unwrap_or(plain);

        // Apps start in any order, so the engine must not hand out an address that another app has fixed.
        let fixed: Vec<Ipv4Addr> =
            self.parts_on(name).filter_map(|(_, attachment)| attachment.ipv4_address).collect();
        if !fixed.is_empty() {
            for subnet in network.subnets.iter_mut().filter(|subnet| subnet.ip_range.is_none()) {
                subnet.ip_range = range_without(&subnet.subnet, &fixed);
            }
        }
        network
    }
}

/// Whether a part may be Traefik, because it has the engine's socket or its image is called so.
fn may_be_proxy(part: &PartSpec) -> bool {
    let is_traefik = |image: &str| image.split([':', '@', '/']).any(|word| word == "traefik");
    part.mounts.iter().any(|mount| mount.source == MountSource::EngineSocket)
        || part.image.as_deref().is_some_and(is_traefik)
}

/// The largest block of an IPv4 subnet that has none of these addresses.
fn range_without(subnet: &str, fixed: &[Ipv4Addr]) -> Option<String> {
    let (address, prefix) = subnet.split_once('/')?;
    let address = address.parse::<Ipv4Addr>().ok()?.to_bits();
    let prefix = prefix.parse::<u32>().ok()?;
    let first = address & !u32::MAX.checked_shr(prefix)?;

    (prefix + 1..=30).find_map(|length| {
        let shift = 32 - length;
        let mut blocks = (0..1u32 << (length - prefix)).map(|number| first + (number << shift));
        let free = blocks.find(|block| fixed.iter().all(|ip| ip.to_bits() >> shift != block >> shift))?;
        Some(format!("{}/{length}", Ipv4Addr::from_bits(free)))
    })
}
