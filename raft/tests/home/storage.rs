//! Runs openraft's own test suite on our log store and state machine.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;
use thermidor_raft::Reserve;
use thermidor_raft::storage::log_store::LogStore;
use thermidor_raft::storage::state_machine::StateMachine;
use thermidor_raft::type_config::C;
use thermidor_raft::version::Version;

struct OnDisk;

impl StoreBuilder<C, LogStore, StateMachine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<C>> {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let reserve = Reserve::open(dir.path()).expect("a reserve");
        let log = LogStore::open(dir.path(), &reserve).expect("a log");
        let version = Version::of_this_program(dir.path()).expect("a version");
        let machine = StateMachine::open(dir.path(), &log, reserve, version).expect("a state machine");
        Ok((dir, log, machine))
    }
}

#[tokio::test]
async fn openrafts_suite_passes() {
    Suite::test_all(OnDisk).await.expect("the suite");
}
