//! Keeps mount namespaces open while their processes are killed. Otherwise the last process of a namespace unmounts
//! its file systems before it closes its files. If that process serves the device of such a file system (a volume), it
//! would wait for itself for ever. On a real machine the mounts outlive the process.

use super::command::{LabError, at, output};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use thermidor_host::mountinfo;

/// Open mount namespaces, and the FUSE file systems that were mounted in them.
#[derive(Debug, Default)]
pub struct HeldMounts {
    namespaces: Vec<File>,
    fuse: BTreeSet<String>,
}

impl HeldMounts {
    /// Opens the mount namespaces of these processes, except our own. Processes that end meanwhile are skipped.
    pub fn of(pids: &[u32]) -> Self {
        let mut held = Self::default();
        let mut seen: BTreeSet<_> = fs::read_link("/proc/self/ns/mnt").into_iter().collect();

        for pid in pids {
            let path = format!("/proc/{pid}/ns/mnt");
            let Ok(namespace) = fs::read_link(&path) else { continue };
            if !seen.insert(namespace) {
                continue;
            }
            if let Ok(open) = File::open(&path) {
                held.namespaces.push(open);
                held.fuse.extend(fuse_devices(*pid));
            }
        }
        held
    }

    /// Frees a volume process that was killed while it mounted its device, and so waits for itself. On a real machine
    /// its successor does that.
    pub fn abort_connections(&self) -> Result<(), LabError> {
        // Without systemd, nothing may have mounted the folder of the connections.
        let connections = Path::new("/sys/fs/fuse/connections");
        if mountinfo::mount_at(connections).map_err(at("find the mount of", connections))?.is_none() {
            output(Command::new("mount").args(["-t", "fusectl", "fusectl"]).arg(connections))?;
        }

        let of_machine: BTreeSet<String> = fuse_devices(std::process::id()).collect();
        for minor in self.fuse.difference(&of_machine).filter_map(|device| device.strip_prefix("0:")) {
            let abort = connections.join(minor).join("abort");
            if abort.exists() {
                fs::write(&abort, "1").map_err(at("write", &abort))?;
            }
        }
        Ok(())
    }

    /// Detaches the loop devices on the FUSE file systems, then closes the namespaces.
    pub fn release(self) -> Result<(), LabError> {
        if !self.fuse.is_empty() {
            for device in backed_by(&loop_devices()?, &self.fuse) {
                // The device is still mounted, so the kernel detaches it after the last unmount.
                output(Command::new("losetup").args(["--detach", &device]))?;
            }
        }
        drop(self.namespaces);
        Ok(())
    }
}

/// All loop devices, one per line: name, and device number of the file system that contains its file.
fn loop_devices() -> Result<String, LabError> {
    // `--raw` is no alternative: it prints spaces in a column as \x20.
    output(Command::new("losetup").args(["--list", "--noheadings", "--output", "NAME,BACK-MAJ:MIN"]))
}

/// The loop devices whose files are on one of these file systems.
fn backed_by(list: &str, fuse: &BTreeSet<String>) -> Vec<String> {
    let device = |line: &str| {
        let (name, backing) = line.split_once(char::is_whitespace)?;
        fuse.contains(backing.trim()).then(|| name.to_owned())
    };
    list.lines().filter_map(device).collect()
}

/// One attachment of a loop device to a file. The device may be attached to another file later.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loop {
    /// The device's path, such as `/dev/loop3`.
    pub device: String,
    /// The kernel's number of this attachment.
    sequence: String,
}

impl Loop {
    /// The loop devices whose files are on FUSE file systems in these processes' mount namespaces.
    pub fn of(pids: &[u32]) -> Result<Vec<Self>, LabError> {
        let devices = backed_by(&loop_devices()?, &HeldMounts::of(pids).fuse);
        let to_attachment = |device: String| {
            let path = sysfs_dir(&device).join("diskseq");
            let sequence = fs::read_to_string(&path).map_err(at("read", &path))?;
            Ok(Self { device, sequence })
        };
        devices.into_iter().map(to_attachment).collect()
    }

    /// Whether the device is still attached to the same file.
    pub fn is_attached(&self) -> bool {
        let sysfs_dir = sysfs_dir(&self.device);
        sysfs_dir.join("loop/backing_file").exists()
            && fs::read_to_string(sysfs_dir.join("diskseq")).is_ok_and(|now| now == self.sequence)
    }
}

fn sysfs_dir(device: &str) -> PathBuf {
    Path::new("/sys/block").join(device.trim_start_matches("/dev/"))
}

/// Device numbers of the FUSE file systems that a process sees; none if it has ended.
fn fuse_devices(pid: u32) -> impl Iterator<Item = String> {
    let mounts = mountinfo::of_process(pid).unwrap_or_default().into_iter();
    mounts
        .filter(|mount| mount.kind == "fuse" || mount.kind.starts_with("fuse."))
        .map(|mount| format!("0:{}", mount.minor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loop_devices_are_told_by_what_they_are_over() {
        let list = "/dev/loop1         0:40\n/dev/loop19       0:56 \n/dev/loop2        254:0\n";
        assert_eq!(backed_by(list, &["0:56".to_owned()].into()), ["/dev/loop19"]);
    }

    #[test]
    fn our_own_namespace_is_not_held() {
        let held = HeldMounts::of(&[std::process::id(), u32::MAX]);
        assert!(held.namespaces.is_empty() && held.fuse.is_empty());
        assert!(held.release().is_ok());
    }
}
