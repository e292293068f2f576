//! Invalid input for servers: random bytes, broken handshakes, endless lines and frames, silence.

use anyhow::{Context, Result, ensure};
use rand::{Rng, SeedableRng};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thermidor_lab::client::insecure_tls::accept_any_certificate;

/// How long one write, or waiting for a response, may take.
const IO_TIMEOUT: Duration = Duration::from_millis(500);
/// The size of a flood, which is longer than any accepted line or frame.
const FLOOD_BYTES: usize = 96 << 20;
/// How much of a flood is sent with one write.
const CHUNK_BYTES: usize = 256 << 10;

/// All kinds of invalid input, short ones first.
fn nonsense() -> Vec<Vec<u8>> {
    let mut noise = vec![0; 64 << 10];
    rand::rngs::StdRng::seed_from_u64(2).fill_bytes(&mut noise);
    vec![
        vec![0],
        b"\n\n\n".to_vec(),
        b"GET / HTTP/1.1\r\nHost: home\r\n\r\n".to_vec(),
        // A TLS record that claims the maximum length and is shorter.
        b"\x16\x03\x01\x40\x00\x01\x00\x3f\xfc".to_vec(),
        b"TMI1\xff\xff".to_vec(),
        // A frame that never ends, and an empty one.
        b"\xff\xff\xff\xff\x01\x00".to_vec(),
        b"\x00\x00\x00\x00".to_vec(),
        b"{\"do\":\"status\",\"do\":\"nothing\"}\n".to_vec(),
        [vec![b'['; 200_000], b"\n".to_vec()].concat(),
        noise,
    ]
}

/// Whether the server closed the connection or stopped reading, as it should.
fn is_rejection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::BrokenPipe
            | ErrorKind::ConnectionReset
            | ErrorKind::ConnectionAborted
            | ErrorKind::WouldBlock
            | ErrorKind::TimedOut
            | ErrorKind::UnexpectedEof
            | ErrorKind::NotConnected
    )
}

/// Sends bytes and waits briefly for any answer. The server may close the connection.
fn send(stream: &mut (impl Read + Write), bytes: &[u8]) -> io::Result<()> {
    let mut response = [0; 4096];
    let result =
        stream.write_all(bytes).and_then(|()| stream.flush()).and_then(|()| stream.read(&mut response));
    match result {
        Err(e) if !is_rejection(&e) => Err(e),
        _ => Ok(()),
    }
}

/// Sends far more than any server may accept.
fn flood(stream: &mut (impl Read + Write)) -> io::Result<()> {
    let chunk = vec![b'x'; CHUNK_BYTES];
    for _ in 0..FLOOD_BYTES / CHUNK_BYTES {
        match stream.write_all(&chunk) {
            Err(e) if is_rejection(&e) => return Ok(()),
            done => done?,
        }
    }
    Ok(())
}

fn dial(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, Duration::from_secs(10))?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    Ok(stream)
}

/// Sends every kind of invalid input to a TCP port, each over its own connection. The server must still accept
/// connections.
pub fn send_malformed(address: SocketAddr) -> Result<()> {
    let context = || format!("nonsense to {address}");
    for bytes in nonsense() {
        send(&mut dial(address).with_context(context)?, &bytes).with_context(context)?;
    }
    flood(&mut dial(address).with_context(context)?).with_context(context)?;
    for bytes in strange_frames() {
        send_without_certificate(address, &bytes).with_context(context)?;
    }
    dial(address).map(drop).with_context(context)
}

/// Like [`send_malformed`], for a Unix socket.
pub fn send_malformed_local(path: &Path) -> Result<()> {
    let context = || format!("nonsense to {}", path.display());
    let dial = || -> io::Result<UnixStream> {
        let stream = UnixStream::connect(path)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        Ok(stream)
    };

    for bytes in nonsense() {
        send(&mut dial().with_context(context)?, &bytes).with_context(context)?;
    }
    flood(&mut dial().with_context(context)?).with_context(context)?;
    dial().map(drop).with_context(context)
}

/// Opens connections that stay silent until they are dropped.
pub fn open_silent_connections(address: SocketAddr, count: usize) -> io::Result<Vec<TcpStream>> {
    (0..count).map(|_| dial(address)).collect()
}

/// Like [`open_silent_connections`], for a Unix socket.
pub fn open_silent_local_connections(path: &Path, count: usize) -> Result<Vec<UnixStream>> {
    let mut held = Vec::new();
    for _ in 0..count {
        held.push(UnixStream::connect(path).with_context(|| path.display().to_string())?);
    }
    ensure!(held.len() == count, "{} of {count} connections", held.len());
    Ok(held)
}

/// Frames from a client without a certificate: endless, empty, and requests that only members may send.
fn strange_frames() -> Vec<Vec<u8>> {
    let request = |verb: &str, body: &[u8]| {
        let mut frame = vec![1, 0];
        frame.extend(7_u64.to_be_bytes());
        frame.extend(60_000_u32.to_be_bytes());
        frame.extend((verb.len() as u16).to_be_bytes());
        frame.extend(verb.as_bytes());
        frame.extend(body);
        [&(frame.len() as u32).to_be_bytes()[..], &frame].concat()
    };

    let mut endless = u32::MAX.to_be_bytes().to_vec();
    endless.resize(1 << 20, b'x');
    vec![
        endless,
        vec![0; 64],
        request("home/join", &[b'['; 60_000]),
        request("home/join", b"\x01{\"secret\":\"\",\"name\":\"x\"}"),
        request("home/propose", b"\x01{\"Leave\":{\"node\":1}}"),
        request("lead/lease", b"{}"),
        request("raft/vote", b"\x01{}"),
        request("\u{0}", b""),
    ]
}

/// Sends these bytes over TLS, without a client certificate.
fn send_without_certificate(address: SocketAddr, bytes: &[u8]) -> Result<()> {
    let connection =
        ClientConnection::new(Arc::new(accept_any_certificate()?), ServerName::try_from("home")?)?;
    let mut stream = StreamOwned::new(connection, dial(address)?);
    match send(&mut stream, bytes) {
        // The server does not use TLS, or requires a certificate.
        Err(e) if e.kind() == ErrorKind::InvalidData => Ok(()),
        result => Ok(result?),
    }
}
