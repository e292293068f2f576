//! The calls that this member serves for the others, besides consensus.

use super::context::Context;
use super::updates::{FetchImages, PreparedQuery};
use super::{auto_update, time_zone};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use thermidor_backups::restores::{ShowPositions, ShowProgress};
use thermidor_backups::{backups, restores};
use thermidor_friends::friends;
use thermidor_heat::energy::ShowLedger;
use thermidor_heat::sensor::trial::ShowSensors;
use thermidor_heat::{heater_watch, history};
use thermidor_radiator::apps::{app_files, container_names};
use thermidor_radiator::health::loose_data::CheckLayers;
use thermidor_radiator::leader::ShowView;
use thermidor_radiator::member_call::Handlers;
use thermidor_radiator::notify::lent_channels;
use thermidor_radiator::notify::lent_channels::LendChannels;
use thermidor_radiator::service_logs::ReadLog;
use thermidor_radiator::usage::{MeasureUsage, SurveyDisks};
use thermidor_radiator::volumes::{failed_volume, repair, scrub, snapshots, trim, write_back};
use thermidor_raft::Handler;

/// Returns a handler for each kind of call. They refuse all calls until `here` is set.
pub(super) fn handlers(here: &Arc<OnceLock<Arc<Context>>>) -> BTreeMap<&'static str, Handler> {
    Handlers::new(here.clone())
        .with(|c, from, request| async move { c.leader.handle_lease_request(from, request).await })
        .with(|c, from, report| async move { c.leader.handle_report(from, report) })
        .with(|c, _, request| async move { c.leader.handle_removal(request).await })
        .with(|c, _, _: LendChannels| async move { infallible(lent_channels::handle(&c.watch.sealed)) })
        .with(|c, _, _: ShowView| async move { c.leader.view() })
        .with(|c, _, request| async move { backups::handle_request(&c.backups.queue, request) })
        .with(|c, _, request| async move { thermidor_friends::places::handle_folder_call(&c.node, request).await })
        .with(|c, from, request| async move { c.tie_breaker.handle_test_call(from, request).await })
        .with(|c, _, request| async move { c.backups.holds.handle_request(request).await })
        .with(|c, _, _: ShowProgress| async move { infallible(restores::all_progress(&c.restores)) })
        .with(|c, _, request: ShowPositions| async move { request.handle_request(c.paths.clone()).await })
        .with(|c, _, request| async move { friends::handle_show_vault(&c.paths, request).await })
        .with(|c, from, request| async move { c.upgrades.handle(from, request).await })
        .with(|c, _, request| async move { c.build_contexts.handle_read(request).await })
        .with(|c, from, request| async move { c.build_contexts.handle_hold(from, request).await })
        .with(|c, _, request: CheckLayers| async move { request.handle(&c.containers).await })
        .with(|c, _, request| async move { app_files::handle_copy_request(&c.containers, request).await })
        .with(|c, _, request| async move { infallible(heater_watch::handle(&c.heat, request)) })
        .with(|_, _, _: time_zone::ShowMachineZone| async move { infallible(time_zone::of_machine()) })
        .with(|c, _, _: ShowSensors| async move { infallible(c.heat.lock().sensors.tests()) })
        .with(|c, _, request| async move { history::handle(&c.paths.data, &c.heat, request).await })
        .with(|c, _, _: ShowLedger| async move { infallible(c.heat.lock().energy.clone()) })
        .with(|c, _, request| async move { c.images.handle_has_image(request).await })
        .with(|c, from, request| async move { infallible(c.images.begin_export(from, request)) })
        .with(|c, from, request| async move { c.images.handle_next_chunk(from, request).await })
        .with(|c, _, request| async move { auto_update::list_packages(&c.containers, request).await })
        .with(|c, _, request: PreparedQuery| async move { infallible(c.updates.why_unprepared(&request).await) })
        .with(|c, _, FetchImages(number)| async move { infallible(c.updates.fetch(number)) })
        .with(|c, _, request| async move { infallible(thermidor_mail::handle_tool_request(&c.mail(), request).await) })
        .with(|c, _, request| async move { thermidor_mail::config_progress(&c.mail(), request).await })
        .with(|c, _, request| async move { trim::handle(&c.paths, request).await })
        .with(|c, _, request| async move { snapshots::handle(&c.paths, request).await })
        .with(|c, _, request| async move { write_back::handle(&c.paths, request).await })
        .with(|c, _, request: ReadLog| async move { request.handle(&c.engine).await })
        .with(|c, _, _: MeasureUsage| async move { infallible(c.usage.measure().await) })
        .with(|c, _, request: SurveyDisks| async move { infallible(request.handle(&c.usage).await) })
        .with(|c, _, request| async move { container_names::handle_request(&c.engine, request).await })
        .with(|c, _, request| async move { c.command_sessions.handle(request).await })
        .with(|c, _, request| async move { scrub::handle(&c.paths, request).await })
        .with(|c, _, request| async move { failed_volume::handle(&c.paths, request).await })
        .with(|c, _, request| async move { repair::handle(&c.paths, request).await })
        .by_name()
}

fn infallible<T>(response: T) -> Result<T, Infallible> {
    Ok(response)
}
