//! The messages of `thermidor run` and `thermidor exec`, between the command line and the service's radiator.

use crate::CommandError;
use serde::{Deserialize, Serialize};
use std::io;
use thermidor_model::ServiceName;
use thermidor_model::spec::PartName;
use thermidor_services::docker::attached::UserCommand;

/// The longest message, in bytes.
pub const STREAM_MESSAGE_MAX: usize = 4 << 20;

#[derive(Clone, Serialize, Deserialize)]
pub struct CommandOrder {
    pub service: ServiceName,
    pub part: Option<PartName>,
    pub place: CommandPlace,
    pub command: UserCommand,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandPlace {
    /// The command runs in the service's running container.
    Exec,
    /// The command runs in a container of its own.
    OneOff { with_dependencies: bool },
}

#[derive(Clone, Serialize, Deserialize)]
pub enum StreamMessage {
    /// The command line's first message. It sends the next one after `Started`.
    Open(Box<CommandOrder>),
    Stdin(Vec<u8>),
    StdinEnd,
    Resize {
        rows: u16,
        columns: u16,
    },
    /// Between members: asks for the next output.
    Poll,
    /// Between members: the command line has gone.
    Close,
    /// A sign of life, in either direction.
    Idle,
    /// What was asked can't be done yet, for this reason.
    Waits(String),
    Started,
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    Exit(i64),
    Failed(CommandError),
}

impl StreamMessage {
    /// Encodes data as the number of their stream followed by their bytes, and any other message as JSON.
    pub fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let (stream, data) = match self {
            Self::Stdin(data) => (0_u8, data),
            Self::Stdout(data) => (1, data),
            Self::Stderr(data) => (2, data),
            other => return serde_json::to_vec(other),
        };
        Ok([&[stream], data.as_slice()].concat())
    }

    pub fn decode(bytes: &[u8]) -> serde_json::Result<Self> {
        match bytes {
            [0, data @ ..] => Ok(Self::Stdin(data.to_vec())),
            [1, data @ ..] => Ok(Self::Stdout(data.to_vec())),
            [2, data @ ..] => Ok(Self::Stderr(data.to_vec())),
            json => serde_json::from_slice(json),
        }
    }

    /// Writes the encoded message after its length in four bytes.
    pub fn write_to(&self, socket: &mut impl io::Write) -> io::Result<()> {
        let bytes = self.encode()?;
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        socket.write_all(&length.to_be_bytes())?;
        socket.write_all(&bytes)
    }

    pub fn read_from(socket: &mut impl io::Read) -> io::Result<Self> {
        let mut length = [0; 4];
        socket.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > STREAM_MESSAGE_MAX {
            return Err(io::Error::other("it may run another version than this command"));
        }

        let mut bytes = vec![0; length];
        socket.read_exact(&mut bytes)?;
        Ok(Self::decode(&bytes)?)
    }
}
