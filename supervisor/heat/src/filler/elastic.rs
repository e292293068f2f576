//! The quotas of the elastic services that run here. They are written to the control groups directly, because the
//! engine may hang, and would keep a quota for the container's next start.

use super::feedback::Consumer;
use super::process_stat::ProcessStat;
use super::usage::CpuUsage;
use super::wanted::{RunningService, Wanted};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_host::cgroup::is_gone;
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_model::ServiceName;
use thermidor_model::spec::{HeatClass, RecipeSpec, ServiceSpec};
use thermidor_services::docker::{Cgroup, cgroup_of};

/// The cores that a service always keeps, to respond to probes and clients.
const FLOOR: f64 = 0.1;

/// How long a start lasts at most: without a probe, and while the probe has not succeeded.
const UNPROBED_START_TIMEOUT: Duration = Duration::from_secs(30);
const FAILING_START_TIMEOUT: Duration = Duration::from_secs(300);

struct ElasticContainer {
    pid: u32,
    cgroup: Cgroup,
    cpu: CpuGroup,
    /// The service's own limit, from `cpus:`.
    own_max: Option<f64>,
    has_started: bool,
    /// Whether the service is YaCy, which gets no quota.
    is_crawler: bool,
    usage: CpuUsage,
}

impl ElasticContainer {
    fn of(pid: u32) -> io::Result<Self> {
        let cgroup = cgroup_of(pid)?;
        let cpu = CpuGroup::of_container(cgroup.folder());
        Ok(Self {
            pid,
            cgroup,
            cpu,
            own_max: None,
            has_started: false,
            is_crawler: false,
            usage: CpuUsage::default(),
        })
    }

    fn floor(&self) -> f64 {
        FLOOR.min(self.own_max.unwrap_or(FLOOR))
    }
}

#[derive(Default)]
pub(super) struct ElasticServices {
    /// The services that are throttled, or will be once they have started.
    throttled: BTreeMap<ServiceName, ElasticContainer>,
    /// The first process of each other service that is known to have its own limit.
    released: BTreeMap<ServiceName, u32>,
}

impl ElasticServices {
    /// Measures the services to throttle. All others get their own limit back, also from an earlier daemon's quota.
    pub fn observe(&mut self, wanted: &Wanted<'_>, now: Instant, errors: &mut Vec<String>) {
        let mut before = std::mem::take(&mut self.throttled);
        self.released.retain(|name, _| wanted.running.iter().any(|service| service.name == *name));
        for service in &wanted.running {
            let known = before.remove(&service.name).filter(|container| container.pid == service.pid);
            if let Err(e) = self.observe_one(wanted, service, known, now)
                && !is_gone(&e)
            {
                errors.push(quota_error(&service.name, &e));
            }
        }
    }

    fn observe_one(
        &mut self,
        wanted: &Wanted<'_>,
        service: &RunningService,
        known: Option<ElasticContainer>,
        now: Instant,
    ) -> io::Result<()> {
        let spec = wanted.home.services.get(&service.name);
        let own_max = spec.and_then(|spec| spec.cpus_max);
        let is_elastic = spec.is_some_and(|spec| spec.heat == HeatClass::Elastic);

        if !is_elastic || !wanted.throttles() || service.stopping {
            if self.released.get(&service.name) != Some(&service.pid) {
                // A service without a control group was never throttled.
                if let Ok(container) = ElasticContainer::of(service.pid) {
                    container.cpu.release(own_max)?;
                }
                self.released.insert(service.name.clone(), service.pid);
            }
            return Ok(());
        }

        self.released.remove(&service.name);
        let mut container = match known {
            Some(container) => container,
            None => ElasticContainer::of(service.pid)?,
        };
        container.own_max = own_max;
        container.is_crawler = spec.is_some_and(is_crawler);
        container.usage.record(Some(Duration::from_nanos(container.cgroup.cpu_ns()?)), now);

        let age = || ProcessStat::of(service.pid).map_or(Duration::ZERO, |stat| stat.age());
        container.has_started = container.has_started || has_started(service.healthy, age());
        if !container.has_started || container.is_crawler {
            container.cpu.release(own_max)?;
        }
        self.throttled.insert(service.name.clone(), container);
        Ok(())
    }

    /// The services to throttle now.
    pub fn names(&self) -> Vec<ServiceName> {
        self.throttled
            .iter()
            .filter(|(_, container)| container.has_started && !container.is_crawler)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The cores that YaCy has used.
    pub fn crawlers_used(&self) -> f64 {
        self.throttled.values().filter(|it| it.is_crawler).map(|it| it.usage.consumer(0.0, 0.0).used).sum()
    }

    /// Returns one of [`Self::names`] as a consumer, on a machine with this many cores.
    pub fn consumer(&self, name: &ServiceName, cores: f64) -> Consumer {
        let container = &self.throttled[name];
        container.usage.consumer(container.floor(), container.own_max.unwrap_or(cores).min(cores))
    }

    pub fn grant(&mut self, name: &ServiceName, cores: f64, errors: &mut Vec<String>) {
        let Some(container) = self.throttled.get_mut(name) else { return };
        container.usage.granted = cores;
        if let Err(e) = container.cpu.throttle(cores) {
            errors.push(quota_error(name, &e));
        }
    }

    /// Returns the quota to which each service is throttled if the daemon dies.
    pub fn floors(&self) -> Vec<(PathBuf, f64)> {
        self.throttled
            .values()
            .map(|container| (container.cpu.folder().to_owned(), container.floor()))
            .collect()
    }
}

pub(super) fn is_crawler(spec: &ServiceSpec) -> bool {
    spec.heat == HeatClass::Elastic && matches!(spec.recipe, Some(RecipeSpec::Yacy(_)))
}

fn has_started(healthy: Option<bool>, age: Duration) -> bool {
    match healthy {
        Some(true) => true,
        Some(false) => age >= FAILING_START_TIMEOUT,
        None => age >= UNPROBED_START_TIMEOUT,
    }
}

fn quota_error(service: &ServiceName, error: &io::Error) -> String {
    format!("{service}: can't set its share of the processor: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_ends_with_the_first_good_probe_or_after_its_time() {
        let after = |healthy, seconds| has_started(healthy, Duration::from_secs(seconds));
        assert!(after(Some(true), 1) && after(None, 30) && after(Some(false), 300));
        assert!(!after(None, 29) && !after(Some(false), 299));
    }
}
