//! `thermidor join` without a token: finds the home in the local network, and asks for the code that stands for the
//! token.

use crate::arguments::{refused, runtime};
use crate::console::question::{can_ask, typed_line};
use std::time::Duration;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_raft::{CodeError, NearbyHome, nearby, token_of};

/// How long to listen for homes: each answers within a second.
const LISTEN: Duration = Duration::from_secs(3);

/// How often a person may type the code.
const ATTEMPTS: u32 = 3;

/// How a machine in the same network can join without the token.
pub fn join_hint(paths: &Paths) -> Option<String> {
    // The token is enough without it.
    let code: Option<String> = client::ask(paths, request::JoinCode).ok()?;
    Some(format!("In this network, run `thermidor join` there and enter this code: {}", code?))
}

/// The token of a home in the local network.
pub fn token() -> Result<String, CommandError> {
    let runtime = runtime()?;
    eprintln!("Looking for homes in this network ...");
    let homes = runtime.block_on(nearby(LISTEN)).map_err(refused)?;
    let home = chosen(homes)?;
    let mut attempts = if can_ask() { ATTEMPTS } else { 1 };
    let asked = loop {
        let code = answer(&format!("Code from `thermidor init` or `invite` in {}: ", home.name))?;
        attempts -= 1;
        match runtime.block_on(token_of(&code, &home.addresses)) {
            Err(e @ (CodeError::Form | CodeError::Wrong)) if attempts > 0 && !code.is_empty() => {
                eprintln!("! {e}");
            }
            asked => break asked,
        }
    };
    let token = asked.map_err(|e| match &e {
        CodeError::Unknown(_) => refused(e)
            .with_hint("run `thermidor invite` on a radiator of the home; it prints a code and a token"),
        _ => refused(e).with_hint(format!(
            "check that it is the code of {}, and run `thermidor join` again; `thermidor invite` there prints a new one",
            home.name
        )),
    })?;
    Ok(token.text())
}

fn chosen(mut homes: Vec<NearbyHome>) -> Result<NearbyHome, CommandError> {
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
            // Two may have the same name.
            for (number, home) in (1..).zip(&homes) {
                let at = home.addresses.first().map(|address| address.ip().to_string()).unwrap_or_default();
                eprintln!("  {number}  {}  {at}", home.name);
            }
            let said = answer(&format!("Which home (1 to {})? ", homes.len()))?;
            number_of(&said, &homes).ok_or_else(|| {
                let text = if said.is_empty() {
                    "no home was chosen".into()
                } else {
                    format!("`{said}` is not one of these homes")
                };
                CommandError::new(text).with_hint("type its number, or run `thermidor join TOKEN`")
            })?
        }
    };
    Ok(homes.swap_remove(at))
}

/// The place in the list of the home that a person has typed: its number, or its name if no other has it.
fn number_of(said: &str, homes: &[NearbyHome]) -> Option<usize> {
    let number = said.parse::<usize>().ok().filter(|number| (1..=homes.len()).contains(number));
    let mut named = (0..homes.len()).filter(|at| homes[*at].name == said);
    number.map(|number| number - 1).or_else(|| named.next().filter(|_| named.next().is_none()))
}

/// One line of standard input.
fn answer(question: &str) -> Result<String, CommandError> {
    Ok(typed_line(question).map_err(refused)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_home_is_chosen_and_without_one_the_way_with_a_token_is_named() {
        let home =
            NearbyHome { name: "maison".into(), addresses: vec!["192.168.1.10:7470".parse().unwrap()] };
        assert_eq!(chosen(vec![home.clone()]).unwrap(), home);
        let refused = chosen(vec![]).unwrap_err();
        assert!(refused.hint.unwrap().contains("thermidor join TOKEN"));
    }

    #[test]
    fn a_home_in_the_list_is_chosen_by_its_number_or_by_a_name_that_no_other_has() {
        let homes =
            ["alpes", "maison", "alpes"].map(|name| NearbyHome { name: name.into(), addresses: vec![] });
        assert_eq!((number_of("2", &homes), number_of("maison", &homes)), (Some(1), Some(1)));
        assert!(["0", "4", "alpes", ""].iter().all(|said| number_of(said, &homes).is_none()));
    }
}
