//! Saves the layer of a container that is about to be removed, as plain files on its radiator.

use super::record::LayerRecord;
use super::tree::{LayerEntry, Transfer, can_link, ensure_room, entries_below, inside, place, unix_ms_of};
use crate::docker::epoch_file::file_error;
use crate::docker::inspect::Inspected;
use crate::docker::{Engine, EngineError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::clock::unix_ms;
use thermidor_host::durable_file::{
    entries_in, make_dir, read_if_there, remove_dir_if_there, remove_if_there, write_atomic,
};
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::layer::{LayerRules, SET_ASIDE_MS, expired_copies};
use thermidor_model::name::UnixMs;
use thermidor_model::spec::PartName;
use tokio::sync::OwnedMutexGuard;

/// The folder below that of a [`SetAside`] which has the container's files.
pub(super) const FILES: &str = "files";
/// The record in the folder of a [`SetAside`]. It is written last.
const ABOUT: &str = "about.json";

/// The files of a container that has been removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAside {
    /// The folder with the files and their record. Deleting it dismisses them.
    #[serde(skip)]
    pub folder: PathBuf,
    pub service: ServiceName,
    pub part: Option<PartName>,
    /// The epoch in which the container was last started.
    pub epoch: u64,
    pub at_ms: UnixMs,
    /// Examples of the data among the files. While there are any, only a person deletes the files.
    pub data: BTreeSet<String>,
    /// Whether the service has not started here since, so that a new volume may still get the data.
    pub awaits_start: bool,
    /// The paths in the container whose new volumes are being filled from these files.
    #[serde(default)]
    pub(super) carried: BTreeSet<String>,
    /// The folders of the engine's volumes that still wait for a container, if these are their files and not those of
    /// the layer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) volumes: BTreeSet<String>,
    /// The id of the container whose own volumes were filled from these files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) handed_to: Option<String>,
    /// The folders that it has got.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) handed_on: BTreeSet<String>,
    /// Whether the service has started without some of these files. They may still wait, for an image that comes back.
    #[serde(default)]
    pub is_passed_over: bool,
}

impl SetAside {
    /// A record for a service's container that has no data, and has not been written.
    pub fn new(folder: PathBuf, service: ServiceName, epoch: u64) -> Self {
        Self {
            folder,
            service,
            part: None,
            epoch,
            at_ms: unix_ms(),
            data: BTreeSet::new(),
            awaits_start: false,
            carried: BTreeSet::new(),
            volumes: BTreeSet::new(),
            handed_to: None,
            handed_on: BTreeSet::new(),
            is_passed_over: false,
        }
    }

    /// Whether these are the files of the engine's volumes, and still wait for a container.
    pub fn is_of_volumes(&self) -> bool {
        !self.volumes.is_empty()
    }

    /// The path of the copy of what the container had at `path`.
    pub fn path_of(&self, path: &str) -> PathBuf {
        inside(&self.folder.join(FILES), Path::new(path))
    }

    /// Reads the record in a folder. Returns `None` if the copy is not complete.
    pub(super) fn read(folder: &Path) -> io::Result<Option<Self>> {
        let Some(bytes) = read_if_there(&folder.join(ABOUT))? else { return Ok(None) };
        Ok(Some(Self { folder: folder.to_owned(), ..serde_json::from_slice::<Self>(&bytes)? }))
    }

    pub(super) fn write(&self) -> io::Result<()> {
        write_atomic(&self.folder.join(ABOUT), &serde_json::to_vec(self)?)
    }

    /// Reads the records of all complete copies in the folder of one service.
    pub(super) fn all_in(folder: &Path) -> io::Result<Vec<Self>> {
        folders_in(folder)?.iter().filter_map(|own| Self::read(own).transpose()).collect()
    }
}

fn folders_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(entries_in(folder)?.iter().map(|entry| entry.path()).filter(|path| path.is_dir()).collect())
}

impl Engine {
    /// The folder in which layers are set aside. It has a folder for each service.
    pub fn set_aside_folder(&self) -> PathBuf {
        self.config.layers.join("set-aside")
    }

    /// Takes the lock that is held while a container's layer is read.
    pub(super) async fn lock_layer(&self, id: &str) -> OwnedMutexGuard<()> {
        self.apps.lock(format!("layer.{id}")).await
    }

    /// Saves what a stopped container has outside its volumes. Fails only if that may be data, and the container must
    /// then stay. Otherwise a failure is only logged, so that a full disk does not keep every service from being
    /// prepared.
    pub(in crate::docker) async fn set_layer_aside(
        &self,
        service: &ServiceName,
        container: &Inspected,
        epoch: u64,
    ) -> Result<(), EngineError> {
        let rules = (self.layer_rules)(service);
        if self.is_trial
            || container.state.running
            || !container.has_used_layer()
            || !rules.keeps(Path::new("/"))
        {
            return Ok(());
        }

        let name =
            format!("{}-{epoch}-{:.12}", container.part().unwrap_or(service.to_string()), container.id);
        let folder = self.set_aside_folder().join(service.as_str()).join(name);
        let aside = SetAside { part: container.part(), ..SetAside::new(folder, service.clone(), epoch) };
        let file = self.layer_record(service, container);
        let container = container.clone();
        let saved = self.save_layer(aside, file.clone(), container.clone(), rules).await;

        let service = service.clone();
        blocking(move || {
            if let Err(e) = saved {
                let record = LayerRecord::read(&file, &container).map_err(|e| file_error("read", &file, e))?;
                if e.is_temporary() || record.is_none_or(|record| !record.data.is_empty()) {
                    return Err(e);
                }
                let reason = thermidor_host::error_chain::chain(&e);
                tracing::warn!(%service, "what its container has written at its starts is not set aside: {reason}");
            }
            Ok(())
        })
        .await
    }

    async fn save_layer(
        &self,
        mut aside: SetAside,
        file: PathBuf,
        container: Inspected,
        rules: LayerRules,
    ) -> Result<(), EngineError> {
        let layer_lock = self.lock_layer(&container.id).await;
        let folder = aside.folder.clone();
        let failed = |e: io::Error| file_error("set files aside in", &folder, e);

        let id = container.id.clone();
        let own_folder = folder.clone();
        let own_file = file.clone();
        let record = blocking(move || -> io::Result<Option<LayerRecord>> {
            // An earlier attempt may have got as far as the removal.
            if SetAside::read(&own_folder)?.is_some() {
                return Ok(None);
            }
            let known = LayerRecord::read(&own_file, &container)?;
            LayerRecord::updated(known, &container, unix_ms()).map(Some)
        });
        let Some(mut record) = record.await.map_err(failed)? else { return Ok(()) };

        // Without an upper folder, the files have to come from the engine.
        if record.upper.is_none()
            && let Err(e) = self.export_changes(&id, &rules, &folder.join(FILES)).await
        {
            let partial = folder.clone();
            blocking(move || {
                let _layer_lock = layer_lock;
                discard(&partial);
            })
            .await;
            return Err(e);
        }

        // The lock goes with the work, which goes on if the caller gives up.
        let saving = blocking(move || {
            let _layer_lock = layer_lock;
            save(&mut aside, &mut record, &file, &rules)
        });
        saving.await.map_err(failed)
    }

    /// Forgets the layer of a container that has been removed.
    pub(in crate::docker) fn forget_layer(
        &self,
        service: &ServiceName,
        container: &Inspected,
    ) -> Result<(), EngineError> {
        if self.is_trial {
            return Ok(());
        }
        let file = self.layer_record(service, container);
        remove_if_there(&file).map(drop).map_err(|e| file_error("remove", &file, e))
    }

    /// Deletes the copies that have been set aside for long enough, and returns those that have data.
    pub async fn maintain_set_aside(&self) -> Result<Vec<SetAside>, EngineError> {
        let folder = self.set_aside_folder();
        blocking(move || remove_expired(&folder, unix_ms()).map_err(|e| file_error("clean up", &folder, e)))
            .await
    }
}

/// Removes a copy that has failed, so that it takes no space. The container still has all of it.
pub(super) fn discard(folder: &Path) {
    if let Err(e) = remove_dir_if_there(folder) {
        tracing::warn!("can't remove the incomplete copy {}: {e}", folder.display());
    }
}

fn save(aside: &mut SetAside, record: &mut LayerRecord, file: &Path, rules: &LayerRules) -> io::Result<()> {
    fill(aside, record, file, rules).inspect_err(|_| discard(&aside.folder))
}

/// Copies the layer's files and writes their record. Without an upper folder, the files have been exported to their
/// place already.
fn fill(aside: &mut SetAside, record: &mut LayerRecord, file: &Path, rules: &LayerRules) -> io::Result<()> {
    let copy = aside.folder.join(FILES);
    let upper = record.upper.clone();
    let entries = entries_below(upper.as_ref().unwrap_or(&copy), Path::new("/"), &|path| rules.keeps(path))?;
    let is_job = aside.part.as_ref().is_some_and(|part| rules.jobs.contains(part));
    if !is_job {
        let time_of: fn(&LayerEntry) -> UnixMs =
            if upper.is_some() { LayerEntry::changed_ms } else { LayerEntry::modified_ms };
        record.judge(&entries, time_of);
    }

    let Some(first) = entries.iter().find(|entry| entry.has_content()) else {
        return remove_dir_if_there(&aside.folder).map(drop);
    };
    record.write(file)?;

    if let Some(upper) = upper {
        // An interrupted attempt may have left a partial copy.
        remove_dir_if_there(&copy)?;
        make_dir(&copy)?;
        if !can_link(&inside(&upper, &first.path), &copy)? {
            ensure_room(&copy, entries.iter().map(|entry| entry.metadata.len()))?;
        }
        for entry in &entries {
            let below = inside(Path::new(""), &entry.path);
            place(&upper.join(&below), &entry.metadata, &copy, &below, Transfer::Link)?;
        }
    }

    if !record.data.is_empty() {
        rustix::fs::syncfs(File::open(&copy)?)?;
    }
    aside.data.clone_from(&record.data);
    aside.awaits_start = !aside.data.is_empty();
    aside.write()
}

/// Deletes the copies that have expired, and returns those that have data, oldest first.
fn remove_expired(all: &Path, now: UnixMs) -> io::Result<Vec<SetAside>> {
    let mut with_data = Vec::new();
    for of_service in folders_in(all)? {
        let mut by_part: BTreeMap<Option<PartName>, Vec<SetAside>> = BTreeMap::new();
        for folder in folders_in(&of_service)? {
            match SetAside::read(&folder)? {
                Some(aside) if aside.data.is_empty() => {
                    by_part.entry(aside.part.clone()).or_default().push(aside)
                }
                Some(aside) => with_data.push(aside),
                // The copy is incomplete: its container stayed, and was removed by other means.
                None if now.saturating_sub(unix_ms_of(folder.metadata()?.modified()?)) > SET_ASIDE_MS => {
                    remove_dir_if_there(&folder)?;
                }
                None => {}
            }
        }

        for copies in by_part.values() {
            let expired = expired_copies(&copies.iter().map(|aside| aside.at_ms).collect(), now);
            for aside in copies.iter().filter(|aside| expired.contains(&aside.at_ms)) {
                remove_dir_if_there(&aside.folder)?;
            }
        }
    }

    with_data.sort_by_key(|aside| aside.at_ms);
    Ok(with_data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn data_stays_until_a_person_deletes_it_and_other_files_for_a_week() {
        let dir = tempfile::tempdir().unwrap();
        let upper = dir.path().join("upper");
        let all = dir.path().join("set-aside");
        for path in ["app/db", "app/db.log", "tmp/upload"] {
            fs::create_dir_all(upper.join(path).parent().unwrap()).unwrap();
            fs::write(upper.join(path), "rows").unwrap();
        }

        // No start is on record, so the file is data unless a job has written it.
        let rules = LayerRules { jobs: ["seed".to_owned()].into(), ..LayerRules::default() };
        let save_part = |part: &str| {
            let mut record = LayerRecord::default();
            record.upper = Some(upper.clone());
            let mut aside = SetAside::new(all.join("wiki").join(part), "wiki".parse().unwrap(), 3);
            aside.part = Some(part.into());
            save(&mut aside, &mut record, &dir.path().join("record"), &rules).unwrap();
            aside
        };
        let web = save_part("web");
        let seed = save_part("seed");

        fs::remove_dir_all(&upper).unwrap();
        assert_eq!(Vec::from_iter(&web.data), ["/app/db"]);
        assert_eq!(fs::read_to_string(web.path_of("/app/db.log")).unwrap(), "rows");
        assert!(!web.path_of("/tmp").exists());

        assert_eq!(remove_expired(&all, unix_ms()).unwrap(), std::slice::from_ref(&web));
        assert_eq!(fs::read_to_string(seed.path_of("/app/db")).unwrap(), "rows");
        assert_eq!(remove_expired(&all, unix_ms() + SET_ASIDE_MS).unwrap(), std::slice::from_ref(&web));
        assert!(!seed.folder.exists());
        assert_eq!(fs::read_to_string(web.path_of("/app/db")).unwrap(), "rows");

        fs::remove_dir_all(&web.folder).unwrap();
        assert!(remove_expired(&all, unix_ms()).unwrap().is_empty());
    }

    #[test]
    fn a_layer_that_does_not_fit_is_not_copied_and_leaves_nothing() {
        let store = tempfile::tempdir().unwrap();
        let data = tempfile::tempdir_in("/dev/shm").unwrap();
        let free = thermidor_host::disk_space::DiskSpace::of(data.path()).unwrap().free;
        let save_from = |upper: &Path| {
            fs::create_dir(upper).unwrap();
            File::create(upper.join("film")).unwrap().set_len(free + (1 << 30)).unwrap();
            let mut record = LayerRecord::default();
            record.upper = Some(upper.to_owned());
            let mut aside = SetAside::new(data.path().join("web"), "wiki".parse().unwrap(), 3);
            save(&mut aside, &mut record, &store.path().join("record"), &LayerRules::default())
        };

        let refused = save_from(&store.path().join("upper")).unwrap_err();
        assert!(refused.to_string().contains("MiB more of free space"), "{refused}");
        assert!(!data.path().join("web").exists());
        save_from(&data.path().join("upper")).expect("a link takes no room");
    }
}
