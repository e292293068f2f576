//! Waits for what a command tells a person.

use anyhow::{Context, Result};
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;

/// Repeats a command until it prints `text`, and returns its output as one line.
pub fn await_output(home: &Home, on: &str, args: &[&str], text: &str) -> Result<String> {
    let radiator = home.lab.radiator(on)?;
    let mut output = String::new();
    let waited = until(Duration::from_secs(120), text, || {
        std::thread::sleep(Duration::from_millis(300));
        let printed = radiator.thermidor(args, 30)?.stdout;
        output = String::from_utf8_lossy(&printed).split_whitespace().collect::<Vec<_>>().join(" ");
        Ok(output.contains(text).then(|| output.clone()))
    });
    waited.context(output).inspect(|output| println!("  {on}: {output}"))
}
