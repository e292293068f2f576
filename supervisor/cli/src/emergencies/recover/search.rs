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
    /// The folder for restic's cache and the restored export.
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
    /// The logins of places that have worked.
    pub logins: BTreeMap<HomeName, PlaceLogin>,
}

#[derive(Default)]
struct SearchResults {
    offers: Vec<ExportOffer>,
    /// The current time, by the latest of all clocks.
    now: UnixMs,
    /// Friends that answered, each with the addresses that were tried.
    met: BTreeMap<HomeName, Vec<String>>,
    logins: BTreeMap<HomeName, PlaceLogin>,
    /// Friends and places that were queried by name, whether they responded or not.
    queried: BTreeSet<HomeName>,
    /// Reasons why a newer backup may exist: friends that could not be asked, and backups that could not be read.
    problems: Vec<String>,
    /// Friends that answered and have no backup of the home.
    empty: Vec<String>,
}

impl SearchResults {
    fn add_problem(&mut self, text: String) {
        eprintln!("warning: {text}");
        self.problems.push(text);
    }

    /// Removes and returns the newest offer.
    fn pop_newest(&mut self) -> Option<ExportOffer> {
        let now = self.now;
        self.offers.sort_by_key(|offer| Reverse(offer.snapshot.rank(now)));
        if self.offers.is_empty() { None } else { Some(self.offers.remove(0)) }
    }

    fn is_unqueried(&self, name: &HomeName) -> bool {
        !self.met.contains_key(name) && !self.queried.contains(name)
    }

    fn add(&mut self, VaultResponse { vault, home, offers: found }: VaultResponse) {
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
        let others = home.friends.iter().filter(|(name, friend)| friend.lends() && self.is_unqueried(name));
        let others = others.map(|(name, friend)| Friend {
            home: name.clone(),
            addresses: friend.identity.addresses.clone(),
        });
        others.collect()
    }
}

/// The backups of the home itself that one friend or place has.
struct VaultResponse {
    /// The name of the friend or place.
    vault: HomeName,
    /// The name by which the friend or place knows this home.
    home: HomeName,
    offers: Vec<ExportOffer>,
}

/// A snapshot of the home's export at one friend.
struct ExportOffer {
    vault: HomeName,
    home: HomeName,
    connection: VaultConnection,
    snapshot: Snapshot,
    /// The past time of the vault's view that has the snapshot, or `None` for the present view.
    view: Option<u64>,
    /// The current time, by this machine's clock or the friend's: the clock of a bare machine may be wrong.
    now: UnixMs,
}

/// The current time. If this machine's clock is behind the newest backup, the friend's is used, but at most one day
/// after that backup, because it may be ahead. If both are after it and far apart, the earlier one is used: backups
/// until a time in the future would pass for those of the lost home.
pub(super) fn plausible_now(newest: UnixMs, here: UnixMs, friend_now: UnixMs) -> UnixMs {
    if here <= newest {
        friend_now.clamp(newest + 1, newest + CLOCKS_APART_MAX_MS)
    } else if friend_now > newest && here.saturating_sub(friend_now) > CLOCKS_APART_MAX_MS {
        friend_now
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

        let mut results = SearchResults::default();
        for login in places {
            self.query_place(&restic, None, login, &mut results).await;
        }
        self.query_friends(&restic, friends, listed, &mut results).await;

        while let Some(offer) = results.pop_newest() {
            let home = match self.restore_export(&restic, &offer).await {
                Ok(home) => home,
                Err(error) => {
                    results.add_problem(format!(
                        "the backup of {} at {} can't be used: {error:#}",
                        offer.snapshot.time, offer.vault
                    ));
                    continue;
                }
            };

            // However young this export looks, another friend may have a newer one. With --as-of the user chose the
            // time.
            if self.as_of.is_none() {
                let others = results.others(&home.state);
                let places =
                    Vec::from_iter(home.state.backup_places().filter(|(name, _)| {
                        results.is_unqueried(name) && !results.logins.contains_key(*name)
                    }));
                if !others.is_empty() || !places.is_empty() {
                    results.offers.push(offer);
                    for (name, place) in places {
                        self.query_place(&restic, Some(name), &exported_login(&home, place), &mut results)
                            .await;
                    }
                    self.query_friends(&restic, &[], &others, &mut results).await;
                    continue;
                }
                if !self.accept_older && !results.problems.is_empty() {
                    return Err(maybe_older_error(&offer, results.now, &results.problems));
                }
            }

            return Ok(FoundExport {
                home: with_addresses(home, &results.met),
                from: offer.vault,
                now: results.now,
                logins: results.logins,
            });
        }

        let has_friends = !friends.is_empty() || !listed.is_empty();
        Err(self.no_export_error(results, has_friends))
    }

    /// Explains why the search has found no usable export.
    fn no_export_error(&self, mut results: SearchResults, has_friends: bool) -> CommandError {
        if results.met.is_empty() && results.logins.is_empty() {
            let text = format!(
                "no place or friend could be asked for a backup; nothing was changed here. {}",
                results.problems.join("; ")
            );
            let error = refused(text);
            if !has_friends {
                return error;
            }
            return error.with_hint(
                "a friend whose gateway was the lost home is reached only inside its own network, with `--friend HOST`; \
                 `--from FOLDER` reads a backup disk, or a copy of a friend's vault",
);
        }

        results.problems.extend(results.empty);
        if self.as_of.is_some() {
            results.problems.push("`--as-of` has left out all later backups".into());
        }
        refused(format!(
            "no place or friend has a usable backup of the home; nothing was changed here. {}",
            results.problems.join("; ")
        ))
    }

    /// Queries a place for its backups of the home. `name` is the name of the place that should be at this address.
    async fn query_place(
        &self,
        restic: &Restic,
        name: Option<&HomeName>,
        login: &PlaceLogin,
        results: &mut SearchResults,
    ) {
        results.queried.extend(name.cloned());
        let connected = connect_to_place(login, self.kit).await.and_then(|connection| {
            anyhow::ensure!(
                name.is_none_or(|name| *name == connection.vault),
                "{} is there instead",
                connection.vault
            );
            Ok(connection)
        });

        match self.query(restic, connected).await {
            Ok(response) => {
                results.logins.insert(response.vault.clone(), login.clone());
                results.add(response);
            }
            Err(error) => {
                let whose = name.map(|name| format!("{name} at ")).unwrap_or_default();
                results.add_problem(format!("{whose}{}: {error:#}", login.place.address));
            }
        }
    }

    /// Queries each friend once: first the addresses that the user gave, then the named friends that have not
    /// responded yet.
    async fn query_friends(
        &self,
        restic: &Restic,
        friends: &[Vec<String>],
        named: &[Friend],
        results: &mut SearchResults,
    ) {
        let is_named = |addresses: &Vec<String>| {
            named.iter().any(|f| addresses.iter().all(|address| f.addresses.contains(address)))
        };
        let typed =
            friends.iter().filter(|addresses| !is_named(addresses)).map(|addresses| (None, addresses));
        for (name, addresses) in
            typed.chain(named.iter().map(|friend| (Some(&friend.home), &friend.addresses)))
        {
            if name.is_some_and(|name| results.met.contains_key(name)) {
                continue;
            }

            results.queried.extend(name.cloned());
            match self.query(restic, KitConnector(self.kit).open(addresses).await).await {
                Ok(response) => {
                    // A copy of the friend's vault may be old, so the friend itself is preferred.
                    if !response.offers.is_empty() {
                        results.logins.remove(&response.vault);
                    }
                    results.met.entry(response.vault.clone()).or_default().extend(addresses.iter().cloned());
                    results.add(response);
                }
                Err(error) if name.is_some_and(|name| results.logins.contains_key(name)) => {
                    eprintln!(
                        "warning: the copy of the vault is used, because {} can't be asked: {error:#}",
                        addresses.join(", ")
                    );
                }
                Err(error) => {
                    let whose = name.map(|name| format!("{name}, ")).unwrap_or_default();
                    results.add_problem(format!("{whose}{}: {error:#}", addresses.join(", ")));
                }
            }
        }
    }

    /// Lists the backups of the home itself at one friend or place.
    async fn query(
        &self,
        restic: &Restic,
        connected: anyhow::Result<VaultConnection>,
    ) -> anyhow::Result<VaultResponse> {
        let connection = connected.map_err(explain_refusal)?;
        let claimed = connection.place().map_or(0, |place| place.last_writer.generation);
        self.last_generation.set(self.last_generation.get().max(claimed));

        let vault = connection.vault.clone();
        let home = connection.home.clone();
        let mut snapshots = self.newest_in(restic, &connection, None).await;
        // A view of the past has what was deleted since, but after two weeks it lacks the indexes that were replaced.
        if self.as_of.is_some() {
            snapshots = match (snapshots, self.newest_in(restic, &connection, self.as_of).await) {
                (Ok(present), Ok(past)) => Ok([present, past].concat()),
                (Ok(found), Err(error)) | (Err(error), Ok(found)) if found.is_empty() => Err(error),
                (present, past) => present.or(past),
            };
        }
        let snapshots = snapshots?;

        if snapshots.is_empty() {
            return Ok(VaultResponse { vault, home, offers: Vec::new() });
        }
        eprintln!(
            "{vault} has a backup of {home} from {}.",
            snapshots[0].0.time.strftime("%Y-%m-%d %H:%M UTC")
        );

        let friend_now =
            VaultClient::clock_at(connection.local_address(), &home, &vault).await.unwrap_or_default();
        // A snapshot from the future was made by a clock that was ahead.
        let dated = snapshots.iter().filter(|(s, _)| !s.is_ahead(unix_ms().max(friend_now)));
        let newest = dated.map(|(s, _)| s.time.as_millisecond()).max();
        let newest = newest.and_then(|ms| u64::try_from(ms).ok()).unwrap_or_default();
        let now = plausible_now(newest, unix_ms(), friend_now);

        let offer = |(snapshot, view)| ExportOffer {
            vault: vault.clone(),
            home: home.clone(),
            connection: connection.clone(),
            snapshot,
            view,
            now,
        };
        let offers = snapshots.into_iter().map(offer).collect();
        Ok(VaultResponse { vault, home, offers })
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

    async fn restore_export(&self, restic: &Restic, offer: &ExportOffer) -> anyhow::Result<HomeExport> {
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
fn maybe_older_error(offer: &ExportOffer, now: UnixMs, problems: &[String]) -> CommandError {
    let age = now.saturating_sub(u64::try_from(offer.snapshot.time.as_millisecond()).unwrap_or_default());
    let vault = &offer.vault;
    let time = offer.snapshot.time.strftime("%Y-%m-%d %H:%M UTC");
    let hours = age / 3_600_000;
    let age = if hours < 48 { format!("{hours} hours") } else { format!("{} days", hours / 24) };
    refused(format!(
        "the newest available backup of the home is from {time}, {age} ago, at {vault}; there may be a newer one \
         elsewhere: {}. Nothing was changed here",
        problems.join("; ")
    ))
    .with_hint(format!(
        "fix that and try again; if an address has changed, give the new one with `--from` or `--friend`. Or \
         add `--accept-older`: accounts, passwords and home.yaml will be as they were on {time}"
    ))
}

/// Adds the addresses at which friends answered just now: they may have changed since the backup.
pub(super) fn with_addresses(mut home: HomeExport, met: &BTreeMap<HomeName, Vec<String>>) -> HomeExport {
    for (name, addresses) in met {
        let Some(friend) = home.state.friends.get_mut(name) else { continue };
        let known = &mut friend.identity.addresses;
        let new: Vec<String> = addresses.iter().filter(|address| !known.contains(address)).cloned().collect();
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
    match connection.last_error() {
        Some(cause) => anyhow::Error::msg(cause),
        None => error.into(),
    }
}

/// Adds a hint about replaced kits to the error of a friend that does not know this recovery kit.
fn explain_refusal(error: anyhow::Error) -> anyhow::Error {
    let is_stranger = |failed: &ConnectError| matches!(failed, ConnectError::NotKnown);
    match error.downcast_ref::<DialError>() {
        Some(DialError(all)) if all.iter().any(|(_, failed)| is_stranger(failed)) => anyhow!(
            "{error:#}; if the recovery kit was replaced, try the other paper: a friend accepts only the kit that it \
             confirmed last"
        ),
        _ => error,
    }
}
