//! Ends what outlives the daemon, before the program is removed: containers with their networks and firewall
//! rules, mounted volumes and their processes.

use super::locations::Locations;
use crate::arguments::{refused, runtime};
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_machine::guard::end_pauses;
use thermidor_machine::membership::former::{end_volume, volumes_in};
use thermidor_network::remove_rules;
use thermidor_raft::Identity;
use thermidor_services::docker::{Engine, EngineConfig, EngineError};
use thermidor_volume::control::{ControlError, VolumeControl};

/// How long a service may take to stop. Its lease lasts a minute without the daemon.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Ends this radiator's services, and warns of what can't be ended. The daemon must have stopped, or it would start
/// them again.
pub(super) fn services(daemon: &Locations) -> Result<(), CommandError> {
    let paths = &daemon.paths;
    if !Identity::exists(&paths.data) {
        return Ok(());
    }
    if std::os::unix::net::UnixStream::connect(paths.api_socket()).is_ok() {
        return Err(
            CommandError::new("the daemon still runs").with_hint("run `systemctl stop thermidor` first")
        );
    }

    let home = Identity::load(&paths.data)?.own.home.to_string();
    let socket = daemon.engine.clone();
    let volumes = volumes_in(&paths.data.join("volumes")).map_err(refused)?;
    runtime()?.block_on(async {
        tokio::spawn(prevent_pauses(paths.run.clone()));

        // A witness has no engine.
        if socket.exists()
            && let Err(e) =
                remove_containers(EngineConfig { socket, ..EngineConfig::new(home, &paths.data) }, &paths.run).await
        {
            eprintln!("warning: can't remove this home's containers and networks; `docker ps --all` and `docker network ls` list them: {e}");
        }

        // A clean detach writes out what no program has fsynced.
        for volume in &volumes {
            match VolumeControl::new(&paths.run, volume.clone()).detach(false).await {
                Ok(()) | Err(ControlError::Absent { .. }) => {}
                Err(e) => eprintln!("warning: detaching {volume} by force: {e}"),
            }
        }
    });

    for volume in &volumes {
        if let Err(e) = end_volume(paths, volume) {
            eprintln!("warning: the volume {volume} stays mounted until the next reboot: {e:#}");
        }
    }
    Ok(())
}

/// Ends each lease that runs out. A paused service could not be stopped, nor its volume detached.
async fn prevent_pauses(run_dir: std::path::PathBuf) {
    loop {
        if let Err(e) = end_pauses(&run_dir, false) {
            return eprintln!("warning: can't end the pauses of services: {e}");
        }
        tokio::time::sleep(PAUSE_CHECK_INTERVAL).await;
    }
}

async fn remove_containers(config: EngineConfig, run_dir: &std::path::Path) -> Result<(), EngineError> {
    let engine = Engine::new(config)?;
    end_containers(&engine).await?;
    // The rules go only now, so that a container that could not be stopped keeps them.
    if let Err(e) = remove_rules(run_dir).await {
        eprintln!("warning: the firewall rules of the services stay until the next reboot: {e}");
    }
    engine.remove_networks_except(&BTreeSet::new()).await
}

/// Stops the containers of the engine's home, and removes those that have no data of their own.
pub async fn end_containers(engine: &Engine) -> Result<(), EngineError> {
    let services: Vec<_> = engine.list().await?.into_iter().map(|container| container.service).collect();
    let remove = |service| async move {
        // A slow engine may not have noticed yet that the guard has ended the container.
        match engine.stop(service, STOP_TIMEOUT).await {
            Err(e) if e.is_temporary() => engine.stop(service, STOP_TIMEOUT).await?,
            stopped => stopped?,
        }
        engine.remove(service).await
    };
    futures::future::try_join_all(services.iter().map(remove)).await?;

    engine.maintain_network_holders(|_| false, || false).await?;
    engine.remove_work().await
}
