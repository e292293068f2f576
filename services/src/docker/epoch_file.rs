//! Stores the epoch in which each container was started. A label can't hold it, because containers are created before
//! their epoch is known. So a small file per service, made durable *before* the start, names the container and its
//! epoch. A restarted daemon reads it.

use super::EngineError;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file::{remove_if_there, write_atomic};
use thermidor_model::ServiceName;

/// The folder with the epoch files.
#[derive(Debug, Clone)]
pub(super) struct Epochs {
    folder: Arc<PathBuf>,
    /// What precedes the name of the service.
    prefix: &'static str,
}

impl Epochs {
    pub(super) fn open(folder: &Path) -> Result<Self, EngineError> {
        fs::create_dir_all(folder).map_err(|e| file_error("create", folder, e))?;
        Ok(Self { folder: Arc::new(folder.to_owned()), prefix: "" })
    }

    /// The epoch files of apps in restore tests. Their names can't clash with others, as no service's name has a dot.
    pub(super) fn of_test_restores(&self) -> Self {
        Self { folder: self.folder.clone(), prefix: "trial." }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{}{name}", self.prefix))
    }

    /// Records that a container is about to be started in an epoch.
    pub(super) fn write(
        &self,
        service: &ServiceName,
        container: &str,
        epoch: u64,
    ) -> Result<(), EngineError> {
        let path = self.path(service.as_str());
        let text = format!("1 {epoch} {container}\n");
        write_atomic(&path, text.as_bytes()).map_err(|e| file_error("write", &path, e))
    }

    /// The epoch in which a container was last started. 0 means unknown, which counts as older than any.
    pub(super) fn read(&self, service: &ServiceName, container: &str) -> u64 {
        let text = fs::read_to_string(self.path(service.as_str())).unwrap_or_default();
        let mut fields = text.split_whitespace();
        match (fields.next(), fields.next(), fields.next()) {
            (Some("1"), Some(epoch), Some(known)) if known == container => epoch.parse().unwrap_or(0),
            _ => 0,
        }
    }

    /// Deletes the record of a removed container.
    pub(super) fn forget(&self, service: &ServiceName) -> Result<(), EngineError> {
        let path = self.path(service.as_str());
        remove_if_there(&path).map(drop).map_err(|e| file_error("remove", &path, e))
    }
}

/// The error of an operation on one of the radiator's own files.
pub(super) fn file_error(verb: &str, path: &Path, source: io::Error) -> EngineError {
    EngineError::Files { what: format!("can't {verb} {}", path.display()), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_containers_epoch_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let mail = ServiceName::new("mail").unwrap();
        let epochs = Epochs::open(&dir.path().join("epochs")).unwrap();
        assert_eq!(epochs.read(&mail, "c1"), 0);
        epochs.write(&mail, "c1", 7).unwrap();

        let again = Epochs::open(&dir.path().join("epochs")).unwrap();
        assert_eq!(again.read(&mail, "c1"), 7);
        assert_eq!(again.read(&mail, "c2"), 0, "another container: its epoch is unknown");

        again.forget(&mail).unwrap();
        again.forget(&mail).unwrap();
        assert_eq!(again.read(&mail, "c1"), 0);
    }

    #[test]
    fn an_incomplete_epoch_file_means_an_unknown_epoch() {
        let dir = tempfile::tempdir().unwrap();
        let mail = ServiceName::new("mail").unwrap();
        let epochs = Epochs::open(dir.path()).unwrap();
        for torn in ["", "1", "1 7", "2 7 c1", "1 x c1"] {
            fs::write(dir.path().join("mail"), torn).unwrap();
            assert_eq!(epochs.read(&mail, "c1"), 0, "{torn:?}");
        }

        fs::remove_file(dir.path().join("mail")).unwrap();
        fs::create_dir(dir.path().join("mail")).unwrap();
        let error = epochs.write(&mail, "c1", 1).unwrap_err();
        assert!(error.to_string().contains("can't write"), "{error}");
    }
}
