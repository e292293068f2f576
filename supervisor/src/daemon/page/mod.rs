//! The daemon's side of the web page. It holds the port, starts the page's process at the first connection, and serves
//! that process. While nobody visits the page there is no process, and nothing here has a timer.

mod actions;
mod calls;
mod clients;
mod local_name;
mod logins;
mod mailboxes;
mod site;

pub use logins::Logins;

use super::home_watch::HomeWatch;
use futures::future::BoxFuture;
use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::Request;
use thermidor_host::owned_descriptor::watch_readable;
use thermidor_host::paths::Paths;
use thermidor_mail::MailParts;
use thermidor_model::page::PageRecords;
use thermidor_model::spec::web_types::published_ports;
use thermidor_model::{Problem, ProblemCode, State};
use thermidor_radiator::command_support::ApiConnection;
use thermidor_radiator::container_specs::ContainerSpecs;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{StateWatch, listening_ip};
use thermidor_worker::{Stopped, Worker, Workers};
use tokio::process::Command;
use tokio::sync::watch;

/// The delay after a failure. A process that ends within this time has failed to start.
const RETRY_DELAY: Duration = Duration::from_secs(1);

const OTHER_PORT: &str = "give the page another one, as in `page: { port: 8472 }`";
const SEE_LOG: &str = "`journalctl -u thermidor` shows why";

/// Handles a request as the command line's socket does.
pub type Respond = dyn Fn(ApiConnection, Request) -> BoxFuture<'static, anyhow::Result<()>> + Send + Sync;

/// The parts of the daemon that the page needs. Cheap to clone.
#[derive(Clone)]
pub struct PageParts {
    pub paths: Paths,
    pub shared: SharedObserved,
    pub watch: HomeWatch,
    pub specs: ContainerSpecs,
    pub mail: MailParts,
    pub logins: Logins,
    pub respond: Arc<Respond>,
}

/// The port on which the home wants the page.
#[derive(PartialEq, Eq)]
enum PagePort {
    Closed,
    Free(u16),
    /// A service publishes the port. It had the port before there was a page, and keeps it.
    Taken {
        port: u16,
        service: String,
    },
}

fn wanted_port(state: &State, logins: &Logins) -> PagePort {
    let Some(port) = logins.port(state) else { return PagePort::Closed };
    let mut services = state.spec().into_iter().flat_map(|spec| &spec.services);
    match services.find(|(_, it)| published_ports(it).iter().any(|(_, at)| at.published == port && !at.udp)) {
        Some((name, _)) => PagePort::Taken { port, service: name.to_string() },
        None => PagePort::Free(port),
    }
}

pub fn spawn_workers(workers: &Workers, parts: PageParts) {
    let (has_page, page_changes) = watch::channel(false);
    workers.spawn(local_name::LocalNameResponder::new(parts.watch.node.clone(), page_changes));
    workers.spawn(logins::TheftWatcher::new(parts.logins.clone()));
    workers.spawn(PageServer::new(parts, has_page));
}

/// Serves the page on the port that the home wants. A round chooses the port, which is then served until the next one.
struct PageServer {
    parts: PageParts,
    states: StateWatch,
    local_logins: watch::Receiver<PageRecords>,
    wanted: PagePort,
    /// Whether the home's `.local` name leads to a page. It is sent in each round.
    has_page: watch::Sender<bool>,
}

impl PageServer {
    fn new(parts: PageParts, has_page: watch::Sender<bool>) -> Self {
        let states = parts.watch.node.state();
        let local_logins = parts.logins.local.subscribe();
        Self { parts, states, local_logins, wanted: PagePort::Closed, has_page }
    }
}

impl Worker for PageServer {
    fn name(&self) -> &'static str {
        "page-server"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.wanted = wanted_port(&self.states.borrow_and_update(), &self.parts.logins);
        set_problem(&self.parts, None);
        if let PagePort::Taken { port, service } = &self.wanted {
            set_problem(&self.parts, Some(cannot_serve(format!("{service} has port {port}"), OTHER_PORT)));
        }
        self.has_page.send_replace(matches!(self.wanted, PagePort::Free(_)));
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let serving = async {
            match self.wanted {
                PagePort::Free(port) => keep_serving(&self.parts, port).await,
                _ => std::future::pending().await,
            }
        };
        let port_changed =
            self.states.wait_for(|state| wanted_port(state, &self.parts.logins) != self.wanted);

        tokio::select! {
            changed = port_changed => drop(changed?),
            _ = self.local_logins.changed(), if self.wanted == PagePort::Closed => {}
            () = thermidor_host::time_zone::changed() => {}
            () = serving => {}
        }
        Ok(())
    }
}

fn set_problem(parts: &PageParts, problem: Option<Problem>) {
    parts.shared.lock().set_problems(ProblemCode::Page, Vec::from_iter(problem));
}

fn cannot_serve(error: impl std::fmt::Display, hint: &str) -> Problem {
    Problem::new(ProblemCode::Page, format!("can't serve the web page: {error}")).advise("; ", hint)
}

async fn keep_serving(parts: &PageParts, port: u16) {
    loop {
        let Err(problem) = serve(parts, port).await;
        set_problem(parts, Some(*problem));
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn serve(parts: &PageParts, port: u16) -> Result<Infallible, Box<Problem>> {
    let address = SocketAddr::new(listening_ip(parts.watch.node.identity().own.advertise_ip), port);
    let listener = tokio::net::TcpListener::bind(address).await.and_then(|bound| bound.into_std());
    let listener =
        listener.map_err(|error| cannot_serve(format!("can't open port {port}: {error}"), OTHER_PORT))?;
    let socket = calls::listen(&parts.paths)
        .map_err(|error| cannot_serve(format!("the socket for its process: {error}"), SEE_LOG))?;
    set_problem(parts, None);

    let Err(error) = tokio::select! {
        failed = start_on_demand(parts, &listener) => failed,
        failed = calls::serve_all(parts, socket) => failed,
    };
    Err(cannot_serve(format!("{error:#}"), SEE_LOG).into())
}

async fn start_on_demand(parts: &PageParts, listener: &TcpListener) -> anyhow::Result<Infallible> {
    loop {
        watch_readable(listener.try_clone()?)?.readable().await?.retain_ready();
        let port = OwnedFd::from(listener.try_clone()?);
        let mut process = own_command(&parts.paths, "page-process").stdin(port).kill_on_drop(true).spawn()?;

        // Only an immediate end is a problem. A process that fails later is started again for the next visitor.
        if let Ok(ended) = tokio::time::timeout(RETRY_DELAY, process.wait()).await {
            set_problem(parts, Some(cannot_serve(format!("its process ends at once ({})", ended?), SEE_LOG)));
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }

        set_problem(parts, None);
        let ended = process.wait().await?;
        if !ended.success() {
            tracing::warn!("the page's process has failed: {ended}");
        }
    }
}

/// Returns a command that runs this very program, even after an upgrade has replaced its file. The process gets none
/// of the variables that home.yaml could use.
fn own_command(paths: &Paths, verb: &str) -> Command {
    let is_needed = |name: &str| name.starts_with("THERMIDOR_") || ["PATH", "TZ", "TZDIR"].contains(&name);
    let needed = std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_needed));
    let mut command = Command::new("/proc/self/exe");
    command.arg0("thermidor").arg(verb).arg("--data").arg(&paths.data).env_clear().envs(needed);
    command
}
