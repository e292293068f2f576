//! A replacement for a home's Raft group: one state in this process, and a socket for the changes that volume processes
//! propose. It answers at once.

use anyhow::{Context, Result, ensure};
use parking_lot::{Mutex, MutexGuard};
use std::path::Path;
use std::sync::Arc;
use thermidor_model::command::Proposal;
use thermidor_model::state::Volume;
use thermidor_model::{Command, NodeId, Outcome, State, VolumeName};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

pub struct Raft(Mutex<State>);

impl Raft {
    pub fn new(state: State) -> Self {
        Self(Mutex::new(state))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub fn volume(&self, name: &VolumeName) -> Result<Volume> {
        self.state().volumes.get(name).cloned().with_context(|| format!("no volume {name}"))
    }

    pub fn apply(&self, command: Command) -> Outcome {
        self.state().apply(&Proposal { at_ms: 0, command })
    }

    /// Makes a member the active and raises the volume's epoch, which it returns. Also removes the previous active
    /// from the in-sync set if it is lost, as a home does in one step at a failover.
    pub fn promote(&self, name: &VolumeName, node: NodeId, lost: Option<NodeId>) -> Result<u64> {
        let mut state = self.state();
        let record = state.volumes.get_mut(name).with_context(|| format!("no volume {name}"))?;
        ensure!(record.in_sync.contains(&node), "{node} is not in sync: {record:?}");
        record.epoch += 1;
        record.active = Some(node);
        if let Some(lost) = lost {
            ensure!(record.in_sync.remove(&lost), "{lost} is not in sync: {record:?}");
            record.set_version += 1;
        }
        Ok(record.epoch)
    }

    /// Applies commands from the socket until the runtime ends.
    pub async fn serve(self: Arc<Self>, listener: UnixListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let raft = self.clone();
            tokio::spawn(async move {
                if let Err(e) = raft.handle(stream).await {
                    eprintln!("a proposal was not answered: {e:#}");
                }
            });
        }
    }

    async fn handle(&self, stream: UnixStream) -> Result<()> {
        let mut stream = BufReader::new(stream);
        let mut line = String::new();
        stream.read_line(&mut line).await?;
        let mut response = serde_json::to_vec(&self.apply(serde_json::from_str(&line)?))?;
        response.push(b'\n');
        Ok(stream.write_all(&response).await?)
    }
}

/// Sends a volume process's command to the [`Raft`] at this socket.
pub async fn propose(socket: &Path, command: &Command) -> Result<Outcome> {
    let mut stream = BufReader::new(UnixStream::connect(socket).await?);
    let mut line = serde_json::to_vec(command)?;
    line.push(b'\n');
    stream.write_all(&line).await?;

    let mut line = String::new();
    stream.read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}
