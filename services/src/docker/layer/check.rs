//! Finds the data in the layers of a service's containers.

use super::record::LayerRecord;
use super::tree::{LayerEntry, children, entries_below};
use crate::docker::epoch_file::file_error;
use crate::docker::inspect::Inspected;
use crate::docker::{ContainerStatus, Engine, EngineError};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::clock::unix_ms;
use thermidor_host::mountinfo;
use thermidor_host::threads::blocking;
use thermidor_model::layer::{LayerRules, LayerTie, folder_to_mount};
use thermidor_model::spec::PartName;

/// For how many examples in one container a folder is sought.
const EXAMPLES_MAX: usize = 16;

/// A folder counts as free of the image's files once this many of its entries were inspected.
const SEARCHED_MAX: usize = 10_000;

/// The prefixes of the names of the files with which images mark an empty folder for data.
const PLACEHOLDERS: [&str; 3] = [".", "index.htm", "README"];

/// Data that a container keeps outside its volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LooseData {
    /// The part of an app, or `None` for a service.
    pub part: Option<PartName>,
    /// One of its files.
    pub file: String,
    /// The folder at which a volume would keep the data, or `None` if the data lies among files of the image.
    pub folder: Option<String>,
}

/// What the layers of a service's containers have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LayerFindings {
    pub data: Vec<LooseData>,
    pub has_started_slowly: bool,
    /// Whether the service is stopped, and this radiator has never seen it run.
    pub is_unknown: bool,
}

impl LayerFindings {
    pub fn tie(&self) -> Option<LayerTie> {
        match self.data.first() {
            Some(data) => Some(LayerTie::Data(data.file.clone())),
            None if self.has_started_slowly => Some(LayerTie::SlowStart),
            None => self.is_unknown.then_some(LayerTie::Unchecked),
        }
    }
}

impl Engine {
    /// Inspects the layer of a service's container, or the layers of an app's containers.
    pub async fn check_layers(&self, found: &ContainerStatus) -> Result<LayerFindings, EngineError> {
        let rules = (self.layer_rules)(&found.service);
        let mut findings = LayerFindings::default();
        let mut has_known = false;
        let mut has_unknown = false;

        for status in found.parts.values().filter(|status| status.started_at.is_some()) {
            // Without the lock, the container's record could be written while its layer is set aside.
            let layer_lock = self.lock_layer(&status.id).await;
            let Some(container) = self.inspect_alone(&status.id).await? else { continue };
            if !container.has_used_layer() {
                continue;
            }

            let file = self.layer_record(&found.service, &container);
            let rules = rules.clone();
            let app_runs = found.running;
            let checked = blocking(move || {
                let _layer_lock = layer_lock;
                check(&file, &container, &rules, app_runs).map_err(|e| file_error("update", &file, e))
            });
            match checked.await? {
                Some(own) => {
                    findings.data.extend(own.data);
                    findings.has_started_slowly |= own.has_started_slowly;
                    has_known = true;
                }
                None => has_unknown = true,
            }
        }
        findings.is_unknown = has_unknown && !has_known;
        Ok(findings)
    }
}

/// Inspects one layer and updates its record. Returns `None` if the container has only run before this radiator kept
/// records. Blocks.
fn check(
    file: &Path,
    container: &Inspected,
    rules: &LayerRules,
    app_runs: bool,
) -> io::Result<Option<LayerFindings>> {
    let known = LayerRecord::read(file, container)?;
    if known.is_none() && !app_runs {
        return Ok(None);
    }

    let now = unix_ms();
    let mut record = LayerRecord::updated(known, container, now)?;
    let view = match container.running_pid() {
        Some(pid) => ContainerView::of(pid, container)?,
        None => None,
    };
    let entries = match (&record.upper, &view) {
        (Some(upper), _) => Some(entries_below(upper, Path::new("/"), &|path| rules.keeps(path))?),
        (None, Some(view)) => Some(view.changed_entries(rules)?),
        (None, None) => None,
    };

    let is_job = container.part().is_some_and(|part| rules.jobs.contains(&part));
    if let Some(entries) = entries
        && !is_job
    {
        record.judge(&entries, LayerEntry::changed_ms);
        record.judge_start(&entries, container, now);
    }

    let data = loose_data(&record, container.part(), rules, view.as_ref());
    record.folders = data.iter().map(|loose| (loose.file.clone(), loose.folder.clone())).collect();
    record.write(file)?;
    Ok(Some(LayerFindings { data, has_started_slowly: record.has_started_slowly, is_unknown: false }))
}

/// One example for each place that needs a volume.
fn loose_data(
    record: &LayerRecord,
    part: Option<PartName>,
    rules: &LayerRules,
    view: Option<&ContainerView>,
) -> Vec<LooseData> {
    let mut data: Vec<LooseData> = Vec::new();
    for file in record.data.iter().filter(|file| rules.keeps(Path::new(file))) {
        let path = Path::new(file);
        let is_covered =
            data.iter().filter_map(|loose| loose.folder.as_ref()).any(|folder| path.starts_with(folder));
        if is_covered || data.len() == EXAMPLES_MAX {
            continue;
        }

        let text = |folder: &Path| folder.to_string_lossy().into_owned();
        let folder = match (view, record.folders.get(file)) {
            (Some(view), _) => folder_to_mount(path, |candidate| view.has_image_files(candidate)).map(text),
            (None, Some(known)) => known.clone(),
            (None, None) => folder_to_mount(path, |candidate| Some(candidate) != path.parent()).map(text),
        };
        data.push(LooseData { part: part.clone(), file: file.clone(), folder });
    }
    data
}

/// The files of a running container as it sees them, without its mounts.
struct ContainerView {
    root: PathBuf,
    mounts: BTreeSet<PathBuf>,
    created_ms: u64,
}

impl ContainerView {
    /// Returns `None` if the container has just ended.
    fn of(pid: i64, container: &Inspected) -> io::Result<Option<Self>> {
        let mounts = match mountinfo::of_process(pid) {
            // A process that nobody has waited for yet gives the second error.
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidInput) => {
                return Ok(None);
            }
            mounts => mounts?,
        };
        Ok(Some(Self {
            root: format!("/proc/{pid}/root").into(),
            mounts: mounts.into_iter().map(|mount| mount.point).collect(),
            created_ms: container.created_ms(),
        }))
    }

    /// Finds the changed entries in a store without an overlay, such as btrfs or ZFS. This reads the folders of the
    /// whole image.
    fn changed_entries(&self, rules: &LayerRules) -> io::Result<Vec<LayerEntry>> {
        let is_wanted = |path: &Path| rules.keeps(path) && !self.mounts.contains(path);
        let mut entries = entries_below(&self.root, Path::new("/"), &is_wanted)?;
        entries.retain(|entry| entry.changed_ms() >= self.created_ms);
        Ok(entries)
    }

    /// Whether a folder has files of the image. A folder that can't be read counts as having some, so that no volume is
    /// proposed there.
    fn has_image_files(&self, folder: &Path) -> bool {
        let is_wanted = |path: &Path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            !self.mounts.contains(path) && !PLACEHOLDERS.iter().any(|start| name.starts_with(start))
        };

        let mut folders = vec![folder.to_owned()];
        let mut searched = 0;
        while let Some(folder) = folders.pop()
            && searched < SEARCHED_MAX
        {
            let Ok(entries) = children(&self.root, &folder, &is_wanted) else { return true };
            // Images give their files to another user when they start, so the time of the last change says nothing.
            if entries.iter().any(|entry| entry.has_content() && entry.modified_ms() < self.created_ms) {
                return true;
            }
            searched += entries.len();
            folders
                .extend(entries.into_iter().filter(|entry| entry.metadata.is_dir()).map(|entry| entry.path));
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, File};
    use std::time::UNIX_EPOCH;

    #[test]
    fn a_stopped_container_gets_the_advice_that_it_got_while_it_ran() {
        let mut record = LayerRecord::default();
        record.data =
            ["/app/data/2027/photo", "/app/data/db", "/app/settings", "/srv/new/db"].map(String::from).into();
        record.folders.insert("/app/data/2027/photo".into(), Some("/app/data".into()));
        record.folders.insert("/app/settings".into(), None);

        let data = loose_data(&record, None, &LayerRules::default(), None);
        let folders: Vec<_> = data.iter().map(|loose| loose.folder.as_deref()).collect();
        assert_eq!(folders, [Some("/app/data"), None, Some("/srv/new")]);
    }

    #[test]
    fn a_view_leaves_out_mounts_and_knows_the_files_of_the_image() {
        let root = tempfile::tempdir().unwrap();
        let of_image = ["app/src/main.py", "app/data/.keep", "app/data/volume/old"];
        for path in of_image.into_iter().chain(["app/data/db", "tmp/upload"]) {
            let file = root.path().join(path);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, "x").unwrap();
            if of_image.contains(&path) {
                File::open(&file).unwrap().set_modified(UNIX_EPOCH).unwrap();
            }
        }

        let mounts = [PathBuf::from("/app/data/volume")].into();
        let mut view = ContainerView { root: root.path().into(), mounts, created_ms: 1000 };
        assert_eq!(
            ["/app", "/app/data"].map(|folder| view.has_image_files(Path::new(folder))),
            [true, false]
        );

        let changed = |view: &ContainerView| -> Vec<PathBuf> {
            let entries = view.changed_entries(&LayerRules::default()).unwrap();
            entries.into_iter().filter(LayerEntry::has_content).map(|entry| entry.path).collect()
        };
        assert_eq!(
            changed(&view),
            ["/app/data/.keep", "/app/data/db", "/app/src/main.py"].map(PathBuf::from)
        );
        view.created_ms = unix_ms() + 1000;
        assert!(changed(&view).is_empty());
    }
}
