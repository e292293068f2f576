//! Brings a new recovery kit to the friends: lets it open the backups there, announces it, and once somebody there has
//! confirmed it, signs again what the previous kit had signed and removes the previous key.

use crate::backups::queue::BackupQueue;
use crate::backups::{home_backup_radiator, running, subjects_at};
use anyhow::Context as _;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_backup::job::VaultJob;
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::restic::Restic;
use thermidor_backup::schedule::Task;
use thermidor_backup::spread::sign_again;
use thermidor_backup::vault::Announcement;
use thermidor_backup::vault::HomeAndVault;
use thermidor_backup::vault::VaultClient;
use thermidor_backup::vault_connection::VaultConnection;
use thermidor_friends::friends::spread_connection::{
    challenge_file, connect_to_spread, holder_access, spread_folder,
};
use thermidor_friends::friends::transport_identity;
use thermidor_friends::friends::vault_connection::{connect_to_vault, connect_with_kit, pinned_key};
use thermidor_friends::recovery_kit::{kit, previous_kit};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_model::backup::{BackupFailure, Subject};
use thermidor_model::friends::{Friend, PublicKey};
use thermidor_model::name::HomeName;
use thermidor_model::state::State;
use thermidor_model::{Backoff, Command, Outcome};
use thermidor_raft::Node;
use thermidor_transport::{VaultStream, dial_vault};
use thermidor_worker::Worker;
use tracing::{debug, info, warn};

/// Interval between two checks for a new kit, and between two checks whether a friend has confirmed it; the latter
/// doubles. A friend's vault forgets an announcement when it restarts, so each visit repeats it.
const BACKOFF: Backoff = Backoff::from_secs(5, 60);
/// Time limit for each address of a friend.
const DIAL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the vault may take to answer.
const VAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for a command to the home.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Repositories that a new kit is known to open, by its key.
type Admitted = BTreeSet<(HomeName, Subject, PublicKey)>;

/// A new kit on its way to a friend.
struct KitHandover<'a> {
    node: &'a Node,
    paths: &'a Paths,
    restic: &'a Restic,
    state: &'a State,
    /// This home's name at the friend that is visited.
    home: HomeName,
    before: &'a Kit,
    new: &'a Kit,
    key: PublicKey,
}

/// Brings a new recovery kit to each friend and place that does not have it yet.
pub struct KitRotator {
    node: Node,
    paths: Paths,
    queue: BackupQueue,
    admitted: Admitted,
    interval: Duration,
}

impl KitRotator {
    pub fn new(node: Node, paths: Paths, queue: BackupQueue) -> Self {
        Self { node, paths, queue, admitted: Admitted::new(), interval: BACKOFF.first }
    }
}

impl Worker for KitRotator {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "kit-rotation"
    }

    fn interval(&self) -> Option<Duration> {
        Some(self.interval)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        if state.kit_change.is_none() || state.superseded_by().is_some() {
            self.admitted.clear();
            self.interval = BACKOFF.first;
            return Ok(());
        }
        self.interval = BACKOFF.after(self.interval);

        // One radiator speaks for the home: the one that backs it up.
        let leader = self.node.leadership().borrow().leader;
        if home_backup_radiator(&state, leader) != Some(self.node.id()) {
            return Ok(());
        }
        bring_kit_to_friends(&self.node, &self.paths, &self.queue, &state, &mut self.admitted)
            .await
            .context("can't bring the new recovery kit to any friend")
    }
}

async fn bring_kit_to_friends(
    node: &Node,
    paths: &Paths,
    queue: &BackupQueue,
    state: &State,
    admitted: &mut Admitted,
) -> anyhow::Result<()> {
    let (Some(new), Some(before)) = (kit(node)?, previous_kit(node, state)?) else { return Ok(()) };
    let key = PublicKey(new.signer()?.public().0);
    // The kit was replaced again since this state was read.
    if state.kit.as_ref().map(|kit| kit.key) != Some(key) {
        return Ok(());
    }

    let restic = queue.restic(paths).await?;
    // This does not wait for any friend: the last one that the change waits for may be removed instead of confirming.
    for subject in state.closed_to_new_kit() {
        let home = state.home.clone().context("this home is not created yet")?;
        let change = KitHandover { node, paths, restic, state, home, before: &before, new: &new, key };
        if let Err(e) = change.admit_to_spread(subject).await {
            warn!(%subject, "the new recovery kit can't open the spread backup yet: {e:#}");
        }
    }

    let waiting = state.kit_change.iter().flat_map(|change| change.waiting.keys());
    for friend in waiting {
        let home = state.name_at(friend).cloned().context("this home is not created yet")?;
        let change = KitHandover { node, paths, restic, state, home, before: &before, new: &new, key };
        let visited = match state.friends.get(friend) {
            Some(known) if known.lends() => change.visit_friend(friend, known, admitted).await,
            Some(_) => continue,
            None => change.visit_place(friend, queue).await,
        };
        if let Err(e) = visited {
            info!(%friend, "it does not have the new recovery kit yet: {e:#}");
        }
    }
    Ok(())
}

impl KitHandover<'_> {
    /// Finishes the change if the friend has confirmed the new kit; otherwise prepares and announces it.
    async fn visit_friend(
        &self,
        friend: &HomeName,
        known: &Friend,
        admitted: &mut Admitted,
    ) -> anyhow::Result<()> {
        match self.dial(known, self.new).await {
            Ok(vault_stream) => {
                anyhow::ensure!(
                    !vault_stream.welcome.read_only,
                    "it has not confirmed the recovery of this home yet"
                );
                return self.hand_over(connect_with_kit(self.state, friend, self.new).await?).await;
            }
            Err(e) => debug!(%friend, "it has not confirmed the new recovery kit yet: {e:#}"),
        }

        let vault_stream = self.dial(known, self.before).await?;
        anyhow::ensure!(
            !vault_stream.welcome.read_only,
            "it has not confirmed the recovery of this home yet"
        );
        // Once the new kit is confirmed, somebody who has only the new paper must be able to read there. A failure, of
        // a full vault for example, must not delay the news that a paper was stolen.
        if let Err(e) = self.admit_all(friend, self.before, admitted).await {
            warn!(%friend, "the new recovery kit can't open the backups there yet: {e:#}");
        }
        self.announce(friend, vault_stream).await
    }

    /// Finishes the change at a place, where the new claim replaces a person's confirmation.
    async fn visit_place(&self, name: &HomeName, queue: &BackupQueue) -> anyhow::Result<()> {
        let busy = running(self.node, self.state, &BTreeSet::new()).await;
        anyhow::ensure!(busy.iter().all(|(_, at)| at != name), "a backup is using it");

        let connection = connect_to_vault(self.node, name).await?;
        if let Some(place) = connection.place().filter(|place| place.kit != *self.new) {
            for subject in subjects_at(self.state, name) {
                self.vault_job(&connection, name, &subject).add_password(self.before).await?;
            }
            place.hand_over_to(self.new, thermidor_friends::places::writer(self.state)).await?;
        }

        self.hand_over(connect_to_vault(self.node, name).await?).await?;
        // The backoff from the time when its disk was away must not delay the export that the new kit opens.
        queue.lock().request((Subject::HomeItself, name.clone()), Task::Backup);
        Ok(())
    }

    async fn dial(&self, known: &Friend, kit: &Kit) -> anyhow::Result<VaultStream> {
        let own = transport_identity(kit, self.state)?;
        Ok(dial_vault(&known.identity.addresses, &own, pinned_key(known), DIAL_TIMEOUT).await?)
    }

    async fn announce(&self, friend: &HomeName, vault_stream: VaultStream) -> anyhow::Result<()> {
        let between = HomeAndVault { home: self.home.clone(), vault: friend.clone() };
        let announcement = Announcement::sign(self.before, self.new, &between, self.state.generation)?;
        let mut client =
            VaultClient::handshake(vault_stream.stream, self.home.clone(), friend.clone(), VAULT_TIMEOUT)
                .await?;
        client.announce_kit(&announcement).await?;

        let waits = self.state.kit_change.as_ref().and_then(|change| change.waiting.get(friend));
        if waits.is_some_and(|waits| waits.announced_ms.is_none()) {
            self.record(Command::AnnouncedKit { friend: friend.clone(), key: self.key }).await?;
            info!(%friend, "the new recovery kit was announced there");
        }
        Ok(())
    }

    /// Lets the new kit open every backup there.
    async fn admit_all(&self, friend: &HomeName, shown: &Kit, admitted: &mut Admitted) -> anyhow::Result<()> {
        let subjects: Vec<Subject> = subjects_at(self.state, friend)
            .into_iter()
            .filter(|subject| !admitted.contains(&(friend.clone(), subject.clone(), self.key)))
            .collect();
        if subjects.is_empty() {
            return Ok(());
        }

        let connection = connect_with_kit(self.state, friend, shown).await?;
        for subject in subjects {
            if self.vault_job(&connection, friend, &subject).add_password(self.before).await? {
                info!(%friend, %subject, "the new recovery kit opens the backups there");
                admitted.insert((friend.clone(), subject, self.key));
            }
        }
        Ok(())
    }

    /// Lets the new kit open a spread backup. The home keeps the old kit until that is recorded.
    async fn admit_to_spread(&self, subject: &Subject) -> anyhow::Result<()> {
        let connection =
            connect_to_spread(self.node, &self.paths.data, self.state, subject, Some(self.new)).await?;
        let server = connection.spread().context("this is no spread backup")?;
        server.prepare_adding_key().await?;
        let exists =
            self.vault_job(&connection, &connection.vault, subject).add_password(self.before).await?;

        // No head names the new key yet, so it bears as many losses as the packs only once each friend has it.
        server.prepare_adding_key().await?;
        let is_everywhere = exists && server.ensure_all_answer().is_ok();

        // While some friend waits, a repository may still be created with the old kit.
        let is_unused = self.state.recorded_spread(subject).is_some_and(|spread| spread.head.is_none());
        let nobody_waits = self.state.kit_change.as_ref().is_some_and(|change| change.waiting.is_empty());
        if is_everywhere || nobody_waits && (exists || is_unused) {
            let folder = self.state.backup_folder(subject).to_owned();
            self.record(Command::KitOpensSpread { folder, key: self.key }).await?;
        }
        Ok(())
    }

    /// Signs the friend's heads of spread backups again.
    async fn hand_shares_over(&self, connection: &VaultConnection) -> anyhow::Result<()> {
        let state = self.state;
        let friend = &connection.vault;
        for subject in state.backups.keys() {
            if !state.recorded_spread(subject).is_some_and(|spread| spread.holders.contains_key(friend)) {
                continue;
            }
            let folder = spread_folder(state, subject)?;
            sign_again(
                friend,
                holder_access(connection, &self.paths.data, &folder),
                folder,
                self.before,
                state.generation,
            )
            .await?;
        }
        Ok(())
    }

    /// Finishes the change at a friend that has confirmed the new kit. If this is interrupted, all of it is done
    /// again.
    async fn hand_over(&self, connection: VaultConnection) -> anyhow::Result<()> {
        let friend = &connection.vault;
        let mut failures = Vec::new();
        for subject in subjects_at(self.state, friend) {
            let vault_job = self.vault_job(&connection, friend, &subject);
            if !vault_job.add_password_despite_locks(self.before).await? {
                continue;
            }

            let now = self.node.state().borrow();
            anyhow::ensure!(
                now.backup_folder(&subject) == self.state.backup_folder(&subject),
                "{subject} was renamed meanwhile"
            );

            let was = now.backups.get(&subject).and_then(|records| records.get(friend)).cloned();
            let was = was.unwrap_or_default();
            let record = vault_job.replace_kit(self.before, &was, unix_ms).await;

            let failure = if record.failure == was.failure { None } else { record.failure.clone() };
            let reason_of =
                |failure: &Option<BackupFailure>| failure.as_ref().map(|failure| failure.error.clone());
            // A failure with the same reason as before is recorded already.
            if record != was && (failure.is_none() || reason_of(&record.failure) != reason_of(&was.failure)) {
                let was = Box::new(was);
                let record = Box::new(record);
                let subject = subject.clone();
                self.record(Command::RecordBackup { subject, friend: friend.clone(), was, record }).await?;
            }
            failures.extend(failure.map(|failure| format!("{subject}: {}", failure.error)));
        }

        anyhow::ensure!(failures.is_empty(), "{}", failures.join("; "));
        self.hand_shares_over(&connection).await?;
        self.record(Command::TookKit { friend: friend.clone(), key: self.key }).await?;
        info!(%friend, "it has confirmed the new recovery kit");
        Ok(())
    }

    fn vault_job<'a>(
        &'a self,
        connection: &VaultConnection,
        friend: &HomeName,
        subject: &Subject,
    ) -> VaultJob<'a> {
        let folder = self.state.backup_folder_at(subject, friend);
        VaultJob {
            restic: self.restic,
            address: connection.local_address(),
            kit: self.new,
            home: connection.place().map_or(&self.home, |place| &place.home).clone(),
            is_place: connection.place().is_some(),
            generation: self.state.generation,
            vault: friend.clone(),
            subject: subject.clone(),
            challenges: challenge_file(&self.paths.data, &folder, friend),
            folder_name: folder,
        }
    }

    async fn record(&self, command: Command) -> anyhow::Result<()> {
        match self.node.propose(command, within(PROPOSE_TIMEOUT)).await? {
            Outcome::Refused(reason) => anyhow::bail!("the home refused to record it: {reason}"),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
