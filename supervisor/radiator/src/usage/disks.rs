//! Finds out what fills a radiator's disks. That reads the size of every file of the home and of the container engine.

use super::slow_measure::detached;
use super::{UsageMeter, folder_size};
use crate::command_support::member;
use crate::member_call::{MemberCall, call};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::usage::{ContentKind, DiskContent, DiskSurvey, SurveyedDisk};
use thermidor_backup::volume_files::BEFORE;
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::durable_file::names_in;
use thermidor_host::mountinfo;
use thermidor_host::paths::BACKUP_FOLDER;
use thermidor_machine::membership::former::Former;
use thermidor_model::spec::VolumeDriver;
use thermidor_model::{RadiatorName, State};
use thermidor_raft::Node;
use thermidor_services::docker::ImageSize;
use thermidor_volume::image::delete::is_set_aside;
use thermidor_volume::loop_device::VolumePaths;
use thermidor_volume::snapshot;

/// How long one call waits for the survey. Calls between members have a timeout, so a long survey takes several.
const ROUND_TIMEOUT: Duration = Duration::from_secs(30);
const ROUNDS_MAX: u32 = 40;

/// Requests a survey of a radiator's disks. The response is `None` while the survey goes on.
#[derive(Debug, Serialize, Deserialize)]
pub struct SurveyDisks {
    /// Whether this request repeats an earlier one. A survey that has ended since then is the one that was requested.
    is_repeated: bool,
}

impl MemberCall for SurveyDisks {
    const NAME: &'static str = "disks";
    type Response = Option<DiskSurvey>;
}

/// Surveys the disks of the named radiator, or of this one if none is named.
pub async fn survey_of(
    node: &Node,
    state: &State,
    radiator: Option<RadiatorName>,
) -> Result<DiskSurvey, CommandError> {
    let id = radiator.map(|name| member(state, &name)).transpose()?.unwrap_or(node.id());
    let name = state.name_of(id);
    for round in 0..ROUNDS_MAX {
        let response = call(node, id, &SurveyDisks { is_repeated: round > 0 }, 2 * ROUND_TIMEOUT)
            .await
            .map_err(|error| {
                CommandError::new(format!("can't ask {name} about its disks: {error}"))
                    .with_hint("`thermidor status` shows which radiators are on")
            })?;
        if let Some(survey) = response {
            return Ok(survey);
        }
    }

    let minutes = (ROUNDS_MAX * ROUND_TIMEOUT).as_secs() / 60;
    Err(CommandError::new(format!("{name} has not counted its files within {minutes} minutes"))
        .with_hint("`journalctl -k` on that radiator shows whether a disk hangs"))
}

impl SurveyDisks {
    pub async fn handle(self, meter: &UsageMeter) -> Option<DiskSurvey> {
        let age_max = if self.is_repeated { ROUND_TIMEOUT } else { Duration::ZERO };
        meter.disk_survey.get(age_max, ROUND_TIMEOUT, survey(meter.clone())).await
    }
}

async fn survey(meter: UsageMeter) -> DiskSurvey {
    let containers = &meter.containers;
    let engine = &containers.engine;
    let state = containers.node.state().borrow();
    let mut surveyor = Surveyor::default();

    let of_engine = tokio::try_join!(engine.image_folders(), engine.image_sizes());
    let (engine_folders, images) = of_engine.unwrap_or_else(|e| {
        surveyor.warnings.push(format!("the container engine counts among the other files: {e}"));
        Default::default()
    });

    let local = state.volumes.iter().filter(|(_, volume)| volume.driver == VolumeDriver::Local);
    let layout = DataLayout {
        data: containers.paths.data.clone(),
        set_aside: engine.set_aside_folder(),
        logs: engine.logs_folder().to_owned(),
        plain_folders: local
            .filter_map(|(name, it)| Some((name.to_string(), meter.plain_folder(name, it)?)))
            .collect(),
    };

    let counted = detached(move || {
        surveyor.add_engine(&engine_folders, images);
        surveyor.add_data(&layout);
        surveyor.finish()
    });
    let failed = |e| DiskSurvey { disks: Vec::new(), warnings: vec![format!("can't count the files: {e}")] };
    counted.await.unwrap_or_else(failed)
}

/// Where this radiator keeps the home's files.
struct DataLayout {
    data: PathBuf,
    set_aside: PathBuf,
    logs: PathBuf,
    /// The folders of the volumes without replication.
    plain_folders: BTreeMap<String, PathBuf>,
}

/// Collects the contents of the disks. What it can't read becomes a warning, so that the rest is still shown.
#[derive(Default)]
struct Surveyor {
    contents: Vec<DiskContent>,
    warnings: Vec<String>,
}

impl Surveyor {
    fn readable<T>(&mut self, path: &Path, read: io::Result<T>) -> Option<T> {
        match read {
            Ok(value) => return Some(value),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => self.warnings.push(format!("can't measure {}: {e}", path.display())),
        }
        None
    }

    fn names_in(&mut self, folder: &Path) -> Vec<String> {
        self.readable(folder, names_in(folder)).unwrap_or_default()
    }

    /// Measures a path without what has been counted already. Returns `None` for a folder that is empty or missing.
    fn measure(&mut self, kind: ContentKind, name: Option<&str>, path: PathBuf) -> Option<DiskContent> {
        if path.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
            return None;
        }

        let counted = Vec::from_iter(self.contents.iter().filter_map(|content| content.path.clone()));
        let bytes = self.readable(&path, folder_size::without(&path, &counted))?;
        Some(DiskContent { kind, name: name.map(str::to_owned), path: Some(path), bytes, within: Vec::new() })
    }

    fn add(&mut self, kind: ContentKind, name: Option<&str>, path: PathBuf, mut within: Vec<DiskContent>) {
        within.sort_by_key(|content| Reverse(content.bytes));
        let content = self.measure(kind, name, path);
        self.contents.extend(content.map(|content| DiskContent { within, ..content }));
    }

    /// An engine may have two folders, and does not say which has the images: they are shown with the larger one.
    fn add_engine(&mut self, folders: &[PathBuf], images: Vec<ImageSize>) {
        for folder in folders {
            self.add(ContentKind::Engine, None, folder.clone(), Vec::new());
        }

        let image = |ImageSize { name, bytes }| DiskContent {
            kind: ContentKind::Image,
            name: Some(name),
            path: None,
            bytes,
            within: Vec::new(),
        };
        let of_engine = self.contents.iter_mut().filter(|content| content.kind == ContentKind::Engine);
        if let Some(largest) = of_engine.max_by_key(|content| content.bytes) {
            largest.within = images.into_iter().map(image).collect();
            largest.within.sort_by_key(|image| Reverse(image.bytes));
        }
    }

    fn add_data(&mut self, layout: &DataLayout) {
        let volumes = layout.data.join("volumes");
        for name in self.names_in(&volumes) {
            if Former::is_folder_name(&name) {
                self.add(ContentKind::FormerHome, None, volumes.join(name), Vec::new());
            } else {
                self.add_volume(&name, volumes.join(&name), layout.plain_folders.get(&name));
            }
        }

        for name in self.names_in(&layout.data).iter().filter(|name| Former::is_folder_name(name)) {
            self.add(ContentKind::FormerHome, None, layout.data.join(name), Vec::new());
        }
        for service in self.names_in(&layout.set_aside) {
            self.add(ContentKind::SetAside, Some(&service), layout.set_aside.join(&service), Vec::new());
        }

        self.add(ContentKind::Logs, None, layout.logs.clone(), Vec::new());
        self.add(ContentKind::Backups, None, layout.data.join(BACKUP_FOLDER), Vec::new());
        self.add(ContentKind::HomeFiles, None, layout.data.clone(), Vec::new());
    }

    fn add_volume(&mut self, name: &str, dir: PathBuf, plain_folder: Option<&PathBuf>) {
        // A plain folder may be a disk of its own.
        if let Some(folder) = plain_folder {
            let set_aside = self.measure(ContentKind::SetAside, None, folder.join(BEFORE));
            return self.add(ContentKind::Volume, Some(name), folder.clone(), Vec::from_iter(set_aside));
        }

        let mut within = Vec::from_iter(self.measure(ContentKind::Snapshots, None, snapshot::folder(&dir)));
        let mounted = VolumePaths { dir: dir.clone() }.mount();
        within.extend(self.measure(ContentKind::SetAside, None, mounted.join(BEFORE)));
        for image in self.names_in(&dir).iter().filter(|file| is_set_aside(file)) {
            within.extend(self.measure(ContentKind::SetAside, None, dir.join(image)));
        }
        self.add(ContentKind::Volume, Some(name), dir, within);
    }

    /// Sorts the contents by their disks. What else is used there is not the home's.
    fn finish(mut self) -> DiskSurvey {
        let mut disks: BTreeMap<PathBuf, SurveyedDisk> = BTreeMap::new();
        for content in std::mem::take(&mut self.contents) {
            let path = content.path.clone().unwrap_or_default();
            if let Some(disk) = self.readable(&path, disk_of(&path)) {
                disks.entry(disk.mount_point.clone()).or_insert(disk).contents.push(content);
            }
        }

        for disk in disks.values_mut() {
            let counted: u64 = disk.contents.iter().map(|content| content.bytes).sum();
            let bytes = disk.used_bytes.saturating_sub(counted);
            disk.contents.push(DiskContent {
                kind: ContentKind::Other,
                name: None,
                path: None,
                bytes,
                within: Vec::new(),
            });
            disk.contents.sort_by_key(|content| Reverse(content.bytes));
        }
        DiskSurvey { disks: disks.into_values().collect(), warnings: self.warnings }
    }
}

/// Returns the disk of a path. Each volume's folder is mounted onto itself, so a disk is named by its first mount.
fn disk_of(path: &Path) -> io::Result<SurveyedDisk> {
    let space = DiskSpace::of(path)?;
    let own = mountinfo::mount_containing(&path.canonicalize()?)?;
    let is_same_disk = |it: &mountinfo::MountEntry| {
        own.as_ref().is_some_and(|own| it.source == own.source && it.minor == own.minor)
    };
    let mount_point =
        mountinfo::all()?.into_iter().find(is_same_disk).map_or_else(|| "/".into(), |it| it.point);
    Ok(SurveyedDisk { mount_point, used_bytes: space.used, free_bytes: space.free, contents: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn every_file_counts_once_under_what_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().to_owned();
        for (file, mib) in [
            ("docker/overlay2/layer", 8),
            ("volumes/wiki/image", 4),
            ("volumes/wiki/snapshots/a/bytes", 2),
            ("volumes/wiki/image.7.aside", 1),
            ("volumes/films/folder/.thermidor-before/old", 6),
            ("volumes/former.1/mail/image", 5),
            ("layers/set-aside/wiki/web-3/files/db", 4),
            ("logs/wiki/a.log", 3),
            ("raft/log", 2),
        ] {
            fs::create_dir_all(data.join(file).parent().unwrap()).unwrap();
            let mut noise = vec![0; mib << 20];
            blake3::Hasher::new().finalize_xof().fill(&mut noise);
            fs::write(data.join(file), noise).unwrap();
        }
        fs::create_dir(data.join("backup")).unwrap();

        let mut surveyor = Surveyor::default();
        surveyor
            .add_engine(&[data.join("docker")], vec![ImageSize { name: "nginx:1".into(), bytes: 8 << 20 }]);
        let plain_folders = [("films".to_owned(), data.join("volumes/films/folder"))].into();
        surveyor.add_data(&DataLayout {
            set_aside: data.join("layers/set-aside"),
            logs: data.join("logs"),
            plain_folders,
            data,
        });
        let DiskSurvey { disks, warnings } = surveyor.finish();
        assert_eq!((disks.len(), warnings), (1, Vec::new()));

        let own = disks[0].contents.iter().filter(|content| content.kind != ContentKind::Other);
        let all = own.flat_map(|content| [content].into_iter().chain(&content.within));
        let lines =
            Vec::from_iter(all.map(|content| format!("{}: {}", content.label(), content.bytes >> 20)));
        let expected = [
            "container engine: 8",
            "image nginx:1: 8",
            "volume wiki: 7",
            "snapshots: 2",
            "set aside: 1",
            "volume films: 6",
            "set aside: 6",
            "data of an earlier home: 5",
            "set aside from wiki: 4",
            "logs of former containers: 3",
            "the home's other files: 2",
        ];
        assert_eq!(lines, expected);
    }
}
