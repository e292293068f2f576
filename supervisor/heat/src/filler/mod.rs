//! Filler: work that is done for its heat. [`Filler`] runs in the daemon and sets the quotas. Two child processes end
//! their part when its orders stop: the watch, which has the daemon's priority, and the plain load, which has the
//! lowest.

mod child;
mod container;
mod crawling;
mod elastic;
mod feedback;
mod lanes;
mod load;
pub mod process;
mod process_stat;
mod usage;
mod wanted;

pub use wanted::{Filling, RunningService, Wanted};

use crate::shared::{Lane, LaneShare, SharedHeat};
use child::{ChildRole, FillerChild};
use container::FillerWorker;
use crawling::Crawling;
use elastic::{ElasticServices, is_crawler};
use feedback::{Appetite, Consumer, Feedback, Moment};
use lanes::JobLanes;
use process::FillerOrder;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_host::paths::Paths;
use thermidor_machine::filler_floors::FloorsFile;
use thermidor_model::ServiceName;
use thermidor_model::heat::ByClass;
use thermidor_model::spec::{FillerSpec, HeatClass};
use thermidor_services::docker::Engine;
use thermidor_services::recipe::{self, boinc};
use usage::CpuUsage;

/// How long the process of the plain load stays without work.
const LOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The filler of this radiator. When it is dropped, everything ends as if the daemon had died.
pub struct Filler {
    feedback: Feedback,
    elastic: ElasticServices,
    engine: Engine,
    paths: Paths,
    /// The workers that are declared, or not removed yet.
    workers: BTreeMap<ServiceName, FillerWorker>,
    lanes: JobLanes,
    crawling: Crawling,
    floors: FloorsFile,
    watch: FillerChild,
    load: FillerChild,
    load_usage: CpuUsage,
    load_wanted_at: Option<Instant>,
    load_error: Option<String>,
}

impl Filler {
    /// Makes the filler, without starting any process.
    pub fn new(engine: Engine, paths: Paths) -> Self {
        let installed_worker =
            |name: ServiceName| (name.clone(), FillerWorker::new(engine.clone(), &paths, name));
        Self {
            feedback: Feedback::default(),
            elastic: ElasticServices::default(),
            workers: recipe::worker::installed(&paths).into_iter().map(installed_worker).collect(),
            lanes: JobLanes::default(),
            crawling: Crawling::default(),
            floors: FloorsFile::new(&paths),
            watch: FillerChild::new(ChildRole::Watch),
            load: FillerChild::new(ChildRole::Load),
            load_usage: CpuUsage::default(),
            load_wanted_at: None,
            load_error: None,
            engine,
            paths,
        }
    }

    /// Shares the filler's decisions with the tasks that run jobs and steer YaCy.
    #[must_use]
    pub fn sharing(mut self, shared: SharedHeat) -> Self {
        self.lanes.shared = shared;
        self
    }

    /// Starts the children from this `thermidor`, instead of the running program.
    #[must_use]
    pub fn with_program(mut self, program: PathBuf) -> Self {
        self.watch.program = Some(program.clone());
        self.load.program = Some(program);
        self
    }

    /// The processor time of plain load, workers and jobs so far, for [`PowerMeter::count_filler`].
    ///
    /// [`PowerMeter::count_filler`]: crate::sensor::PowerMeter::count_filler
    pub fn cpu(&self) -> Duration {
        self.load.cpu().unwrap_or_default()
            + self.workers.values().filter_map(FillerWorker::cpu).sum::<Duration>()
            + self.lanes.cpu()
    }

    /// Adjusts all filler, without waiting for the container engine.
    ///
    /// Call it about every 2 s from the control loop itself: filler ends 20 s after the last call. Call it even if the
    /// home declares no filler, which costs nothing, and undoes what an earlier declaration has left.
    pub async fn follow(&mut self, wanted: Wanted<'_>) -> Filling {
        let now = Instant::now();
        let mut errors = Vec::new();
        self.elastic.observe(&wanted, now, &mut errors);
        self.adopt_workers(&wanted);

        // Each consumer's use during the last round is measured.
        let queue = queue(&wanted, self.elastic.names());
        let cores = f64::from(wanted.measured.cores.max(1));
        self.load_usage.record(self.load.cpu(), now);
        let load = self.load_usage.consumer(0.0, cores);
        let lanes =
            [Lane::Home, Lane::Friends, Lane::Anyway].map(|lane| self.lanes.observe(lane, cores, now));
        let workers: BTreeMap<ServiceName, Consumer> = self
            .workers
            .iter_mut()
            .map(|(name, worker)| (name.clone(), worker.observe(&wanted, cores, now)))
            .collect();

        // The feedback loop turns that use into the next quotas.
        let consumer = |entry: &Taker| match entry {
            Taker::Service(name) => self.elastic.consumer(name, cores),
            Taker::Lane(lane) => lanes[*lane as usize],
            Taker::Worker(name) => workers[name],
            Taker::Load if self.load_error.is_some() => Consumer { appetite: Appetite::Sated, ..load },
            Taker::Load => Consumer { appetite: Appetite::Hungry, ..load },
        };
        let consumers: Vec<Consumer> = queue.iter().map(consumer).collect();
        let moment = moment(&wanted);
        let quotas = self.feedback.step(&moment, &consumers);

        let position_of = |taker: Taker| queue.iter().position(|entry| *entry == taker);
        let quota = |taker| position_of(taker).map_or(0.0, |at| quotas[at]);
        for name in self.elastic.names() {
            self.elastic.grant(&name, quota(Taker::Service(name.clone())), &mut errors);
        }
        for (name, worker) in &mut self.workers {
            worker.follow(&wanted, quota(Taker::Worker(name.clone())), load.used, now, &mut errors).await;
        }

        for lane in [Lane::Home, Lane::Friends, Lane::Anyway] {
            let ahead = consumers
                .iter()
                .take(position_of(Taker::Lane(lane)).unwrap_or(0))
                .map(|it| it.used)
                .sum::<f64>();
            let core_w = moment.watts_per_core();
            let is_forbidden = wanted.limit_w <= 0.0;
            let (cores, room_cores) = match lane {
                Lane::Anyway if wanted.radiator.is_some_and(|it| wanted.limit_w >= it.power_w) => {
                    (cores, cores)
                }
                Lane::Anyway => {
                    let spare = (wanted.limit_w - moment.steady_w(&consumers)) / core_w;
                    let allowed = (lanes[lane as usize].used + spare).clamp(0.0, cores);
                    (allowed, allowed)
                }
                _ => (quota(Taker::Lane(lane)), self.feedback.cores - ahead),
            };
            let given = LaneShare { core_w, cores, room_cores, is_forbidden, ..LaneShare::default() };
            if let Err(e) = self.lanes.grant(lane, given) {
                errors.push(format!("can't set the quota of jobs: {e}"));
            }
        }

        let load_cores = quota(Taker::Load);
        let crawlers_w = moment.watts_of(self.elastic.crawlers_used());
        let steady_w = moment.steady_w(&consumers) - crawlers_w;
        self.steer_crawlers(&wanted, moment.wanted_w - steady_w, steady_w + crawlers_w > wanted.limit_w, now);

        self.order_watch(&wanted, &mut errors).await;
        self.load_error = self.make_load(load_cores, now).await.err();
        errors.extend(self.load_error.clone());

        let useful_cores: f64 = workers.values().chain(&lanes).map(|consumer| consumer.used).sum();
        let meter_fails = !wanted.measured.is_known && wanted.measured.problem.is_some();
        Filling {
            given: given(&wanted, moment.watts_of(useful_cores), moment.watts_of(load.used)),
            steady_w,
            reachable_w: if meter_fails { moment.measured_w } else { moment.reachable_w(&consumers) },
            element_is_watched: wanted.element.is_some() && self.watch.has_answered(),
            errors,
        }
    }

    /// Adds the newly declared workers, and forgets those of which nothing is left.
    fn adopt_workers(&mut self, wanted: &Wanted<'_>) {
        self.workers.retain(|name, worker| !worker.is_gone() || wanted.workers.contains_key(name));
        for name in wanted.workers.keys() {
            self.workers
                .entry(name.clone())
                .or_insert_with(|| FillerWorker::new(self.engine.clone(), &self.paths, name.clone()));
        }
    }

    /// Saves the floors, and sends the watch all that it must end if the daemon dies.
    async fn order_watch(&mut self, wanted: &Wanted<'_>, troubles: &mut Vec<String>) {
        let of_workers = self.workers.values().filter_map(FillerWorker::floor);
        let order = FillerOrder {
            floors: self.elastic.floors().into_iter().chain(of_workers).chain(self.lanes.floors()).collect(),
            lease: self.workers.values().find_map(FillerWorker::lease),
            element: wanted.element.clone(),
            ..FillerOrder::default()
        };
        if let Err(e) = self.floors.keep(&order.floors) {
            troubles.push(format!("{e:#}"));
        }

        let has_to_watch = !order.floors.is_empty() || order.lease.is_some() || order.element.is_some();
        if let Err(e) = self.watch.follow(has_to_watch.then_some(order)).await {
            troubles.push(e.to_string());
        }
    }

    fn steer_crawlers(&mut self, wanted: &Wanted<'_>, missing_w: f64, is_over_limit: bool, now: Instant) {
        let crawls = !wanted.throttles() || self.crawling.decide(missing_w, is_over_limit, now);
        let here = wanted.running.iter().map(|service| &service.name);
        let steered = here.filter(|name| wanted.home.services.get(*name).is_some_and(is_crawler));
        self.lanes.shared.lock().crawls = steered.map(|name| (name.clone(), crawls)).collect();
    }

    async fn make_load(&mut self, cores: f64, now: Instant) -> Result<(), String> {
        if cores > 0.0 {
            self.load_wanted_at = Some(now);
        }
        self.load_usage.granted = cores;
        let stays = self.load_wanted_at.is_some_and(|at| now.duration_since(at) < LOAD_IDLE_TIMEOUT);
        self.load
            .follow(stays.then(|| FillerOrder { load_cores: cores, ..FillerOrder::default() }))
            .await
            .map_err(|e| e.to_string())
    }
}

/// A receiver of a quota.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Taker {
    Lane(Lane),
    Service(ServiceName),
    Worker(ServiceName),
    Load,
}

/// Returns the takers in the order in which they get cores: the home's jobs, elastic services that `filler:` does
/// not name, friends' jobs, what `filler:` names, and plain load.
fn queue(wanted: &Wanted<'_>, throttled: Vec<ServiceName>) -> Vec<Taker> {
    let home = wanted.home;
    let declared = &home.heating.filler;
    let unnamed = throttled.iter().filter(|name| !declared.contains(&FillerSpec::Service((*name).clone())));

    let mut queue = Vec::new();
    if home.jobs_service().is_some() {
        queue.push(Taker::Lane(Lane::Home));
    }
    queue.extend(unnamed.cloned().map(Taker::Service));
    if !home.heating.lending.is_empty() {
        queue.push(Taker::Lane(Lane::Friends));
    }
    queue.extend(declared.iter().map(|entry| match entry {
        FillerSpec::Service(name) => Taker::Service(name.clone()),
        FillerSpec::Boinc { .. } => Taker::Worker(boinc::name()),
        FillerSpec::Worker(spec) => Taker::Worker(spec.name.clone()),
        FillerSpec::Load => Taker::Load,
    }));

    queue.retain(|taker| match taker {
        Taker::Service(name) => throttled.contains(name),
        _ => wanted.has_target,
    });
    queue.sort_by_key(|taker| *taker == Taker::Load);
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

fn given(wanted: &Wanted<'_>, work_w: f64, load_w: f64) -> ByClass {
    let is_elastic = |name: &ServiceName| {
        wanted.home.services.get(name).is_some_and(|service| service.heat == HeatClass::Elastic)
    };

    let all_w = wanted.measured.power_w;
    let elastic = wanted.measured.service_w.iter().filter(|(name, _)| is_elastic(name));
    let useful_work = elastic.fold(work_w, |sum, (_, watts)| sum + watts).min(all_w);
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
        home.heating.filler = vec![FillerSpec::Load, boinc, service("elsewhere"), service("batch")];
        let wanted = Wanted {
            home: &home,
            radiator: None,
            has_target: true,
            computer_w: 0.0,
            limit_w: 0.0,
            measured: &Measured::default(),
            running: vec![],
            workers: BTreeMap::new(),
            element: None,
        };

        assert_eq!(
            queue(&wanted, vec![name("batch"), name("search")]),
            [
                Taker::Service(name("search")),
                Taker::Worker(name("boinc")),
                Taker::Service(name("batch")),
                Taker::Load
            ]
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
            workers: BTreeMap::new(),
            element: None,
        };

        assert!(!limited(250.0).throttles() && limited(60.0).throttles());
        assert_eq!(moment(&limited(60.0)).wanted_w, 60.0);
        let batch = ServiceName::new("batch").unwrap();
        assert_eq!(queue(&limited(60.0), vec![batch.clone()]), [Taker::Service(batch)]);
    }
}
