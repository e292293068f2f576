//! The home's web page in the demo: a tap by a family member, and links for a browser on this computer.

use super::relay;
use super::steps::{Demo, RADIATORS};
use crate::command::output;
use crate::home::{Home, Status};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use thermidor_api::page::action::PageAction;
use thermidor_model::spec::PAGE_PORT;

const PERSON: &str = "marie";
/// The target after one tap on +, in a room that was set to 20 °C.
const TAPPED_C: f64 = 20.5;

/// What `thermidor page -o json` prints.
#[derive(Deserialize)]
struct Links {
    http: String,
    https: String,
}

impl Links {
    fn printed_by(home: &Home, arguments: &[&str]) -> Result<Self> {
        let radiator = home.lab.radiator(home.current_radiator())?;
        let printed = output(&mut radiator.thermidor_command(&[arguments, &["-o", "json"]].concat(), 60)?)?;
        serde_json::from_str(&printed).context("read the links")
    }
}

/// Rewrites a link so that it leads to a port of this computer.
fn on_localhost(link: &str, port: u16) -> Result<String> {
    let (scheme, rest) = link.split_once("://").context("a link has no scheme")?;
    let (_, path) = rest.split_once('/').context("a link has no path")?;
    Ok(format!("{scheme}://localhost:{port}/{path}"))
}

/// Prints links, and new ones for each line of standard input, until that ends.
pub(super) fn offer_links(home: &Home) -> Result<()> {
    let port = relay::forward(&home.lab, (home.lab.floating(), PAGE_PORT).into())?;
    print_links(home, port)?;
    for line in std::io::stdin().lines() {
        line.context("read standard input")?;
        // A home without a majority, or whose radiator was stopped by hand, may answer again later.
        if let Err(error) = print_links(home, port) {
            eprintln!("can't make new links: {error:#}");
        }
    }
    Ok(())
}

fn print_links(home: &Home, port: u16) -> Result<()> {
    let family = on_localhost(&Links::printed_by(home, &["page", "invite", PERSON])?.http, port)?;
    let admin = on_localhost(&Links::printed_by(home, &["page"])?.https, port)?;

    println!("\nOpen the home's web page in a browser on this machine:");
    println!("  family   {family}");
    println!("  admin    {admin}");
    println!(
        "An admin needs HTTPS, and the browser warns once because it does not know the home's certificate."
    );
    println!("Each link works once, the admin's for 15 minutes. Press Enter here for new ones.");
    Ok(())
}

impl Demo {
    /// Logs in as a phone would, and makes the room, which has filler, half a degree warmer.
    pub(super) fn tap_on_page(&mut self, room: &str) -> Result<()> {
        println!("  {PERSON} opens the link of `thermidor page invite {PERSON}`, and taps + in {room}");
        let link = Links::printed_by(&self.home, &["page", "invite", PERSON])?.http;
        let (origin, _) = link.split_once("/link/").context("the link has no secret")?;
        let send = |arguments: &[&str]| {
            let mut curl = self.home.lab.client("curl");
            curl.args(["--fail-with-body", "-sS", "--noproxy", "*", "--max-time", "30"]);
            output(curl.args(["--header", &format!("Origin: {origin}")]).args(arguments))
        };

        // Opening the link logs the device in.
        let head = send(&["--include", "--data", "", &link])?;
        let token = head.lines().find_map(|line| line.strip_prefix("x-login: ")).context("no login")?;
        let login = format!("Authorization: Bearer {token}");
        let curl = |arguments: &[&str]| send(&[&["--header", login.as_str()], arguments].concat());

        let screen = curl(&[origin])?;
        let shows = |name: &&str| screen.contains(&format!("id=\"room-{name}\""));
        ensure!(RADIATORS.iter().all(shows), "the page lacks a room: {screen}");

        let tap = PageAction::Target { radiator: room.parse()?, celsius: TAPPED_C, until: None };
        curl(&[
            "--data-urlencode",
            &format!("deed={}", serde_json::to_string(&tap)?),
            &format!("{origin}/do"),
        ])?;

        let has_arrived = |s: &Status| s.member(room).is_some_and(|m| m.target_c == Some(TAPPED_C));
        let arrived = self.home.wait(30, "the tap's target", has_arrived);
        let observed = match &arrived {
            Ok(_) => format!("{room} is to have {TAPPED_C} °C"),
            Err(error) => format!("{error:#}"),
        };
        self.ledger.claim(
            "the web page shows the rooms, and a tap arrives in `status`",
            arrived.is_ok(),
            observed,
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_keeps_its_scheme_and_its_secret() {
        let moved = on_localhost("https://maison.local:7472/link/abc", 8000).unwrap();
        assert_eq!(moved, "https://localhost:8000/link/abc");
        assert!(on_localhost("maison.local", 8000).is_err());
    }
}
