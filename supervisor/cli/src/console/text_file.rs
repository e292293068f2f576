//! Text that people have saved with any editor: UTF-8 or UTF-16, with or without a byte order mark.

use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// The largest text file, MiB.
const FILE_MAX_MIB: u64 = 4;

/// Reads a text file.
pub fn read(path: &Path) -> io::Result<String> {
    decode(thermidor_host::limited_file::read(path, FILE_MAX_MIB)?)
}

/// Reads text to the end of `from`.
pub fn read_all(mut from: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes)?;
    decode(bytes)
}

/// The same for a table of numbers, whose titles may be in Latin-1.
pub fn read_data(mut from: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes)?;
    match !bytes.contains(&0) && std::str::from_utf8(&bytes).is_err() {
        true => Ok(bytes.into_iter().map(char::from).collect()),
        false => decode(bytes),
    }
}

fn decode(bytes: Vec<u8>) -> io::Result<String> {
    let invalid = |why: String| io::Error::new(ErrorKind::InvalidData, why);
    let utf16 = |number: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let text = String::from_utf16(&pairs.iter().copied().map(number).collect::<Vec<_>>());
        text.ok()
            .filter(|_| rest.is_empty())
            .ok_or_else(|| invalid("it is not whole UTF-16 text: save it as UTF-8".into()))
    };
    match bytes[..] {
        // With a byte order mark, or with the letters of a text without one.
        [0xff, 0xfe, ..] | [1..=255, 0, 1..=255, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=255, 0, 1..=255, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes).map_err(|e| {
            let before = &e.as_bytes()[..e.utf8_error().valid_up_to()];
            let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
            invalid(format!("line {line} is not UTF-8 text: save it as UTF-8"))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_as_editors_save_it() {
        let text = "home: maison\r\n# chauffée\r\n";
        let marked = format!("\u{feff}{text}");
        let units = || marked.encode_utf16();
        assert_eq!(decode(text.into()).unwrap(), text);
        assert_eq!(decode(marked.clone().into()).unwrap(), marked);
        assert_eq!(decode(units().flat_map(u16::to_le_bytes).collect()).unwrap(), marked);
        assert_eq!(decode(units().flat_map(u16::to_be_bytes).collect()).unwrap(), marked);
        assert_eq!(decode(text.encode_utf16().flat_map(u16::to_le_bytes).collect()).unwrap(), text);
        assert_eq!(decode(text.encode_utf16().flat_map(u16::to_be_bytes).collect()).unwrap(), text);
    }

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        let refused = decode(b"home: maison\n# chauff\xe9e\n".to_vec()).unwrap_err();
        assert_eq!(refused.to_string(), "line 2 is not UTF-8 text: save it as UTF-8");
        assert!(decode(b"\xff\xfeh\0o".to_vec()).unwrap_err().to_string().contains("UTF-16"));
    }
}
