//! The commands that the help lists under "Machines".

pub(crate) mod earlier_home;
pub(crate) mod init;
pub(crate) mod invite;
pub(crate) mod join;
pub(crate) mod join_code;
pub(crate) mod leave;
pub mod listen_address;
pub(crate) mod system;
pub(crate) mod upgrade;
pub mod waiting_daemon;
