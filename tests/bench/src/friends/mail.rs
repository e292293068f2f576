//! Mail for backups: messages of realistic sizes that can't be compressed.

use rand::RngExt;
use rand::rngs::StdRng;
use std::fmt::Write;

/// Creates a message. Nine of ten have some KB of text, one has an attachment.
pub fn message(number: u64, drawn: &mut StdRng) -> Vec<u8> {
    let mut text = format!("Message-ID: <{number}@bench.example>\nSubject: {number}\n\n");
    let (lines, wide) = if drawn.random_ratio(1, 10) {
        (drawn.random_range(500..8000), 57)
    } else {
        (drawn.random_range(20..200), 24)
    };
    for _ in 0..lines {
        for _ in 0..wide / 3 {
            // Writing to a string can't fail.
            let _ = write!(text, "{:04x}", drawn.random::<u16>());
        }
        text.push('\n');
    }
    text.into_bytes()
}
