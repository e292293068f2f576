//! Stops YaCy through its own API. After a signal it gives itself only 30 s, and may lose its queue.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;
use thermidor_api::events::Wording;
use thermidor_fence::ServiceClock;
use thermidor_model::ServiceName;
use thermidor_model::event::{Fact, RadiatorEvent};
use thermidor_model::spec::{RecipeSpec, ServiceSpec};
use thermidor_radiator::command_support::record_event;
use thermidor_radiator::containers::Containers;
use thermidor_services::recipe::{self, yacy};
use thermidor_services::yacy_admin::YacyAdmin;
use tokio::time::{Instant, timeout};
use tracing::warn;

/// A YaCy that hangs, or is still starting, gets the signal after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The end of the grace period, which is left for the signal.
const LAST_GRACE: Duration = Duration::from_secs(5);
/// How often the wait checks whether YaCy has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Asks YaCy to shut down, and waits for its end until only `LAST_GRACE` of the grace period is left. Returns
/// `LAST_GRACE`, or `None` if the service is no YaCy or has not taken the request.
pub async fn request_shutdown(
    containers: &Containers,
    service: &ServiceName,
    spec: &ServiceSpec,
    pid: u32,
) -> Option<Duration> {
    let ip = containers.shared.lock().backend(service)?;
    if !matches!(spec.recipe, Some(RecipeSpec::Yacy(_))) {
        return None;
    }

    let grace_s = recipe::stop_grace_s(spec);
    let began = Instant::now();
    let request = async {
        let admin = YacyAdmin::of(&containers.engine, service, (ip, yacy::http_port(spec)).into()).await?;
        admin.shut_down().await
    };
    let response =
        timeout(REQUEST_TIMEOUT, request).await.map_err(anyhow::Error::from).and_then(|it| Ok(it?));
    if let Err(error) = response {
        warn!(%service, "it has not taken the request to shut down, so it gets a signal: {error}");
        return None;
    }

    let clock = ServiceClock::new(&containers.paths.run, service.as_str());
    let mut grace =
        pin!(clock.sleep(Duration::from_secs(grace_s).saturating_sub(LAST_GRACE + began.elapsed())));
    while Path::new(&format!("/proc/{pid}/ns/pid")).exists() {
        if timeout(POLL_INTERVAL, grace.as_mut()).await.is_ok() {
            let fact = Fact::from(RadiatorEvent::StopCutShort { service: service.clone(), grace_s });
            warn!("{}", Wording::of(&fact));
            let node = containers.node.clone();
            thermidor_worker::spawn(async move { record_event(&node, fact).await });
            break;
        }
    }
    Some(LAST_GRACE)
}
