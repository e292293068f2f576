//! The lines of a plan about data that is backed up for the first time, each with its size.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use thermidor_api::format::{bytes, listed};
use thermidor_api::status::HomeStatus;
use thermidor_model::backup_sources::NewSource;
use thermidor_model::spec::HomeSpec;
use thermidor_model::{ServiceName, State, VolumeName};
use thermidor_yaml::{Change, Kind};

/// A larger source needs consent: it takes hours on a home's uplink, and may fill a place.
const LARGE_BYTES: u64 = 5 << 30;

const LINE_PREFIX: &str = "backup of ";

/// How long the files of a folder are counted. A file server may not answer at all.
const COUNTING_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SourceSize {
    Known(u64),
    /// The count did not end in time, or met a folder that it could not read.
    AtLeast(u64),
    /// The files are on another radiator.
    Unknown,
}

/// Returns a line of the plan for each new source. `arriving` has the bytes that are about to be copied into the
/// volumes of apps.
pub(super) fn changes(
    spec: &HomeSpec,
    state: &State,
    home: &HomeStatus,
    arriving: &BTreeMap<ServiceName, u64>,
) -> Vec<Change> {
    let mut changes = Vec::new();
    for (service, source) in spec.new_backup_sources(state) {
        let (name, size) = match source {
            NewSource::Volume(volume) => {
                let coming = arriving.get(service).copied().unwrap_or_default();
                (format!("volume {volume}"), volume_size(&volume, coming, state, home))
            }
            NewSource::HostFolder(path) => {
                let size = folder_size(path.as_ref(), spec.radiators.len() > 1);
                (path, size)
            }
        };

        let places: Vec<_> =
            spec.services[service].backup.iter().flat_map(|backup| backup.places()).collect();
        let place_names: Vec<_> = places.iter().map(|place| place.as_str()).collect();
        let places = listed(&place_names);
        changes.push(change(service, &name, size, &places));
    }
    changes
}

pub(super) fn is_new_source(change: &Change) -> bool {
    change.what.starts_with(LINE_PREFIX)
}

fn change(service: &ServiceName, source: &str, size: SourceSize, places: &str) -> Change {
    let (amount, may_be_large) = match size {
        SourceSize::Known(0) => ("empty".to_owned(), false),
        SourceSize::Known(size) => (bytes(size), size > LARGE_BYTES),
        SourceSize::AtLeast(size) => (format!("at least {}", bytes(size)), true),
        SourceSize::Unknown => ("of a size that is not known here".to_owned(), true),
    };
    let consequence = if may_be_large {
        format!("a large upload to {places} may begin; `backup: none` or `exclude:` leaves it out")
    } else {
        format!("to {places}")
    };

    Change {
        kind: Kind::Added,
        what: format!("{LINE_PREFIX}{service}"),
        from: String::new(),
        to: format!("{source}, {amount}"),
        consequence,
        loses: may_be_large,
    }
}

fn volume_size(name: &VolumeName, coming_bytes: u64, state: &State, home: &HomeStatus) -> SourceSize {
    if state.volumes.get(name).is_none_or(|volume| volume.epoch == 0) {
        return SourceSize::Known(coming_bytes);
    }

    let replicas =
        home.volumes.iter().filter(|line| line.name == name.as_str()).flat_map(|line| &line.replicas);
    match replicas.map(|replica| replica.used_bytes).max() {
        Some(used @ 1..) => SourceSize::Known(used + coming_bytes),
        _ => SourceSize::Unknown,
    }
}

/// In a home with several radiators, an empty folder may be the mount point of a disk that another radiator has.
fn folder_size(path: &Path, has_other_radiators: bool) -> SourceSize {
    let counted = Arc::new(AtomicU64::new(0));
    let (sender, receiver) = mpsc::channel();
    let root = path.to_owned();
    let total = counted.clone();
    std::thread::spawn(move || sender.send(add_up_file_sizes(root, &total)).is_ok());

    let result = receiver.recv_timeout(COUNTING_TIMEOUT);
    match (result, counted.load(Ordering::Relaxed)) {
        (Ok(Ok(())), 0) if has_other_radiators => SourceSize::Unknown,
        (Ok(Ok(())), size) => SourceSize::Known(size),
        (_, 0) => SourceSize::Unknown,
        (_, size) => SourceSize::AtLeast(size),
    }
}

fn add_up_file_sizes(root: PathBuf, total: &AtomicU64) -> io::Result<()> {
    let mut pending = vec![(root.metadata()?, root)];
    while let Some((metadata, path)) = pending.pop() {
        if metadata.is_file() {
            total.fetch_add(metadata.len(), Ordering::Relaxed);
        } else if metadata.is_dir() {
            for entry in path.read_dir()? {
                let entry = entry?;
                pending.push((entry.metadata()?, entry.path()));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::mail;

    #[test]
    fn a_source_that_is_large_or_of_unknown_size_needs_consent() {
        let dir = tempfile::tempdir().unwrap();
        let line = |has_others| change(&mail(), "/mnt/photos", folder_size(dir.path(), has_others), "disk");
        assert_eq!(line(false).to_string(), "+ backup of mail: /mnt/photos, empty  (to disk)");
        assert!(line(true).loses, "it may be a mount point");
        assert_eq!(folder_size(&dir.path().join("missing"), false), SourceSize::Unknown);

        std::fs::create_dir(dir.path().join("2026")).unwrap();
        let film = std::fs::File::create(dir.path().join("2026/film")).unwrap();
        film.set_len(LARGE_BYTES).unwrap();
        assert!(!line(true).loses && line(true).to.ends_with(&bytes(LARGE_BYTES)));
        film.set_len(LARGE_BYTES + 1).unwrap();
        assert!(line(true).loses);
    }
}
