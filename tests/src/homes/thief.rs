//! A thief who has the files of a lab's radiator, and tries its keys at the others.

use super::three_radiators::RecordHome;
use anyhow::Result;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{ErrorKind, Read};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use thermidor_raft::Identity;

/// A server that has not closed the connection after this time has accepted our certificate and waits for a request.
pub const TAKEN_AFTER: Duration = Duration::from_millis(800);

/// Returns TLS settings with the identity in a radiator's data folder.
fn client_config(data: &Path) -> Result<Arc<ClientConfig>> {
    let identity = Identity::load(data)?;
    // Use the members from that disk, so that only the server can refuse the connection.
    identity.follow_files(data)?;
    Ok(identity.client_config()?)
}

/// Whether a server accepts our certificate.
fn is_accepted(config: &Arc<ClientConfig>, address: SocketAddr, timeout: Duration) -> Result<bool> {
    let name = ServerName::try_from(thermidor_raft::identity::SERVER_NAME)?;
    let stream = TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
    stream.set_read_timeout(Some(timeout))?;
    let mut tls = StreamOwned::new(ClientConnection::new(config.clone(), name)?, stream);

    match tls.read(&mut [0; 1]) {
        Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => Ok(true),
        Ok(0) => Ok(false),
        Ok(_) => anyhow::bail!("{address} sent data first"),
        Err(e) => {
            println!("{address}: {e}");
            Ok(false)
        }
    }
}

/// Whether a radiator accepts a client with these files on each of these ports, from the household's network.
/// A connection that is still open after `timeout` counts as accepted.
pub fn taken_at(
    home: &RecordHome,
    files: &Path,
    name: &str,
    ports: &[u16],
    timeout: Duration,
) -> Result<Vec<bool>> {
    let config = client_config(files)?;
    let ip = IpAddr::V4(home.radiator(name)?.address());
    home.home
        .lab
        .as_client(|| ports.iter().map(|port| is_accepted(&config, (ip, *port).into(), timeout)).collect())?
}

/// Copies the files that a thief would use from a radiator's disk.
pub fn copied(home: &RecordHome, name: &str) -> Result<TempDir> {
    let data = home.radiator(name)?.paths()?.data;
    let copy = tempfile::tempdir()?;
    std::fs::create_dir(copy.path().join("identity"))?;
    for file in std::fs::read_dir(data.join("identity"))? {
        let file = file?;
        std::fs::copy(file.path(), copy.path().join("identity").join(file.file_name()))?;
    }
    std::fs::copy(data.join("members.json"), copy.path().join("members.json"))?;
    Ok(copy)
}
