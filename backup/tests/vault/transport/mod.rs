//! Connections between homes over real sockets: who is accepted, who is refused, and with which reason.

mod fixture;
mod tls;
mod uplink;
mod vault_process;
