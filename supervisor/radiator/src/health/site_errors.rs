//! Opens each app's site through the web server, as a browser would. A site that keeps answering with a server error is a
//! problem, but no reason for a restart: the app may be in maintenance, or migrating its database.

use crate::ingress::part_routes::RunningPart;
use crate::observed::SharedObserved;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thermidor_model::spec::{WEB_HTTPS, WebSite};
use thermidor_model::{Problem, ProblemCode, ServiceName, State};
use thermidor_network::answering_address;
use thermidor_raft::Node;
use thermidor_services::probe::web;
use thermidor_services::recipe::publications::{PortKind, publications};
use thermidor_worker::Worker;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const FAILING_CHECK_INTERVAL: Duration = Duration::from_secs(5);

const REPORT_DELAY: Duration = Duration::from_secs(120);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// Requests the sites of the web server that runs here, and reports those that answer only with server errors.
pub struct SiteMonitor {
    node: Node,
    shared: SharedObserved,
    /// Since when each site has been failing, by its inner port.
    failing_since: BTreeMap<u16, Instant>,
    /// When all sites are requested again. Until then only the failing ones are.
    all_due_at: Instant,
}

impl SiteMonitor {
    pub fn new(node: Node, shared: SharedObserved) -> Self {
        Self { failing_since: BTreeMap::new(), all_due_at: Instant::now(), node, shared }
    }

    /// Requests the sites that are due. `before` is what `failing_since` was after the previous round.
    async fn check_sites(
        &mut self,
        state: &State,
        server: SocketAddr,
        before: &BTreeMap<u16, Instant>,
    ) -> Vec<Problem> {
        let are_all_due = self.all_due_at <= Instant::now();
        if are_all_due {
            self.all_due_at = Instant::now() + CHECK_INTERVAL;
        }

        let due = sites(state).filter(|(_, site)| are_all_due || before.contains_key(&site.inner_port));
        let requests = Vec::from_iter(due.map(|(app, site)| async move {
            (app, site, web::status(server, &site.name, &format!("{}/", site.path), RESPONSE_TIMEOUT).await)
        }));

        let mut problems = Vec::new();
        for (app, site, response) in join_all(requests).await {
            let since = before.get(&site.inner_port).copied();
            let is_open =
                state.is_reported(&thermidor_model::problem::ProblemId::new(ProblemCode::SiteFailing, app));
            let symptom = match response {
                Ok(status) if is_server_error(status) => format!("answers only with HTTP {status}"),
                // No answer disproves nothing. The probe of the web server and the watch of the ports report that.
                Err(error) if since.is_some() || is_open => {
                    format!("has answered only with server errors, and now not at all: {error}")
                }
                _ => continue,
            };

            let since = since.unwrap_or_else(Instant::now);
            self.failing_since.insert(site.inner_port, since);
            let text = format!("https://{}{}/ {symptom}", site.name, site.path);
            let problem = Problem::new(ProblemCode::SiteFailing, text).about(app);
            if since.elapsed() >= REPORT_DELAY || is_open {
                problems.push(problem);
            }
        }
        problems
    }
}

impl Worker for SiteMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "site-errors"
    }

    fn interval(&self) -> Option<Duration> {
        Some(FAILING_CHECK_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        let before = std::mem::take(&mut self.failing_since);
        let problems = match server_here(&state, &self.node) {
            Some(server) => self.check_sites(&state, server, &before).await,
            None => Vec::new(),
        };
        self.shared.lock().set_problems(ProblemCode::SiteFailing, problems);
        Ok(())
    }
}

/// 501 says only that the app does not know this request.
fn is_server_error(status: u16) -> bool {
    matches!(status, 500 | 502..600)
}

/// Returns what is wrong with a site of a service that runs here. It asks the containers themselves, because the
/// ingress lets no client through to a version that has passed no check yet.
pub async fn fault_at_backend(
    state: &State,
    shared: &SharedObserved,
    service: &ServiceName,
) -> Option<String> {
    let ports = publications(state.declared_service(service)?);
    for (_, site) in sites(state).filter(|(app, _)| *app == service) {
        let port = ports.iter().find(|it| it.kind == PortKind::Inner && it.published == site.inner_port)?;
        let container = RunningPart::of(&shared.lock(), service, port.part);
        let url = format!("https://{}{}/", site.name, site.path);
        let Some(ip) = container.and_then(|it| answering_address(it.pid, &it.addresses)) else {
            return Some(format!("the container of {url} does not run"));
        };

        match web::status_of_backend(SocketAddr::new(ip, port.target), site, RESPONSE_TIMEOUT).await {
            Ok(status) if is_server_error(status) => {
                return Some(format!("{url} answers only with HTTP {status}"));
            }
            Ok(_) => {}
            Err(error) => return Some(format!("{url} does not answer: {error}")),
        }
    }
    None
}

fn server_here(state: &State, node: &Node) -> Option<SocketAddr> {
    let (_, spec, _) = state.spec()?.web_server().filter(|(name, ..)| state.is_active_on(name, node.id()))?;
    crate::ingress::routes::client_address(state, node.address().ip(), spec, &[WEB_HTTPS])
}

/// The sites to check. Those of recipes are left out, because recipes have probes of their own.
fn sites(state: &State) -> impl Iterator<Item = (&ServiceName, &WebSite)> {
    let all = state
        .spec()
        .into_iter()
        .flat_map(|home| home.sites().filter(|(app, _)| home.services[*app].recipe.is_none()));
    all.filter(|(app, site)| {
        state.active_radiator(app).is_some()
            && !site.part.as_ref().is_some_and(|part| state.needs_stopped_part(app, part))
    })
}
