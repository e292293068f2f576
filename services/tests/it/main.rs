//! Containers on real engines. `scripts/test engine` provides them.

mod boinc;
mod docker;
mod engine;
mod mail;
mod mail_features;
mod podman;
mod web;
mod yacy;
