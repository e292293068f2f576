//! Filler: work that is done for its heat. [`Filler`] runs in the daemon and sets the quotas. Two child processes end
//! their part when its orders stop: the watch, which has the daemon's priority, and the plain load, which has the lowest.

mod boinc;
mod child;
mod elastic;
mod feedback;
mod load;
mod order;
pub mod process;
mod process_stat;
mod usage;
mod wanted;

pub use wanted::{Filling, RunningService, Wanted};

use boinc::Boinc;
use child::{ChildRole, FillerChild};
use elastic::ElasticServices;
use feedback::{Appetite, Consumer, Feedback, Moment};
use order::FillerOrder;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_host::paths::Paths;
use thermidor_machine::filler_floors::FloorsFile;
use thermidor_model::ServiceName;
use thermidor_model::heat::ByClass;
use thermidor_model::spec::{FillerSpec, HeatClass};
use thermidor_services::docker::Engine;
use usage::CpuUsage;

/// How long the process of the plain load stays without work.
const LOAD_STAYS: Duration = Duration::from_secs(10);

/// The filler of this radiator. When it is dropped, everything ends as if the daemon had died.
pub struct Filler {
    feedback: Feedback,
    elastic: ElasticServices,
    boinc: Boinc,
    floors: FloorsFile,
    watch: FillerChild,
    load: FillerChild,
    load_usage: CpuUsage,
    load_wanted_at: Option<Instant>,
    load_trouble: Option<String>,
}

impl Filler {
    /// Starts nothing.
    pub fn new(engine: Engine, paths: Paths) -> Self {
        Self {
            feedback: Feedback::default(),
            elastic: ElasticServices::default(),
            boinc: Boinc::new(engine, &paths),
            floors: FloorsFile::new(&paths),
            watch: FillerChild::new(ChildRole::Watch),
            load: FillerChild::new(ChildRole::Load),
            load_usage: CpuUsage::default(),
            load_wanted_at: None,
            load_trouble: None,
        }
    }

    /// Starts its children from this `thermidor`, not from the program that runs.
    #[must_use]
    pub fn with_program(mut self, program: PathBuf) -> Self {
        self.watch.program = Some(program.clone());
        self.load.program = Some(program);
        self
    }

    /// The processor time of plain load and BOINC so far, for [`PowerMeter::count_filler`].
    ///
    /// [`PowerMeter::count_filler`]: crate::sensor::PowerMeter::count_filler
    pub fn cpu(&self) -> Duration {
        self.load.cpu().unwrap_or_default() + self.boinc.cpu().unwrap_or_default()
    }

    /// Adjusts all filler. Call it about every 2 s from the control loop itself: 20 s after the last call, filler ends.
    /// Call it also if the home declares none, which costs nothing: what an earlier declaration has left is undone.
    /// It does not wait for the container engine.
    pub async fn follow(&mut self, wanted: Wanted<'_>) -> Filling {
        let now = Instant::now();
        let mut troubles = Vec::new();
        self.elastic.observe(&wanted, now, &mut troubles);
        let queue = queue(&wanted, self.elastic.names());
        let cores = f64::from(wanted.measured.cores.max(1));
        self.load_usage.note(self.load.cpu(), now);
        let (load, boinc) = (self.load_usage.consumer(0.0, cores), self.boinc.observe(&wanted, cores, now));
        let consumer = |entry: &FillerSpec| match entry {
            FillerSpec::Service(name) => self.elastic.consumer(name, cores),
            FillerSpec::Boinc { .. } => boinc,
            FillerSpec::Load if self.load_trouble.is_some() => Consumer { appetite: Appetite::Sated, ..load },
            FillerSpec::Load => Consumer { appetite: Appetite::Hungry, ..load },
        };
        let consumers: Vec<Consumer> = queue.iter().map(consumer).collect();
        let moment = moment(&wanted);
        let quotas = self.feedback.step(&moment, &consumers);

        let (mut load_cores, mut boinc_cores) = (0.0, 0.0);
        for (entry, quota) in queue.iter().zip(quotas) {
            match entry {
                FillerSpec::Service(name) => self.elastic.grant(name, quota, &mut troubles),
                FillerSpec::Boinc { .. } => boinc_cores = quota,
                FillerSpec::Load => load_cores = quota,
            }
        }
        self.boinc.follow(&wanted, boinc_cores, load.used, now, &mut troubles).await;
        let order = FillerOrder {
            floors: self.elastic.floors().into_iter().chain(self.boinc.floor()).collect(),
            lease: self.boinc.lease(),
            element: wanted.element.clone(),
            ..FillerOrder::default()
        };
        troubles.extend(self.floors.keep(&order.floors).err().map(|e| format!("{e:#}")));
        let has_to_watch = !order.floors.is_empty() || order.lease.is_some() || order.element.is_some();
        troubles.extend(self.watch.follow(has_to_watch.then_some(order)).await.err().map(|e| e.to_string()));
        self.load_trouble = self.make_load(load_cores, now).await.err();
        troubles.extend(self.load_trouble.clone());
        let meter_fails = !wanted.measured.is_known && wanted.measured.trouble.is_some();

        Filling {
            given: given(&wanted, moment.watts_of(boinc.used), moment.watts_of(load.used)),
            steady_w: moment.steady_w(&consumers),
            reachable_w: if meter_fails { moment.measured_w } else { moment.reachable_w(&consumers) },
            element_is_watched: wanted.element.is_some() && self.watch.has_answered(),
            troubles,
        }
    }

    async fn make_load(&mut self, cores: f64, now: Instant) -> Result<(), String> {
        if cores > 0.0 {
            self.load_wanted_at = Some(now);
        }
        self.load_usage.granted = cores;
        let stays = self.load_wanted_at.is_some_and(|at| now.duration_since(at) < LOAD_STAYS);
        self.load
            .follow(stays.then(|| FillerOrder { load_cores: cores, ..FillerOrder::default() }))
            .await
            .map_err(|e| e.to_string())
    }
}

/// Who gets cores, the first first: elastic services that `filler:` does not name, what it names, plain load.
fn queue(wanted: &Wanted<'_>, throttled: Vec<ServiceName>) -> Vec<FillerSpec> {
    let declared = &wanted.home.heating.filler;
    let throttled: Vec<FillerSpec> = throttled.into_iter().map(FillerSpec::Service).collect();
    let unnamed = throttled.iter().filter(|service| !declared.contains(service));
    let is_here = |entry: &&FillerSpec| match entry {
        FillerSpec::Service(_) => throttled.contains(entry),
        _ => wanted.has_target,
    };
    let mut queue: Vec<FillerSpec> = unnamed.chain(declared.iter().filter(is_here)).cloned().collect();
    queue.sort_by_key(|entry| *entry == FillerSpec::Load);
    queue
}

fn moment(wanted: &Wanted<'_>) -> Moment {
    let (full_w, idle_w) = wanted.radiator.map_or((0.0, 0.0), |spec| (spec.power_w, spec.heating.idle_w));
    let is_known = wanted.measured.is_known && wanted.radiator.is_some();
    let aim_w = if wanted.has_target { wanted.computer_w } else { wanted.limit_w };
    Moment {
        wanted_w: if is_known { aim_w.max(0.0).min(wanted.limit_w) } else { 0.0 },
        measured_w: wanted.measured.power_w,
        busy_cores: wanted.measured.busy_cores,
        cores: f64::from(wanted.measured.cores.max(1)),
        idle_w,
        full_w,
    }
}

fn given(wanted: &Wanted<'_>, boinc_w: f64, load_w: f64) -> ByClass {
    let is_elastic = |name: &ServiceName| {
        wanted.home.services.get(name).is_some_and(|service| service.heat == HeatClass::Elastic)
    };
    let all_w = wanted.measured.power_w;
    let elastic = wanted.measured.service_w.iter().filter(|(name, _)| is_elastic(name));
    let useful_work = elastic.fold(boinc_w, |sum, (_, watts)| sum + watts).min(all_w);
    let plain_load = load_w.min(all_w - useful_work);
    ByClass { services: all_w - useful_work - plain_load, useful_work, plain_load, element: 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::SecretName;
    use thermidor_model::testing::home_spec;
    use thermidor_radiator::Measured;

    #[test]
    fn unnamed_services_come_first_and_plain_load_last() {
        let name = |text: &str| ServiceName::new(text).unwrap();
        let service = |text: &str| FillerSpec::Service(name(text));
        let boinc = FillerSpec::Boinc { project: SecretName("url".into()), key: SecretName("key".into()) };
        let mut home = home_spec(1);
        home.heating.filler = vec![FillerSpec::Load, boinc.clone(), service("elsewhere"), service("batch")];
        let wanted = Wanted {
            home: &home,
            radiator: None,
            has_target: true,
            computer_w: 0.0,
            limit_w: 0.0,
            measured: &Measured::default(),
            running: vec![],
            boinc: None,
            element: None,
        };
        assert_eq!(
            queue(&wanted, vec![name("batch"), name("search")]),
            [service("search"), boinc, service("batch"), FillerSpec::Load]
        );
    }

    #[test]
    fn without_a_target_elastic_services_keep_a_limit_and_no_other_filler_runs() {
        let mut home = home_spec(1);
        home.heating.filler = vec![FillerSpec::Load];
        let measured = Measured { is_known: true, ..Measured::default() };
        let limited = |limit_w| Wanted {
            home: &home,
            radiator: home.radiators.values().next(),
            has_target: false,
            computer_w: 0.0,
            limit_w,
            measured: &measured,
            running: vec![],
            boinc: None,
            element: None,
        };
        assert!(!limited(250.0).throttles() && limited(60.0).throttles());
        assert_eq!(moment(&limited(60.0)).wanted_w, 60.0);
        let batch = ServiceName::new("batch").unwrap();
        assert_eq!(queue(&limited(60.0), vec![batch.clone()]), [FillerSpec::Service(batch)]);
    }
}
