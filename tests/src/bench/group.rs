//! What a group of figures is, and what it gets to measure them.

use super::figures::Figure;
use anyhow::{Context, Result, bail};
use std::path::PathBuf;

/// A group of figures.
pub struct Group {
    /// Its name, for `BENCH=`.
    pub name: &'static str,
    /// A short description of what it measures.
    pub about: &'static str,
    pub figures: &'static [&'static str],
    pub run: fn(&BenchEnvironment) -> Result<Vec<Figure>>,
}

/// The environment of a group.
#[derive(Debug, Clone)]
pub struct BenchEnvironment {
    /// The `thermidor` that is measured.
    pub thermidor: PathBuf,
    /// A folder for the group's files, on the measured disk.
    pub scratch: PathBuf,
}

impl BenchEnvironment {
    /// Prints a progress message.
    pub fn log(&self, text: impl AsRef<str>) {
        println!("  {}", text.as_ref());
    }
}

/// A setting from the environment, or its default.
///
/// # Errors
/// If the setting has an invalid value.
pub fn setting<T: std::str::FromStr>(name: &str, otherwise: T) -> Result<T> {
    match std::env::var(name) {
        Err(std::env::VarError::NotPresent) => Ok(otherwise),
        Err(e) => Err(e).context(name.to_owned()),
        Ok(text) => match text.parse() {
            Ok(value) => Ok(value),
            Err(_) => bail!("{name}={text} is invalid"),
        },
    }
}
