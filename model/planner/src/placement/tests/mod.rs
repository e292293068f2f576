//! Complete lists of actions, ranks against a simple search, and a simulated home.

mod apps;
mod blocked_port;
mod broken_disk;
mod decisions;
mod edited_home;
mod engine_away;
mod fixture;
mod host_folders;
mod layer_ties;
mod many_services;
mod missing_guard;
mod naive;
mod no_restart;
mod outlook;
mod paused;
mod place;
mod removed_volume;
mod replicas_and_voters;
mod simulated;
mod small_disk;
mod summer;
mod together;
mod wrong_clock;
