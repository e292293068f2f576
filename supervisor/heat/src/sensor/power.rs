//! The power that a radiator's computing takes, in watts: from the processor's own energy counters (RAPL), else from
//! the declared idle and full power and the share of its cores that is busy. All of it becomes heat.

use procfs::{FromRead, FromReadSI, KernelStats, Meminfo, ProcError};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use thermidor_model::heat::Diagnosis;
use thermidor_radiator::Measured;

/// Clock ticks of `/proc/stat` per second: fixed at 100 for user space on Linux.
const TICKS_PER_S: f64 = 100.0;

/// How often the cores are counted, which reads several files of the control groups.
const CORE_COUNT_INTERVAL: Duration = Duration::from_secs(60);

/// A machine whose cores are busy for less than this share of the time is at rest.
const REST_SHARE_MAX: f64 = 0.05;

const COUNTERS_DOUBTED: &str = "the processor's energy counters show far less than `power` at this load, so the power \
                                is computed from the busy cores";
const COUNTERS_HINT: &str = "check `power` and `idle` with a meter at the socket";

/// The counters are judged only when this much more of the cores is busy than at their quietest.
const LOAD_MIN: f64 = 0.1;
/// A machine that was never quieter than this is compared with 0 W: its last cores may well cost little.
const QUIET_MAX: f64 = 0.25;
/// Counters are doubted below the first share of the declared rise, and trusted again from the second. Good counters
/// show less than all of it, because they miss the power supply's losses and the fans.
const DOUBTED_BELOW: f64 = 1.0 / 4.0;
const TRUSTED_FROM: f64 = 1.0 / 3.0;

/// Why the power is unknown.
#[derive(Debug, thiserror::Error)]
pub enum PowerError {
    #[error("can't read {path}")]
    Read {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error("{path} does not contain a number: `{text}`")]
    Garbage {
        path: String,
        /// What the file contains instead.
        text: String,
    },
}

fn read(path: &Path) -> Result<String, PowerError> {
    std::fs::read_to_string(path)
        .map_err(|source| PowerError::Read { path: path.display().to_string(), source })
}

fn unreadable(path: &Path, error: ProcError) -> PowerError {
    PowerError::Read { path: path.display().to_string(), source: io::Error::other(error) }
}

fn read_number(path: &Path) -> Result<u64, PowerError> {
    let text = read(path)?;
    let garbage = |_| PowerError::Garbage { path: path.display().to_string(), text: text.trim().to_string() };
    text.trim().parse().map_err(garbage)
}

/// One energy counter.
#[derive(Debug)]
struct Zone {
    /// The zone's name, such as `package-0`, `dram` or `psys`. It is empty if it is unknown.
    name: String,
    is_part: bool,
    counter: PathBuf,
    wraps_at_uj: u64,
}

impl Zone {
    fn at(path: &Path) -> Option<Self> {
        let number = path.file_name()?.to_str()?.strip_prefix("intel-rapl:")?;
        let counter = path.join("energy_uj");
        read_number(&counter).ok()?;
        Some(Self {
            name: read(&path.join("name")).map(|name| name.trim().to_owned()).unwrap_or_default(),
            is_part: number.contains(':'),
            wraps_at_uj: read_number(&path.join("max_energy_range_uj")).ok()?,
            counter,
        })
    }

    /// Whether the zone counts the whole machine, which only some firmware does.
    fn is_whole(&self) -> bool {
        self.name == "psys"
    }

    /// Whether the zone is one of the parts that add up: a processor package, or the memory, which no package
    /// contains.
    fn is_disjoint(&self) -> bool {
        !self.is_whole() && (!self.is_part || self.name == "dram")
    }
}

/// The energy counters of the whole machine and of its parts.
#[derive(Debug)]
pub struct Rapl(Vec<Zone>);

impl Rapl {
    /// Finds the counters below a sysfs root (`/sys`). Returns `None` if there are none, or only root can read them.
    pub fn find(sysfs: &Path) -> Option<Self> {
        let entries = std::fs::read_dir(sysfs.join("class/powercap")).ok()?;
        let mut zones: Vec<Zone> = entries.filter_map(|entry| Zone::at(&entry.ok()?.path())).collect();
        let has_counted = |zone: &Zone| read_number(&zone.counter).is_ok_and(|uj| uj > 0);
        zones.retain(|zone| zone.is_disjoint() || (zone.is_whole() && has_counted(zone)));
        zones.sort_by(|a, b| a.counter.cmp(&b.counter));
        (!zones.is_empty()).then_some(Self(zones))
    }

    fn counters(&self) -> Result<Vec<u64>, PowerError> {
        self.0.iter().map(|zone| read_number(&zone.counter)).collect()
    }

    /// Returns the energy between two readings. Some firmware counts less for the whole machine than its parts take.
    fn joules(&self, before: &[u64], after: &[u64]) -> f64 {
        let mut whole_j = 0.0_f64;
        let mut parts_j = 0.0;
        for ((zone, b), a) in self.0.iter().zip(before).zip(after) {
            let uj = if a >= b { a - b } else { (zone.wraps_at_uj.saturating_sub(*b)).saturating_add(*a) };
            if zone.is_whole() {
                whole_j = whole_j.max(uj as f64 / 1e6);
            } else {
                parts_j += uj as f64 / 1e6;
            }
        }
        whole_j.max(parts_j)
    }
}

/// The machine's power between two readings.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Power {
    pub watts: f64,
    /// The time for which the cores were busy, all added up.
    pub busy: Duration,
    /// Whether energy counters measured it; otherwise it is computed from the busy time.
    pub measured: bool,
}

/// Measures a radiator's power.
#[derive(Debug)]
pub struct PowerMeter {
    rapl: Option<Rapl>,
    procfs: PathBuf,
    shared: bool,
    idle_w: f64,
    /// The least that the energy counters have shown at rest, which is the part of `idle_w` that they see.
    counted_at_rest_w: Option<f64>,
    check: CounterCheck,
    is_checked: bool,
    /// Filler's processor time at the last measurement, and now.
    filler_cpu: (Duration, Duration),
    last: Option<EnergySample>,
    last_cpu: Option<(Instant, BTreeMap<ServiceName, Duration>)>,
    /// The number of cores, and when they were counted.
    cores: Option<(u32, Instant)>,
}

#[derive(Debug)]
struct EnergySample {
    at: Instant,
    counters: Vec<u64>,
    ticks: Ticks,
}

impl PowerMeter {
    /// Reads below `sysfs` and `procfs`, which are `/sys` and `/proc` except in tests.
    pub fn new(sysfs: &Path, procfs: &Path) -> Self {
        Self {
            rapl: Rapl::find(sysfs),
            procfs: procfs.to_path_buf(),
            shared: false,
            idle_w: 0.0,
            counted_at_rest_w: None,
            check: CounterCheck::default(),
            is_checked: false,
            filler_cpu: (Duration::ZERO, Duration::ZERO),
            last: None,
            last_cpu: None,
            cores: None,
        }
    }

    /// Makes a meter for the machine that this runs on.
    pub fn of_this_machine() -> Self {
        Self::new(Path::new("/sys"), Path::new("/proc"))
    }

    /// Whether other radiators share this machine (a demo): then only the processor time of this radiator's services
    /// and filler counts, otherwise each room would be warmed by all of them.
    #[must_use]
    pub fn shared(mut self, shared: bool) -> Self {
        self.shared = shared;
        self
    }

    /// Sets the machine's power without any work.
    #[must_use]
    pub fn with_idle(mut self, idle_w: f64) -> Self {
        self.idle_w = idle_w;
        self
    }

    /// Sets whether counters that don't follow the load are ignored. Radiators that make heat need this, because they
    /// steer by the result, and their `power` has to be right.
    pub fn check_counters(&mut self, is_checked: bool) {
        self.is_checked = is_checked;
    }

    /// Takes the processor time that filler other than services has used so far. Call it before each measurement.
    pub fn count_filler(&mut self, cpu: Duration) {
        self.filler_cpu.1 = cpu;
    }

    /// Returns the power and the services' shares since the last call. `cpu` is the processor time that each service
    /// has used so far.
    pub fn measure(&mut self, declared_w: f64, cpu: &BTreeMap<ServiceName, Duration>) -> Measured {
        self.measure_at(Instant::now(), declared_w, cpu)
    }

    pub(super) fn measure_at(
        &mut self,
        now: Instant,
        declared_w: f64,
        cpu: &BTreeMap<ServiceName, Duration>,
    ) -> Measured {
        self.cores.take_if(|(_, at)| now.saturating_duration_since(*at) >= CORE_COUNT_INTERVAL);
        let count = || (std::thread::available_parallelism().map_or(1, |n| n.get() as u32), now);
        let cores = self.cores.get_or_insert_with(count).0;
        let mut measured = Measured { cores, ..Measured::default() };
        match memory_free_bytes(&self.procfs.join("meminfo")) {
            Ok(bytes) => measured.memory_free_bytes = bytes,
            Err(error) => measured.problem = Some(error.to_string().into()),
        }

        let before = self.last_cpu.replace((now, cpu.clone()));
        let (since, before) = before.unwrap_or((now, BTreeMap::new()));
        // A container that is new or was restarted has no share yet.
        let used_cpu = |(name, time): (&ServiceName, &Duration)| {
            Some((name.clone(), time.checked_sub(*before.get(name)?).unwrap_or_default()))
        };
        let used_cpu: BTreeMap<ServiceName, Duration> = cpu.iter().filter_map(used_cpu).collect();

        let filler = self.filler_cpu.1.saturating_sub(self.filler_cpu.0);
        self.filler_cpu.0 = self.filler_cpu.1;
        let elapsed = now.saturating_duration_since(since);
        let power = if self.shared {
            let busy = filler + used_cpu.values().sum::<Duration>();
            let watts = self.idle_w + cpu_watts(self.range_w(declared_w), busy, elapsed, cores);
            Ok((!elapsed.is_zero()).then_some(Power { watts, busy, measured: false }))
        } else {
            self.sample(declared_w, now)
        };

        match power {
            Ok(Some(power)) => {
                if self.rapl.is_some() && !self.shared && !power.measured {
                    measured.problem = Some(Diagnosis::new(COUNTERS_DOUBTED, COUNTERS_HINT));
                }
                measured.is_known = true;
                measured.is_metered = power.measured;
                measured.power_w = power.watts;
                measured.busy_cores = power.busy.as_secs_f64() / elapsed.as_secs_f64().max(0.001);
                measured.service_w =
                    service_watts((power.watts - self.idle_w).max(0.0), power.busy, &used_cpu);
            }
            Ok(None) => measured.power_w = self.idle_w,
            Err(error) => measured.problem = Some(error.to_string().into()),
        }
        measured
    }

    /// Returns what full load adds to the idle power.
    fn range_w(&self, declared_w: f64) -> f64 {
        (declared_w - self.idle_w).max(0.0)
    }

    /// Returns the power since the last call, or `None` at the first call.
    pub fn sample(&mut self, declared_w: f64, now: Instant) -> Result<Option<Power>, PowerError> {
        let counters = match &self.rapl {
            Some(rapl) => rapl.counters()?,
            None => vec![],
        };
        let sample = EnergySample { at: now, counters, ticks: Ticks::read(&self.procfs.join("stat"))? };
        let before = self.last.replace(sample);
        let (Some(before), Some(after)) = (before, &self.last) else { return Ok(None) };

        let seconds = now.saturating_duration_since(before.at).as_secs_f64();
        let (busy, all) = after.ticks.since(&before.ticks);
        if seconds <= 0.0 || all == 0 {
            return Ok(None);
        }

        let busy_time = Duration::from_secs_f64(busy as f64 / TICKS_PER_S);
        let counted_w =
            self.rapl.as_ref().map(|rapl| rapl.joules(&before.counters, &after.counters) / seconds);
        let busy_share = busy as f64 / all as f64;

        let range_w = self.range_w(declared_w);
        let is_doubted =
            counted_w.is_some_and(|w| self.check.doubts(busy_share, w, range_w)) && self.is_checked;
        Ok(Some(match counted_w {
            Some(counted_w) if !is_doubted => {
                if busy_share < REST_SHARE_MAX {
                    self.counted_at_rest_w =
                        Some(self.counted_at_rest_w.map_or(counted_w, |w| w.min(counted_w)));
                }
                // The counters miss board, disks and power supply. Until the machine has rested, this is too much.
                let watts = counted_w + (self.idle_w - self.counted_at_rest_w.unwrap_or(0.0)).max(0.0);
                Power { watts, busy: busy_time, measured: true }
            }
            _ => {
                let watts = self.idle_w + range_w * busy_share;
                Power { watts, busy: busy_time, measured: false }
            }
        }))
    }
}

fn memory_free_bytes(path: &Path) -> Result<u64, PowerError> {
    let memory = Meminfo::from_file(path).map_err(|error| unreadable(path, error))?;
    let garbage = || PowerError::Garbage { path: path.display().to_string(), text: "no MemAvailable".into() };
    memory.mem_available.ok_or_else(garbage)
}

#[derive(Debug, Clone, Copy)]
struct Ticks {
    busy: u64,
    idle: u64,
}

impl Ticks {
    fn read(path: &Path) -> Result<Self, PowerError> {
        let stats = KernelStats::from_file(path, procfs::current_system_info());
        let cpu = stats.map_err(|error| unreadable(path, error))?.total;
        // Stolen time is heat of another machine.
        let busy = cpu.user + cpu.nice + cpu.system + cpu.irq.unwrap_or(0) + cpu.softirq.unwrap_or(0);
        Ok(Self { busy, idle: cpu.idle + cpu.iowait.unwrap_or(0) })
    }

    /// Returns the busy ticks and all ticks since an earlier reading.
    fn since(&self, before: &Self) -> (u64, u64) {
        let busy = self.busy.saturating_sub(before.busy);
        (busy, busy + self.idle.saturating_sub(before.idle))
    }
}

/// Watts computed from processor time where there is no counter: the share of all cores times full power. Radiators
/// that share a machine (a demo) count the time of their own services only.
pub fn cpu_watts(declared_w: f64, cpu: Duration, elapsed: Duration, cores: u32) -> f64 {
    let available = elapsed.as_secs_f64() * f64::from(cores.max(1));
    if available <= 0.0 { 0.0 } else { declared_w * (cpu.as_secs_f64() / available).min(1.0) }
}

/// Divides a machine's watts among its services by the processor time that each used while the cores were busy for
/// `busy` in all. The rest is the machine's own.
pub fn service_watts(
    watts: f64,
    busy: Duration,
    cpu: &BTreeMap<ServiceName, Duration>,
) -> BTreeMap<ServiceName, f64> {
    // The two clocks tick separately: services can seem to have used a little more than there was.
    let all = busy.max(cpu.values().sum()).as_secs_f64();
    let share = |time: &Duration| if all > 0.0 { watts * time.as_secs_f64() / all } else { 0.0 };
    cpu.iter().map(|(name, time)| (name.clone(), share(time))).collect()
}

/// Checks that the energy counters follow the load. Filler gets cores until they show the wanted power, so a counter
/// that stands still would let it take the whole machine.
#[derive(Debug, Default)]
struct CounterCheck {
    /// The least share of busy cores that was seen, and the least power in watts.
    least: Option<(f64, f64)>,
    is_doubted: bool,
}

impl CounterCheck {
    /// Returns whether the counters are in doubt now. `range_w` is what full load adds to the idle power, as declared.
    fn doubts(&mut self, busy_share: f64, counted_w: f64, range_w: f64) -> bool {
        let (share, watts) = self.least.unwrap_or((busy_share, counted_w));
        let least = *self.least.insert((share.min(busy_share), watts.min(counted_w)));

        let (quiet_share, quiet_w) = if least.0 <= QUIET_MAX { least } else { (0.0, 0.0) };
        let load = busy_share - quiet_share;
        if load >= LOAD_MIN {
            let needed = if self.is_doubted { TRUSTED_FROM } else { DOUBTED_BELOW };
            self.is_doubted = counted_w - quiet_w < needed * load * range_w;
        }
        self.is_doubted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const SECOND: Duration = Duration::from_secs(1);

    fn write_ticks(dir: &Path, busy: u64, idle: u64) {
        fs::write(
            dir.join("stat"),
            format!("cpu  {busy} 0 0 {idle} 0 0 0 0\nctxt 1\nbtime 1\nprocesses 1\n"),
        )
        .unwrap();
    }

    #[test]
    fn without_counters_the_power_lies_between_idle_and_full_and_idle_is_no_services() {
        let dir = tempfile::tempdir().unwrap();
        let begun = Instant::now();
        let mail = ServiceName::new("mail").unwrap();
        let cpu = |time| BTreeMap::from([(mail.clone(), time)]);
        let mut meter = PowerMeter::new(dir.path(), dir.path()).with_idle(20.0);
        write_ticks(dir.path(), 0, 0);

        assert!(!meter.measure_at(begun, 100.0, &cpu(Duration::ZERO)).is_known);
        write_ticks(dir.path(), 100, 300);
        let measured = meter.measure_at(begun + SECOND, 100.0, &cpu(SECOND));
        assert_eq!((measured.power_w, measured.service_w[&mail], measured.busy_cores), (40.0, 20.0, 1.0));
    }

    #[test]
    fn what_counters_miss_of_the_idle_power_is_added() {
        let dir = tempfile::tempdir().unwrap();
        let begun = Instant::now();
        let zone = dir.path().join("class/powercap/intel-rapl:0");
        fs::create_dir_all(&zone).unwrap();
        fs::write(zone.join("max_energy_range_uj"), "1000000000").unwrap();
        fs::write(zone.join("energy_uj"), "0").unwrap();
        let mut meter = PowerMeter::new(dir.path(), dir.path()).with_idle(12.0);
        let mut watts = |second: u32, joules: u64, busy, idle| {
            fs::write(zone.join("energy_uj"), (joules * 1_000_000).to_string()).unwrap();
            write_ticks(dir.path(), busy, idle);
            meter.sample(100.0, begun + second * SECOND).unwrap().map(|power| power.watts)
        };

        assert_eq!(watts(0, 0, 0, 0), None);
        assert_eq!(watts(1, 30, 200, 0), Some(42.0), "not yet seen at rest");
        assert_eq!(watts(2, 34, 200, 200), Some(12.0));
        assert_eq!(watts(3, 64, 400, 200), Some(38.0));
    }

    /// Loads a machine of 10 to 160 W until the meter shows a limit of 50 W. `package` and `psys` turn the watts above
    /// idle into what the counters show. Returns the most that the machine really took once settled, and the last
    /// error.
    fn limited(package: fn(f64) -> f64, psys: fn(f64) -> f64, least_share: f64) -> (f64, Option<String>) {
        let dir = tempfile::tempdir().unwrap();
        let begun = Instant::now();
        fs::copy("/proc/meminfo", dir.path().join("meminfo")).unwrap();
        let count = |joules: [f64; 2]| {
            for (number, (name, joules)) in ["package-0", "psys"].into_iter().zip(joules).enumerate() {
                let zone = dir.path().join(format!("class/powercap/intel-rapl:{number}"));
                fs::create_dir_all(&zone).unwrap();
                fs::write(zone.join("name"), name).unwrap();
                fs::write(zone.join("max_energy_range_uj"), "262143328850").unwrap();
                fs::write(zone.join("energy_uj"), format!("{:.0}", joules * 1e6)).unwrap();
            }
        };

        let mut joules = [1.0; 2];
        let mut busy = 0;
        let mut share = least_share;
        let mut most_w = 0.0_f64;
        let mut trouble = None;
        count(joules);
        let mut meter = PowerMeter::new(dir.path(), dir.path()).with_idle(10.0);
        meter.check_counters(true);

        for second in 0..60 {
            joules = [joules[0] + package(150.0 * share), joules[1] + psys(150.0 * share)];
            busy += (1000.0 * share) as u64;
            count(joules);
            write_ticks(dir.path(), busy, 1000 * u64::from(second + 1) - busy);
            let measured = meter.measure_at(begun + second * SECOND, 160.0, &BTreeMap::new());

            if second >= 30 {
                most_w = most_w.max(10.0 + 150.0 * share);
            }
            if measured.is_known {
                share = (share + 0.6 * (50.0 - measured.power_w) / 150.0).clamp(least_share, 1.0);
            }
            trouble = measured.problem.map(|it| it.text);
        }
        (most_w, trouble)
    }

    #[test]
    fn a_wrong_counter_does_not_defeat_a_limit() {
        type Counter = fn(f64) -> f64;
        let cases: [(Counter, Counter, f64, bool); 6] = [
            (|w| 4.0 + w, |w| 8.0 + w, 0.0, false),
            (|w| 4.0 + w, |_| 2.0, 0.0, false),
            (|_| 0.0, |_| 2.0, 0.0, true),
            (|w| 4.0 + w / 10.0, |_| 0.0, 0.0, true),
            (|_| 30.0, |_| 0.0, 0.0, true),
            (|_| 30.0, |_| 0.0, 0.1, true),
        ];

        for (case, (package, psys, least_share, is_reported)) in cases.into_iter().enumerate() {
            let (most_w, trouble) = limited(package, psys, least_share);
            assert!((most_w - 50.0).abs() < 1.0, "case {case}: {most_w} W");
            assert_eq!(trouble.as_deref(), is_reported.then_some(COUNTERS_DOUBTED), "case {case}");
        }
    }

    #[test]
    fn on_a_shared_machine_the_own_filler_counts() {
        let dir = tempfile::tempdir().unwrap();
        let begun = Instant::now();
        let mut meter = PowerMeter::new(dir.path(), dir.path()).shared(true).with_idle(20.0);
        meter.count_filler(7 * SECOND);
        meter.measure_at(begun, 100.0, &BTreeMap::new());
        meter.count_filler(8 * SECOND);
        let measured = meter.measure_at(begun + 2 * SECOND, 100.0, &BTreeMap::new());
        assert!((measured.power_w - 20.0 - 40.0 / f64::from(measured.cores)).abs() < 1e-9, "{measured:?}");
    }
}
