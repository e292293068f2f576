//! Text from a file or from a stranger must not steer the terminal that shows it.

/// Replaces each control character but tabs and line ends with a question mark. Every character keeps its byte offset, so
/// that a position in the text stays true.
pub fn printable(text: &str) -> String {
    let shown = |(at, letter): (usize, char)| match letter {
        '\n' | '\t' => letter,
        '\r' if text[at..].starts_with("\r\n") => letter,
        _ if letter.is_ascii_control() => '?',
        // These control characters take two bytes, and so does their replacement.
        _ if letter.is_control() => '¿',
        _ => letter,
    };
    text.char_indices().map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tabs_and_line_ends_are_left_of_the_control_characters() {
        assert_eq!(printable("é\x1b[2J\0\x07\x7f\u{9b}1m\rover"), "é?[2J???¿1m?over");
        assert_eq!(printable("a\tb\r\nc\n"), "a\tb\r\nc\n");
    }

    #[test]
    fn no_offset_moves() {
        for letter in '\0'..='\u{ff}' {
            assert_eq!(printable(&letter.to_string()).len(), letter.len_utf8(), "{letter:?}");
        }
    }
}
