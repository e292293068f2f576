//! The daemon: decides, reconciles, stores. `run` starts its tasks, one module each.

mod api_server;
mod auto_update;
#[cfg(test)]
mod build_context_tests;
mod commands;
mod context;
mod probes;
mod readdress;
mod revoke_member;
mod step_down;
mod updates;
mod upgrade;

use anyhow::Context as _;
use bytes::Bytes;
use context::Context;
pub use context::RunOptions;
use futures::FutureExt;
use probes::Probes;
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, OnceLock};
use thermidor_api::refusal;
use thermidor_friends::{backups, friends, recovery_kit, restores};
use thermidor_heat::thermostat::{Thermostat, ThermostatStop};
use thermidor_heat::{air_mail, energy_report, heater_watch, home_assistant};
use thermidor_host::paths::Paths;
use thermidor_machine::{filler_floors, systemd};
use thermidor_model::NodeId;
use thermidor_model::state::Role;
use thermidor_radiator::{
    app_files, build_contexts, containers, disk_space, host_folders, image_age, image_handover,
    image_versions, networks, notifier, reconciler, reporter, routes, volumes, web_config,
};
use thermidor_raft::{Handler, Node, StartOptions};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{info, warn};

/// Runs until a signal ends it. Services go on without it for as long as their leases can be renewed.
pub async fn run(options: RunOptions) -> anyhow::Result<()> {
    options.paths.create().with_context(|| options.paths.data.display().to_string())?;
    if let Err(e) = filler_floors::throttle_left_over(&options.paths.run) {
        warn!("the previous daemon's filler may keep its quota: {e:#}");
    }
    let here: Arc<OnceLock<Arc<Context>>> = Arc::default();
    let node = Node::start(StartOptions {
        data: options.paths.data.clone(),
        listen: options.listen,
        advertise: options.advertise,
        handlers: handlers(&here),
        snapshot_every: None,
        feature_level: None,
    })
    .await?;
    info!(node = node.id(), address = %node.address(), "this radiator is up");

    let context = Context::new(options, node.clone())?;
    here.get_or_init(|| Arc::new(context.clone()));
    let listener = api_server::listen(&context.paths).context("opening the command socket")?;
    refusal::forget(&context.paths);
    let paths = context.paths.clone();
    let mut tasks = JoinSet::new();
    tasks.spawn(context.leader.clone().run());
    tasks.spawn(api_server::run(context.clone(), listener));
    tasks.spawn(notifier::run(node.clone(), context.leader.clone()));
    tasks.spawn(systemd::run(node.clone()));
    tasks.spawn(context.upgrades().run());
    let thermostat_stop = ThermostatStop::default();
    if node.identity().own.role == Role::Radiator {
        start_radiator(&mut tasks, context, &thermostat_stop);
    }
    let ended = tokio::select! {
        _ = stop_signal() => Ok(()),
        why = must_end(&node, &paths) => Err(anyhow::anyhow!(why)),
        Some(task) = tasks.join_next() => Err(anyhow::anyhow!("a task of the daemon ended unexpectedly: {task:?}")),
    };
    systemd::notify("STOPPING=1");
    thermostat_stop.end_heat().await;
    if ended.is_ok() {
        step_down::step_down(&node).await;
    }
    tasks.shutdown().await;
    node.shutdown().await;
    ended
}

/// Starts the tasks that a witness does not have.
fn start_radiator(tasks: &mut JoinSet<()>, context: Context, thermostat_stop: &ThermostatStop) {
    tasks.spawn(thermidor_mail::run(context.mail()));
    let Context {
        node,
        leader,
        paths,
        engine,
        shared,
        containers,
        volumes,
        backups,
        restores,
        build_contexts,
        images,
        updates,
        ..
    } = context;
    engine.use_supply(images);
    let guard = containers.guard.clone();
    tasks.spawn(guard.clone().run(node.id(), node.state(), node.leadership()));
    tasks.spawn(volumes.clone().run());
    tasks.spawn(build_contexts.run(shared.clone()));
    tasks.spawn(containers::run(containers.clone()));
    tasks.spawn(networks::keep_rules(containers.clone()));
    tasks.spawn(networks::remove_unused(containers.clone()));
    tasks.spawn(auto_update::run(containers.clone()));
    tasks.spawn(host_folders::run(containers.clone()));
    tasks.spawn(image_age::run(containers.clone()));
    tasks.spawn(image_versions::run(containers.clone()));
    tasks.spawn(routes::run(node.clone(), paths.clone(), shared.clone(), guard));
    tasks.spawn(reconciler::run(containers, volumes));
    tasks.spawn(disk_space::run(node.clone(), paths.clone(), shared.clone()));
    let thermostat = Thermostat::new(node.clone(), engine.clone(), &paths, shared.clone(), thermostat_stop);
    let probes = Probes { node: node.clone(), paths: paths.clone(), engine, shared: shared.clone() };
    tasks.spawn(probes::run(probes));
    tasks.spawn(web_config::keep_authority(node.clone()));
    tasks.spawn(volumes::deletion::run(node.clone(), paths.clone()));
    tasks.spawn(volumes::scrub::run(node.clone(), shared.clone()));
    tasks.spawn(volumes::write_back::run(node.clone(), paths.clone()));
    tasks.spawn(restores::run(restores));
    tasks.spawn(updates::run(updates));
    tasks.spawn(friends::run(node.clone(), paths.clone(), shared.clone()));
    tasks.spawn(friends::generations::run(node.clone(), backups.refused.clone()));
    tasks.spawn(recovery_kit::rotation::run(node.clone(), paths.clone(), backups.queue.clone()));
    tasks.spawn(backups::lateness::run(node.clone()));
    tasks.spawn(backups::run(backups));
    tasks.spawn(heater_watch::run(node.clone(), shared.clone()));
    let (reports, last_report) = watch::channel(None);
    tasks.spawn(air_mail::run(node.clone(), last_report.clone()));
    tasks.spawn(home_assistant::run(node.clone(), leader.clone(), shared.clone(), last_report));
    // The two loops share a task, so a tick wakes one thread.
    let reporter = reporter::run(node, leader, paths.run, shared, thermostat.dial(), reports);
    tasks.spawn(futures::future::join(thermostat.run(), reporter).map(drop));
}

/// The requests that this member answers for others, besides consensus.
fn handlers(here: &Arc<OnceLock<Arc<Context>>>) -> BTreeMap<&'static str, Handler> {
    use thermidor_radiator::service_logs;
    use thermidor_radiator::volumes::{failed_volume, scrub, snapshots, trim, write_back};
    BTreeMap::from([
        ("lease", handler(here, |c, from, body| async move { c.leader.answer_lease(from, body).await })),
        ("report", handler(here, |c, from, body| async move { c.leader.answer_report(from, body) })),
        ("leave", handler(here, |c, _, body| async move { c.leader.answer_removal(body).await })),
        ("view", handler(here, |c, _, _| async move { c.leader.answer_view() })),
        ("backup", handler(here, |c, _, body| async move { backups::answer(&c.backups.queue, body) })),
        ("backup-hold", handler(here, |c, _, body| async move { c.backups.holds.answer(body).await })),
        ("restore", handler(here, |c, _, body| async move { restores::answer(&c.restores, &body) })),
        ("vault", handler(here, |c, _, body| async move { friends::answer(&c.paths, body).await })),
        (upgrade::KIND, handler(here, |c, from, body| async move { c.upgrades().answer(from, body).await })),
        (
            build_contexts::KIND,
            handler(here, |c, from, body| async move { c.build_contexts.answer(from, body).await }),
        ),
        (
            app_files::KIND,
            handler(
                here,
                |c, _, body| async move { app_files::answer(&c.node, &c.paths, &c.shared, body).await },
            ),
        ),
        (heater_watch::KIND, handler(here, |c, _, _| async move { heater_watch::answer(&c.shared) })),
        (energy_report::KIND, handler(here, |c, _, _| async move { energy_report::answer(&c.shared) })),
        (
            image_handover::KIND,
            handler(here, |c, from, body| async move { c.images.answer(from, body).await }),
        ),
        (
            auto_update::KIND,
            handler(here, |c, _, body| async move { auto_update::answer(&c.containers, &body).await }),
        ),
        (updates::KIND, handler(here, |c, _, body| async move { c.updates.answer_member(&body).await })),
        (
            thermidor_mail::KIND,
            handler(here, |c, _, body| async move { thermidor_mail::answer_member(&c.mail(), body).await }),
        ),
        ("trim", handler(here, |c, _, body| async move { trim::answer(&c.paths, body).await })),
        ("snapshot", handler(here, |c, _, body| async move { snapshots::answer(&c.paths, body).await })),
        ("write-back", handler(here, |c, _, body| async move { write_back::answer(&c.paths, body).await })),
        ("logs", handler(here, |c, _, body| async move { service_logs::answer(&c.engine, body).await })),
        ("check", handler(here, |c, _, body| async move { scrub::answer(&c.paths, body).await })),
        (
            "check-image",
            handler(here, |c, _, body| async move { failed_volume::answer(&c.paths, body).await }),
        ),
    ])
}

/// A handler that refuses requests until the daemon's parts are put together.
fn handler<F>(
    here: &Arc<OnceLock<Arc<Context>>>,
    answer: impl Fn(Arc<Context>, NodeId, Bytes) -> F + Send + Sync + 'static,
) -> Handler
where
    F: Future<Output = Result<Bytes, String>> + Send + 'static,
{
    let here = here.clone();
    Arc::new(move |from, body| match here.get() {
        Some(context) => answer(context.clone(), from, body).boxed(),
        None => ready(Err("this member has just started: try again in a moment".to_string())).boxed(),
    })
}

async fn stop_signal() {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminate) = signal(SignalKind::terminate()) else { return std::future::pending().await };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    info!("the daemon was asked to stop; services go on for as long as the guard can renew their leases");
}

/// Waits until this member must stop: its consensus failed, it was removed from the home, or the home has moved to a
/// higher generation.
async fn must_end(node: &Node, paths: &Paths) -> String {
    let mut leadership = node.leadership();
    let mut member_status = node.member_status();
    loop {
        if let Some(why) = leadership.borrow_and_update().failed.clone() {
            return node
                .rolled_back_disk_warning()
                .unwrap_or_else(|| format!("consensus failed on this member: {why}"));
        }
        let now = *member_status.borrow_and_update();
        if let Some(why) = now.refusal() {
            warn!(?now, "this member no longer belongs to its home");
            refusal::note(paths, &why.to_string());
            return format!(
                "the home refuses this machine: {why}. `thermidor status` shows how it can join again"
            );
        }
        tokio::select! {
            _ = leadership.changed() => {}
            _ = member_status.changed() => {}
        }
    }
}
