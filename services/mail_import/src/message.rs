//! A message that is being imported: its header fields, the fingerprint that tells it from others, and its arguments
//! for IMAP's APPEND.

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use thermidor_imap::response::printable;

pub const TOO_LARGE: &str = "it is larger than 100 MiB";

/// Header fields in which mail programs and exports keep flags and labels.
const BOOKKEEPING: [&str; 13] = [
    "x-mozilla-status",
    "x-mozilla-status2",
    "x-mozilla-keys",
    "x-account-key",
    "x-uidl",
    "x-gm-thrid",
    "x-gmail-labels",
    "status",
    "x-status",
    "x-keywords",
    "x-uid",
    "x-tuid",
    "content-length",
];

/// Header fields that show a text to be mail. Every message, even a draft, has one of these or a date.
const MAIL_FIELDS: [&str; 11] = [
    "from",
    "sender",
    "to",
    "cc",
    "bcc",
    "subject",
    "message-id",
    "mime-version",
    "received",
    "return-path",
    "delivered-to",
];

const SYSTEM_FLAGS: [&str; 5] = ["\\Seen", "\\Answered", "\\Flagged", "\\Draft", "\\Deleted"];
/// The longest keyword that Dovecot accepts.
const KEYWORD_MAX: usize = 50;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OldMessage {
    /// The folder here, in modified UTF-7 and with `/` between its levels.
    pub folder: String,
    pub flags: Vec<String>,
    pub received: Option<Timestamp>,
    pub bytes: Vec<u8>,
    /// The folder that earlier releases chose for it, if that is another one.
    pub former_folder: Option<String>,
    /// The fingerprint of what earlier releases stored, if they mistook the next messages in the mbox for part of this
    /// one.
    pub former_print: Option<[u8; 32]>,
}

impl OldMessage {
    /// Flags and date for APPEND.
    pub fn arguments(&self) -> String {
        let flags: Vec<String> = self.flags.iter().filter_map(|name| flag(name)).collect();
        // Dovecot keeps the date as a file's time, and takes 0 for none.
        let received = self.received.or_else(|| header_date(&self.bytes)).filter(|at| at.as_second() > 0);
        let date = received.map(|at| at.strftime("\"%d-%b-%Y %H:%M:%S +0000\" ").to_string());
        format!("({}) {}", flags.join(" "), date.unwrap_or_default())
    }
}

/// A flag as a client may set it. What a keyword can't contain becomes `_`.
fn flag(name: &str) -> Option<String> {
    if name.is_empty() || name.starts_with('\\') {
        return SYSTEM_FLAGS
            .iter()
            .find(|known| known.eq_ignore_ascii_case(name))
            .map(|known| (*known).to_owned());
    }
    let sanitize = |c: char| if c.is_ascii_graphic() && !"(){%*\"\\]".contains(c) { c } else { '_' };
    Some(name.chars().map(sanitize).take(KEYWORD_MAX).collect())
}

pub fn without_line_end(mut line: &[u8]) -> &[u8] {
    while let [rest @ .., b'\r' | b'\n'] = line {
        line = rest;
    }
    line
}

fn lines(message: &[u8]) -> impl Iterator<Item = &[u8]> {
    message.split(|byte| *byte == b'\n').map(without_line_end)
}

fn is_folded(line: &[u8]) -> bool {
    matches!(line.first(), Some(b' ' | b'\t'))
}

fn value_of<'a>(line: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let (start, rest) = line.split_at_checked(name.len())?;
    let value = rest.strip_prefix(b":")?;
    start.eq_ignore_ascii_case(name.as_bytes()).then_some(value)
}

/// Whether a text begins with a header field, after any envelope lines that delivery programs have left.
pub fn begins_with_field(text: &[u8]) -> bool {
    let is_envelope = |line: &&[u8]| line.starts_with(b"From ") || line.starts_with(b">From ");
    lines(text).find(|line| !is_envelope(line)).is_some_and(|line| field_name(line).is_some())
}

/// Whether a text is a message: it begins with well-formed header fields, up to one that only mail has. What follows
/// may be as broken as real mail is.
pub fn is_message(text: &[u8]) -> bool {
    // Some delivery programs have left a quoted envelope line in the file.
    let has_envelope = text.starts_with(b">From ");
    let mut lines = lines(text).skip(has_envelope.into()).peekable();
    if lines.peek().is_none_or(|first| is_folded(first)) {
        return false;
    }

    let mut fields = lines.filter(|line| !is_folded(line)).map_while(|line| Some((field_name(line)?, line)));
    fields.any(|(name, line)| {
        // A YAML file may have the same names, but in lower case and without an address.
        let is_written_as_in_mail = name[0].is_ascii_uppercase() || line.contains(&b'@');
        let is_mail_field = MAIL_FIELDS.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()));
        // A note may have a `Date:` too, but hardly in the format of mail.
        is_written_as_in_mail && (is_mail_field || header_date(line).is_some())
    })
}

fn field_name(line: &[u8]) -> Option<&[u8]> {
    let colon = line.iter().position(|byte| *byte == b':')?;
    // RFC 822 allowed spaces before the colon.
    let name = line[..colon].trim_ascii_end();
    let is_name = !name.is_empty() && name.iter().all(u8::is_ascii_graphic);
    let is_text = !line.contains(&0) && !line.contains(&b'\r');
    (is_name && is_text).then_some(name)
}

/// The first header field of a name, unfolded.
pub fn header(message: &[u8], name: &str) -> Option<String> {
    let mut lines = lines(message).take_while(|line| !line.is_empty());
    let mut value = lines.find_map(|line| value_of(line, name))?.to_vec();
    value.extend(lines.take_while(|line| is_folded(line)).flatten());
    Some(String::from_utf8_lossy(&value).trim().to_owned())
}

/// When the last server received it, or else when it was written.
pub fn header_date(message: &[u8]) -> Option<Timestamp> {
    let parse = |text: &str| {
        let text = text.split('(').next()?.split_whitespace().collect::<Vec<_>>().join(" ");
        DateTimeParser::new().relaxed_weekday(true).parse_timestamp(text).ok()
    };
    let received = header(message, "Received").and_then(|text| parse(text.rsplit(';').next()?));
    received.or_else(|| parse(&header(message, "Date")?))
}

/// Whether it is the notice that Exchange sends in place of a message which it can't convert.
pub fn is_stand_in(message: &[u8]) -> bool {
    let has = |name: &str, text: &str| header(message, name).is_some_and(|value| value.contains(text));
    has("From", "Microsoft Exchange") && has("Subject", "Retrieval using the IMAP4 protocol failed")
}

/// Parses an INTERNALDATE.
pub fn imap_date(text: &str) -> Option<Timestamp> {
    Timestamp::strptime("%d-%b-%Y %H:%M:%S %z", text.trim()).ok()
}

/// Names a message that is left behind so that a person finds it.
pub fn left_behind(location: &str, message: &[u8], reason: &str) -> String {
    let field = |name: &str| Some(format!("{name}: {}", printable(&header(message, name)?)));
    let fields: Vec<String> = ["From", "Date", "Subject"].into_iter().filter_map(field).collect();
    let fields = if fields.is_empty() { String::new() } else { format!(" ({})", fields.join("; ")) };
    format!("{}{fields}: {reason}", printable(location))
}

/// A hash of the whole message but for what storing changes: line ends, empty lines at the end, bookkeeping in the
/// header, the `>` that mbox puts before `From `, and NUL, which IMAP servers hand out as 0x80.
pub fn fingerprint(message: &[u8]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    let mut in_header = true;
    let mut is_left_out = false;
    for line in lines(without_line_end(message)) {
        in_header &= !line.is_empty();
        if !(in_header && is_folded(line)) {
            is_left_out = in_header && BOOKKEEPING.iter().any(|name| value_of(line, name).is_some());
        }
        if is_left_out {
            continue;
        }

        for (index, part) in quoted_from(line).unwrap_or(line).split(|byte| *byte == 0).enumerate() {
            if index > 0 {
                hasher.update(&[0x80]);
            }
            hasher.update(part);
        }
        hasher.update(b"\n");
    }
    hasher.finalize().into()
}

/// Returns the part from `From` on of a line such as `>>From here`.
pub fn quoted_from(line: &[u8]) -> Option<&[u8]> {
    let marks = line.iter().take_while(|byte| **byte == b'>').count();
    let rest = &line[marks..];
    (marks > 0 && rest.starts_with(b"From ")).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_the_same_however_it_was_stored_and_differs_by_any_word() {
        let plain = fingerprint(b"Message-ID: <1@a>\r\n\r\nFrom me\r\nStatus: a\x80\r\n");
        let exported =
            b"X-Gmail-Labels: Inbox,\n Work\nMessage-ID: <1@a>\nStatus: RO\n\n>From me\nStatus: a\0\n\n";
        assert_eq!(fingerprint(exported), plain);
        assert_ne!(fingerprint(b"Message-ID: <1@a>\r\n\r\nFrom me\r\nStatus: b\x80\r\n"), plain);
        assert_ne!(fingerprint(b"Message-ID: <2@a>\r\n\r\nFrom me\r\nStatus: a\x80\r\n"), plain);
    }

    #[test]
    fn flags_and_dates_from_elsewhere_are_made_fit_for_a_command() {
        let mut message = OldMessage {
            flags: ["\\SEEN", "\\Recent", "$label1", "a b)\r\n"].map(String::from).to_vec(),
            received: imap_date(" 7-Feb-1994 21:52:25 -0800"),
            bytes: b"Received: by a;\n Mon,  2 Mar 2021 10:00:00 +0100 (CET)\nDate: never\n\n".to_vec(),
            ..OldMessage::default()
        };
        assert_eq!(message.arguments(), "(\\Seen $label1 a_b___) \"08-Feb-1994 05:52:25 +0000\" ");

        message.flags = Vec::new();
        message.received = None;
        assert_eq!(message.arguments(), "() \"02-Mar-2021 09:00:00 +0000\" ");
    }
}
