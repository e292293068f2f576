//! A unit with a second installer, which goes on if the first one is killed, and after a power cut. The daemon can't be
//! relied on for that: it is the version on trial then, and may not start at all.

use super::record;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::{fs, io};
use thermidor_host::durable_file::{make_dir, remove_if_there, sync_dir, write_atomic_with_mode};
use thermidor_host::paths::Paths;

/// Where a machine's own units are.
pub const UNIT_DIR: &str = "/etc/systemd/system";

const NAME: &str = "thermidor-installer.service";
const WANTS: &str = "multi-user.target.wants";

/// Has the next boot run the kept program's installer.
pub fn add(unit_dir: &Path, paths: &Paths, member: &str) -> io::Result<()> {
    let (unit, wants) = (unit_dir.join(NAME), unit_dir.join(WANTS));
    write_atomic_with_mode(&unit, text(paths, member).as_bytes(), 0o644)?;
    make_dir(&wants)?;
    remove_if_there(&wants.join(NAME))?;
    symlink(unit, wants.join(NAME))?;
    sync_dir(&wants)
}

/// Starts the unit now. Its installer waits for the lock of this one, and ends at once if it finds nothing left to do.
pub fn start() -> io::Result<()> {
    for arguments in [&["daemon-reload"][..], &["start", "--no-block", NAME][..]] {
        let status = Command::new("systemctl").args(arguments).status()?;
        if !status.success() {
            return Err(io::Error::other(format!("`systemctl {}` failed: {status}", arguments.join(" "))));
        }
    }
    Ok(())
}

/// Does not stop the unit, whose installer may be the caller.
pub fn remove(unit_dir: &Path) -> io::Result<()> {
    let present = [unit_dir.join(WANTS).join(NAME), unit_dir.join(NAME)];
    present.iter().filter(|path| path.symlink_metadata().is_ok()).try_for_each(fs::remove_file)
}

fn text(paths: &Paths, member: &str) -> String {
    let (program, log) = (record::previous_program(paths), record::log(paths));
    let run = format!("THERMIDOR_RUN={}", paths.run.display());
    let (program, data) = (program.to_string_lossy(), paths.data.to_string_lossy());
    let command = ["env", &run, &program, "install-package", member, "--data", &data];
    let command = command.map(|word| quoted(word).replace('$', "$$")).join(" ");
    format!(
        "# Written by `thermidor upgrade`, and removed when the installation is over.\n\
         [Unit]\n\
         Description=Thermidor, going on with an interrupted installation\n\
         StartLimitIntervalSec=0\n\
         RequiresMountsFor={}\n\n\
         [Service]\n\
         ExecStart={command}\n\
         Restart=on-failure\n\
         RestartSec=10s\n\
         # No restart helps if the folder is mounted with noexec, or the program was removed at the end.\n\
         SuccessExitStatus=126 127\n\
         StandardOutput=append:{}\n",
        quoted(&data),
        log.to_string_lossy().replace('%', "%%"),
    )
}

/// One word of a unit's line.
fn quoted(word: &str) -> String {
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_runs_the_kept_program_at_boot_until_it_is_removed() {
        let units = tempfile::tempdir().unwrap();
        let paths = Paths { data: "/srv/100% $aved".into(), run: "/run/thermidor".into() };
        // A second time after a power cut.
        (0..2).for_each(|_| add(units.path(), &paths, "salon").unwrap());
        let unit = fs::read_to_string(units.path().join(WANTS).join(NAME)).unwrap();
        let start = r#"ExecStart="env" "THERMIDOR_RUN=/run/thermidor" "/srv/100%% $$aved/upgrade/thermidor" "install-package" "salon" "--data" "/srv/100%% $$aved""#;
        assert!(unit.lines().any(|line| line == start), "{unit}");
        (0..2).for_each(|_| remove(units.path()).unwrap());
        assert!(!units.path().join(NAME).exists());
        assert_eq!(fs::read_dir(units.path().join(WANTS)).unwrap().count(), 0);
    }

    #[test]
    fn the_installer_is_restarted_unless_its_program_is_gone_or_can_not_be_executed() {
        let data = tempfile::tempdir().unwrap();
        let paths = Paths { data: data.path().into(), run: data.path().into() };
        let unit = text(&paths, "salon");
        let (general, service) = unit.split_once("[Service]").unwrap();
        assert!(general.contains("\nStartLimitIntervalSec=0\n"), "{unit}");
        assert!(service.contains("\nRestart=on-failure\nRestartSec="), "{unit}");

        let program = record::previous_program(&paths);
        let exit_code = || Command::new("env").arg(&program).output().unwrap().status.code().unwrap();
        let gone = exit_code();
        make_dir(&record::folder(&paths)).unwrap();
        fs::write(&program, "").unwrap();
        assert!(service.contains(&format!("\nSuccessExitStatus={} {gone}\n", exit_code())), "{unit}");
    }
}
