//! `thermidor import`: moves the data of a Compose project from Docker into its app. The project is stopped only for the
//! last difference, and its data is only read.

use super::compose_project::ProjectEngine;
use super::data_copy::{COPY_TIMEOUT, CopyConnection, print_notice, warn_of_kept, warn_of_skipped};
use super::update::send_order;
use crate::arguments::{refused, until_signal};
use crate::change::apply::Consent;
use crate::console::output::print_line;
use crate::console::question::ensure_confirmed;
use anyhow::ensure;
use clap::Args;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use thermidor_api::format::bytes;
use thermidor_api::ports::NeededPorts;
use thermidor_api::updates::Prepared;
use thermidor_api::{CommandError, client, request};
use thermidor_app_data::copy::DataCopy;
use thermidor_app_data::media::media_advice;
use thermidor_app_data::origins::AppOrigins;
use thermidor_app_data::project_images::{FirstVersions, first_versions};
use thermidor_app_data::sender::{CopyInterrupted, Destination};
use thermidor_app_data::takeover::{OldContainers, lost_connections, stop_order, take_over};
use thermidor_host::paths::Paths;
use thermidor_model::app_data::needs_import;
use thermidor_model::spec::{AppSpec, nearest};
use thermidor_model::update::UpdateOrder;
use thermidor_model::{ServiceName, State};
use thermidor_services::docker::compose_project::{ComposeProject, ProjectContainer};

/// If the first pass takes this long, a second one is made while the project still runs.
const LONG_PASS: Duration = Duration::from_secs(60);

/// How long the project stays stopped while the app's radiator can't be reached.
const STOPPED_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Name of the app; `thermidor apply` declares it first.
    app: ServiceName,
    /// Copy nothing, and start the app without the data that it waits for.
    #[arg(long)]
    start_empty: bool,
    /// Show what would be copied, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Let --yes accept other images, and jobs that run again.
    #[arg(long, requires = "yes")]
    force: bool,
}

pub fn main(paths: &Paths, args: &ImportArgs) -> Result<(), CommandError> {
    let name = &args.app;
    let state: State = client::call(paths, request::State)?;
    let app = waiting_app(&state, name, args.start_empty)?;
    if args.start_empty {
        return start_empty(paths, args, &state);
    }

    let engine = ProjectEngine::new(paths).map_err(refused)?;
    // `apply` has made the folder and the origins absolute.
    let project = engine.project(app, Some(Path::new(&app.folder))).map_err(refused)?;
    let origins =
        AppOrigins { settled: state.settled_contents(name), project: &project, base: Path::new("/") };
    let start_empty_hint = format!("`thermidor import {name} --start-empty` starts it without its data");
    let mut copy = origins.for_import(app).map_err(|e| refused(e).with_hint(start_empty_hint.clone()))?;
    if project.containers.is_empty() && copy.sources.is_empty() {
        let text = format!("Docker on this machine has nothing of the Compose project {}", app.project);
        return Err(
            CommandError::new(text).with_hint(format!("run this where the project is; {start_empty_hint}"))
        );
    }

    let first = first_versions(&state, name, app, &engine.ran_images(app, &project).map_err(refused)?);
    print_plan(&copy, &project.containers);
    first.shown.iter().for_each(|line| print_line(line));
    record_completed_jobs(app, &project.containers, &mut copy);

    warn_of_skipped(name, &copy);
    let volume = state.volumes.get(name.as_str()).filter(|volume| !volume.driver.is_folder());
    let advice = media_advice(app, Path::new("/"), &copy, volume.map(|it| it.size_bytes)).map_err(refused)?;
    if let Some(reason) = volume.and_then(|volume| copy.size_refusal(name, volume.size_bytes, &advice)) {
        return Err(CommandError::new(reason)
            .with_hint("then run `thermidor apply home.yaml`, and this command again"));
    }
    let undeclared = origins.undeclared_mounts(app);
    check_undeclared_mounts(args, &undeclared)?;
    for warning in &first.unlike {
        print_notice(&format!("warning: {name} may open its data with another version: {warning}\n"));
    }

    let old = DockerContainers {
        engine: &engine,
        name,
        app: &state.spec().map_or_else(|| app.clone(), |home| home.on_shared_networks(app)),
    };
    for network in old.networks_in_the_way(&project).map_err(refused)? {
        print_line(&format!(
            "- network {network}  (is removed once {name} has its data, to free its subnet)"
        ));
    }
    for warning in lost_connections(app, &project) {
        print_notice(&format!("warning: {warning}\n"));
    }
    let declared = state.declared_service(name);
    crate::every_day::checks::firewall::warn_of_closed(paths, &NeededPorts::of_services(declared));

    let mut risks = Vec::new();
    if !first.unlike.is_empty() {
        risks.push("with these images");
    }
    if app.once.iter().any(|job| !copy.completed_jobs.contains(job)) {
        risks.push("with these jobs running on the data");
    }
    if !undeclared.is_empty() {
        risks.push("without these mounts");
    }
    if !should_proceed(args, &question(args, &risks)?)? {
        return Ok(());
    }

    if !first.versions.is_empty() {
        send_order(paths, name, UpdateOrder::Adopt { versions: first.versions.clone() })?;
    }
    let mut to = CopyConnection::waiting(paths, name, copy.bytes(), COPY_TIMEOUT);
    let imported = import(&mut copy, &mut to, &old, &project.containers, |to| {
        wait_until_prepared(paths, name, &first, to)
    });
    to.end_stage();
    warn_of_kept(name, &copy);
    imported.map_err(|e| {
        refused(e).with_hint(format!("`thermidor import {name}` goes on where this has ended"))
    })?;
    crate::apps::data_copy::record_copied(paths, name, app, &copy);
    print_notice(&format!(
        "{name} has its data, and starts: `thermidor status` shows it. The old containers and their data are still \
         there; don't start them again.\n"
    ));
    Ok(())
}

/// Marks the jobs that have completed under Compose, so that they don't run again, and warns of the others.
fn record_completed_jobs(app: &AppSpec, containers: &[ProjectContainer], copy: &mut DataCopy) {
    for job in &app.once {
        if containers.iter().any(|it| it.part.as_ref() == Some(job) && it.has_succeeded) {
            print_line(&format!("= {job}: has completed under Compose, and does not run again"));
            copy.completed_jobs.insert(job.clone());
        } else {
            print_notice(&format!(
                "warning: the job {job} has no completed container here, so it will run on the imported data\n"
            ));
        }
    }
}

/// Warns of mounts that the app would lack. With `--yes` they are an error, except in a dry run.
fn check_undeclared_mounts(args: &ImportArgs, undeclared: &[String]) -> Result<(), CommandError> {
    if undeclared.is_empty() {
        return Ok(());
    }

    let name = &args.app;
    let text = format!(
        "the project mounts what the Compose files of {name} don't have, and the app would start without it: {}",
        undeclared.join(", ")
    );
    let how =
        "list the file with these mounts under the app's `compose:`, and run `thermidor apply home.yaml`";
    if args.yes && !args.dry_run {
        return Err(
            CommandError::new(text).with_hint(format!("{how}; to import it without them, leave out `--yes`"))
        );
    }
    print_notice(&format!("warning: {text}. To bring it along, {how}\n"));
    Ok(())
}

/// Runs the import with which `thermidor add` ends.
pub fn after_add(paths: &Paths, app: &ServiceName, consent: &Consent) -> Result<(), CommandError> {
    let args = ImportArgs {
        app: app.clone(),
        start_empty: false,
        dry_run: consent.dry_run,
        yes: consent.yes,
        force: false,
    };
    main(paths, &args).map_err(|error| {
        error.context(format!("{app} is in home.yaml, and waits for `thermidor import {app}`"))
    })
}

fn waiting_app<'a>(
    state: &'a State,
    name: &ServiceName,
    starts_empty: bool,
) -> Result<&'a AppSpec, CommandError> {
    let Some(app) = state.declared_app(name) else {
        let apps = state.services.keys().filter(|name| state.declared_app(name).is_some());
        let meant = nearest(name.as_str(), apps.map(ServiceName::as_str));
        return Err(CommandError::new(format!("the home has no app {name}")).with_hint(match meant {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => {
                "`thermidor add ./PROJECT` declares and imports it, on the machine where Docker has it".into()
            }
        }));
    };

    let awaited = state.awaited_contents(name);
    if awaited.is_empty() {
        return Err(CommandError::new(format!("{name} has its data already, and nothing is copied over that")).with_hint(
            format!(
                "to import the project again, give the app another name under `apps:`, and apply that on the machine \
                 where Docker has the project. The volume {name} is kept, with all that the app has written"
            ),
        ));
    }
    if state.is_restoring(name) {
        return Err(CommandError::new(format!("{name} is being restored"))
            .with_hint(format!("wait for that, or run `thermidor restore {name} --cancel` first")));
    }
    if state.open_update(name).is_some() && !state.awaits_snapshot(name) {
        return Err(CommandError::new(format!("{name} is being updated"))
            .with_hint(format!("wait for that, or run `thermidor update {name} --cancel` first")));
    }
    if !starts_empty && !needs_import(&awaited) {
        return Err(CommandError::new(format!("{name} waits only for folders, and not for Docker"))
            .with_hint("run `thermidor apply home.yaml`, which copies them"));
    }
    Ok(app)
}

fn print_plan(copy: &DataCopy, containers: &[ProjectContainer]) {
    for (source, survey) in copy.sources.iter().zip(&copy.surveys) {
        print_line(&format!("+ {}: from {}, {}", source.at, source.origin.display(), bytes(survey.bytes)));
    }
    for container in containers.iter().filter(|container| container.is_running) {
        print_line(&format!(
            "- container {}  (is stopped near the end of the copy, and stays stopped)",
            container.name
        ));
    }
}

/// Returns the question that a person must confirm. `--yes` alone answers it only if there are no risks.
fn question(args: &ImportArgs, risks: &[&str]) -> Result<String, CommandError> {
    if risks.is_empty() {
        return Ok("Import?".to_owned());
    }
    let risks = risks.join(", and ");
    if args.yes && !args.force && !args.dry_run {
        return Err(CommandError::new(format!("`--yes` does not import {risks}")).with_hint(format!(
            "if the warnings above do not matter, run `thermidor import {} --yes --force`",
            args.app
        )));
    }
    Ok(format!("Import {risks}?"))
}

/// Asks for confirmation unless `--yes` was given. Returns `false` for a dry run.
fn should_proceed(args: &ImportArgs, question: &str) -> Result<bool, CommandError> {
    if !args.dry_run && !args.yes {
        ensure_confirmed(question, Some("`--yes` does not ask"))?;
    }
    Ok(!args.dry_run)
}

fn start_empty(paths: &Paths, args: &ImportArgs, state: &State) -> Result<(), CommandError> {
    let name = &args.app;
    let awaited = state.awaited_contents(&args.app);
    for (at, content) in &awaited {
        print_line(&format!("- {}  (stays where it is, and can't be copied later)", content.source_text(at)));
    }
    if !should_proceed(args, &format!("Start {name} without that?"))? {
        return Ok(());
    }
    let mut copy =
        DataCopy::of(Vec::new(), awaited.into_keys().map(str::to_owned).collect()).map_err(refused)?;
    let mut to = CopyConnection::waiting(paths, name, copy.bytes(), COPY_TIMEOUT);
    copy.at_rest(&mut to)?;
    print_notice(&format!("{name} starts without that data: `thermidor status` shows it.\n"));
    Ok(())
}

/// Waits until the app's radiator has the project's images, so that the app can start when the project has stopped.
fn wait_until_prepared(
    paths: &Paths,
    name: &ServiceName,
    first: &FirstVersions,
    to: &mut CopyConnection<'_>,
) -> anyhow::Result<()> {
    if first.versions.is_empty() {
        return Ok(());
    }
    let request = request::Update(Prepared { service: name.clone(), versions: first.versions.clone() });
    while let Some(reason) = client::call(paths, request.clone()).unwrap_or_else(|e| Some(e.text)) {
        to.wait(&CopyInterrupted(reason))?;
    }
    Ok(())
}

fn import(
    copy: &mut DataCopy,
    to: &mut CopyConnection<'_>,
    old: &DockerContainers<'_>,
    containers: &[ProjectContainer],
    wait_until_prepared: impl FnOnce(&mut CopyConnection<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    print_notice(&format!(
        "Copying {}. The project is not touched until that is done.\n",
        bytes(copy.bytes())
    ));
    to.require_room_for(copy);
    let began = Instant::now();
    copy.in_use(to)?;
    wait_until_prepared(to)?;
    to.show_as_checked();
    if began.elapsed() >= LONG_PASS && containers.iter().any(|container| container.is_running) {
        copy.in_use(to)?;
    }
    to.end_stage();

    // The copy may have taken hours, so the project is inspected again.
    let project = old.project()?;
    let networks = old.networks_in_the_way(&project)?;
    let now = project.containers;
    ensure!(
        now.iter()
            .map(|it| (&it.mounts, &it.image_id))
            .eq(containers.iter().map(|it| (&it.mounts, &it.image_id))),
        "the project's containers were replaced by others with other volumes or images"
    );

    to.timeout = STOPPED_TIMEOUT;
    old.cancel_at_signals(&to.is_cancelled)?;
    print_notice("Stopping the project. Everything is checked, and only the difference is copied.\n");
    take_over(copy, to, old, &stop_order(old.app, now))?;

    // The networks are removed only now, because the old containers can't start without them.
    for network in networks {
        if let Err(e) = old.engine.runtime.block_on(old.engine.engine.remove_project_network(&network)) {
            print_notice(&format!(
                "warning: {e}. The app can't start here before `docker network rm {network}`\n"
            ));
        }
    }
    Ok(())
}

struct DockerContainers<'a> {
    engine: &'a ProjectEngine,
    name: &'a ServiceName,
    app: &'a AppSpec,
}

impl DockerContainers<'_> {
    fn project(&self) -> anyhow::Result<ComposeProject> {
        self.engine.project(self.app, Some(Path::new(&self.app.folder)))
    }

    /// Returns the project's networks whose subnets the app needs. Fails if other containers use one of them.
    fn networks_in_the_way(&self, project: &ComposeProject) -> anyhow::Result<BTreeSet<String>> {
        let old: BTreeSet<String> = project.networks.keys().cloned().collect();
        let networks = self
            .engine
            .runtime
            .block_on(self.engine.engine.networks_in_the_way(self.name, self.app, &old))?;
        for network in &networks {
            let others = Vec::from_iter(project.networks[network].iter().cloned()).join(", ");
            ensure!(
                others.is_empty(),
                "the app needs the subnet of the network {network}, which other containers use: stop {others} first"
            );
        }
        Ok(networks)
    }

    /// From now on Ctrl-C, or the end of the terminal, lets the command start the containers again before it ends.
    fn cancel_at_signals(&self, is_cancelled: &Arc<AtomicBool>) -> anyhow::Result<()> {
        let interrupted = until_signal(&self.engine.runtime)?;
        let is_cancelled = is_cancelled.clone();
        self.engine.runtime.spawn(async move {
            interrupted.await;
            is_cancelled.store(true, Ordering::SeqCst);
        });
        Ok(())
    }
}

impl OldContainers for DockerContainers<'_> {
    fn containers(&self) -> anyhow::Result<Vec<ProjectContainer>> {
        Ok(self.project()?.containers)
    }

    fn stop(&self, container: &ProjectContainer) -> anyhow::Result<()> {
        print_notice(&format!("  {} has {} s to stop\n", container.name, container.stop_grace_s));
        Ok(self.engine.runtime.block_on(self.engine.engine.stop_project_container(container))?)
    }

    fn start(&self, container: &ProjectContainer) -> anyhow::Result<()> {
        Ok(self.engine.runtime.block_on(self.engine.engine.start_project_container(container))?)
    }

    fn keep_stopped(&self, container: &ProjectContainer) {
        if let Err(e) = self.engine.runtime.block_on(self.engine.engine.turn_restart_off(container)) {
            print_notice(&format!(
                "warning: {e}: remove it with `docker rm {}`, or it may start again\n",
                container.name
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_takes_a_risk_only_with_force() {
        let asked = |yes, force, risks: &[&str]| {
            let app = ServiceName::new("wiki").unwrap();
            question(&ImportArgs { app, start_empty: false, dry_run: false, yes, force }, risks).ok()
        };
        let risks = ["with these images"];
        assert_eq!(asked(true, false, &[]).as_deref(), Some("Import?"));
        assert_eq!(asked(false, false, &risks).as_deref(), Some("Import with these images?"));
        assert_eq!(asked(true, false, &risks), None);
        assert!(asked(true, true, &risks).is_some());
    }
}
