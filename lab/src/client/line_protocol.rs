//! A line-based connection, as SMTP, IMAP and the record service use it.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// How long connecting may take: longer than the ingress parks a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a response may take. This is longer than a failover.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a client that only listens waits for anything.
const LISTENER_TIMEOUT: Duration = Duration::from_secs(90);

/// The longest accepted line, in bytes.
const LINE_MAX: usize = 64 * 1024;

/// Connects, with keepalives that notice a dead server within a few seconds.
pub fn connect(to: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&to, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    stream.set_write_timeout(Some(ANSWER_TIMEOUT))?;
    stream.set_nodelay(true)?;

    let keepalive = socket2::TcpKeepalive::new()
        .with_time(Duration::from_secs(1))
        .with_interval(Duration::from_secs(1))
        .with_retries(5);
    socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    Ok(stream)
}

/// A connection read line by line.
#[derive(Debug)]
pub struct Lines<S> {
    stream: S,
    read: Vec<u8>,
}

impl Lines<TcpStream> {
    /// Connects and reads the greeting. Like a phone in IMAP IDLE it sends no keepalives, so only the server's side can
    /// end its wait.
    pub fn greeted_listener(to: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&to, LISTENER_TIMEOUT)?;
        stream.set_read_timeout(Some(LISTENER_TIMEOUT))?;
        let mut lines = Self::new(stream);
        lines.read_line()?;
        Ok(lines)
    }
}

impl<S: Read + Write> Lines<S> {
    pub fn new(stream: S) -> Self {
        Self { stream, read: Vec::new() }
    }

    pub fn send_line(&mut self, line: &str) -> io::Result<()> {
        self.stream.write_all(format!("{line}\r\n").as_bytes())?;
        self.stream.flush()
    }

    /// Reads the next line, and returns it without its line ending.
    pub fn read_line(&mut self) -> io::Result<String> {
        loop {
            if let Some(end) = self.read.iter().position(|b| *b == b'\n') {
                let line: Vec<u8> = self.read.drain(..=end).collect();
                return Ok(String::from_utf8_lossy(&line).trim_end().to_owned());
            }
            if self.read.len() > LINE_MAX {
                return Err(io::Error::other("a line is too long"));
            }

            let mut bytes = [0; 4096];
            match self.stream.read(&mut bytes) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(n) => self.read.extend_from_slice(&bytes[..n]),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    #[derive(Default)]
    struct Script {
        chunks: VecDeque<Vec<u8>>,
        written: Vec<u8>,
    }

    impl Read for Script {
        fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
            let chunk = self.chunks.pop_front().unwrap_or_default();
            to[..chunk.len()].copy_from_slice(&chunk);
            Ok(chunk.len())
        }
    }

    impl Write for Script {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.written.extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lines_come_whole_however_the_network_cuts_them() {
        let chunks = ["22", "0 hi\r\n250 ", "ok\n", "lost"];
        let script =
            Script { chunks: chunks.iter().map(|p| p.as_bytes().to_vec()).collect(), ..Default::default() };
        let mut lines = Lines::new(script);

        assert_eq!(lines.read_line().unwrap(), "220 hi");
        assert_eq!(lines.read_line().unwrap(), "250 ok");
        assert_eq!(lines.read_line().unwrap_err().kind(), io::ErrorKind::UnexpectedEof);

        lines.send_line("QUIT").unwrap();
        assert_eq!(lines.stream.written, b"QUIT\r\n");
    }
}
