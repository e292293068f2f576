//! The systemd unit of the switcher, the process that switches this machine to a staged program. The unit restarts the
//! switcher, also after a power cut. The daemon can't be relied on for that: it may be the version on trial, and not
//! start at all.

use super::record;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::{fs, io};
use thermidor_host::durable_file::{make_dir, remove_if_there, sync_dir, write_atomic_with_mode};
use thermidor_host::paths::Paths;

/// Where a machine's own units are.
pub const UNIT_DIR: &str = "/etc/systemd/system";

const NAME: &str = "thermidor-switcher.service";
const WANTS: &str = "multi-user.target.wants";

/// Has the next boot run the switcher of a staged program.
pub fn add(unit_dir: &Path, paths: &Paths, program: &Path) -> io::Result<()> {
    let unit = unit_dir.join(NAME);
    let wants = unit_dir.join(WANTS);
    write_atomic_with_mode(&unit, unit_text(paths, program).as_bytes(), 0o644)?;
    make_dir(&wants)?;
    remove_if_there(&wants.join(NAME))?;
    symlink(unit, wants.join(NAME))?;
    sync_dir(&wants)
}

/// Starts the unit now, in place of an earlier switcher.
pub fn start() -> io::Result<()> {
    for arguments in [&["daemon-reload"][..], &["restart", "--no-block", NAME][..]] {
        let status = Command::new("systemctl").args(arguments).status()?;
        if !status.success() {
            return Err(io::Error::other(format!("`systemctl {}` failed: {status}", arguments.join(" "))));
        }
    }
    Ok(())
}

/// Removes the unit's files. The unit is not stopped, because its switcher may be the caller.
pub fn remove(unit_dir: &Path) -> io::Result<()> {
    let present = [unit_dir.join(WANTS).join(NAME), unit_dir.join(NAME)];
    present.iter().filter(|path| path.symlink_metadata().is_ok()).try_for_each(fs::remove_file)
}

fn unit_text(paths: &Paths, program: &Path) -> String {
    let log = record::log(paths);
    let run = format!("THERMIDOR_RUN={}", paths.run.display());
    let program = program.to_string_lossy();
    let data = paths.data.to_string_lossy();
    let command = ["env", &run, &program, "switch", "--data", &data];
    let command = command.map(|word| quoted(word).replace('$', "$$")).join(" ");

    format!(
        "# Written when a program is staged, and removed when the switch is over.\n\
         [Unit]\n\
         Description=Thermidor, switching to a new version\n\
         StartLimitIntervalSec=0\n\
         RequiresMountsFor={}\n\n\
         [Service]\n\
         ExecStart={command}\n\
         Restart=on-failure\n\
         RestartSec=2s\n\
         # No restart helps if the program was removed.\n\
         SuccessExitStatus=126 127\n\
         StandardOutput=append:{}\n",
        quoted(&data),
        log.to_string_lossy().replace('%', "%%"),
    )
}

/// Quotes one word of a line in a unit file.
fn quoted(word: &str) -> String {
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_runs_the_staged_program_at_boot_until_it_is_removed() {
        let units = tempfile::tempdir().unwrap();
        let paths = Paths { data: "/srv/100% $aved".into(), run: "/run/thermidor".into() };

        // The unit is added a second time after a power cut.
        (0..2).for_each(|_| add(units.path(), &paths, Path::new("/usr/lib/thermidor/thermidor")).unwrap());
        let unit = fs::read_to_string(units.path().join(WANTS).join(NAME)).unwrap();
        let start = r#"ExecStart="env" "THERMIDOR_RUN=/run/thermidor" "/usr/lib/thermidor/thermidor" "switch" "--data" "/srv/100%% $$aved""#;
        assert!(unit.lines().any(|line| line == start), "{unit}");

        (0..2).for_each(|_| remove(units.path()).unwrap());
        assert!(!units.path().join(NAME).exists());
        assert_eq!(fs::read_dir(units.path().join(WANTS)).unwrap().count(), 0);
    }

    #[test]
    fn the_switcher_is_restarted_unless_its_program_is_gone_or_can_not_be_executed() {
        let data = tempfile::tempdir().unwrap();
        let paths = Paths { data: data.path().into(), run: data.path().into() };
        let program = data.path().join("thermidor");
        let unit = unit_text(&paths, &program);
        let (general, service) = unit.split_once("[Service]").unwrap();
        assert!(general.contains("\nStartLimitIntervalSec=0\n"), "{unit}");
        assert!(service.contains("\nRestart=on-failure\nRestartSec="), "{unit}");

        let exit_code = || Command::new("env").arg(&program).output().unwrap().status.code().unwrap();
        let gone = exit_code();
        fs::write(&program, "").unwrap();
        assert!(service.contains(&format!("\nSuccessExitStatus={} {gone}\n", exit_code())), "{unit}");
    }
}
