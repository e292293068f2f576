//! The simulated room, and the power meter.

use super::power::{PowerMeter, Rapl, cpu_watts, service_watts};
use super::simulated::{CONTROL_FILE, Control, SimulatedRoom};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use thermidor_model::spec::SensorSpec;

fn room(dir: &Path, speed: f64) -> SimulatedRoom {
    let room = thermidor_regulator::simulation::Room {
        temperature_c: 15.0,
        loss_w_per_k: 0.0,
        capacity_j_per_k: 2.4e6,
    };
    SimulatedRoom::new(room, 15.0, speed, dir)
}

#[test]
fn a_simulated_room_gains_the_measured_watts_and_nothing_without() {
    let dir = tempfile::tempdir().unwrap();
    let begun = Instant::now();
    let mut warmed = room(dir.path(), 60.0);
    let mut unheated = room(dir.path(), 60.0);
    for second in 0..=120 {
        warmed.advance(begun + Duration::from_secs(second), 87.0);
        unheated.advance(begun + Duration::from_secs(second), 0.0);
    }

    let end = begun + Duration::from_secs(120);
    let gain = warmed.advance(end, 87.0) - 15.0;
    let expected = 87.0 * 120.0 * 60.0 / 2.4e6;
    assert!((gain / expected - 1.0).abs() < 0.1, "{gain} instead of {expected}");
    assert_eq!(unheated.advance(end, 0.0), 15.0);
    assert_eq!(unheated.advance(end + Duration::from_secs(9), f64::NAN), 15.0, "nonsense is no heat");
}

#[test]
fn a_control_file_changes_the_weather_and_the_target_of_a_simulated_room() {
    let dir = tempfile::tempdir().unwrap();
    let spec = SensorSpec::Simulated {
        start_c: 20.0,
        loss_w_per_k: 18.0,
        capacity_kj_per_k: 2400.0,
        outdoor_c: 5.0,
        speed: 1.0,
    };
    let mut sensor = SimulatedRoom::of(&spec, dir.path()).unwrap();
    assert_eq!(sensor.advance(Instant::now(), 0.0), 20.0);
    assert_eq!(sensor.outdoor_c(), 5.0);

    let control = Control { outdoor_c: Some(-10.0), target_c: Some(22.0) };
    let path = dir.path().join(CONTROL_FILE);
    fs::write(&path, serde_json::to_vec(&control).unwrap()).unwrap();
    sensor.advance(Instant::now(), 0.0);
    let seen = |s: &SimulatedRoom| (s.outdoor_c(), s.target_c());
    assert_eq!(seen(&sensor), (-10.0, Some(22.0)));

    fs::write(&path, "{\"outdoor_c\": -1").unwrap();
    sensor.advance(Instant::now(), 0.0);
    assert_eq!(seen(&sensor), (-10.0, Some(22.0)), "half a file changes nothing");

    fs::remove_file(&path).unwrap();
    sensor.advance(Instant::now(), 0.0);
    assert_eq!(seen(&sensor), (5.0, None));
}

/// The declared full power of the tested radiators.
const DECLARED_W: f64 = 200.0;

fn zone(sysfs: &Path, name: &str, uj: u64) {
    let dir = sysfs.join("class/powercap").join(name);
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("energy_uj"), format!("{uj}\n")).unwrap();
    fs::write(dir.join("max_energy_range_uj"), "1000000000\n").unwrap();
}

fn stat(procfs: &Path, busy: u64, idle: u64) {
    let text = format!("cpu  {busy} 0 0 {idle} 0 0 0 7 0 0\ncpu0 1 2 3 4\nctxt 1\nbtime 1\nprocesses 1\n");
    fs::write(procfs.join("stat"), text).unwrap();
}

#[test]
fn energy_counters_are_summed_over_packages_and_wrap() {
    let dir = tempfile::tempdir().unwrap();
    zone(dir.path(), "intel-rapl:0", 999_000_000);
    zone(dir.path(), "intel-rapl:0:0", 5);
    zone(dir.path(), "intel-rapl:1", 0);
    stat(dir.path(), 100, 900);
    let mut meter = PowerMeter::new(dir.path(), dir.path());
    let begun = Instant::now();
    assert_eq!(meter.sample(DECLARED_W, begun).unwrap(), None);

    zone(dir.path(), "intel-rapl:0", 19_000_000);
    zone(dir.path(), "intel-rapl:1", 10_000_000);
    stat(dir.path(), 300, 1000);
    let power = meter.sample(DECLARED_W, begun + Duration::from_secs(2)).unwrap().unwrap();
    assert!((power.watts - 15.0).abs() < 1e-6 && power.measured, "{power:?}");
    assert_eq!(power.busy, Duration::from_secs(2));

    fs::write(dir.path().join("class/powercap/intel-rapl:1/energy_uj"), "x").unwrap();
    let error = meter.sample(DECLARED_W, begun + Duration::from_secs(3)).unwrap_err().to_string();
    assert!(error.ends_with("does not contain a number: `x`"), "{error}");
}

#[test]
fn each_watt_is_counted_once() {
    let dir = tempfile::tempdir().unwrap();
    let spends = |joules: u64| {
        let zones =
            [("intel-rapl:0", "package-0", 10), ("intel-rapl:0:0", "core", 7), ("intel-rapl:0:1", "dram", 2)];
        for (zone_name, name, share) in zones {
            zone(dir.path(), zone_name, joules * share * 1_000_000);
            fs::write(dir.path().join("class/powercap").join(zone_name).join("name"), format!("{name}\n"))
                .unwrap();
        }
    };

    let measured = || {
        stat(dir.path(), 100, 900);
        let mut meter = PowerMeter::new(dir.path(), dir.path());
        let begun = Instant::now();
        spends(1);
        meter.sample(DECLARED_W, begun).unwrap();
        spends(2);
        stat(dir.path(), 200, 900);
        meter.sample(DECLARED_W, begun + Duration::from_secs(1)).unwrap().unwrap().watts
    };

    spends(0);
    assert_eq!(measured(), 12.0, "the package has the cores, but not the memory");

    let psys = |uj| {
        zone(dir.path(), "intel-rapl:1", uj);
        fs::write(dir.path().join("class/powercap/intel-rapl:1/name"), "psys\n").unwrap();
    };
    psys(0);
    assert_eq!(measured(), 12.0, "the machine's counter stands still");
    psys(5);
    assert_eq!(measured(), 12.0, "the machine's counter shows less than its parts");

    let mut meter = PowerMeter::new(dir.path(), dir.path());
    let begun = Instant::now();
    meter.sample(DECLARED_W, begun).unwrap();
    spends(3);
    psys(20_000_005);
    stat(dir.path(), 300, 900);
    let power = meter.sample(DECLARED_W, begun + Duration::from_secs(1)).unwrap().unwrap();
    assert_eq!(power.watts, 20.0, "the machine's counter has all");
}

#[test]
fn without_counters_busy_cores_times_declared_power() {
    let dir = tempfile::tempdir().unwrap();
    assert!(Rapl::find(dir.path()).is_none());
    let mut meter = PowerMeter::new(dir.path(), dir.path());
    let begun = Instant::now();
    assert!(meter.sample(DECLARED_W, begun).unwrap_err().to_string().starts_with("can't read"));

    stat(dir.path(), 100, 100);
    assert_eq!(meter.sample(DECLARED_W, begun).unwrap(), None);
    stat(dir.path(), 125, 175);
    let power = meter.sample(DECLARED_W, begun + Duration::from_secs(1)).unwrap().unwrap();
    assert_eq!((power.watts, power.measured), (50.0, false));

    fs::write(dir.path().join("stat"), "cpu  a b\n").unwrap();
    assert!(meter.sample(DECLARED_W, begun + Duration::from_secs(2)).is_err());
}

#[test]
fn a_service_has_the_watts_of_its_share_of_the_busy_time() {
    let name = |n: &str| ServiceName::new(n).unwrap();
    let cpu: BTreeMap<_, _> =
        [(name("mail"), Duration::from_millis(500)), (name("search"), Duration::from_secs(1))].into();
    let watts = service_watts(80.0, Duration::from_secs(4), &cpu);
    assert_eq!((watts[&name("mail")], watts[&name("search")]), (10.0, 20.0));

    let watts = service_watts(80.0, Duration::ZERO, &cpu);
    assert!((watts.values().sum::<f64>() - 80.0).abs() < 1e-9, "never more than there is");
    let idle = [(name("mail"), Duration::ZERO)].into();
    assert_eq!(service_watts(80.0, Duration::ZERO, &idle)[&name("mail")], 0.0);

    assert_eq!(cpu_watts(200.0, Duration::from_secs(1), Duration::from_secs(2), 2), 50.0);
    assert_eq!(cpu_watts(200.0, Duration::from_secs(9), Duration::ZERO, 2), 0.0);
    assert_eq!(cpu_watts(200.0, Duration::from_secs(9), Duration::from_secs(1), 2), 200.0);
}

#[test]
fn a_machine_is_measured_with_its_services_and_its_memory() {
    let dir = tempfile::tempdir().unwrap();
    let mail = ServiceName::new("mail").unwrap();
    let cpu = |ms| BTreeMap::from([(mail.clone(), Duration::from_millis(ms))]);
    stat(dir.path(), 100, 100);
    // Of two lines with one name, the last counts.
    let memory = fs::read_to_string("/proc/meminfo").unwrap() + "MemAvailable:    2048 kB\n";
    fs::write(dir.path().join("meminfo"), memory).unwrap();

    let begun = Instant::now();
    let mut meter = PowerMeter::new(dir.path(), dir.path());
    let first = meter.measure_at(begun, DECLARED_W, &cpu(1000));
    assert_eq!((first.power_w, first.memory_free_bytes, first.problem), (0.0, 2 << 20, None));

    stat(dir.path(), 200, 200);
    let next = meter.measure_at(begun + Duration::from_secs(1), DECLARED_W, &cpu(1500));
    assert_eq!((next.power_w, next.service_w[&mail]), (100.0, 50.0));

    fs::remove_file(dir.path().join("stat")).unwrap();
    let lost = meter.measure_at(begun + Duration::from_secs(2), DECLARED_W, &cpu(2000));
    assert!(lost.power_w == 0.0 && lost.problem.unwrap().text.ends_with("stat"));
}

#[test]
fn on_a_shared_machine_only_the_own_services_count() {
    let dir = tempfile::tempdir().unwrap();
    let mail = ServiceName::new("mail").unwrap();
    let cpu = |ms| BTreeMap::from([(mail.clone(), Duration::from_millis(ms))]);
    stat(dir.path(), 100, 100);
    let begun = Instant::now();
    let mut meter = PowerMeter::new(dir.path(), dir.path()).shared(true);
    meter.measure_at(begun, DECLARED_W, &cpu(1000));

    stat(dir.path(), 300, 100);
    let own = meter.measure_at(begun + Duration::from_secs(1), DECLARED_W, &cpu(1500));
    let expected = DECLARED_W * 0.5 / f64::from(own.cores);
    assert!((own.power_w - expected).abs() < 1e-9 && own.power_w == own.service_w[&mail], "{own:?}");

    let none = meter.measure_at(begun + Duration::from_secs(2), DECLARED_W, &BTreeMap::new());
    assert_eq!((none.power_w, none.service_w.len()), (0.0, 0));
    let restarted = meter.measure_at(begun + Duration::from_secs(3), DECLARED_W, &cpu(10));
    assert_eq!(restarted.power_w, 0.0, "a container's first look is no share");
}
