//! Two radiators with a tie-breaker at each kind of place lose their power and their cable in turn, while mail
//! arrives.

mod life;
mod mail;
mod one_radiator;

use anyhow::Result;
use mail::{MAIL, form, under_load};
use thermidor_lab::home::Home;
use thermidor_tests::homes::mail_with_friend::alpes_yaml;
use thermidor_tests::homes::places::{BackupServer, UsbDisk, add_backup, expect, typed};
use thermidor_tests::homes::recovery::pair_homes;
use thermidor_tests::homes::tie_breaker::{PLACE, add_place, add_tie_breaker, wait_until_alone};
use thermidor_tests::setting;

/// The number of cuts, unless the variable `THERMIDOR_TIE_CUTS` is set.
const CUTS_DEFAULT: usize = 4;
const MOUNTED: &str = "/run/disk";

#[derive(Debug, Clone, Copy)]
enum Loss {
    Power,
    Cable,
}

#[derive(Debug, Clone, Copy)]
enum Victim {
    Active,
    Idle,
}

/// Mail moves three times in five cuts, so the two machines swap their parts in each turn.
const CUTS: [(Loss, Victim); 5] = [
    (Loss::Power, Victim::Active),
    (Loss::Cable, Victim::Active),
    (Loss::Power, Victim::Idle),
    (Loss::Cable, Victim::Idle),
    (Loss::Power, Victim::Active),
];

fn survive_cuts(home: &mut Home, place: &str) -> Result<()> {
    expect(add_tie_breaker(home, place)?, true, place)?;

    let count = setting("THERMIDOR_TIE_CUTS", CUTS_DEFAULT)?;
    for (number, (loss, victim)) in (1..=count).zip(CUTS.into_iter().cycle()) {
        under_load(home, &format!("cut {number} of {count} ({loss:?}, {victim:?})"), |home, pair| {
            let (lost, survivor) = match victim {
                Victim::Active => (pair.active, pair.idle),
                Victim::Idle => (pair.idle, pair.active),
            };
            match loss {
                Loss::Power => home.lab.radiator(lost)?.power_off()?,
                Loss::Cable => home.lab.cut_all(lost)?,
            }
            wait_until_alone(home, MAIL, survivor)
        })?;
    }

    // The rounds' files lie beside the backups, and must not have disturbed them.
    let salon = home.lab.radiator("salon")?;
    expect(typed(salon, &["backup", "run"], "")?, true, &format!("mail at {place}: done"))
}

fn with_server(kind: BackupServer) -> Result<()> {
    let mut home = form(&format!("tie-{kind:?}").to_lowercase())?;
    home.lab.add_witness("nas")?;
    let nas = home.lab.radiator("nas")?;
    UsbDisk::formatted(&home, "raid", "ext4")?.plug(nas, MOUNTED)?;
    add_place(&home, &kind.start(nas, MOUNTED)?)?;
    survive_cuts(&mut home, PLACE)
}

#[test]
fn an_append_only_rest_server_breaks_the_tie() -> Result<()> {
    with_server(BackupServer::Rest)
}

#[test]
fn a_bucket_breaks_the_tie() -> Result<()> {
    with_server(BackupServer::S3)
}

#[test]
fn a_friends_vault_breaks_the_tie() -> Result<()> {
    let mut home = form("tie-friend")?;
    home.lab.add("chalet")?.engine_ready()?;
    let alpes = alpes_yaml(&home)?;
    home.create_and_apply("alpes", "chalet", &alpes, "vault")?;
    pair_homes(&mut home)?;
    expect(add_backup(home.lab.radiator("salon")?, &["alpes"], "")?, true, "mail at alpes: done")?;
    survive_cuts(&mut home, "alpes")?;

    let salon = home.lab.radiator("salon")?;
    expect(typed(salon, &["add", "tiebreaker"], "")?, false, "did you mean `thermidor add tie-breaker`")?;
    expect(typed(salon, &["friend", "rm", "alpes"], "")?, false, "alpes is the tie-breaker")?;

    home.lab.add_witness("nas")?;
    add_place(&home, &life::start_rest_server(home.lab.radiator("nas")?)?)?;
    expect(add_tie_breaker(&home, PLACE)?, true, &format!("{PLACE} is armed"))
}
