//! How a home begins, and how members join, vote, leave and come back after a loss.

mod announcement;
pub mod bootstrap;
pub(crate) mod identity_status;
pub(crate) mod invitation;
pub(crate) mod join;
pub mod join_code;
pub(crate) mod join_token;
pub mod lan_discovery;
pub(crate) mod learners;
pub(crate) mod machine_address;
pub(crate) mod own_address;
pub(crate) mod own_status;
pub(crate) mod peer_check;
pub mod recover;
pub mod rescue;
pub(crate) mod voters;
