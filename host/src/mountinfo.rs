//! Reads the kernel's table of mounts, and contains the few mount operations that volumes and folders need.

use procfs::process::{MountInfo, MountOptFields};
use rustix::fs::{IFlags, Mode, OFlags, ioctl_getflags, ioctl_setflags};
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The most mounts that are removed from one mountpoint.
const STACKED_MAX: usize = 32;

/// One line of `/proc/self/mountinfo`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountEntry {
    /// Minor number of its device; for FUSE this is the number of the connection.
    pub minor: u32,
    pub point: PathBuf,
    /// Whether mounts below it appear in other mount namespaces.
    pub shared: bool,
    /// Whether mounts from another mount namespace appear below it.
    pub slave: bool,
    /// Type of the file system.
    pub kind: String,
    pub source: String,
}

/// The kernel writes blanks and similar characters as three octal digits, and procfs leaves them so.
fn unescape(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        if *first == b'\\'
            && let Some(byte) = leading_octal(tail)
        {
            bytes.push(byte);
            rest = &tail[3..];
        } else {
            bytes.push(*first);
            rest = tail;
        }
    }
    String::from_utf8_lossy_owned(bytes)
}

/// Parses the three octal digits at the start of `bytes`.
fn leading_octal(bytes: &[u8]) -> Option<u8> {
    let digits = std::str::from_utf8(bytes.get(..3)?).ok()?;
    u8::from_str_radix(digits, 8).ok()
}

fn parse(line: &str) -> io::Result<MountEntry> {
    let mount = MountInfo::from_line(line).map_err(io::Error::other)?;
    let (_, minor) = mount.majmin.split_once(':').unwrap_or_default();
    Ok(MountEntry {
        minor: minor.parse().map_err(io::Error::other)?,
        point: unescape(&mount.mount_point.to_string_lossy()).into(),
        shared: mount.opt_fields.iter().any(|field| matches!(field, MountOptFields::Shared(_))),
        slave: mount.opt_fields.iter().any(|field| matches!(field, MountOptFields::Master(_))),
        kind: mount.fs_type,
        source: unescape(mount.mount_source.as_deref().unwrap_or("none")),
    })
}

/// All mounts of this namespace, in the order of mounting.
pub fn all() -> io::Result<Vec<MountEntry>> {
    of_process("self")
}

/// All mounts that a process sees.
pub fn of_process(pid: impl std::fmt::Display) -> io::Result<Vec<MountEntry>> {
    std::fs::read_to_string(format!("/proc/{pid}/mountinfo"))?.lines().map(parse).collect()
}

/// The topmost mount on exactly this mountpoint.
pub fn mount_at(point: &Path) -> io::Result<Option<MountEntry>> {
    Ok(all()?.into_iter().rfind(|m| m.point == point))
}

/// The mount that contains a path; of several on one mountpoint the last. Accesses no file system, so it cannot hang.
pub fn mount_containing(path: &Path) -> io::Result<Option<MountEntry>> {
    Ok(covering(all()?, path))
}

/// Like [`mount_containing`], but follows links, and returns `None` for a mount that a later one hides. It hangs if
/// the file system does.
pub fn visible_mount(path: &Path) -> io::Result<Option<MountEntry>> {
    let minor = rustix::fs::minor(path.metadata()?.dev());
    // A hidden mount shows in a device number that differs from the path's. On btrfs that proves nothing, because
    // each subvolume has a number of its own.
    Ok(mount_containing(&path.canonicalize()?)?.filter(|mount| mount.minor == minor || mount.kind == "btrfs"))
}

fn covering(mounts: Vec<MountEntry>, path: &Path) -> Option<MountEntry> {
    let above = mounts.into_iter().filter(|m| path.starts_with(&m.point));
    above.max_by_key(|m| m.point.components().count())
}

/// Whether later mounts below this path can also appear in a container that has a bind mount of it. Then the bind
/// mount can be `rslave`, and mounts made in the container never appear on the host.
pub fn reaches_containers(path: &Path) -> io::Result<bool> {
    Ok(mount_containing(path)?.is_some_and(|m| m.shared || m.slave))
}

/// Removes every mount from a mountpoint; with `lazy` also those in use.
pub fn unmount_all(point: &Path, lazy: bool) -> io::Result<()> {
    let flags = if lazy { UnmountFlags::DETACH } else { UnmountFlags::empty() } | UnmountFlags::NOFOLLOW;
    for _ in 0..STACKED_MAX {
        if mount_at(point)?.is_none() {
            return Ok(());
        }
        unmount(point, flags)?;
    }
    Err(io::Error::other(format!("more than {STACKED_MAX} mounts are on {}", point.display())))
}

/// Makes mounts below a folder appear, and disappear, in other mount namespaces. If its file system is not shared,
/// the folder is bound onto itself. Returns whether that was necessary.
pub fn make_shared(dir: &Path) -> io::Result<bool> {
    if mount_containing(dir)?.is_some_and(|m| m.shared) {
        return Ok(false);
    }
    mount_bind(dir, dir)?;
    mount_change(dir, MountPropagationFlags::SHARED)?;
    Ok(true)
}

/// Prevents writes into a mountpoint while nothing is mounted on it, or allows them again. Returns false if the file
/// system does not support that.
pub fn set_immutable(dir: &Path, on: bool) -> io::Result<bool> {
    let handle = rustix::fs::open(dir, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let is_unsupported = |e: rustix::io::Errno| {
        matches!(e, rustix::io::Errno::NOTTY | rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::PERM)
    };

    let flags = match ioctl_getflags(&handle) {
        Err(e) if is_unsupported(e) => return Ok(false),
        other => other?,
    };

    let wanted = if on { flags | IFlags::IMMUTABLE } else { flags - IFlags::IMMUTABLE };
    if wanted != flags {
        match ioctl_setflags(&handle, wanted) {
            Err(e) if is_unsupported(e) => return Ok(false),
            other => other?,
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_mountinfo_is_parsed() {
        let line = r"36 35 0:47 / /mnt/a\040b rw,noatime shared:1 master:2 - fuse thermidor\040mail rw";
        assert_eq!(
            parse(line).unwrap(),
            MountEntry {
                minor: 47,
                point: "/mnt/a b".into(),
                shared: true,
                slave: true,
                kind: "fuse".into(),
                source: "thermidor mail".into()
            }
        );

        let private = parse("22 27 0:21 / /proc rw,relatime - proc proc rw").unwrap();
        assert!(!private.shared && !private.slave);
        assert_eq!(parse("23 27 0:22 / /mnt/-é rw - tmpfs  rw").unwrap().point, Path::new("/mnt/-é"));
        assert!(parse("nonsense").is_err());
        assert_eq!(unescape(r"a\134b\"), r"a\b\");
    }

    #[test]
    fn the_deepest_and_latest_mount_above_a_path_is_found() {
        let text = r"21 1 8:1 / / rw,relatime shared:1 - ext4 /dev/vda rw
30 21 7:0 / /srv/my\040mail rw,noatime - ext4 /dev/loop0 rw
31 21 7:1 / /srv/slave rw - ext4 /dev/loop1 rw
32 31 7:2 / /srv/slave rw master:4 - ext4 /dev/loop2 rw";
        let mounts: Vec<_> = text.lines().map(|line| parse(line).unwrap()).collect();
        let over = |path: &str| covering(mounts.clone(), Path::new(path)).unwrap();
        assert_eq!(over("/srv/other").source, "/dev/vda");
        assert_eq!(over("/srv/my mail/box").source, "/dev/loop0");
        assert_eq!(over("/srv/slave").source, "/dev/loop2");
        assert_eq!(covering(vec![], Path::new("/")), None);
    }

    #[test]
    fn the_root_is_mounted_and_a_fresh_directory_is_not() {
        let dir = tempfile::tempdir().unwrap();
        assert!(mount_at(Path::new("/")).unwrap().is_some());
        assert_eq!(mount_at(dir.path()).unwrap(), None);
        assert_eq!(visible_mount(Path::new("/proc/self")).unwrap().unwrap().kind, "proc");
        unmount_all(dir.path(), true).unwrap();
    }
}
