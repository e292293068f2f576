//! A simulated home whose radiators, disks and network fail in an order that comes from a seed.

pub(crate) mod bit_rot;
pub(crate) mod blackouts;
pub(crate) mod client;
pub(crate) mod disk;
pub(crate) mod disk_harm;
pub(crate) mod faults;
pub(crate) mod machines;
pub(crate) mod network;
pub(crate) mod raft;
pub(crate) mod resize;
pub(crate) mod seeds;
pub(crate) mod world;
