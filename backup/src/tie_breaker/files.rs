//! The files of a round at a real place. Each has 32 bytes that only the home can compute, and is named by their hash
//! like every file of restic. So a list is enough to read a round, and the place can't forge a file.

use super::error::TieError;
use super::protocol::{Board, Contender, Mark};
use super::site::Site;
use crate::vault::BlobName;
use std::collections::BTreeSet;
use thermidor_model::tie_breaker::Round;

pub(super) struct RoundFiles<'a> {
    site: &'a Site,
    round_key: [u8; 32],
}

impl<'a> RoundFiles<'a> {
    pub fn new(site: &'a Site, key: &[u8; 32], round: &Round) -> Self {
        let identity = [round.number.to_be_bytes(), round.nonce.to_be_bytes()].concat();
        Self { site, round_key: *blake3::keyed_hash(key, &identity).as_bytes() }
    }

    pub fn name(&self, mark: Mark) -> BlobName {
        BlobName::of(&self.content(mark))
    }

    /// Returns the bytes of a file. Radiators of different versions must compute the same bytes.
    fn content(&self, mark: Mark) -> [u8; 32] {
        let label = match mark {
            Mark::Armed => "armed",
            Mark::Reservation => "reservation",
            Mark::Claim(Contender::Preferred) => "preferred claims",
            Mark::Claim(Contender::Other) => "other claims",
            Mark::Withdrawn => "withdrawn",
            Mark::Finished(Contender::Preferred) => "preferred has finished",
            Mark::Finished(Contender::Other) => "other has finished",
        };
        *blake3::keyed_hash(&self.round_key, label.as_bytes()).as_bytes()
    }
}

impl Board for RoundFiles<'_> {
    async fn write(&self, mark: Mark) -> Result<(), TieError> {
        self.site.write(&self.content(mark)).await
    }

    async fn list(&self) -> Result<BTreeSet<Mark>, TieError> {
        let names = self.site.list().await?;
        Ok(Mark::ALL.into_iter().filter(|mark| names.contains(&self.name(*mark))).collect())
    }

    fn may_hide_own_write(&self) -> bool {
        matches!(self.site, Site::Share(_))
    }

    async fn remove(&self, mark: Mark) -> Result<(), TieError> {
        self.site.remove(self.name(mark)).await
    }

    async fn reserve(&self, side: Contender) -> Result<Option<Contender>, TieError> {
        let stored =
            self.site.reserve(self.name(Mark::Reservation), &self.content(Mark::Claim(side))).await?;
        Ok(Contender::BOTH.into_iter().find(|side| stored == self.content(Mark::Claim(*side))))
    }
}
