//! The program under test, kept away from this machine's home and engine.

use std::path::Path;
use std::process::Command;

/// `thermidor` with its data, sockets and working directory in `dir`.
pub fn thermidor(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thermidor"));
    command.env("THERMIDOR_DATA", dir.join("data")).env("THERMIDOR_RUN", dir.join("run"));
    command.env("THERMIDOR_DOCKER", dir.join("no-engine.sock")).current_dir(dir).args(arguments);
    command
}
