//! Runs another program to its end.

use anyhow::{Context, Result, ensure};
use std::process::Command;

/// Runs a program and returns its output. If it fails, the error has all that it printed.
pub fn tool(program: &str, args: &[&str]) -> Result<String> {
    let output = Command::new(program).args(args).output().with_context(|| format!("start {program}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    ensure!(
        output.status.success(),
        "`{program} {}`: {} {}",
        args.join(" "),
        text(&output.stdout),
        text(&output.stderr)
    );
    Ok(text(&output.stdout))
}
