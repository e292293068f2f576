//! The vault's greeting on a friend's connection, before HTTP: who it is and what the caller may do, or why it
//! refuses. Without it a refused caller would only see its connection break.

use serde::{Deserialize, Serialize};
use std::io;
use thermidor_model::name::HomeName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The longest greeting that is read, in bytes.
pub const GREETING_MAX: usize = 4096;

/// The vault accepts the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The name that the caller has for the vault's home. It is part of the repository's password and of signed
    /// statements.
    pub vault: HomeName,
    /// The caller's name in this vault: the first part of each path.
    pub home: HomeName,
    /// The caller's generation that is confirmed there.
    pub generation: u64,
    /// The caller's generation is higher than the confirmed one, so it can't write yet.
    pub read_only: bool,
}

/// The vault refuses the caller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refused {
    /// The reason as text. It comes from the vault, so it may be shown and logged, and nothing else.
    pub reason: String,
    /// The claim of a later generation of the caller's home, if the vault has one. Its signature is still to be
    /// verified.
    pub claim: Option<SignedStatement>,
}

/// A signed statement as it is sent and stored. The signature covers exactly this text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedStatement {
    /// The statement as JSON.
    pub statement: String,
    pub signature: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Greeting {
    Welcome(Welcome),
    Refused(String),
}

/// Encodes a message as [`read_text`] expects it: a length of 16 bits, and then JSON.
pub fn framed(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let text = serde_json::to_vec(message)?;
    let length = u16::try_from(text.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes()[..], &text].concat())
}

async fn send(io: &mut (impl AsyncWrite + Unpin), first: &impl Serialize) -> io::Result<()> {
    io.write_all(&framed(first)?).await?;
    io.flush().await
}

/// Accepts a friend.
pub async fn welcome(io: &mut (impl AsyncWrite + Unpin), welcome: Welcome) -> io::Result<()> {
    send(io, &Greeting::Welcome(welcome)).await
}

/// Refuses a caller with a reason, sends the claim of a later generation if there is one, and closes the connection.
pub async fn refuse(
    io: &mut (impl AsyncWrite + Unpin),
    reason: &str,
    claim: Option<&SignedStatement>,
) -> io::Result<()> {
    send(io, &Greeting::Refused(reason.chars().take(GREETING_MAX / 8).collect())).await?;
    if let Some(claim) = claim {
        send(io, claim).await?;
    }
    io.shutdown().await
}

/// Reads the vault's greeting.
pub(super) async fn read_greeting(io: &mut (impl AsyncRead + Unpin)) -> io::Result<Result<Welcome, Refused>> {
    Ok(match serde_json::from_slice(&read_text(io).await?)? {
        Greeting::Welcome(welcome) => Ok(welcome),
        Greeting::Refused(reason) => {
            // A vault without a claim closes the connection here.
            let claim = read_text(io).await.ok().and_then(|text| serde_json::from_slice(&text).ok());
            let reason = reason.chars().filter(|c| !c.is_control()).collect();
            Err(Refused { reason, claim })
        }
    })
}

/// Reads one message that [`framed`] has encoded, and returns its JSON. Fails if it exceeds [`GREETING_MAX`].
pub async fn read_text(io: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = io.read_u16().await? as usize;
    if length > GREETING_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the vault's greeting is too long"));
    }
    let mut text = vec![0; length];
    io.read_exact(&mut text).await?;
    Ok(text)
}
