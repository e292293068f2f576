//! The devices and replicas of the volumes, and the space on their disk.

use super::{Observed, SharedObserved};
use std::collections::BTreeMap;
use thermidor_host::disk_space::DiskSpace;
use thermidor_model::reconcile::Device;
use thermidor_model::telemetry::ReplicaReport;
use thermidor_model::{Problem, VolumeName};
use thermidor_volume::health::Health;
use tracing::{info, warn};

impl Observed {
    pub fn devices(&self) -> &BTreeMap<VolumeName, Device> {
        &self.devices
    }

    /// A volume's device, or `None` if that has not been checked yet.
    pub fn device(&self, volume: &str) -> Option<Device> {
        self.devices.get(volume).copied()
    }

    /// Whether a volume is attached here in this epoch.
    pub fn is_attached(&self, volume: &str, epoch: u64) -> bool {
        self.device(volume) == Some(Device::Attached(epoch))
    }

    pub fn replicas(&self) -> &BTreeMap<VolumeName, ReplicaReport> {
        &self.replicas
    }

    pub fn file_systems(&self) -> &BTreeMap<VolumeName, Health> {
        &self.file_systems
    }

    /// Stores the health of a volume's file system, and why its replica is too small or can't be reached.
    pub fn record_volume_health(&mut self, volume: &VolumeName, health: Health, shortfall: Option<String>) {
        self.file_systems.insert(volume.clone(), health);
        match shortfall {
            Some(reason) => self.shortfalls.insert(volume.clone(), reason),
            None => self.shortfalls.remove(volume),
        };
    }

    /// Forgets a volume that has no replica here any more.
    pub fn forget_volume(&mut self, volume: &VolumeName) {
        self.devices.remove(volume);
        self.replicas.remove(volume);
        self.file_systems.remove(volume);
        self.shortfalls.remove(volume);
    }

    /// The space on the disk that holds the volumes.
    pub fn disk(&self) -> Option<DiskSpace> {
        self.disk
    }

    /// The space on that disk that new replicas have already.
    pub fn reusable_bytes(&self) -> &BTreeMap<VolumeName, u64> {
        &self.reusable_bytes
    }

    pub fn record_disk_space(&mut self, disk: Option<DiskSpace>, reusable_bytes: BTreeMap<VolumeName, u64>) {
        self.disk = disk;
        self.reusable_bytes = reusable_bytes;
    }

    /// Replaces the warnings about volumes that are full, or nearly, and about files that apps have kept there.
    pub fn record_full_volumes(&mut self, problems: Vec<Problem>) {
        self.full_volumes = problems;
    }
}

impl SharedObserved {
    /// Stores a volume's device and its replica's report, and wakes whoever a change concerns.
    pub fn record_device(&self, volume: &VolumeName, device: Device, report: Option<ReplicaReport>) {
        let mut observed = self.lock();
        let previous_device = observed.devices.insert(volume.clone(), device);
        let previous_report = match report.clone() {
            Some(report) => observed.replicas.insert(volume.clone(), report),
            None => observed.replicas.remove(volume),
        };
        drop(observed);

        if previous_device != Some(device) {
            self.wake_reconciler();
        }
        if previous_report.map(|it| it.state) != report.map(|it| it.state) {
            self.request_report();
        }
    }

    /// Counts an attached folder as broken. This stops the service that uses it, and the home looks for another place.
    pub fn mark_folder_broken(&self, volume: &VolumeName) {
        let mut observed = self.lock();
        if let Some(Device::Attached(epoch)) = observed.device(volume.as_str()) {
            warn!(%volume, "its folder has been unusable for too long: it counts as broken on this radiator");
            observed.devices.insert(volume.clone(), Device::Broken(epoch));
            self.wake_reconciler();
        }
    }

    /// Stores the warning about a full disk. Its beginning and its end are logged and reported at once.
    pub fn record_disk_problem(&self, problem: Option<Problem>) {
        let mut observed = self.lock();
        if observed.disk_problem.is_some() != problem.is_some() {
            match &problem {
                Some(problem) => warn!("{problem}"),
                None => info!("the disk has enough free space again"),
            }
            self.request_report();
        }
        observed.disk_problem = problem;
    }
}
