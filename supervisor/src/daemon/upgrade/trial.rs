//! The daemon of a version with which the home has not begun. It takes part in consensus and in the upgrade, and starts
//! nothing else, so that the previous program can still go on as if nothing had happened.

use super::{Upgrades, forward};
use anyhow::{Context as _, Result};
use futures::future::join_all;
use std::path::Path;
use std::time::Duration;
use thermidor_api::format::listed;
use thermidor_api::status::HomeStatus;
use thermidor_api::verdict::Verdict;
use thermidor_api::{CommandError, EncodedResponse, Request};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_host::threads::blocking;
use thermidor_host::ticks::within;
use thermidor_machine::guard::{end_pauses, end_unguarded};
use thermidor_machine::membership::former::{end_volume, volumes_in};
use thermidor_machine::replaced_program::runs_replaced_program;
use thermidor_machine::upgrade::programs;
use thermidor_model::state::Role;
use thermidor_model::{Problem, ProblemCode, ServiceName};
use thermidor_raft::Node;
use thermidor_services::docker::{Engine, EngineError};
use thermidor_volume::control::{ControlError, VolumeControl};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// How long a service may take to stop that no switcher has stopped.
const STOP_GRACE: Duration = Duration::from_secs(30);

/// How often leases that have run out are ended while the services stop.
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How long `status` waits for the other members' versions.
const STANDING_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns once the home has begun with this version, and no process of another program is left.
pub async fn pass(upgrades: &Upgrades, engine: &Engine, is_on_trial: bool) -> Result<()> {
    let Upgrades { node, paths, .. } = upgrades;
    if is_on_trial || has_outdated_process(paths).await? {
        end_old_processes(node, paths, engine)
            .await
            .context("can't end the processes of the previous version")?;
    }

    if is_on_trial {
        info!("version {} is on trial: waiting for the other members", node.version());
        node.set_ready_to_begin();
        node.wait_until_begun().await;
        info!("the home has begun with this version");
        // This program must be kept before it has written much of the log.
        upgrades.wake.notify_one();
    }
    Ok(())
}

/// Whether guard, ingress or a volume process runs a program that was replaced.
async fn has_outdated_process(paths: &Paths) -> Result<bool> {
    let volumes = volumes_in(&paths.data.join("volumes")).context("can't list the volumes")?;
    let controls: Vec<_> = volumes.into_iter().map(|volume| VolumeControl::new(&paths.run, volume)).collect();
    let statuses = join_all(controls.iter().map(VolumeControl::status)).await;

    // A volume process that does not answer is replaced later, without stopping the other services.
    let has_outdated_volume =
        statuses.iter().flatten().any(|status| runs_replaced_program(&status.pid.to_string()));
    Ok(has_outdated_volume || !programs::outdated_processes(paths).is_empty())
}

/// After a switcher only idle volume processes are left. After a replacement by hand, services may still run.
async fn end_old_processes(node: &Node, paths: &Paths, engine: &Engine) -> Result<()> {
    end_paused_services(&paths.run).await;

    let keep_ending_pauses = async {
        loop {
            tokio::time::sleep(PAUSE_CHECK_INTERVAL).await;
            end_paused_services(&paths.run).await;
        }
    };
    tokio::select! {
        ended = stop_services_and_processes(node, paths, engine) => ended,
        never = keep_ending_pauses => never,
    }
}

/// This daemon grants no lease yet, so a pause would only make each stop and each detach wait for its time limit.
async fn end_paused_services(run_dir: &Path) {
    let run_dir = run_dir.to_owned();
    let end = move || -> Result<()> {
        // The guard would leave the paused services frozen.
        let kill = |(service, epoch): (ServiceName, u64)| end_unguarded(&run_dir, &service, epoch);
        let killed: Vec<_> = end_pauses(&run_dir, false)?.into_iter().map(kill).collect();
        killed.into_iter().collect()
    };
    if let Err(e) = blocking(end).await {
        warn!("can't end the paused services: {e:#}");
    }
}

async fn stop_services_and_processes(node: &Node, paths: &Paths, engine: &Engine) -> Result<()> {
    if node.identity().own.role == Role::Radiator
        && let Err(e) = stop_containers(engine).await
    {
        warn!("can't stop the containers, so the guard will end those that run: {e}");
    }

    let volumes = volumes_in(&paths.data.join("volumes"))?;
    for volume in &volumes {
        // A clean detach writes out what no program has fsynced.
        match VolumeControl::new(&paths.run, volume.clone()).detach(false).await {
            Ok(()) | Err(ControlError::Absent { .. }) => {}
            Err(e) => tracing::debug!(%volume, "not detached: {e}"),
        }
    }

    let paths = paths.clone();
    spawn_blocking(move || {
        for volume in &volumes {
            end_volume(&paths, volume).with_context(|| format!("can't release the volume {volume}"))?;
        }
        programs::end(programs::outdated_processes(&paths));
        Ok(())
    })
    .await?
}

/// Stops the containers without removing them. Each stands in until the new version has its image.
async fn stop_containers(engine: &Engine) -> Result<(), EngineError> {
    let running = engine.list().await?.into_iter().filter(|container| container.running);
    let stops = running.map(|container| async move { engine.stop(&container.service, STOP_GRACE).await });
    join_all(stops).await.into_iter().collect()
}

/// Handles a request of the command line during the trial. Only upgrades and `status` work.
pub async fn handle(node: &Node, request: Request) -> Result<EncodedResponse, CommandError> {
    match request {
        Request::Upgrade { radiator, step } => forward(node, radiator, step).await,
        Request::Status(reply) => {
            let state = node.state().borrow();
            let mut home = HomeStatus::of(&state, None);
            home.add_problems([trial_problem(node).await]);
            home.verdict = Some(Verdict::of(&home, Some(&state), unix_ms()));
            reply.with(home)
        }
        _ => Err(trial_problem(node).await.into()),
    }
}

/// Describes which members the trial still waits for.
async fn trial_problem(node: &Node) -> Problem {
    let state = node.state().borrow();
    let others = state.members.keys().filter(|member| **member != node.id());
    let responses = join_all(
        others.map(|member| async { (*member, node.standing(*member, within(STANDING_TIMEOUT)).await) }),
    );

    let mut missing = Vec::new();
    for (member, standing) in responses.await {
        if !standing.is_ok_and(|it| it.is_some_and(|it| it.version == node.version() && it.is_ready)) {
            missing.push(state.name_of(member));
        }
    }

    let text = "this machine runs a new version, with which the home has not begun";
    if missing.is_empty() {
        return Problem::new(ProblemCode::OlderMember, text).advise(": ", "try again in a moment");
    }
    Problem::new(ProblemCode::OlderMember, format!("{text}: it does not run on {}", listed(&missing)))
        .advise("; ", "wait a minute, and if nothing changes, install it there")
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_fence::lease_page::{LeasePage, PageLease, Standing};
    use thermidor_host::clock::boottime_ns;
    use thermidor_services::docker::EngineConfig;
    use thermidor_testing::small_home::SmallHome;

    #[tokio::test(flavor = "multi_thread")]
    async fn pauses_are_ended_before_and_while_the_services_stop() {
        let home = SmallHome::new().await;
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let page = LeasePage::create(&paths.lease_page()).unwrap();
        let pause = |name| page.set(name, PageLease { epoch: 1, until_ns: boottime_ns() }).unwrap();

        // This engine never answers, so the stop goes on for as long as the test needs.
        let socket = dir.path().join("engine");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let engine = Engine::new(EngineConfig { socket, ..EngineConfig::new("home", &paths.data) }).unwrap();

        pause("mail");
        let check = async {
            let _request = listener.accept().await.unwrap();
            assert_eq!(page.standing("mail", 1), Standing::Ended);
            pause("shop");
            while page.standing("shop", 1) != Standing::Ended {
                tokio::time::sleep(PAUSE_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = check => {}
            ended = end_old_processes(&home.node, &paths, &engine) => panic!("a pause is left: {ended:?}"),
        }
    }
}
