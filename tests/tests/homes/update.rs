//! `thermidor update` of an app: a good version stays, a bad one goes back with its data, also through a pulled plug, and a
//! radiator gets an image from another one while the registry is away.

use std::process::Stdio;
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_tests::image_registry::{IMAGE, ImageRegistry};

const RADIATORS: [&str; 3] = ["salon", "bureau", "cave"];

/// Each start adds its edition to the data. The edition `bad` then fails, and `late` fails a little later.
const START: &str = "echo $$EDITION >> /data/editions; case $$EDITION in bad) ;; late) /bin/sleep 3;; \
    *) exec /bin/sleep infinity;; esac; exit 1";

const UPDATE: [&str; 5] = ["update", "notes", "--yes", "--wait", "2s"];

fn docker(home: &Home, radiator: &str, args: &[&str]) -> String {
    home.lab.radiator(radiator).unwrap().run("docker", args).unwrap().trim().to_owned()
}

/// The id of the app's container on a radiator, once that has this edition.
fn container(home: &Home, radiator: &str, edition: &str) -> String {
    let filter = format!("label=edition={edition}");
    let found = until(Duration::from_secs(60), &format!("edition {edition} on {radiator}"), || {
        std::thread::sleep(Duration::from_millis(200));
        let id = docker(home, radiator, &["ps", "-aq", "-f", "label=thermidor.part=web", "-f", &filter]);
        Ok(Some(id).filter(|id| !id.is_empty()))
    });
    found.unwrap()
}

/// Waits until edition 2 runs on the data that only it and edition 1 have written. Returns the active and a standby.
fn wait_for_edition_2(home: &Home) -> [&'static str; 2] {
    let status = home.wait(60, "notes to run", |s| s.runs_on("notes").is_some()).unwrap();
    let mut all = RADIATORS;
    all.sort_by_key(|name| status.runs_on("notes") != Some(*name));
    let (active, id) = (home.lab.radiator(all[0]).unwrap(), container(home, all[0], "2"));
    let read =
        ["exec", id.as_str(), "/bin/sh", "-c", "while read line; do echo $line; done < /data/editions"];
    let data =
        until(Duration::from_secs(30), "the app to start", || Ok(active.run("docker", &read).ok())).unwrap();
    let mut editions: Vec<&str> = data.lines().collect();
    editions.dedup();
    assert_eq!(editions, ["1", "2"]);
    [all[0], all[1]]
}

#[test]
fn a_good_version_stays_a_bad_one_goes_back_and_images_are_handed_on() {
    let mut home = Home::new(thermidor_tests::lab("update", &RADIATORS, &home_images()).unwrap(), "salon");
    let registry = ImageRegistry::default();
    for radiator in home.lab.radiators() {
        registry.serve(radiator).unwrap();
    }
    registry.publish("1").unwrap();
    home.form().unwrap();
    let folder = home.lab.radiator("salon").unwrap().dir().join("notes");
    std::fs::create_dir(&folder).unwrap();
    let compose = format!(
        "services:\n  web:\n    image: {IMAGE}\n    command: [ /bin/sh, -c, '{START}' ]\n    restart: \"no\"\n    \
         stop_grace_period: 1s\n    volumes: [ \"data:/data\" ]\nvolumes:\n  data:\n"
    );
    std::fs::write(folder.join("compose.yaml"), compose).unwrap();
    let radiators = RADIATORS.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
    let app = "  notes: { compose: ./notes/compose.yaml, size: 64m, replicas: 3 }\n";
    home.apply(&format!("home: maison\nradiators:\n{radiators}apps:\n{app}")).unwrap();
    let is_in_sync = |s: &thermidor_lab::home::Status| RADIATORS.iter().all(|name| s.in_sync(name));
    home.wait(90, "notes to run on all replicas", |s| s.runs_on("notes").is_some() && is_in_sync(s)).unwrap();

    registry.publish("2").unwrap();
    let shows_it =
        || Ok(home.run_here(&["update", "--check"]).ok().filter(|shown| shown.contains("notes web")));
    until(Duration::from_secs(30), "the first version to be agreed on", shows_it).unwrap();
    home.run_here(&UPDATE).unwrap();
    wait_for_edition_2(&home);

    registry.publish("bad").unwrap();
    let told = home.expect_refusal_on("salon", &UPDATE).unwrap();
    assert!(told.contains("notes went back") && told.contains("ran is set aside"), "{told}");
    assert!(home.run_here(&["status"]).unwrap().contains("update: notes went back"));
    assert!(!home.run_here(&["volume", "snapshots", "notes"]).unwrap().contains("update-"));
    let [_, standby] = wait_for_edition_2(&home);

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
    let told = String::from_utf8(update.wait_with_output().unwrap().stderr).unwrap();
    assert!(told.contains("notes went back"), "{told}");
    home.wait(60, "notes to run elsewhere", |s| s.runs_on("notes").is_some_and(|on| on != active)).unwrap();
    wait_for_edition_2(&home);
}
