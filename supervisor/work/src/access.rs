//! Connections to the server of jobs: the home's own, or a friend's.

use anyhow::{Context, bail, ensure};
use serde::de::DeserializeOwned;
use std::path::Path;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::jobs::{JobsAccess, JobsReply, JobsRequest};
use thermidor_friends::friends::vault_connection::connect_for_work;
use thermidor_model::State;
use thermidor_model::name::HomeName;
use thermidor_model::spec::JOBS_PORT;
use thermidor_radiator::home_keys;
use thermidor_raft::Node;
use thermidor_services::recipe::jobs;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader,
};
use tokio::net::TcpStream;

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest request or reply between a radiator and a server, in bytes.
const LINE_MAX: u64 = 16 << 10;

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

pub(crate) type JobsConnection = BufReader<Box<dyn Duplex>>;

fn token(node: &Node) -> anyhow::Result<String> {
    Ok(hex::encode(home_keys::derive(node, "token of jobs")?))
}

pub fn write_token(node: &Node, folder: &Path) -> anyhow::Result<()> {
    Ok(jobs::write_token(folder, token(node)?)?)
}

/// Returns the address and the token of the home's server of jobs.
pub fn of_home(node: &Node, state: &State) -> Result<JobsAccess, CommandError> {
    let no_jobs = || CommandError::new("this home takes no jobs yet").with_hint("run `thermidor add jobs`");
    let (name, spec) = state.spec().and_then(|home| home.jobs_service()).ok_or_else(no_jobs)?;
    let port = spec.ports.iter().find(|port| port.target == JOBS_PORT).map(|port| port.published);
    let port =
        port.ok_or_else(|| CommandError::new(format!("{name} does not publish its port {JOBS_PORT}")))?;

    let token = token(node).map_err(|error| CommandError::new(format!("{error:#}")))?;
    Ok(JobsAccess { address: (node.address().ip(), port).into(), token })
}

pub(crate) async fn read_line(from: &mut (impl AsyncBufRead + Unpin)) -> anyhow::Result<String> {
    let mut line = String::new();
    from.take(LINE_MAX).read_line(&mut line).await?;
    ensure!(line.ends_with('\n'), "the connection was closed");
    Ok(line)
}

/// Sends a request to the home's server, for a friend if one is given.
pub(crate) async fn send_home(
    node: &Node,
    friend: Option<&HomeName>,
    request: &JobsRequest,
) -> anyhow::Result<JobsConnection> {
    let access = of_home(node, &node.state().borrow())?;
    let stream = TcpStream::connect(access.address).await?;
    stream.set_nodelay(true)?;

    let mut connection: JobsConnection = BufReader::new(Box::new(stream));
    ensure!(
        read_line(&mut connection).await? == jobs::GREETING,
        "another program answers at {}",
        access.address
    );
    connection.write_all(access.opening(friend, request)?.as_bytes()).await?;
    Ok(connection)
}

/// Whose jobs are meant: a friend's, or the home's if this is `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JobOwner(pub Option<HomeName>);

impl JobOwner {
    /// Sends a request. Returns the reply, and the connection for what follows it.
    pub async fn open<T: DeserializeOwned>(
        &self,
        node: &Node,
        request: &JobsRequest,
    ) -> anyhow::Result<(T, JobsConnection)> {
        let exchange = async {
            let mut connection: JobsConnection = match &self.0 {
                None => send_home(node, None, request).await?,
                Some(friend) => {
                    let connection = connect_for_work(node, friend).await;
                    let mut stream = connection.map_err(|error| Unreached(format!("{error:#}")))?.stream;
                    stream.write_all(format!("{}\n", serde_json::to_string(request)?).as_bytes()).await?;
                    stream.flush().await?;
                    BufReader::new(Box::new(stream))
                }
            };

            match serde_json::from_str(&read_line(&mut connection).await?)? {
                JobsReply::Ok(value) => Ok((value, connection)),
                JobsReply::Error(error) => bail!(Refused(error)),
            }
        };
        tokio::time::timeout(REPLY_TIMEOUT, exchange).await.context("the server of jobs does not answer")?
    }

    pub async fn request<T: DeserializeOwned>(
        &self,
        node: &Node,
        request: &JobsRequest,
    ) -> anyhow::Result<T> {
        Ok(self.open(node, request).await?.0)
    }
}

/// The server has refused a request, mostly because a job has ended or was removed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refused(String);

/// A friend's vault has not taken the connection.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unreached(String);
