//! Runs openraft's own test suite on our log store and state machine.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;
use thermidor_raft::Reserve;
use thermidor_raft::storage::log_store::LogStore;
use thermidor_raft::storage::state_machine::StateMachine;
use thermidor_raft::type_config::C;

struct OnDisk {
    is_converted: bool,
}

impl StoreBuilder<C, LogStore, StateMachine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<C>> {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let reserve = Reserve::open(dir.path()).expect("a reserve");
        let log = LogStore::open(dir.path(), &reserve).expect("a log");
        if self.is_converted {
            log.convert().await.expect("a converted log");
        }
        let machine = StateMachine::open(dir.path().join("snapshot"), reserve).expect("a state machine");
        Ok((dir, log, machine))
    }
}

#[tokio::test]
async fn openrafts_suite_passes_in_redb() {
    Suite::test_all(OnDisk { is_converted: false }).await.expect("the suite");
}

#[tokio::test]
async fn openrafts_suite_passes_in_the_file() {
    Suite::test_all(OnDisk { is_converted: true }).await.expect("the suite");
}
