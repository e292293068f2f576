//! Text that people have saved with any editor: UTF-8, or UTF-16 with a byte order mark.

use encoding_rs::{Encoding, UTF_8};
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// The size of the largest text file, in MiB.
const FILE_MAX_MIB: u64 = 4;

/// Reads a text file.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&thermidor_host::limited_file::read(path, FILE_MAX_MIB)?)
}

/// Reads text to the end of `from`.
pub fn read_all(mut from: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes)?;
    decode(&bytes)
}

/// Decodes a text. Its byte order mark stays: the home stores a file as it was applied, and an app may get it as a
/// config.
fn decode(bytes: &[u8]) -> io::Result<String> {
    let encoding = Encoding::for_bom(bytes).map_or(UTF_8, |(encoding, _)| encoding);
    let (text, is_malformed) = encoding.decode_without_bom_handling(bytes);

    // No text has a zero byte, although UTF-8 allows it.
    let is_wrong =
        |character| character == '\0' || (is_malformed && character == char::REPLACEMENT_CHARACTER);
    let Some(index) = text.split('\n').position(|line| line.contains(is_wrong)) else {
        return Ok(text.into_owned());
    };
    let message = format!("line {} is not {} text: save the file as UTF-8", index + 1, encoding.name());
    Err(io::Error::new(ErrorKind::InvalidData, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_is_read_as_editors_save_it() {
        let text = "home: maison\r\n# chauffée \u{fffd}\r\n";
        assert_eq!(decode(text.as_bytes()).unwrap(), text);

        let marked = format!("\u{feff}{text}");
        for saved in
            [marked.clone().into(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes)]
        {
            assert_eq!(decode(&saved).unwrap(), marked);
        }
    }

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        let refusal = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(
            refusal(b"home: maison\n# chauff\xe9e\n"),
            "line 2 is not UTF-8 text: save the file as UTF-8"
        );
        assert_eq!(refusal(b"\xff\xfeh\0o"), "line 1 is not UTF-16LE text: save the file as UTF-8");

        for without_mark in [utf16("home: maison", u16::to_le_bytes), utf16("home: maison", u16::to_be_bytes)]
        {
            assert_eq!(refusal(&without_mark), "line 1 is not UTF-8 text: save the file as UTF-8");
        }
    }
}
