//! For tests: a home with one radiator, without the tasks of its daemon.

use crate::Friend;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use thermidor_backup::recovery_kit::Kit;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_model::friends::{FriendIdentity, PublicKey};
use thermidor_model::name::HomeName;
use thermidor_model::testing::RADIATORS;
use thermidor_model::{Command, Outcome, RadiatorName, State};
use thermidor_raft::{Handler, InitOptions, Node, StartOptions};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A home with one radiator, on a folder of its own.
pub struct SmallHome {
    pub node: Node,
    pub paths: Paths,
    pub dir: TempDir,
}

impl SmallHome {
    pub async fn new() -> Self {
        Self::with_handlers(BTreeMap::new()).await
    }

    /// Its radiator answers these calls between members.
    pub async fn with_handlers(handlers: BTreeMap<&'static str, Handler>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().join("data"), run: dir.path().join("run") };
        paths.create().unwrap();
        let listen = "127.0.0.1:0".parse().unwrap();
        let options = InitOptions {
            data: paths.data.clone(),
            home: HomeName::new("maison").unwrap(),
            radiator: RadiatorName::new(RADIATORS[0]).unwrap(),
            listen,
            advertise: None,
            timing: Default::default(),
        };
        thermidor_raft::init(&options).unwrap();
        let start = StartOptions {
            data: paths.data.clone(),
            listen,
            advertise: None,
            handlers,
            snapshot_interval: None,
        };
        Self { node: Node::start(start).await.unwrap(), paths, dir }
    }

    pub fn state(&self) -> Arc<State> {
        self.node.state().borrow()
    }

    pub async fn apply(&self, command: Command) {
        let outcome = self.node.propose(command, within(TIMEOUT)).await.unwrap();
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    /// Pairs with a home that lends space.
    pub async fn pair(&self, name: &str, kit: &Kit) -> Friend {
        let friend = Friend::new(name, kit, 1).await;
        let identity = FriendIdentity {
            key: PublicKey([name.as_bytes()[0]; 32]),
            transport: PublicKey(friend.key.0),
            generation: 1,
            addresses: vec![friend.address.clone()],
            calls_us: None,
        };
        let home = friend.name.clone();
        let words = ["a", "b", "c", "d"].map(str::to_owned);
        self.apply(Command::MeetFriend { home: home.clone(), identity, words: words.clone() }).await;
        self.apply(Command::ConfirmFriend { home, words }).await;
        friend
    }
}
