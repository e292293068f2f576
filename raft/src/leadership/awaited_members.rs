//! The members that have not responded to a home's only voter since it started, each with the index of the voter's last
//! log entry at that time. They are kept in a file, because the voter may start several times before a member returns.

use crate::codec;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file;
use thermidor_model::NodeId;

/// Replaces the index for a member that responded and has fallen silent since. No log is longer than this.
const RESPONDED_BEFORE: u64 = u64::MAX;

#[derive(Clone)]
pub(crate) struct AwaitedMembers {
    file: Arc<Path>,
    members: Arc<Mutex<BTreeMap<NodeId, u64>>>,
}

impl AwaitedMembers {
    /// Reads the file in Raft's folder, if there is one.
    pub(crate) fn open(raft_dir: &Path) -> io::Result<Self> {
        let file: PathBuf = raft_dir.join("unheard.json");
        let members = durable_file::read_if_there(&file)?.map(|bytes| codec::decode(&bytes)).transpose()?;
        Ok(Self { file: file.into(), members: Arc::new(Mutex::new(members.unwrap_or_default())) })
    }

    /// Awaits exactly these members from now on. A member that was awaited already keeps its index, which is from
    /// before this voter led without it.
    pub(crate) fn begin(&self, others: impl IntoIterator<Item = NodeId>, index: u64) {
        let mut members = self.members.lock();
        let index_for = |id: NodeId| members.get(&id).map_or(index, |before| index.min(*before));
        let awaited = others.into_iter().map(|id| (id, index_for(id))).collect();
        *members = awaited;
    }

    /// Makes the member respond once more before it is sent the log. This is only kept in memory.
    pub(crate) fn add_silent(&self, id: NodeId) {
        self.members.lock().entry(id).or_insert(RESPONDED_BEFORE);
    }

    pub(crate) fn all(&self) -> BTreeMap<NodeId, u64> {
        self.members.lock().clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.lock().is_empty()
    }

    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.members.lock().contains_key(&id)
    }

    /// Stops awaiting a member. The file changes first, because what the member is sent from now on must not look like
    /// a newer log after a restart.
    pub(crate) async fn remove(&self, id: NodeId) -> io::Result<()> {
        let mut remaining = self.all();
        if remaining.remove(&id) != Some(RESPONDED_BEFORE) {
            self.write(remaining).await?;
        }
        self.members.lock().remove(&id);
        Ok(())
    }

    /// Writes the awaited members to the file.
    pub(crate) async fn store(&self) -> io::Result<()> {
        self.write(self.all()).await
    }

    async fn write(&self, mut members: BTreeMap<NodeId, u64>) -> io::Result<()> {
        members.retain(|_, index| *index != RESPONDED_BEFORE);
        let file = self.file.clone();

        let writing = tokio::task::spawn_blocking(move || {
            if !members.is_empty() {
                return durable_file::write_atomic(&file, &codec::encode(&members)?);
            }

            // Removing the file needs no space, so a full disk does not keep a member from the log.
            if !file.exists() {
                return Ok(());
            }
            durable_file::remove_if_there(&file)?;
            durable_file::sync_dir(file.parent().unwrap_or(Path::new(".")))
        });
        writing.await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_member_keeps_the_index_from_before_it_was_missed() {
        let dir = tempfile::tempdir().unwrap();
        let awaited_members = AwaitedMembers::open(dir.path()).unwrap();
        assert!(awaited_members.is_empty());
        awaited_members.begin([2, 3], 100);
        awaited_members.store().await.unwrap();

        let again = AwaitedMembers::open(dir.path()).unwrap();
        again.begin([2, 3, 4], 250);
        assert_eq!(again.all(), [(2, 100), (3, 100), (4, 250)].into());

        again.remove(2).await.unwrap();
        assert!(!AwaitedMembers::open(dir.path()).unwrap().contains(2));

        again.begin([], 0);
        again.store().await.unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
