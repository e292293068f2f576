//! Printing that does not panic. The standard library's macros do when the reader has gone, as with `| head`, and so
//! would end a command between two of its steps. Those here replace them in this crate, except in its unit tests, whose
//! output the test runner collects.
//!
//! They also let no control character through, because any message may quote a file or its name. Colours, progress lines
//! and raw streams use the functions here.

use crate::console::terminal::has_colour;
use std::cell::Cell;
use std::io::{self, Write};
use std::sync::OnceLock;
use thermidor_model::printable::printable;
use thermidor_yaml::SpecErrors;

static OUTPUT_ERROR: OnceLock<io::Error> = OnceLock::new();

thread_local! {
    pub static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, and prints no messages to standard error meanwhile.
pub fn quietly<T>(work: impl FnOnce() -> T) -> T {
    let was_quiet = IS_QUIET.replace(true);
    let result = work();
    IS_QUIET.set(was_quiet);
    result
}

/// Writes to standard output, with all control characters.
pub fn write_output(bytes: &[u8]) {
    let mut output = io::stdout().lock();
    let written = output.write_all(bytes).and_then(|()| output.flush());
    if let Some(error) = written.err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe) {
        OUTPUT_ERROR.get_or_init(|| error);
    }
}

/// Writes to standard error, with all control characters.
pub fn write_error(text: &str) {
    let _nowhere_to_report = io::stderr().write_all(text.as_bytes());
}

/// Writes a text to standard error that may begin by going back over the current line.
pub fn write_progress(text: &str) {
    let start = ["\r\x1b[K", "\r"].into_iter().find(|start| text.starts_with(start)).unwrap_or_default();
    write_error(&format!("{start}{}", printable(&text[start.len()..])));
}

/// Shows the errors of a file on standard error, with their lines.
pub fn write_rendered(errors: &SpecErrors) {
    if !IS_QUIET.get() {
        write_error(&errors.render(has_colour(&io::stderr())));
    }
}

/// Prints a line with our own colours, as [`crate::console::terminal::Terminal`] makes it.
pub fn print_styled(line: &str) {
    write_output(format!("{line}\n").as_bytes());
}

/// Returns the first error in writing to standard output, unless that was only a reader that has gone.
pub fn output_error() -> Option<&'static io::Error> {
    OUTPUT_ERROR.get()
}

#[cfg(not(test))]
macro_rules! print {
    ($($arg:tt)*) => { $crate::standard_streams::write_output(::thermidor_model::printable::printable(&format!($($arg)*)).as_bytes()) };
}

#[cfg(not(test))]
macro_rules! println {
    () => { print!("\n") };
    ($($arg:tt)*) => { print!("{}\n", format_args!($($arg)*)) };
}

#[cfg(not(test))]
macro_rules! eprint {
    ($($arg:tt)*) => {{
        if !$crate::standard_streams::IS_QUIET.get() {
            $crate::standard_streams::write_error(&::thermidor_model::printable::printable(&format!($($arg)*)));
        }
    }};
}

#[cfg(not(test))]
macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($arg:tt)*) => { eprint!("{}\n", format_args!($($arg)*)) };
}
