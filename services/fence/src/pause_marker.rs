//! Tells the next daemon of a pause, in case both this one and the pause's shell are killed.

use crate::pause::{is_paused, resume};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};
use thermidor_host::durable_file::{make_dir, write_volatile};

/// A file with the path of a cgroup. Dropping this removes the file, unless the cgroup is still paused.
pub struct PauseMarker {
    file: PathBuf,
    cgroup: PathBuf,
}

impl PauseMarker {
    pub fn write(folder: &Path, cgroup: &Path) -> io::Result<Self> {
        let file = folder.join(thermidor_host::clock::boottime_ns().to_string());
        make_dir(folder)?;
        write_volatile(&file, cgroup.as_os_str().as_bytes())?;
        Ok(Self { file, cgroup: cgroup.to_owned() })
    }

    /// Resumes the cgroup of each marker in this folder, and removes the marker.
    pub fn resume_all(folder: &Path) {
        let Ok(markers) = fs::read_dir(folder) else { return };
        for marker in markers {
            let resumed = marker.and_then(|marker| {
                resume(Path::new(OsStr::from_bytes(&fs::read(marker.path())?)))?;
                fs::remove_file(marker.path())
            });
            if let Err(e) = resumed {
                tracing::error!("can't resume a service that was left paused: {e}");
            }
        }
    }
}

impl Drop for PauseMarker {
    fn drop(&mut self) {
        if !is_paused(&self.cgroup)
            && let Err(e) = fs::remove_file(&self.file)
        {
            tracing::debug!("can't remove {}: {e}", self.file.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_stays_until_its_cgroup_is_resumed() {
        let (markers, cgroup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let state = cgroup.path().join("freezer.state");
        for (written, left) in [("THAWED", 0), ("FROZEN", 1)] {
            fs::write(&state, written).unwrap();
            drop(PauseMarker::write(markers.path(), cgroup.path()).unwrap());
            assert_eq!(markers.path().read_dir().unwrap().count(), left);
        }
        PauseMarker::resume_all(markers.path());
        assert_eq!(fs::read_to_string(state).unwrap(), "THAWED");
        assert_eq!(markers.path().read_dir().unwrap().count(), 0);
    }
}
