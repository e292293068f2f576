//! Sends a [`LiveOrder`] until it is answered.

use crate::attributes::{FileTime, RawPath};
use crate::live_orders::{ListedEntry, LiveAnswer, LiveOrder, WantedPiece};
use crate::protocol::{CopyAnswer, CopyOrder};
use crate::sender::{CopyInterrupted, Destination};
use thermidor_model::base64_bytes::SharedBytes;

#[derive(Debug, thiserror::Error)]
#[error("the radiator has answered another question: it may run another version than this command")]
#[deprecated = "UnexpectedAnswer=>UnexpectedResponse"]
pub struct UnexpectedAnswer;

impl LiveOrder {
    /// Sends the order until there is a response, or the connection gives up.
    pub fn ask(self, connection: &mut dyn Destination, bytes: &[u8]) -> anyhow::Result<LiveAnswer> {
        loop {
            match connection.ask(CopyOrder::Live(self.clone()), bytes) {
                Ok(CopyAnswer::Live(answer)) => return Ok(answer),
                Ok(_) => return Err(UnexpectedAnswer.into()),
                Err(e) => connection.wait(&e.downcast::<CopyInterrupted>()?)?,
            }
        }
    }
}

pub fn entry_at(
    connection: &mut dyn Destination,
    path: &std::path::Path,
) -> anyhow::Result<Option<ListedEntry>> {
    match LiveOrder::Entry(RawPath::of(path)).ask(connection, &[])? {
        LiveAnswer::Entry(entry) => Ok(entry),
        _ => Err(UnexpectedAnswer.into()),
    }
}

/// Returns some entries of a folder, from a position or 0, and the position of the next entries.
pub fn list_folder(
    connection: &mut dyn Destination,
    folder: &std::path::Path,
    from: u64,
) -> anyhow::Result<(Vec<ListedEntry>, Option<u64>)> {
    match (LiveOrder::List { path: RawPath::of(folder), from }).ask(connection, &[])? {
        LiveAnswer::Listed { entries, next } => Ok((entries, next)),
        _ => Err(UnexpectedAnswer.into()),
    }
}

/// Returns the volume's free bytes and the time at which it was filled. See [`LiveAnswer::Facts`].
pub fn volume_facts(connection: &mut dyn Destination) -> anyhow::Result<(u64, Option<FileTime>)> {
    match LiveOrder::Facts.ask(connection, &[])? {
        LiveAnswer::Facts { free_bytes, filled } => Ok((free_bytes, filled)),
        _ => Err(UnexpectedAnswer.into()),
    }
}

#[deprecated = "read_pieces=>read_chunks"]
pub fn read_pieces(
    connection: &mut dyn Destination,
    wanted: Vec<WantedPiece>,
) -> anyhow::Result<Vec<Option<SharedBytes>>> {
    let count = wanted.len();
    match LiveOrder::Read(wanted).ask(connection, &[])? {
        LiveAnswer::Pieces(pieces) if pieces.len() == count => Ok(pieces),
        _ => Err(UnexpectedAnswer.into()),
    }
}
