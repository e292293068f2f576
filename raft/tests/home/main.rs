//! Homes of real members on loopback.

mod blackouts;
mod cluster;
mod harness;
mod idle;
mod invitations;
mod key_rotation;
mod membership;
mod network;
mod recovery;
mod rolled_back_voter;
mod seasons;
mod stand_in;
mod storage;
mod upgrade;
