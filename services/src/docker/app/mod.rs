//! Prepares, starts and stops apps and services. An app has several containers, its parts, that lie below one control
//! group and count as one. A service is an app with one part.

pub mod attached;
mod exec;
pub(super) mod folders;
mod former_contents;
mod held_parts;
pub(super) mod job_inputs;
mod label;
mod log_driver;
pub(super) mod memory;
mod names;
mod needs;
mod nested_mounts;
mod networks;
mod one_off;
pub(super) mod plan;
mod prepare;
mod replace;
mod request;
pub(super) mod seed;
mod start;
mod status;
mod stop;
pub mod trust;
mod wiring;

#[cfg(test)]
mod tests;
