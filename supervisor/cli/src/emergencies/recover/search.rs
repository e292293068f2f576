//! Finds the newest export of a lost home among its places and friends.

use super::places::{connect_to_place, exported_login};
use crate::arguments::refused;
use crate::backups::place_login::PlaceLogin;
use anyhow::{Context as _, anyhow};
use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use thermidor_api::CommandError;
use thermidor_backup::home_export::{FOLDER, HomeExport};
use thermidor_backup::recovery_kit::{Friend, Kit};
use thermidor_backup::restic::{Repository, Restic, ResticError, ResticSettings, Restore, Snapshot};
use thermidor_backup::vault::{Folder, VaultClient};
use thermidor_backup::vault_connection::{KitConnector, VaultConnection};
use thermidor_host::clock::unix_ms;
use thermidor_model::State;
use thermidor_model::friends::ADDRESSES_MAX;
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::timing::CLOCKS_APART_MAX_MS;
use thermidor_transport::{ConnectError, DialError};

/// The search for the home's export.
pub(super) struct ExportSearch<'a> {
    /// For restic's cache and the restored export.
    pub dir: PathBuf,
    pub kit: &'a Kit,
    pub as_of: Option<u64>,
    pub accept_older: bool,
    /// The highest generation that has made one of the snapshots seen so far.
    pub last_generation: Cell<u64>,
}

pub(super) struct FoundExport {
    pub home: HomeExport,
    pub from: HomeName,
    /// The current time.
    pub now: UnixMs,
    /// Those that have worked.
    pub logins: BTreeMap<HomeName, PlaceLogin>,
}

#[derive(Default)]
struct Answers {
    offers: Vec<ExportOffer>,
    /// The current time, by the latest of all clocks.
    now: UnixMs,
    /// Friends that answered, each with the addresses that were tried.
    met: BTreeMap<HomeName, Vec<String>>,
    logins: BTreeMap<HomeName, PlaceLogin>,
    /// Friends and places that were asked by name, whether they answered or not.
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

    fn is_unasked(&self, name: &HomeName) -> bool {
        !self.met.contains_key(name) && !self.asked.contains(name)
    }

    fn add(&mut self, (vault, home, found): (HomeName, HomeName, Vec<ExportOffer>)) {
        if found.is_empty() {
            let text = format!("{vault} has no backup of the home {home} itself");
            eprintln!("{text}");
            self.empty.push(text);
        }
        self.now = found.iter().map(|offer| offer.now).fold(self.now, UnixMs::max);
        self.offers.extend(found);
    }

    /// Friends of the home that were not asked yet.
    fn others(&self, home: &State) -> Vec<Friend> {
        let others = home.friends.iter().filter(|(name, friend)| friend.lends() && self.is_unasked(name));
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
pub(super) fn plausible_now(newest: UnixMs, here: UnixMs, friends: UnixMs) -> UnixMs {
    if here <= newest {
        friends.clamp(newest + 1, newest + CLOCKS_APART_MAX_MS)
    } else if friends > newest && here.saturating_sub(friends) > CLOCKS_APART_MAX_MS {
        friends
    } else {
        here
    }
}

impl ExportSearch<'_> {
    /// Returns the newest export that can be read.
    pub async fn find(
        &self,
        places: &[PlaceLogin],
        friends: &[Vec<String>],
        listed: &[Friend],
    ) -> Result<FoundExport, CommandError> {
        thermidor_backup::home_export::make_private(&self.dir).map_err(refused)?;
        let restic =
            Restic::find(ResticSettings::for_restore(self.dir.join("cache"))).await.map_err(refused)?;
        let mut answers = Answers::default();
        for login in places {
            self.ask_place(&restic, None, login, &mut answers).await;
        }
        self.ask_all(&restic, friends, listed, &mut answers).await;
        while let Some(offer) = answers.newest() {
            let home = match self.take(&restic, &offer).await {
                Ok(home) => home,
                Err(why) => {
                    answers.trouble(format!(
                        "the backup of {} at {} can't be used: {why:#}",
                        offer.snapshot.time, offer.vault
                    ));
                    continue;
                }
            };
            // However young this one looks, another friend may have a newer one. With --as-of the user chose the time.
            if self.as_of.is_none() {
                let others = answers.others(&home.state);
                let places = Vec::from_iter(
                    home.state
                        .backup_places()
                        .filter(|(name, _)| answers.is_unasked(name) && !answers.logins.contains_key(*name)),
                );
                if !others.is_empty() || !places.is_empty() {
                    answers.offers.push(offer);
                    for (name, place) in places {
                        self.ask_place(&restic, Some(name), &exported_login(&home, place), &mut answers)
                            .await;
                    }
                    self.ask_all(&restic, &[], &others, &mut answers).await;
                    continue;
                }
                if !self.accept_older && !answers.troubles.is_empty() {
                    return Err(maybe_older(&offer, answers.now, &answers.troubles));
                }
            }
            return Ok(FoundExport {
                home: with_ways(home, &answers.met),
                from: offer.vault,
                now: answers.now,
                logins: answers.logins,
            });
        }
        if answers.met.is_empty() && answers.logins.is_empty() {
            let text = format!(
                "no place or friend could be asked for a backup; nothing was changed here. {}",
                answers.troubles.join("; ")
            );
            let error = refused(text);
            return Err(if friends.is_empty() && listed.is_empty() {
                error
            } else {
                error.with_hint(
                "a friend whose gateway was the lost home is reached only inside its own network, with `--friend HOST`; \
                 `--from FOLDER` reads a backup disk, or a copy of a friend's vault",
            )
            });
        }
        answers.troubles.extend(answers.empty);
        answers.troubles.extend(self.as_of.map(|_| "`--as-of` has left out all later backups".into()));
        Err(refused(format!(
            "no place or friend has a usable backup of the home; nothing was changed here. {}",
            answers.troubles.join("; ")
        )))
    }

    /// `name` is that of the place which should be at this address.
    async fn ask_place(
        &self,
        restic: &Restic,
        name: Option<&HomeName>,
        login: &PlaceLogin,
        answers: &mut Answers,
    ) {
        answers.asked.extend(name.cloned());
        let connected = connect_to_place(login, self.kit).await.and_then(|connection| {
            anyhow::ensure!(
                name.is_none_or(|name| *name == connection.vault),
                "{} is there instead",
                connection.vault
            );
            Ok(connection)
        });
        match self.ask(restic, connected).await {
            Ok(answer) => {
                answers.logins.insert(answer.0.clone(), login.clone());
                answers.add(answer);
            }
            Err(why) => {
                let whose = name.map(|name| format!("{name} at ")).unwrap_or_default();
                answers.trouble(format!("{whose}{}: {why:#}", login.place.address));
            }
        }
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
            match self.ask(restic, KitConnector(self.kit).open(ways).await).await {
                Ok(answer) => {
                    // A copy of its vault may be old.
                    if !answer.2.is_empty() {
                        answers.logins.remove(&answer.0);
                    }
                    answers.met.entry(answer.0.clone()).or_default().extend(ways.iter().cloned());
                    answers.add(answer);
                }
                Err(why) if name.is_some_and(|name| answers.logins.contains_key(name)) => {
                    eprintln!(
                        "warning: the copy of the vault is used, because {} can't be asked: {why:#}",
                        ways.join(", ")
                    );
                }
                Err(why) => {
                    let whose = name.map(|name| format!("{name}, ")).unwrap_or_default();
                    answers.trouble(format!("{whose}{}: {why:#}", ways.join(", ")));
                }
            }
        }
    }

    /// Returns the friend's name, the name by which it knows this home, and its backups of the home itself, the newest
    /// first.
    async fn ask(
        &self,
        restic: &Restic,
        connected: anyhow::Result<VaultConnection>,
    ) -> anyhow::Result<(HomeName, HomeName, Vec<ExportOffer>)> {
        let connection = connected.map_err(not_let_in)?;
        let claimed = connection.place().map_or(0, |place| place.last_writer.generation);
        self.last_generation.set(self.last_generation.get().max(claimed));
        let vault = connection.vault.clone();
        let home = connection.home.clone();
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
        eprintln!(
            "{vault} has a backup of {home} from {}.",
            snapshots[0].0.time.strftime("%Y-%m-%d %H:%M UTC")
        );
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
    ) -> anyhow::Result<Vec<(Snapshot, Option<u64>)>> {
        let snapshots = match restic.snapshots(&self.repository(connection, view)?).await {
            Err(ResticError::Missing) => Vec::new(),
            snapshots => snapshots.map_err(|e| cause_of(e, connection))?,
        };
        let generations = snapshots.iter().filter_map(Snapshot::order).map(|order| order.generation);
        self.last_generation.set(generations.fold(self.last_generation.get(), u64::max));
        let is_wanted = |snapshot: &Snapshot| {
            view.is_some()
                || self.as_of.is_none_or(|end| i128::from(snapshot.time.as_second()) <= i128::from(end))
        };
        Ok(snapshots.into_iter().rev().filter(is_wanted).take(3).map(|snapshot| (snapshot, view)).collect())
    }

    fn repository(&self, connection: &VaultConnection, as_of: Option<u64>) -> anyhow::Result<Repository> {
        let folder =
            Folder::new(FOLDER).with_context(|| format!("invalid name of a vault's folder: {FOLDER}"))?;
        let key = self.kit.repository(&connection.vault)?;
        Ok(Repository {
            at: connection.local_address(),
            home: connection.home.clone(),
            folder,
            password: None,
            key,
            as_of,
        })
    }

    async fn take(&self, restic: &Restic, offer: &ExportOffer) -> anyhow::Result<HomeExport> {
        let target = self.dir.join(offer.snapshot.id.as_str());
        thermidor_backup::home_export::make_private(&target)?;
        let restore =
            Restore { snapshot: offer.snapshot.id.clone(), target: target.clone(), only: None, verify: true };
        restic
            .restore(&self.repository(&offer.connection, offer.view)?, &restore)
            .await
            .map_err(|e| cause_of(e, &offer.connection))?;
        let home = HomeExport::read_from(&target, self.kit)?;
        // A place keeps the name that the home had when it was prepared.
        if offer.connection.place().is_none() && home.state.name_at(&offer.vault) != Some(&offer.home) {
            anyhow::bail!("it belongs to another home");
        }
        Ok(home)
    }
}

/// An older export is not used without asking: it would bring back old accounts, passwords, friends and backup records,
/// and later backups would contain them too.
fn maybe_older(offer: &ExportOffer, now: UnixMs, troubles: &[String]) -> CommandError {
    let age = now.saturating_sub(u64::try_from(offer.snapshot.time.as_millisecond()).unwrap_or_default());
    let vault = &offer.vault;
    let time = offer.snapshot.time.strftime("%Y-%m-%d %H:%M UTC");
    let hours = age / 3_600_000;
    let age = if hours < 48 { format!("{hours} hours") } else { format!("{} days", hours / 24) };
    refused(format!(
        "the newest available backup of the home is from {time}, {age} ago, at {vault}; there may be a newer one \
         elsewhere: {}. Nothing was changed here",
        troubles.join("; ")
    ))
    .with_hint(format!(
        "fix that and try again; if an address has changed, give the new one with `--from` or `--friend`. Or \
         add `--accept-older`: accounts, passwords and home.yaml will be as they were on {time}"
    ))
}

/// Adds the addresses at which friends answered just now: they may have changed since the backup.
pub(super) fn with_ways(mut home: HomeExport, met: &BTreeMap<HomeName, Vec<String>>) -> HomeExport {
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

/// When the connection fails, restic only sees that its local server does not answer.
fn cause_of(error: ResticError, connection: &VaultConnection) -> anyhow::Error {
    connection.last_error().map_or_else(|| error.into(), anyhow::Error::msg)
}

/// Why a friend refuses this recovery kit.
fn not_let_in(error: anyhow::Error) -> anyhow::Error {
    let is_stranger = |failed: &ConnectError| matches!(failed, ConnectError::NotKnown);
    match error.downcast_ref::<DialError>() {
        Some(DialError(all)) if all.iter().any(|(_, failed)| is_stranger(failed)) => anyhow!(
            "{error:#}; if the recovery kit was replaced, try the other paper: a friend accepts only the kit that it \
             confirmed last"
        ),
        _ => error,
    }
}
