//! Later backups: the bytes of one with nothing changed, and the vault's memory with a large repository.

use super::targets::TripFolders;
use super::{files, home};
use crate::vault;
use crate::vault::{BOB, Vault};
use anyhow::{Context, Result};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use thermidor_backup::vault::BlobName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// A backup job with nothing changed. Bytes are counted between the two homes, with TLS.
#[derive(Debug, Clone, Copy)]
pub struct UnchangedBackup {
    pub sent: u64,
    pub received: u64,
    pub seconds: f64,
}

/// Backs up once more what the vault has already, as the schedule would. If midnight (UTC) has passed since the first
/// backup, this measures the daily proof instead.
pub fn unchanged(folders: &TripFolders<'_>, vault: &Vault) -> Result<UnchangedBackup> {
    let runtime = vault::runtime()?;
    let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
    let at = listener.local_addr()?;
    let (sent, received) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    // If it fails, so does the backup.
    runtime.spawn(relay(listener, vault.at, sent.clone(), received.clone()));
    let seconds = folders.home_step("backup", at)?.seconds;
    Ok(UnchangedBackup {
        sent: sent.load(Ordering::SeqCst),
        received: received.load(Ordering::SeqCst),
        seconds,
    })
}

async fn relay(
    listener: TcpListener,
    to: SocketAddr,
    sent: Arc<AtomicU64>,
    received: Arc<AtomicU64>,
) -> Result<()> {
    loop {
        let (client, server) = (listener.accept().await?.0, TcpStream::connect(to).await?);
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
        tokio::spawn(copy_counting(from_client, to_server, sent.clone()));
        tokio::spawn(copy_counting(from_server, to_client, received.clone()));
    }
}

async fn copy_counting(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, count: Arc<AtomicU64>) -> Result<()> {
    let mut piece = vec![0; 64 << 10];
    while let length @ 1.. = from.read(&mut piece).await? {
        count.fetch_add(length as u64, Ordering::SeqCst);
        to.write_all(&piece[..length]).await?;
    }
    Ok(())
}

/// The peak memory, in MiB, of a vault that starts with a repository of so many packs, takes two backup jobs into it and
/// serves a restore. Each job lists all packs and sends a head that names them; the second fetches that of the first.
pub fn vault_memory(place: &Path, packs: u64) -> Result<f64> {
    let (source, root) = (place.join("source"), place.join("vault"));
    files::write_small(&source, 10)?;
    let folders = TripFolders { source: &source, place };
    let empty = Vault::start(&root)?;
    folders.home_step("init", empty.at)?;
    drop(empty);
    // Real packs would take terabytes, and only their number matters.
    let data = root.join(format!("data/friends/{BOB}/repo/{}/data", home::SERVICE));
    for content in (0..packs).map(u64::to_le_bytes) {
        let name = BlobName::of(&content).to_string();
        std::fs::write(data.join(&name[..2]).join(&name), content).context("write a pack")?;
    }
    let full = Vault::start(&root)?;
    for step in ["backup", "backup", "restore"] {
        folders.home_step(step, full.at)?;
    }
    vault::peak_mib(full.process.id())
}
