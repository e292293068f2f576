//! `thermidor system`: the program and its systemd units on a machine that has no package of them.

mod locations;
mod staging;
pub(crate) mod stop;

use self::locations::Locations;
use crate::apps::compose_project::engine_socket;
use crate::lab;
use clap::{Args, Subcommand};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use thermidor_api::CommandError;
use thermidor_host::durable_file;
use thermidor_host::paths::{DATA_DEFAULT, Paths, this_program};

/// The units, the daemon first: this is also the order of a restart. The package contains the same files.
const UNITS: [(&str, &str); 3] = [
    ("thermidor.service", include_str!("../../../../systemd/thermidor.service")),
    ("thermidor-ingress.service", include_str!("../../../../systemd/thermidor-ingress.service")),
    ("thermidor-guard.service", include_str!("../../../../systemd/thermidor-guard.service")),
];

/// Settings files, which the package has too. Without the first, Ubuntu's needrestart would restart all units at once
/// after each upgrade of a library.
const SETTINGS: [(&str, &str); 3] = [
    ("etc/needrestart/conf.d/thermidor-local.conf", include_str!("../../../../systemd/needrestart.conf")),
    ("etc/systemd/system/docker-.scope.d/thermidor.conf", include_str!("../../../../systemd/container.conf")),
    ("etc/systemd/system/libpod-.scope.d/thermidor.conf", include_str!("../../../../systemd/container.conf")),
];

/// Folders of a system, below its root.
const UNIT_DIR: &str = "etc/systemd/system";
const PACKAGED_UNIT_DIR: &str = "usr/lib/systemd/system";
const WANTS_DIR: &str = "etc/systemd/system/multi-user.target.wants";
const PROGRAM: &str = "usr/local/bin/thermidor";
const STAGED_PROGRAM: &str = "usr/local/lib/thermidor/thermidor";

/// Folders in which systemd looks for a unit's program.
const SEARCHED: [&str; 4] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"];

/// The first line of an installed unit, before the hash of the lines below it: a unit that was changed differs.
const MARK: &str =
    "# By `thermidor system install`. Put changes into a drop-in: `systemctl edit UNIT`. Hash: ";

#[derive(Debug, Subcommand)]
pub enum SystemCommand {
    /// Install this program and its systemd units, and start them.
    ///
    /// On a member of a home it only stages the program: the home switches when every member that is on has it.
    Install {
        /// Also replace units that were changed by hand; the changed ones are kept as NAME.old.
        #[arg(long)]
        replace: bool,
        /// Replace the running program at once. There is no way back from that, so make a backup first.
        #[arg(long)]
        no_way_back: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Stop and remove the program and its systemd units. This radiator's data stay.
    Remove(Target),
    /// End this radiator's containers and volumes after its daemon has stopped; the package does that when it is removed.
    #[command(hide = true)]
    StopServices,
    /// Stage the program of the package; the package does that when it is installed.
    #[command(hide = true)]
    Stage(staging::StageArgs),
    /// End the switcher; the package does that before its program is replaced or removed.
    #[command(hide = true)]
    Unstage,
}

#[derive(Debug, Args)]
pub struct Target {
    /// Change the system in this folder, such as a mounted image, instead of the running one.
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
}

impl Target {
    /// Returns the root folder, once it is sure that the system in it can be changed.
    fn checked(&self) -> Result<&Path, CommandError> {
        match &self.root {
            Some(root) if root.is_dir() => Ok(root),
            Some(root) => Err(CommandError::new(format!("{} is not a folder", root.display()))),
            None => {
                let is_root = rustix::process::geteuid().is_root();
                ensure_changeable(is_root, Path::new("/run/systemd/system").exists())?;
                Ok(Path::new("/"))
            }
        }
    }
}

/// Fails unless the running system can be changed.
fn ensure_changeable(is_root: bool, has_systemd: bool) -> Result<(), CommandError> {
    if !has_systemd {
        return Err(CommandError::new("this machine was not started by systemd; nothing was changed").with_hint(
            "let its own supervisor run `thermidor run`, `thermidor guard` and `thermidor ingress`, and restart them \
             whenever they end; `--root DIR` changes the system in another folder",
        ));
    }
    if !is_root {
        let program = this_program().map_or_else(|_| "thermidor".into(), |path| path.display().to_string());
        return Err(CommandError::new("this needs root; nothing was changed")
            .with_hint(format!("run it as root, or with `sudo {program} system ...`")));
    }
    Ok(())
}

fn failed(what: &str, path: &Path) -> impl FnOnce(std::io::Error) -> CommandError {
    let text = format!("can't {what} {}", path.display());
    move |e| CommandError::new(format!("{text}: {e}"))
}

pub fn main(paths: &Paths, verb: &SystemCommand, commit: &str) -> Result<(), CommandError> {
    match verb {
        SystemCommand::Install { replace, no_way_back, target } => {
            run_install(paths, target, *replace, *no_way_back, commit)
        }
        SystemCommand::StopServices => stop::services(&Locations::of_daemon(paths)),
        SystemCommand::Stage(args) => staging::stage_package(&Locations::of_daemon(paths), args, commit),
        SystemCommand::Unstage => staging::withdraw(&Locations::of_daemon(paths)),
        SystemCommand::Remove(target) => run_remove(paths, target),
    }
}

fn run_install(
    paths: &Paths,
    target: &Target,
    replace: bool,
    no_way_back: bool,
    commit: &str,
) -> Result<(), CommandError> {
    let root = target.checked()?;
    let program = this_program().map_err(|e| CommandError::new(format!("{e:#}")))?;

    // A member of a home only stages the new program.
    if target.root.is_none() && !no_way_back {
        let daemon = Locations::of_daemon(paths);
        if let Some(installed) = staging::program_to_switch_from(&daemon, &program)? {
            install_units(root, replace)?;
            systemctl(&["daemon-reload"])?;
            systemctl_all_units("start")?;
            return staging::stage_program(&daemon, &program, installed, commit);
        }
    }

    let changed = install(root, &program, replace)?;
    if target.root.is_some() {
        eprintln!("Installed in {}. The units start with that system.", root.display());
        return Ok(());
    }

    systemctl(&["daemon-reload"])?;
    // A restart gives running units the new program. Either verb starts the units that do not run.
    systemctl_all_units(if changed { "restart" } else { "start" })?;

    eprintln!("Installed and started {}.", UNITS.map(|(name, _)| name).join(", "));
    if paths.data != Path::new(DATA_DEFAULT) {
        let data = paths.data.display();
        eprintln!(
            "They use {DATA_DEFAULT}. For {data}, run `systemctl edit {}` and write to each file: [Service], \
             and below it Environment=THERMIDOR_DATA={data}",
            UNITS.map(|(name, _)| name).join(" ")
        );
    }
    eprintln!("{}", next_step_text(paths));
    Ok(())
}

fn run_remove(paths: &Paths, target: &Target) -> Result<(), CommandError> {
    let root = target.checked()?;
    let running = target.root.is_none();
    let packaged = is_packaged(root);
    let daemon = running.then(|| Locations::of_daemon(paths));

    if !packaged && let Some(daemon) = &daemon {
        staging::withdraw(daemon)?;
        // `systemctl stop` fails for units that aren't there.
        for (name, _) in UNITS.iter().filter(|(name, _)| root.join(UNIT_DIR).join(name).exists()) {
            systemctl(&["stop", name])?;
            // The services stop after the daemon, and while the guard still holds their leases.
            if *name == UNITS[0].0 {
                stop::services(daemon)?;
            }
        }
    }

    let removed = remove(root)?;
    if running {
        systemctl(&["daemon-reload"])?;
        if packaged {
            systemctl_all_units("restart")?;
        }
    }

    match (removed.is_empty(), packaged) {
        (true, true) => {
            eprintln!("Nothing to remove: only the package is installed (`apt remove thermidor`).");
        }
        (true, false) => eprintln!("Nothing to remove: the program is not installed here."),
        (false, _) => removed.iter().for_each(|path| eprintln!("Removed {}.", path.display())),
    }
    eprintln!("{}", remaining_data_text(root, daemon.as_ref().map_or(paths, |daemon| &daemon.paths)));
    Ok(())
}

/// Names the command that a user needs next.
fn next_step_text(paths: &Paths) -> String {
    if thermidor_raft::Identity::exists(&paths.data) {
        return "Next: see `thermidor status`.".into();
    }
    let engine = std::os::unix::net::UnixStream::connect(engine_socket(None)).is_ok();
    let doctor =
        if engine { "" } else { "No container engine answers: `thermidor doctor` shows what is missing.\n" };
    format!(
        "{doctor}Next: create a home with `thermidor init HOME`, or join one with \
         `thermidor join TOKEN`."
    )
}

/// Says where the radiator's data stay after a removal.
fn remaining_data_text(root: &Path, paths: &Paths) -> String {
    let data = root.join(paths.data.strip_prefix("/").unwrap_or(&paths.data));
    if thermidor_raft::Identity::exists(&data) {
        format!("This radiator's data are still in {}, and its home still lists it.", data.display())
    } else {
        format!("No home has data in {}.", data.display())
    }
}

fn systemctl_all_units(verb: &str) -> Result<(), CommandError> {
    systemctl(&[&[verb], &UNITS.map(|(name, _)| name)[..]].concat())
}

fn systemctl(arguments: &[&str]) -> Result<(), CommandError> {
    let line = format!("systemctl {}", arguments.join(" "));
    let status = Command::new("systemctl").args(arguments).status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(CommandError::new(format!("`{line}` failed: {status}"))
            .with_hint("`journalctl -u 'thermidor*'` shows why; then run this command again")),
        Err(e) => Err(CommandError::new(format!("can't run `{line}`: {e}"))),
    }
}

/// Whether the units of the package are there.
fn is_packaged(root: &Path) -> bool {
    root.join(PACKAGED_UNIT_DIR).join(UNITS[0].0).exists()
}

fn with_mark(text: &str) -> String {
    format!("{MARK}{}\n{text}", &blake3::hash(text.as_bytes()).to_hex()[..16])
}

/// Whether somebody wrote or changed this unit by hand.
fn is_changed(unit: &str, text: &str) -> bool {
    let below_mark = unit.split_once('\n').map_or("", |(_, below)| below);
    unit != text && unit != with_mark(below_mark)
}

/// Puts the program and the units in place and lets them start at boot. Returns whether anything was changed.
fn install(root: &Path, program: &Path, replace: bool) -> Result<bool, CommandError> {
    let has_new_units = install_units(root, replace)?;
    Ok(put_program(root, program)? || has_new_units)
}

/// An installed unit that is missing or differs from this program's.
struct StaleUnit {
    path: PathBuf,
    text: &'static str,
    is_changed_by_hand: bool,
}

/// Writes the units and settings, and enables the units. Returns whether a unit was changed.
fn install_units(root: &Path, replace: bool) -> Result<bool, CommandError> {
    if is_packaged(root) {
        return Err(CommandError::new(
            "the package thermidor has put its units in place; nothing was changed",
        )
        .with_hint("start them with `systemctl enable --now thermidor thermidor-guard thermidor-ingress`"));
    }

    let mut stale = Vec::new();
    for (name, text) in UNITS {
        let path = root.join(UNIT_DIR).join(name);
        let is_changed_by_hand = match read_if_there(&path)? {
            Some(unit) if unit == with_mark(text) => continue,
            Some(unit) => is_changed(&unit, text),
            None => false,
        };
        stale.push(StaleUnit { path, text, is_changed_by_hand });
    }

    let by_hand: Vec<_> = stale.iter().filter(|unit| unit.is_changed_by_hand).collect();
    if !replace && !by_hand.is_empty() {
        let names: Vec<_> = by_hand.iter().map(|unit| unit.path.display().to_string()).collect();
        return Err(CommandError::new(format!(
            "not written by `thermidor system install`, or changed since: {}; nothing was changed",
            names.join(", ")
        ))
        .with_hint(
            "add `--replace` to replace them and keep yours as NAME.old; `systemctl edit UNIT` then takes your changes \
             into a drop-in, which stays",
        ));
    }

    let changed = !stale.is_empty();
    for StaleUnit { path, text, is_changed_by_hand } in stale {
        if is_changed_by_hand {
            set_aside(&path)?;
        }
        put(&path, with_mark(text).as_bytes(), 0o644)?;
    }

    for (name, _) in UNITS {
        enable_unit(root, name, UNIT_DIR)?;
    }
    for (path, text) in SETTINGS {
        put(&root.join(path), text.as_bytes(), 0o644)?;
    }
    Ok(changed)
}

/// Removes what [`install`] put in place and returns the paths. Drop-ins stay.
fn remove(root: &Path) -> Result<Vec<PathBuf>, CommandError> {
    let mut removed = Vec::new();
    for (name, text) in UNITS {
        let path = root.join(UNIT_DIR).join(name);
        let Some(unit) = read_if_there(&path)? else { continue };
        if is_changed(&unit, text) {
            set_aside(&path)?;
        } else {
            fs::remove_file(&path).map_err(failed("remove", &path))?;
        }
        removed.push(path);

        if is_packaged(root) {
            enable_unit(root, name, PACKAGED_UNIT_DIR)?
        } else {
            remove_if_there(&root.join(WANTS_DIR).join(name)).map(drop)?
        }
    }

    for (path, _) in SETTINGS {
        remove_if_there(&root.join(path))?;
    }

    let program = root.join(PROGRAM);
    for program in [program.with_file_name(lab::PROGRAM), root.join(STAGED_PROGRAM), program] {
        if remove_if_there(&program)? {
            removed.push(program);
        }
    }
    let staging = root.join(STAGED_PROGRAM).with_file_name("");
    durable_file::remove_dir_if_there(&staging).map_err(failed("remove", &staging))?;
    Ok(removed)
}

fn is_searched(program: &Path) -> bool {
    SEARCHED.iter().any(|dir| program.parent() == Some(Path::new(dir)))
}

/// Copies the program to where systemd and shells find it, unless it is in such a place. Returns whether it changed.
fn put_program(root: &Path, program: &Path) -> Result<bool, CommandError> {
    if root == Path::new("/") && is_searched(program) {
        // The program may have been replaced by hand, so what runs may be older.
        return Ok(true);
    }

    let bytes = fs::read(program).map_err(failed("read", program))?;
    let path = root.join(PROGRAM);
    put_lab(program, &path)?;
    if fs::read(&path).is_ok_and(|present| present == bytes) {
        return Ok(false);
    }
    put(&path, &bytes, 0o755)?;
    Ok(true)
}

/// Copies the program of `thermidor demo` too, if it was built.
fn put_lab(program: &Path, installed: &Path) -> Result<(), CommandError> {
    let lab = program.with_file_name(lab::PROGRAM);
    let Some(bytes) = durable_file::read_if_there(&lab).map_err(failed("read", &lab))? else { return Ok(()) };
    put(&installed.with_file_name(lab::PROGRAM), &bytes, 0o755)
}

/// Starts a unit at boot, as `systemctl enable` does.
fn enable_unit(root: &Path, name: &str, dir: &str) -> Result<(), CommandError> {
    let path = root.join(WANTS_DIR).join(name);
    make_parent(&path)?;
    remove_if_there(&path)?;
    symlink(Path::new("/").join(dir).join(name), &path).map_err(failed("create", &path))
}

/// Renames a unit so that systemd ignores it.
fn set_aside(path: &Path) -> Result<(), CommandError> {
    let old = path.with_extension("service.old");
    fs::rename(path, &old).map_err(failed("rename", path))?;
    eprintln!("{} was changed by hand: kept as {}.", path.display(), old.display());
    Ok(())
}

/// Writes a file whole: a running program can't be overwritten, and a power cut must not leave half of it.
fn put(path: &Path, bytes: &[u8], mode: u32) -> Result<(), CommandError> {
    make_parent(path)?;
    durable_file::write_atomic_with_mode(path, bytes, mode).map_err(failed("write", path))
}

fn make_parent(path: &Path) -> Result<(), CommandError> {
    let Some(dir) = path.parent() else { return Ok(()) };
    fs::create_dir_all(dir).map_err(failed("create", dir))
}

fn read_if_there(path: &Path) -> Result<Option<String>, CommandError> {
    let bytes = durable_file::read_if_there(path).map_err(failed("read", path))?;
    Ok(bytes.map(String::from_utf8_lossy_owned))
}

/// Removes a file, and returns whether it was there.
fn remove_if_there(path: &Path) -> Result<bool, CommandError> {
    durable_file::remove_if_there(path).map_err(failed("remove", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::os::unix::fs::PermissionsExt;

    /// Every file and link below a folder, with its text or target.
    fn tree(dir: &Path) -> BTreeMap<PathBuf, String> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
            if let Ok(target) = fs::read_link(&entry) {
                found.insert(entry, target.display().to_string());
            } else if entry.is_dir() {
                found.extend(tree(&entry));
            } else {
                let text = fs::read_to_string(&entry).unwrap();
                found.insert(entry, text);
            }
        }
        found
    }

    /// A root folder, and a program elsewhere.
    fn system() -> (tempfile::TempDir, PathBuf, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        let program = dir.path().join("thermidor");
        fs::create_dir(&root).unwrap();
        fs::write(&program, "program").unwrap();
        (dir, root, program)
    }

    #[test]
    fn what_is_installed_starts_at_boot_and_goes_again() {
        let (_dir, root, program) = system();
        assert_eq!(install(&root, &program, false), Ok(true));
        let installed = tree(&root);
        assert_eq!(installed.len(), 1 + SETTINGS.len() + 2 * UNITS.len(), "{installed:?}");
        assert_eq!(installed[&root.join(PROGRAM)], "program");
        assert_eq!(fs::metadata(root.join(PROGRAM)).unwrap().permissions().mode() & 0o777, 0o755);
        for (name, text) in UNITS {
            assert!(installed[&root.join(UNIT_DIR).join(name)].ends_with(text), "{name}");
            assert_eq!(installed[&root.join(WANTS_DIR).join(name)], format!("/{UNIT_DIR}/{name}"));
        }
        assert_eq!(install(&root, &program, false), Ok(false), "a second time changes nothing");
        assert_eq!(tree(&root), installed);

        fs::write(&program, "newer").unwrap();
        fs::write(program.with_file_name("thermidor-lab"), "lab").unwrap();
        assert_eq!(install(&root, &program, false), Ok(true));
        assert_eq!(fs::read_to_string(root.join(PROGRAM)).unwrap(), "newer");
        assert_eq!(fs::read_to_string(root.join("usr/local/bin/thermidor-lab")).unwrap(), "lab");

        assert_eq!(remove(&root).unwrap().len(), 2 + UNITS.len());
        assert_eq!(tree(&root), BTreeMap::new());
        assert_eq!(remove(&root), Ok(Vec::new()));
    }

    #[test]
    fn a_unit_of_an_earlier_version_is_replaced_but_not_a_changed_one() {
        let (_dir, root, program) = system();
        install(&root, &program, false).unwrap();
        let unit = root.join(UNIT_DIR).join("thermidor.service");
        fs::write(&unit, with_mark("[Service]\nExecStart=thermidor old\n")).unwrap();
        assert_eq!(install(&root, &program, false), Ok(true));
        let present = fs::read_to_string(&unit).unwrap();
        assert_eq!(present, with_mark(UNITS[0].1));

        let changed = present.replace("Nice=-10", "Nice=0");
        assert_ne!(changed, present);
        fs::write(&unit, &changed).unwrap();
        fs::write(&program, "newer").unwrap();
        let before = tree(&root);
        let refused = install(&root, &program, false).unwrap_err();
        assert!(
            refused.to_string().contains("thermidor.service") && refused.hint.unwrap().contains("--replace")
        );
        assert_eq!(tree(&root), before, "nothing was changed");

        assert_eq!(install(&root, &program, true), Ok(true));
        assert_eq!(fs::read_to_string(&unit).unwrap(), present);
        assert_eq!(fs::read_to_string(unit.with_extension("service.old")).unwrap(), changed);
    }

    #[test]
    fn drop_ins_and_changed_units_are_kept_when_the_units_go() {
        let (_dir, root, program) = system();
        install(&root, &program, false).unwrap();

        let unit = root.join(UNIT_DIR).join("thermidor.service");
        let drop_in = root.join(UNIT_DIR).join("thermidor.service.d/override.conf");
        fs::create_dir(drop_in.parent().unwrap()).unwrap();
        fs::write(&drop_in, "[Service]\nNice=0\n").unwrap();
        fs::write(&unit, "[Service]\nExecStart=/opt/thermidor run\n").unwrap();

        remove(&root).unwrap();
        let left: Vec<PathBuf> = tree(&root).into_keys().collect();
        assert_eq!(left, [drop_in, unit.with_extension("service.old")]);
    }

    #[test]
    fn a_package_keeps_its_units_and_replaces_installed_ones() {
        let (_dir, root, program) = system();
        install(&root, &program, false).unwrap();
        let packaged = root.join(PACKAGED_UNIT_DIR);
        fs::create_dir_all(&packaged).unwrap();
        UNITS.iter().for_each(|(name, text)| fs::write(packaged.join(name), text).unwrap());
        assert!(install(&root, &program, false).unwrap_err().to_string().contains("package"));
        remove(&root).unwrap();
        for (name, _) in UNITS {
            let link = fs::read_link(root.join(WANTS_DIR).join(name)).unwrap();
            assert_eq!(link, Path::new("/").join(PACKAGED_UNIT_DIR).join(name));
        }
        assert!(!root.join(PROGRAM).exists());
    }

    #[test]
    fn without_systemd_or_root_the_refusal_names_a_way() {
        assert_eq!(ensure_changeable(true, true), Ok(()));
        let refused = ensure_changeable(true, false).unwrap_err();
        assert!(refused.to_string().contains("systemd") && refused.hint.unwrap().contains("thermidor guard"));
        let refused = ensure_changeable(false, true).unwrap_err();
        assert!(refused.to_string().contains("root") && refused.hint.unwrap().contains("sudo "));
    }
}
