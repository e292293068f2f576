//! The recipe for a vault: Debian's base image, in which this radiator's own program serves the friends. Its
//! configuration is in the folder that the daemon writes; two sockets beside it connect it with the daemon.

use super::{RecipeError, ResolveInputs, compose, config_files, require_volume_at};
use crate::docker::{BindMount, ContainerSpec, ImageSource};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::{PortSpec, ServiceSpec, VAULT_PORT};

/// The default image. Only its C library is used.
pub const IMAGE: &str = "debian:trixie-slim";
/// Mountpoint of the friends' backups.
pub const DATA: &str = "/srv/vault";
/// Mountpoint of the sockets.
pub const RUN: &str = "/run/thermidor";
/// Mountpoint of the program.
pub const PROGRAM: &str = "/usr/bin/thermidor";

/// The subcommand of the program that serves the friends.
pub const SUBCOMMAND: &str = "vault-process";

pub(super) fn ports(declared: &[PortSpec]) -> Vec<PortSpec> {
    if !declared.is_empty() {
        return declared.to_vec();
    }
    vec![PortSpec { published: VAULT_PORT, target: VAULT_PORT, proxy_protocol: false }]
}

pub(super) fn resolve(
    service: &ServiceName,
    spec: &ServiceSpec,
    inputs: &ResolveInputs<'_>,
) -> Result<ContainerSpec, RecipeError> {
    require_volume_at(service, spec, DATA)?;
    let reference = spec.image.clone().unwrap_or_else(|| IMAGE.to_owned());
    let mut plan = compose::plan(service, spec, inputs, ImageSource::pull(reference))?;

    config_files::mount(&mut plan, inputs.config);
    plan.mounts.push(BindMount::plain(inputs.run, RUN, false));
    plan.mounts.push(BindMount::plain(inputs.program, PROGRAM, true));
    plan.entrypoint = Some(vec![PROGRAM.to_owned()]);
    plan.command = Some(vec![SUBCOMMAND.to_owned()]);

    plan.tmpfs =
        BTreeMap::from([("/tmp".to_owned(), "rw,nosuid,nodev,noexec,mode=1777,size=16m".to_owned())]);
    // The vault runs as root, because only root can read the daemon's file. It needs none of root's capabilities.
    plan.capabilities = Vec::new();
    plan.read_only_root = true;
    Ok(plan)
}
