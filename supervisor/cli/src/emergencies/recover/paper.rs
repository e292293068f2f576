//! Reads a recovery kit or one of its shares, from a file or from the terminal.

use crate::arguments::refused;
use crate::console::question::can_ask;
use crate::console::text_file;
use std::io::Read;
use std::path::Path;
use thermidor_api::CommandError;

/// The longest text that is read, in bytes. It is more than twice what all pages of a split need.
const PAPER_MAX: u64 = 256 << 10;

/// Reads the page or the words.
pub(crate) fn read_paper(from: &Path) -> Result<String, CommandError> {
    if from == Path::new("-") {
        return typed("Type the 24 words, then an empty line:").map(|(text, _)| text);
    }
    let read = std::fs::File::open(from).and_then(|file| text_file::read_all(file.take(PAPER_MAX)));
    read.map_err(|e| refused(format!("can't read {}: {e}", from.display())))
}

/// Reads from the terminal until an empty line, or all of standard input if that is no terminal. Returns the text, and
/// whether the user can be asked again.
pub(super) fn typed(prompt: &str) -> Result<(String, bool), CommandError> {
    let mut text = String::new();
    let stdin = std::io::stdin();
    if !can_ask() {
        text = text_file::read_all(stdin.lock().take(PAPER_MAX)).map_err(refused)?;
        return Ok((text, false));
    }

    eprintln!("{prompt}");
    for line in stdin.lines() {
        let line = line.map_err(refused)?;
        if line.trim().is_empty() && !text.is_empty() {
            return Ok((text, true));
        }
        text.push_str(&line);
        text.push('\n');
    }
    Ok((text, false))
}
