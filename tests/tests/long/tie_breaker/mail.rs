//! Mail on two radiators, and what must hold for it whatever happens to one of them.

use anyhow::{Context, Result, ensure};
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_tests::homes::agreement::GreetedClient;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::friends::{MAISON, form_maison, wait_until_in_sync};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, MailClients, set_password};
use thermidor_tests::homes::mail_with_friend::imap;
use thermidor_tests::homes::places::typed;
use thermidor_tests::homes::tie_breaker::{Pair, pair_yaml, wait_until_armed};

pub const MAIL: &str = "mail";

pub fn yaml(home: &Home) -> String {
    pair_yaml(home, MAIL_SERVICE, MAIL_VOLUME)
}

pub fn form(test: &str) -> Result<Home> {
    form_on(test, None)
}

/// With `disk_mib`, each radiator has its data on a disk of its own.
pub fn form_on(test: &str, disk_mib: Option<u64>) -> Result<Home> {
    let mut options = thermidor_tests::options(&home_images())?;
    options.disk_mib = disk_mib;
    let home = form_maison(test, options)?;
    set_password(&home)?;
    home.apply(&yaml(&home))?;
    wait_until_in_sync(&home, MAIL)?;
    Ok(home)
}

/// A client of SMTP at the floating address.
pub fn sender(home: &Home) -> GreetedClient<'_> {
    GreetedClient { home, service: MAIL, address: (home.lab.floating(), 25).into(), first_words: "" }
}

/// The inbox's UIDVALIDITY or UIDNEXT.
fn number_of_inbox(home: &Home, name: &str) -> Result<u64> {
    let response = imap(home, &["EXAMINE INBOX"])?;
    let (_, rest) = response.split_once(&format!("[{name} ")).with_context(|| response.clone())?;
    let (number, _) = rest.split_once(']').with_context(|| response.clone())?;
    Ok(number.parse()?)
}

/// Waits for a second's worth of messages. Both radiators have reported by then.
pub fn wait_for_more_mail(home: &Home) -> Result<()> {
    let enough = number_of_inbox(home, "UIDNEXT")? + 5;
    eventually("more mail", || {
        ensure!(number_of_inbox(home, "UIDNEXT")? >= enough, "too few messages have arrived");
        Ok(())
    })
}

/// What a `rescue` would change, and a takeover must not.
#[derive(Debug, PartialEq, Eq)]
struct Identity {
    generation: u64,
    uid_validity: u64,
}

impl Identity {
    fn of(home: &Home) -> Result<Self> {
        let generation = home.wait(60, "a majority", |status| status.quorum)?.generation;
        Ok(Self { generation, uid_validity: number_of_inbox(home, "UIDVALIDITY")? })
    }
}

/// Lets an event happen to the armed home while mail arrives; mail must be served when it returns. Then all cables and
/// both radiators' power come back, and the home must arm again by itself, with every acknowledged message.
pub fn under_load(
    home: &mut Home,
    what: &str,
    event: impl FnOnce(&mut Home, Pair) -> Result<()>,
) -> Result<()> {
    println!("{what}:");
    let outcome = go_through(home, what, event);
    if outcome.is_err() {
        for name in MAISON {
            if let Err(error) = typed(home.lab.radiator(name)?, &["status", "--wide"], "") {
                println!("  {name} has no status: {error:#}");
            }
        }
    }
    outcome.with_context(|| what.to_owned())
}

fn go_through(home: &mut Home, what: &str, event: impl FnOnce(&mut Home, Pair) -> Result<()>) -> Result<()> {
    wait_until_armed(home, MAIL)?;
    let before = Identity::of(home)?;
    let clients = MailClients::start_sender(&home.lab)?;
    wait_for_more_mail(home)?;

    let pair = wait_until_armed(home, MAIL)?;
    println!("  mail runs on {}", pair.active);
    event(home, pair)?;
    wait_for_more_mail(home)?;
    let during = clients.stop(&home.lab)?;

    let clients = MailClients::start_sender(&home.lab)?;
    home.lab.heal()?;
    for name in MAISON {
        let radiator = home.lab.radiator(name)?;
        radiator.power_on()?;
        radiator.engine_ready()?;
    }
    wait_until_armed(home, MAIL)?;
    let afterwards = clients.stop(&home.lab)?;
    println!(
        "{what}: mail paused for {} ms, and for {} ms until the home was armed again",
        during.longest_pause_ms, afterwards.longest_pause_ms
    );

    sender(home).agrees(what, |sight| sight.is_served && !sight.verdict.needs_a_person())?;
    let after = Identity::of(home)?;
    ensure!(after == before, "it was {before:?}, and is {after:?}");
    Ok(())
}
