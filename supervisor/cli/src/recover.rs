//! `recover`: recreates the home on a bare machine, from the recovery kit and a friend's backup.

mod shares;

use crate::arguments::{listen_address, refused};
use crate::output::print_line;
use crate::restore::mail_devices;
use crate::text_file;
use clap::Args;
use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use thermidor_api::CommandError;
use thermidor_app_data::context_files::ContextFiles;
use thermidor_backup::home_export::{FOLDER, HomeExport};
use thermidor_backup::recovery_kit::{EnteredKit, Friend, Kit};
use thermidor_backup::restic::{Repository, Restic, ResticError, ResticSettings, Restore, Snapshot};
use thermidor_backup::transport::{ConnectError, DialError};
use thermidor_backup::vault::{Folder, VaultClient};
use thermidor_backup::vault_connection::{KitConnector, VaultConnection};
use thermidor_host::clock::unix_ms;
use thermidor_host::error_chain::chain;
use thermidor_host::paths::Paths;
use thermidor_model::friends::ADDRESSES_MAX;
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::spec::VolumeDriver;
use thermidor_model::timing::CLOCKS_APART_MAX_MS;
use thermidor_model::{RadiatorName, State};
use thermidor_raft::{ExportedKeys, RecoverOptions};

/// Longest text that is read, bytes: more than twice what all pages of a split need.
const PAPER_MAX: u64 = 256 << 10;

#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// File with the recovery kit's page or words; `-` reads them from the terminal or standard input.
    #[arg(long, value_name = "FILE", required_unless_present = "share")]
    kit: Option<PathBuf>,
    /// File with a share of a split recovery kit, instead of --kit; repeat for each share, or use `-`.
    #[arg(long, value_name = "FILE", conflicts_with = "kit")]
    share: Vec<PathBuf>,
    /// Address of a friend who keeps the backups; repeat for several. Friends on the kit's page are asked too.
    #[arg(long, value_name = "HOST[:PORT]")]
    friend: Vec<String>,
    /// Name of this radiator.
    #[arg(long, value_name = "NAME")]
    radiator: RadiatorName,
    /// Address of this radiator in the home's network, with an optional port; detected if omitted.
    #[arg(long, value_name = "IP[:PORT]")]
    listen: Option<String>,
    /// Use the backups as they were at this time: a date like 2026-11-25, or a duration ago like 3d.
    #[arg(long, value_name = "TIME")]
    as_of: Option<String>,
    /// Confirm that no radiator of the old home runs, and that none will return as it was.
    #[arg(long)]
    others_are_unplugged: bool,
    /// Accept the newest backup that is available, even if an unreachable friend may have a newer one.
    #[arg(long)]
    accept_older: bool,
}

pub fn main(paths: &Paths, args: &RecoverArgs) -> Result<(), CommandError> {
    if thermidor_raft::Identity::exists(&paths.data) {
        return Err(refused(thermidor_raft::RecoverError::Already(paths.data.clone())));
    }
    if !args.others_are_unplugged {
        return Err(refused(
            "this creates the home again; if a radiator of the old one still ran, both homes would run \
             at once",
        )
        .with_hint("unplug all old radiators, then add `--others-are-unplugged`"));
    }
    let listen = listen_address(args.listen.as_deref())?;
    let as_of = args.as_of.as_deref().map(super::restore::moment_s).transpose()?;
    let paper = match &args.kit {
        Some(kit) => EnteredKit::read(&read_paper(kit)?).map_err(refused)?,
        None => shares::read_kit(&args.share, typed)?,
    };
    if args.friend.is_empty() && paper.friends.is_empty() {
        return Err(refused("no address of a friend who keeps the backups is known")
            .with_hint("give one with `--friend HOST[:PORT]`"));
    }
    paths.create().map_err(|e| refused(format!("can't create {}: {e}", paths.data.display())))?;
    let wanted = RecoverGoal {
        kit: paper.kit,
        friends: args.friend.iter().map(|address| vec![address.clone()]).collect(),
        listed: paper.friends,
        as_of,
        accept_older: args.accept_older,
        radiator: args.radiator.clone(),
        listen,
        is_asked: std::io::stdin().is_terminal(),
    };
    let awaited = crate::waiting_daemon::daemon_is_waiting(paths);
    crate::listen_address::save_listen_address(paths, listen)?;
    let done = crate::arguments::runtime()?.block_on(recover(paths, wanted))?;
    print_line(&done);
    eprintln!(
        "{}",
        crate::waiting_daemon::next_steps(paths, awaited, "run `thermidor invite` for each further machine")
    );
    Ok(())
}

struct RecoverGoal {
    kit: Kit,
    /// Addresses of friends whose names are not known yet.
    friends: Vec<Vec<String>>,
    /// Friends that the kit's page names.
    listed: Vec<Friend>,
    as_of: Option<u64>,
    accept_older: bool,
    radiator: RadiatorName,
    listen: SocketAddr,
    /// Whether a person can answer questions.
    is_asked: bool,
}

/// Finds the home's export at a friend and recreates the home here. Returns the report for the user.
async fn recover(paths: &Paths, wanted: RecoverGoal) -> Result<String, CommandError> {
    let RecoverGoal { kit, friends, listed, as_of, accept_older, radiator, listen, is_asked } = wanted;
    let desk = ExportSearch {
        dir: paths.data.join("recover"),
        kit: &kit,
        as_of,
        accept_older,
        last_generation: Cell::new(0),
    };
    let found = desk.find(&friends, &listed).await;
    // The folder holds the home's state unencrypted.
    let cleaned = std::fs::remove_dir_all(&desk.dir);
    let (mut found, from, now) = found?;
    if let Err(e) = cleaned {
        eprintln!(
            "warning: can't delete {}, which holds the home's secrets; delete it by hand: {e}",
            desk.dir.display()
        );
    }
    if unix_ms().saturating_sub(now) > CLOCKS_APART_MAX_MS {
        eprintln!(
            "warning: this machine's clock is more than a day ahead of the friends', so theirs was used: check it"
        );
    }
    if found.state.mail_volumes().next().is_some() {
        mail_devices::warn(&mail_devices::before_loss("the last backup"), is_asked)?;
    }
    // An export from before an earlier recovery must not found that generation a second time.
    found.state.generation = found.state.generation.max(desk.last_generation.get());
    move_contexts_to_files(paths, &mut found.state);
    let options = RecoverOptions {
        data: paths.data.clone(),
        keys: ExportedKeys { authority_key_pem: found.authority_key_pem, home_keys: found.home_keys },
        state: found.state,
        radiator: radiator.clone(),
        address: listen,
    };
    let begins = thermidor_raft::recover_at(options, now).await.map_err(refused)?;
    Ok(next(&begins, &radiator, &from))
}

/// An export has the build contexts inside its state. One that can't be stored as a file stays there, and works as well.
fn move_contexts_to_files(paths: &Paths, state: &mut State) {
    let files = ContextFiles::of(paths);
    state.contexts.retain(|hash, bytes| files.write(hash, &bytes[..]).is_err());
}

/// Reads the page or the words.
pub(crate) fn read_paper(from: &Path) -> Result<String, CommandError> {
    if from == Path::new("-") {
        return typed("Type the 24 words, then an empty line:").map(|(text, _)| text);
    }
    let read = std::fs::File::open(from).and_then(|file| text_file::read_all(file.take(PAPER_MAX)));
    read.map_err(|e| refused(format!("can't read {}: {e}", from.display())))
}

/// Why a friend refuses this recovery kit.
fn not_let_in(error: &anyhow::Error) -> String {
    let is_stranger = |failed: &ConnectError| matches!(failed, ConnectError::NotKnown);
    let hint = match error.downcast_ref::<DialError>() {
        Some(DialError(all)) if all.iter().any(|(_, failed)| is_stranger(failed)) => {
            "; if the recovery kit was replaced, try the other paper: a friend accepts only the kit that it confirmed \
             last"
        }
        _ => "",
    };
    format!("{error:#}{hint}")
}

/// Reads from the terminal until an empty line, or all of standard input if that is no terminal. The flag tells whether
/// the user can be asked again.
fn typed(prompt: &str) -> Result<(String, bool), CommandError> {
    let mut text = String::new();
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        text = text_file::read_all(stdin.lock().take(PAPER_MAX)).map_err(refused)?;
        return Ok((text, false));
    }
    eprintln!("{prompt}");
    for line in stdin.lines() {
        let line = line.map_err(refused)?;
        if line.trim().is_empty() && !text.is_empty() {
            return Ok((text, true));
        }
        text.push_str(&line);
        text.push('\n');
    }
    Ok((text, false))
}

/// The search for the home's export.
struct ExportSearch<'a> {
    /// For restic's cache and the restored export.
    dir: PathBuf,
    kit: &'a Kit,
    as_of: Option<u64>,
    accept_older: bool,
    /// The highest generation that has made one of the snapshots seen so far.
    last_generation: Cell<u64>,
}

#[derive(Default)]
struct Answers {
    offers: Vec<ExportOffer>,
    /// The current time, by the latest of all clocks.
    now: UnixMs,
    /// Friends that answered, each with the addresses that were tried.
    met: BTreeMap<HomeName, Vec<String>>,
    /// Friends that were asked by name, whether they answered or not.
    asked: BTreeSet<HomeName>,
    /// Reasons why a newer backup may exist: friends that could not be asked, and backups that could not be read.
    troubles: Vec<String>,
    /// Friends that answered and have no backup of the home.
    empty: Vec<String>,
}

impl Answers {
    fn trouble(&mut self, text: String) {
        eprintln!("warning: {text}");
        self.troubles.push(text);
    }

    /// Removes and returns the newest offer.
    fn newest(&mut self) -> Option<ExportOffer> {
        let now = self.now;
        self.offers.sort_by_key(|offer| Reverse(offer.snapshot.rank(now)));
        (!self.offers.is_empty()).then(|| self.offers.remove(0))
    }

    /// Friends of the home that were not asked yet.
    fn others(&self, home: &State) -> Vec<Friend> {
        let is_other = |name: &HomeName| !self.met.contains_key(name) && !self.asked.contains(name);
        let others = home.friends.iter().filter(|(name, friend)| friend.lends() && is_other(name));
        let others = others.map(|(name, friend)| Friend {
            home: name.clone(),
            addresses: friend.identity.addresses.clone(),
        });
        others.collect()
    }
}

/// A snapshot of the home's export at one friend.
struct ExportOffer {
    vault: HomeName,
    home: HomeName,
    connection: VaultConnection,
    snapshot: Snapshot,
    /// The vault's view that has it: of a past time, or the present one.
    view: Option<u64>,
    /// By this machine's clock or the friend's: the clock of a bare machine may be wrong.
    now: UnixMs,
}

/// The current time. If this machine's clock is behind the newest backup, the friend's is used, but at most one day
/// after that backup, because it may be ahead. If both are after it and far apart, the earlier one is used: backups
/// until a time in the future would pass for those of the lost home.
fn plausible_now(newest: UnixMs, here: UnixMs, friends: UnixMs) -> UnixMs {
    if here <= newest {
        friends.clamp(newest + 1, newest + CLOCKS_APART_MAX_MS)
    } else if friends > newest && here.saturating_sub(friends) > CLOCKS_APART_MAX_MS {
        friends
    } else {
        here
    }
}

impl ExportSearch<'_> {
    /// Returns the newest export that can be read, the friend that has it, and the current time.
    async fn find(
        &self,
        friends: &[Vec<String>],
        listed: &[Friend],
    ) -> Result<(HomeExport, HomeName, UnixMs), CommandError> {
        thermidor_backup::home_export::make_private(&self.dir).map_err(refused)?;
        let restic =
            Restic::find(ResticSettings::for_restore(self.dir.join("cache"))).await.map_err(refused)?;
        let mut answers = Answers::default();
        self.ask_all(&restic, friends, listed, &mut answers).await;
        while let Some(offer) = answers.newest() {
            let home = match self.take(&restic, &offer).await {
                Ok(home) => home,
                Err(why) => {
                    answers.trouble(format!(
                        "the backup of {} at {} can't be used: {why}",
                        offer.snapshot.time, offer.vault
                    ));
                    continue;
                }
            };
            // However young this one looks, another friend may have a newer one. With --as-of the user chose the time.
            if self.as_of.is_none() {
                let others = answers.others(&home.state);
                if !others.is_empty() {
                    answers.offers.push(offer);
                    self.ask_all(&restic, &[], &others, &mut answers).await;
                    continue;
                }
                if !self.accept_older && !answers.troubles.is_empty() {
                    return Err(maybe_older(&offer, answers.now, &answers.troubles));
                }
            }
            return Ok((with_ways(home, &answers.met), offer.vault, answers.now));
        }
        answers.troubles.extend(answers.empty);
        Err(refused(format!(
            "no friend has a usable backup of the home; nothing was changed here. {}",
            answers.troubles.join("; ")
        )))
    }

    /// Asks each friend once: first the addresses that the user gave, then the named friends that have not answered
    /// yet.
    async fn ask_all(
        &self,
        restic: &Restic,
        friends: &[Vec<String>],
        named: &[Friend],
        answers: &mut Answers,
    ) {
        let is_named =
            |ways: &Vec<String>| named.iter().any(|f| ways.iter().all(|way| f.addresses.contains(way)));
        let typed = friends.iter().filter(|ways| !is_named(ways)).map(|ways| (None, ways));
        for (name, ways) in typed.chain(named.iter().map(|friend| (Some(&friend.home), &friend.addresses))) {
            if name.is_some_and(|name| answers.met.contains_key(name)) {
                continue;
            }
            answers.asked.extend(name.cloned());
            match self.ask(restic, ways).await {
                Ok((vault, home, found)) => {
                    if found.is_empty() {
                        let text = format!("{vault} has no backup of the home {home} itself");
                        eprintln!("{text}");
                        answers.empty.push(text);
                    }
                    answers.now = found.iter().map(|offer| offer.now).fold(answers.now, UnixMs::max);
                    answers.offers.extend(found);
                    answers.met.entry(vault).or_default().extend(ways.iter().cloned());
                }
                Err(why) => {
                    let whose = name.map(|name| format!("{name}, ")).unwrap_or_default();
                    answers.trouble(format!("{whose}{}: {why}", ways.join(", ")));
                }
            }
        }
    }

    /// Returns the friend's name, the name by which it knows this home, and its backups of the home itself, the newest
    /// first.
    async fn ask(
        &self,
        restic: &Restic,
        addresses: &[String],
    ) -> Result<(HomeName, HomeName, Vec<ExportOffer>), String> {
        let connection = KitConnector(self.kit).open(addresses).await.map_err(|e| not_let_in(&e))?;
        let (vault, home) = (connection.vault.clone(), connection.home.clone());
        let mut snapshots = self.newest_in(restic, &connection, None).await;
        // A view of the past has what was deleted since, but after two weeks it lacks the indexes that were replaced.
        if self.as_of.is_some() {
            snapshots = match (snapshots, self.newest_in(restic, &connection, self.as_of).await) {
                (Ok(present), Ok(past)) => Ok([present, past].concat()),
                (Ok(found), Err(why)) | (Err(why), Ok(found)) if found.is_empty() => Err(why),
                (present, past) => present.or(past),
            };
        }
        let snapshots = snapshots?;
        if snapshots.is_empty() {
            return Ok((vault, home, Vec::new()));
        }
        eprintln!("{vault} has a backup of {home} from {}.", snapshots[0].0.time);
        let friends =
            VaultClient::clock_at(connection.local_address(), &home, &vault).await.unwrap_or_default();
        // A snapshot from the future was made by a clock that was ahead.
        let dated = snapshots.iter().filter(|(s, _)| !s.is_ahead(unix_ms().max(friends)));
        let newest = dated.map(|(s, _)| s.time.as_millisecond()).max();
        let newest = newest.and_then(|ms| u64::try_from(ms).ok()).unwrap_or_default();
        let now = plausible_now(newest, unix_ms(), friends);
        let offer = |(snapshot, view)| ExportOffer {
            vault: vault.clone(),
            home: home.clone(),
            connection: connection.clone(),
            snapshot,
            view,
            now,
        };
        let offers = snapshots.into_iter().map(offer).collect();
        Ok((vault.clone(), home.clone(), offers))
    }

    /// The last snapshots up to the wanted time in one view of a vault, the newest first, each with that view. More
    /// than one, because an export that can't be read is replaced by the one before.
    async fn newest_in(
        &self,
        restic: &Restic,
        connection: &VaultConnection,
        view: Option<u64>,
    ) -> Result<Vec<(Snapshot, Option<u64>)>, String> {
        let snapshots = match restic.snapshots(&self.repository(connection, view)?).await {
            Err(ResticError::Missing) => Vec::new(),
            snapshots => snapshots.map_err(|e| connection.last_error().unwrap_or_else(|| e.to_string()))?,
        };
        let generations = snapshots.iter().filter_map(Snapshot::order).map(|order| order.generation);
        self.last_generation.set(generations.fold(self.last_generation.get(), u64::max));
        let is_wanted = |snapshot: &Snapshot| {
            view.is_some()
                || self.as_of.is_none_or(|end| i128::from(snapshot.time.as_second()) <= i128::from(end))
        };
        Ok(snapshots.into_iter().rev().filter(is_wanted).take(3).map(|snapshot| (snapshot, view)).collect())
    }

    fn repository(&self, connection: &VaultConnection, as_of: Option<u64>) -> Result<Repository, String> {
        let folder =
            Folder::new(FOLDER).ok_or_else(|| format!("invalid name of a vault's folder: {FOLDER}"))?;
        let key = self.kit.repository(&connection.vault).map_err(|e| e.to_string())?;
        Ok(Repository {
            at: connection.local_address(),
            home: connection.home.clone(),
            folder,
            password: None,
            key,
            as_of,
        })
    }

    async fn take(&self, restic: &Restic, offer: &ExportOffer) -> Result<HomeExport, String> {
        let target = self.dir.join(offer.snapshot.id.as_str());
        thermidor_backup::home_export::make_private(&target).map_err(|e| e.to_string())?;
        let restore =
            Restore { snapshot: offer.snapshot.id.clone(), target: target.clone(), only: None, verify: true };
        let blamed =
            |why: &dyn std::fmt::Display| offer.connection.last_error().unwrap_or_else(|| why.to_string());
        restic
            .restore(&self.repository(&offer.connection, offer.view)?, &restore)
            .await
            .map_err(|e| blamed(&e))?;
        let home = HomeExport::read_from(&target, self.kit).map_err(|e| chain(&e))?;
        if home.state.name_at(&offer.vault) != Some(&offer.home) {
            return Err("it belongs to another home".into());
        }
        Ok(home)
    }
}

/// An older export is not used without asking: it would bring back old accounts, passwords, friends and backup records,
/// and later backups would contain them too.
fn maybe_older(offer: &ExportOffer, now: UnixMs, troubles: &[String]) -> CommandError {
    let age = now.saturating_sub(u64::try_from(offer.snapshot.time.as_millisecond()).unwrap_or_default());
    let (vault, time, hours) =
        (&offer.vault, offer.snapshot.time.strftime("%Y-%m-%d %H:%M UTC"), age / 3_600_000);
    let age = if hours < 48 { format!("{hours} hours") } else { format!("{} days", hours / 24) };
    refused(format!(
        "the newest available backup of the home is from {time}, {age} ago, at {vault}; there may be a newer one \
         elsewhere: {}. Nothing was changed here",
        troubles.join("; ")
    ))
    .with_hint(format!(
        "fix that and try again; if a friend's address has changed, give the new one with `--friend HOST[:PORT]`. Or \
         add `--accept-older`: accounts, passwords and home.yaml will be as they were on {time}"
    ))
}

/// Adds the addresses at which friends answered just now: they may have changed since the backup.
fn with_ways(mut home: HomeExport, met: &BTreeMap<HomeName, Vec<String>>) -> HomeExport {
    for (name, ways) in met {
        let Some(friend) = home.state.friends.get_mut(name) else { continue };
        let known = &mut friend.identity.addresses;
        let new: Vec<String> = ways.iter().filter(|way| !known.contains(way)).cloned().collect();
        // A friend without addresses lends no space, and that stays so.
        if !known.is_empty() {
            known.extend(new);
            known.truncate(ADDRESSES_MAX);
        }
    }
    home
}

/// The report for the user: what was recovered, and what to do next.
fn next(state: &State, radiator: &RadiatorName, from: &HomeName) -> String {
    let home = state.home.as_ref().map(ToString::to_string).unwrap_or_default();
    let mut lines = vec![format!("{home} is recovered from {from}: {radiator} is now its only radiator.")];
    let declared: Vec<String> =
        state.spec().map(|s| s.radiators.keys().map(ToString::to_string).collect()).unwrap_or_default();
    if !declared.is_empty() && !declared.contains(&radiator.to_string()) {
        lines.push(format!(
            "home.yaml names {} and not {radiator}, so no service can run here: add it and run \
             `thermidor apply home.yaml`.",
            declared.join(", ")
        ));
    }
    for service in state.services.keys() {
        let own =
            |(_, v): (_, &thermidor_model::state::Volume)| !matches!(v.driver, VolumeDriver::Shared { .. });
        if state.blocked_by_restore(service).is_some() {
            lines.push(format!(
                "{service} starts once its data is restored; `thermidor status` shows the progress."
            ));
        } else if state.volumes_of(service).any(own) {
            lines.push(format!("{service} was never backed up: it starts with empty volumes."));
        }
    }
    for friend in state.friends.keys() {
        let there = state.name_at(friend).map(ToString::to_string).unwrap_or_default();
        lines.push(format!(
            "Backups at {friend} continue once its person has run `thermidor friend confirm {there}` there."
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests;
