//! Which workers the daemon runs.

use super::context::Context;
use super::probes::{ProbeScheduler, Probes};
use super::{
    allocator, api_server, auto_update, home_watch, page, router_forwards, time_zone, updates, upgrade,
};
use thermidor_backups::{backups, kit_rotation, restores};
use thermidor_friends::friends;
use thermidor_heat::thermostat::{Thermostat, ThermostatStop};
use thermidor_heat::{air_mail, heater_watch, history, home_assistant};
use thermidor_machine::systemd;
use thermidor_radiator::apps::{app_holds, host_folders};
use thermidor_radiator::health::{disk_space, firewall_watch, silent_services, site_errors};
use thermidor_radiator::images::{build_contexts, image_age, image_versions};
use thermidor_radiator::ingress::{routes, web_config};
use thermidor_radiator::notify::{crash_events, lent_channels, network_loss, notifier, returned_machines};
use thermidor_radiator::volumes::{self, deletion, repair, scrub, stalls, write_back};
use thermidor_radiator::{
    containers, guard_client, late_sealing, networks, reconciler, reporter, service_logs, user_commands,
};
use tokio::net::UnixListener;

/// Starts the workers that run even while a new version is on trial, and may still be replaced by the previous one.
pub(super) fn spawn_first(context: &Context, listener: UnixListener) {
    let Context { workers, node, paths, .. } = context;
    workers.spawn(api_server::ApiServer::new(context.clone(), listener));
    workers.spawn(systemd::SystemdNotifier::new(node.clone()));
    workers.spawn(allocator::MemoryTrimmer);
    workers.spawn(time_zone::ZoneFollower::new(node, paths.clone()));
    workers.spawn(upgrade::UpgradeRunner::new(context.upgrades.clone()));
}

/// Starts the workers that radiators and witnesses both have.
pub(super) fn spawn_for_member(context: &Context, has_upgraded: bool) {
    let Context { workers, leader, paths, shared, watch, .. } = context;
    leader.clone().spawn_workers(workers);
    workers.spawn(app_holds::HoldReleaser::new(context.app_holds.clone()));
    workers.spawn(late_sealing::LateSealer::new(watch.sealed.clone(), has_upgraded));

    let (problems_sender, problems) = tokio::sync::watch::channel(Vec::new());
    workers.spawn(notifier::Notifier::new(watch.sealed.clone(), leader.clone(), shared.clone(), problems));
    workers.spawn(home_watch::HomeMonitor::new(watch.clone(), paths, problems_sender));
}

pub(super) fn spawn_for_witness(context: &Context) {
    context.workers.spawn(lent_channels::ChannelBorrower::new(context.watch.sealed.clone()));
}

pub(super) fn spawn_for_radiator(context: &Context, thermostat_stop: &ThermostatStop) {
    context.engine.use_supply(context.images.clone());

    spawn_for_services(context);
    spawn_for_images(context);
    spawn_for_volumes(context);
    spawn_for_health(context);
    spawn_for_friends(context);
    spawn_for_features(context);
    spawn_for_heat(context, thermostat_stop);
}

/// Starts the workers that run services, and lead clients to them.
fn spawn_for_services(context: &Context) {
    let Context { workers, node, paths, shared, containers, .. } = context;
    let guard = &containers.guard;
    workers.spawn(guard_client::GuardMonitor::new(guard.clone(), node.id(), node.state(), node.leadership()));
    containers::spawn_workers(workers, containers.clone());
    workers.spawn(reconciler::Reconciler::new(containers.clone(), context.volumes.clone()));
    workers.spawn(host_folders::HostFolderMonitor::new(containers.clone()));
    workers.spawn(service_logs::LogCleaner::new(containers.clone()));
    workers.spawn(user_commands::OneOffSweeper::new(context.command_sessions.clone()));

    workers.spawn(networks::RuleKeeper::new(containers.clone()));
    workers.spawn(networks::NetworkCleaner::new(containers.clone()));
    routes::spawn_workers(workers, node.clone(), paths.clone(), shared.clone(), guard.clone());
    workers.spawn(web_config::AuthorityKeeper::new(node.clone()));
    workers.spawn(router_forwards::RouterForwarder::new(node.clone(), shared.clone()));
}

fn spawn_for_images(context: &Context) {
    let Context { workers, shared, containers, .. } = context;
    workers.spawn(build_contexts::BuildContextKeeper::new(context.build_contexts.clone(), shared.clone()));
    workers.spawn(image_age::ImageAgeReader::new(containers.clone()));
    workers.spawn(image_versions::ImageVersionRecorder::new(containers.clone()));
    workers.spawn(auto_update::SecurityUpdater::new(containers.clone()));
    updates::spawn_workers(workers, context.updates.clone());
}

fn spawn_for_volumes(context: &Context) {
    let Context { workers, node, paths, shared, .. } = context;
    workers.spawn(volumes::VolumeSupervisor::new(context.volumes.clone()));
    workers.spawn(stalls::StallMonitor::new(context.containers.clone(), context.volumes.clone()));
    workers.spawn(deletion::ImageDeleter::new(node.clone(), paths.clone()));
    workers.spawn(scrub::ScrubRecorder::new(node.clone(), shared.clone()));
    workers.spawn(repair::RepairMonitor::new(node.clone(), paths.clone(), shared.clone()));
    workers.spawn(write_back::PeriodicWriteBack::new(node.clone(), paths.clone()));
}

/// Starts the workers that look for problems with this machine and its services.
fn spawn_for_health(context: &Context) {
    let Context { workers, node, paths, shared, containers, .. } = context;
    workers.spawn(firewall_watch::FirewallMonitor::new(containers.clone()));
    workers.spawn(disk_space::EngineDiskMonitor::new(containers.clone()));
    workers.spawn(disk_space::DiskSpaceMonitor::new(node.clone(), paths.clone(), shared.clone()));
    workers.spawn(returned_machines::ReturnedMachineMonitor::new(
        node.clone(),
        paths.clone(),
        shared.clone(),
    ));

    workers.spawn(ProbeScheduler::new(Probes {
        node: node.clone(),
        paths: paths.clone(),
        engine: context.engine.clone(),
        shared: shared.clone(),
        deliveries: Default::default(),
    }));
    workers.spawn(silent_services::SilenceMonitor::new(node.clone(), shared.clone()));
    workers.spawn(site_errors::SiteMonitor::new(node.clone(), shared.clone()));
    workers.spawn(crash_events::CrashRecorder::new(containers.clone()));
    workers.spawn(network_loss::NetworkLossRecorder::new(node.clone(), shared.clone()));
}

/// Starts the workers that use friends' homes and other places.
fn spawn_for_friends(context: &Context) {
    let Context { workers, node, paths, shared, .. } = context;
    let refused = context.backups.refused.clone();
    workers.spawn(friends::VaultMonitor::new(node.clone(), paths.clone(), shared.clone()));
    workers.spawn(friends::gateway::GatewayMonitor::new(node.clone(), paths.clone(), shared.clone()));
    workers.spawn(friends::generations::GenerationMonitor::new(node.clone(), shared.clone(), refused));
    context.tie_breaker.spawn_workers(workers);

    backups::spawn_workers(workers, context.backups.clone(), shared.clone());
    restores::spawn_workers(workers, context.restores.clone());
    workers.spawn(kit_rotation::KitRotator::new(node.clone(), paths.clone(), context.backups.queue.clone()));
}

fn spawn_for_features(context: &Context) {
    let Context { workers, node, shared, .. } = context;
    thermidor_mail::spawn_workers(workers, context.mail(), context.watch.reports.subscribe());
    workers.spawn(thermidor_domain::SiteKeeper::new(node.clone(), shared.clone()));
    page::spawn_workers(workers, api_server::for_page(context));
    thermidor_work::spawn_workers(workers, context.work());
    workers.spawn(upgrade::push::PackagePusher::new(context.upgrades.clone(), context.leader.clone()));
    workers.spawn(time_zone::ZoneChooser::new(node.clone()));
}

/// Starts the workers for heat, and the reporter, whose reports carry the thermostat's readings.
fn spawn_for_heat(context: &Context, thermostat_stop: &ThermostatStop) {
    let Context { workers, node, leader, paths, engine, shared, heat, watch, .. } = context.clone();
    let home_watch::HomeWatch { reports, sealed, .. } = watch;
    workers.spawn(heater_watch::HeaterMonitor::new(node.clone(), sealed.clone(), heat.clone()));
    workers.spawn(history::HistoryFetcher::new(node.clone(), paths.data.clone(), heat.clone()));
    workers.spawn(air_mail::AirMonitor::new(node.clone(), shared.clone(), reports.subscribe()));
    home_assistant::spawn_workers(
        &workers,
        node.clone(),
        leader.clone(),
        shared.clone(),
        heat.clone(),
        reports.subscribe(),
    );

    let thermostat =
        Thermostat::new(node.clone(), sealed.clone(), engine, &paths, shared.clone(), heat, thermostat_stop);
    let reporter =
        reporter::Reporter::new(node, sealed, leader, paths.run, shared, thermostat.dial(), reports);
    workers.spawn_together(thermostat, reporter);
}
