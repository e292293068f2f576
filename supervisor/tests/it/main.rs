//! The program `thermidor`, run as a person or systemd runs it.

#![forbid(unsafe_code)]

mod check;
mod filler;
mod first_start;
mod hand_over;
mod help;
mod invite;
mod lost_output;
mod outputs;
mod program;
mod released_commands;
mod scripts;
mod simulate;
mod snapshot;
mod systemd_units;
