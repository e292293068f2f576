//! Radiators make heat on demand. Filler may get no processor time beside other tests, so these look at processes,
//! quotas, switches and reports, not at its watts.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::cell::RefCell;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_lab::command::until;
use thermidor_lab::home::{Home, Member};
use thermidor_lab::{CLIENT, Radiator, home_images, switch};
use thermidor_model::heat::{Activity, HeatReport};
use thermidor_services::docker::cgroup_of;
use thermidor_testing::mosquitto::Mosquitto;
use thermidor_tests::lab;

const TIMEOUT_S: u64 = 60;

/// Filler and element must have ended this long after their daemon.
const DEAD_MAN_S: u64 = 30;

/// A room that stays at 15 °C. As a simulated one it counts only its own radiator's work as heat.
const COLD_HALL: &str =
    "{ simulated: { start: 15, loss_w_per_k: 0.1, capacity_kj_per_k: 1000000, outdoor: 15 } }";

/// A radiator of a home, with files for its sensors and its element.
struct Heater<'a> {
    home: &'a Home,
    radiator: &'a Radiator,
}

impl<'a> Heater<'a> {
    fn of(home: &'a Home, name: &str) -> Self {
        Self { home, radiator: home.lab.radiator(name).unwrap() }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.radiator.dir().join(name)
    }

    fn write(&self, name: &str, value: &str) {
        thermidor_host::durable_file::write_volatile(&self.file(name), value.as_bytes()).unwrap();
    }

    /// The declaration of a sensor that reads a file with this value.
    fn sensor(&self, name: &str, value: &str) -> String {
        self.write(name, value);
        format!("{{ file: {:?} }}", self.file(name))
    }

    /// The declaration of an element that is on while a file exists.
    fn element(&self) -> String {
        let file = self.file("element");
        format!(
            "{{ power: 1000, timer: true, command: {{ on: [ touch, {file:?} ], off: [ rm, \"-f\", {file:?} ] }} }}"
        )
    }

    fn element_is_on(&self) -> bool {
        self.file("element").exists()
    }

    /// The process id of the radiator's plain load.
    fn load(&self) -> Option<u32> {
        self.radiator.pids_where(|argv| argv.windows(2).any(|pair| pair == ["filler", "--load"])).pop()
    }

    fn heats(&self) -> bool {
        self.load().is_some() && self.element_is_on()
    }

    /// With a real sensor the whole machine counts, so it needs no filler while other tests keep all cores busy.
    fn heats_beside_others(&self) -> bool {
        let is_full = |member: &Member| {
            member.heat.as_ref().is_some_and(|heat| heat.given.services > 0.98 * heat.limit_w)
        };
        let is_busy = || {
            self.home.status().unwrap().is_some_and(|s| s.member(self.radiator.name()).is_some_and(is_full))
        };
        self.element_is_on() && (self.load().is_some() || is_busy())
    }

    fn is_idle(&self) -> bool {
        self.load().is_none() && !self.element_is_on()
    }

    fn reports(&self, what: &str, wanted: impl Fn(&Member, &HeatReport) -> bool) {
        let is_so = |member: &Member| member.heat.as_ref().is_some_and(|heat| wanted(member, heat));
        self.home.wait(TIMEOUT_S, what, |s| s.member(self.radiator.name()).is_some_and(is_so)).unwrap();
    }

    fn reports_at(&self, temperature_c: f64, activity: Activity) {
        self.reports(&format!("{activity:?} at {temperature_c} °C"), |member, heat| {
            member.temperature_c == Some(temperature_c) && heat.activity == activity
        });
    }
}

fn wait_until(limit_s: u64, what: &str, is_so: impl Fn() -> bool) {
    let poll = || {
        std::thread::sleep(Duration::from_millis(100));
        Ok(is_so().then_some(()))
    };
    until(Duration::from_secs(limit_s), what, poll).unwrap();
}

#[test]
fn filler_and_element_follow_a_sensor_and_a_radiator_that_is_off_only_keeps_frost_away() {
    let home = Home::new(lab("heat-sensor", &["salon"], &[]).unwrap(), "salon");
    home.form().unwrap();
    let salon = Heater::of(&home, "salon");

    let declare = |celsius: &str, band: f64| {
        let sensor = salon.sensor("temperature", celsius);
        let window = salon.sensor("window", "closed");
        home.apply(&format!(
            "home: maison\nfiller: [ load ]\nenergy: {{ price: 0.25 }}\nradiators:\n  salon:\n    heats: room\n    \
             power: 250\n    sensor: {sensor}\n    air: {{ window: {window} }}\n    element: {}\n    \
             comfort: {{ target: 19, band: {band} }}\n",
            salon.element()
        ))
        .unwrap();
    };

    declare("19.75", 0.5);
    salon.reports_at(19.75, Activity::Idle);
    assert!(salon.is_idle());

    salon.write("temperature", "17");
    salon.reports_at(17.0, Activity::Heating);
    wait_until(TIMEOUT_S, "filler and element to heat", || salon.heats_beside_others());
    salon.reports("the element's heat", |_, heat| heat.given.element == 1000.0);
    wait_until(TIMEOUT_S, "the element's energy and its cost", || {
        let energy: Value = serde_json::from_str(&home.run_here(&["energy", "-o", "json"]).unwrap()).unwrap();
        let counts = |line: &Value| ["wanted_kwh", "cost"].iter().all(|key| line[*key].as_f64() > Some(0.0));
        energy["classes"].as_array().unwrap().iter().any(|line| line["name"] == "element" && counts(line))
    });

    salon.write("temperature", "19.75");
    salon
        .reports("filler to pause", |_, heat| heat.activity == Activity::Idle && heat.given.plain_load < 1.0);
    // To spare its relay, the element would stay on for five minutes.
    salon.write("window", "open");
    salon.reports_at(19.75, Activity::WindowOpen);
    wait_until(TIMEOUT_S, "the element to go off", || !salon.element_is_on());

    home.run_here(&["off", "salon"]).unwrap();
    // One bad reading would change nothing.
    let readings = RefCell::new(["9.1", "9.2", "9.3"].into_iter().cycle());
    salon.reports("a jump that no room can make", |member, _| {
        salon.write("temperature", readings.borrow_mut().next().unwrap());
        member.temperature_c.is_none() && member.troubles.iter().any(|problem| problem.contains("jumped"))
    });
    salon.write("temperature", "9");

    // After an edit the regulator believes any temperature, and may switch the element at once.
    declare("9", 0.4);
    salon.reports_at(9.0, Activity::Off);
    wait_until(TIMEOUT_S, "all heat to end", || salon.is_idle());

    salon.write("temperature", "6.5");
    salon.reports_at(6.5, Activity::FrostProtection);
    wait_until(TIMEOUT_S, "filler and element to keep frost away", || salon.heats_beside_others());
    salon.write("temperature", "9");
    salon.reports_at(9.0, Activity::Off);
    wait_until(TIMEOUT_S, "the element to go off again", || !salon.element_is_on());
}

#[test]
fn a_radiator_heats_within_its_limit_without_a_leader_and_not_without_its_daemon() {
    let home = Home::new(lab("heat-alone", &["salon", "bureau"], &[]).unwrap(), "salon");
    home.form().unwrap();
    let bureau = Heater::of(&home, "bureau");

    let salon_only = "home: maison\nfiller: [ load ]\nradiators:\n  salon: { heats: room, power: 250 }\n";
    home.apply(&format!(
        "{salon_only}  bureau:\n    heats: room\n    power: 250\n    limit: 200\n    \
         quiet: {{ \"00:00-12:00\": 20, \"12:00-00:00\": 20 }}\n    sensor: {COLD_HALL}\n    element: {}\n    \
         comfort: {{ target: 20 }}\n",
        bureau.element()
    ))
    .unwrap();

    wait_until(TIMEOUT_S, "filler and element to heat", || bureau.heats());
    bureau.reports("the quiet limit", |member, heat| {
        member.demand_w > Some(250.0)
            && heat.limit_w == 20.0
            && heat.given.plain_load > 0.0
            && heat.given.plain_load < 30.0
    });
    assert_eq!(Heater::of(&home, "salon").load(), None, "it has no target");

    assert_eq!(home.status().unwrap().unwrap().leader.as_deref(), Some("salon"));
    home.lab.cut_all("bureau").unwrap();
    let killed = bureau.load().unwrap();
    kill_process(Pid::from_raw(killed.cast_signed()).unwrap(), Signal::KILL).unwrap();
    wait_until(TIMEOUT_S, "filler to come back", || bureau.load().is_some_and(|pid| pid != killed));

    let signal = |signal| assert!(bureau.radiator.unit("run", |unit| unit.signal(signal)).unwrap());
    signal(Signal::STOP);
    wait_until(DEAD_MAN_S, "heat to end with a frozen daemon", || bureau.is_idle());
    signal(Signal::CONT);
    wait_until(TIMEOUT_S, "the thawed daemon to heat", || bureau.heats());

    bureau.radiator.unit("run", |unit| unit.down9()).unwrap();
    wait_until(DEAD_MAN_S, "heat to end with a killed daemon", || bureau.is_idle());
    bureau.radiator.unit("run", |unit| unit.up()).unwrap();
    wait_until(TIMEOUT_S, "a daemon that has started without a leader to heat", || bureau.heats());

    home.lab.heal().unwrap();
    home.apply(salon_only).unwrap();
    wait_until(TIMEOUT_S, "the element of a removed radiator to go off", || !bureau.element_is_on());
}

/// Both cases share one home, because a service is throttled only half a minute after its start.
#[test]
fn a_dead_broker_is_told_once_and_an_elastic_service_works_while_its_room_is_cold() {
    // With three, a service keeps its lease while one daemon is frozen.
    let radiators = ["salon", "bureau", "chambre"];
    let home = Arc::new(Home::new(lab("heat-broker", &radiators, &home_images()).unwrap(), "salon"));
    let client = home.clone();
    let host = switch::address(CLIENT);
    let launch = Box::new(move |program: &str| client.lab.client(program));
    let mut broker = Mosquitto::start((host, 1883).into(), None, launch).unwrap();
    home.form().unwrap();

    let salon = Heater::of(&home, "salon");
    let bureau = Heater::of(&home, "bureau");
    let part = r#"{ image: "thermidor/record:1", command: [ sleep, 9d ] }"#;
    salon.write("chain.yaml", &format!("services:\n  node: {part}\n  index: {part}\n"));
    home.apply(&format!(
        "home: maison\nmqtt: {{ host: {host} }}\nradiators:\n  \
         salon: {{ heats: room, power: 250, sensor: {COLD_HALL}, comfort: {{ target: 10 }} }}\n  \
         bureau:\n    heats: room\n    power: 250\n    sensor: {{ mqtt: {{ topic: z/bureau, stale: 3s }} }}\n    \
         element: {}\n    comfort: {{ target: 19 }}\n  \
         chambre: {{ heats: room, power: 250, sensor: {COLD_HALL}, comfort: {{ target: 10 }} }}\n\
         apps:\n  chain: {{ compose: ./chain.yaml, size: 64m, heat: elastic, place: {{ only: [ chambre ] }} }}\n\
         services:\n  batch: {{ image: \"thermidor/record:1\", command: [ sleep, infinity ], heat: elastic, \
         place: {{ only: [ salon ] }} }}\n",
        bureau.element()
    ))
    .unwrap();

    broker_fails(&bureau, &mut broker);
    elastic_app_follows(&Heater::of(&home, "chambre"));
    elastic_service_follows(&salon);
}

#[test]
fn boinc_starts_in_a_cold_room_leaves_its_cores_to_plain_load_and_is_removed() {
    const BOINC: &str = r#"{ recipe: boinc, settings: { project: "secret:url", key: "secret:key" } }"#;
    const CONTAINER: &str = "thermidor-filler.maison.boinc";
    const KEY: &str = "12_sesame";
    let home = Home::new(lab("heat-boinc", &["salon"], &home_images()).unwrap(), "salon");
    home.form().unwrap();
    // Nothing listens in its container, so it gets no work.
    home.set_secret("url", "http://127.0.0.1:8000/").unwrap();
    home.set_secret("key", KEY).unwrap();

    let salon = Heater::of(&home, "salon");
    let declare = |filler: &str| {
        home.apply(&format!(
            "home: maison\nfiller: [ {filler} ]\nradiators:\n  salon: {{ heats: room, power: 250, limit: 60, \
             sensor: {COLD_HALL}, comfort: {{ target: 20 }} }}\n"
        ))
        .unwrap();
    };
    let docker = |args: &[&str]| salon.radiator.run("docker", args).unwrap();
    let containers = || docker(&["ps", "--all", "--quiet", "--filter", "label=thermidor.filler"]);
    let client = || salon.radiator.pids_where(|argv| argv.iter().any(|word| word == "--gui_rpc_unix_domain"));
    let data = salon.radiator.paths().unwrap().data.join("boinc");

    declare(BOINC);
    wait_until(TIMEOUT_S, "BOINC's client to run", || !client().is_empty());
    let started = containers();
    assert!(docker(&["exec", CONTAINER, "cat", "/etc/thermidor/account.xml"]).contains(KEY));
    assert!(!docker(&["inspect", CONTAINER]).contains(KEY));
    assert!(data.exists() && salon.load().is_none());

    declare(&format!("{BOINC}, load"));
    salon.reports("plain load in place of BOINC", |_, heat| heat.given.plain_load > heat.given.useful_work);
    assert_eq!(containers(), started);

    declare("load");
    wait_until(TIMEOUT_S, "BOINC's data to be deleted", || !data.exists());
    assert_eq!((containers().trim(), client().len()), ("", 0));
}

fn broker_fails(bureau: &Heater<'_>, broker: &mut Mosquitto) {
    let wait_for_reading = |broker: &Mosquitto| {
        wait_until(TIMEOUT_S, "a temperature by MQTT", || {
            broker.publish("z/bureau", r#"{"temperature": 19.5}"#, false).unwrap();
            let status = bureau.home.status().unwrap();
            status.is_some_and(|s| s.member("bureau").is_some_and(|m| m.temperature_c == Some(19.5)))
        });
    };
    let falls_back = |expected: &str| {
        bureau.reports(&format!("the fallback, and a trouble with `{expected}`"), |member, heat| {
            let is_reported = member.troubles.iter().any(|problem| problem.contains(expected));
            is_reported && member.temperature_c.is_none() && heat.activity == Activity::Fallback
        });
    };
    let event_count = || {
        let events = bureau.radiator.thermidor(&["events", "-o", "json"], TIMEOUT_S).unwrap();
        let is_about_heat = |line: &&str| line.contains("bureau may not be heated properly");
        String::from_utf8_lossy(&events.stdout).lines().filter(is_about_heat).count()
    };

    wait_for_reading(broker);
    broker.kill().unwrap();
    falls_back("MQTT broker");
    wait_until(TIMEOUT_S, "an event", || event_count() > 0);

    broker.restart().unwrap();
    wait_for_reading(broker);
    broker.publish("z/bureau", "\u{1}{garbage", true).unwrap();
    bureau.radiator.unit("run", |unit| unit.kill9()).unwrap();
    falls_back("z/bureau did not return");
    // This is longer than a problem must last to be reported.
    std::thread::sleep(Duration::from_secs(13));
    falls_back("z/bureau did not return");
    assert_eq!(event_count(), 1);
    assert!(!bureau.element_is_on(), "the floor for a warm room takes far longer to make it due");
    wait_for_reading(broker);
}

/// Returns the group's quota in cores, or `None` if it has no limit.
fn cores_of(group: &CpuGroup) -> Option<f64> {
    let read = |file: &str| fs::read_to_string(group.folder().join(file));
    let quota = read("cpu.max").or_else(|_| read("cpu.cfs_quota_us")).unwrap();
    let quota_us: u32 = quota.split_whitespace().next()?.parse().ok()?;
    Some(f64::from(quota_us) / 1e5)
}

/// Returns the control groups of the containers of a service or an app that run `sleep` with this `time`.
fn groups_of(heater: &Heater<'_>, service: &str, time: &str) -> Vec<PathBuf> {
    let here = Some(heater.radiator.name());
    heater.home.wait(TIMEOUT_S, "it to run", |s| s.runs_on(service) == here).unwrap();
    let pids = heater.radiator.pids_where(|words| words.starts_with(&["sleep".into(), time.into()]));
    // The radiator itself has a sleeper too.
    pids.into_iter().filter_map(|pid| Some(cgroup_of(pid).ok()?.folder().to_owned())).collect()
}

fn quota_follows_the_room(heater: &Heater<'_>, group: &CpuGroup) {
    let target = |to: &str| heater.home.run_here(&["target", heater.radiator.name(), to]).unwrap();
    wait_until(TIMEOUT_S, "a tenth of a core in the warm room", || cores_of(group) == Some(0.1));
    target("25");
    wait_until(TIMEOUT_S, "most of a core in the cold room", || cores_of(group) > Some(0.8));
    target("auto");
    wait_until(TIMEOUT_S, "a tenth of a core again", || cores_of(group) == Some(0.1));
}

/// The app's parts share one quota.
fn elastic_app_follows(chambre: &Heater<'_>) {
    let parts = groups_of(chambre, "chain", "9d");
    assert_eq!(parts, [parts[0].clone(), parts[0].clone()]);
    quota_follows_the_room(chambre, &CpuGroup::of_container(&parts[0]));
}

fn elastic_service_follows(salon: &Heater<'_>) {
    // The daemon is frozen below. If it led, the lease could end during the election, and the guard would kill the service.
    if salon.home.wait(TIMEOUT_S, "a leader", |s| s.leader.is_some()).unwrap().leader.unwrap() == "salon" {
        salon.radiator.unit("run", |unit| unit.down()).unwrap().unwrap();
        salon.radiator.unit("run", |unit| unit.up()).unwrap();
    }
    let leads_elsewhere = |leader: &String| leader != "salon";
    salon.home.wait(TIMEOUT_S, "another leader", |s| s.leader.as_ref().is_some_and(leads_elsewhere)).unwrap();
    let group = CpuGroup::of_container(&groups_of(salon, "batch", "infinity")[0]);
    quota_follows_the_room(salon, &group);

    // Only the guard is left.
    let is_watch = |words: &[String]| words.last().is_some_and(|word| word == "filler");
    let signal = |signal| {
        assert!(salon.radiator.unit("run", |unit| unit.signal(signal)).unwrap());
        for watch in salon.radiator.pids_where(is_watch) {
            kill_process(Pid::from_raw(watch.cast_signed()).unwrap(), signal).unwrap();
        }
    };
    signal(Signal::STOP);
    group.throttle(1.0).unwrap();
    wait_until(DEAD_MAN_S, "a tenth of a core while daemon and watch are frozen", || {
        cores_of(&group) == Some(0.1)
    });
    signal(Signal::CONT);
}
