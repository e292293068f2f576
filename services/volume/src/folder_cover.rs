//! Hides a folder at a volume's root from a container by mounting an empty file system on it. Below a mount the folder
//! can't be read, written or renamed, and no container has the right to unmount.

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::MountFlags;
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use thermidor_host::mountinfo;

/// The name of a cover in the table of mounts.
const SOURCE: &str = "thermidor-cover";

/// Covers a folder on this machine, and so in containers that start meanwhile. Returns whether there is such a folder.
pub fn cover(folder: &Path) -> io::Result<bool> {
    let Some(held) = open_folder(folder)? else { return Ok(false) };
    mount_on(&format!("/proc/self/fd/{}", held.as_raw_fd()))?;
    Ok(true)
}

/// Whether a folder is covered on this machine. Accesses no file system.
pub fn is_covered(folder: &Path) -> io::Result<bool> {
    Ok(mountinfo::mount_at(folder)?.is_some_and(|mount| mount.source == SOURCE))
}

/// Removes this machine's cover, if there is one. The covers that [`cover_in`] has made stay.
pub fn uncover(folder: &Path) -> io::Result<()> {
    if is_covered(folder)? { mountinfo::unmount_all(folder, true) } else { Ok(()) }
}

/// Whether the container of a process sees in a folder what this machine sees.
pub fn is_visible_in(pid: u32, folder: &Path) -> io::Result<bool> {
    Ok(views(pid, folder)?.is_some_and(|(_, views)| !views.is_empty()))
}

/// Covers a folder in the container of a process only, until the container ends or the folder is deleted. What the
/// container has opened there before stays open.
pub fn cover_in(pid: u32, folder: &Path) -> io::Result<()> {
    let Some((namespace, views)) = views(pid, folder)? else { return Ok(()) };

    let mount_in_namespace = move || -> io::Result<()> {
        // The function is deprecated because of another flag, which separates the tables of open files.
        #[allow(deprecated)]
        rustix::thread::unshare(UnshareFlags::FS)?;
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Mount))?;
        for view in views {
            rustix::process::fchdir(view)?;
            mount_on(".")?;
        }
        Ok(())
    };

    // The thread can't leave the namespace again.
    let thread = std::thread::Builder::new().name("cover".into()).spawn(mount_in_namespace)?;
    thread.join().map_err(|_| io::Error::other("the thread that covers a folder has panicked"))?
}

/// A cover has no inode for any file. It is not read-only, because many images run `chown -R` on their volume.
fn mount_on(point: &str) -> io::Result<()> {
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    Ok(rustix::mount::mount(SOURCE, point, "tmpfs", flags, c"size=4k,nr_inodes=1,mode=755")?)
}

/// Returns the mount namespace of a process, and the folder as it appears wherever the process has mounted the
/// folder's parent. Returns `None` if the folder or the process is gone, or if the process is in no container.
fn views(pid: u32, folder: &Path) -> io::Result<Option<(File, Vec<File>)>> {
    let Some((held, name)) = open_folder(folder)?.zip(folder.file_name()) else { return Ok(None) };

    let opened = File::open(format!("/proc/{pid}/ns/mnt"));
    let (namespace, mounts) = match opened.and_then(|opened| Ok((opened, mountinfo::of_process(pid)?))) {
        Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::NOENT | Errno::SRCH | Errno::INVAL)) => {
            return Ok(None);
        }
        other => other?,
    };
    if is_same(&namespace.metadata()?, &std::fs::metadata("/proc/self/ns/mnt")?) {
        return Ok(None);
    }

    let wanted = held.metadata()?;
    let mut views = Vec::new();
    // No other file system is touched: it may hang.
    let minor = mountinfo::mount_containing(folder.parent().unwrap_or(folder))?.map(|mount| mount.minor);
    for mount in mounts.iter().filter(|mount| minor.is_none_or(|minor| minor == mount.minor)) {
        let below = mount.point.strip_prefix("/").unwrap_or(&mount.point);
        if let Some(view) = open_folder(&Path::new(&format!("/proc/{pid}/root")).join(below).join(name))?
            && is_same(&view.metadata()?, &wanted)
        {
            views.push(view);
        }
    }
    Ok(Some((namespace, views)))
}

/// Opens a folder without following a link. Returns `None` if the path is missing, is no folder, or is a link.
fn open_folder(folder: &Path) -> io::Result<Option<File>> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::open(folder, flags, Mode::empty()) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        opened => Ok(Some(opened?.into())),
    }
}

fn is_same(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::io::Read;
    use std::process::{Command, Stdio};

    #[test]
    fn a_folder_is_hidden_from_a_container_from_its_start_or_later_and_not_from_the_machine() {
        assert!(rustix::process::geteuid().is_root(), "mounting takes root");
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        let inside = dir.path().join("inside");
        let early = volume.join("early");
        let late = volume.join("late");
        for folder in [&inside, &early, &late] {
            fs::create_dir_all(folder).unwrap();
            fs::write(folder.join("letter"), "").unwrap();
        }

        mountinfo::make_shared(&volume).unwrap();
        assert!(cover(&early).unwrap() && !cover(&volume.join("missing")).unwrap());

        let mut container = Command::new("unshare")
            .args(["-m", "--propagation", "slave", "sh", "-ec", r#"mount --rbind "$0" "$1"; echo; exec cat"#])
            .args([&volume, &inside])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        container.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

        let pid = container.id();
        let seen = |path: &str| format!("/proc/{pid}/root{}/{path}", inside.display());
        let sees = || ["early/letter", "late/letter"].map(|path| fs::exists(seen(path)).unwrap());
        assert_eq!(sees(), [false, true]);
        assert!(is_visible_in(pid, &late).unwrap());

        for folder in [&early, &late] {
            cover_in(pid, folder).unwrap();
            uncover(folder).unwrap();
            assert!(folder.join("letter").exists() && !is_visible_in(pid, folder).unwrap());
        }
        assert_eq!(sees(), [false, false]);
        assert!(fs::write(seen("late/own"), "").is_err());
        std::os::unix::fs::chown(seen("late"), Some(7), None).unwrap();
        fs::remove_dir_all(&late).unwrap();
        assert!(!fs::exists(seen("late")).unwrap());

        drop(container.stdin.take());
        container.wait().unwrap();
        cover_in(pid, &early).expect("a container that has ended is no failure");
        mountinfo::unmount_all(&volume, true).unwrap();
    }
}
