//! `thermidor invite`: prints the token and the code with which another machine can join.

use crate::arguments::duration_s;
use crate::every_day::checks::firewall::warn_of_closed;
use crate::machines::join_code;
use crate::machines::listen_address::saved_address;
use clap::Args;
use thermidor_api::ports::NeededPorts;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::{HOME_PORT, Paths};

#[derive(Debug, Args)]
pub struct InviteArgs {
    /// How long the token is valid, such as 30m or 1h.
    #[arg(long, default_value = "1h")]
    ttl: String,
    /// The machine may only join as a witness, which votes and gets no keys.
    #[arg(long)]
    witness: bool,
}

pub fn invite(paths: &Paths, args: &InviteArgs) -> Result<(), CommandError> {
    let InviteArgs { ttl, witness } = args;
    let ttl_s = duration_s(ttl)?;
    let (token, machine) = if *witness {
        (client::call(paths, request::InviteWitness { ttl_s })?, "witness")
    } else {
        (client::call(paths, request::Invite { ttl_s })?, "machine")
    };

    println!("{token}");
    eprintln!("Valid for {ttl}, for one {machine}. On that machine, run: thermidor join TOKEN");
    if let Some(hint) = join_code::join_hint(paths) {
        eprintln!("{hint}");
    }

    let port = saved_address(paths).map_or(HOME_PORT, |address| address.port());
    warn_of_closed(paths, &NeededPorts::of_new_member(port, *witness));
    Ok(())
}
