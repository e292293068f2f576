//! The backups that one friend has of a service, and the connection through which they are read.

use anyhow::Context as _;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_backup::restic::{Reader, Repository, Restic, ResticError, ResticSettings, Snapshot};
use thermidor_backup::restore::{Contents, Selection};
use thermidor_backup::schedule::FailureEnds;
use thermidor_backup::vault::{BlobName, Folder, VaultClient};
use thermidor_backup::vault_connection::VaultConnection;
use thermidor_host::clock::unix_ms;
use thermidor_model::State;
use thermidor_model::backup::Subject;
use thermidor_model::name::UnixMs;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;

/// How long a vault may take to list the complete snapshots.
const VAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a vault keeps what was deleted, and so how far back its views of the past are whole.
const PAST_KEPT_S: u64 = 14 * 24 * 3600;

/// Why backups are read. Each purpose has a cache of its own: a restic that is ended half-way cannot damage another
/// one's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadPurpose {
    /// A restore of the service.
    Home,
    /// A restore into a folder, which changes no service.
    Folder,
    /// The response to a command.
    Answer,
}

/// Whose backups are read, at which friend, and why.
pub(super) struct BackupPlace<'a> {
    pub state: &'a State,
    pub subject: &'a Subject,
    pub connection: &'a VaultConnection,
    pub purpose: ReadPurpose,
    /// This radiator's data folder.
    pub data: &'a Path,
}

pub(super) struct FriendBackups {
    /// In the order in which they were made.
    pub snapshots: Vec<Snapshot>,
    /// The snapshots that lack files.
    pub partial: BTreeSet<BlobName>,
    /// The present time: the later one of this clock and the friend's.
    pub now: UnixMs,
    /// Folder for what is known about this repository, whatever the purpose.
    pub cache: PathBuf,
    repository: Repository,
    connection: VaultConnection,
    restic: Restic,
    contents: OnceCell<Contents>,
    /// The backups of other places that were joined to these.
    others: Vec<FriendBackups>,
}

impl BackupPlace<'_> {
    /// Returns the backups that the friend has now.
    pub async fn present(&self) -> anyhow::Result<FriendBackups> {
        self.view(None).await
    }

    /// Returns the backups that were made until a time, in Unix seconds. They come from what the friend has now. Its
    /// view of that time is used only if it has a later backup that was deleted since and can still be read, or if
    /// somebody has made the present view unreadable.
    pub async fn made_until(&self, time_s: u64) -> anyhow::Result<FriendBackups> {
        let until = |mut backups: FriendBackups| {
            backups.snapshots.retain(|snapshot| i128::from(snapshot.time.as_second()) <= time_s.into());
            backups
        };
        let present = self.present().await.map(until);
        if (unix_ms() / 1000).saturating_sub(time_s) > PAST_KEPT_S {
            return present;
        }

        let past = async {
            let past = until(self.view(Some(time_s)).await?);
            let known = present.as_ref().ok().and_then(FriendBackups::last_complete).map(|last| last.time);
            let Some(last) = past.last_complete().filter(|last| Some(last.time) > known) else {
                return anyhow::Ok(None);
            };

            let all = Selection { trees: vec![tree_of(last)?], path: String::new(), present: None };
            let needed = past.contents().await?.needed_space(&all).await?;
            anyhow::ensure!(!needed.is_damaged, "parts of its last backup are gone");
            Ok(Some(past))
        };

        match past.await {
            Ok(Some(past)) => Ok(past),
            Ok(None) => present,
            // Another attempt may find the later backup.
            Err(e)
                if self.connection.last_error().is_some()
                    || matches!(e.downcast_ref(), Some(ResticError::Unreachable(_))) =>
            {
                Err(e)
            }
            Err(e) => {
                tracing::info!(friend = %self.connection.vault, "its view of the past can't be used: {e:#}");
                present
            }
        }
    }

    async fn view(&self, as_of: Option<u64>) -> anyhow::Result<FriendBackups> {
        let Self { state, subject, connection, purpose, data } = *self;
        let friend = &connection.vault;
        let folder = Folder::new(&state.backup_folder_at(subject, friend))
            .with_context(|| format!("{subject} is not a valid folder name in a vault"))?;
        let repository = Repository {
            at: connection.local_address(),
            home: connection.home.clone(),
            password: None,
            key: connection.kit.password(friend, &folder)?,
            folder,
            as_of,
        };

        let cache_for = |name: &str| data.join("restore").join(format!("{name}-{subject}-{friend}"));
        let cache = cache_for(match purpose {
            ReadPurpose::Home => "home",
            ReadPurpose::Folder => "folder",
            ReadPurpose::Answer => "answer",
        });
        std::fs::create_dir_all(&cache).with_context(|| cache.display().to_string())?;

        let restic = Restic::find(ResticSettings::for_restore(cache)).await?;
        let snapshots = match restic.snapshots(&repository).await {
            Err(ResticError::Missing) => Vec::new(),
            snapshots => snapshots.map_err(|e| blame(connection, e))?,
        };
        let (partial, clock) = if snapshots.is_empty() {
            Default::default()
        } else {
            self.unsigned_snapshots(&repository.folder).await?
        };

        // The friend's clock or this one may be behind, hardly both.
        let now = unix_ms().max(clock);
        let cache = cache_for("contents");
        let connection = connection.clone();
        let contents = OnceCell::new();
        Ok(FriendBackups {
            snapshots,
            partial,
            now,
            cache,
            repository,
            connection,
            restic,
            contents,
            others: Vec::new(),
        })
    }

    /// The snapshots that the home has not signed as complete, and the friend's time.
    async fn unsigned_snapshots(&self, folder: &Folder) -> anyhow::Result<(BTreeSet<BlobName>, UnixMs)> {
        let Self { state, subject, connection, .. } = *self;
        let stream = TcpStream::connect(connection.local_address())
            .await
            .context("connecting to the forwarder on this machine")?;
        let mut client =
            VaultClient::handshake(stream, connection.home.clone(), connection.vault.clone(), VAULT_TIMEOUT)
                .await?;

        let mut partial = match client.unsigned_snapshots(folder, &connection.kit.signer()?.public()).await {
            // What restic reads is authenticated anyway, so an invalid list is no reason to give up.
            Err(e) if e.is_from_vault() => {
                tracing::warn!(%subject, friend = %connection.vault, "can't tell which snapshots lack files: {e}");
                BTreeSet::new()
            }
            unsigned => unsigned?,
        };

        // The snapshot that the home recorded last is complete, even if the list does not say so yet.
        let known = state.backups.get(subject).and_then(|records| records.get(&connection.vault));
        let recorded = known.and_then(|record| record.snapshot.as_deref());
        partial.retain(|name| recorded.is_none_or(|recorded| !name.to_string().starts_with(recorded)));
        Ok((partial, client.clock().unwrap_or_default()))
    }
}

impl FriendBackups {
    pub fn is_complete(&self, snapshot: &Snapshot) -> bool {
        !BlobName::parse(snapshot.id.as_str()).is_some_and(|name| self.partial.contains(&name))
    }

    pub fn last_complete(&self) -> Option<&Snapshot> {
        self.snapshots.iter().rfind(|snapshot| self.is_complete(snapshot))
    }

    /// Adds the snapshots of other places, so that all are read as if one repository had them.
    pub fn join(&mut self, others: Vec<Self>) {
        for mut other in others {
            self.snapshots.append(&mut other.snapshots);
            self.partial.append(&mut other.partial);
            self.snapshots.sort_by_key(|snapshot| snapshot.rank(self.now));
            self.others.push(other);
        }
        self.contents = OnceCell::new();
    }

    /// The folders and files of the snapshots. The first call loads the repository's index.
    pub async fn contents(&self) -> anyhow::Result<&Contents> {
        self.contents.get_or_try_init(|| self.read_contents()).await
    }

    /// Reads the folders and files of the snapshots, and always loads the index anew.
    pub async fn read_contents(&self) -> anyhow::Result<Contents> {
        let others = futures::future::try_join_all(self.others.iter().map(Self::reader));
        let (own, others) = tokio::try_join!(self.reader(), others)?;
        Ok(Contents::new(own.joined(others)))
    }

    async fn reader(&self) -> anyhow::Result<Reader> {
        self.restic.open(&self.repository, &self.cache).await.map_err(|e| self.blame(e))
    }

    /// Replaces an error of reading with the connection's error, if that is its cause.
    pub fn blame(&self, error: ResticError) -> anyhow::Error {
        blame(&self.connection, error)
    }
}

/// The root folder of a snapshot.
pub(super) fn tree_of(snapshot: &Snapshot) -> anyhow::Result<BlobName> {
    snapshot.tree.with_context(|| format!("snapshot {} has no files", snapshot.id))
}

/// restic reports only that the vault is unreachable; the connection knows why. That does not apply to other errors,
/// such as a full disk.
fn blame(connection: &VaultConnection, error: ResticError) -> anyhow::Error {
    if error.failure_ends() == FailureEnds::ByItself
        && let Some(cause) = connection.last_error()
    {
        return anyhow::Error::msg(cause);
    }
    error.into()
}
