//! The daemon of one member. [`run`] starts consensus and the workers, and ends them in order.

pub mod allocator;
mod api_server;
mod auto_update;
#[cfg(test)]
mod build_context_tests;
mod commands;
mod context;
mod home_watch;
mod last_lead;
mod mail_accounts;
#[cfg(test)]
mod member_call_tests;
mod member_calls;
mod page;
mod probes;
mod readdress;
mod revoke_member;
mod router_forwards;
mod shutdown;
mod time_zone;
mod updates;
mod upgrade;
mod workers;

use anyhow::Context as _;
use context::Context;
pub use context::RunOptions;
use shutdown::Stop;
use std::sync::{Arc, OnceLock};
use thermidor_api::refusal;
use thermidor_heat::thermostat::ThermostatStop;
use thermidor_host::paths::Paths;
use thermidor_machine::{filler_floors, systemd};
use thermidor_model::state::Role;
use thermidor_raft::{Node, StartOptions};
use tracing::{info, warn};

/// Runs until a signal ends it. Services go on without it for as long as their leases can be renewed.
pub async fn run(options: RunOptions) -> anyhow::Result<()> {
    options.paths.create().with_context(|| options.paths.data.display().to_string())?;
    if let Err(e) = filler_floors::throttle_left_over(&options.paths.run) {
        warn!("the previous daemon's filler may keep its quota: {e:#}");
    }

    // The handlers need the context, and the context needs the node. So they get it a moment later.
    let here: Arc<OnceLock<Arc<Context>>> = Arc::default();
    let node = Node::start(StartOptions {
        data: options.paths.data.clone(),
        listen: options.listen,
        advertise: options.advertise,
        handlers: member_calls::handlers(&here),
        snapshot_interval: None,
    })
    .await?;
    let is_on_trial = !node.has_begun();
    info!(node = node.id(), address = %node.address(), "this radiator is up");

    let context = Context::new(options, node.clone())?;
    context.containers.record_pauses();
    here.get_or_init(|| Arc::new(context.clone()));
    time_zone::take_over(&node.state().borrow(), &context.paths);
    let listener = api_server::listen(&context.paths).context("opening the command socket")?;
    refusal::forget(&context.paths);
    workers::spawn_first(&context, listener);

    // This one future lasts for all of the daemon's life, so that no signal falls between two waits.
    let mut stop = std::pin::pin!(async {
        tokio::select! {
            stop = shutdown::stop_signal() => stop.context("waiting for signals"),
            reason = wait_for_forced_end(&node, &context.paths) => Err(anyhow::anyhow!(reason)),
        }
    });
    tokio::select! {
        ended = &mut stop => {
            context.workers.shutdown().await;
            node.shutdown().await;
            return ended.map(drop);
        }
        passed = upgrade::trial::pass(&context.upgrades, &context.engine, is_on_trial) => passed?,
    }

    let thermostat_stop = ThermostatStop::default();
    workers::spawn_for_member(&context, is_on_trial);
    if is_radiator(&node) {
        workers::spawn_for_radiator(&context, &thermostat_stop);
    } else {
        workers::spawn_for_witness(&context);
    }

    let ended = tokio::select! {
        ended = &mut stop => ended,
        worker = context.workers.wait_for_end() => Err(worker.into()),
    };
    shut_down(&context, &ended, &thermostat_stop).await;
    ended.map(drop)
}

fn is_radiator(node: &Node) -> bool {
    node.identity().own.role == Role::Radiator
}

/// Leaves the home in order, as far as the cause of the end allows.
async fn shut_down(context: &Context, ended: &anyhow::Result<Stop>, thermostat_stop: &ThermostatStop) {
    let Context { node, leader, shared, workers, .. } = context;
    systemd::notify("STOPPING=1");

    match ended {
        Ok(Stop::Machine) if is_radiator(node) => {
            shutdown::hand_over(node, leader, shared, thermostat_stop).await;
            shutdown::disarm(node, shared).await;
        }
        Ok(Stop::Daemon) => {
            shutdown::disarm(node, shared).await;
            if let Err(e) = leader.extend_leases().await {
                warn!("can't extend the leases, so services may restart: {e:#}");
            }
        }
        _ => {}
    }

    // The thermostat switches its heaters off only if it is stopped before the workers are aborted.
    thermostat_stop.end_heat().await;
    if ended.is_ok() {
        shutdown::step_down(node).await;
    }
    workers.shutdown().await;
    node.shutdown().await;
}

/// Waits until this member must stop: its consensus failed, it was removed from the home, or the home has moved to a
/// higher generation.
async fn wait_for_forced_end(node: &Node, paths: &Paths) -> String {
    let mut leadership = node.leadership();
    let mut member_status = node.member_status();
    loop {
        if let Some(reason) = leadership.borrow_and_update().failed.clone() {
            return node.rolled_back_disk_warning().map_or_else(
                || format!("consensus failed on this member: {reason}"),
                |warning| warning.to_string(),
            );
        }
        let now = *member_status.borrow_and_update();
        if let Some(reason) = now.refusal() {
            warn!(?now, "this member no longer belongs to its home");
            refusal::record(paths, &reason.to_string());
            return format!(
                "the home refuses this machine: {reason}. `thermidor status` shows how it can join again"
            );
        }
        tokio::select! {
            _ = leadership.changed() => {}
            _ = member_status.changed() => {}
        }
    }
}
