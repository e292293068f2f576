//! `friend invite`, `accept`, `confirm`, `ls`, `readdress`, `rm`.

mod invite_wait;
mod remove;

use crate::arguments::refused;
use crate::change::add::vault;
use crate::change::apply::Consent;
use crate::console::output::{Format, Output, print, print_line, table, time_or_dash};
use crate::console::question::{can_ask, confirmed, ensure_confirmed};
use clap::Subcommand;
use serde::Serialize;
use thermidor_api::format::bytes;
use thermidor_api::friends::{FriendInvitation, FriendLine, FriendList, PairedHome, RemovedFriendLine};
use thermidor_api::status::VERSION;
use thermidor_api::{CommandError, client, request};
use thermidor_backup::pairing::Code;
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::name::HomeName;

#[derive(Debug, Subcommand)]
pub enum FriendCommand {
    /// Print a code with which another home becomes a friend, and wait until it is used.
    Invite {
        /// How long the code is valid, such as 30m or 1h.
        #[arg(long, default_value = "1h")]
        ttl: String,
        /// Print the code and exit.
        #[arg(long)]
        no_wait: bool,
        /// Call the other home by this name here, for example if this home or a friend has the same name.
        #[arg(long = "as", value_name = "NAME")]
        name: Option<HomeName>,
        /// Confirm without asking that both people read the same words.
        #[arg(long, short)]
        yes: bool,
    },
    /// Become a friend of the home that gave you a code.
    Accept {
        /// The code: three words joined by hyphens.
        code: String,
        /// Addresses of the other home, each a host with an optional port; they are tried in turn.
        #[arg(required = true)]
        addresses: Vec<String>,
        /// Call the other home by this name here, for example if this home or a friend has the same name.
        #[arg(long = "as", value_name = "NAME")]
        name: Option<HomeName>,
        /// Confirm without asking that both people read the same words.
        #[arg(long, short)]
        yes: bool,
    },
    /// Confirm a new friend, or that a friend's home was recovered or rescued or has a new recovery kit.
    Confirm {
        /// Name of the friend's home.
        home: HomeName,
        /// Words of the friend's new recovery kit, if it reports several: "one two three four".
        #[arg(long)]
        words: Option<String>,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
    /// List friends: whether they are reachable, the space they use, and the last backups.
    Ls(Output),
    /// Change a friend's addresses.
    Readdress {
        /// Name of the friend's home.
        home: HomeName,
        /// New addresses, each a host with an optional port, or GATEWAY/HOME.
        #[arg(required = true)]
        addresses: Vec<String>,
    },
    /// Remove a friend; each home loses access to its backups at the other one.
    Rm {
        /// Name of the friend's home.
        home: HomeName,
        /// Also delete the friend's backups here, for good; works for a friend that was already removed.
        #[arg(long)]
        delete_data: bool,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
}

pub fn main(paths: &Paths, verb: FriendCommand) -> Result<(), CommandError> {
    match verb {
        FriendCommand::Invite { ttl, no_wait, name, yes } => {
            crate::arguments::duration_s(&ttl)?;
            offer_vault(paths, yes, "This home has no vault for a friend to connect to. Set one up?")?;
            invite(paths, &ttl, name, no_wait, yes).map(suggest_backup)
        }
        FriendCommand::Accept { code, addresses, name, yes } => accept(paths, code, addresses, name, yes),
        FriendCommand::Confirm { home, words, yes } => confirm(paths, &home, words.as_deref(), yes),
        FriendCommand::Ls(output) => list(paths, output.format),
        FriendCommand::Readdress { home, addresses } => {
            client::call(paths, request::ReaddressFriend { home: home.clone(), addresses })?;
            eprintln!("Changed the addresses of {home}.");
            Ok(())
        }
        FriendCommand::Rm { home, delete_data, yes } => remove::main(paths, &home, delete_data, yes),
    }
}

fn friends(paths: &Paths, look: bool) -> Result<FriendList, CommandError> {
    client::call(paths, request::Friends { look })
}

fn offer_vault(paths: &Paths, yes: bool, question: &str) -> Result<(), CommandError> {
    if yes || !can_ask() {
        return Ok(());
    }
    let has_vault = vault::has_vault(&client::call(paths, request::State)?);
    if has_vault || !confirmed(question)? {
        return Ok(());
    }

    vault::add(
        paths,
        "home.yaml".as_ref(),
        [None; 2],
        &Consent { dry_run: false, yes: false, keep_overrides: true },
    )
}

fn suggest_backup(friend: Option<HomeName>) {
    if let Some(name) = friend {
        eprintln!("`thermidor add backup --to {name}` backs this home up there.");
    }
}

/// Prints an invitation code and waits for its use. Returns the new friend, once it is confirmed.
pub(crate) fn invite(
    paths: &Paths,
    ttl: &str,
    name: Option<HomeName>,
    no_wait: bool,
    yes: bool,
) -> Result<Option<HomeName>, CommandError> {
    let ttl_s = crate::arguments::duration_s(ttl)?;
    let before = friends(paths, false)?;
    let invitation: FriendInvitation = client::call(paths, request::InviteFriend { ttl_s, name })?;

    print_line(&invitation.code);
    eprintln!("Valid for {ttl}, for one try. Give it to the other person by voice, not by mail. They run:");
    eprintln!("    thermidor friend accept {} {}", invitation.code, invitation.addresses.join(" "));
    if thermidor_transport::are_private(&invitation.addresses) {
        eprintln!(
            "warning: a friend outside your network can't reach that address. Forward its port in your router, and put \
             your public address or name into the vault's `addresses:`. A home without one needs `gateway:`"
        );
    }
    if no_wait {
        return Ok(None);
    }

    eprintln!(
        "Waiting for them. After Ctrl-C the code stays valid; `thermidor friend ls` shows who used it."
    );
    let paired = invite_wait::wait(&mut Daemon(paths), &before.items, &invitation)?;
    compare_words(paths, &paired.home, &paired.words, yes)
}

/// This radiator's daemon.
struct Daemon<'a>(&'a Paths);

impl invite_wait::InviteEnvironment for Daemon<'_> {
    fn poll(&mut self) -> Result<FriendList, CommandError> {
        friends(self.0, false)
    }

    fn pause(&mut self) {
        std::thread::sleep(invite_wait::POLL_INTERVAL);
    }

    fn now_ms(&self) -> u64 {
        unix_ms()
    }

    fn notify(&mut self, text: &str) {
        eprintln!("{text}");
    }
}

fn accept(
    paths: &Paths,
    code: String,
    addresses: Vec<String>,
    name: Option<HomeName>,
    yes: bool,
) -> Result<(), CommandError> {
    if Code::read(&code).is_err()
        && let Some((last, others)) = addresses.split_last()
        && Code::read(last).is_ok()
    {
        let addresses = [std::slice::from_ref(&code), others].concat().join(" ");
        return Err(CommandError::new("the code and the address are swapped: the code comes first")
            .with_hint(format!("run `thermidor friend accept {last} {addresses}`")));
    }

    if Code::read(&code).is_ok() {
        offer_vault(
            paths,
            yes,
            "This home has no vault, so it can't keep that friend's backups. Set one up first?",
        )?;
    }

    let paired: PairedHome = client::call(paths, request::AcceptFriend { code, addresses, name })?;
    if paired.addresses.is_empty() {
        eprintln!(
            "{} lends no space: it can keep its backups here, but keeps none of this home's.",
            paired.home
        );
    }
    compare_words(paths, &paired.home, &paired.words, yes).map(suggest_backup)
}

/// Shows the words, and confirms the friend once the user agrees that both people read the same ones.
fn compare_words(
    paths: &Paths,
    home: &str,
    words: &[String; 4],
    yes: bool,
) -> Result<Option<HomeName>, CommandError> {
    eprintln!("Connected to {home}. The other person must see the same words:");
    print_line(&format!("    {}", words.join(" ")));

    let later = format!(
        "Compare the words by voice, then run `thermidor friend confirm {home}` here. The other home confirms too."
    );
    if !yes && !can_ask() {
        eprintln!("{later}");
        return Ok(None);
    }
    if !yes && !confirmed("Does the other person see the same words?")? {
        eprintln!(
            "Not confirmed. If the words differ, somebody intercepts the connection: run `thermidor friend rm {home}` \
             here, and have the other home remove this one too. {later}"
        );
        return Ok(None);
    }

    let home = HomeName::new(home).map_err(refused)?;
    client::call(paths, request::ConfirmFriend { home: home.clone(), words: words.clone() })?;
    eprintln!("{home} is now a friend.");
    Ok(Some(home))
}

fn find_friend(paths: &Paths, home: &HomeName, look: bool) -> Result<FriendLine, CommandError> {
    let list = friends(paths, look)?;
    list.items.into_iter().find(|line| line.home == home.as_str()).ok_or_else(|| {
        CommandError::new(format!("{home} is not a friend"))
            .with_hint("`thermidor friend ls` lists all friends")
    })
}

/// Returns the words of the new kit that the user means, among the kits that a friend reports.
fn select_kit_claim<'a>(line: &'a FriendLine, words: Option<&str>) -> Result<&'a [String; 4], CommandError> {
    let all = || line.kit_claims.iter().map(|words| format!("    {}", words.join(" "))).collect::<Vec<_>>();
    let meant: Vec<&[String; 4]> = match words {
        Some(words) => {
            let words: Vec<String> = words.split_whitespace().map(str::to_lowercase).collect();
            line.kit_claims.iter().filter(|claim| claim[..] == words[..]).collect()
        }
        None => line.kit_claims.iter().collect(),
    };

    match (&meant[..], words) {
        ([one], _) => Ok(one),
        (_, Some(_)) => Err(CommandError::new(format!(
            "{} reports no kit with those words, but:\n{}",
            line.home,
            all().join("\n")
        ))),
        (_, None) => Err(CommandError::new(format!(
            "{} reports several new kits; somebody who found its old kit created all but one of them:\n{}",
            line.home,
            all().join("\n")
        ))
        .with_hint(format!(
            "call its admin, and ask for the words that `thermidor kit show` prints there; then run \
             `thermidor friend confirm {} --words \"...\"`",
            line.home
        ))),
    }
}

fn confirm_kit(paths: &Paths, line: &FriendLine, words: Option<&str>, yes: bool) -> Result<(), CommandError> {
    let claim = select_kit_claim(line, words)?;
    let home = HomeName::new(&line.home).map_err(refused)?;
    eprintln!(
        "{home} reports a new recovery kit. A thief with the old kit could do the same, but with other words. Call its \
         person: `thermidor kit show` must print these words there: {}",
        claim.join(" ")
    );
    ensure_compared(&home, "Did its admin read these words to you?", yes)?;
    client::call(paths, request::ConfirmKit { home: home.clone(), words: claim.clone() })?;
    eprintln!("Confirmed the new recovery kit of {home}. Its old kit is refused from now on.");
    Ok(())
}

fn ensure_compared(home: &HomeName, question: &str, yes: bool) -> Result<(), CommandError> {
    let hint = format!("`thermidor friend confirm {home} --yes` confirms it without asking");
    if yes { Ok(()) } else { ensure_confirmed(question, Some(&hint)) }
}

fn confirm(paths: &Paths, home: &HomeName, words: Option<&str>, yes: bool) -> Result<(), CommandError> {
    let line = find_friend(paths, home, false)?;
    if !line.confirmed {
        eprintln!("The person of {home} must see the same words: {}", line.words.join(" "));
        ensure_compared(home, "Do they?", yes)?;
        client::call(paths, request::ConfirmFriend { home: home.clone(), words: line.words })?;
        eprintln!("{home} is now a friend.");
        return Ok(());
    }

    if !line.kit_claims.is_empty() {
        return confirm_kit(paths, &line, words, yes);
    }

    let Some(generation) = line.claims else {
        eprintln!("{home} is already a friend, and there is nothing to confirm.");
        return Ok(());
    };
    eprintln!(
        "{home} reports that it was recovered or rescued. A thief with its recovery kit could report the same. Once you \
         confirm, only the new home can use its backups here; the earlier one is refused."
    );
    ensure_compared(home, "Has your friend confirmed this, by phone or in person?", yes)?;
    client::call(paths, request::ConfirmGeneration { home: home.clone(), generation })?;
    eprintln!("Confirmed the recovery of {home}: it can write backups here again.");
    Ok(())
}

fn row(line: &FriendLine) -> [String; 7] {
    let size = |n: Option<u64>| n.map_or("-".into(), bytes);
    let state = match (line.confirmed, line.claims) {
        (false, _) => format!("not confirmed: `thermidor friend confirm {}`", line.home),
        (true, Some(_)) => {
            format!("reports a recovery: `thermidor friend confirm {}`", line.home)
        }
        (true, None) if !line.kit_claims.is_empty() => {
            format!("reports a new recovery kit: `thermidor friend confirm {}`", line.home)
        }
        (true, None) => line.reach.clone(),
    };
    [
        line.home.clone(),
        state,
        size(line.lent_bytes),
        size(line.used_bytes),
        time_or_dash(line.newest_here_ms),
        time_or_dash(line.newest_there_ms),
        time_or_dash(line.proven_there_ms),
    ]
}

#[derive(Serialize)]
struct FriendListing {
    version: u32,
    items: Vec<FriendLine>,
    left: Vec<RemovedFriendLine>,
}

fn list(paths: &Paths, format: Format) -> Result<(), CommandError> {
    let list = friends(paths, true)?;
    if let Some(problem) = &list.vault_error {
        eprintln!("warning: the space that friends use here is unknown: {problem}");
    }
    match format {
        Format::Table => {
            let header = ["FRIEND", "STATE", "LENT", "USED", "LAST BACKUP HERE", "OURS THERE", "VERIFIED"];
            print_line(&table(
                header,
                list.items.iter().map(row).chain(list.removed.iter().map(remove::row)),
            ));
            Ok(())
        }
        format => print(&FriendListing { version: VERSION, items: list.items, left: list.removed }, format),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> [String; 4] {
        let all: Vec<String> = text.split(' ').map(String::from).collect();
        all.try_into().unwrap()
    }

    fn line(kit_claims: &[&str]) -> FriendLine {
        FriendLine {
            home: "alice".into(),
            words: words("a b c d"),
            confirmed: true,
            generation: 1,
            kit_claims: kit_claims.iter().map(|claim| words(claim)).collect(),
            reach: "reachable".into(),
            ..FriendLine::default()
        }
    }

    #[test]
    fn of_two_new_kits_the_words_select_one() {
        let one = line(&["one two three four"]);
        assert_eq!(select_kit_claim(&one, None).unwrap(), &one.kit_claims[0]);
        let two = line(&["one two three four", "five six seven eight"]);
        let asked = select_kit_claim(&two, None).unwrap_err();
        assert!(asked.text.contains("    one two three four\n    five six seven eight"), "{asked}");
        assert!(asked.hint.as_ref().unwrap().contains("friend confirm alice --words"), "{asked:?}");
        assert_eq!(select_kit_claim(&two, Some("Five six  seven eight")).unwrap(), &two.kit_claims[1]);
        let none = select_kit_claim(&two, Some("five six seven nine")).unwrap_err().to_string();
        assert!(none.contains("no kit with those words"), "{none}");
        assert!(row(&two)[1].contains("thermidor friend confirm alice"));
        assert_eq!(row(&line(&[]))[1], "reachable");
    }
}
