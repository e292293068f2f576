//! Mail for backups: messages of realistic sizes that can't be compressed.

use rand::RngExt;
use rand::rngs::StdRng;
use std::fmt::Write;

/// Creates a message. Nine of ten have some KB of text, one has an attachment.
pub fn message(number: u64, rng: &mut StdRng) -> Vec<u8> {
    let mut text = format!("Message-ID: <{number}@bench.example>\nSubject: {number}\n\n");
    let (lines, width) = if rng.random_ratio(1, 10) {
        (rng.random_range(500..8000), 57)
    } else {
        (rng.random_range(20..200), 24)
    };

    for _ in 0..lines {
        for _ in 0..width / 3 {
            // Writing to a string can't fail.
            let _ = write!(text, "{:04x}", rng.random::<u16>());
        }
        text.push('\n');
    }
    text.into_bytes()
}
