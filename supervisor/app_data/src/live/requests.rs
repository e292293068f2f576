//! Sends a [`LiveOrder`] until it is answered.

use crate::attributes::{FileTime, RawPath};
use crate::live_orders::{ListedEntry, LiveOrder, LiveResponse, WantedChunk};
use crate::protocol::{CopyOrder, CopyResponse};
use crate::sender::{CopyInterrupted, Destination};
use thermidor_model::base64_bytes::SharedBytes;

#[derive(Debug, thiserror::Error)]
#[error("the radiator has answered another question: it may run another version than this command")]
pub struct UnexpectedResponse;

impl LiveOrder {
    /// Sends the order until there is a response, or the connection gives up.
    pub fn send(self, connection: &mut dyn Destination, bytes: &[u8]) -> anyhow::Result<LiveResponse> {
        loop {
            match connection.request(CopyOrder::Live(self.clone()), bytes) {
                Ok(CopyResponse::Live(answer)) => return Ok(answer),
                Ok(_) => return Err(UnexpectedResponse.into()),
                Err(e) => connection.wait(&e.downcast::<CopyInterrupted>()?)?,
            }
        }
    }
}

pub fn entry_at(
    connection: &mut dyn Destination,
    path: &std::path::Path,
) -> anyhow::Result<Option<ListedEntry>> {
    match LiveOrder::Entry(RawPath::of(path)).send(connection, &[])? {
        LiveResponse::Entry(entry) => Ok(entry),
        _ => Err(UnexpectedResponse.into()),
    }
}

/// Returns some entries of a folder, from a position or 0, and the position of the next entries.
pub fn list_folder(
    connection: &mut dyn Destination,
    folder: &std::path::Path,
    from: u64,
) -> anyhow::Result<(Vec<ListedEntry>, Option<u64>)> {
    match (LiveOrder::List { path: RawPath::of(folder), from }).send(connection, &[])? {
        LiveResponse::Listed { entries, next } => Ok((entries, next)),
        _ => Err(UnexpectedResponse.into()),
    }
}

/// Returns the volume's free bytes and the time at which it was filled. See [`LiveResponse::Facts`].
pub fn volume_facts(connection: &mut dyn Destination) -> anyhow::Result<(u64, Option<FileTime>)> {
    match LiveOrder::Facts.send(connection, &[])? {
        LiveResponse::Facts { free_bytes, filled } => Ok((free_bytes, filled)),
        _ => Err(UnexpectedResponse.into()),
    }
}

pub fn read_chunks(
    connection: &mut dyn Destination,
    wanted: Vec<WantedChunk>,
) -> anyhow::Result<Vec<Option<SharedBytes>>> {
    let count = wanted.len();
    match LiveOrder::Read(wanted).send(connection, &[])? {
        LiveResponse::Chunks(chunks) if chunks.len() == count => Ok(chunks),
        _ => Err(UnexpectedResponse.into()),
    }
}
