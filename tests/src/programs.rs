//! Other projects' programs in the versions of `scripts/program`.

use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The path of that program. The first call fetches it.
pub fn pinned_program(name: &str) -> Result<PathBuf> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/program");
    let output = Command::new(script).arg(name).stderr(Stdio::inherit()).output().context(script)?;
    ensure!(output.status.success(), "there is no {name}");
    Ok(String::from_utf8(output.stdout)?.trim_end().into())
}
