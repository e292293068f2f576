//! Starts a person's command on the radiator that has its service.

use crate::apps::app_files;
use crate::containers::Containers;
use crate::executor::start as steps;
use crate::images::image_versions;
use anyhow::{Context as _, bail};
use thermidor_api::CommandError;
use thermidor_api::command_stream::{CommandOrder, CommandPlace};
use thermidor_model::app_start::PartState;
use thermidor_model::state::Phase;
use thermidor_model::update::WHOLE_SERVICE;
use thermidor_model::{ServiceName, State};
use thermidor_services::docker::attached::AttachedCommand;

pub(super) enum CommandStart {
    Started(AttachedCommand),
    Waits(String),
}

pub(super) async fn start(containers: &Containers, order: &CommandOrder) -> anyhow::Result<CommandStart> {
    let state = containers.node.state().borrow();
    let service = &order.service;
    let placed = state.services.get(service);
    let here = placed.filter(|it| it.active == Some(containers.node.id()) && it.phase == Phase::Run);
    let leased_epoch = here.map(|it| it.epoch).filter(|epoch| containers.has_lease(service, *epoch));
    let Some(epoch) = leased_epoch else {
        let is_paused = containers.shared.lock().service(service).is_paused();
        return Ok(CommandStart::Waits(format!(
            "{service} is {}",
            if is_paused { "paused" } else { "starting" }
        )));
    };

    let CommandPlace::OneOff { with_dependencies } = order.place else {
        return exec(containers, order).await;
    };
    let part = order.part.as_deref().unwrap_or(WHOLE_SERVICE);
    let wait_reason = || wait_reason(containers, service, epoch, with_dependencies.then_some(part));
    if let Some(reason) = wait_reason()? {
        return Ok(CommandStart::Waits(reason));
    }

    let plans = containers.specs.plans();
    let inactive = plans.get(service).and_then(|plan| plan.as_ref().ok()?.on_demand.get(part));
    if let Some(inactive) = inactive {
        containers.engine.ensure_image(&inactive.container.image).await?;
    }

    let mut outcome = None;
    let starting = async {
        // This may have waited for the start of a part, or for a restore.
        outcome = Some(match wait_reason()? {
            Some(reason) => CommandStart::Waits(reason),
            None => CommandStart::Started(start_one_off(containers, &state, order, part, epoch).await?),
        });
        anyhow::Ok(())
    };
    containers.around_start(&state, service, Box::pin(starting)).await?;
    outcome.context("the command was not started")
}

async fn exec(containers: &Containers, order: &CommandOrder) -> anyhow::Result<CommandStart> {
    let engine = &containers.engine;
    let service = &order.service;
    let container = match &order.part {
        Some(part) => engine.present_name(service, part).await?,
        None => engine.container(service),
    };
    match (engine.start_exec(&container, &order.command).await?, &order.part) {
        (Some(attached), _) => Ok(CommandStart::Started(attached)),
        (None, Some(part)) => bail!(
            CommandError::new(format!("{service}/{part} is not running"))
                .with_hint(format!("`thermidor run {service}/{part} COMMAND` uses a new container"))
        ),
        (None, None) => bail!(
            CommandError::new(format!("{service} is not running"))
                .with_hint(format!("see `thermidor explain {service}`"))
        ),
    }
}

/// Returns what a one-off command has to wait for, including the dependencies of `part`. Fails if waiting is of no use.
fn wait_reason(
    containers: &Containers,
    app: &ServiceName,
    epoch: u64,
    part: Option<&str>,
) -> anyhow::Result<Option<String>> {
    let state = containers.node.state().borrow();
    if let Some(problem) = state.awaited_data_problem(app) {
        bail!(CommandError::from(problem));
    }
    if let Some(reason) = state.blocked_by_restore(app).or(state.blocked_by_update(app)) {
        return Ok(Some(format!("{app} {reason}")));
    }

    let folders = state.declared_app(app).map(|app| app.shared_folders()).unwrap_or_default();
    if let Some(folder) = folders.into_iter().find(|folder| state.overrides.stopped.contains(*folder)) {
        bail!(
            CommandError::new(format!("{app} needs the shared folder {folder}, which is stopped"))
                .with_hint(format!("run `thermidor service start {folder}`"))
        );
    }
    if let Some(text) = state.awaited_folder_text(app) {
        return Ok(Some(format!("{app} {text}")));
    }

    containers.follow_apps();
    let may_run = may_run(containers, app, epoch) && state.is_held(app);
    let observed = containers.shared.lock();
    let has_volumes = state.volumes_of(app).all(|(name, volume)| {
        observed.is_attached(name.as_str(), volume.epoch) && !volume.stops_its_service()
    });
    let is_ready = has_volumes
        && observed.container(app).is_some_and(|seen| seen.is_current)
        && !observed.service(app).is_paused()
        && !state.awaits_snapshot(app);
    if !may_run || !is_ready {
        return Ok(Some(format!("the volume or the containers of {app} are not ready")));
    }

    if let Some((part, declared)) = part.zip(state.declared_app(app)) {
        let reports = observed.apps().decisions().get(app).map(|it| it.parts.clone()).unwrap_or_default();
        if let Some(other) = declared.unmet_dependency(part, &reports) {
            return Ok(Some(format!("{part} waits for {other}; `--no-deps` runs the command anyway")));
        }
    }
    match part.and_then(|part| observed.apps().decisions().get(app)?.parts.get_key_value(part)) {
        Some((part, report)) if report.state == PartState::Waits => Ok(Some(format!("{part} {report}"))),
        Some((part, report)) if report.state == PartState::Blocked => {
            bail!(
                CommandError::new(format!("{part} {report}"))
                    .with_hint("`--no-deps` runs the command anyway")
            )
        }
        _ => Ok(None),
    }
}

/// Whether the app is to run here in this epoch, has its shared folders, and is not being stopped.
fn may_run(containers: &Containers, app: &ServiceName, epoch: u64) -> bool {
    let is_service = containers.node.state().borrow().declared_app(app).is_none();
    let is_stopping = {
        let observed = containers.shared.lock();
        if is_service {
            observed.service(app).is_stopping()
                && observed.container(app).is_some_and(|seen| seen.status.main().running)
        } else {
            observed.apps().run(app).is_none_or(|run| run.is_stopping())
        }
    };
    !is_stopping
        && steps::is_wanted(containers, app, epoch)
        && steps::shared_folders_are_open(containers, app)
}

/// Starts a one-off container, with the same steps as for a part.
async fn start_one_off(
    containers: &Containers,
    state: &State,
    order: &CommandOrder,
    part: &str,
    epoch: u64,
) -> anyhow::Result<AttachedCommand> {
    let app = &order.service;
    let plan = &containers.specs.plan_of(app)?;

    image_versions::ensure_not_outdated(containers, state, app).await?;
    if !plan.is_service() && steps::running_parts(containers, app).is_empty() {
        app_files::deliver(containers, app).await?;
    }

    steps::request_start(containers, app, epoch).await?;
    let may_run = || may_run(containers, app, epoch);
    let started = containers.engine.start_one_off(plan, part, &order.command, epoch, may_run).await;
    containers.refresh().await;
    containers.shared.lock().record_start_return(app);

    let registered = steps::register_group(containers, app, epoch).await;
    let attached = started?;
    if registered.is_err() {
        containers.engine.end_command(&attached.id).await?;
    }
    registered?;
    Ok(attached)
}
