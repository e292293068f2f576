//! What the targets in `bin/` share. Each writes its seeds when it starts, so that they follow the product's formats.
//!
//! Parsers that are private, or part of a crate that takes long to build, are compiled into their target by `#[path]`.

#![forbid(unsafe_code)]

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs};
use tokio::runtime::{Builder, Runtime};

/// Separates the parts of an input that stands for several files or requests.
const SEPARATOR: &[u8] = b"\n~~~\n";

pub static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_time().build().unwrap());

pub fn parts(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(end) = input.windows(SEPARATOR.len()).position(|bytes| bytes == SEPARATOR) {
        parts.push(&input[..end]);
        input = &input[end + SEPARATOR.len()..];
    }
    parts.push(input);
    parts
}

/// Adds an input of these parts to the folder `FUZZ_CORPUS`, if that is set.
pub fn seed(parts: &[impl AsRef<[u8]>]) {
    let Some(corpus) = env::var_os("FUZZ_CORPUS") else { return };
    let input = Vec::from_iter(parts.iter().map(AsRef::as_ref)).join(SEPARATOR);
    fs::write(Path::new(&corpus).join(blake3::hash(&input).to_string()), input).unwrap();
}

/// A file of this repository.
pub fn file(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).expect(path)
}

/// The strings in a file of Rust tests, read just well enough for seeds.
pub fn literals(path: &str) -> Vec<String> {
    let source = file(path).replace("'\"'", "");
    let mut rest = source.as_str();
    let mut found = Vec::new();
    while let Some((before, inner)) = rest.split_once('"') {
        let read = if before.ends_with("r#") {
            inner.split_once("\"#").map(|(text, after)| (text.to_owned(), after))
        } else {
            unescaped(inner)
        };
        let Some((text, after)) = read else { break };
        found.push(text);
        rest = after;
    }
    found
}

/// A string up to its closing quote, and what follows that.
fn unescaped(inner: &str) -> Option<(String, &str)> {
    let mut text = String::new();
    let mut chars = inner.chars();
    loop {
        match chars.next()? {
            '"' => return Some((text, chars.as_str())),
            '\\' => match chars.next()? {
                'n' => text.push('\n'),
                'r' => text.push('\r'),
                '\n' => chars = chars.as_str().trim_start().chars(),
                other => text.push(other),
            },
            other => text.push(other),
        }
    }
}
