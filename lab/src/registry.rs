//! A list of the labs on this computer, so that everything that a lab created is removed: by the lab itself at its
//! end, by its reaper process if the lab is killed, or by a later lab.

use super::cgroup::Cgroup;
use super::command::{LabError, at, line, output, until};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use thermidor_host::{memory_cgroup, mountinfo};
use thermidor_volume::loop_device::loops_of;
use thermidor_volume::{fuse_export, loop_device};

/// The folder with one file for each lab. On a lab's machines it contains their own folders.
pub const REGISTRY: &str = "/run/thermidor-lab";
/// A file that marks folders which may be removed.
const MARKER_FILE: &str = ".thermidor-lab";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    /// The process that owns the lab.
    pid: u32,
    /// When that process started, in clock ticks since boot. Process ids alone are reused.
    started: u64,
    dir: PathBuf,
}

/// A lab's entry in the list; everything that belongs to the lab is removed when this is dropped.
#[derive(Debug)]
pub struct Registration {
    name: String,
    reaper: Option<Child>,
}

/// Returns when a process started, in clock ticks since boot.
fn started(pid: u32) -> Option<u64> {
    Some(procfs::process::Process::new(pid.try_into().ok()?).ok()?.stat().ok()?.starttime)
}

fn path_of(name: &str) -> PathBuf {
    Path::new(REGISTRY).join(format!("{name}.json"))
}

fn read_entry(name: &str) -> Option<Entry> {
    serde_json::from_slice(&fs::read(path_of(name)).ok()?).ok()
}

/// Allows one removal or registration at a time.
pub(crate) fn lock() -> Result<File, LabError> {
    let dir = Path::new(REGISTRY);
    fs::create_dir_all(dir).map_err(at("make", dir))?;
    let path = dir.join("lock");
    let file = File::create(&path).map_err(at("open", &path))?;
    rustix::fs::flock(&file, rustix::fs::FlockOperation::LockExclusive)
        .map_err(|e| at("lock", &path)(e.into()))?;
    Ok(file)
}

fn is_valid_name(name: &str) -> bool {
    thermidor_model::RadiatorName::new(name).is_ok()
}

impl Registration {
    /// Registers a lab, creates its folder `dir` and starts its reaper. `reaper` is a command that calls [`reap`] with
    /// the lab's name, which is added as the last argument.
    pub fn new(name: &str, dir: &Path, reaper: &[String]) -> Result<Self, LabError> {
        let refused = |reason: &str| LabError::Refused { name: name.to_owned(), reason: reason.to_owned() };
        if !is_valid_name(name) {
            return Err(refused("its name may contain only a-z, 0-9 and `-`"));
        }

        sweep()?;
        let guard = lock()?;
        if read_entry(name).is_some() {
            return Err(refused("a lab of that name is running"));
        }
        if dir.exists() && fs::read_dir(dir).is_ok_and(|mut d| d.next().is_some()) {
            return Err(refused(&format!("{} exists already and does not belong to a lab", dir.display())));
        }

        fs::create_dir_all(dir).map_err(at("make", dir))?;
        let dir = fs::canonicalize(dir).map_err(at("find", dir))?;
        let mark = dir.join(MARKER_FILE);
        fs::write(&mark, name).map_err(at("write", &mark))?;

        let pid = std::process::id();
        let entry = Entry { pid, started: started(pid).unwrap_or_default(), dir };
        let path = path_of(name);
        let text = serde_json::to_vec(&entry).map_err(|e| at("write", &path)(e.into()))?;
        fs::write(&path, text).map_err(at("write", &path))?;
        drop(guard);

        let mut registration = Self { name: name.to_owned(), reaper: None };
        registration.reaper = Some(start_reaper(name, reaper)?);
        Ok(registration)
    }

    /// Removes everything that belongs to the lab.
    pub fn end(&mut self) -> Result<(), LabError> {
        let ended = sweep_one(&self.name);
        if let Some(mut reaper) = self.reaper.take() {
            drop(reaper.stdin.take());
            // The reaper ends when its standard input is closed.
            reaper.wait().ok();
        }
        ended
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            tracing::error!(lab = self.name, "can't remove everything of the lab: {error}");
        }
    }
}

fn start_reaper(name: &str, argv: &[String]) -> Result<Child, LabError> {
    let mut command = Command::new("setsid");
    command.args(argv).arg(name).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    // `setsid` would say only on its standard error that the program is not there.
    if let Some(program) = argv.first() {
        fs::metadata(program).map_err(|source| LabError::Start { command: line(&command), source })?;
    }

    let mut child = command.spawn().map_err(|source| LabError::Start { command: line(&command), source })?;
    let mut ready = String::new();
    if let Some(stdout) = child.stdout.take() {
        BufReader::new(stdout).read_line(&mut ready).ok();
    }
    if ready.trim() == "ready" {
        return Ok(child);
    }

    let status = child.wait().map_err(|source| LabError::Start { command: line(&command), source })?;
    Err(LabError::Failed {
        command: line(&command),
        status,
        stderr: "the reaper did not print `ready`".into(),
    })
}

/// The reaper: waits until its standard input closes, which happens when the process that owns the lab ends for any
/// reason. Then removes everything that is left of the lab.
pub fn reap(name: &str) -> Result<(), LabError> {
    println!("ready");
    // Nothing is ever written, so this returns when the input closes.
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink()).ok();

    // The pipe closes shortly before the process ends. If the process does not end, the lab stays.
    for _ in 0..200 {
        // Once the lab is gone, its name may be that of a new one.
        let Some(entry) = read_entry(name) else { break };
        if started(entry.pid) != Some(entry.started) {
            return sweep_one(name);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Removes everything that labs of dead processes left; returns the labs' names.
pub fn sweep() -> Result<Vec<String>, LabError> {
    let mut swept = Vec::new();
    for entry in fs::read_dir(REGISTRY).into_iter().flatten().flatten() {
        let path = entry.path();
        let Some(name) = path.file_name().and_then(|n| n.to_str()).and_then(|n| n.strip_suffix(".json"))
        else {
            continue;
        };
        if read_entry(name).is_some_and(|e| started(e.pid) != Some(e.started)) {
            sweep_one(name)?;
            swept.push(name.to_owned());
        }
    }
    Ok(swept)
}

/// Removes everything that belongs to one lab, even if it is running. Not an error if the lab does not exist.
pub fn sweep_one(name: &str) -> Result<(), LabError> {
    let _guard = lock()?;
    let Some(entry) = read_entry(name) else { return Ok(()) };

    let own = Cgroup::of_lab(name)?;
    own.kill()?;
    let inside = Path::new(REGISTRY).join(name);
    detach_loops(&[&entry.dir, &inside])?;
    // A process that was just being started may have joined the group after the kill.
    own.remove().or_else(|_| own.kill().and_then(|()| own.remove()))?;
    detach_orphans()?;
    // In a version 1 hierarchy, the groups of the radiators' processes are where this process was started.
    memory_cgroup::remove_empty_groups().map_err(at("sweep", Path::new("/sys/fs/cgroup")))?;

    unmount_below(&entry.dir)?;
    if entry.dir.join(MARKER_FILE).exists() {
        unprotect_mountpoints(&entry.dir)?;
        remove_folder(&entry.dir)?;
    }
    if inside.exists() {
        remove_folder(&inside)?;
    }

    let path = path_of(name);
    fs::remove_file(&path).map_err(at("remove", &path))
}

/// Removes a folder, with retries: a running lab opens the logs of its units again while their folder exists.
fn remove_folder(dir: &Path) -> Result<(), LabError> {
    let what = format!("{} to stay empty", dir.display());
    until(Duration::from_secs(60), &what, || match fs::remove_dir_all(dir) {
        Err(e) if e.kind() == std::io::ErrorKind::DirectoryNotEmpty => Ok(None),
        removed => removed.map(Some).map_err(at("remove", dir)),
    })
}

/// Makes the mount points of volumes mutable, so that they can be deleted. Volumes make unmounted ones immutable.
fn unprotect_mountpoints(lab: &Path) -> Result<(), LabError> {
    let inside = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    // A data folder may have been renamed, e.g. to `data.away`.
    for data in inside(lab).flat_map(|radiator| inside(&radiator)) {
        for dir in inside(&data.join("volumes")) {
            let paths = loop_device::VolumePaths { dir };
            paths.unprotect().map_err(|e| at("free", &paths.dir)(std::io::Error::other(e)))?;
        }
    }
    Ok(())
}

/// Detaches loop devices whose files are in these folders, given as paths on the machines or on this computer.
fn detach_loops(dirs: &[&Path]) -> Result<(), LabError> {
    until(Duration::from_secs(10), "loop devices to detach", || {
        let mut any_attached = false;
        for block in fs::read_dir("/sys/block").into_iter().flatten().flatten() {
            let Ok(backing) = fs::read_to_string(block.path().join("loop/backing_file")) else { continue };
            if dirs.iter().any(|dir| Path::new(backing.trim()).starts_with(dir)) {
                any_attached = true;
                let device = Path::new("/dev").join(block.file_name());
                // An error may mean that the device is gone already. If it is not, the next round tries again.
                output(Command::new("losetup").arg("-d").arg(device)).ok();
            }
        }
        Ok((!any_attached).then_some(()))
    })
}

/// Loop devices of volumes that are no longer mounted anywhere. A machine's mounts end with its last process, and the
/// kernel then shows the device's file relative to the root of its own file system. This computer has no such file.
pub fn orphaned_loops() -> Result<Vec<PathBuf>, LabError> {
    let export = Path::new("/").join(fuse_export::FILE);
    if export.exists() {
        return Ok(Vec::new());
    }
    loops_of(&export).map_err(at("list", Path::new("/sys/block")))
}

/// Detaches the orphaned loop devices. If a process still uses one, the kernel detaches it when that process ends.
fn detach_orphans() -> Result<(), LabError> {
    for device in orphaned_loops()? {
        // An error means that it is gone already.
        output(Command::new("losetup").arg("-d").arg(device)).ok();
    }
    Ok(())
}

/// Unmounts this computer's own mounts in a folder. Machines mount in their own namespaces, so there are none unless a
/// person made one.
fn unmount_below(dir: &Path) -> Result<(), LabError> {
    let mounts = mountinfo::all().map_err(at("list the mounts below", dir))?;
    for mount in mounts.iter().filter(|mount| mount.point.starts_with(dir)) {
        output(Command::new("umount").arg("-l").arg(&mount.point))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_told_from_a_later_one_of_the_same_number() {
        assert!(started(std::process::id()).unwrap() > started(1).unwrap());
        assert_eq!(started(u32::MAX), None);
    }

    #[test]
    fn sweeping_a_lab_that_never_was_changes_nothing() {
        assert!(read_entry("never-was").is_none());
        sweep_one("never-was").unwrap();
        assert!(!path_of("never-was").exists());
    }

    #[test]
    fn a_folder_is_removed_although_logs_are_opened_again_meanwhile() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("logs");
        fs::create_dir(&dir).unwrap();
        for number in 0..500 {
            fs::create_dir(dir.join(number.to_string())).unwrap();
        }

        let logs = dir.clone();
        let unit = std::thread::spawn(move || {
            for number in 0..200 {
                if File::create(logs.join(format!("{number}.log"))).is_err() {
                    break;
                }
                std::thread::sleep(Duration::from_millis(1));
            }
        });

        remove_folder(&dir).unwrap();
        unit.join().unwrap();
        assert!(!dir.exists());
    }

    #[test]
    fn a_name_that_is_no_name_is_refused_before_anything_is_made() {
        let dir = tempfile::tempdir().unwrap();
        let lab = dir.path().join("lab");
        let error = Registration::new("../x", &lab, &[]).unwrap_err();
        assert!(matches!(error, LabError::Refused { .. }));
        assert!(!lab.exists());
    }
}
