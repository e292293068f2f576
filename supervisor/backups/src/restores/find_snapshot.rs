//! Finds the snapshot to restore among those that the friends have.

mod emptied;
mod missing_path;
mod search;

pub use emptied::ChoiceNeeded;
pub use missing_path::MissingPath;

use super::Restores;
use super::friend_backups::{BackupPlace, FriendBackups, ReadPurpose, tree_of};
use super::obstacles::PlacesAway;
use anyhow::{Context as _, bail};
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeSet;
use thermidor_api::format::timestamp;
use thermidor_backup::restic::{ResticError, Snapshot};
use thermidor_backup::restore::ListedSize;
use thermidor_backup::vault::BlobName;
use thermidor_friends::friends::spread_connection::{connect_to_place, places_of};
use thermidor_model::backup::Subject;
use thermidor_model::backup_order::BackupOrder;
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::restore::{RestoreOptions, RestoreSource, RestoreStage};
use thermidor_model::restore_impossible::Impossible;
use thermidor_model::spec::suggest::shell_quote;
use thermidor_model::{ServiceName, State};

/// Folder of a snapshot with the files of all volumes.
pub(super) const ALL_VOLUMES: &str = "volumes";
/// An incomplete backup is skipped in favour of a complete one, and one that a vault has lost is not waited for. If
/// what is taken instead is older by more than this, a person decides.
const SKIPPED_AGE_MAX: SignedDuration = SignedDuration::from_hours(24);

/// When the home was lost, for a service that has not got back what it had then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HomeLoss {
    /// The service waits for that data and has no other yet.
    Waits(UnixMs),
    /// The service started without that data, and has new data since.
    Began(UnixMs),
}

/// A snapshot that was found, and the connection to it.
pub(super) struct SnapshotOffer {
    /// The friend or place whose vault has the snapshot.
    pub vault: HomeName,
    pub snapshot: Snapshot,
    /// Whether the snapshot was made after the service started without its earlier data.
    pub is_since: bool,
    /// The newest snapshot since that start, if this one is from before it.
    since: Option<Snapshot>,
    /// A later snapshot there that lacks files.
    partial: Option<Snapshot>,
    /// The latest time of any snapshot there.
    latest: Timestamp,
    /// The highest order of any snapshot there.
    last_order: Option<BackupOrder>,
    /// Friends that should have backups too, and did not show them.
    pub absent: Vec<HomeName>,
    /// The places all of whose backups were searched. It is empty if the newest backup was enough.
    pub searched: Vec<HomeName>,
    /// Whether `backups` are those of all these places.
    is_joined: bool,
    /// Whether the snapshot was chosen because the later backups lack the wanted path.
    pub is_before_deletion: bool,
    pub backups: FriendBackups,
}

impl Restores {
    /// Finds the wanted snapshot: at the friend that is named, else the newest one of all friends that has the wanted
    /// path. For deleted files the offer has the snapshots of all friends.
    ///
    /// If the home knows of a newer snapshot that is not available, or cannot know, a person has to choose. While a
    /// service waits for what it had when the home was `lost`, later snapshots do not count: they would contain
    /// nothing. If the service started without that data, a person has to choose between the state before and the one
    /// since.
    pub(super) async fn find_offer(
        &self,
        state: &State,
        service: &ServiceName,
        options: &RestoreOptions,
        lost: Option<HomeLoss>,
        purpose: ReadPurpose,
    ) -> anyhow::Result<SnapshotOffer> {
        // A wanted time after the start means the state of that time.
        let is_later = |lost: &HomeLoss| match lost {
            HomeLoss::Waits(_) => false,
            HomeLoss::Began(at) => options.asks_for_later_than(*at),
        };
        let lost = lost.filter(|lost| !is_later(lost)).map(|lost| match lost {
            HomeLoss::Waits(at) => HomeLoss::Waits(state.backed_up_until(at)),
            HomeLoss::Began(at) => HomeLoss::Began(state.backed_up_until(at)),
        });

        let friends: Vec<HomeName> = match &options.from {
            Some(friend) => vec![friend.clone()],
            None => places_of(state, &Subject::Service(service.clone())),
        };
        if friends.is_empty() {
            bail!("this home has no place for backups, and no friend that lends space");
        }

        // All friends are queried at once, and what each shows is kept beside what the home knows of it.
        let known = state.backups.get(&Subject::Service(service.clone()));
        let known = |friend: &HomeName| known.and_then(|records| records.get(friend));
        let queries =
            friends.iter().map(|friend| self.query_friend(state, service, friend, options, lost, purpose));
        let mut offers = Vec::new();
        let mut observed = Vec::new();
        for (friend, found) in friends.iter().zip(futures::future::join_all(queries).await) {
            let made = known(friend).and_then(|record| record.made).and_then(timestamp);
            let shown = found.as_ref().map(|offer| offer.as_ref().map(|offer| offer.latest));
            let shown = shown.map_err(|e| format!("{e:#}"));
            let is_meant = state.is_backed_up_to(service, friend);
            let order = known(friend).and_then(|record| record.order);
            let shown_order = found.as_ref().ok().and_then(|offer| offer.as_ref()?.last_order);
            observed.push(FriendSnapshots { friend, made, order, is_meant, shown, shown_order });
            offers.extend(found.ok().flatten());
        }

        // The best offer is the one that was announced, else one from before an empty start, else the newest.
        let now = offers.iter().map(|offer| offer.backups.now).max().unwrap_or_default();
        let since = offers
            .iter()
            .filter_map(|offer| if offer.is_since { Some(&offer.snapshot) } else { offer.since.as_ref() });
        let since = since.max_by_key(|snapshot| snapshot.rank(now)).cloned();
        let is_announced = |snapshot: &Snapshot| is_announced(state, service, options, purpose, snapshot);
        offers
            .sort_by_key(|offer| (is_announced(&offer.snapshot), !offer.is_since, offer.snapshot.rank(now)));
        let Some(mut best) = offers.pop() else {
            return Err(no_backup_error(service, options, lost, &observed));
        };
        let absent = observed
            .iter()
            .filter(|observed| observed.is_meant && observed.shown.is_err() && options.snapshot.is_none());
        best.absent = absent.map(|observed| observed.friend.clone()).collect();

        // A restore that goes on is not held up by a friend that has got a backup since, and then went away.
        let goes_on = is_announced(&best.snapshot);
        // Somebody who names a snapshot knows which one is wanted. Deleted files are only added, from whatever is
        // there.
        if options.accepts_any_backup() && !goes_on && options.deleted_since_s.is_none() {
            let before = match lost {
                Some(HomeLoss::Waits(at) | HomeLoss::Began(at)) if !best.is_since => timestamp(at),
                _ => None,
            };
            let mut newer = newer(&observed, best.snapshot.time, best.snapshot.order(), before);
            newer.extend(best.partial.as_ref().and_then(|partial| best.passed_over(partial)));
            if !newer.is_empty() {
                let newer = newer.join("; ");
                let vault = &best.vault;
                let time = whole_seconds(best.snapshot.time);
                let path = path_options(options);
                let to = if purpose == ReadPurpose::Folder { " --to FOLDER" } else { "" };
                let message = format!(
                    "{newer}. To restore the older backup of {vault}, of {time}, run \
                     `thermidor restore {service} --from {vault}{path}{to}`"
                );
                return Err(PlacesAway { places: best.absent, message }.into());
            }
        }

        let is_unspecified = options.snapshot.is_none() && options.as_of_s.is_none() && !best.is_since;
        if let Some(HomeLoss::Began(_)) = lost
            && is_unspecified
            && let Some(question) =
                best.before_or_since_question(state, service, options, since.as_ref(), purpose)
        {
            return Err(question.into());
        }

        if options.deleted_since_s.is_some() {
            best.join(offers);
        } else if let (Some(path), None, None, None) =
            (&options.path, &options.snapshot, options.as_of_s, lost)
        {
            return best.newest_with(offers, path).await;
        }
        Ok(best)
    }

    /// Returns a friend's best snapshot of a service, or `None` if it has none at all or not the one that was named.
    async fn query_friend(
        &self,
        state: &State,
        service: &ServiceName,
        friend: &HomeName,
        options: &RestoreOptions,
        lost: Option<HomeLoss>,
        purpose: ReadPurpose,
    ) -> anyhow::Result<Option<SnapshotOffer>> {
        let subject = &Subject::Service(service.clone());
        let data = &self.paths.data;
        let connection = &connect_to_place(&self.node, data, subject, friend).await?;
        let place = BackupPlace { state, subject, connection, purpose, data };
        let mut backups = match options.as_of_s {
            Some(time_s) => place.made_until(time_s).await?,
            None => place.present().await?,
        };
        let latest = backups.snapshots.iter().map(|snapshot| snapshot.time).max().unwrap_or_default();
        let last_order = backups.snapshots.iter().filter_map(Snapshot::order).max();

        // What was backed up since the files were asked for is the state that the person wants to leave.
        if let Some(restore) = state.fetching_restore_of(service, options)
            && options.snapshot.is_none()
            && purpose != ReadPurpose::Folder
        {
            backups
                .snapshots
                .retain(|s| s.order().is_none_or(|order| order.restore != restore.first_number()));
        }
        // The same goes for an upload that began earlier, and has ended since the restore has named its backup.
        if let Some(at) =
            backups.snapshots.iter().position(|s| is_announced(state, service, options, purpose, s))
        {
            backups.snapshots.truncate(at + 1);
        }

        let snapshots = backups.snapshots.clone();
        let partial = &backups.partial;
        let now = backups.now;
        if snapshots.is_empty() {
            return Ok(None);
        }

        let (before, began) = match lost {
            None => (None, None),
            Some(HomeLoss::Waits(at)) => (Some(at.max(end_of_generations_before(state, &snapshots))), None),
            Some(HomeLoss::Began(at)) => (Some(at), timestamp(at)),
        };
        let is_since = |s: &Snapshot| began.is_some_and(|began| s.is_after_loss(began, state.generation));
        let since = snapshots.iter().filter(|s| is_since(s)).cloned().collect();
        let since = choose(since, None, None, partial, now);
        let wanted = snapshots.into_iter().filter(|s| options.snapshot.is_some() || !is_since(s)).collect();
        let chosen = choose(wanted, options.snapshot.as_deref(), before, partial, now);

        let (snapshot, partial) = match (chosen, &options.snapshot) {
            ((Some(snapshot), partial), _) => (snapshot, partial),
            ((None, _), None) if since.0.is_some() => {
                (since.0.clone().context("the snapshot is missing")?, since.1)
            }
            ((None, Some(partial)), _) => bail!(
                "has only backups of {service} that lack files which could not be read. To restore the \
                 last one, run `thermidor restore {service} --from {friend} --snapshot {}`; it is from {}",
                short_id(&partial),
                whole_seconds(partial.time)
            ),
            ((None, None), Some(_)) => return Ok(None),
            ((None, None), None) => bail!(
                "has only backups of {service} that were made after the home was lost, the last one of {}",
                whole_seconds(latest)
            ),
        };

        let is_since = is_since(&snapshot);
        let vault = friend.clone();
        let since = since.0.filter(|_| !is_since);
        Ok(Some(SnapshotOffer {
            vault,
            snapshot,
            is_since,
            since,
            partial,
            latest,
            last_order,
            absent: Vec::new(),
            searched: Vec::new(),
            is_joined: false,
            is_before_deletion: false,
            backups,
        }))
    }
}

/// Whether the restore that is fetching these files has told a person that it takes this snapshot.
fn is_announced(
    state: &State,
    service: &ServiceName,
    options: &RestoreOptions,
    purpose: ReadPurpose,
    snapshot: &Snapshot,
) -> bool {
    let restore = state.restores.get(service);
    let source = restore
        .filter(|restore| {
            matches!(restore.stage, RestoreStage::Filling { .. }) && restore.options.path == options.path
        })
        .and_then(|restore| restore.source.as_ref());
    purpose == ReadPurpose::Home && source.is_some_and(|source| source.snapshot == short_id(snapshot))
}

/// Returns a time after all snapshots of the home's earlier generations, whatever their clocks showed; 0 if none.
fn end_of_generations_before(state: &State, snapshots: &[Snapshot]) -> UnixMs {
    let earlier =
        snapshots.iter().filter(|s| s.order().is_some_and(|order| order.generation < state.generation));
    earlier.filter_map(|s| UnixMs::try_from(s.time.as_millisecond() + 1).ok()).max().unwrap_or_default()
}

/// The error when there is nothing to restore. If no friend has a backup, waiting would never end, so a person is
/// asked.
fn no_backup_error(
    service: &ServiceName,
    options: &RestoreOptions,
    lost: Option<HomeLoss>,
    observed: &[FriendSnapshots<'_>],
) -> anyhow::Error {
    let has_none = |observed: &&FriendSnapshots<'_>| matches!(observed.shown, Ok(None));
    // A friend that was never to have a backup is not waited for.
    let is_sure = observed
        .iter()
        .all(|observed| has_none(&observed) || (observed.shown.is_err() && !observed.is_meant));
    let names: Vec<String> =
        observed.iter().filter(has_none).map(|observed| observed.friend.to_string()).collect();

    if options.accepts_any_backup()
        && matches!(lost, Some(HomeLoss::Waits(_)))
        && is_sure
        && !names.is_empty()
    {
        let all_responded = names.len() == observed.len();
        let names = names.join(" and ");
        let last_stored = observed
            .iter()
            .filter_map(|observed| Some((observed.friend, observed.made?)))
            .max_by_key(|(_, made)| *made);
        let Some((friend, made)) = last_stored else {
            let message = format!(
                "there never was a backup of {service}: {names} answered and had none. \
                 `thermidor restore {service} --cancel` starts it with empty volumes"
            );
            return if all_responded {
                ChoiceNeeded::never_backed_up(message)
            } else {
                ChoiceNeeded::new(message)
            }
            .into();
        };
        return ChoiceNeeded::new(format!(
            "there is no backup of {service}: {names} answered and had none, although one of {} was \
             stored at {friend}. Ask somebody there, or start the service with empty volumes: \
             `thermidor restore {service} --cancel`",
            whole_seconds(made)
        ))
        .into();
    }

    let places = || observed.iter().filter(has_none).map(|observed| observed.friend.clone()).collect();
    if let Some(id) = &options.snapshot
        && is_sure
        && !names.is_empty()
    {
        return MissingPath::new(service, Impossible::NoSnapshot { id: id.clone(), places: places() }).into();
    }
    if let Some(as_of) = options.as_of_s
        && lost.is_none()
        && is_sure
        && !names.is_empty()
    {
        return MissingPath::new(service, Impossible::NoneUntil { as_of_s: as_of, places: places() }).into();
    }

    let errors = observed.iter().filter_map(|observed| match &observed.shown {
        Ok(Some(_)) => None,
        Ok(None) if options.snapshot.is_some() => Some(format!("{}: has no such backup", observed.friend)),
        Ok(None) => Some(format!("{}: has no backup of {service}", observed.friend)),
        Err(reason) => Some(format!("{}: {reason}", observed.friend)),
    });
    let errors: Vec<String> = errors.collect();
    let places = observed
        .iter()
        .filter(|observed| observed.shown.is_err())
        .map(|observed| observed.friend.clone())
        .collect();
    PlacesAway { places, message: format!("no backup of {service} is available: {}", errors.join("; ")) }
        .into()
}

/// What a friend should have, and what it shows.
struct FriendSnapshots<'a> {
    friend: &'a HomeName,
    /// When the last backup that the home knows of was made there.
    made: Option<Timestamp>,
    /// The order of that backup.
    order: Option<BackupOrder>,
    /// Whether the service is or was to be backed up there.
    is_meant: bool,
    /// The latest time of the friend's snapshots, if it has any, or the error that kept it from showing them.
    shown: Result<Option<Timestamp>, String>,
    /// The highest order of its snapshots.
    shown_order: Option<BackupOrder>,
}

/// Describes the backups that are newer than the best available one but cannot be restored now.
///
/// Waiting does not bring back a backup that a vault no longer shows, so it counts only if it is much newer. A home
/// that was lost at `before` may know no more than its export, which is older than its last backups: any friend that
/// does not respond may have a newer one.
fn newer(
    observed: &[FriendSnapshots<'_>],
    best: Timestamp,
    best_order: Option<BackupOrder>,
    before: Option<Timestamp>,
) -> Vec<String> {
    let newer = observed.iter().filter_map(
        |FriendSnapshots { friend, made, order, is_meant, shown, shown_order }| {
            let made = made.filter(|made| {
                (*order, *made) > (best_order, best) && before.is_none_or(|before| *made < before)
            });
            let made = match (made, shown) {
                (Some(made), _) => made,
                (None, Err(reason)) if before.is_some() && *is_meant => {
                    return Some(format!("{friend} may have a newer backup but is not available ({reason})"));
                }
                (None, _) => return None,
            };

            match shown {
                Ok(Some(latest)) if order.map_or(*latest >= made, |_| shown_order >= order) => None,
                Ok(_) if made.duration_since(best).abs() <= SKIPPED_AGE_MAX => None,
                Ok(_) => Some(format!(
                    "{friend} stored a newer backup, of {}, but does not show it",
                    whole_seconds(made)
                )),
                Err(reason) => Some(format!(
                    "{friend} has a newer backup, of {}, but is not available ({reason})",
                    whole_seconds(made)
                )),
            }
        },
    );
    newer.collect()
}

/// Returns the newest of a repository's snapshots, which come in the order in which they were made, and a later one
/// that was skipped because it lacks files. A snapshot with a time in the future was made while a clock was ahead:
/// unless it has an order, any other one counts as newer.
fn choose(
    snapshots: Vec<Snapshot>,
    id: Option<&str>,
    before: Option<UnixMs>,
    partial: &BTreeSet<BlobName>,
    now: UnixMs,
) -> (Option<Snapshot>, Option<Snapshot>) {
    if let Some(id) = id {
        return (snapshots.into_iter().rfind(|s| s.id.as_str().starts_with(id)), None);
    }

    let before = before.and_then(timestamp);
    let mut chosen = None::<Snapshot>;
    let mut passed_over = None;
    for snapshot in snapshots.into_iter().filter(|s| before.is_none_or(|before| s.time < before)) {
        if BlobName::parse(snapshot.id.as_str()).is_some_and(|name| partial.contains(&name)) {
            passed_over = Some(snapshot);
        } else if snapshot.order().is_some()
            || !snapshot.is_ahead(now)
            || chosen.as_ref().is_none_or(|chosen| chosen.is_ahead(now))
        {
            chosen = Some(snapshot);
            passed_over = None;
        }
    }
    (chosen, passed_over)
}

/// A time without fractions of a second.
fn whole_seconds(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}

/// The options that ask for the same files again, in a command that a person is to type.
fn path_options(options: &RestoreOptions) -> String {
    let Some(path) = &options.path else { return String::new() };
    let replace = if options.replace { " --replace" } else { "" };
    format!(" --path {}{replace}", shell_quote(path))
}

/// The beginning of a snapshot's id, as people type it.
pub(super) fn short_id(snapshot: &Snapshot) -> &str {
    snapshot.id.short()
}

/// A backup as the home's state and commands name it.
pub(super) fn source_of(place: &HomeName, snapshot: &Snapshot) -> RestoreSource {
    RestoreSource {
        friend: place.clone(),
        snapshot: short_id(snapshot).to_owned(),
        made_ms: snapshot.time.as_millisecond().try_into().unwrap_or_default(),
        remarks: Vec::new(),
    }
}

impl SnapshotOffer {
    /// A remark for people if later snapshots were skipped, or could not be seen.
    pub fn remark(&self) -> String {
        let describe = |partial: &Snapshot| {
            let time = whole_seconds(partial.time);
            let id = short_id(partial);
            format!(
                "; a later backup, of {time}, lacks files that could not be read: to restore it, add \
                 `--snapshot {id}`"
            )
        };

        let mut remark = self.partial.as_ref().map(describe).unwrap_or_default();
        if self.is_before_deletion {
            remark += ", the last one that has it";
        }
        for absence in self.absences() {
            remark += &format!(". {absence}");
        }
        remark
    }

    /// The question for a person whose service started without its earlier data: this snapshot is from before that
    /// start, `since` is the newest one after it. Newer data is never replaced with older data without a decision;
    /// where mailboxes are merged, nothing is replaced.
    fn before_or_since_question(
        &self,
        state: &State,
        service: &ServiceName,
        options: &RestoreOptions,
        since: Option<&Snapshot>,
        purpose: ReadPurpose,
    ) -> Option<ChoiceNeeded> {
        let to = if purpose == ReadPurpose::Folder { " --to FOLDER" } else { "" };
        if since.is_none() && (options.path.is_some() || purpose == ReadPurpose::Folder) {
            return None;
        }

        let path = path_options(options);
        let command = |path: &str, snapshot: &Snapshot| {
            format!("`thermidor restore {service}{path}{to} --snapshot {}`", short_id(snapshot))
        };
        let before = command(&path, &self.snapshot);
        let time = whole_seconds(self.snapshot.time);
        let brings = match purpose {
            ReadPurpose::Folder => "restores what it had before",
            _ if options.merges() => "adds what it had before to what is there",
            _ => {
                "puts what it had before in place of what is there, which is kept beside it until you decide"
            }
        };

        let other = match since {
            // All mailboxes are meant, so the other choice is the whole service as it was.
            Some(since) if purpose != ReadPurpose::Folder && options.path == state.mailboxes(service) => {
                format!(
                    "{} puts everything back as it was at the last backup since then, of {}",
                    command("", since),
                    whole_seconds(since.time)
                )
            }
            Some(since) => {
                format!(
                    "{} restores the last backup since then, of {}",
                    command(&path, since),
                    whole_seconds(since.time)
                )
            }
            None if purpose == ReadPurpose::Answer => "until then it stays as it is".into(),
            None => format!("`thermidor restore {service} --cancel` leaves it as it is"),
        };

        Some(ChoiceNeeded::new(format!(
            "{service} started empty after the home was lost. Choose one: {before} {brings}, of {time}; \
             {other}"
        )))
    }

    /// Returns a question for a person if the incomplete snapshot that would be skipped is much newer.
    fn passed_over(&self, partial: &Snapshot) -> Option<String> {
        let is_much = partial.time.duration_since(self.snapshot.time) > SKIPPED_AGE_MAX;
        is_much.then(|| {
            format!(
                "{} has a newer backup, of {}, that lacks files which could not be read: to restore it, \
                 add `--snapshot {}`",
                self.vault,
                whole_seconds(partial.time),
                short_id(partial)
            )
        })
    }

    /// The backup as the home's state and commands name it.
    pub fn source(&self) -> RestoreSource {
        source_of(&self.vault, &self.snapshot)
    }

    /// The size of a path in the snapshot, as far as it can be read: only fetching it fails because of damage.
    pub async fn size(&self, path: &str) -> anyhow::Result<ListedSize> {
        self.size_in(&self.snapshot, path).await
    }

    async fn size_in(&self, snapshot: &Snapshot, path: &str) -> anyhow::Result<ListedSize> {
        let size = self.backups.contents().await?.readable_size(tree_of(snapshot)?, path).await;
        size.map_err(|e| self.backups.blame(e))
    }

    /// Adds to an error of fetching the snapshot's files what a person can do, if waiting does not help.
    pub fn explain(&self, service: &ServiceName, error: ResticError) -> anyhow::Error {
        match error {
            ResticError::Damaged(_) => anyhow::Error::new(error).context(format!(
                "{} can't be restored completely. Run the same `thermidor restore {service}` with `--from OTHER` for \
                 another friend's backup (`thermidor backup ls {service}` lists all), with `--to FOLDER` to save what \
                 is intact, or with `--accept-damaged` to finish without the damaged files",
                self.source()
            )),
            error => self.backups.blame(error),
        }
    }
}

#[cfg(test)]
mod tests;
