//! The daemon: decides, reconciles, stores. `run` starts its tasks, one module each.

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
mod page;
mod probes;
mod readdress;
mod revoke_member;
mod router_forwards;
mod shutdown;
mod time_zone;
mod updates;
mod upgrade;

use anyhow::Context as _;
use context::Context;
pub use context::RunOptions;
use futures::FutureExt;
use probes::Probes;
use shutdown::Stop;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use thermidor_api::refusal;
use thermidor_backups::{backups, kit_rotation, restores};
use thermidor_friends::friends;
use thermidor_heat::thermostat::{Thermostat, ThermostatStop};
use thermidor_heat::{air_mail, heater_watch, history, home_assistant};
use thermidor_host::paths::Paths;
use thermidor_machine::{filler_floors, systemd};
use thermidor_model::state::Role;
use thermidor_radiator::apps::{app_files, container_names, host_folders};
use thermidor_radiator::health::{disk_space, firewall_watch};
use thermidor_radiator::images::{image_age, image_versions};
use thermidor_radiator::ingress::{routes, web_config};
use thermidor_radiator::member_call::Handlers;
use thermidor_radiator::notify::{lent_channels, notifier};
use thermidor_radiator::{containers, networks, reconciler, reporter, volumes};
use thermidor_raft::{Handler, Node, StartOptions};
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
    })
    .await?;
    let is_on_trial = !node.has_begun();
    info!(node = node.id(), address = %node.address(), "this radiator is up");

    let context = Context::new(options, node.clone())?;
    context.containers.note_pauses();
    here.get_or_init(|| Arc::new(context.clone()));
    time_zone::take_over(&node.state().borrow(), &context.paths);
    let listener = api_server::listen(&context.paths).context("opening the command socket")?;
    refusal::forget(&context.paths);
    let paths = context.paths.clone();
    let leader = context.leader.clone();
    let shared = context.shared.clone();
    let mut tasks = JoinSet::new();
    let workers = context.workers.clone();
    workers.spawn(api_server::ApiServer::new(context.clone(), listener));
    tasks.spawn(systemd::run(node.clone()));
    workers.spawn(allocator::MemoryTrimmer);
    workers.spawn(time_zone::ZoneFollower::new(&node, paths.clone()));
    workers.spawn(upgrade::UpgradeRunner::new(context.upgrades.clone()));

    // One future for all of the daemon's life, so that no signal falls between two.
    let mut stop = std::pin::pin!(async {
        tokio::select! {
            stop = shutdown::stop_signal() => stop.context("waiting for signals"),
            why = must_end(&node, &paths) => Err(anyhow::anyhow!(why)),
        }
    });
    tokio::select! {
        ended = &mut stop => {
            tasks.shutdown().await;
            node.shutdown().await;
            return ended.map(drop);
        }
        passed = upgrade::trial::pass(&context.upgrades, &context.engine, is_on_trial) => passed?,
    }

    tasks.spawn(context.leader.clone().run());
    tasks.spawn(context.app_holds.clone().run());
    tasks.spawn(thermidor_radiator::late_sealing::run(context.watch.sealed.clone(), is_on_trial));
    let (seen_problems, problems_to_describe) = tokio::sync::watch::channel(Vec::new());
    let sealed = context.watch.sealed.clone();
    tasks.spawn(notifier::run(sealed, context.leader.clone(), shared.clone(), problems_to_describe));
    workers.spawn(home_watch::HomeMonitor::new(context.watch.clone(), &context.paths, seen_problems));
    let thermostat_stop = ThermostatStop::default();
    let is_radiator = node.identity().own.role == Role::Radiator;
    if is_radiator {
        start_radiator(&mut tasks, context, &thermostat_stop);
    } else {
        tasks.spawn(lent_channels::run(context.watch.sealed.clone()));
    }
    let ended = tokio::select! {
        ended = &mut stop => ended,
        Some(task) = tasks.join_next() => Err(match task {
            Ok(()) => anyhow::anyhow!("a task of the daemon ended unexpectedly"),
            Err(panic) => anyhow::anyhow!("a task of the daemon ended unexpectedly: {panic}"),
        }),
    };
    systemd::notify("STOPPING=1");
    match ended {
        Ok(Stop::Machine) if is_radiator => {
            shutdown::hand_over(&node, &leader, &shared, &thermostat_stop).await;
            shutdown::disarm(&node, &shared).await;
        }
        Ok(Stop::Daemon) => {
            shutdown::disarm(&node, &shared).await;
            if let Err(e) = leader.extend_leases().await {
                warn!("can't extend the leases, so services may restart: {e:#}");
            }
        }
        _ => {}
    }
    thermostat_stop.end_heat().await;
    if ended.is_ok() {
        shutdown::step_down(&node).await;
    }
    tasks.shutdown().await;
    node.shutdown().await;
    ended.map(drop)
}

/// Starts the tasks that a witness does not have.
fn start_radiator(tasks: &mut JoinSet<()>, context: Context, thermostat_stop: &ThermostatStop) {
    tasks.spawn(thermidor_mail::run(context.mail(), context.watch.reports.subscribe()));
    tasks.spawn(thermidor_domain::run(context.node.clone(), context.shared.clone()));
    let workers = context.workers.clone();
    page::spawn_workers(&workers, api_server::for_page(&context));
    tasks.spawn(thermidor_work::run(context.work()));
    tasks.spawn(context.tie_breaker.clone().run());
    tasks.spawn(context.command_sessions.clone().run());
    workers.spawn(upgrade::push::PackagePusher::new(context.upgrades.clone(), context.leader.clone()));
    let Context {
        node,
        leader,
        paths,
        engine,
        shared,
        heat,
        watch: home_watch::HomeWatch { reports, sealed, .. },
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
    tasks.spawn(firewall_watch::run(containers.clone()));
    tasks.spawn(disk_space::watch_engine_disk(containers.clone()));
    workers.spawn(auto_update::SecurityUpdater::new(containers.clone()));
    tasks.spawn(host_folders::run(containers.clone()));
    tasks.spawn(thermidor_radiator::service_logs::expire(containers.clone()));
    tasks.spawn(thermidor_radiator::notify::crash_events::run(containers.clone()));
    tasks.spawn(image_age::run(containers.clone()));
    tasks.spawn(image_versions::run(containers.clone()));
    tasks.spawn(routes::run(node.clone(), paths.clone(), shared.clone(), guard));
    tasks.spawn(volumes::stalls::run(containers.clone(), volumes.clone()));
    tasks.spawn(reconciler::run(containers, volumes));
    tasks.spawn(disk_space::run(node.clone(), paths.clone(), shared.clone()));
    let thermostat =
        Thermostat::new(node.clone(), engine.clone(), &paths, shared.clone(), heat.clone(), thermostat_stop);
    let probes = Probes {
        node: node.clone(),
        paths: paths.clone(),
        engine,
        shared: shared.clone(),
        deliveries: Default::default(),
    };
    workers.spawn(probes::ProbeScheduler::new(probes));
    tasks.spawn(thermidor_radiator::health::silent_services::run(node.clone(), shared.clone()));
    tasks.spawn(thermidor_radiator::notify::restart_events::run(node.clone(), shared.clone()));
    tasks.spawn(thermidor_radiator::health::site_errors::run(node.clone(), shared.clone()));
    workers.spawn(router_forwards::RouterForwarder::new(node.clone(), shared.clone()));
    tasks.spawn(web_config::keep_authority(node.clone()));
    tasks.spawn(volumes::deletion::run(node.clone(), paths.clone()));
    tasks.spawn(volumes::scrub::run(node.clone(), shared.clone()));
    tasks.spawn(volumes::repair::run(node.clone(), paths.clone(), shared.clone()));
    tasks.spawn(thermidor_radiator::notify::left_out::run(node.clone(), paths.clone(), shared.clone()));
    tasks.spawn(volumes::write_back::run(node.clone(), paths.clone()));
    tasks.spawn(restores::run(restores));
    updates::spawn_workers(&workers, updates);
    tasks.spawn(friends::run(node.clone(), paths.clone(), shared.clone()));
    tasks.spawn(friends::gateway::run(node.clone(), paths.clone(), shared.clone()));
    tasks.spawn(friends::generations::run(node.clone(), shared.clone(), backups.refused.clone()));
    tasks.spawn(kit_rotation::run(node.clone(), paths.clone(), backups.queue.clone()));
    tasks.spawn(backups::run(backups, shared.clone()));
    workers.spawn(time_zone::ZoneChooser::new(node.clone()));
    tasks.spawn(heater_watch::run(node.clone(), sealed.clone(), heat.clone()));
    tasks.spawn(history::run(node.clone(), paths.data.clone(), heat.clone()));
    let last_report = reports.subscribe();
    tasks.spawn(air_mail::run(node.clone(), shared.clone(), last_report.clone()));
    tasks.spawn(home_assistant::run(node.clone(), leader.clone(), shared.clone(), heat, last_report));
    // The two loops share a task, so a tick wakes one thread.
    let reporter = reporter::run(node, sealed.clone(), leader, paths.run, shared, thermostat.dial(), reports);
    tasks.spawn(futures::future::join(thermostat.run(sealed), reporter).map(drop));
}

/// The requests that this member answers for others, besides consensus.
fn handlers(here: &Arc<OnceLock<Arc<Context>>>) -> BTreeMap<&'static str, Handler> {
    use thermidor_backups::restores::{ShowPositions, ShowProgress};
    use thermidor_heat::energy::ShowLedger;
    use thermidor_heat::sensor::trial::ShowSensors;
    use thermidor_radiator::health::loose_data::CheckLayers;
    use thermidor_radiator::leader::ShowView;
    use thermidor_radiator::notify::lent_channels::LendChannels;
    use thermidor_radiator::service_logs::ReadLog;
    use thermidor_radiator::usage::{MeasureUsage, SurveyDisks};
    use thermidor_radiator::volumes::{failed_volume, repair, scrub, snapshots, trim, write_back};
    use updates::{FetchImages, PreparedQuestion};
    Handlers::new(here.clone())
        .with(|c, from, ask| async move { c.leader.answer_lease(from, ask).await })
        .with(|c, from, report| async move { c.leader.answer_report(from, report) })
        .with(|c, _, ask| async move { c.leader.answer_removal(ask).await })
        .with(|c, _, _: LendChannels| async move { unfailing(lent_channels::answer(&c.watch.sealed)) })
        .with(|c, _, _: ShowView| async move { c.leader.view() })
        .with(|c, _, ask| async move { backups::answer(&c.backups.queue, ask) })
        .with(|c, _, ask| async move { thermidor_friends::places::answer(&c.node, ask).await })
        .with(|c, from, ask| async move { c.tie_breaker.answer(from, ask).await })
        .with(|c, _, ask| async move { c.backups.holds.answer(ask).await })
        .with(|c, _, _: ShowProgress| async move { unfailing(restores::answer(&c.restores)) })
        .with(|c, _, ask: ShowPositions| async move { ask.answer(c.paths.clone()).await })
        .with(|c, _, ask| async move { friends::answer(&c.paths, ask).await })
        .with(|c, from, ask| async move { c.upgrades.answer(from, ask).await })
        .with(|c, _, ask| async move { c.build_contexts.answer_read(ask).await })
        .with(|c, from, ask| async move { c.build_contexts.answer_hold(from, ask).await })
        .with(|c, _, ask: CheckLayers| async move { ask.answer(&c.containers).await })
        .with(|c, _, ask| async move { app_files::answer(&c.containers, ask).await })
        .with(|c, _, ask| async move { unfailing(heater_watch::answer(&c.heat, ask)) })
        .with(|_, _, _: time_zone::ShowMachineZone| async move { unfailing(time_zone::of_machine()) })
        .with(|c, _, _: ShowSensors| async move { unfailing(c.heat.lock().sensors.tests()) })
        .with(|c, _, ask| async move { history::answer(&c.paths.data, &c.heat, ask).await })
        .with(|c, _, _: ShowLedger| async move { unfailing(c.heat.lock().energy.clone()) })
        .with(|c, _, ask| async move { c.images.answer_has(ask).await })
        .with(|c, from, ask| async move { unfailing(c.images.begin_export(from, ask)) })
        .with(|c, from, ask| async move { c.images.piece(from, ask).await })
        .with(|c, _, ask| async move { auto_update::answer(&c.containers, ask).await })
        .with(|c, _, ask: PreparedQuestion| async move { unfailing(c.updates.why_unprepared(&ask).await) })
        .with(|c, _, FetchImages(number)| async move { unfailing(c.updates.fetch(number)) })
        .with(|c, _, ask| async move { unfailing(thermidor_mail::answer_member(&c.mail(), ask).await) })
        .with(|c, _, ask| async move { thermidor_mail::config_progress(&c.mail(), ask).await })
        .with(|c, _, ask| async move { trim::answer(&c.paths, ask).await })
        .with(|c, _, ask| async move { snapshots::answer(&c.paths, ask).await })
        .with(|c, _, ask| async move { write_back::answer(&c.paths, ask).await })
        .with(|c, _, ask: ReadLog| async move { ask.answer(&c.engine).await })
        .with(|c, _, _: MeasureUsage| async move { unfailing(c.usage.measure().await) })
        .with(|c, _, ask: SurveyDisks| async move { unfailing(ask.answer(&c.usage).await) })
        .with(|c, _, ask| async move { container_names::answer(&c.engine, ask).await })
        .with(|c, _, ask| async move { c.command_sessions.answer(ask).await })
        .with(|c, _, ask| async move { scrub::answer(&c.paths, ask).await })
        .with(|c, _, ask| async move { failed_volume::answer(&c.paths, ask).await })
        .with(|c, _, ask| async move { repair::answer(&c.paths, ask).await })
        .by_name()
}

fn unfailing<T>(answer: T) -> Result<T, Infallible> {
    Ok(answer)
}

/// Waits until this member must stop: its consensus failed, it was removed from the home, or the home has moved to a
/// higher generation.
async fn must_end(node: &Node, paths: &Paths) -> String {
    let mut leadership = node.leadership();
    let mut member_status = node.member_status();
    loop {
        if let Some(why) = leadership.borrow_and_update().failed.clone() {
            return node.rolled_back_disk_warning().map_or_else(
                || format!("consensus failed on this member: {why}"),
                |warning| warning.to_string(),
            );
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
