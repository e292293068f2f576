//! Creates the folders of volumes that are mounted instead of the volume's root. Docker expects such a folder when it
//! creates a container, and again at the start, when the volume is mounted.

use rustix::fs::{
    AtFlags, Dir, IFlags, Mode, OFlags, ioctl_getflags, ioctl_setflags, mkdirat, open, openat, unlinkat,
};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Component, Path};
use thermidor_host::mountinfo;

/// Creates the folder `below` in `root` if it is missing, and opens it. Follows no links, because the service may have
/// put one there that leads out of its volume.
pub(super) fn create_below(root: &Path, below: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mut dir = open(root, flags, Mode::empty())?;
    for part in below.components() {
        let Component::Normal(name) = part else {
            return Err(io::Error::other("its path leads out of the volume"));
        };
        let opened = match openat(&dir, name, flags | OFlags::NOFOLLOW, Mode::empty()) {
            Err(Errno::NOENT) => {
                create_in(&dir, name)?;
                openat(&dir, name, flags | OFlags::NOFOLLOW, Mode::empty())
            }
            opened => opened,
        };
        dir = opened?;
    }
    Ok(dir)
}

fn create_in(dir: &OwnedFd, name: &OsStr) -> io::Result<()> {
    let mode = Mode::from_raw_mode(0o755);
    match (mkdirat(dir, name, mode), ioctl_getflags(dir)) {
        // The mountpoint of a volume that is not mounted is immutable.
        (Err(Errno::PERM), Ok(flags)) if flags.contains(IFlags::IMMUTABLE) => {
            ioctl_setflags(dir, flags - IFlags::IMMUTABLE)?;
            let made = mkdirat(dir, name, mode);
            ioctl_setflags(dir, flags)?;
            Ok(made?)
        }
        (made, _) => Ok(made?),
    }
}

/// Removes the empty folders that were created for the engine in the mountpoint of a volume that is not mounted. Unlike
/// the mountpoint they would take writes, which never reach the volume. A failure must not keep a service from
/// starting, so it is only logged.
pub(super) fn clear_unmounted(mountpoint: &Path) {
    if let Err(e) = try_clear_unmounted(mountpoint) {
        tracing::warn!(path = %mountpoint.display(), "can't remove the folders in this mountpoint: {e}");
    }
}

fn try_clear_unmounted(mountpoint: &Path) -> io::Result<()> {
    // A mounted volume is not touched: it may be frozen.
    if mountinfo::mount_at(mountpoint)?.is_some() {
        return Ok(());
    }

    let dir = open(mountpoint, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let Some(flags) = ioctl_getflags(&dir).ok().filter(|flags| flags.contains(IFlags::IMMUTABLE)) else {
        return Ok(());
    };

    // The flag is restored even if the removal fails.
    ioctl_setflags(&dir, flags - IFlags::IMMUTABLE)?;
    let removed = remove_empty_folders(&dir);
    let restored = ioctl_setflags(&dir, flags);
    removed?;
    Ok(restored?)
}

fn remove_empty_folders(dir: &OwnedFd) -> rustix::io::Result<()> {
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }

        let below = openat(dir, name, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty());
        let emptied = below.and_then(|below| remove_empty_folders(&below));
        match emptied.and_then(|()| unlinkat(dir, name, AtFlags::REMOVEDIR)) {
            Err(Errno::NOTDIR | Errno::LOOP | Errno::NOTEMPTY) => {}
            removed => removed?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use thermidor_host::mountinfo::set_immutable;

    #[test]
    fn a_missing_folder_is_created_and_one_that_is_there_stays() {
        let dir = tempfile::tempdir().unwrap();
        create_below(dir.path(), Path::new("")).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);

        create_below(dir.path(), Path::new("a/b")).unwrap();
        fs::write(dir.path().join("a/b/letter"), "").unwrap();
        create_below(dir.path(), Path::new("a/b")).unwrap();
        assert!(dir.path().join("a/b/letter").exists());
    }

    #[test]
    fn no_folder_is_created_outside_of_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        let outside = dir.path().join("outside");
        fs::create_dir(&volume).unwrap();
        fs::create_dir(&outside).unwrap();
        std::os::unix::fs::symlink(&outside, volume.join("link")).unwrap();

        for below in ["link", "link/new", "../outside/new", "/outside"] {
            assert!(create_below(&volume, Path::new(below)).is_err(), "{below}");
        }
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    }

    #[test]
    fn the_mountpoint_of_a_volume_stays_immutable() {
        let dir = tempfile::tempdir().unwrap();
        // Some file systems, and everybody but root, can't do that.
        let is_immutable = set_immutable(dir.path(), true).unwrap();

        let created = create_below(dir.path(), Path::new("one"));
        clear_unmounted(dir.path());
        let written =
            fs::write(dir.path().join("letter"), "").or(fs::write(dir.path().join("one/letter"), ""));
        set_immutable(dir.path(), false).unwrap();

        created.unwrap();
        assert_eq!(written.is_err(), is_immutable);
    }
}
