//! Splits an mbox into its messages, with LF or CRLF, quoted as mboxrd or mboxo, or with a Content-Length (mboxcl2).

use crate::message::{OldMessage, fingerprint, header, header_date, quoted_from, without_line_end};
use jiff::Timestamp;
use std::io::{self, BufRead, Read, Seek, SeekFrom};
use thermidor_imap::MESSAGE_MAX;

/// A line that is longer than this is read in chunks.
const CHUNK_MAX: u64 = 64 << 10;
/// How many bytes are read to see whether a Content-Length ends before a separator.
const AHEAD_MAX: u64 = 1024;

pub struct MboxMessage {
    /// The number of its `From ` line.
    pub line: u64,
    /// Where that line begins in the file.
    pub offset: u64,
    /// The message, without folder and flags. One that is too large is cut off after the limit.
    pub message: OldMessage,
    /// Whether only its Content-Length has kept it from being split.
    pub spans_separator: bool,
}

/// Where a message's header ends.
struct BodyStart {
    header_bytes: usize,
    lines: u64,
    offset: u64,
}

/// A `From ` line, and where it is in the file.
struct MboxSeparator {
    text: Vec<u8>,
    line: u64,
    offset: u64,
}

impl MboxSeparator {
    fn message(self, bytes: Vec<u8>, former_print: Option<[u8; 32]>) -> MboxMessage {
        // Thunderbird writes `From -` and the time at which it fetched the message.
        let written = self.text.starts_with(b"From - ").then(|| header_date(&bytes)).flatten();
        let received = written.or_else(|| separator_date(&self.text));
        let message = OldMessage { received, bytes, former_print, ..OldMessage::default() };
        MboxMessage { line: self.line, offset: self.offset, message, spans_separator: false }
    }

    /// Whether a line may begin a later message although it has neither a date nor an empty line before it.
    fn may_be_followed_by(&self, line: &[u8]) -> bool {
        is_separator(line, true)
            && (line.trim_ascii_end() == b"From -" || separator_date(&self.text).is_none())
    }
}

pub struct MboxReader<R> {
    from: R,
    /// How many lines have been read to their end.
    lines: u64,
    /// How many bytes have been read.
    offset: u64,
    /// The separator that begins the next message, once it has been read.
    next: Option<MboxSeparator>,
    /// Messages that are read already, the last one first.
    ready: Vec<MboxMessage>,
}

/// Strips the byte order mark and the empty lines that an editor may have put first.
pub fn without_preamble(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text).trim_ascii_start()
}

/// The date in `From SENDER Mon Mar  1 10:00:00 2021`, which may have a zone before or after the year.
fn separator_date(line: &[u8]) -> Option<Timestamp> {
    let line = String::from_utf8_lossy(line);
    let words: Vec<&str> = line.split_whitespace().collect();
    let at = words
        .iter()
        .rposition(|word| word.contains(':') && word.starts_with(|c: char| c.is_ascii_digit()))?;

    let [.., month, day] = &words[..at] else { return None };
    let time = words[at];
    let rest = &words[at + 1..];
    let year = rest.iter().find(|word| word.len() == 4 && word.bytes().all(|byte| byte.is_ascii_digit()))?;
    let zone = rest.iter().find(|word| word.starts_with(['+', '-'])).unwrap_or(&"+0000");
    let seconds = if time.matches(':').count() == 1 { ":00" } else { "" };
    Timestamp::strptime("%d %b %Y %H:%M:%S %z", format!("{day} {month} {year} {time}{seconds} {zone}")).ok()
}

/// Whether a text begins with a header field, or ends too soon to tell.
fn begins_field(text: &[u8]) -> bool {
    text.iter().find(|byte| **byte == b':' || !byte.is_ascii_graphic()).is_none_or(|byte| *byte == b':')
}

/// Not every program quotes `From ` in a text, so a line must also look like a separator. Without the usual date it
/// must be between an empty line and a header field.
fn is_separator(line: &[u8], is_before_header: bool) -> bool {
    let Some(rest) = line.strip_prefix(b"From ") else { return false };
    let rest = String::from_utf8_lossy(rest);
    let words: Vec<&str> = rest.split_whitespace().collect();
    let is_undated = match words[..] {
        [] | ["-", ..] => true,
        [sender] => sender.contains('@') || sender == "MAILER-DAEMON",
        // With a date in another form.
        _ => words.iter().any(|word| word.matches(':').count() == 2),
    };
    (is_before_header && is_undated) || separator_date(line).is_some()
}

/// The Content-Length of a header, if it can be trusted. Gmail and Thunderbird write none, so in their files it is the
/// sender's.
fn content_length(head: &[u8]) -> Option<u64> {
    let is_foreign = ["X-GM-THRID", "X-Gmail-Labels", "X-Mozilla-Status"]
        .into_iter()
        .any(|name| header(head, name).is_some());
    let length: u64 = header(head, "Content-Length")?.parse().ok()?;
    (!is_foreign && length <= MESSAGE_MAX as u64).then_some(length)
}

/// Whether a body can end with the first byte of `ahead`: a separator or the end of the file follows it.
fn ends_body(ahead: &[u8]) -> bool {
    let Some(after) = ahead.get(1..) else { return false };
    let rest = after.trim_ascii_start();
    match rest.split_inclusive(|byte| *byte == b'\n').next() {
        Some(line) => ahead[..ahead.len() - rest.len()].ends_with(b"\n") && is_separator(line, true),
        None => (ahead.len() as u64) < AHEAD_MAX,
    }
}

impl<R: BufRead + Seek> MboxReader<R> {
    pub fn new(from: R) -> Self {
        Self { from, lines: 0, offset: 0, next: None, ready: Vec::new() }
    }

    /// Reads a line, or a part of a long one. Returns false at the end of the file.
    fn read_chunk(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        let read = (&mut self.from).take(CHUNK_MAX).read_until(b'\n', chunk)?;
        self.lines += u64::from(chunk.ends_with(b"\n"));
        self.offset += read as u64;
        Ok(read > 0)
    }

    /// Makes a separator of the line that was read last.
    fn separator(&self, text: &[u8]) -> MboxSeparator {
        MboxSeparator { text: text.to_vec(), line: self.lines, offset: self.offset - text.len() as u64 }
    }

    fn bytes_at(&mut self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.from.seek(SeekFrom::Start(offset))?;
        (&mut self.from).take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads the whole body, if its Content-Length includes the line that was read last and ends where a message can.
    /// Such a file quotes nothing.
    fn counted_body(&mut self, head: &[u8], start: &BodyStart) -> io::Result<Option<Vec<u8>>> {
        let end = content_length(head).map(|length| start.offset + length);
        let Some(end) = end.filter(|end| *end >= self.offset) else { return Ok(None) };
        if !ends_body(&self.bytes_at(end - 1, AHEAD_MAX)?) {
            self.from.seek(SeekFrom::Start(self.offset))?;
            return Ok(None);
        }

        let body = self.bytes_at(start.offset, end - start.offset)?;
        self.lines = start.lines + body.iter().filter(|byte| **byte == b'\n').count() as u64;
        self.offset = end;
        Ok(Some(body))
    }

    /// Messages with only an undated line between them are read together and then cut apart. Earlier releases stored
    /// them as one, and a repeated import must recognise that.
    fn message(&mut self) -> io::Result<Option<MboxMessage>> {
        if let Some(ready) = self.ready.pop() {
            return Ok(Some(ready));
        }

        let mut chunk = Vec::new();
        // The file's first line that is not empty is its first separator.
        if self.lines == 0 {
            while self.next.is_none() && self.read_chunk(&mut chunk)? {
                let first = without_preamble(&chunk);
                self.next = (!first.is_empty()).then(|| self.separator(first));
            }
        }
        let Some(separator) = self.next.take() else { return Ok(None) };

        let mut bytes = Vec::<u8>::new();
        let mut begins_line = true;
        let mut empty_line_bytes = 0;
        // Each cut is an undated separator within `bytes`, with its index there.
        let mut cuts: Vec<(usize, MboxSeparator)> = Vec::new();
        let mut possible_cut: Option<(usize, MboxSeparator)> = None;
        let mut body_start = None::<BodyStart>;
        let mut is_length_tried = false;
        let mut spans_separator = false;

        while self.read_chunk(&mut chunk)? {
            // An undated `From ` line separates two messages only if a header field follows it.
            if let Some(cut) = possible_cut.take()
                && chunk.contains(&b':')
                && begins_field(&chunk)
            {
                cuts.push(cut);
            }

            if begins_line && chunk.starts_with(b"From ") {
                // A Content-Length may show that this line is a part of the body.
                if let Some(start) = &body_start
                    && cuts.is_empty()
                    && is_separator(&chunk, true)
                    && !std::mem::replace(&mut is_length_tried, true)
                    && let Some(body) = self.counted_body(&bytes[..start.header_bytes], start)?
                {
                    begins_line = body.ends_with(b"\n");
                    empty_line_bytes = 0;
                    spans_separator = true;
                    bytes.truncate(start.header_bytes);
                    bytes.extend(body);
                    continue;
                }

                let may_cut = separator.may_be_followed_by(&chunk);
                let is_full = bytes.len() > MESSAGE_MAX;
                let may_end = empty_line_bytes > 0 || (may_cut && is_full);
                if is_separator(&chunk, may_end && begins_field(self.from.fill_buf()?)) {
                    self.next = Some(self.separator(&chunk));
                    break;
                }
                possible_cut = (may_cut && !is_full).then(|| (bytes.len(), self.separator(&chunk)));
            }

            empty_line_bytes =
                if begins_line && without_line_end(&chunk).is_empty() { chunk.len() } else { 0 };
            let start = cuts.last().map_or(0, |(at, cut)| at + cut.text.len());
            // The margin keeps a message that was cut off above the limit.
            if bytes.len() - start <= MESSAGE_MAX + CHUNK_MAX as usize {
                // One `>` of a quoted `From ` line was added by the mbox.
                let marks = usize::from(begins_line && quoted_from(&chunk).is_some());
                bytes.extend_from_slice(&chunk[marks..]);
            }

            if empty_line_bytes > 0 && body_start.is_none() {
                body_start =
                    Some(BodyStart { header_bytes: bytes.len(), lines: self.lines, offset: self.offset });
            }
            begins_line = chunk.ends_with(b"\n");
        }

        // The empty line before a separator is no part of the message.
        bytes.truncate(bytes.len() - empty_line_bytes);
        let former_print = (!cuts.is_empty()).then(|| fingerprint(&bytes));

        for (at, cut) in cuts.into_iter().rev() {
            let text = bytes.split_off(at + cut.text.len());
            bytes.truncate(at);
            self.ready.push(cut.message(text, None));
        }
        Ok(Some(MboxMessage { spans_separator, ..separator.message(bytes, former_print) }))
    }
}

impl<R: BufRead + Seek> Iterator for MboxReader<R> {
    type Item = io::Result<MboxMessage>;

    /// Ends after an error.
    fn next(&mut self) -> Option<Self::Item> {
        let read = self.message();
        self.lines = self.lines.max(1);
        read.transpose()
    }
}
