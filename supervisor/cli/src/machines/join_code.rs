//! `thermidor join` without a token: finds the home in the local network, and asks for the code that stands for the
//! token.

use crate::arguments::{refused, runtime};
use crate::console::question::{can_ask, read_line};
use std::time::Duration;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_raft::{CodeError, NearbyHome, fetch_token, nearby};

/// How long to listen for homes: each answers within a second.
const DISCOVERY_TIME: Duration = Duration::from_secs(3);

/// How often a person may type the code.
const ATTEMPTS_MAX: u32 = 3;

/// Returns a hint on how a machine in the same network can join without the token.
pub fn join_hint(paths: &Paths) -> Option<String> {
    // An error is ignored, because the token is enough to join.
    let code: Option<String> = client::call(paths, request::JoinCode).ok()?;
    Some(format!("In this network, run `thermidor join` there and enter this code: {}", code?))
}

/// Finds a home in the local network, asks for its code, and returns the token that the code stands for.
pub fn token() -> Result<String, CommandError> {
    let runtime = runtime()?;
    eprintln!("Looking for homes in this network ...");
    let homes = runtime.block_on(nearby(DISCOVERY_TIME)).map_err(refused)?;
    let home = choose_home(homes)?;

    let mut attempts = if can_ask() { ATTEMPTS_MAX } else { 1 };
    let result = loop {
        let code = ask(&format!("Code from `thermidor init` or `invite` in {}: ", home.name))?;
        attempts -= 1;
        match runtime.block_on(fetch_token(&code, &home.addresses)) {
            Err(e @ (CodeError::Form | CodeError::Wrong)) if attempts > 0 && !code.is_empty() => {
                eprintln!("! {e}");
            }
            result => break result,
        }
    };

    let token = result.map_err(|e| match &e {
        CodeError::Unknown(_) => refused(e)
            .with_hint("run `thermidor invite` on a radiator of the home; it prints a code and a token"),
        _ => refused(e).with_hint(format!(
            "check that it is the code of {}, and run `thermidor join` again; `thermidor invite` there prints a new one",
            home.name
        )),
    })?;
    Ok(token.text())
}

fn choose_home(mut homes: Vec<NearbyHome>) -> Result<NearbyHome, CommandError> {
    let at = match &homes[..] {
        [] => {
            return Err(CommandError::new("no home was found in this network").with_hint(
                "on a radiator of the home, `thermidor invite` prints a token: run `thermidor join TOKEN` here",
            ));
        }
        [home] => {
            eprintln!("Found {}.", home.name);
            0
        }
        _ => {
            // The list shows addresses, because two homes may have the same name.
            for (number, home) in (1..).zip(&homes) {
                let at = home.addresses.first().map(|address| address.ip().to_string()).unwrap_or_default();
                eprintln!("  {number}  {}  {at}", home.name);
            }
            let typed = ask(&format!("Which home (1 to {})? ", homes.len()))?;
            index_of(&typed, &homes).ok_or_else(|| {
                let text = if typed.is_empty() {
                    "no home was chosen".into()
                } else {
                    format!("`{typed}` is not one of these homes")
                };
                CommandError::new(text).with_hint("type its number, or run `thermidor join TOKEN`")
            })?
        }
    };
    Ok(homes.swap_remove(at))
}

/// Returns the index of the home that a person has typed: by its number, or by its name if no other has it.
fn index_of(typed: &str, homes: &[NearbyHome]) -> Option<usize> {
    let number = typed.parse::<usize>().ok().filter(|number| (1..=homes.len()).contains(number));
    if let Some(number) = number {
        return Some(number - 1);
    }

    let mut named = (0..homes.len()).filter(|at| homes[*at].name == typed);
    let first = named.next()?;
    named.next().is_none().then_some(first)
}

/// Asks a question, and returns one line of standard input.
fn ask(question: &str) -> Result<String, CommandError> {
    Ok(read_line(question).map_err(refused)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_home_is_chosen_and_without_one_the_way_with_a_token_is_named() {
        let home =
            NearbyHome { name: "maison".into(), addresses: vec!["192.168.1.10:7470".parse().unwrap()] };
        assert_eq!(choose_home(vec![home.clone()]).unwrap(), home);
        let refused = choose_home(vec![]).unwrap_err();
        assert!(refused.hint.unwrap().contains("thermidor join TOKEN"));
    }

    #[test]
    fn a_home_in_the_list_is_chosen_by_its_number_or_by_a_name_that_no_other_has() {
        let homes =
            ["alpes", "maison", "alpes"].map(|name| NearbyHome { name: name.into(), addresses: vec![] });
        assert_eq!((index_of("2", &homes), index_of("maison", &homes)), (Some(1), Some(1)));
        assert!(["0", "4", "alpes", ""].iter().all(|typed| index_of(typed, &homes).is_none()));
    }
}
