//! `thermidor update` of an app: a good version stays, a bad one goes back with its data, also through a pulled plug, and a
//! radiator gets an image from another one while the registry is away. The registry wants a login, and limits downloads.

use jiff::Timestamp;
use std::process::Stdio;
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Options, home_images};
use thermidor_tests::image_registry::{ADDRESS, IMAGE, ImageRegistry};

const RADIATORS: [&str; 3] = ["salon", "bureau", "cave"];

/// Each start adds its edition to the data. The edition `bad` then fails, and `late` fails a little later.
const START: &str = "echo $$EDITION >> /data/editions; case $$EDITION in bad) ;; late) /bin/sleep 3;; \
    *) exec /bin/sleep infinity;; esac; exit 1";

const UPDATE: [&str; 5] = ["update", "notes", "--yes", "--wait", "2s"];
const CHECK: [&str; 2] = ["update", "--check"];

/// The password of both accounts at the registry.
const PASSWORD: &str = "warm";

fn docker(home: &Home, radiator: &str, args: &[&str]) -> String {
    home.lab.radiator(radiator).unwrap().run("docker", args).unwrap().trim().to_owned()
}

/// The id of the app's container on a radiator, once that has this edition.
fn container(home: &Home, radiator: &str, edition: &str) -> String {
    let filter = format!("label=edition={edition}");
    let result = until(Duration::from_secs(60), &format!("edition {edition} on {radiator}"), || {
        std::thread::sleep(Duration::from_millis(200));
        let id = docker(home, radiator, &["ps", "-aq", "-f", "label=thermidor.part=web", "-f", &filter]);
        Ok(Some(id).filter(|id| !id.is_empty()))
    });
    result.unwrap_or_else(|e| {
        let there = docker(home, radiator, &["ps", "-a", "--format", "{{.Status}} {{.Labels}}"]);
        panic!("{e}; it has: {there}\n{:?}", home.status())
    })
}

/// The times at which a radiator's engine has had events of these kinds, in nanoseconds since the Unix epoch.
fn event_times(home: &Home, radiator: &str, since: Timestamp, kinds: &[&str]) -> Vec<u64> {
    let since = since.to_string();
    let now = Timestamp::now().to_string();
    let args = ["events", "--since", &since, "--until", &now, "--format", "{{.TimeNano}} {{.Action}}"];
    let events = docker(home, radiator, &args);
    let all = events.lines().filter_map(|line| line.split_once(' '));
    all.filter(|(_, kind)| kinds.contains(kind)).map(|(time, _)| time.parse().unwrap()).collect()
}

/// One radiator has pulled the new image, and the others have loaded it, before the old version got its signal to stop.
fn check_order_of_update(home: &Home, began: Timestamp) {
    let times = |kinds: &[&str]| RADIATORS.map(|name| event_times(home, name, began, kinds));
    let pulls = times(&["pull"]);
    let arrivals = times(&["pull", "tag"]);
    let stops = times(&["kill", "die"]);
    let seen = format!("on {RADIATORS:?}: pulls {pulls:?}, arrivals {arrivals:?}, stops {stops:?}");

    assert_eq!(pulls.iter().filter(|times| !times.is_empty()).count(), 1, "{seen}");
    let stopped = stops.iter().flatten().min().expect(&seen);
    assert!(arrivals.iter().all(|times| times.last().is_some_and(|arrived| arrived < stopped)), "{seen}");
}

/// The account of `docker login` has used up its limit: the registry is asked once, and then left alone.
fn check_pause_after_limit(home: &Home, registry: &ImageRegistry) {
    registry.set_account("root", PASSWORD, false);
    let check = || {
        let stderr = home.expect_refusal_on("salon", &CHECK).unwrap();
        assert!(
            stderr.contains("allows no more downloads") && stderr.contains("root is logged in"),
            "{stderr}"
        );
        registry.requests_over_limit()
    };

    let first = check();
    assert_eq!(check(), first, "it was asked during the pause");
}

/// Waits until edition 2 runs on the data that only it and one first edition have written. Returns the active and a standby.
fn wait_for_edition_2(home: &Home) -> [&'static str; 2] {
    let status = home.wait(60, "notes to run", |s| s.runs_on("notes").is_some()).unwrap();
    let mut all = RADIATORS;
    all.sort_by_key(|name| status.runs_on("notes") != Some(*name));
    let active = home.lab.radiator(all[0]).unwrap();
    let id = container(home, all[0], "2");
    let read =
        ["exec", id.as_str(), "/bin/sh", "-c", "while read line; do echo $line; done < /data/editions"];
    let data =
        until(Duration::from_secs(30), "the app to start", || Ok(active.run("docker", &read).ok())).unwrap();

    let mut editions: Vec<&str> = data.lines().collect();
    editions.dedup();
    assert!(matches!(editions[..], [first, "2"] if first.starts_with("1-")), "{editions:?}");
    [all[0], all[1]]
}

#[test]
fn a_good_version_stays_a_bad_one_goes_back_and_images_are_handed_on() {
    let options = Options { own_clocks: true, ..thermidor_tests::options(&home_images()).unwrap() };
    let lab = Lab::new(&format!("update-{}", std::process::id()), &RADIATORS, options).unwrap();
    lab.engines_ready().unwrap();
    let mut home = Home::new(lab, "salon");
    let registry = ImageRegistry::default();
    for radiator in home.lab.radiators() {
        registry.serve(radiator).unwrap();
    }
    home.form().unwrap();

    // Each radiator has another image under the tag, and the registry can't confirm any.
    registry.set_account("root", PASSWORD, true);
    for name in RADIATORS {
        registry.publish(&format!("1-{name}")).unwrap();
        docker(&home, name, &["login", "-u", "root", "-p", PASSWORD, ADDRESS]);
        docker(&home, name, &["pull", IMAGE]);
    }
    registry.withdraw();

    let compose = format!(
        "services:\n  web:\n    image: {IMAGE}\n    command: [ /bin/sh, -c, '{START}' ]\n    restart: \"no\"\n    \
         stop_grace_period: 1s\n    volumes: [ \"data:/data\" ]\nvolumes:\n  data:\n"
    );
    for radiator in home.lab.radiators() {
        let folder = radiator.dir().join("notes");
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("compose.yaml"), &compose).unwrap();
    }

    let radiators = RADIATORS.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
    let app = "  notes: { compose: ./notes/compose.yaml, size: 64m, replicas: 3 }\n";
    let yaml = format!("home: maison\nradiators:\n{radiators}apps:\n{app}");
    home.apply(&yaml).unwrap();

    let is_in_sync = |s: &thermidor_lab::home::Status| RADIATORS.iter().all(|name| s.in_sync(name));
    let status =
        home.wait(90, "notes to run on all replicas", |s| s.runs_on("notes").is_some() && is_in_sync(s));
    let first = format!("1-{}", status.unwrap().runs_on("notes").unwrap());
    for name in RADIATORS {
        container(&home, name, &first);
    }

    // A good version stays.
    registry.publish("2").unwrap();
    let shown = home.run_here(&CHECK).unwrap();
    assert!(shown.contains("notes web"), "{shown}");
    let began = Timestamp::now();
    home.run_here(&UPDATE).unwrap();
    wait_for_edition_2(&home);
    check_order_of_update(&home, began);

    let images = RADIATORS.map(|name| {
        docker(&home, name, &["inspect", "-f", "{{.Config.Image}}", &container(&home, name, "2")])
    });
    assert!(images.iter().any(|image| image.starts_with(&format!("{IMAGE}:latest@sha256:"))), "{images:?}");

    // From here on only the login of home.yaml gets images.
    check_pause_after_limit(&home, &registry);
    registry.set_account("marie", PASSWORD, true);
    home.set_secret("registry", PASSWORD).unwrap();
    let login = format!("  \"{ADDRESS}\": {{ user: marie, password: \"secret:registry\" }}\n");
    home.apply(&format!("{yaml}registries:\n{login}")).unwrap();

    // A bad version is rolled back.
    registry.publish("bad").unwrap();
    let stderr = home.expect_refusal_on("salon", &UPDATE).unwrap();
    assert!(stderr.contains("notes went back") && stderr.contains("`.thermidor-before`"), "{stderr}");
    assert!(home.run_here(&["status"]).unwrap().contains("update: notes went back"));
    let snapshots = home.run_here(&["volume", "snapshots", "notes"]).unwrap();
    assert!(snapshots.contains("update-1-") && !snapshots.contains("update-2-"), "{snapshots}");
    let [_, standby] = wait_for_edition_2(&home);

    // While the registry is away, a standby gets its lost image from another radiator.
    registry.withdraw();
    let id = container(&home, standby, "2");
    let image = docker(&home, standby, &["inspect", "-f", "{{.Image}}", &id]);
    docker(&home, standby, &["rmi", "-f", &image]);
    docker(&home, standby, &["rm", &id]);
    container(&home, standby, "2");

    home.run_here(&["move", "notes", standby]).unwrap();
    home.wait(60, "notes to have moved", |s| s.runs_on("notes") == Some(standby)).unwrap();
    let [active, standby] = wait_for_edition_2(&home);

    // The radiator that takes over goes back with its own snapshot.
    home.wait(60, "all replicas to be in sync", is_in_sync).unwrap();
    registry.publish("late").unwrap();
    home.switch_to(standby);
    let update = home.lab.radiator(standby).unwrap().thermidor_command(&["update", "notes", "--yes"], 120);
    let update = update.unwrap().stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    container(&home, active, "late");
    home.lab.radiator(active).unwrap().power_off().unwrap();

    let stderr = String::from_utf8(update.wait_with_output().unwrap().stderr).unwrap();
    assert!(stderr.contains("notes went back"), "{stderr}");
    home.wait(60, "notes to run elsewhere", |s| s.runs_on("notes").is_some_and(|on| on != active)).unwrap();
    let [survivor, _] = wait_for_edition_2(&home);

    // With `auto_update`, the next edition arrives at night without a command.
    registry.publish("3").unwrap();
    let yaml = yaml.replace("replicas: 3", "replicas: 3, auto_update: true");
    home.apply(&format!("{yaml}registries:\n{login}")).unwrap();

    let night = jiff::ZonedDateTime::now().tomorrow().unwrap().with().hour(3).minute(10).build().unwrap();
    let ahead_s = night.timestamp().as_second() - Timestamp::now().as_second();
    for name in RADIATORS.into_iter().filter(|name| *name != active) {
        home.lab.radiator(name).unwrap().set_clock(ahead_s).unwrap();
    }
    container(&home, survivor, "3");
}
