//! What the services use of their radiators, and what fills a radiator's disks. Both are measured only when asked for.

use crate::format::bytes;
use crate::status::{HomeStatus, VolumeLine};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// What the home's services use. A missing entry is unknown: its service does not run, or its radiator has not
/// answered.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HomeUsage {
    pub services: BTreeMap<String, ServiceUsage>,
    /// The space that each volume's files take.
    pub volume_bytes: BTreeMap<String, u64>,
    /// The plain folders whose files are being counted for the first time.
    pub counting: BTreeSet<String>,
}

/// What a service uses, or all parts of an app together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceUsage {
    /// Processor time in the last moments; 100 is one core.
    pub cpu_percent: Option<f64>,
    pub memory_bytes: Option<u64>,
}

/// A service's usage and its disk space, formatted for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageTexts {
    pub cpu: Option<String>,
    pub memory: Option<String>,
    pub disk: Option<String>,
}

impl HomeUsage {
    /// Returns the space that a volume uses. If it is not mounted, only the size of its image is known, which includes
    /// the file system's own records.
    pub fn used_bytes(&self, volume: &VolumeLine) -> Option<u64> {
        let images = volume.replicas.iter().filter(|it| it.in_sync).map(|it| it.used_bytes);
        self.volume_bytes.get(&volume.name).copied().or_else(|| images.filter(|bytes| *bytes > 0).min())
    }

    pub fn texts(&self, home: &HomeStatus, service: &str) -> UsageTexts {
        let usage = self.services.get(service).copied().unwrap_or_default();
        let volumes = Vec::from_iter(home.volumes.iter().filter(|volume| volume.service == service));
        let disk_bytes: Option<u64> = volumes.iter().map(|volume| self.used_bytes(volume)).sum();
        UsageTexts {
            cpu: usage.cpu_percent.map(|percent| format!("{percent:.0} %")),
            memory: usage.memory_bytes.map(bytes),
            disk: if volumes.is_empty() { None } else { disk_bytes.map(bytes) },
        }
    }
}

/// The file systems on which a radiator has its data, its volumes and its container engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSurvey {
    pub disks: Vec<SurveyedDisk>,
    /// What could not be measured, in sentences.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyedDisk {
    pub mount_point: PathBuf,
    pub used_bytes: u64,
    pub free_bytes: u64,
    /// The largest first.
    pub contents: Vec<DiskContent>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskContent {
    pub kind: ContentKind,
    /// The name of the volume, service or image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
    pub bytes: u64,
    /// Some of its contents, the largest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub within: Vec<DiskContent>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ContentKind {
    Volume,
    Snapshots,
    /// Data set aside by a restore or an update, from a replaced container, or as a replica that is no longer used.
    SetAside,
    FormerHome,
    Engine,
    Image,
    Logs,
    Backups,
    /// The rest of the data folder.
    HomeFiles,
    /// Files that are not Thermidor's.
    Other,
}

impl DiskContent {
    pub fn label(&self) -> String {
        let kind = match self.kind {
            ContentKind::Volume => "volume",
            ContentKind::Snapshots => "snapshots",
            ContentKind::SetAside if self.name.is_some() => "set aside from",
            ContentKind::SetAside => "set aside",
            ContentKind::FormerHome => "data of an earlier home",
            ContentKind::Engine => "container engine",
            ContentKind::Image => "image",
            ContentKind::Logs => "logs of former containers",
            ContentKind::Backups => "cache and copies for backups",
            ContentKind::HomeFiles => "the home's other files",
            ContentKind::Other => "other files on this disk",
        };
        match &self.name {
            Some(name) => format!("{kind} {name}"),
            None => kind.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_that_is_not_mounted_counts_by_its_image_and_what_is_unknown_is_not_zero() {
        let mut home = HomeStatus::of(&thermidor_model::testing::serving_home(3, 1), None);
        let mut usage = HomeUsage::default();
        assert_eq!(usage.texts(&home, "mail"), UsageTexts { cpu: None, memory: None, disk: None });
        home.volumes[0].replicas[1].used_bytes = 2048;
        assert_eq!(usage.texts(&home, "mail").disk.unwrap(), "2.0 KiB");
        usage.volume_bytes.insert("box".into(), 1024);
        assert_eq!(usage.texts(&home, "mail").disk.unwrap(), "1.0 KiB");
    }
}
