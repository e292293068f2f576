//! Changes of the volumes that services mount.

use super::{Difference, RESTARTS};
use std::collections::BTreeSet;
use thermidor_model::spec::{HomeSpec, MountSpec, ServiceSpec};
use thermidor_model::state::declared_service_of;
use thermidor_model::{ServiceName, State};

/// Returns a refusal for each subfolder that would take the place of a volume's root. Release 8816656 ignored
/// `subpath`, so a service that has one may have its files in the root.
pub(super) fn hidden_files(old: Option<&HomeSpec>, new: &HomeSpec, state: &State) -> Vec<String> {
    let before =
        || old.into_iter().flat_map(|old| old.services.values()).flat_map(|service| &service.volumes);
    let is_hidden = |mount: &MountSpec| {
        let has_data = state.volumes.get(&mount.volume).is_some_and(|volume| volume.epoch > 0);
        let is_root = |was: &MountSpec| {
            was.subpath.is_none() && (&was.volume, &was.path) == (&mount.volume, &mount.path)
        };
        mount.subpath.is_some() && has_data && before().any(is_root)
    };

    let mut refusals = Vec::new();
    for (name, service) in &new.services {
        for mount in service.volumes.iter().filter(|mount| is_hidden(mount)) {
            let path = &mount.path;
            let volume = &mount.volume;
            refusals.push(format!(
                "`services.{name}.volumes`: the files at {path} are in the root of {volume}: remove `subpath` to go on \
                 with them, or use another volume"
            ));
        }
    }
    refusals
}

fn mount_text(mount: &MountSpec) -> String {
    format!("{}:{}{}", source_folder(mount), mount.path, if mount.read_only { ":ro" } else { "" })
}

/// The source of a mount: `photos`, or `photos/2024` for a folder in the volume.
fn source_folder(mount: &MountSpec) -> String {
    match &mount.subpath {
        Some(below) => format!("{}/{below}", mount.volume),
        None => mount.volume.to_string(),
    }
}

/// Lists the volumes that a service gets or loses, and what happens to their data.
pub(super) fn compare_mounts(
    name: &ServiceName,
    was: &ServiceSpec,
    now: &ServiceSpec,
    new: &HomeSpec,
    state: &State,
    out: &mut Difference,
) {
    let what = format!("services.{name}.volumes");
    // home.yaml does not have the mounts of an unnamed volume, so they are shown only when their folder goes.
    let without = |all: &[MountSpec], mount: &MountSpec| {
        let is_same_folder = |other: &MountSpec| other.is_unnamed && other.subpath == mount.subpath;
        if mount.is_unnamed { !all.iter().any(is_same_folder) } else { !all.contains(mount) }
    };
    for gone in was.volumes.iter().filter(|mount| without(&now.volumes, mount)) {
        let volume = &gone.volume;
        let consequence = match declared_service_of(new, volume) {
            Some(user) if user == name => RESTARTS.into(),
            Some(user) => {
                format!(
                    "{RESTARTS}; {user} gets it with its data{}",
                    backup_consequence(name, was, user, new, state)
                )
            }
            None => format!("{RESTARTS}; its data is kept until `thermidor volume rm {volume}`"),
        };
        out.remove(what.clone(), mount_text(gone), consequence);
    }

    for added in now.volumes.iter().filter(|mount| without(&was.volumes, mount)) {
        let has_data = state.volumes.get(&added.volume).is_some_and(|volume| volume.epoch > 0);
        let differs = |mount: &&MountSpec| (&mount.volume, &mount.subpath) != (&added.volume, &added.subpath);
        let before = was.volumes.iter().filter(differs).find(|mount| mount.path == added.path);
        let consequence = match before {
            Some(before) if before.volume == added.volume => {
                format!("{RESTARTS}; the files that it has there now stay in {}", source_folder(before))
            }
            Some(before) if before.is_unnamed && !has_data => {
                format!("{RESTARTS}; it gets a copy of the files that volume {} has there", before.volume)
            }
            Some(before) if !has_data => {
                format!("{RESTARTS}; it starts empty: the data in volume {} stays there", before.volume)
            }
            _ => RESTARTS.into(),
        };
        out.add(what.clone(), mount_text(added), consequence);
    }
}

/// What happens to the volumes of a removed service that other services get.
pub(super) fn handover_consequence(
    name: &ServiceName,
    was: &ServiceSpec,
    new: &HomeSpec,
    state: &State,
) -> String {
    let volumes: BTreeSet<_> = was.volumes.iter().map(|mount| &mount.volume).collect();
    let mut text = String::new();
    for volume in volumes {
        if let Some(user) = declared_service_of(new, volume) {
            let backups = backup_consequence(name, was, user, new, state);
            text.push_str(&format!("; {user} gets volume {volume} with its data{backups}"));
        }
    }
    text
}

/// What happens to the backups of a volume that goes from the service `name` to `user`.
fn backup_consequence(
    name: &ServiceName,
    was: &ServiceSpec,
    user: &ServiceName,
    new: &HomeSpec,
    state: &State,
) -> String {
    let mut text = String::new();
    if was.backup.is_some() && new.services[user].backup.is_none() {
        text.push_str(&format!("; it is no longer backed up, because {user} has no `backup:`"));
    }

    if state.renamed_with_backups(new).get(name) == Some(user) {
        text.push_str(&format!("; its earlier backups go to {user} too"));
    } else if state.is_backed_up(name) {
        // The newest backup of a service that goes on will lack the volume.
        let goes_on = new.services.get(name).is_some_and(|now| now.backup.is_some());
        let as_of = if goes_on { " --as-of TIME" } else { "" };
        text.push_str(&format!(
            "; its earlier backups stay under {name}: `thermidor restore {name} --to DIR{as_of}`"
        ));
    }
    text
}
