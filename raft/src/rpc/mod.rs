//! How members talk: connections and their pool, frames, who may ask what, and Raft's messages on top.

pub(crate) mod addresses;
pub(crate) mod commit_notices;
pub(crate) mod connection;
pub(crate) mod connection_pool;
pub(crate) mod dial;
pub(crate) mod dispatch;
pub(crate) mod flow;
pub(crate) mod frame;
pub(crate) mod hedge;
pub(crate) mod listener;
pub(crate) mod member_calls;
mod raft_messages;
pub(crate) mod raft_network;
pub(crate) mod server;
pub(crate) mod snapshot_transfer;
pub(crate) mod versioned_verb;
pub(crate) mod witness_limits;
