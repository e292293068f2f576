//! Stops YaCy by its own request: after a signal it gives itself only 30 s, and may lose its queue.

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

/// A YaCy that hangs, or is still starting, gets the signal after this.
const ASK_MAX: Duration = Duration::from_secs(10);
/// The end of the grace period, which is left for the signal.
const LAST_GRACE: Duration = Duration::from_secs(5);
/// How often the wait checks whether YaCy has ended.
const ENDED_EVERY: Duration = Duration::from_millis(100);

/// Returns what is left of the grace period; `None` if it is no YaCy, or has not taken the request.
pub async fn ask_first(
    containers: &Containers,
    service: &ServiceName,
    spec: &ServiceSpec,
    pid: u32,
) -> Option<Duration> {
    let ip = containers
        .shared
        .lock()
        .backend(service)
        .filter(|_| matches!(spec.recipe, Some(RecipeSpec::Yacy(_))))?;
    let grace_s = recipe::stop_grace_s(spec);
    let began = Instant::now();
    let asked = async {
        YacyAdmin::of(&containers.engine, service, (ip, yacy::http_port(spec)).into())
            .await?
            .shut_down()
            .await
    };
    let asked = timeout(ASK_MAX, asked).await.map_err(anyhow::Error::from).and_then(|said| Ok(said?));
    asked
        .inspect_err(
            |why| warn!(%service, "it has not taken the request to shut down, so it gets a signal: {why}"),
        )
        .ok()?;

    let clock = ServiceClock::new(&containers.paths.run, service.as_str());
    let mut grace =
        pin!(clock.sleep(Duration::from_secs(grace_s).saturating_sub(LAST_GRACE + began.elapsed())));
    while Path::new(&format!("/proc/{pid}/ns/pid")).exists() {
        if timeout(ENDED_EVERY, grace.as_mut()).await.is_ok() {
            let fact = Fact::from(RadiatorEvent::StopCutShort { service: service.clone(), grace_s });
            warn!("{}", Wording::of(&fact));
            let node = containers.node.clone();
            thermidor_worker::spawn(async move { record_event(&node, fact).await });
            break;
        }
    }
    Some(LAST_GRACE)
}
