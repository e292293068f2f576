//! The home's consensus: one Raft group of the household's radiators, secured by the home's own certificate
//! authority. See DESIGN.md beside this crate's Cargo.toml.
//!
//! - [`Node`] is a running member. The daemon reads the state and proposes commands through it.
//! - [`HomeClient`] reaches the home from processes that must work without the local daemon.
//! - [`membership`] makes a data folder a member's: [`init`], [`join`], [`rescue`] and [`recover`].
//! - [`identity`] has the certificates and keys, and [`storage`] has the log and the snapshot.
//! - [`version`] leads a home from one version of the program to the next.
//!
//! ```no_run
//! use std::collections::BTreeMap;
//! use std::time::Duration;
//! use thermidor_model::Command;
//! use thermidor_raft::{Node, StartOptions};
//! use tokio::time::Instant;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // `init` or `join` has prepared the data folder.
//! let options = StartOptions {
//!     data: "/var/lib/thermidor".into(),
//!     listen: "192.168.1.10:7470".parse()?,
//!     advertise: None,
//!     handlers: BTreeMap::new(),
//!     snapshot_interval: None,
//! };
//! let node = Node::start(options).await?;
//!
//! let deadline = Instant::now() + Duration::from_secs(5);
//! let outcome = node.propose_once(Command::On { node: node.id() }, deadline).await?;
//! println!("{outcome:?}; the home has {} members", node.state().borrow().members.len());
//!
//! node.shutdown().await;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod client;
pub mod codec;
pub mod identity;
mod leadership;
mod members_file;
pub mod membership;
pub mod node;
mod propose;
mod raft_config;
mod rpc;
mod run_length;
pub mod storage;
pub mod type_config;
pub mod version;

pub use client::{ClientError, HomeClient};
pub use identity::key_rotation::RotationError;
pub use identity::{ExportedKeys, HomeKey, Identity, IdentityError};
pub use leadership::Leadership;
pub use leadership::tie::Tie;
pub use members_file::{last_known_members, last_known_name};
pub use membership::bootstrap::{InitError, InitOptions, init};
pub use membership::identity_status::{IdentityStatus, identity_status};
pub use membership::join::{JoinError, JoinOptions, join, join_on_own_port};
pub use membership::join_code::{CodeError, fetch_token};
pub use membership::join_token::{Token, TokenError};
pub use membership::lan_discovery::{NearbyHome, nearby};
pub use membership::machine_address::outbound_ip;
pub use membership::peer_check::PeerCheck;
pub use membership::recover::{RecoverError, RecoverOptions, recover, recover_at};
pub use membership::rescue::{RescueError, RescueOptions, RescueReport, rescue};
pub use membership::voters::MembershipError;
pub use node::start::{StartError, StartOptions};
pub use node::state_watch::StateWatch;
pub use node::{Handler, MemberStatus, Node, Refusal};
pub use propose::ProposeError;
pub use rpc::listener::listening_ip;
pub use rpc::member_calls::CallError;
pub use storage::disk_reserve::Reserve;
