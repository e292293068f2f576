//! The members that a home's only voter has not heard since it started, each with the index of its own last log entry
//! at that time. They are kept in a file, because the voter may start several times before a member returns.

use crate::codec;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file;
use thermidor_model::NodeId;

/// In place of the index, for a member that has fallen silent after it was heard. No log is longer.
const HEARD_BEFORE: u64 = u64::MAX;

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

    /// From now on exactly these members are unheard. One that was unheard before keeps its index, which is from before
    /// this voter led without it.
    pub(crate) fn begin(&self, others: impl IntoIterator<Item = NodeId>, index: u64) {
        let mut members = self.members.lock();
        let held = |id: NodeId| members.get(&id).map_or(index, |before| index.min(*before));
        let now = others.into_iter().map(|id| (id, held(id))).collect();
        *members = now;
    }

    /// The member has to answer once more before it is sent the log. That is only kept in memory.
    pub(crate) fn add_silent(&self, id: NodeId) {
        self.members.lock().entry(id).or_insert(HEARD_BEFORE);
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

    /// Crosses a member off, on the disk first: what it is sent from now on must not look like a newer log after a
    /// restart.
    pub(crate) async fn remove(&self, id: NodeId) -> io::Result<()> {
        let mut left = self.all();
        if left.remove(&id) != Some(HEARD_BEFORE) {
            self.write(left).await?;
        }
        self.members.lock().remove(&id);
        Ok(())
    }

    /// Makes the file as this is.
    pub(crate) async fn store(&self) -> io::Result<()> {
        self.write(self.all()).await
    }

    async fn write(&self, mut members: BTreeMap<NodeId, u64>) -> io::Result<()> {
        members.retain(|_, index| *index != HEARD_BEFORE);
        let file = self.file.clone();
        let writing = tokio::task::spawn_blocking(move || match members.is_empty() {
            // Needs no room, so a full disk does not keep a member from the log.
            true if !file.exists() => Ok(()),
            true => {
                durable_file::remove_if_there(&file)?;
                durable_file::sync_dir(file.parent().unwrap_or(Path::new(".")))
            }
            false => durable_file::write_atomic(&file, &codec::encode(&members)?),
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
