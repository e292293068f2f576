//! Homes of real members on loopback. One program, since each would compile consensus again.

mod feature_level;
mod harness;
mod invitations;
mod key_rotation;
mod membership;
mod network;
mod recovery;
mod storage;
