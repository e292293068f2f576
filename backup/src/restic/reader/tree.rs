//! A folder of a snapshot, which restic calls a tree, and its entries.

use crate::vault::BlobName;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

/// The field in which the stand-in for a damaged file or folder has the original entry.
pub(super) const ORIGINAL: &str = "thermidor_original";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum EntryKind {
    File,
    Dir,
    Symlink,
    /// A block device.
    Dev,
    Chardev,
    Fifo,
    /// Sockets, which can't be restored.
    #[serde(other)]
    Other,
}

/// A file, folder or link in a snapshot.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Entry {
    /// One part of a path, and neither `.` nor `..`.
    #[serde(deserialize_with = "name")]
    pub name: OsString,
    #[serde(rename = "type")]
    pub kind: EntryKind,
    /// The mode, with the bits of Go's `FileMode`.
    #[serde(default)]
    mode: u32,
    #[serde(default)]
    pub mtime: String,
    #[serde(default)]
    pub atime: String,
    pub uid: u32,
    pub gid: u32,
    #[serde(default)]
    pub inode: u64,
    #[serde(default)]
    pub device_id: u64,
    #[serde(default)]
    pub size: u64,
    /// How many names the file had.
    #[serde(default)]
    pub links: u64,
    #[serde(default)]
    linktarget: String,
    /// A link's target if it is not UTF-8.
    #[serde(default, deserialize_with = "bytes")]
    linktarget_raw: Vec<u8>,
    #[serde(default, deserialize_with = "list")]
    pub extended_attributes: Vec<ExtendedAttribute>,
    /// The number of a device.
    #[serde(default)]
    pub device: u64,
    /// The blobs of a file, in order.
    #[serde(default, deserialize_with = "list")]
    pub content: Vec<BlobName>,
    /// The tree of a folder.
    pub subtree: Option<BlobName>,
    /// See [`ORIGINAL`].
    thermidor_original: Option<Box<Entry>>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct ExtendedAttribute {
    pub name: String,
    #[serde(default, deserialize_with = "bytes")]
    pub value: Vec<u8>,
}

impl Entry {
    /// The permissions as `chmod` takes them.
    pub fn permissions(&self) -> u32 {
        // Go has bits of its own for set-user-ID, set-group-ID and sticky.
        let special_bits = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];
        let mut permissions = self.mode & 0o777;
        for (go_bit, unix_bit) in special_bits {
            if self.mode & go_bit != 0 {
                permissions |= unix_bit;
            }
        }
        permissions
    }

    /// Where a symbolic link points.
    pub fn target(&self) -> OsString {
        if self.linktarget_raw.is_empty() {
            self.linktarget.clone().into()
        } else {
            OsString::from_vec(self.linktarget_raw.clone())
        }
    }
}

/// The entries of a tree that can be restored.
pub(super) fn parse(json: &[u8]) -> serde_json::Result<Vec<Entry>> {
    #[derive(Deserialize)]
    struct Tree {
        #[serde(deserialize_with = "list")]
        nodes: Vec<Entry>,
    }

    let Tree { mut nodes } = serde_json::from_slice(json)?;
    nodes.retain(|entry| entry.kind != EntryKind::Other);
    for entry in &mut nodes {
        if let Some(original) = entry.thermidor_original.take() {
            *entry = *original;
        }
    }
    Ok(nodes)
}

/// Deserialises a list, which restic stores as `null` if it is empty.
fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    let text: Option<String> = Option::deserialize(from)?;
    BASE64_STANDARD.decode(text.unwrap_or_default()).map_err(D::Error::custom)
}

fn name<'de, D: Deserializer<'de>>(from: D) -> Result<OsString, D::Error> {
    let text = String::deserialize(from)?;
    let is_name = |name: &Vec<u8>| {
        !matches!(name.as_slice(), b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0)
    };
    let name = unescape(&text).filter(is_name).map(OsString::from_vec);
    name.ok_or_else(|| D::Error::custom(format!("`{text}` is not a file's name")))
}

/// Decodes a name. Names are stored with the escapes of a string in Go, so that any byte can be in them.
pub(super) fn unescape(mut text: &str) -> Option<Vec<u8>> {
    let mut name = Vec::with_capacity(text.len());
    while let Some((plain, escaped)) = text.split_once('\\') {
        name.extend_from_slice(plain.as_bytes());

        let (letter, rest) = escaped.split_at_checked(1)?;
        let digits = match letter {
            "x" => 2,
            "u" => 4,
            "U" => 8,
            _ => 0,
        };
        let (number, rest) = rest.split_at_checked(digits)?;

        match letter {
            "x" => name.push(u8::from_str_radix(number, 16).ok()?),
            "u" | "U" => {
                let character = char::from_u32(u32::from_str_radix(number, 16).ok()?)?;
                name.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
            _ => name.push(b"\x07\x08\x0c\n\r\t\x0b\\\""["abfnrtv\\\"".find(letter)?]),
        }
        text = rest;
    }

    name.extend_from_slice(text.as_bytes());
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(name: &str) -> Option<Vec<Vec<u8>>> {
        let node = serde_json::json!({ "name": name, "type": "file", "uid": 0, "gid": 0, "content": null });
        let tree = serde_json::json!({ "nodes": [node] }).to_string();
        Some(parse(tree.as_bytes()).ok()?.into_iter().map(|entry| entry.name.into_vec()).collect())
    }

    #[test]
    fn any_name_of_a_file_is_read_and_no_name_leads_to_another_folder() {
        let odd = names(r#"é\xff\n\"\\\u00a0\U000e0001"#).unwrap();
        assert_eq!(odd, [["é".as_bytes(), b"\xff\n\"\\", "\u{a0}\u{e0001}".as_bytes()].concat()]);
        for wrong in ["", ".", "..", "a/b", r"\x2e\x2e", r"a\x2fb", r"a\x00", r"a\", r"\x1", r"\q"] {
            assert_eq!(names(wrong), None, "{wrong}");
        }
    }
}
