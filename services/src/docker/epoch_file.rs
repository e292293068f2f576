//! Stores the epoch in which each container was started. A label can't hold it, because containers are created before
//! their epoch is known. So a small file per service is made durable *before* the first start in an epoch. It names that
//! epoch, and when each container was last started: one that has been started since is of that epoch.

use super::{ContainerStatus, EngineError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file::{remove_if_there, write_atomic};
use thermidor_model::ServiceName;

/// The contents of an epoch file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct EpochRecord {
    epoch: u64,
    /// The time and the epoch of each container's last start before this epoch began, by the container's id.
    before: BTreeMap<String, (Option<String>, u64)>,
}

impl EpochRecord {
    /// Parses the line `1 EPOCH CONTAINER`, which version 0.2.0 stored for a service.
    fn from_line(line: &str) -> Option<Self> {
        let (epoch, container) = line.strip_prefix("1 ")?.trim_end().split_once(' ')?;
        Some(Self { epoch: epoch.parse().ok()?, before: BTreeMap::from([(container.to_owned(), (None, 0))]) })
    }

    /// The epoch in which a container was last started. 0 means never or unknown, which counts as older than any.
    pub(super) fn of(&self, container: &ContainerStatus) -> u64 {
        match self.before.get(&container.id) {
            Some((started_at, epoch)) if *started_at == container.started_at => *epoch,
            Some(_) if container.started_at.is_some() => self.epoch,
            _ => 0,
        }
    }
}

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

    /// Records that the parts of an app start in this epoch from now on, unless that is recorded. Blocks.
    pub(super) fn begin(&self, app: &ContainerStatus, epoch: u64) -> Result<(), EngineError> {
        let recorded = self.read(&app.service);
        if recorded.epoch == epoch && app.parts.values().all(|part| recorded.before.contains_key(&part.id)) {
            return Ok(());
        }

        let before = app.parts.values().map(|part| (part.id.clone(), (part.started_at.clone(), part.epoch)));
        let path = self.path(app.service.as_str());
        let record = EpochRecord { epoch, before: before.collect() };
        let bytes = serde_json::to_vec(&record).map_err(|e| file_error("write", &path, e.into()))?;
        write_atomic(&path, &bytes).map_err(|e| file_error("write", &path, e))
    }

    /// Reads a service's record. A missing or damaged file counts as one that names no container.
    pub(super) fn read(&self, service: &ServiceName) -> EpochRecord {
        let text = fs::read_to_string(self.path(service.as_str())).unwrap_or_default();
        serde_json::from_str(&text).ok().or_else(|| EpochRecord::from_line(&text)).unwrap_or_default()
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

    fn mail() -> ServiceName {
        ServiceName::new("mail").unwrap()
    }

    fn container(id: &str, started_at: Option<&str>) -> ContainerStatus {
        ContainerStatus {
            started_at: started_at.map(String::from),
            ..ContainerStatus::new(mail(), id.into())
        }
    }

    fn prepared() -> ContainerStatus {
        ContainerStatus { parts: [(String::new(), container("c1", None))].into(), ..container("group", None) }
    }

    #[test]
    fn a_containers_epoch_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let started = container("c1", Some("08:00"));
        let epochs = Epochs::open(&dir.path().join("epochs")).unwrap();
        assert_eq!(epochs.read(&mail()).of(&started), 0);
        epochs.begin(&prepared(), 7).unwrap();

        let again = Epochs::open(&dir.path().join("epochs")).unwrap();
        assert_eq!(again.read(&mail()).of(&started), 7);
        let other = container("c2", Some("08:00"));
        assert_eq!(again.read(&mail()).of(&other), 0, "another container: its epoch is unknown");

        again.forget(&mail()).unwrap();
        again.forget(&mail()).unwrap();
        assert_eq!(again.read(&mail()).of(&started), 0);
    }

    #[test]
    fn the_line_of_an_earlier_version_is_read_and_an_incomplete_file_means_an_unknown_epoch() {
        let dir = tempfile::tempdir().unwrap();
        let epochs = Epochs::open(dir.path()).unwrap();
        let torn = ["", "1", "1 7", "2 7 c1", "1 x c1", "{\"epoch\":7"].map(|text| (text, 0));
        for (text, epoch) in torn.into_iter().chain([("1 7 c1\n", 7)]) {
            fs::write(dir.path().join("mail"), text).unwrap();
            assert_eq!(epochs.read(&mail()).of(&container("c1", Some("08:00"))), epoch, "{text:?}");
        }

        fs::remove_file(dir.path().join("mail")).unwrap();
        fs::create_dir(dir.path().join("mail")).unwrap();
        let error = epochs.begin(&prepared(), 1).unwrap_err();
        assert!(error.to_string().contains("can't write"), "{error}");
    }
}
