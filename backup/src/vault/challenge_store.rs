//! The retention challenges that wait to be sent, in one file on the radiator that makes the backups. Each is used
//! once. They are in no replicated state and no export, since a restored copy could use one twice.

use crate::vault::{BlobKind, BlobName, Challenge, Head};
use rand::seq::SliceRandom;
use rand::{Rng, RngExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use thermidor_host::durable_file;

/// How many challenges are kept per subject and friend. They take about 100 KB.
pub const CHALLENGES_MAX: usize = 256;
/// The most challenges that are sent at the same time.
const BATCH_MAX: usize = 8;
/// A batch takes at most an eighth of the stock, so that the stock lasts until the next backup.
const BATCH_DIVISOR: usize = 8;

const VERSION: u8 = 1;

/// The retention challenges for one subject at one friend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeStore {
    version: u8,
    /// Number of the last signed head whose deletions were removed from here.
    head: u64,
    /// How many packs have passed so far. Each has the same chance to be in the stock.
    seen: u64,
    challenges: Vec<Challenge>,
}

impl Default for ChallengeStore {
    fn default() -> Self {
        Self { version: VERSION, head: 0, seen: 0, challenges: Vec::new() }
    }
}

impl ChallengeStore {
    /// Reads the file. A missing or invalid one is an empty stock, so that no used challenge can come back.
    pub fn read(path: &Path) -> io::Result<Self> {
        let Some(text) = durable_file::read_if_there(path)? else { return Ok(Self::default()) };
        match serde_json::from_slice::<Self>(&text) {
            Ok(store) if store.version == VERSION => Ok(store),
            Ok(Self { version, .. }) => {
                tracing::warn!(path = %path.display(), version, "ignoring retention challenges of another version");
                Ok(Self::default())
            }
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "ignoring unreadable retention challenges");
                Ok(Self::default())
            }
        }
    }

    /// Writes the file durably, readable by root only.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        durable_file::make_dir(path.parent().unwrap_or(Path::new(".")))?;
        durable_file::write_atomic(path, &serde_json::to_vec(self)?)
    }

    pub fn len(&self) -> usize {
        self.challenges.len()
    }

    pub fn is_empty(&self) -> bool {
        self.challenges.is_empty()
    }

    /// Number of the last signed head whose deletions were removed from here.
    pub fn head(&self) -> u64 {
        self.head
    }

    /// Adds a challenge. If the stock is full, each pack has the same chance to stay, whatever its age (reservoir
    /// sampling).
    pub fn add(&mut self, challenge: Challenge, random: &mut impl Rng) {
        self.seen += 1;
        if self.challenges.len() < CHALLENGES_MAX {
            self.challenges.push(challenge);
            return;
        }

        let index = random.random_range(0..self.seen);
        if let Ok(index) = usize::try_from(index)
            && let Some(slot) = self.challenges.get_mut(index)
        {
            *slot = challenge;
        }
    }

    /// Takes random challenges out. The caller has to write the file before it sends them.
    pub fn take(&mut self, random: &mut impl Rng) -> Vec<Challenge> {
        self.challenges.shuffle(random);
        let count = self.challenges.len().div_ceil(BATCH_DIVISOR).min(BATCH_MAX);
        self.challenges.split_off(self.challenges.len() - count)
    }

    /// Puts back challenges that were not sent.
    pub fn put_back(&mut self, unsent: impl IntoIterator<Item = Challenge>) {
        self.challenges.extend(unsent);
        self.challenges.truncate(CHALLENGES_MAX);
    }

    /// Drops challenges about blobs that the home has had deleted, which are those that its signed `head` lacks.
    pub fn reconcile(&mut self, number: u64, head: &Head) {
        self.challenges
            .retain(|Challenge { question, .. }| head.names(question.kind).contains(&question.name));
        self.head = number;
    }

    /// Drops challenges about blobs that were just announced for deletion.
    pub fn forget(&mut self, announced: &[(BlobKind, BlobName)]) {
        let gone: BTreeSet<_> = announced.iter().collect();
        self.challenges.retain(|c| !gone.contains(&(c.question.kind, c.question.name)));
    }

    /// Records the number of a signed head whose deletions are known here.
    pub fn set_head_number(&mut self, number: u64) {
        self.head = number;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    fn challenge(n: u64) -> Challenge {
        Challenge::generate(BlobKind::Data, &n.to_le_bytes(), &mut rand::rng())
    }

    fn name(n: u64) -> BlobName {
        BlobName::of(&n.to_le_bytes())
    }

    fn full(count: u64) -> ChallengeStore {
        let mut store = ChallengeStore::default();
        for n in 0..count {
            store.add(challenge(n), &mut rand::rng());
        }
        store
    }

    #[test]
    fn each_challenge_is_used_only_once_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("challenges").join("mail-alice.json");
        let mut store = full(100);

        let mut challenged = BTreeSet::new();
        while !store.is_empty() {
            let taken = store.take(&mut rand::rng());
            assert!((1..=BATCH_MAX).contains(&taken.len()));
            for challenge in taken {
                assert!(challenged.insert(challenge.question.name), "a challenge was taken twice");
            }

            store.write(&path).unwrap();
            assert_eq!(ChallengeStore::read(&path).unwrap(), store);
            store = ChallengeStore::read(&path).unwrap();
        }

        assert_eq!(challenged.len(), 100);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn the_challenge_store_is_limited_and_favours_no_pack() {
        let many = 16 * CHALLENGES_MAX as u64;
        let store = full(many);
        assert_eq!(store.len(), CHALLENGES_MAX);

        let old: BTreeSet<_> = (0..many / 2).map(name).collect();
        let of_old = store.challenges.iter().filter(|c| old.contains(&c.question.name)).count();
        // About half of them are old. The limits are more than eight standard deviations away.
        assert!((CHALLENGES_MAX / 4..=CHALLENGES_MAX * 3 / 4).contains(&of_old), "{of_old}");
    }

    #[test]
    fn challenges_about_deleted_packs_are_dropped() {
        let mut store = full(10);
        store.forget(&[(BlobKind::Data, name(3)), (BlobKind::Index, name(4))]);
        assert_eq!(store.len(), 9);

        let head = Head::of(0, (0..8).map(|n| (BlobKind::Data, name(n))));
        store.reconcile(77, &head);
        assert_eq!((store.len(), store.head()), (7, 77));
    }

    #[test]
    fn an_unreadable_challenge_file_is_replaced_by_an_empty_store() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("it");
        assert!(ChallengeStore::read(&path).unwrap().is_empty());

        fs::write(&path, "{").unwrap();
        assert!(ChallengeStore::read(&path).unwrap().is_empty());

        let later = ChallengeStore { version: 9, ..full(1) };
        later.write(&path).unwrap();
        assert!(ChallengeStore::read(&path).unwrap().is_empty());
    }
}
