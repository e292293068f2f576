//! What a radiator runs: containers, the recipes that describe them, and the clients that probe them.

#![forbid(unsafe_code)]

pub mod docker;
pub mod http_client;
pub mod probe;
pub mod recipe;
pub mod yacy_admin;
pub mod yacy_scope;
