//! Receives clients from the internet through the home's gateway. This ingress keeps a few idle connections, called
//! *lines*, open to the gateway, which passes each client on over one of them.

mod outgoing_mail;
mod passed_client;

pub(crate) use outgoing_mail::{connect_outgoing, senders};

use crate::connection_limits::ClientLimits;
use crate::routes::Routes;
use crate::shared::Shared;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_gateway::{Dialer, GatewayAccess, HomeLine, Standing};
use thermidor_host::paths::GATEWAY_FILE;
use thermidor_model::gateway::Passage;
use thermidor_model::name::HomeName;
use thermidor_model::{Backoff, NodeId};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The number of idle lines. Each client takes one, which is replaced at once.
const IDLE_LINES: usize = 4;
/// The shortest and the longest time between two attempts to open a line that brings no client.
const BACKOFF: Backoff = Backoff::from_millis(200, 5000);

/// Keeps the lines to the gateway that the daemon names in [`GATEWAY_FILE`]. Dropping it closes the idle lines.
pub(crate) struct GatewayLines {
    path: PathBuf,
    used: watch::Sender<Option<Arc<UsedGateway>>>,
    standing: watch::Sender<Standing>,
    keepers: JoinSet<()>,
    is_unreadable: bool,
}

impl GatewayLines {
    pub fn new(run_dir: &Path) -> Self {
        Self {
            path: run_dir.join(GATEWAY_FILE),
            used: watch::Sender::default(),
            standing: watch::Sender::default(),
            keepers: JoinSet::new(),
            is_unreadable: false,
        }
    }

    pub fn watch(&self) -> GatewayWatch {
        self.used.subscribe()
    }

    pub fn status(&self) -> Option<GatewayStatus> {
        self.used.borrow().as_ref().map(|used| used.status.lock().clone())
    }

    /// Reads the daemon's file, and returns whether it has changed. While it is unreadable, the last valid one stays
    /// in use.
    pub fn follow(&mut self, shared: &Shared, limits: &ClientLimits) -> bool {
        let read = GatewayAccess::read(&self.path);
        if let Err(e) = &read
            && !self.is_unreadable
        {
            tracing::warn!(error = %e, "can't read {}", self.path.display());
        }
        self.is_unreadable = read.is_err();

        let present = self.used.borrow().clone();
        let changed =
            read.ok().filter(|access| access.as_ref() != present.as_ref().map(|it| &it.dialer.access));
        let has_changed = changed.is_some();
        if let Some(access) = changed {
            self.use_gateway(access, shared, limits);
        }

        if let Some(used) = self.used.borrow().as_ref() {
            let current = standing(shared.link.node, &used.dialer.access, &shared.routes());
            self.standing.send_if_modified(|known| std::mem::replace(known, current.clone()) != current);
        }
        has_changed
    }

    fn use_gateway(&mut self, access: Option<GatewayAccess>, shared: &Shared, limits: &ClientLimits) {
        self.close_idle();

        let dialer =
            access.map(Dialer::new).transpose().inspect_err(|reason| tracing::warn!("the gateway {reason}"));
        let used = dialer.ok().flatten().map(|dialer| {
            let via = dialer.access.name.clone();
            let status = Mutex::new(GatewayStatus { via, offer: None, failure: None, send_refusal: None });
            Arc::new(UsedGateway { dialer, status })
        });
        self.used.send_replace(used.clone());

        let shared = Arc::new(shared.clone());
        for used in used.iter().cycle().take(IDLE_LINES) {
            self.keepers.spawn(keep_line(
                used.clone(),
                shared.clone(),
                limits.clone(),
                self.standing.subscribe(),
            ));
        }
    }

    /// Closes the idle lines, so that no further client arrives. Connected clients go on.
    pub fn close_idle(&mut self) {
        self.keepers = JoinSet::new();
    }
}

/// Returns the gateway's ports for which this radiator has a route, and those whose service is active here.
fn standing(radiator: NodeId, access: &GatewayAccess, routes: &Routes) -> Standing {
    let routed =
        access.ports.iter().filter_map(|(port, published)| Some((*port, routes.by_port(*published)?.0)));
    Standing {
        radiator,
        accepts: routed.clone().map(|(port, _)| port).collect(),
        serves: routed.filter(|(_, route)| route.active == Some(radiator)).map(|(port, _)| port).collect(),
    }
}

/// Keeps one idle line open, and replaces it whenever a client has taken it or it has ended.
async fn keep_line(
    used: Arc<UsedGateway>,
    shared: Arc<Shared>,
    limits: ClientLimits,
    mut standing: watch::Receiver<Standing>,
) {
    let mut delay = BACKOFF.first;
    loop {
        let began = Instant::now();
        let current = standing.borrow_and_update().clone();
        let opened = used.dialer.open_idle(current).await.map_err(|reason| reason.to_string());
        used.record_attempt(&opened);

        if let Ok(mut line) = opened {
            delay = BACKOFF.first;
            match line.wait_for_client(&mut standing).await {
                Ok(arrival) => {
                    passed_client::spawn(&shared, &limits, &used.dialer.access, line, arrival);
                    continue;
                }
                Err(e) => tracing::debug!(error = %e, "a line to the gateway has ended"),
            }
        }

        sleep_until(began + delay).await;
        delay = BACKOFF.after(delay);
    }
}

/// What this ingress has last seen of the gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayStatus {
    pub via: HomeName,
    /// The gateway's offer, if the last line could be opened.
    pub offer: Option<Passage>,
    /// Why the last line could not be opened, as a text that follows the gateway's name.
    pub failure: Option<String>,
    /// Why the gateway has refused the last connection to a mail server, as a text that follows its name.
    pub send_refusal: Option<String>,
}

/// One gateway, as the daemon has last described it.
pub(crate) struct UsedGateway {
    pub dialer: Dialer,
    pub status: Mutex<GatewayStatus>,
}

impl UsedGateway {
    /// Stores the result of an attempt to open a line in the status, and logs a first success or failure.
    fn record_attempt(&self, opened: &Result<HomeLine, String>) {
        let name = &self.dialer.access.name;
        let mut status = self.status.lock();
        match (opened, &status.offer, &status.failure) {
            (Ok(_), None, _) => tracing::info!("connected to the gateway {name}"),
            (Err(reason), _, None) => tracing::warn!("the gateway {name} {reason}"),
            _ => {}
        }

        let offer = opened.as_ref().ok().map(|line| line.offer.clone());
        if offer.is_some() && offer != status.offer {
            status.send_refusal = None;
        }
        status.offer = offer;
        status.failure = opened.as_ref().err().cloned();
    }
}

pub(crate) type GatewayWatch = watch::Receiver<Option<Arc<UsedGateway>>>;
