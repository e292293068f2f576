//! Calls to the daemon: one connection for each.

use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_api::page::{PageCall, PageRequest};
use thermidor_api::{CommandError, Reply, TypedRequest};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;

/// This is longer than the daemon waits for a command.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);

/// The timeout of a blocking call. It is short because the whole process waits meanwhile.
const BLOCKING_TIMEOUT: Duration = Duration::from_secs(2);

/// The daemon's socket, and in whose name it is called.
#[derive(Clone)]
pub struct Daemon {
    socket: PathBuf,
    token: Option<String>,
    is_secure: bool,
}

/// The daemon's replies to a call that has several lines.
pub struct ReplyStream(Lines<BufReader<UnixStream>>);

/// Returns the error for a daemon that does not answer. To a client that is the same as a home without a majority: it
/// may try again.
fn unreachable(error: impl std::fmt::Display) -> CommandError {
    CommandError::no_quorum(format!("this radiator's daemon does not answer: {error}"))
}

fn decode<A: TypedRequest>(reply: Reply) -> Result<Option<A::Response>, CommandError> {
    match reply {
        Reply::Ok(response) => response.decode::<A>().map(Some).map_err(unreachable),
        Reply::Line(_) | Reply::Warning(_) => Ok(None),
        Reply::Refused(refused) => Err(refused),
    }
}

impl Daemon {
    pub fn at(socket: &Path) -> Self {
        Self { socket: socket.to_owned(), token: None, is_secure: false }
    }

    pub fn for_visitor(&self, token: Option<String>, is_secure: bool) -> Self {
        Self { socket: self.socket.clone(), token, is_secure }
    }

    fn line(&self, request: PageRequest) -> Result<Vec<u8>, CommandError> {
        let call = PageCall { token: self.token.clone(), is_secure: self.is_secure, request };
        let mut line = serde_json::to_vec(&call).map_err(|error| CommandError::new(error.to_string()))?;
        line.push(b'\n');
        Ok(line)
    }

    pub async fn follow(
        &self,
        request: impl TypedRequest<Table = PageRequest>,
    ) -> Result<ReplyStream, CommandError> {
        let line = self.line(request.into_table())?;
        let mut stream = UnixStream::connect(&self.socket).await.map_err(unreachable)?;
        stream.write_all(&line).await.map_err(unreachable)?;
        Ok(ReplyStream(BufReader::new(stream).lines()))
    }

    pub async fn request<A: TypedRequest<Table = PageRequest>>(
        &self,
        request: A,
    ) -> Result<A::Response, CommandError> {
        let exchange = async {
            let mut replies = self.follow(request).await?;
            loop {
                let reply =
                    replies.reply().await?.ok_or_else(|| unreachable("it has closed the connection"))?;
                if let Some(response) = decode::<A>(reply)? {
                    return Ok(response);
                }
            }
        };
        tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.map_err(unreachable)?
    }

    /// Makes a call without `await`, for rustls, whose signer is synchronous.
    pub fn request_blocking<A: TypedRequest<Table = PageRequest>>(
        &self,
        request: A,
    ) -> Result<A::Response, CommandError> {
        let call = self.line(request.into_table())?;
        let mut line = String::new();

        let mut exchange = || {
            let mut stream = std::os::unix::net::UnixStream::connect(&self.socket)?;
            stream.set_read_timeout(Some(BLOCKING_TIMEOUT))?;
            stream.write_all(&call)?;
            std::io::BufReader::new(stream).read_line(&mut line)
        };
        exchange().map_err(unreachable)?;

        decode::<A>(serde_json::from_str(&line).map_err(unreachable)?)?
            .ok_or_else(|| unreachable("it has only sent a line"))
    }
}

fn text_of(reply: Option<Reply>) -> Result<Option<String>, CommandError> {
    match reply {
        Some(Reply::Line(text)) => Ok(Some(text)),
        Some(Reply::Warning(text)) => Ok(Some(format!("thermidor: {text}"))),
        Some(Reply::Refused(refused)) => Err(refused),
        Some(Reply::Ok(_)) | None => Ok(None),
    }
}

impl ReplyStream {
    async fn reply(&mut self) -> Result<Option<Reply>, CommandError> {
        let line = self.0.next_line().await.map_err(unreachable)?;
        line.map(|line| serde_json::from_str(&line).map_err(unreachable)).transpose()
    }

    /// Returns the next line, or `None` at the end. Warnings are left out, because programs take every line for a line
    /// of the log.
    pub async fn line(&mut self) -> Result<Option<String>, CommandError> {
        loop {
            match self.reply().await? {
                Some(Reply::Warning(_)) => {}
                reply => return text_of(reply),
            }
        }
    }

    /// Returns the next line or warning, for a person to read.
    pub async fn line_or_warning(&mut self) -> Result<Option<String>, CommandError> {
        text_of(self.reply().await?)
    }

    pub async fn all(mut self) -> Result<Vec<String>, CommandError> {
        let mut lines = Vec::new();
        while let Some(line) =
            tokio::time::timeout(REQUEST_TIMEOUT, self.line()).await.map_err(unreachable)??
        {
            lines.push(line);
        }
        Ok(lines)
    }
}
