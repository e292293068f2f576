//! Finds the commit that `thermidor version` names.

use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let done = Command::new("git").args(arguments).output().ok().filter(|done| done.status.success())?;
    Some(String::from_utf8(done.stdout).ok()?.trim().to_owned())
}

fn main() {
    let commit = git(&["rev-parse", "--short=8", "HEAD"]);
    println!("cargo::rustc-env=THERMIDOR_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    println!("cargo::rerun-if-changed=build.rs");
    // Git appends to this log whenever another commit is checked out. A file that is missing would count as changed.
    if let Some(log) =
        git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|it| std::path::Path::new(it).exists())
    {
        println!("cargo::rerun-if-changed={log}");
    }
}
