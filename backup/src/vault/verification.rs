//! The vault compares a blob with its name for the home, which finds damage on the disk without a transfer. Unlike a
//! challenge it proves nothing: a vault may lie.

use super::blob::{BlobKind, BlobName, Item};
use super::error::Refusal;
use super::friend_space::FriendSpace;
use super::request_path::Folder;
use ring::digest::{Context, SHA256};
use rustix::fs::{Advice, fadvise};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct VerifyRequest {
    pub kind: BlobKind,
    pub name: BlobName,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct VerifyReply {
    pub intact: bool,
}

impl FriendSpace {
    /// A blob that is missing or can't be read is not intact.
    pub fn verify_blob(&self, folder: &Folder, asked: VerifyRequest) -> Result<VerifyReply, Refusal> {
        let item = Item { folder: folder.clone(), blob: Some((asked.kind, asked.name)) };
        match self.hash_of(&item) {
            Ok(hash) => Ok(VerifyReply { intact: hash == asked.name }),
            Err(error) if is_damage(&error) => {
                tracing::warn!(friend = %self.friend, %folder, name = %asked.name, %error, "can't read a blob");
                Ok(VerifyReply { intact: false })
            }
            Err(error) => Err(error.into()),
        }
    }

    fn hash_of(&self, item: &Item) -> io::Result<BlobName> {
        let (mut file, _) = self.disk.open_item(item)?;
        let (mut hash, mut piece) = (Context::new(&SHA256), vec![0; 64 << 10]);
        loop {
            match file.read(&mut piece)? {
                0 => break,
                length => hash.update(&piece[..length]),
            }
        }
        // A whole repository is read this way, and should not push everything else out of the page cache.
        fadvise(&file, 0, None, Advice::DontNeed)?;
        Ok(BlobName::digest(hash.finish()))
    }
}

fn is_damage(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::IO | Errno::UCLEAN | Errno::BADMSG))
}
