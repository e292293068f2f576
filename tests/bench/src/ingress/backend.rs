//! The service behind both proxies, and its client. A request names the length of its answer and the byte that fills it.

use anyhow::{Context, Result, ensure};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// Length of a request, and of a small answer, bytes.
pub const SMALL: usize = 64;
/// The most that one call reads or writes, bytes.
const BLOCK: usize = 256 << 10;
/// How many connections are served at once, each by a thread that exists already.
const THREADS: usize = 32;
/// How long a client waits for a part of its answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Accepts connections until it is dropped.
pub struct AnswerServer(Arc<TcpListener>);

impl AnswerServer {
    pub fn start(port: u16) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).context("listen as the backend")?;
        let listener = Arc::new(listener);
        for _ in 0..THREADS {
            let listener = listener.clone();
            std::thread::spawn(move || {
                let mut block = vec![0; BLOCK];
                while let Ok((stream, _)) = listener.accept() {
                    answer(stream, &mut block).unwrap_or_else(|e| eprintln!("the backend can't answer: {e}"));
                }
            });
        }
        Ok(Self(listener))
    }
}

impl Drop for AnswerServer {
    fn drop(&mut self) {
        // Every `accept` fails then.
        let ended = rustix::net::shutdown(&*self.0, rustix::net::Shutdown::Both);
        ended.unwrap_or_else(|e| eprintln!("can't end the backend: {e}"));
    }
}

fn answer(mut stream: TcpStream, block: &mut [u8]) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut request = [0; SMALL];
    loop {
        match stream.read_exact(&mut request) {
            Err(e) if matches!(e.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                return Ok(());
            }
            read => read?,
        }
        let mut left = u32::from_le_bytes([request[0], request[1], request[2], request[3]]) as usize;
        block[..left.min(BLOCK)].fill(request[4]);
        while left > 0 {
            let count = left.min(BLOCK);
            stream.write_all(&block[..count])?;
            left -= count;
        }
    }
}

/// A connection to the backend, or to a proxy in front of it.
pub struct AnswerClient {
    stream: TcpStream,
    block: Vec<u8>,
    filling: u8,
}

impl AnswerClient {
    pub fn connect(port: u16) -> Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).context("connect")?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_MAX))?;
        Ok(Self { stream, block: Vec::new(), filling: 0 })
    }

    /// Asks for so many bytes and reads them. It checks the first and the last one of each read.
    pub fn fetch(&mut self, bytes: usize) -> Result<()> {
        self.filling = self.filling.wrapping_add(1);
        let mut request = [self.filling; SMALL];
        request[..4].copy_from_slice(&u32::try_from(bytes)?.to_le_bytes());
        self.stream.write_all(&request).context("send a request")?;
        self.block.resize(bytes.min(BLOCK), 0);
        let mut left = bytes;
        while left > 0 {
            let count = self.stream.read(&mut self.block[..left.min(BLOCK)]).context("read an answer")?;
            ensure!(count > 0, "{left} bytes of an answer are missing");
            ensure!([self.block[0], self.block[count - 1]] == [self.filling; 2], "an answer has wrong bytes");
            left -= count;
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
