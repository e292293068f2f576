//! Retention challenges. While a home has a pack in hand it chooses a random range and a random nonce and computes the
//! answer. Later it asks the vault for the same hash: a vault that has lost or changed the pack can't answer.

use super::blob::{BlobKind, BlobName, Item};
use super::error::Refusal;
use super::friend_space::FriendSpace;
use rand::{Rng, RngExt};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use std::os::unix::fs::FileExt;

/// The longest range that a challenge may cover, in bytes.
pub const RANGE_MAX: u64 = 1 << 20;

/// The part of a challenge that is sent to the vault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeRequest {
    pub kind: BlobKind,
    pub name: BlobName,
    /// Start of the range, in bytes.
    pub offset: u64,
    /// Length of the range, in bytes.
    pub length: u64,
    /// The key of the hash. No response can be computed before it is known.
    pub nonce: [u8; 32],
}

/// The response to a challenge: BLAKE3 of the range, keyed with the nonce.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeResponse {
    pub hash: [u8; 32],
}

/// A request with the response that the home has computed. Each challenge is used once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    pub question: ChallengeRequest,
    answer: ChallengeResponse,
}

/// The result of a challenge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The vault has the range.
    Kept,
    /// The answer is wrong: the stored bytes are not those that were sent.
    Wrong(BlobName),
    /// The vault gave no answer, for this reason.
    Unanswered(BlobName, String),
}

impl Challenge {
    /// Makes a challenge about a random range of a blob.
    pub fn generate(kind: BlobKind, content: &[u8], random: &mut impl Rng) -> Self {
        Self::about_file(kind, BlobName::of(content), 0, content, random)
    }

    /// Makes a challenge about the file `name`, which has `content` from the byte `start` on.
    pub(crate) fn about_file(
        kind: BlobKind,
        name: BlobName,
        start: u64,
        content: &[u8],
        random: &mut impl Rng,
    ) -> Self {
        let (offset, length) = random_range(content.len() as u64, random);
        let question =
            ChallengeRequest { kind, name, offset: start + offset, length, nonce: random.random() };
        let range = &content[offset as usize..(offset + length) as usize];
        let answer = ChallengeResponse { hash: *blake3::keyed_hash(&question.nonce, range).as_bytes() };
        Self { question, answer }
    }

    /// Judges the vault's response. An error in `result` means that the vault refused or was unreachable.
    pub fn check_response(&self, result: Result<ChallengeResponse, impl std::fmt::Display>) -> Outcome {
        match result {
            Ok(answer) if answer == self.answer => Outcome::Kept,
            Ok(_) => Outcome::Wrong(self.question.name),
            Err(error) => Outcome::Unanswered(self.question.name, error.to_string()),
        }
    }
}

/// Returns the start and length of a random range of a blob of `size` bytes.
fn random_range(size: u64, random: &mut impl Rng) -> (u64, u64) {
    let length = random.random_range(0..=size.min(RANGE_MAX)).max(size.min(64));
    (random.random_range(0..=size - length), length)
}

/// Makes a challenge while a blob passes in chunks. The range is chosen beforehand, so nothing of the blob has to be
/// kept.
pub(crate) struct ChallengeBuilder {
    question: ChallengeRequest,
    answer: blake3::Hasher,
    /// Hashes the whole blob. `None` if somebody else compares the blob with its name.
    whole: Option<Context>,
    size: u64,
    seen: u64,
}

impl ChallengeBuilder {
    /// Starts with the expected name and size of the blob.
    pub(crate) fn begin(kind: BlobKind, name: BlobName, size: u64, random: &mut impl Rng) -> Self {
        let (offset, length) = random_range(size, random);
        let question = ChallengeRequest { kind, name, offset, length, nonce: random.random() };
        let answer = blake3::Hasher::new_keyed(&question.nonce);
        Self { question, answer, whole: Some(Context::new(&SHA256)), size, seen: 0 }
    }

    /// Hashes only the range. restic has just computed an upload's name, and the vault refuses other content.
    pub(crate) fn for_upload(self) -> Self {
        Self { whole: None, ..self }
    }

    /// Adds the next chunk. Returns whether the blob is complete.
    pub(crate) fn update(&mut self, chunk: &[u8]) -> bool {
        let ChallengeRequest { offset, length, .. } = self.question;
        let within = |at: u64| at.saturating_sub(self.seen).min(chunk.len() as u64) as usize;
        self.answer.update(&chunk[within(offset)..within(offset + length)]);
        if let Some(whole) = &mut self.whole {
            whole.update(chunk);
        }
        self.seen += chunk.len() as u64;
        self.seen >= self.size
    }

    /// Returns the challenge, unless the blob was incomplete or was found not to match its name.
    pub(crate) fn end(self) -> Option<Challenge> {
        let hash = self.whole.map(|whole| BlobName::from_digest(whole.finish()));
        let is_right = self.seen == self.size && hash.is_none_or(|hash| hash == self.question.name);
        let answer = ChallengeResponse { hash: *self.answer.finalize().as_bytes() };
        is_right.then_some(Challenge { question: self.question, answer })
    }
}

impl FriendSpace {
    /// Computes the response to a challenge from the blob on the disk.
    pub fn respond_to_challenge(
        &self,
        folder: &super::request_path::Folder,
        question: &ChallengeRequest,
    ) -> Result<ChallengeResponse, Refusal> {
        if question.length > RANGE_MAX {
            return Err(Refusal::TooLong);
        }

        let item = Item { folder: folder.clone(), blob: Some((question.kind, question.name)) };
        let (file, info) = self.disk.open_item(&item)?;
        let end = question.offset.checked_add(question.length);
        if end.is_none_or(|end| end > info.size) {
            return Err(Refusal::Range(info.size));
        }

        let mut range = vec![0; question.length as usize];
        file.read_exact_at(&mut range, question.offset)?;
        Ok(ChallengeResponse { hash: *blake3::keyed_hash(&question.nonce, &range).as_bytes() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blob_hashed_in_chunks_gives_the_same_answer() {
        let mut random = rand::rng();
        for size in [0, 1, 64, 5000, 3_000_000] {
            let content: Vec<u8> = (0..size).map(|n: u64| (n * n / 7) as u8).collect();
            let name = BlobName::of(&content);
            for chunk_size in [1000, 65_536] {
                let mut builder = ChallengeBuilder::begin(BlobKind::Data, name, size, &mut random);
                let mut is_whole = size == 0;
                for chunk in content.chunks(chunk_size) {
                    is_whole = builder.update(chunk);
                }
                assert!(is_whole);

                let challenge = builder.end().unwrap();
                let ChallengeRequest { offset, length, nonce, .. } = challenge.question;
                let range = &content[offset as usize..][..length as usize];
                let right = ChallengeResponse { hash: *blake3::keyed_hash(&nonce, range).as_bytes() };
                assert_eq!(challenge.check_response(Ok::<_, &str>(right)), Outcome::Kept);
            }

            // The blob is cut short, is too long, or has other content than its name says.
            let half = &content[..content.len() / 2];
            let more = [&content[..], b"x"].concat();
            for other in [half, &more, &vec![1; content.len()]] {
                let mut builder = ChallengeBuilder::begin(BlobKind::Data, name, size, &mut random);
                builder.update(other);
                assert_eq!(builder.end().is_some(), other == content, "{size}");

                let mut upload =
                    ChallengeBuilder::begin(BlobKind::Data, name, size, &mut random).for_upload();
                upload.update(other);
                assert_eq!(upload.end().is_some(), other.len() == content.len(), "{size}");
            }
        }
    }

    #[test]
    fn a_challenge_is_answered_only_by_the_stored_bytes() {
        let mut random = rand::rng();
        for size in [0, 1, 63, 64, 65, 5000] {
            let content: Vec<u8> = (0..size).map(|n| n as u8).collect();
            let challenge = Challenge::generate(BlobKind::Data, &content, &mut random);
            let question = &challenge.question;
            assert!(question.offset + question.length <= size);
            assert!(question.length >= size.min(64));

            let range = &content[question.offset as usize..][..question.length as usize];
            let right = ChallengeResponse { hash: *blake3::keyed_hash(&question.nonce, range).as_bytes() };
            assert_eq!(challenge.check_response(Ok::<_, &str>(right.clone())), Outcome::Kept);

            let mut wrong = right;
            wrong.hash[0] ^= 1;
            assert_eq!(challenge.check_response(Ok::<_, &str>(wrong)), Outcome::Wrong(question.name));

            let reason = "404".to_owned();
            let unanswered = Outcome::Unanswered(question.name, reason.clone());
            assert_eq!(challenge.check_response(Err(reason)), unanswered);
        }
    }
}
