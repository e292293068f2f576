//! Finds the processes of this radiator, and those that still run a program whose file was replaced.

use rustix::process::{Pid, Signal, getpid, kill_process};
use std::path::PathBuf;
use std::{fs, io};
use thermidor_host::durable_file::write_volatile;
use thermidor_host::paths::Paths;

/// What `status` and `doctor` say without an ingress.
pub const NO_INGRESS: &str = "the ingress does not run, so no published port is open here; start it with \
                              `systemctl start thermidor-ingress`";

/// Whether a process runs a program whose file was replaced or removed since.
pub fn runs_replaced_program(pid: &str) -> bool {
    let program = fs::read_link(format!("/proc/{pid}/exe"));
    program.is_ok_and(|program| program.to_string_lossy().ends_with(" (deleted)"))
}

pub fn pid_file(paths: &Paths, verb: &str) -> PathBuf {
    paths.run.join(format!("{verb}.pid"))
}

/// Makes this process, `thermidor VERB`, the one that [`running_process`] finds.
pub fn write_pid_file(paths: &Paths, verb: &str) -> io::Result<()> {
    write_volatile(&pid_file(paths, verb), std::process::id().to_string().as_bytes())
}

/// The process that runs `thermidor VERB` on this radiator.
pub fn running_process(paths: &Paths, verb: &str) -> Option<Pid> {
    let pid = fs::read_to_string(pid_file(paths, verb)).ok()?;
    // The pid may belong to another process by now.
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let runs_verb = line.split(|byte| *byte == 0).any(|argument| argument == verb.as_bytes());
    if !runs_verb {
        return None;
    }
    Pid::from_raw(pid.parse().ok()?)
}

/// Sends SIGTERM to this process, so that it ends in an orderly way.
pub fn terminate() {
    if let Err(e) = kill_process(getpid(), Signal::TERM) {
        tracing::error!("can't send SIGTERM to this process: {e}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_process_whose_file_was_replaced_is_known() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let program = dir.path().join("program");
        let new = dir.path().join("new");
        for file in [&program, &new] {
            // Not `fs::copy`: a child of another test would inherit the open file, which then can't be executed.
            assert!(Command::new("cp").arg("/bin/sleep").arg(file).status().unwrap().success());
        }

        let mut running = Command::new(&program).arg("60").spawn().unwrap();
        let pid = running.id().to_string();
        for verb in ["60", "guard"] {
            fs::write(pid_file(&paths, verb), &pid).unwrap();
        }
        while fs::read(format!("/proc/{pid}/cmdline")).unwrap().is_empty() {
            std::thread::yield_now();
        }

        assert!(!runs_replaced_program(&pid));
        fs::rename(new, program).unwrap();
        assert!(runs_replaced_program(&pid));
        assert_eq!(running_process(&paths, "60"), Some(Pid::from_child(&running)));
        assert_eq!(running_process(&paths, "guard"), None, "another process has its number");

        running.kill().unwrap();
        running.wait().unwrap();
    }
}
