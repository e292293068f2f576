//! Reads lines of limited length. Reading can be cancelled at any point without losing data.

use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

/// How many bytes are read at once.
const CHUNK_BYTES: usize = 16 << 10;

pub(super) struct Lines<R> {
    reader: R,
    buffer: Vec<u8>,
    /// No line ends before this position.
    scanned: usize,
    max: usize,
    /// Whether the stream has ended.
    pub at_end: bool,
}

impl<R: AsyncRead + Unpin> Lines<R> {
    pub fn new(reader: R, max: usize) -> Self {
        Self { reader, buffer: Vec::new(), scanned: 0, max, at_end: false }
    }

    /// Returns the next line without its end, or `None` at the end of the stream. Cancel-safe.
    pub async fn next(&mut self) -> io::Result<Option<String>> {
        loop {
            if let Some(at) = self.buffer[self.scanned..].iter().position(|b| *b == b'\n') {
                let rest = self.buffer.split_off(self.scanned + at + 1);
                let line = std::mem::replace(&mut self.buffer, rest);
                self.scanned = 0;
                return Ok(Some(text(&line)));
            }

            self.scanned = self.buffer.len();
            if self.scanned > self.max {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the line is too long"));
            }

            self.buffer.reserve(CHUNK_BYTES);
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                self.at_end = true;
                let line = std::mem::take(&mut self.buffer);
                self.scanned = 0;
                return Ok((!line.is_empty()).then(|| text(&line)));
            }
        }
    }
}

fn text(line: &[u8]) -> String {
    String::from_utf8_lossy(line).trim_end_matches(['\n', '\r']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_are_complete_and_limited() {
        let mut lines = Lines::new(&b"one\r\n\ntwo\xff\nthree"[..], 100);
        for expected in ["one", "", "two\u{fffd}", "three"] {
            assert_eq!(lines.next().await.unwrap().as_deref(), Some(expected));
        }
        assert_eq!(lines.next().await.unwrap(), None);
        let endless = [b'x'; 1000];
        assert!(Lines::new(&endless[..], 100).next().await.is_err());
    }
}
