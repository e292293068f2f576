//! Printing that does not panic. The standard library's macros do when the reader has gone, as with `| head`, and so
//! would end a command between two of its steps. Those here replace them in this crate, except in its unit tests, whose
//! output the test runner collects.

use std::cell::Cell;
use std::io::{self, Write};
use std::sync::OnceLock;

static OUTPUT_ERROR: OnceLock<io::Error> = OnceLock::new();

thread_local! {
    pub static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Prints nothing to standard error meanwhile.
pub fn quietly<T>(work: impl FnOnce() -> T) -> T {
    let was_quiet = IS_QUIET.replace(true);
    let result = work();
    IS_QUIET.set(was_quiet);
    result
}

/// Writes to standard output.
pub fn write_output(bytes: &[u8]) {
    let mut output = io::stdout().lock();
    let written = output.write_all(bytes).and_then(|()| output.flush());
    if let Some(error) = written.err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe) {
        OUTPUT_ERROR.get_or_init(|| error);
    }
}

/// Why some of standard output is missing, although somebody wanted it.
pub fn output_error() -> Option<&'static io::Error> {
    OUTPUT_ERROR.get()
}

#[cfg(not(test))]
macro_rules! print {
    ($($words:tt)*) => { $crate::standard_streams::write_output(format!($($words)*).as_bytes()) };
}

#[cfg(not(test))]
macro_rules! println {
    () => { print!("\n") };
    ($($words:tt)*) => { print!("{}\n", format_args!($($words)*)) };
}

#[cfg(not(test))]
macro_rules! eprint {
    ($($words:tt)*) => {{
        if !$crate::standard_streams::IS_QUIET.get() {
            let _nowhere_to_report = ::std::io::Write::write_fmt(&mut ::std::io::stderr(), format_args!($($words)*));
        }
    }};
}

#[cfg(not(test))]
macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($words:tt)*) => { eprint!("{}\n", format_args!($($words)*)) };
}
