//! The folder of an export. Until the export is complete it has nothing but `unfinished-export`:
//!
//! | in it | content |
//! |---|---|
//! | `owner.json` | which service of which home is exported; no other export touches the folder |
//! | `journal` | the files that need no comparison |
//! | `partial/` | the export so far |
//! | `complete/` | the same once it is whole and on the disk, while its entries move to the top |

use super::DATA;
use anyhow::{bail, ensure};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use thermidor_host::durable_file;
use thermidor_model::ServiceName;
use thermidor_model::name::HomeName;

const UNFINISHED: &str = "unfinished-export";
const OWNER: &str = "owner.json";
const JOURNAL: &str = "journal";
const PARTIAL: &str = "partial";
const COMPLETE: &str = "complete";

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct ExportOwner {
    pub home: HomeName,
    /// A home that was founded anew has the same name, but another authority.
    pub authority_pem: String,
    /// A home that was recovered has the same authority, but perhaps older data.
    pub generation: u64,
    pub service: ServiceName,
}

/// A folder that is locked for one export.
pub(super) struct ExportFolder {
    path: PathBuf,
    unfinished: PathBuf,
    handle: File,
}

impl ExportFolder {
    /// Accepts a new or empty folder, or one with nothing but an unfinished export of this owner.
    pub fn open(path: &Path, owner: &ExportOwner) -> anyhow::Result<Self> {
        fs::create_dir_all(path)?;
        let handle = File::open(path)?;
        match handle.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => bail!("another export is writing into it"),
            Err(TryLockError::Error(e)) => return Err(e.into()),
        }
        let folder = Self { path: path.into(), unfinished: path.join(UNFINISHED), handle };

        let names = durable_file::names_in(path)?;
        if names.is_empty() {
            make_private(path)?;
            durable_file::make_dir(&folder.unfinished)?;
        } else {
            folder.ensure_resumable(&names, owner)?;
        }

        durable_file::write_if_changed(&folder.unfinished.join(OWNER), &serde_json::to_vec(owner)?)?;
        durable_file::make_dir(&folder.partial())?;
        Ok(folder)
    }

    fn ensure_resumable(&self, names: &[String], owner: &ExportOwner) -> anyhow::Result<()> {
        ensure!(names.iter().any(|name| name == UNFINISHED), "it is not empty");
        // Whoever else can write here could have planted the files, or a link that leads elsewhere.
        ensure!(
            self.is_private()?,
            "its unfinished export can't be resumed, because other users have access to it"
        );

        if let Some(record) = durable_file::read_if_there(&self.unfinished.join(OWNER))? {
            let earlier: ExportOwner = serde_json::from_slice(&record)?;
            let ExportOwner { home, service, .. } = &earlier;
            ensure!(
                *home == owner.home && *service == owner.service,
                "it has an unfinished export of {service} from the home {home}"
            );
            ensure!(
                earlier == *owner,
                "it has an unfinished export from before {home} was founded anew, rescued, recovered or given a new \
                 authority. That may be the only copy of its files, so use another folder"
            );
        } else {
            // A crash may have come while the record was written.
            let inside = durable_file::names_in(&self.unfinished)?;
            ensure!(inside.iter().all(|name| *name == format!("{OWNER}.new")), "it is not empty");
        }

        // What has reached the top may be in use by now, so it is never brought up to date.
        if self.unfinished.join(COMPLETE).try_exists()? {
            self.move_to_top()?;
            bail!("it has the complete export that an earlier run has written");
        }
        ensure!(names.len() == 1, "it has other files besides {UNFINISHED}");
        Ok(())
    }

    /// Some file systems, such as NTFS and CIFS, accept an owner and a mode without keeping them.
    pub fn is_private(&self) -> io::Result<bool> {
        Ok(is_private_folder(&self.handle.metadata()?)
            && is_private_folder(&self.unfinished.symlink_metadata()?))
    }

    /// Returns the folder into which the export is written until it is complete.
    pub fn partial(&self) -> PathBuf {
        self.unfinished.join(PARTIAL)
    }

    pub fn journal(&self) -> PathBuf {
        self.unfinished.join(JOURNAL)
    }

    /// Makes the export durable, because the next command may delete the original, and only then shows it.
    pub fn finish(&self) -> anyhow::Result<()> {
        rustix::fs::syncfs(&self.handle)?;
        fs::rename(self.partial(), self.unfinished.join(COMPLETE))?;
        durable_file::sync_dir(&self.unfinished)?;
        self.move_to_top()
    }

    /// Leaves the folder empty if a failed export has copied nothing. Returns whether there is something to resume.
    pub fn keep_if_begun(&self) -> io::Result<bool> {
        if !durable_file::entries_in(&self.partial())?.is_empty() {
            return Ok(true);
        }
        self.remove_unfinished(PARTIAL)?;
        Ok(false)
    }

    fn move_to_top(&self) -> anyhow::Result<()> {
        let mut entries = durable_file::entries_in(&self.unfinished.join(COMPLETE))?;
        // People take the Compose file and the data for the sign of a finished export, so these come last.
        entries.sort_by_key(|entry| (entry.file_name() == super::COMPOSE, entry.file_name() == DATA));
        for entry in entries {
            let target = self.path.join(entry.file_name());
            let is_free = target.symlink_metadata().is_err_and(|e| e.kind() == io::ErrorKind::NotFound);
            ensure!(is_free, "{} is in the way", target.display());
            fs::rename(entry.path(), target)?;
            self.handle.sync_all()?;
        }
        Ok(self.remove_unfinished(COMPLETE)?)
    }

    fn remove_unfinished(&self, emptied: &str) -> io::Result<()> {
        durable_file::remove_if_there(&self.journal())?;
        fs::remove_dir(self.unfinished.join(emptied))?;
        fs::remove_file(self.unfinished.join(OWNER))?;
        fs::remove_dir(&self.unfinished)?;
        self.handle.sync_all()
    }
}

/// Closes the folder to other users, because it gets passwords, and an app's files with their set-ID bits.
fn make_private(folder: &Path) -> io::Result<()> {
    chown(folder, Some(rustix::process::geteuid().as_raw()), None)?;
    fs::set_permissions(folder, Permissions::from_mode(0o700))
}

fn is_private_folder(metadata: &fs::Metadata) -> bool {
    metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw() && metadata.mode() & 0o077 == 0
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use durable_file::names_in;

    pub(in super::super) fn owner_of(home: &str, service: &str) -> ExportOwner {
        let home = home.parse().unwrap();
        let service = service.parse().unwrap();
        ExportOwner { home, authority_pem: "first".into(), generation: 1, service }
    }

    fn open(path: &Path, home: &str, service: &str) -> anyhow::Result<ExportFolder> {
        ExportFolder::open(path, &owner_of(home, service))
    }

    fn refusal(path: &Path, home: &str, service: &str) -> String {
        open(path, home, service).err().expect("the folder was accepted").to_string()
    }

    /// Returns an export of wiki that has written everything, and has not finished.
    fn written(path: &Path) -> ExportFolder {
        let folder = open(path, "maison", "wiki").unwrap();
        fs::create_dir(folder.partial().join(DATA)).unwrap();
        fs::write(folder.partial().join("compose.yaml"), "exported").unwrap();
        folder
    }

    #[test]
    fn only_the_same_export_resumes_and_only_until_it_is_finished() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let first = written(path);
        assert_eq!(refusal(path, "maison", "wiki"), "another export is writing into it");
        assert!(first.keep_if_begun().unwrap());
        first.handle.unlock().unwrap();
        assert_eq!(names_in(path).unwrap(), [UNFINISHED]);

        let owner = owner_of("maison", "wiki");
        let check = |owner: &ExportOwner| {
            first.ensure_resumable(&names_in(path).unwrap(), owner).map_err(|e| e.to_string())
        };
        let founded_anew = ExportOwner { authority_pem: "second".into(), ..owner_of("maison", "wiki") };
        let recovered = ExportOwner { generation: 2, ..owner_of("maison", "wiki") };
        for namesake in [founded_anew, recovered] {
            assert!(check(&namesake).unwrap_err().contains("from before maison was founded anew"));
        }
        for other in [owner_of("chalet", "wiki"), owner_of("maison", "blog")] {
            assert_eq!(
                check(&other).unwrap_err(),
                "it has an unfinished export of wiki from the home maison"
            );
        }
        fs::write(path.join("notes"), "mine").unwrap();
        assert_eq!(check(&owner).unwrap_err(), "it has other files besides unfinished-export");
        fs::remove_file(path.join("notes")).unwrap();

        let second = open(path, "maison", "wiki").unwrap();
        second.finish().unwrap();
        second.handle.unlock().unwrap();
        assert_eq!(names_in(path).unwrap().len(), 2);
        assert_eq!(refusal(path, "maison", "wiki"), "it is not empty");
        assert_eq!(fs::read(path.join("compose.yaml")).unwrap(), b"exported");
    }

    #[test]
    fn a_folder_that_only_looks_like_an_unfinished_export_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let unmarked = dir.path().join("unmarked");
        let linked = dir.path().join("linked");
        let shared = dir.path().join("shared");
        durable_file::make_dir(&unmarked.join(UNFINISHED).join(PARTIAL)).unwrap();
        let folder = written(&shared);
        folder.handle.unlock().unwrap();
        assert!(folder.is_private().unwrap());
        fs::set_permissions(&shared, Permissions::from_mode(0o777)).unwrap();
        assert!(!folder.is_private().unwrap());
        durable_file::make_dir(&linked).unwrap();
        std::os::unix::fs::symlink(shared.join(UNFINISHED), linked.join(UNFINISHED)).unwrap();

        assert_eq!(refusal(&unmarked, "maison", "wiki"), "it is not empty");
        for path in [linked, shared] {
            assert!(refusal(&path, "maison", "wiki").ends_with("other users have access to it"), "{path:?}");
        }
    }

    #[test]
    fn a_crash_at_the_start_or_a_failure_before_the_first_file_blocks_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("export");
        durable_file::make_dir(&path.join(UNFINISHED)).unwrap();
        fs::write(path.join(UNFINISHED).join("owner.json.new"), "{").unwrap();
        assert!(!open(&path, "maison", "wiki").unwrap().keep_if_begun().unwrap());
        assert!(names_in(&path).unwrap().is_empty());
    }

    #[test]
    fn the_compose_file_appears_last_and_an_interrupted_end_is_completed_without_a_new_copy() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let folder = written(path);
        fs::write(path.join(DATA), "mine").unwrap();
        assert!(folder.finish().unwrap_err().to_string().ends_with("data is in the way"));
        folder.handle.unlock().unwrap();
        assert_eq!(fs::read(path.join(DATA)).unwrap(), b"mine");
        assert!(!path.join("compose.yaml").exists());

        fs::remove_file(path.join(DATA)).unwrap();
        assert_eq!(
            refusal(path, "maison", "wiki"),
            "it has the complete export that an earlier run has written"
        );
        assert!(path.join("compose.yaml").exists() && path.join(DATA).is_dir());
        assert!(!path.join(UNFINISHED).exists());
    }
}
