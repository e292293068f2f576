//! An upgrade replaces the file of this program, and processes that run keep the old one. The package restarts only the
//! daemon. Guard and ingress change to the new program when nobody notices it, or when SIGHUP tells them to.

use crate::upgrade::record;
use rustix::process::{Pid, Signal, getpid, kill_process};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use thermidor_host::durable_file::{remove_if_there, write_volatile};
use thermidor_host::paths::{Paths, this_program};
use thermidor_ingress::STATUS_FILE;
use tokio::signal::unix::{SignalKind, signal};

const CHECK_EVERY: Duration = Duration::from_secs(10);

/// The hour of the night in which a process changes to the new program although it is never idle.
pub const QUIET_HOUR: i8 = 3;

/// Whether a process runs a program whose file was replaced or removed since.
pub fn runs_replaced_program(pid: &str) -> bool {
    let program = fs::read_link(format!("/proc/{pid}/exe"));
    program.is_ok_and(|program| program.to_string_lossy().ends_with(" (deleted)"))
}

pub fn pid_file(paths: &Paths, verb: &str) -> PathBuf {
    paths.run.join(format!("{verb}.pid"))
}

/// The process that runs `thermidor VERB` on this radiator.
pub fn running_process(paths: &Paths, verb: &str) -> Option<Pid> {
    let pid = fs::read_to_string(pid_file(paths, verb)).ok()?;
    // The number may belong to another process by now.
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let is_it = line.split(|byte| *byte == 0).any(|word| word == verb.as_bytes());
    Pid::from_raw(pid.parse().ok()?).filter(|_| is_it)
}

/// The same if its program was replaced.
pub fn outdated_process(paths: &Paths, verb: &str) -> Option<Pid> {
    running_process(paths, verb).filter(|pid| runs_replaced_program(&pid.as_raw_nonzero().to_string()))
}

/// What `status` and `doctor` say without an ingress.
pub const NO_INGRESS: &str = "the ingress does not run, so no published port is open here; start it with \
                              `systemctl start thermidor-ingress`";

/// The first released ingress writes a status, but no pid file.
pub fn may_run_first_ingress(paths: &Paths) -> bool {
    paths.run.join(STATUS_FILE).exists() && !pid_file(paths, "ingress").exists()
}

/// Calls `change` once the program of this process, `thermidor VERB`, was replaced by one that works, and the process
/// is idle, or the quiet hour has come, or it gets SIGHUP.
pub fn when_replaced(
    paths: &Paths,
    verb: &str,
    is_idle: impl Fn() -> bool + Send + Sync + 'static,
    change: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let mut hangup = signal(SignalKind::hangup())?;
    write_volatile(&pid_file(paths, verb), std::process::id().to_string().as_bytes())?;
    let paths = paths.clone();
    // An installer first finds out whether the new daemon works.
    let is_good_time = Arc::new(move || {
        !record::installer_runs(&paths) && (is_idle() || jiff::Zoned::now().hour() == QUIET_HOUR)
    });
    tokio::spawn(async move {
        loop {
            let asked = tokio::time::timeout(CHECK_EVERY, hangup.recv()).await.is_ok();
            if !runs_replaced_program("self") {
                continue;
            }
            let is_good_time = is_good_time.clone();
            // On a thread of its own: the guard must not wait for a disk.
            let due = tokio::task::spawn_blocking(move || (asked || is_good_time()) && new_program_starts());
            if due.await.is_ok_and(|due| due) {
                break;
            }
        }
        tracing::info!("this program was replaced: changing to the new one");
        change();
    });
    Ok(())
}

/// The command that runs `thermidor VERB` with the new program.
pub fn new_program(paths: &Paths, verb: &str) -> anyhow::Result<Command> {
    let mut command = Command::new(this_program()?);
    command.arg(verb).arg("--data").arg(&paths.data);
    Ok(command)
}

/// Runs `next` in place of this process, `thermidor VERB`. Returns only if that fails.
pub fn change_to(paths: &Paths, verb: &str, next: &mut Command) -> io::Error {
    // The daemon repeats its SIGHUP, which would end the new program before that can handle it.
    if let Err(e) = remove_if_there(&pid_file(paths, verb)) {
        tracing::warn!("can't remove the pid file of the {verb}: {e}");
    }
    next.exec()
}

/// Reading all of it also lets it start quickly next time: a lease does not last long.
fn new_program_starts() -> bool {
    let starts = || {
        let program = this_program()?;
        io::copy(&mut fs::File::open(&program)?, &mut io::sink())?;
        let status = Command::new(program).arg("--version").stdout(Stdio::null()).status()?;
        anyhow::ensure!(status.success(), "{status}");
        Ok(())
    };
    starts().inspect_err(|e| tracing::debug!("the new program does not start: {e:#}")).is_ok()
}

/// Has this process end in an orderly way.
pub fn terminate() {
    if let Err(e) = kill_process(getpid(), Signal::TERM) {
        tracing::error!("can't send SIGTERM to this process: {e}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_changes_its_program_gets_no_further_signal() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        fs::write(pid_file(&paths, "ingress"), "1").unwrap();
        // With a zero in its name it fails before anything of this process is changed.
        change_to(&paths, "ingress", &mut Command::new("no\0program"));
        assert!(!pid_file(&paths, "ingress").exists());
    }

    #[test]
    fn a_process_whose_file_was_replaced_is_known() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let (program, new) = (dir.path().join("program"), dir.path().join("new"));
        for file in [&program, &new] {
            // Not `fs::copy`: a child of another test would inherit the open file, which then can't be executed.
            assert!(Command::new("cp").arg("/bin/sleep").arg(file).status().unwrap().success());
        }
        let mut running = Command::new(&program).arg("60").spawn().unwrap();
        for verb in ["60", "guard"] {
            fs::write(pid_file(&paths, verb), running.id().to_string()).unwrap();
        }
        assert_eq!(outdated_process(&paths, "60"), None);
        fs::rename(new, program).unwrap();
        while fs::read(format!("/proc/{}/cmdline", running.id())).unwrap().is_empty() {
            std::thread::yield_now();
        }
        assert_eq!(outdated_process(&paths, "60"), Some(Pid::from_child(&running)));
        assert_eq!(outdated_process(&paths, "guard"), None, "another process has its number");
        running.kill().unwrap();
        running.wait().unwrap();
    }
}
