//! The client of the record service, which must never lose a line that it acknowledged.

use super::line_protocol::{Lines, connect};
use super::load::{SendError, Session};
use std::io;
use std::net::{SocketAddr, TcpStream};

/// A connection to the record service, after the greeting.
#[derive(Debug)]
pub struct Record(Lines<TcpStream>);

impl Record {
    /// Connects and waits for the greeting.
    pub fn open(to: SocketAddr) -> Result<Self, SendError> {
        let mut lines = Lines::new(connect(to)?);
        let greeting = lines.read_line()?;
        if greeting.starts_with("220 ") { Ok(Self(lines)) } else { Err(SendError::Again(greeting)) }
    }
}

impl Session for Record {
    fn put(&mut self, name: &str) -> Result<(), SendError> {
        self.0.send_line(&format!("PUT {name}"))?;
        let response = self.0.read_line()?;
        if response.starts_with("ok ") { Ok(()) } else { Err(SendError::Refused(response)) }
    }
}

/// Returns all lines that the service has stored.
pub fn list(to: SocketAddr) -> io::Result<Vec<String>> {
    let mut lines = Lines::new(connect(to)?);
    lines.read_line()?;
    lines.send_line("LIST")?;

    let mut list = Vec::new();
    loop {
        let line = lines.read_line()?;
        if line == "." {
            return Ok(list);
        }
        list.push(line);
    }
}
