//! Sends a [`LiveOrder`] until it is answered.

use crate::attributes::{FileTime, RawPath};
use crate::live_orders::{ListedEntry, LiveAnswer, LiveOrder, WantedPiece};
use crate::protocol::{CopyAnswer, CopyOrder};
use crate::sender::{CopyInterrupted, Destination};
use thermidor_model::base64_bytes::SharedBytes;

#[derive(Debug, thiserror::Error)]
#[error("the radiator has answered another question: it may run another version than this command")]
pub struct UnexpectedAnswer;

impl LiveOrder {
    /// Asks until there is an answer, or the line's patience ends.
    pub fn ask(self, line: &mut dyn Destination, bytes: &[u8]) -> anyhow::Result<LiveAnswer> {
        loop {
            match line.ask(CopyOrder::Live(self.clone()), bytes) {
                Ok(CopyAnswer::Live(answer)) => return Ok(answer),
                Ok(_) => return Err(UnexpectedAnswer.into()),
                Err(e) => line.wait(&e.downcast::<CopyInterrupted>()?)?,
            }
        }
    }
}

pub fn entry_at(line: &mut dyn Destination, path: &std::path::Path) -> anyhow::Result<Option<ListedEntry>> {
    match LiveOrder::Entry(RawPath::of(path)).ask(line, &[])? {
        LiveAnswer::Entry(entry) => Ok(entry),
        _ => Err(UnexpectedAnswer.into()),
    }
}

/// Some entries of a folder, from a position or 0, and the position of the next ones.
pub fn list_folder(
    line: &mut dyn Destination,
    folder: &std::path::Path,
    from: u64,
) -> anyhow::Result<(Vec<ListedEntry>, Option<u64>)> {
    match (LiveOrder::List { path: RawPath::of(folder), from }).ask(line, &[])? {
        LiveAnswer::Listed { entries, next } => Ok((entries, next)),
        _ => Err(UnexpectedAnswer.into()),
    }
}

/// [`LiveAnswer::Facts`]
pub fn volume_facts(line: &mut dyn Destination) -> anyhow::Result<(u64, Option<FileTime>)> {
    match LiveOrder::Facts.ask(line, &[])? {
        LiveAnswer::Facts { free_bytes, filled } => Ok((free_bytes, filled)),
        _ => Err(UnexpectedAnswer.into()),
    }
}

pub fn read_pieces(
    line: &mut dyn Destination,
    wanted: Vec<WantedPiece>,
) -> anyhow::Result<Vec<Option<SharedBytes>>> {
    let count = wanted.len();
    match LiveOrder::Read(wanted).ask(line, &[])? {
        LiveAnswer::Pieces(pieces) if pieces.len() == count => Ok(pieces),
        _ => Err(UnexpectedAnswer.into()),
    }
}
