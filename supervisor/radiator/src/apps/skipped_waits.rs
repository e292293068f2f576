//! Waits in place of a skipped job, which may have done nothing but wait for a database.

use super::part_gates::{awaited_ports, is_coming_up};
use crate::containers::Containers;
use crate::observed::uptime_ms;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::ServiceName;
use thermidor_model::spec::AppSpec;
use thermidor_services::docker::EngineError;

/// A database may recover for long, but a part may also never open the port that it exposes.
const HOLD_TIMEOUT: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

const POSTGRES_PORT: u16 = 5432;

/// Returns until when a job that is skipped now holds the parts that wait for it, or 0 if it holds none.
pub(super) fn held_until_ms(app: &AppSpec, job: &str) -> u64 {
    if app.servers_awaited_through(job).is_empty() {
        return 0;
    }
    uptime_ms() + slowness::stretched_less(HOLD_TIMEOUT).as_millis() as u64
}

/// Ends the hold of a skipped job, if it has one, as soon as its servers are ready.
pub(super) fn release_when_ready(containers: &Containers, service: &ServiceName, app: &AppSpec, job: &str) {
    let Some(epoch) = held_epoch(containers, service, job) else { return };

    let containers = containers.clone();
    let service = service.clone();
    let app = app.clone();
    let job = job.to_owned();
    thermidor_worker::spawn(async move {
        let ports = awaited_ports(&containers, &service, &app, None).await;
        for server in app.servers_awaited_through(&job) {
            loop {
                if held_epoch(&containers, &service, &job) != Some(epoch) {
                    return;
                }
                match is_ready(&containers, &service, &app, &server, ports.get(&server)).await {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(e) => tracing::debug!(%service, "can't tell whether {server} is ready: {e}"),
                }
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }

        containers.shared.lock().update_app_run(&service, |run| {
            if run.epoch() == epoch {
                run.record_servers_ready(&job);
            }
        });
        containers.shared.wake_reconciler();
    });
}

/// The app's epoch, while a job is held.
fn held_epoch(containers: &Containers, service: &ServiceName, job: &str) -> Option<u64> {
    let observed = containers.shared.lock();
    observed.apps().run(service).filter(|run| run.is_held(job, uptime_ms())).map(|run| run.epoch())
}

/// Whether a part passes its health test, or has none and accepts connections.
async fn is_ready(
    containers: &Containers,
    service: &ServiceName,
    app: &AppSpec,
    part: &str,
    ports: Option<&BTreeSet<u16>>,
) -> Result<bool, EngineError> {
    let engine = &containers.engine;
    if let Some(tested) = engine.test_part_health(service, part).await? {
        return Ok(tested.is_ok());
    }

    let Some(ports) = ports else { return Ok(true) };
    if is_coming_up(containers, service, app, part, ports) {
        return Ok(false);
    }
    Ok(!ports.contains(&POSTGRES_PORT) || !engine.is_postgres_starting(service, part).await?)
}
