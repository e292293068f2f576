//! The service behind both proxies, and its client. A request names its response's length and the byte that fills it.

use anyhow::{Context, Result, ensure};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// The length of a request, and of a small response, in bytes.
pub const SMALL: usize = 64;
/// The most that one call reads or writes.
const BLOCK_BYTES: usize = 256 << 10;
/// How many connections are served at once, each by a thread that exists already.
const THREADS: usize = 32;
/// How long a client waits for a part of its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Accepts connections until it is dropped.
pub struct BackendServer(Arc<TcpListener>);

impl BackendServer {
    pub fn start(port: u16) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).context("listen as the backend")?;
        let listener = Arc::new(listener);
        for _ in 0..THREADS {
            let listener = listener.clone();
            std::thread::spawn(move || {
                let mut block = vec![0; BLOCK_BYTES];
                while let Ok((stream, _)) = listener.accept() {
                    serve(stream, &mut block).unwrap_or_else(|e| eprintln!("the backend can't answer: {e}"));
                }
            });
        }
        Ok(Self(listener))
    }
}

impl Drop for BackendServer {
    fn drop(&mut self) {
        // Every `accept` fails then.
        let ended = rustix::net::shutdown(&*self.0, rustix::net::Shutdown::Both);
        ended.unwrap_or_else(|e| eprintln!("can't end the backend: {e}"));
    }
}

fn serve(mut stream: TcpStream, block: &mut [u8]) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut request = [0; SMALL];
    loop {
        match stream.read_exact(&mut request) {
            Err(e) if matches!(e.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                return Ok(());
            }
            read => read?,
        }

        let mut remaining = u32::from_le_bytes([request[0], request[1], request[2], request[3]]) as usize;
        block[..remaining.min(BLOCK_BYTES)].fill(request[4]);
        while remaining > 0 {
            let count = remaining.min(BLOCK_BYTES);
            stream.write_all(&block[..count])?;
            remaining -= count;
        }
    }
}

/// A connection to the backend, or to a proxy in front of it.
pub struct BackendClient {
    stream: TcpStream,
    block: Vec<u8>,
    fill_byte: u8,
}

impl BackendClient {
    pub fn connect(port: u16) -> Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).context("connect")?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        Ok(Self { stream, block: Vec::new(), fill_byte: 0 })
    }

    /// Requests so many bytes and reads them, checking the first and the last byte of each read.
    pub fn fetch(&mut self, bytes: usize) -> Result<()> {
        self.fill_byte = self.fill_byte.wrapping_add(1);
        let mut request = [self.fill_byte; SMALL];
        request[..4].copy_from_slice(&u32::try_from(bytes)?.to_le_bytes());
        self.stream.write_all(&request).context("send a request")?;

        self.block.resize(bytes.min(BLOCK_BYTES), 0);
        let mut remaining = bytes;
        while remaining > 0 {
            let count =
                self.stream.read(&mut self.block[..remaining.min(BLOCK_BYTES)]).context("read an answer")?;
            ensure!(count > 0, "{remaining} bytes of an answer are missing");
            ensure!(
                [self.block[0], self.block[count - 1]] == [self.fill_byte; 2],
                "an answer has wrong bytes"
            );
            remaining -= count;
        }
        Ok(())
    }

    /// Closes its direction, and waits until the other one is closed too.
    pub fn finish(mut self) -> Result<()> {
        self.stream.shutdown(Shutdown::Write).context("close a connection")?;
        let count = self.stream.read(&mut [0]).context("wait for the end of a connection")?;
        ensure!(count == 0, "an answer was too long");
        Ok(())
    }
}
