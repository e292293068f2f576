//! Lets the radiators of friends work on this home's jobs. The vault has checked who they are.

use crate::WorkParts;
use crate::access::{read_line, send_home};
use anyhow::{Context, bail};
use std::time::Duration;
use thermidor_api::jobs::{JobsReply, JobsRequest};
use thermidor_backup::vault_process::WORK_SOCKET;
use thermidor_friends::friends::vault_of;
use thermidor_host::durable_file;
use thermidor_model::energy::Computing;
use thermidor_model::name::HomeName;
use thermidor_model::{ServiceName, State};
use thermidor_radiator::container_specs::run_folder;
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use tokio::io::{AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tracing::{Instrument as _, debug};

/// How long a friend may take to get its first reply, and the delay before listening is tried again.
const OPENING_TIMEOUT: Duration = Duration::from_secs(30);

/// No radiator uses more than this between two reports.
const REPORTED_MAX: Computing = Computing { wh: 100.0, core_s: 60_000.0 };

/// Returns the vault through which friends ask for work, if the home has both a vault and jobs.
fn vault_for_work(state: &State) -> Option<ServiceName> {
    state.spec()?.jobs_service()?;
    vault_of(state).map(|(name, ..)| name.clone())
}

/// Listens on a socket in the vault's folder, and passes each request of a friend on to the home's server of jobs.
pub struct FriendsListener {
    parts: WorkParts,
    states: StateWatch,
    vault: Option<ServiceName>,
    /// `None` if there is no vault, or if listening has failed.
    socket: Option<WorkSocket>,
    /// The connection that the next round serves. Without one, the round opens the socket anew.
    accepted: Option<std::io::Result<UnixStream>>,
}

/// The listening socket. Its connections end when it is dropped; the vault limits their number for each friend.
struct WorkSocket {
    listener: UnixListener,
    connections: JoinSet<()>,
}

impl FriendsListener {
    pub fn new(parts: WorkParts) -> Self {
        Self { states: parts.node.state(), parts, vault: None, socket: None, accepted: None }
    }

    fn reopen(&mut self) -> std::io::Result<()> {
        self.socket = None;
        self.vault = vault_for_work(&self.states.borrow_and_update());
        let Some(vault) = &self.vault else { return Ok(()) };

        let folder = run_folder(&self.parts.paths, vault);
        durable_file::make_dir(&folder)?;
        durable_file::remove_if_there(&folder.join(WORK_SOCKET))?;
        let listener = UnixListener::bind(folder.join(WORK_SOCKET))?;
        self.socket = Some(WorkSocket { listener, connections: JoinSet::new() });
        Ok(())
    }

    fn serve(&mut self, accepted: std::io::Result<UnixStream>) -> std::io::Result<()> {
        let stream = accepted.inspect_err(|_| self.socket = None)?;
        let Some(WorkSocket { connections, .. }) = &mut self.socket else { return Ok(()) };
        while connections.try_join_next().is_some() {}

        let parts = self.parts.clone();
        let connection = async move {
            if let Err(error) = relay(&parts, stream).await {
                debug!("a friend's request has failed: {error:#}");
            }
        };
        connections.spawn(connection.in_current_span());
        Ok(())
    }
}

impl Worker for FriendsListener {
    fn name(&self) -> &'static str {
        "jobs-server"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let result = match self.accepted.take() {
            Some(accepted) => self.serve(accepted),
            None => self.reopen(),
        };
        result.context("can't listen for friends that ask for work")
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let has_failed = self.vault.is_some() && self.socket.is_none();
        let connection = async {
            let Some(socket) = &self.socket else { return std::future::pending().await };
            socket.listener.accept().await.map(|(stream, _)| stream)
        };

        tokio::select! {
            accepted = connection => self.accepted = Some(accepted),
            () = tokio::time::sleep(OPENING_TIMEOUT), if has_failed => {}
            changed = self.states.wait_for(|state| vault_for_work(state) != self.vault) => drop(changed?),
        }
        Ok(())
    }
}

/// Relays a friend's request to the home's server, and books the energy that the friend reports.
async fn relay(parts: &WorkParts, stream: UnixStream) -> anyhow::Result<()> {
    let mut client = BufReader::new(stream);
    let opened = async {
        let friend: HomeName = read_line(&mut client).await?.trim().parse()?;
        let mut request: JobsRequest = serde_json::from_str(&read_line(&mut client).await?)?;
        let received = match &mut request {
            JobsRequest::Spent { energy, .. } => {
                energy.wh = energy.wh.clamp(0.0, REPORTED_MAX.wh);
                energy.core_s = energy.core_s.clamp(0.0, REPORTED_MAX.core_s);
                Some(*energy)
            }
            JobsRequest::Offer { .. } | JobsRequest::Image { .. } | JobsRequest::Work { .. } => None,
            _ => bail!("{friend} may only work on jobs"),
        };

        let mut server = send_home(&parts.node, Some(&friend), &request).await?;
        let reply = read_line(&mut server).await?;
        if let (Some(energy), JobsReply::<serde::de::IgnoredAny>::Ok(_)) =
            (received, serde_json::from_str(&reply)?)
            && let Some(account) = parts.heat.lock().energy.with_friend(&friend)
        {
            account.received += energy;
        }
        client.write_all(reply.as_bytes()).await?;
        Ok(server)
    };

    let mut server = tokio::time::timeout(OPENING_TIMEOUT, opened).await.context("it is too slow")??;
    copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
