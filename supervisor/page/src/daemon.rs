//! Calls to the daemon: one connection for each.

use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_api::page::{PageCall, PageRequest};
use thermidor_api::{Ask, CommandError, Reply};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;

/// Longer than the daemon waits for a command.
const ANSWER_MAX: Duration = Duration::from_secs(40);

/// The whole process waits meanwhile.
const BLOCKING_MAX: Duration = Duration::from_secs(2);

/// The daemon's socket, and in whose name it is called.
#[derive(Clone)]
pub struct Daemon {
    socket: PathBuf,
    token: Option<String>,
    is_secure: bool,
}

/// What the daemon answers to a call that has several lines.
pub struct Followed(Lines<BufReader<UnixStream>>);

/// To a client it is the same as a home without a majority: it may try again.
fn unreachable(why: impl std::fmt::Display) -> CommandError {
    CommandError::no_quorum(format!("this radiator's daemon does not answer: {why}"))
}

fn decoded<A: Ask>(reply: Reply) -> Result<Option<A::Answer>, CommandError> {
    match reply {
        Reply::Ok(answer) => answer.decode::<A>().map(Some).map_err(unreachable),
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

    fn line(&self, ask: PageRequest) -> Result<Vec<u8>, CommandError> {
        let call = PageCall { token: self.token.clone(), is_secure: self.is_secure, ask };
        let mut line = serde_json::to_vec(&call).map_err(|why| CommandError::new(why.to_string()))?;
        line.push(b'\n');
        Ok(line)
    }

    pub async fn follow(&self, ask: impl Ask<Table = PageRequest>) -> Result<Followed, CommandError> {
        let line = self.line(ask.into_table())?;
        let mut stream = UnixStream::connect(&self.socket).await.map_err(unreachable)?;
        stream.write_all(&line).await.map_err(unreachable)?;
        Ok(Followed(BufReader::new(stream).lines()))
    }

    pub async fn ask<A: Ask<Table = PageRequest>>(&self, ask: A) -> Result<A::Answer, CommandError> {
        let answered = async {
            let mut replies = self.follow(ask).await?;
            loop {
                let reply =
                    replies.reply().await?.ok_or_else(|| unreachable("it has closed the connection"))?;
                if let Some(answer) = decoded::<A>(reply)? {
                    return Ok(answer);
                }
            }
        };
        tokio::time::timeout(ANSWER_MAX, answered).await.map_err(unreachable)?
    }

    /// For rustls, which can't wait.
    pub fn ask_blocking<A: Ask<Table = PageRequest>>(&self, ask: A) -> Result<A::Answer, CommandError> {
        let call = self.line(ask.into_table())?;
        let mut line = String::new();
        let mut exchange = || {
            let mut stream = std::os::unix::net::UnixStream::connect(&self.socket)?;
            stream.set_read_timeout(Some(BLOCKING_MAX))?;
            stream.write_all(&call)?;
            std::io::BufReader::new(stream).read_line(&mut line)
        };
        exchange().map_err(unreachable)?;
        decoded::<A>(serde_json::from_str(&line).map_err(unreachable)?)?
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

impl Followed {
    async fn reply(&mut self) -> Result<Option<Reply>, CommandError> {
        let line = self.0.next_line().await.map_err(unreachable)?;
        line.map(|line| serde_json::from_str(&line).map_err(unreachable)).transpose()
    }

    /// `None` at the end. Programs take each line for one of the log, so warnings are left out.
    pub async fn line(&mut self) -> Result<Option<String>, CommandError> {
        loop {
            match self.reply().await? {
                Some(Reply::Warning(_)) => {}
                reply => return text_of(reply),
            }
        }
    }

    /// The same with the warnings, for a person.
    pub async fn line_or_warning(&mut self) -> Result<Option<String>, CommandError> {
        text_of(self.reply().await?)
    }

    pub async fn all(mut self) -> Result<Vec<String>, CommandError> {
        let mut lines = Vec::new();
        while let Some(line) = tokio::time::timeout(ANSWER_MAX, self.line()).await.map_err(unreachable)?? {
            lines.push(line);
        }
        Ok(lines)
    }
}
