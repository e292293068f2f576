//! Checks a file while it passes: a blob against its name, and a share against the hash in its header.

use super::blob::{BlobKind, BlobName, Item};
use crate::spread::share::{FIELDS, HEADER};
use ring::digest::{Context, SHA256};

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
            && header.len() < HEADER
        {
            let (first, rest) = bytes.split_at(bytes.len().min(HEADER - header.len()));
            header.extend_from_slice(first);
            if header.len() == HEADER {
                self.hash.update(&header[..FIELDS]);
            }
            bytes = rest;
        }
        self.hash.update(bytes);
    }

    /// Equal for equal files.
    pub fn hash(&self) -> BlobName {
        BlobName::digest(self.hash.clone().finish())
    }

    pub fn is_right(&self) -> bool {
        match &self.expected {
            Expected::Anything => true,
            Expected::Name(name) => self.hash() == *name,
            Expected::Header(header) => header.get(FIELDS..) == Some(self.hash.clone().finish().as_ref()),
        }
    }
}
