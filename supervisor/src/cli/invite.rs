//! `thermidor invite`: prints the token and the code with which another machine can join.

use crate::api::{CommandError, Request, client};
use crate::cli::arguments::duration_s;
use crate::cli::join_code;
use crate::paths::Paths;

pub fn token(paths: &Paths, ttl_s: u64) -> Result<String, CommandError> {
    client::ask_for(paths, &Request::Invite { ttl_s })
}

pub fn invite(paths: &Paths, ttl: &str) -> Result<(), CommandError> {
    let ttl_s = duration_s(ttl)?;
    println!("{}", token(paths, ttl_s)?);
    eprintln!("Valid for {ttl}, for one machine. Run this on the other machine: thermidor join TOKEN");
    if let Some(words) = join_code::join_hint(paths) {
        eprintln!("{words}");
    }
    Ok(())
}
