//! Flags and keywords as mail programs write them into the headers in an mbox.

use crate::message::{OldMessage, header};

const MOZILLA_DELETED: u64 = 0x8;
/// This bit is in `X-Mozilla-Status2`.
const MOZILLA_DELETED_AT_SERVER: u64 = 0x20_0000;
const MOZILLA_FLAGS: [(u64, &str); 4] =
    [(0x1, "\\Seen"), (0x2, "\\Answered"), (0x4, "\\Flagged"), (0x1000, "$Forwarded")];

/// The letters in `Status` and `X-Status`, and their flags.
const LETTERS: [(char, &str); 5] =
    [('R', "\\Seen"), ('A', "\\Answered"), ('F', "\\Flagged"), ('T', "\\Draft"), ('D', "\\Deleted")];

/// The flags for Thunderbird's bits and a list of keywords, or `None` if the message was deleted.
pub fn mozilla_flags(bits: u64, keywords: &str) -> Option<Vec<String>> {
    if bits & (MOZILLA_DELETED | MOZILLA_DELETED_AT_SERVER) != 0 {
        return None;
    }
    let of_bits = MOZILLA_FLAGS.iter().filter(|(bit, _)| bits & bit != 0).map(|(_, flag)| (*flag).to_owned());
    let keywords = keywords.split([' ', '\t', ',']).filter(|keyword| !keyword.is_empty());
    Some(of_bits.chain(keywords.map(String::from)).collect())
}

/// The message with the flags that its header gives it, or `None` if it was deleted.
pub fn with_status(message: OldMessage) -> Option<OldMessage> {
    let field = |name: &str| header(&message.bytes, name).unwrap_or_default();
    let bits = |name: &str| u64::from_str_radix(&field(name), 16).unwrap_or(0);

    // A sender may have written a word there, such as `Delivered`.
    let flag_letters =
        |name: &str| Some(field(name)).filter(|value| value.chars().all(|c| "ROUNAFTD ".contains(c)));
    let letters: String = ["Status", "X-Status"].into_iter().filter_map(flag_letters).collect();

    let status = bits("X-Mozilla-Status") | (bits("X-Mozilla-Status2") & MOZILLA_DELETED_AT_SERVER);
    let mut flags = mozilla_flags(status, &format!("{} {}", field("X-Mozilla-Keys"), field("X-Keywords")))?;

    let of_letters = LETTERS.iter().filter(|(letter, _)| letters.contains(*letter));
    flags.extend(of_letters.map(|(_, flag)| (*flag).to_owned()));
    Some(OldMessage { flags, ..message })
}
