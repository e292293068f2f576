//! Broken promises: a lost line, two actives, unequal replicas, a panic of the product. `scripts/one-test` ends the run when
//! it finds one in a log, even if the test has passed.

use crate::command::LabError;
use std::io::Write;
use std::path::{Path, PathBuf};

/// What Rust's panic handler prints after the name of the thread.
const PANICKED: &str = " panicked at ";
/// How many lines of a panic are quoted: its place, its message and the top of its backtrace.
const PANIC_LINES: usize = 24;

/// Reports a broken promise, and returns it as an error.
pub fn broken(what: impl Into<String>) -> LabError {
    let error = LabError::BrokenPromise(what.into());
    // Rust's test runner does not capture this. If standard error is gone, the error still fails its test.
    let _unwritten = writeln!(std::io::stderr(), "\n{error}");
    error
}

/// Reports a broken promise unless `holds` is true.
pub fn ensure_kept(holds: bool, what: impl FnOnce() -> String) -> Result<(), LabError> {
    if holds { Ok(()) } else { Err(broken(what())) }
}

/// The first panic in a program's output.
fn first_panic(output: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(output);
    let lines: Vec<&str> =
        text.lines().skip_while(|line| !line.contains(PANICKED)).take(PANIC_LINES).collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Reports a panic in the output of `program`.
pub(crate) fn ensure_no_panic(program: &str, output: &[u8]) -> Result<(), LabError> {
    match first_panic(output) {
        Some(panic) => Err(broken(format!("{program} has panicked:\n{panic}"))),
        None => Ok(()),
    }
}

/// The logs of a radiator's units and of its containers, one of which may be a vault.
pub(crate) fn logs_of(radiator: &Path) -> Vec<PathBuf> {
    // A machine without an engine has no containers.
    let entries =
        |folder: PathBuf| folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let of_containers = entries(radiator.join("docker/containers")).flat_map(entries);
    let all = entries(radiator.join("logs")).chain(of_containers);
    all.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn the_panic_of_a_real_program_is_found_with_its_message() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("main.rs");
        let program = dir.path().join("main");
        let text =
            r#"fn main() { eprintln!("started"); std::thread::spawn(|| panic!("no lease")).join().ok(); }"#;
        std::fs::write(&source, text).unwrap();
        assert!(Command::new("rustc").arg(&source).arg("-o").arg(&program).status().unwrap().success());

        let output = Command::new(&program).output().unwrap();
        assert!(output.status.success(), "the panic of a thread does not end a program");
        let panic = first_panic(&output.stderr).unwrap();
        assert!(panic.contains("no lease") && !panic.contains("started"), "{panic}");
        assert_eq!(first_panic(b"INFO started\n\xff"), None);
    }

    #[test]
    fn logs_of_units_and_containers_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["logs/run.log", "docker/containers/a1/a1-json.log", "docker/containers/a1/hosts"];
        for file in files.map(|file| dir.path().join(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }
        assert_eq!(logs_of(dir.path()), [dir.path().join(files[0]), dir.path().join(files[1])]);
    }
}
