//! Fetches a job's container image. It may be a stranger's, so the engine gets only an archive that was rewritten
//! here.

use crate::WorkParts;
use crate::access::JobOwner;
use anyhow::{Context, ensure};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tar::EntryType;
use thermidor_api::jobs::{JobOffer, JobsRequest, each_entry};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::io::ReaderStream;

const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The lowest rate in bytes a second. A slower connection would keep the lane from other jobs for days.
const RATE_MIN: u64 = 20_000;

/// How many bytes a file takes besides its content.
const FILE_OVERHEAD_BYTES: u64 = 4096;

/// Fetches and imports a job's image. Returns how many bytes it takes on the disk, which is at most `bytes_max`.
pub async fn fetch(
    parts: &WorkParts,
    lane: &str,
    folder: &Path,
    owner: &JobOwner,
    offer: &JobOffer,
    bytes_max: u64,
) -> anyhow::Result<u64> {
    let ((), connection) = owner.open(&parts.node, &JobsRequest::Image { job: offer.job }).await?;
    let mut connection = connection.take(offer.image_bytes);
    let mut chunk = vec![0; 1 << 18];
    let mut received = tokio::fs::File::from_std(tempfile::tempfile_in(folder)?);

    let began = Instant::now();
    while connection.limit() > 0 {
        let due = Duration::from_secs((offer.image_bytes - connection.limit()) / RATE_MIN);
        ensure!(began.elapsed() < due + READ_TIMEOUT, "it arrives too slowly");
        let count = tokio::time::timeout(READ_TIMEOUT, connection.read(&mut chunk))
            .await
            .context("it does not arrive")??;
        ensure!(count > 0, "the connection was closed");
        received.write_all(&chunk[..count]).await?;
    }
    received.flush().await?;
    let mut received = received.into_std().await;

    let mut checked = tempfile::tempfile_in(folder)?;
    let rewritten = tokio::task::spawn_blocking(move || -> anyhow::Result<(File, u64)> {
        received.rewind()?;
        let bytes = rewrite(BufReader::new(received), BufWriter::new(&checked), bytes_max)?;
        checked.rewind()?;
        Ok((checked, bytes))
    });
    let (checked, bytes) = rewritten.await??;

    let files = ReaderStream::with_capacity(tokio::fs::File::from_std(checked), 1 << 18);
    parts.engine.import_sandbox_image(lane, files).await?;
    Ok(bytes)
}

/// Joins the archives, and keeps only files, folders and links, without owners' rights or attributes. So nothing is
/// compressed or sparse, and what the engine unpacks is within `bytes_max`.
fn rewrite(from: impl Read, to: impl Write, bytes_max: u64) -> io::Result<u64> {
    let mut out = tar::Builder::new(to);
    let mut bytes = 0_u64;
    let mut last = PathBuf::new();
    let header = |kind, mode: u32, size| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        // The task is neither the owner of a file nor in its group, so others get the owner's read and execute bits.
        header.set_mode(mode & 0o755 | (mode & 0o500) >> 6);
        header.set_size(size);
        header.set_uid(0);
        header.set_gid(0);
        header
    };

    // The engine recognises compression by the first bytes, so the first entry is ours and not the stranger's.
    out.append_data(&mut header(EntryType::Directory, 0o755, 0), "work", io::empty())?;
    each_entry(from, |entry| {
        let kind = entry.header().entry_type();
        let path = entry.path()?.into_owned();
        let size = if kind == EntryType::Regular { entry.size() } else { 0 };

        // Unpacking may also create the folders above an entry, so each name that the last path did not have counts.
        let known = path.components().zip(last.components()).take_while(|(this, that)| this == that).count();
        let new_names = (path.components().count() - known).max(1) as u64;
        bytes = bytes.saturating_add(size).saturating_add(FILE_OVERHEAD_BYTES * new_names);
        if bytes > bytes_max {
            return Err(io::Error::other("it does not fit on the disk"));
        }

        let mut header = header(kind, entry.header().mode()?, size);
        header.set_mtime(entry.header().mtime()?);
        match kind {
            EntryType::Regular | EntryType::Directory => {
                out.append_data(&mut header, &path, entry.take(size))?
            }
            EntryType::Symlink | EntryType::Link => {
                out.append_link(&mut header, &path, entry.link_name()?.unwrap_or_default())?
            }
            _ => {}
        }
        last = path;
        Ok(())
    })?;
    out.into_inner()?.flush()?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(entries: &[(&str, EntryType, u32, usize)]) -> Vec<u8> {
        let mut out = tar::Builder::new(Vec::new());
        for (path, kind, mode, size) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(*kind);
            header.set_mode(*mode);
            header.set_size(*size as u64);
            out.append_data(&mut header, path, &vec![7; *size][..]).unwrap();
        }
        out.into_inner().unwrap()
    }

    #[test]
    fn devices_and_the_rights_of_root_are_dropped_and_the_size_is_limited() {
        let image =
            archive(&[("bin/su", EntryType::Regular, 0o4750, 9000), ("dev/sda", EntryType::Block, 0o666, 0)]);
        let both = [image, archive(&[(".thermidor/worker", EntryType::Regular, 0o755, 5)])].concat();
        let mut out = Vec::new();
        rewrite(&both[..], &mut out, 100_000).unwrap();
        let mut read = tar::Archive::new(&out[..]);
        let entry = |it: tar::Entry<'_, _>| {
            format!("{} {:o} {}", it.path().unwrap().display(), it.header().mode().unwrap(), it.size())
        };
        let entries: Vec<String> = read.entries().unwrap().map(Result::unwrap).map(entry).collect();
        assert_eq!(entries, ["work 755 0", "bin/su 755 9000", ".thermidor/worker 755 5"]);
        assert!(rewrite(&both[..], Vec::new(), 9000).is_err());
    }
}
