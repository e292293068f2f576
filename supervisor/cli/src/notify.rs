//! `thermidor notify test`

use crate::checks::{print_obstacle, print_step};
use clap::Subcommand;
use thermidor_api::notify::{Channel, ChannelTest};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;

#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    /// Send a test message by each channel of `notify:`.
    Test,
}

pub fn main(paths: &Paths, NotifyCommand::Test: NotifyCommand) -> Result<(), CommandError> {
    let results = client::wait_for(paths, request::NotifyTest)?;
    for ChannelTest { channel, error } in &results {
        match (channel, error) {
            (_, Some(why)) => print_obstacle(&format!("{channel}: {why}")),
            (Channel::Heartbeat, None) => print_step("heartbeat: the monitor has answered"),
            (_, None) => {
                print_step(&format!("{channel}: the server has accepted the message; check that it arrives"))
            }
        }
    }
    match results.iter().filter(|result| result.error.is_some()).count() {
        0 => Ok(()),
        failed => Err(CommandError::new(format!("{failed} of {} channels failed", results.len()))
            .with_hint("correct `notify:` with `thermidor edit`")),
    }
}
