//! What the parts of a spread backup share during one task: the friends, and what is known of the whole.

use super::holder::{Blob, Holder, HolderAccess};
use crate::recovery_kit::Kit;
use crate::vault::spread_format::{PACKS_AT_ONCE, READS_AT_ONCE};
use crate::vault::{BlobName, Folder, Head};
use bytes::Bytes;
use hyper::StatusCode;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use thermidor_model::backup::FailureEnds;
use thermidor_model::name::HomeName;
use thermidor_model::spread::SpreadRecord;
use tokio::sync::{Semaphore, watch};

/// What is needed to open a spread backup.
pub struct SpreadSetup {
    pub home: HomeName,
    pub generation: u64,
    /// The kit with which jobs sign and check the heads of the whole.
    pub kit: Kit,
    pub folder: Folder,
    pub record: SpreadRecord,
    /// For each holder that was tried: the way there, or why there is none, as text that follows the friend's name.
    pub reached: BTreeMap<HomeName, Result<HolderAccess, (FailureEnds, String)>>,
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum SpreadError {
    /// Too few friends are there. This ends when friends return.
    #[error("{0}")]
    TooFew(String),
    #[error("too few friends have {}/{} intact", .0.0.as_str(), .0.1)]
    Lost(Blob),
    /// A refusal as a vault would send it.
    #[error("{1}")]
    Refused(StatusCode, String),
}

impl SpreadError {
    pub(super) fn bad_request(reason: impl ToString) -> Self {
        Self::Refused(StatusCode::BAD_REQUEST, reason.to_string())
    }

    pub(super) fn not_found() -> Self {
        Self::Refused(StatusCode::NOT_FOUND, "not found".into())
    }
}

pub(super) struct Spread {
    pub home: HomeName,
    pub generation: u64,
    pub kit: Kit,
    pub folder: Folder,
    /// The record as it was when the task began.
    pub record: SpreadRecord,
    /// The holders that were reached, including former ones.
    pub holders: Vec<Holder>,
    pub unreached: BTreeMap<HomeName, (FailureEnds, String)>,
    /// Former holders that were tried in vain.
    pub unreached_former: Vec<HomeName>,
    pub known: Mutex<Known>,
    pub uploads: Semaphore,
    pub downloads: Arc<Semaphore>,
    /// Set when too few friends are left to take a file.
    pub shortage: watch::Sender<Option<String>>,
}

/// What the task knows. Nothing of it rests on the word of a single friend.
#[derive(Default)]
pub(super) struct Known {
    /// The newest signed head.
    pub head: Option<Arc<Head>>,
    pub config: Option<Bytes>,
    /// The key of a repository that is being created.
    pub first_key: Option<Bytes>,
    pub pack_lengths: HashMap<BlobName, u64>,
    /// The sizes of other files, where most friends list the same.
    pub file_sizes: BTreeMap<Blob, u64>,
    /// The text of the last response that reported too few friends.
    pub last_shortage: Option<String>,
}

impl Spread {
    pub async fn open(setup: SpreadSetup) -> Self {
        let SpreadSetup { home, generation, kit, folder, record, mut reached } = setup;
        let mut holders = Vec::new();
        let mut unreached = BTreeMap::new();
        let mut unreached_former = Vec::new();
        for (name, holder) in &record.holders {
            match reached.remove(name) {
                Some(Ok(access)) => {
                    holders.push(Holder::new(name.clone(), holder.clone(), access, folder.clone()))
                }
                Some(Err(_)) if holder.is_former => unreached_former.push(name.clone()),
                None if holder.is_former => {}
                Some(Err(reason)) => {
                    unreached.insert(name.clone(), reason);
                }
                None => {
                    unreached.insert(name.clone(), (FailureEnds::ByItself, "was not asked".into()));
                }
            }
        }

        let spread = Self {
            home,
            generation,
            kit,
            folder,
            record,
            holders,
            unreached,
            unreached_former,
            known: Mutex::default(),
            uploads: Semaphore::new(PACKS_AT_ONCE),
            downloads: Arc::new(Semaphore::new(READS_AT_ONCE)),
            shortage: watch::Sender::default(),
        };
        spread.read_heads().await;
        spread
    }

    /// How many shares give a pack back.
    pub fn needed(&self) -> usize {
        self.record.needed.into()
    }

    /// How many friends must have a backup before it counts.
    pub fn quorum(&self) -> usize {
        self.needed() + 1
    }

    /// The holders that `spread:` names, as far as they were reached.
    pub fn members(&self) -> impl Iterator<Item = &Holder> {
        self.holders.iter().filter(|holder| !holder.record.is_former)
    }

    pub fn all_writable(&self) -> bool {
        self.unreached.is_empty() && self.members().all(Holder::is_writable)
    }

    /// The error when fewer than `count` friends can do something, with the reason of each that can't.
    pub fn too_few(&self, what: &str, count: usize) -> SpreadError {
        let describe = |holder: &Holder| {
            let problem = holder.findings().problem.clone().map(|(_, reason)| reason);
            let has_damage = !holder.findings().damaged.is_empty();
            let is_behind = has_damage || holder.findings().head != self.head_number();
            let reason = problem.or_else(|| is_behind.then(|| "is not filled yet".into()))?;
            Some(format!("{} {reason}", holder.name))
        };

        let unreached = self.unreached.iter().map(|(name, (_, reason))| format!("{name} {reason}"));
        let reasons: Vec<String> = unreached.chain(self.members().filter_map(describe)).collect();
        let all = self.record.present_holders().count();
        SpreadError::TooFew(format!("{what} needs {count} of the {all} friends, but {}", reasons.join("; ")))
    }
}

/// Runs coding and hashing outside of the async threads.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, SpreadError> {
    let failed =
        |e: tokio::task::JoinError| SpreadError::Refused(StatusCode::INTERNAL_SERVER_ERROR, e.to_string());
    tokio::task::spawn_blocking(work).await.map_err(failed)
}

/// The value that occurs most often, and how often.
pub(super) fn most_common<T: Ord>(values: impl IntoIterator<Item = T>) -> Option<(T, usize)> {
    let mut counts = BTreeMap::new();
    for value in values {
        *counts.entry(value).or_insert(0) += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count)
}
