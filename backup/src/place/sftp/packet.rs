//! The packets of SFTP version 3 that a place needs, as draft-ietf-secsh-filexfer-02 and OpenSSH's file PROTOCOL
//! describe them.

use crate::place::error::PlaceError;
use bytes::{Buf, BufMut, Bytes};

/// The first packet of a client, which names version 3.
pub(super) const INIT: [u8; 9] = [0, 0, 0, 5, 1, 0, 0, 0, 3];

pub(super) const FSYNC: &str = "fsync@openssh.com";
pub(super) const POSIX_RENAME: &str = "posix-rename@openssh.com";
pub(super) const STATVFS: &str = "statvfs@openssh.com";

/// The flags of `Open`.
pub(super) const FOR_READING: u32 = 0x01;
pub(super) const FOR_NEW_FILE: u32 = 0x02 | 0x08 | 0x10;

#[derive(Clone, Copy)]
pub(super) enum Operation {
    Open = 3,
    Close = 4,
    Read = 5,
    Write = 6,
    OpenFolder = 11,
    ReadFolder = 12,
    Remove = 13,
    MakeFolder = 14,
    Stat = 17,
    Rename = 18,
    Extended = 200,
}

/// A request, built field by field: `Request::new(Operation::Remove).string(path)`.
pub(super) struct Request(Vec<u8>);

impl Request {
    pub fn new(operation: Operation) -> Self {
        // The length and the id are filled in last.
        Self(vec![0, 0, 0, 0, operation as u8, 0, 0, 0, 0])
    }

    pub fn extended(name: &str) -> Self {
        Self::new(Operation::Extended).string(name)
    }

    pub fn u32(mut self, value: u32) -> Self {
        self.0.put_u32(value);
        self
    }

    pub fn u64(mut self, value: u64) -> Self {
        self.0.put_u64(value);
        self
    }

    pub fn string(self, value: impl AsRef<[u8]>) -> Self {
        let mut request = self.u32(value.as_ref().len() as u32);
        request.0.extend_from_slice(value.as_ref());
        request
    }

    pub fn no_attributes(self) -> Self {
        self.u32(0)
    }

    pub fn into_packet(mut self, id: u32) -> Vec<u8> {
        let length = self.0.len() as u32 - 4;
        self.0[..4].copy_from_slice(&length.to_be_bytes());
        self.0[5..9].copy_from_slice(&id.to_be_bytes());
        self.0
    }
}

/// What a server reports about a file or a folder.
pub(super) struct Attributes {
    pub size: Option<u64>,
    pub is_folder: bool,
}

/// A packet of the server, whose fields are taken in their order.
pub(super) struct SftpResponse {
    kind: u8,
    /// The id of the request, or the version in the first packet.
    pub id: u32,
    fields: Bytes,
}

pub(super) fn malformed() -> PlaceError {
    PlaceError::failed("the server does not answer in SFTP")
}

impl SftpResponse {
    const STATUS: u8 = 101;

    /// Parses a packet without its length prefix.
    pub fn parse(mut packet: Bytes) -> Result<Self, PlaceError> {
        let kind = packet.try_get_u8().map_err(|_| malformed())?;
        let id = packet.try_get_u32().map_err(|_| malformed())?;
        Ok(Self { kind, id, fields: packet })
    }

    /// Turns a status into its error. Returns `None` at the end of a file or a folder.
    pub fn checked(mut self) -> Result<Option<Self>, PlaceError> {
        if self.kind != Self::STATUS {
            return Ok(Some(self));
        }

        match self.u32()? {
            0 => Ok(Some(Self { fields: Bytes::new(), ..self })),
            1 => Ok(None),
            2 => Err(PlaceError::NotFound),
            3 => Err(PlaceError::Denied("permission denied".into())),
            // This version has one code for all that can be wrong with a disk.
            4 => Err(PlaceError::failed("the server reports a failure: its disk may be full or read-only")),
            8 => Err(PlaceError::Unsupported),
            code => Err(PlaceError::Failed(format!("the server refuses a request with SFTP's code {code}"))),
        }
    }

    pub fn is_at_end(&self) -> bool {
        self.fields.is_empty()
    }

    pub fn u32(&mut self) -> Result<u32, PlaceError> {
        self.fields.try_get_u32().map_err(|_| malformed())
    }

    pub fn u64(&mut self) -> Result<u64, PlaceError> {
        self.fields.try_get_u64().map_err(|_| malformed())
    }

    pub fn string(&mut self) -> Result<Bytes, PlaceError> {
        let length = self.u32()? as usize;
        if length > self.fields.len() { Err(malformed()) } else { Ok(self.fields.split_to(length)) }
    }

    pub fn attributes(&mut self) -> Result<Attributes, PlaceError> {
        const SIZE: u32 = 0x01;
        const OWNERS: u32 = 0x02;
        const MODE: u32 = 0x04;
        const TIMES: u32 = 0x08;
        const EXTENDED: u32 = 1 << 31;

        let flags = self.u32()?;
        let has = |flag| flags & flag != 0;
        let size = has(SIZE).then(|| self.u64()).transpose()?;
        if has(OWNERS) {
            self.u64()?;
        }
        let mode = has(MODE).then(|| self.u32()).transpose()?;
        if has(TIMES) {
            self.u64()?;
        }
        if has(EXTENDED) {
            for _ in 0..self.u32()? {
                self.string()?;
                self.string()?;
            }
        }

        let is_folder = mode.is_some_and(|mode| rustix::fs::FileType::from_raw_mode(mode).is_dir());
        Ok(Attributes { size, is_folder })
    }
}
