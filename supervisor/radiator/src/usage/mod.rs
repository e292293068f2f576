//! Measures what the services use, and what fills the disks. Nothing here runs unless somebody asks.

mod disks;
mod folder_size;
mod slow_measure;

pub use disks::{SurveyDisks, survey_of};

use crate::containers::Containers;
use crate::member_call::{MemberCall, call};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use slow_measure::{SlowMeasure, detached};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::usage::{DiskSurvey, HomeUsage, ServiceUsage};
use thermidor_host::slowness;
use thermidor_model::spec::VolumeDriver;
use thermidor_model::state::Volume;
use thermidor_model::{NodeId, ServiceName, State, VolumeName};
use thermidor_raft::Node;
use thermidor_services::docker::{Cgroup, cgroup_of};
use thermidor_volume::file_system::FileSystem;
use thermidor_volume::host_path::Folder;
use thermidor_volume::loop_device::VolumePaths;
use tokio::time::{Instant, sleep_until};
use tracing::debug;

/// Processor time is averaged since the last request, if the time since then lies between these two bounds.
const CPU_SPAN_MIN: Duration = Duration::from_millis(300);
const CPU_SPAN_MAX: Duration = Duration::from_secs(60);

/// How long the size of a plain folder is used again: all its files have to be counted.
const FOLDER_SIZE_AGE_MAX: Duration = Duration::from_mins(5);

/// How long a response waits for the size of a volume.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(1);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks a radiator for its share of the [`HomeUsage`].
#[derive(Debug, Serialize, Deserialize)]
pub struct MeasureUsage;

impl MemberCall for MeasureUsage {
    const NAME: &'static str = "usage";
    type Response = HomeUsage;
}

/// Asks the radiators that have something to measure.
pub async fn of_home(node: &Node, state: &State) -> HomeUsage {
    let actives = state.services.values().filter_map(|service| service.active);
    let radiators = BTreeSet::from_iter(actives.chain(state.volumes.values().filter_map(measuring_radiator)));
    let timeout = slowness::stretched(REQUEST_TIMEOUT);

    let mut usage = HomeUsage::default();
    for response in
        join_all(radiators.into_iter().map(|member| call(node, member, &MeasureUsage, timeout))).await
    {
        match response {
            Ok(share) => {
                usage.services.extend(share.services);
                usage.volume_bytes.extend(share.volume_bytes);
                usage.counting.extend(share.counting);
            }
            Err(e) => debug!("what a radiator's services use is unknown: {e}"),
        }
    }
    usage
}

/// Returns the radiator that measures a volume. A local folder can be measured even while its service is stopped.
fn measuring_radiator(volume: &Volume) -> Option<NodeId> {
    match volume.driver {
        VolumeDriver::Local => volume.active.or(volume.replicas.keys().next().copied()),
        VolumeDriver::Replicated | VolumeDriver::Shared { .. } => volume.active,
    }
}

#[derive(Debug, Clone)]
struct CpuSample {
    group: Cgroup,
    at: Instant,
    used_ns: u64,
}

impl CpuSample {
    fn take(group: Cgroup) -> io::Result<Self> {
        Ok(Self { used_ns: group.cpu_ns()?, at: Instant::now(), group })
    }

    /// Returns the processor use since an earlier sample, or `None` if the container has restarted in between.
    fn percent_since(&self, earlier: &Self) -> Option<f64> {
        let used = Duration::from_nanos(self.used_ns.checked_sub(earlier.used_ns)?);
        Some(100.0 * used.div_duration_f64(self.at - earlier.at))
    }
}

/// Measures on this radiator, and remembers what makes the next answer quick. Cheap to clone.
#[derive(Clone)]
pub struct UsageMeter {
    containers: Containers,
    cpu_samples: Arc<Mutex<BTreeMap<ServiceName, CpuSample>>>,
    volume_sizes: Arc<Mutex<BTreeMap<VolumeName, SlowMeasure<Option<u64>>>>>,
    disk_survey: SlowMeasure<DiskSurvey>,
}

impl UsageMeter {
    pub fn new(containers: Containers) -> Self {
        Self {
            containers,
            cpu_samples: Arc::default(),
            volume_sizes: Arc::default(),
            disk_survey: SlowMeasure::default(),
        }
    }

    pub async fn measure(&self) -> HomeUsage {
        let state = self.containers.node.state().borrow();
        self.cpu_samples.lock().retain(|service, _| state.services.contains_key(service));
        self.volume_sizes.lock().retain(|volume, _| state.volumes.contains_key(volume));

        let first_processes = {
            let observed = self.containers.shared.lock();
            let running = observed.containers().iter().filter(|(_, seen)| seen.status.running);
            Vec::from_iter(running.filter_map(|(service, seen)| Some((service.clone(), seen.status.pid?))))
        };
        let here = Some(self.containers.node.id());
        let volumes = Vec::from_iter(state.volumes.iter().filter(|(_, it)| measuring_radiator(it) == here));

        let (of_services, of_volumes) = tokio::join!(
            join_all(first_processes.iter().map(|(service, pid)| self.measure_service(service, *pid))),
            join_all(volumes.iter().map(|(name, volume)| self.measure_volume(name, volume))),
        );

        let mut usage = HomeUsage::default();
        for ((service, _), measured) in first_processes.iter().zip(of_services) {
            match measured {
                Ok(measured) => usage.services.extend([(service.to_string(), measured)]),
                // The container has just ended.
                Err(e) => debug!(%service, "can't read its control group: {e}"),
            }
        }
        for ((name, volume), measured) in volumes.iter().zip(of_volumes) {
            match measured {
                Some(bytes) => usage.volume_bytes.extend(bytes.map(|bytes| (name.to_string(), bytes))),
                None if volume.driver != VolumeDriver::Replicated => {
                    usage.counting.extend([name.to_string()])
                }
                None => {}
            }
        }
        usage
    }

    async fn measure_service(&self, service: &ServiceName, pid: u32) -> io::Result<ServiceUsage> {
        let present = CpuSample::take(cgroup_of(pid)?)?;
        let remembered = self.cpu_samples.lock().get(service).cloned();
        let is_comparable = |it: &CpuSample| it.group == present.group && it.at.elapsed() < CPU_SPAN_MAX;
        let earlier = remembered.filter(is_comparable).unwrap_or_else(|| present.clone());

        sleep_until(earlier.at + CPU_SPAN_MIN).await;
        let later = CpuSample::take(present.group)?;
        let usage = ServiceUsage {
            cpu_percent: later.percent_since(&earlier),
            memory_bytes: later.group.memory_bytes()?,
        };
        self.cpu_samples.lock().insert(service.clone(), later);
        Ok(usage)
    }

    /// Returns the volume's size: `None` while it is being measured, and `Some(None)` if it can't be measured.
    async fn measure_volume(&self, name: &VolumeName, volume: &Volume) -> Option<Option<u64>> {
        let paths = VolumePaths { dir: self.containers.paths.volume(name.as_str()) };
        let folder = self.plain_folder(name, volume);
        let age_max = if folder.is_some() { FOLDER_SIZE_AGE_MAX } else { Duration::ZERO };
        let measure = move || -> io::Result<Option<u64>> {
            match folder {
                Some(folder) => folder_size::of(&folder).map(Some),
                None => FileSystem::open(&paths)?.map(|mounted| Ok(mounted.space()?.used)).transpose(),
            }
        };

        let size = self.volume_sizes.lock().entry(name.clone()).or_default().clone();
        let volume = name.clone();
        let measured = async move {
            detached(measure).await.flatten().unwrap_or_else(|e| {
                debug!(%volume, "can't measure it: {e}");
                None
            })
        };
        size.get(age_max, VOLUME_TIMEOUT, measured).await.or_else(|| size.last())
    }

    /// Where a volume has its files, unless it is replicated.
    fn plain_folder(&self, name: &VolumeName, volume: &Volume) -> Option<PathBuf> {
        let dir = self.containers.paths.volume(name.as_str());
        let home = self.containers.node.identity().own.home.clone();
        (volume.driver != VolumeDriver::Replicated)
            .then(|| Folder::new(dir, home, name.clone(), &volume.driver).path())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_busy_cores_are_200_percent_and_a_restart_is_unknown() {
        let began = Instant::now();
        let sample = |after_ms, used_ms: u64| CpuSample {
            group: Cgroup::V2(PathBuf::new()),
            at: began + Duration::from_millis(after_ms),
            used_ns: used_ms * 1_000_000,
        };
        assert_eq!(sample(500, 1700).percent_since(&sample(0, 700)), Some(200.0));
        assert_eq!(sample(500, 10).percent_since(&sample(0, 700)), None);
    }
}
