//! Flags and labels as mail programs and Google Takeout write them into the headers in an mbox.

use crate::mail_import::folder_name::{self, ARCHIVE};
use crate::mail_import::message::{OldMessage, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

const MOZILLA_DELETED: u32 = 0x8;
/// In `X-Mozilla-Status2`.
const MOZILLA_DELETED_AT_SERVER: u32 = 0x20_0000;
const MOZILLA_FLAGS: [(u32, &str); 4] =
    [(0x1, "\\Seen"), (0x2, "\\Answered"), (0x4, "\\Flagged"), (0x1000, "$Forwarded")];
/// In `Status` and `X-Status`.
const LETTERS: [(char, &str); 5] =
    [('R', "\\Seen"), ('A', "\\Answered"), ('F', "\\Flagged"), ('T', "\\Draft"), ('D', "\\Deleted")];

/// Takeout writes Gmail's own labels in the language of the account.
const UNREAD: [&str; 5] = ["unread", "non lus", "non lu", "ungelesen", "no leídos"];
const STARRED: [&str; 5] = ["starred", "suivis", "messages suivis", "markiert", "destacados"];
const NO_FOLDER: [&str; 12] = [
    "opened",
    "ouvert",
    "geöffnet",
    "abiertos",
    "important",
    "wichtig",
    "importante",
    "archived",
    "archivé",
    "archivés",
    "archiviert",
    "archivados",
];
const NO_FOLDER_STARTS: [&str; 5] = ["category ", "catégorie", "kategorie", "categoría", "imap_"];

/// The message with the flags and the folder that its header gives it; `None`: it was deleted.
pub fn with_status(mut message: OldMessage) -> Option<OldMessage> {
    if let Some(labels) = header(&message.bytes, "X-Gmail-Labels") {
        place_by_labels(&mut message, &labels);
        return Some(message);
    }
    let field = |name: &str| header(&message.bytes, name).unwrap_or_default();
    let bits = |name: &str| u32::from_str_radix(&field(name), 16).unwrap_or(0);
    // A sender may have written a word there, such as `Delivered`.
    let own = |name: &str| Some(field(name)).filter(|value| value.chars().all(|c| "ROUNAFTD ".contains(c)));
    let letters: String = ["Status", "X-Status"].into_iter().filter_map(own).collect();
    let status = bits("X-Mozilla-Status");
    if status & MOZILLA_DELETED != 0 || bits("X-Mozilla-Status2") & MOZILLA_DELETED_AT_SERVER != 0 {
        return None;
    }
    let of_bits = MOZILLA_FLAGS.iter().filter(|(bit, _)| status & bit != 0).map(|(_, flag)| *flag);
    let of_letters = LETTERS.iter().filter(|(letter, _)| letters.contains(*letter)).map(|(_, flag)| *flag);
    let keywords = format!("{} {}", field("X-Mozilla-Keys"), field("X-Keywords"));
    let keywords = keywords.split([' ', '\t', ',']).filter(|keyword| !keyword.is_empty());
    let flags = of_bits.chain(of_letters).map(String::from).chain(keywords.map(String::from)).collect();
    Some(OldMessage { flags, ..message })
}

/// One folder: a special one, or else that of the first label. A person's labels also become keywords.
fn place_by_labels(message: &mut OldMessage, labels: &str) {
    let (mut special, mut own, mut is_read) = (Vec::new(), Vec::new(), true);
    for label in split(&decoded(labels)) {
        let lower = label.to_lowercase();
        if UNREAD.contains(&lower.as_str()) {
            is_read = false;
        } else if STARRED.contains(&lower.as_str()) {
            message.flags.push("\\Flagged".into());
        } else if let Some(folder) = folder_name::special(&label) {
            special.push(folder);
        } else if !NO_FOLDER.contains(&lower.as_str())
            && !NO_FOLDER_STARTS.iter().any(|s| lower.starts_with(s))
        {
            own.push(label);
        }
    }
    let first = ["Trash", "Junk", "Drafts", "INBOX", "Sent"].into_iter().find(|name| special.contains(name));
    message.folder = match (first, own.first()) {
        (Some(folder), _) => folder.into(),
        (None, Some(label)) => folder_name::from_path(&Vec::from_iter(label.split('/'))),
        (None, None) => ARCHIVE.into(),
    };
    message.flags.extend(is_read.then(|| "\\Seen".to_owned()));
    message.flags.extend((first == Some("Drafts")).then(|| "\\Draft".to_owned()));
    message.flags.extend(own.iter().map(|label| folder_name::encode(label)));
}

/// At the commas that are not between quotes.
fn split(labels: &str) -> Vec<String> {
    let mut is_quoted = false;
    let parts = labels.split(|c: char| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    });
    parts.map(|part| part.trim().trim_matches('"').to_owned()).filter(|part| !part.is_empty()).collect()
}

/// With the encoded words of RFC 2047 in plain; Takeout's are UTF-8.
fn decoded(mut text: &str) -> String {
    let mut bytes = Vec::new();
    while let Some((before, word)) = text.split_once("=?")
        && let Some((plain, rest)) = encoded_word(word)
    {
        if !before.trim().is_empty() {
            bytes.extend(before.bytes());
        }
        bytes.extend(plain);
        text = rest;
    }
    bytes.extend(text.bytes());
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The bytes of a word without its `=?`, and what follows it.
fn encoded_word(word: &str) -> Option<(Vec<u8>, &str)> {
    let (encoding, rest) = word.split_once('?')?.1.split_once('?')?;
    let (coded, rest) = rest.split_once("?=")?;
    if encoding.eq_ignore_ascii_case("B") {
        return Some((STANDARD.decode(coded).ok()?, rest));
    }
    let coded = coded.replace('_', " ");
    let mut runs = coded.split('=');
    let mut bytes = runs.next()?.as_bytes().to_vec();
    for run in runs {
        let (digits, plain) = run.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(plain.bytes());
    }
    Some((bytes, rest))
}
