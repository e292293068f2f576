//! Waits for what a command tells a person.

use anyhow::{Context, Result};
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;

/// Repeats a command until it prints these words, and returns its output as one line.
pub fn await_output(home: &Home, on: &str, args: &[&str], words: &str) -> Result<String> {
    let radiator = home.lab.radiator(on)?;
    let mut said = String::new();
    let found = until(Duration::from_secs(120), words, || {
        std::thread::sleep(Duration::from_millis(300));
        let printed = radiator.thermidor(args, 30)?.stdout;
        said = String::from_utf8_lossy(&printed).split_whitespace().collect::<Vec<_>>().join(" ");
        Ok(said.contains(words).then(|| said.clone()))
    });
    found.context(said).inspect(|said| println!("  {on}: {said}"))
}
