//! Whole screens in ten situations, at three widths. `UPDATE_EXPECT=1 make t CRATE=cli FILTER=screen` writes
//! `screens.txt` again.

use super::*;
use serde_json::json;
use std::collections::BTreeSet;
use thermidor_api::status::LeaderView;
use thermidor_model::spec::{AddressSpec, FillerSpec, NotifySpec, NotifyUrl, Reminder};
use thermidor_model::state::Off;
use thermidor_model::telemetry::{Instance, ProbeReport, Report};
use thermidor_model::testing::{box_volume, mail, serving_home};
use thermidor_model::{NodeId, ProblemCode, State};

/// 2027-01-15 08:00 UTC
const NOW: UnixMs = 1_800_000_000_000;

/// A home with the radiators salon, bureau and cave, where mail runs on salon.
struct Scene {
    state: State,
    view: LeaderView,
    /// The voters that salon can't reach; empty unless the home has no majority.
    unreachable: BTreeSet<NodeId>,
}

impl Scene {
    fn new() -> Self {
        let mut state = serving_home(3, 1);
        state.services.get_mut(&mail()).unwrap().since_ms = NOW - 5_000;
        let spec = &mut state.declared.as_mut().unwrap().spec;
        spec.address = Some(AddressSpec { ip: [10, 77, 0, 50].into(), prefix: 24 });
        let topic = NotifyUrl {
            url: thermidor_model::spec::EnvValue::Plain("https://ntfy.example/t".into()),
            token: None,
        };
        spec.notify = Some(NotifySpec { ntfy: Some(topic), ..NotifySpec::default() });
        spec.heating.filler = vec![FillerSpec::Load];
        spec.silence = [Reminder::Backup, Reminder::Target].into();
        state.address.holder = Some(1);

        let report = |(node, temperature_c, power_w): (NodeId, f64, f64)| {
            let report = json!({
                "node": node, "demand_w": 40.0, "temperature_c": temperature_c, "target_c": 20.0, "power_w": power_w,
                "service_w": {}, "memory_free_bytes": 0, "cores": 4, "images": {}, "instances": {}, "replicas": {},
                "heat": { "given": { "services": power_w }, "is_metered": node == 1 },
            });
            (node, serde_json::from_value::<Report>(report).unwrap())
        };
        let rank = json!({
            "must_leave": false, "covered_w": 0, "wanted_w": 0, "heats_air": true, "too_warm_w": 0, "wakes": false,
            "elsewhere": true, "name": "bureau",
        });
        let ranks = [json!({ "node": 2, "name": "bureau", "rank": rank, "words": "" })];
        let reason =
            serde_json::from_value(json!({ "sentence": "mail stays on salon", "ranks": ranks })).unwrap();
        let view = LeaderView {
            leader: 1,
            reports: [(1, 19.4, 59.0), (2, 19.9, 34.0), (3, 20.2, 8.0)].map(report).into(),
            silent_ms: (1..=3).map(|node| (node, 0)).collect(),
            voters: [1, 2, 3].into(),
            reasons: [(mail(), reason)].into(),
            ..LeaderView::default()
        };

        let mut scene = Self { state, view, unreachable: BTreeSet::new() };
        scene.set_instance(json!({ "running": true, "healthy": true }));
        scene
    }

    fn report(&mut self, node: NodeId) -> &mut Report {
        self.view.reports.get_mut(&node).unwrap()
    }

    fn set_instance(&mut self, fields: serde_json::Value) {
        let mut all = json!({ "epoch": self.state.services[&mail()].epoch, "ended_count": 0, "detail": "" });
        all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        self.report(1).instances.insert(mail(), serde_json::from_value::<Instance>(all).unwrap());
    }

    fn lose_cave(&mut self) {
        self.view.reports.remove(&3);
        self.view.silent_ms.insert(3, 12 * 60_000);
        self.view.warning = Some("one more loss stops the home".into());
        self.state.volumes.get_mut(&box_volume()).unwrap().in_sync.remove(&3);
    }

    fn home(&self) -> HomeStatus {
        if self.unreachable.is_empty() {
            return HomeStatus::of(&self.state, Some(&self.view));
        }
        let mut home = HomeStatus { leaderless_ms: Some(300_000), ..HomeStatus::of(&self.state, None) };
        home.add_unreachable(&self.state, 3, &self.unreachable);
        home.add_own_report(&self.state, &self.view.reports[&1]);
        home
    }
}

type Situation = (&'static str, fn(&mut Scene));

const SITUATIONS: [Situation; 10] = [
    ("all is well", |_| {}),
    ("a new home", |scene| {
        let spec = &mut scene.state.declared.as_mut().unwrap().spec;
        spec.address = None;
        spec.notify = None;
        spec.silence = [Reminder::Target].into();
        spec.radiators.remove("cave");
        for report in scene.view.reports.values_mut() {
            report.temperature_c = None;
            report.target_c = None;
        }
    }),
    ("mail starts", |scene| scene.set_instance(json!({ "running": false, "healthy": null }))),
    ("a radiator is dead", Scene::lose_cave),
    ("no majority", |scene| scene.unreachable = [2, 3].into()),
    ("a crash loop", |scene| {
        scene.set_instance(
            json!({ "running": false, "healthy": null, "ended_count": 3, "detail": "ended with code 1" }),
        );
    }),
    ("mail hangs", |scene| {
        scene.set_instance(json!({ "running": true, "healthy": false }));
        let probe = ProbeReport {
            healthy: Some(false),
            age_ms: 0,
            trouble: "no answer in 30 s".into(),
            legs: vec![],
            is_refusal: false,
        };
        scene.report(1).probes.insert(mail(), probe);
    }),
    ("a volume fills up", |scene| {
        let text = "volume box is nearly full: 5000 of 51200 MiB are free (91 % is used), which lasts for 12 days at the present rate";
        let full = Problem::new(ProblemCode::VolumeFull, text).about(&box_volume());
        scene.report(1).problems.extend([full.advise(". ", "raise its `size:` with `thermidor edit`")]);
    }),
    ("a heater is unplugged", |scene| {
        let text = "the room gets full heat but keeps cooling: check the heater, its plug and the windows";
        scene.report(2).temperature_c = Some(16.2);
        scene.report(2).problems.extend([Problem::new(ProblemCode::Heat, text)
            .about(thermidor_model::ProblemSubject::Radiator { name: "bureau".into() })]);
    }),
    ("summer", |scene| {
        scene.lose_cave();
        scene.state.members.get_mut(&3).unwrap().off =
            Some(Off { until_ms: Some(NOW + 90 * 86_400_000), power_off: true });
    }),
];

#[test]
fn every_screen_fits_its_terminal_and_is_as_in_the_file() {
    let mut all = String::new();
    for (name, arrange) in SITUATIONS {
        let mut scene = Scene::new();
        arrange(&mut scene);
        let home = scene.home();
        let verdict = Verdict::of(&home, Some(&scene.state), NOW);
        for width in [50, 80, 120] {
            let text = screen(&home, &verdict, Terminal { width, has_colour: false }, NOW);
            assert!(text.lines().all(|line| line.chars().count() <= width), "{name}, {width}:\n{text}");
            assert!(
                ["epoch", "lease", "generation", "quorum"].iter().all(|word| !text.contains(word)),
                "{text}"
            );
            all += &format!("{:=<width$}\n{text}\n\n", format!("== {name} "));
        }
    }

    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/every_day/status_screen/screens.txt");
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(file, &all).unwrap();
    }
    let kept = std::fs::read_to_string(file).unwrap();
    let changed = kept.split("\n\n").zip(all.split("\n\n")).find(|(kept, now)| kept != now);
    assert!(kept == all, "{changed:#?}\nIf this is intended, run this test with UPDATE_EXPECT=1.");
}

#[test]
fn a_room_that_gets_no_heat_says_why() {
    use thermidor_model::heat::Activity::{OnBattery, TooHot, WindowOpen};
    for (activity, reason) in
        [(WindowOpen, "a window is open"), (TooHot, "it is too hot"), (OnBattery, "it runs on battery")]
    {
        let mut scene = Scene::new();
        scene.report(2).heat.as_mut().unwrap().activity = activity;
        assert!(notes(&scene.home(), NOW).contains(&format!("bureau does not heat, because {reason}.")));
    }
}

#[test]
fn the_first_line_is_not_green_while_data_has_no_backup() {
    let head = |scene: &Scene| {
        let home = scene.home();
        let verdict = Verdict::of(&home, Some(&scene.state), NOW);
        headline(&home, &verdict, Terminal { width: 120, has_colour: false })
    };
    let mut scene = Scene::new();
    scene.state.declared.as_mut().unwrap().spec.silence.clear();
    let unprotected = head(&scene);
    assert!(
        unprotected.starts_with('!') && unprotected.ends_with("Some data has no backup."),
        "{unprotected}"
    );

    scene.state.declared.as_mut().unwrap().spec.backup.declined.insert(mail());
    assert!(head(&scene).starts_with('✓'), "it has `backup: none`");
}

#[test]
fn a_backup_that_lacks_a_folder_is_partial_whatever_its_age() {
    for (missing, cell) in [(json!([]), " ago"), (json!(["/mnt/photos"]), "partial")] {
        let mut home = Scene::new().home();
        let backup = json!({
            "subject": "mail", "age_ms": 3000, "late": false, "untried": false, "missing": missing, "text": "",
        });
        home.backups.push(serde_json::from_value(backup).unwrap());
        let table = services(&home, Terminal { width: 80, has_colour: false });
        assert!(table.trim_end().ends_with(cell), "{table}");
    }
}
