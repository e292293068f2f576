//! Reads a file that should be one message, and says what to do with one that is not.

use super::compression::unpacked;
use super::mbox::without_preamble;
use crate::message::is_message;
use std::fs::File;
use std::io::{self, BufReader, Read};
use thermidor_imap::MESSAGE_MAX;

/// What Dovecot's plugin mail_crypt writes first.
const ENCRYPTED: &[u8] = b"CRYPTED\x03\x07";

/// The advice for mail to which only the old server has the keys.
pub const DECRYPTION_HINT: &str = "import from the old server by IMAP, with `--from HOST`. Or make a decrypted copy on \
    that server, and import the copy: `doveadm -o plugin/mail_crypt_save_version=0 backup -u USER maildir:/tmp/decrypted`";

#[derive(Debug, thiserror::Error)]
pub enum NotAMessage {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("Dovecot has encrypted it")]
    Encrypted,
    #[error(
        "it is in Dovecot's format dbox: import by IMAP, or convert it on the old server with \
         `doveadm backup -u USER maildir:/tmp/converted:LAYOUT=fs`"
    )]
    Dbox,
    #[error("it is an archive: unpack it first")]
    Archive,
    #[error("it is in a format of Outlook: convert it to mbox or .eml first, a .pst with `readpst -r`")]
    Outlook,
    #[error("it was saved as UTF-16: take the file as it was exported, or save it as UTF-8")]
    Utf16,
    #[error("its lines end with CR alone: convert it first, with `tr '\\r' '\\n'`")]
    CarriageReturns,
    #[error("it is neither an mbox nor a message")]
    Unknown,
}

impl NotAMessage {
    /// The best advice for a text that is no message. It does not decide whether a text is one.
    pub fn of(text: &[u8]) -> Self {
        let begins = |marks: &[&[u8]]| marks.iter().any(|mark| text.starts_with(mark));
        let is_tar = text.get(257..263).is_some_and(|mark| mark == b"ustar\0" || mark == b"ustar ");
        if begins(&[ENCRYPTED]) {
            Self::Encrypted
        } else if begins(&[b"2 M1e C"]) {
            Self::Dbox
        } else if is_tar || begins(&[b"PK\x03\x04", b"7z\xbc\xaf", b"Rar!"]) {
            Self::Archive
        } else if begins(&[b"!BDN", b"\xd0\xcf\x11\xe0"]) {
            Self::Outlook
        } else if begins(&[b"\xff\xfe", b"\xfe\xff", b"F\0r\0"]) {
            Self::Utf16
        } else if has_only_carriage_returns(text) {
            Self::CarriageReturns
        } else {
            Self::Unknown
        }
    }
}

pub fn has_only_carriage_returns(text: &[u8]) -> bool {
    text.contains(&b'\r') && !text.contains(&b'\n')
}

/// At most `limit` bytes of a file, unpacked if it is compressed.
pub fn read_unpacked(file: &File, limit: u64) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    unpacked(BufReader::new(file))?.take(limit).read_to_end(&mut text)?;
    Ok(text)
}

/// The message in a file. One that is too large is cut off after the limit.
pub fn read_message(file: &File) -> Result<Vec<u8>, NotAMessage> {
    let mut text = read_unpacked(file, MESSAGE_MAX as u64 + 1)?;
    let message = without_envelope(&text);
    if !is_message(message) {
        return Err(NotAMessage::of(&text));
    }

    // A text that is too large keeps its `From ` line, so that it stays above the limit.
    if text.len() <= MESSAGE_MAX {
        text.drain(..text.len() - message.len());
    }
    Ok(text)
}

/// Strips the `From ` line that some programs write before a single message too.
fn without_envelope(text: &[u8]) -> &[u8] {
    let text = without_preamble(text);
    match text.iter().position(|byte| *byte == b'\n') {
        Some(end) if text.starts_with(b"From ") => &text[end + 1..],
        _ => text,
    }
}
