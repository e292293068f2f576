//! What apps share, and the groups that this makes of them.

use crate::name::ServiceName;
use crate::spec::{AppNetwork, AppSpec, HomeSpec, MountSource, PartSpec};
use std::collections::{BTreeMap, BTreeSet};

/// Where a shared folder has its files in its volume.
pub const FOLDER_CONTENT: &str = "folder";

/// The label that tells Traefik on which network to reach a container.
pub const TRAEFIK_NETWORK: &str = "traefik.docker.network";

/// Something that works only between apps on one radiator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum Bond<'a> {
    #[display("the network {_0}")]
    Network(&'a str),
    #[display("the folder {_0}")]
    Folder(&'a ServiceName),
}

impl PartSpec {
    pub fn shared_folders(&self) -> impl Iterator<Item = &ServiceName> {
        self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Shared { folder, .. } => Some(folder),
            _ => None,
        })
    }
}

impl AppNetwork {
    /// Returns the text from which the name of the network's bridge is derived.
    pub fn bridge_key(&self, app: &ServiceName, key: &str) -> String {
        match &self.shared {
            Some(name) => format!("/{name}"),
            // The one network of a service has no key.
            None if key.is_empty() => app.to_string(),
            None => format!("{app}/{key}"),
        }
    }
}

impl AppSpec {
    pub fn shared_folders(&self) -> BTreeSet<&ServiceName> {
        self.parts.values().flat_map(PartSpec::shared_folders).collect()
    }

    pub fn shared_networks(&self) -> impl Iterator<Item = &str> {
        self.networks.values().filter_map(|network| network.shared.as_deref())
    }
}

impl HomeSpec {
    /// Returns each bond with the apps that have it. A shared folder counts as a member of its own bond.
    pub fn bonds(&self) -> BTreeMap<Bond<'_>, BTreeSet<&ServiceName>> {
        let mut bonds = BTreeMap::<Bond<'_>, BTreeSet<&ServiceName>>::new();
        for (name, service) in &self.services {
            let Some(app) = service.app.as_deref() else { continue };
            let folders = app.shared_folders().into_iter().chain(app.is_folder.then_some(name));
            for bond in folders.map(Bond::Folder).chain(app.shared_networks().map(Bond::Network)) {
                bonds.entry(bond).or_default().insert(name);
            }
        }
        bonds
    }

    /// The apps that belong on one radiator, because they share something directly or through others.
    pub fn groups(&self) -> Vec<BTreeSet<&ServiceName>> {
        let mut groups: Vec<BTreeSet<&ServiceName>> = Vec::new();
        for mut joined in self.bonds().into_values().filter(|apps| apps.len() > 1) {
            let (apart, touched): (Vec<_>, Vec<_>) =
                groups.into_iter().partition(|group| group.is_disjoint(&joined));
            joined.extend(touched.into_iter().flatten());
            groups = apart;
            groups.push(joined);
        }
        groups
    }

    /// Returns the group of an app, which is empty if the app shares nothing.
    pub fn group_of(&self, app: &ServiceName) -> BTreeSet<&ServiceName> {
        self.groups().into_iter().find(|group| group.contains(app)).unwrap_or_default()
    }
}
