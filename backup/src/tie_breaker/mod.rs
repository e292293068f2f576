//! Decides at a place, or in a friend's vault, which of two radiators goes on without the other.

mod addresses;
mod error;
mod files;
mod protocol;
#[cfg(test)]
mod protocol_tests;
mod share;
mod site;
mod vault;

pub use error::TieError;
pub use protocol::{Claim, RoundState};

use crate::restic::Secret;
use crate::vault::BlobName;
use files::RoundFiles;
use protocol::{Board, Contender, Mark};
use site::Site;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use thermidor_host::slowness::stretched_less;
use thermidor_model::NodeId;
use thermidor_model::spec::BackupPlaceSpec;
use thermidor_model::tie_breaker::Round;
use thermidor_transport::{OwnCertificate, Pin};
use tokio::sync::Mutex;

/// This timeout is short, because the home is waiting and the next attempt has a new connection.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of every call but a claim. A NAS may have to wake its disks.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A place that is opened for rounds. It keeps its connection and the server's addresses between calls. Every call has
/// a time limit, and can be repeated or dropped.
pub struct Ballot {
    site: Site,
    key: [u8; 32],
    probe: [u8; 32],
    /// The claims that have won. The lock is held during a claim, so that no second call withdraws the first one's
    /// win.
    wins: Mutex<BTreeSet<BlobName>>,
}

impl Ballot {
    /// Opens a place. `key` is the same on both radiators. A folder must be on a share that this machine has mounted.
    pub async fn at_place(
        place: &BackupPlaceSpec,
        password: Option<Secret>,
        key: [u8; 32],
    ) -> Result<Self, TieError> {
        Ok(Self::at(with_timeout(TIMEOUT, Site::of_place(place, password)).await?, key))
    }

    /// Opens a friend's vault, and connects at the first use. The first three arguments are those of
    /// [`dial_vault`](thermidor_transport::dial_vault).
    pub fn at_friend(addresses: &[String], own: OwnCertificate, pin: Pin, key: [u8; 32]) -> Self {
        Self::at(Site::of_friend(addresses, own, pin), key)
    }

    fn at(site: Site, key: [u8; 32]) -> Self {
        Self { site, key, probe: rand::random(), wins: Mutex::default() }
    }

    /// Looks the server's addresses up again, then writes a file and deletes it.
    pub async fn probe(&self) -> Result<(), TieError> {
        with_timeout(TIMEOUT, async {
            self.site.locate().await?;
            self.site.write(&self.probe).await?;
            self.site.remove(BlobName::of(&self.probe)).await
        })
        .await
    }

    pub fn probe_interval(&self) -> Duration {
        self.site.probe_interval()
    }

    /// The server's addresses, as the last probe has found them.
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.site.addresses()
    }

    /// Takes the [`addresses`](Self::addresses) from before a restart, until a probe finds others.
    pub fn assume_addresses(&self, addresses: &[IpAddr]) {
        self.site.assume_addresses(addresses);
    }

    /// Writes the round's "armed" file. Never call this once the stand-in votes: it would hide that the place was
    /// emptied.
    pub async fn prepare(&self, round: &Round) -> Result<(), TieError> {
        with_timeout(TIMEOUT, self.files(round).write(Mark::Armed)).await
    }

    pub async fn inspect(&self, round: &Round) -> Result<RoundState, TieError> {
        with_timeout(TIMEOUT, protocol::inspect(&self.files(round))).await
    }

    /// Tries to win the round. Store a win before acting on it, and never claim a stored win with another `Ballot`,
    /// which might withdraw it. After an error the claim may still arrive, so the round is spent.
    pub async fn claim(&self, round: &Round, me: NodeId) -> Result<Claim, TieError> {
        let side = side_in(round, me)?;
        let files = self.files(round);
        let own_claim = files.name(Mark::Claim(side));

        let mut wins = self.wins.lock().await;
        if wins.contains(&own_claim) {
            return Ok(Claim::Won);
        }

        let outcome = with_timeout(CLAIM_TIMEOUT, protocol::claim(&files, side)).await?;
        if outcome == Claim::Won {
            wins.insert(own_claim);
        }
        Ok(outcome)
    }

    /// Writes the winner's claim again, in case the place was rolled back.
    pub async fn renew(&self, round: &Round, me: NodeId) -> Result<(), TieError> {
        with_timeout(TIMEOUT, protocol::renew(&self.files(round), side_in(round, me)?)).await
    }

    /// Records that `me` will never claim this round again, which ends it. **Call this once for each of the two
    /// radiators**, also after a test round. Only the second call deletes the claims, since the loser may be claiming
    /// until then.
    pub async fn forget(&self, round: &Round, me: NodeId) -> Result<(), TieError> {
        let side = side_in(round, me)?;
        let files = self.files(round);
        with_timeout(TIMEOUT, protocol::forget(&files, side)).await?;
        self.wins.lock().await.remove(&files.name(Mark::Claim(side)));
        Ok(())
    }

    fn files(&self, round: &Round) -> RoundFiles<'_> {
        RoundFiles::new(&self.site, &self.key, round)
    }
}

fn side_in(round: &Round, me: NodeId) -> Result<Contender, TieError> {
    if me == round.preferred {
        Ok(Contender::Preferred)
    } else if me == round.other {
        Ok(Contender::Other)
    } else {
        Err(TieError::NotInRound)
    }
}

async fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, TieError>>,
) -> Result<T, TieError> {
    let limit = stretched_less(limit);
    tokio::time::timeout(limit, work).await.map_err(|_| TieError::Silent(limit))?
}
