//! The vault compares a blob with its name for the home, which finds damage on the disk without a transfer. Unlike a
//! challenge it proves nothing: a vault may lie.

use super::blob::{BlobKind, BlobName, Item};
use super::error::Refusal;
use super::friend_space::FriendSpace;
use super::request_path::Folder;
use super::spread_format::{FIELDS_BYTES, HEADER_BYTES};
use ring::digest::{Context, SHA256};
use rustix::fs::{Advice, fadvise};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct VerifyRequest {
    pub kind: BlobKind,
    pub name: BlobName,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct VerifyReply {
    pub intact: bool,
}

impl FriendSpace {
    /// Compares a blob with its name. A blob that is missing or can't be read is not intact.
    pub fn verify_blob(&self, folder: &Folder, request: VerifyRequest) -> Result<VerifyReply, Refusal> {
        let item = Item { folder: folder.clone(), blob: Some((request.kind, request.name)) };
        match self.check_content(&item) {
            Ok(check) => Ok(VerifyReply { intact: check.is_right() }),
            Err(error) if is_damage(&error) => {
                tracing::warn!(friend = %self.friend, %folder, name = %request.name, %error, "can't read a blob");
                Ok(VerifyReply { intact: false })
            }
            Err(error) => Err(error.into()),
        }
    }

    pub fn check_content(&self, item: &Item) -> io::Result<ContentCheck> {
        let (mut file, _) = self.disk.open_item(item)?;
        let mut check = ContentCheck::of(item);

        let mut chunk = vec![0; 64 << 10];
        loop {
            match file.read(&mut chunk)? {
                0 => break,
                length => check.update(&chunk[..length]),
            }
        }

        // A whole repository is read this way, and should not push everything else out of the page cache.
        fadvise(&file, 0, None, Advice::DontNeed)?;
        Ok(check)
    }
}

pub(crate) fn is_damage(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::IO | Errno::UCLEAN | Errno::BADMSG))
}

/// Checks a file while it passes: a blob against its name, and a share against the hash in its header.
pub(super) struct ContentCheck {
    hash: Context,
    expected: Expected,
}

enum Expected {
    /// A config has no name.
    Anything,
    Name(BlobName),
    /// As much of a share's header as has passed.
    Header(Vec<u8>),
}

impl ContentCheck {
    pub fn of(item: &Item) -> Self {
        let expected = match item.blob {
            None => Expected::Anything,
            Some((BlobKind::Data, _)) if item.folder.is_spread() => Expected::Header(Vec::new()),
            Some((_, name)) => Expected::Name(name),
        };
        Self { hash: Context::new(&SHA256), expected }
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        if let Expected::Header(header) = &mut self.expected
            && header.len() < HEADER_BYTES
        {
            let (first, rest) = bytes.split_at(bytes.len().min(HEADER_BYTES - header.len()));
            header.extend_from_slice(first);
            if header.len() == HEADER_BYTES {
                self.hash.update(&header[..FIELDS_BYTES]);
            }
            bytes = rest;
        }
        self.hash.update(bytes);
    }

    /// Returns a hash that is equal for equal files.
    pub fn hash(&self) -> BlobName {
        BlobName::from_digest(self.hash.clone().finish())
    }

    pub fn is_right(&self) -> bool {
        match &self.expected {
            Expected::Anything => true,
            Expected::Name(name) => self.hash() == *name,
            Expected::Header(header) => {
                header.get(FIELDS_BYTES..) == Some(self.hash.clone().finish().as_ref())
            }
        }
    }
}
