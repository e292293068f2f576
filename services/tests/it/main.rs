//! Containers on real engines. `scripts/test engine` provides them.

mod boinc;
mod docker;
mod engine;
mod mail;
mod mail_features;
mod network_holders;
mod podman;
mod web;
mod yacy;
