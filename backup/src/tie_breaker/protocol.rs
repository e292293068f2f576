//! Decides who wins a round at a place that can only write and list. Each radiator writes its claim and then lists, so
//! at least one of them sees the other's claim.

use super::error::TieError;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoundState {
    /// The round was never prepared, or the place has lost it.
    Missing,
    Ready,
    /// A radiator has claimed the round, or has given it up.
    Claimed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    Won,
    /// The partner may win, or the round is no longer armed.
    Lost,
    /// The partner has claimed too, and has either won or will withdraw. Call again.
    Undecided,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Contender {
    /// The side that never withdraws.
    Preferred,
    Other,
}

impl Contender {
    pub const BOTH: [Self; 2] = [Self::Preferred, Self::Other];

    pub fn partner(self) -> Self {
        match self {
            Self::Preferred => Self::Other,
            Self::Other => Self::Preferred,
        }
    }
}

/// A file of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Mark {
    /// Nobody wins without this file, so a place that was emptied gives no second winner.
    Armed,
    /// See [`Board::reserve`].
    Reservation,
    Claim(Contender),
    /// `Contender::Other` has seen both claims, and will never win.
    Withdrawn,
    /// This side will never claim again.
    Finished(Contender),
}

impl Mark {
    /// All files, in the order in which they are deleted.
    pub const ALL: [Self; 7] = [
        Self::Armed,
        Self::Reservation,
        Self::Claim(Contender::Preferred),
        Self::Claim(Contender::Other),
        Self::Withdrawn,
        Self::Finished(Contender::Preferred),
        Self::Finished(Contender::Other),
    ];
}

/// The files of one round.
pub(super) trait Board: Sync {
    /// The file is durable once this succeeds. After an error it may still appear, at any time.
    fn write(&self, mark: Mark) -> impl Future<Output = Result<(), TieError>> + Send;

    /// Returns at least every file that was there from the call's start to its end.
    fn list(&self) -> impl Future<Output = Result<BTreeSet<Mark>, TieError>> + Send;

    /// Whether a list may lack this machine's own last write. Linux's SMB client keeps a list until somebody else
    /// changes the folder.
    fn may_hide_own_write(&self) -> bool;

    fn remove(&self, mark: Mark) -> impl Future<Output = Result<(), TieError>> + Send;

    /// Returns the side that may claim, or `None` while that is not recorded yet. A share's lists may come from a
    /// cache, so a share admits only the side that reserves first. Other places admit both sides.
    fn reserve(&self, side: Contender) -> impl Future<Output = Result<Option<Contender>, TieError>> + Send;
}

pub(super) async fn inspect(board: &impl Board) -> Result<RoundState, TieError> {
    let listed = board.list().await?;
    Ok(if listed.is_empty() {
        RoundState::Missing
    } else if listed == BTreeSet::from([Mark::Armed]) {
        RoundState::Ready
    } else {
        RoundState::Claimed
    })
}

/// Tries to win the round. This must not be called again after a win.
pub(super) async fn claim(board: &impl Board, me: Contender) -> Result<Claim, TieError> {
    match board.reserve(me).await? {
        Some(admitted) if admitted == me => {}
        Some(_) => return Ok(Claim::Lost),
        None => return Ok(Claim::Undecided),
    }

    board.write(Mark::Claim(me)).await?;
    let listed = board.list().await?;
    if !listed.contains(&Mark::Claim(me)) && !board.may_hide_own_write() {
        return Err(TieError::StaleList);
    }
    if !listed.contains(&Mark::Armed) {
        return Ok(Claim::Lost);
    }
    if !listed.contains(&Mark::Claim(me.partner())) {
        return Ok(Claim::Won);
    }

    match me {
        Contender::Preferred if listed.contains(&Mark::Withdrawn) => Ok(Claim::Won),
        Contender::Preferred => Ok(Claim::Undecided),
        Contender::Other => {
            board.write(Mark::Withdrawn).await?;
            Ok(Claim::Lost)
        }
    }
}

pub(super) async fn renew(board: &impl Board, me: Contender) -> Result<(), TieError> {
    board.reserve(me).await?;
    board.write(Mark::Claim(me)).await
}

/// Ends the round for one side. The claims stay until both sides have finished. Deleting "armed" before them would not
/// be enough: a list may read it before both deletions, and a late write may bring it back.
pub(super) async fn forget(board: &impl Board, me: Contender) -> Result<(), TieError> {
    board.write(Mark::Finished(me)).await?;
    let listed = board.list().await?;

    let have_both_finished = listed.contains(&Mark::Finished(me.partner()));
    for mark in listed {
        if mark == Mark::Armed || have_both_finished {
            board.remove(mark).await?;
        }
    }
    Ok(())
}
