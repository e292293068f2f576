//! A client in the internet, for the service in `service.pl`.

use anyhow::{Context, Result, ensure};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

const GREETING: &[u8; 10] = b"220 ready\n";
const BLOCK_BYTES: usize = 256 << 10;
/// The length of one transfer in bytes. Each ends with a round trip, which is small beside it.
const TRANSFER: usize = 64 << 20;

/// How long transfers are repeated, after one that is not measured.
const MEASURED_DURATION: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy)]
pub enum Direction {
    Download,
    Upload,
}

/// Connects, and reads the greeting.
pub fn connect_until_greeted(at: SocketAddr) -> Result<TcpStream> {
    let mut stream =
        TcpStream::connect_timeout(&at, RESPONSE_TIMEOUT).with_context(|| format!("connect to {at}"))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;

    let mut line = [0; GREETING.len()];
    stream.read_exact(&mut line).with_context(|| format!("read the greeting at {at}"))?;
    ensure!(&line == GREETING, "another program greets at {at}");
    Ok(stream)
}

/// Measures the throughput of one connection.
pub fn gbit_per_second(at: SocketAddr, direction: Direction) -> Result<f64> {
    let mut stream = connect_until_greeted(at)?;
    let mut block = vec![0; BLOCK_BYTES];
    let mut transfer = || match direction {
        Direction::Download => download(&mut stream, &mut block),
        Direction::Upload => upload(&mut stream, &block),
    };
    transfer()?;

    let began = Instant::now();
    let mut bytes = 0;
    while began.elapsed() < MEASURED_DURATION {
        transfer()?;
        bytes += TRANSFER;
    }
    Ok(bytes as f64 * 8.0 / 1e9 / began.elapsed().as_secs_f64())
}

fn download(stream: &mut TcpStream, block: &mut [u8]) -> Result<()> {
    stream.write_all(format!("down {TRANSFER:10}\n").as_bytes())?;
    for _ in 0..TRANSFER / BLOCK_BYTES {
        block[0] = 0;
        stream.read_exact(block).context("download")?;
        ensure!([block[0], block[BLOCK_BYTES - 1]] == *b"xx", "a download has wrong bytes");
    }
    Ok(())
}

fn upload(stream: &mut TcpStream, block: &[u8]) -> Result<()> {
    stream.write_all(format!("up {TRANSFER:12}\n").as_bytes())?;
    (0..TRANSFER / BLOCK_BYTES).try_for_each(|_| stream.write_all(block)).context("upload")?;
    let mut receipt = [0; 16];
    stream.read_exact(&mut receipt).context("read an upload's receipt")?;
    ensure!(receipt == format!("{TRANSFER:15}\n").as_bytes(), "a part of an upload is missing");
    Ok(())
}
