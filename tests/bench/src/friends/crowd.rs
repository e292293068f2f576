//! The vault's peak memory during many parallel uploads, each over its own connection.

use crate::vault::{Vault, forwarder, peak_mib};
use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::net::SocketAddr;
use std::sync::Arc;
use thermidor_backup::vault::BlobName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

pub const UPLOADS: u64 = 64;
/// Each upload is as large as a restic pack.
const UPLOAD_BYTES: usize = 16 << 20;

/// Runs all uploads and returns the vault's peak memory in MiB.
pub async fn peak_memory(vault: &Vault) -> Result<f64> {
    let forwarder = forwarder(vault.at).await?;
    let response = post(forwarder.at(), "/bob/mail/?create=true", &[]).await?;
    ensure!(response.starts_with("HTTP/1.1 200"), "no repository: {response}");

    let mut content = vec![0; UPLOAD_BYTES];
    StdRng::seed_from_u64(1789).fill(&mut content[..]);
    let content = Arc::new(content);

    let mut uploads = JoinSet::new();
    for number in 0..UPLOADS {
        let at = forwarder.at();
        let content = content.clone();
        uploads.spawn(async move {
            // The first bytes differ, since the vault stores equal contents only once.
            let first = number.to_le_bytes();
            let parts = [&first[..], &content[first.len()..]];
            let name = BlobName::of(&parts.concat());
            post(at, &format!("/bob/mail/data/{name}"), &parts).await
        });
    }

    while let Some(done) = uploads.join_next().await {
        let response = done??;
        ensure!(response.starts_with("HTTP/1.1 200"), "an upload was refused: {response}");
    }
    peak_mib(vault.process.id())
}

async fn post(at: SocketAddr, path: &str, parts: &[&[u8]]) -> Result<String> {
    let mut stream = TcpStream::connect(at).await.context("connect to the vault")?;
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: vault\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await?;
    for part in parts {
        stream.write_all(part).await?;
    }

    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
