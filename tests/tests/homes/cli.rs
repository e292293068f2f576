//! All commands of the command line on a running home, as a person and as a script use them.

use anyhow::{Context, Result};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::process::{Child, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use thermidor_api::states::RadiatorState;
use thermidor_lab::client::load::DeliveryReport;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_lab::{ClientProcess, Radiator};
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};
use thermidor_tests::homes::timeline;

fn run(radiator: &Radiator, line: &str) -> Output {
    let args: Vec<&str> = line.split(' ').collect();
    radiator.thermidor(&args, 30).unwrap_or_else(|e| panic!("{line}: {e}"))
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a command; returns its exit code and standard error.
fn code_and_stderr(radiator: &Radiator, line: &str) -> (Option<i32>, String) {
    let output = run(radiator, line);
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

fn json(radiator: &Radiator, line: &str) -> Value {
    let output = run(radiator, &format!("{line} -o json"));
    assert!(output.status.success(), "{line}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap_or_else(|e| panic!("{line}: {e}: {}", stdout(&output)))
}

/// A running command and the lines that it prints.
struct FollowedCommand {
    child: Child,
    lines: mpsc::Receiver<String>,
}

impl FollowedCommand {
    fn start(radiator: &Radiator, line: &str) -> Self {
        let args: Vec<&str> = line.split(' ').collect();
        let mut command = radiator.thermidor_command(&args, 120).unwrap();
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());

        let (to, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if to.send(line).is_err() {
                    return;
                }
            }
        });
        Self { child, lines }
    }

    /// Waits for a line that contains the expected text.
    fn wait_for_line(&self, expected: &str) {
        loop {
            let line = self.lines.recv_timeout(Duration::from_secs(40));
            let line = line.unwrap_or_else(|e| panic!("`{expected}` never comes: {e}"));
            if line.contains(expected) {
                return;
            }
        }
    }
}

impl Drop for FollowedCommand {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

fn reading_verbs_answer_in_three_forms(home: &RecordHome, active: &str) {
    let salon = home.radiator("salon").unwrap();
    for line in [
        "status",
        "explain record",
        "radiator ls",
        "radiator show salon",
        "service ls",
        "service show record",
        "volume ls",
        "volume show record",
        "volume snapshots record",
        "secret ls",
        "ps",
        "top",
        "doctor",
    ] {
        assert_eq!(json(salon, line)["version"], 1, "{line}");
        let yaml = run(salon, &format!("{line} -o yaml"));
        assert!(
            yaml.status.success() && stdout(&yaml).lines().any(|l| l == "version: 1"),
            "{line}: {yaml:?}"
        );
        let table = run(salon, line);
        assert!(table.status.success() && !stdout(&table).trim().is_empty(), "{line}: {table:?}");
    }

    let address = salon.address().to_string();
    let shown = json(salon, "radiator show salon")["items"][0].clone();
    assert!(shown["address"].as_str().unwrap().starts_with(&address), "{shown}");
    assert!(stdout(&run(salon, "radiator show salon")).contains(&address));
    assert_eq!(json(salon, "service show record")["items"][0]["active"], active);
    let volume = stdout(&run(salon, "volume show record"));
    assert_eq!(volume.matches("in sync").count(), 3, "{volume}");
    assert!(stdout(&run(salon, "top")).contains("led by "));
    let explained = json(salon, "explain record");
    assert_eq!(explained["reason"]["ranks"].as_array().unwrap().len(), 3);
    assert!(stdout(&run(salon, "ps")).contains(active));
}

fn replicas_are_compared_from_wherever_one_sits(home: &RecordHome) {
    for name in RADIATORS {
        let compared = run(home.radiator(name).unwrap(), "volume check record");
        let output = stdout(&compared);
        assert!(
            compared.status.success() && output.contains("record: all replicas are identical"),
            "{compared:?}"
        );
    }

    let salon = home.radiator("salon").unwrap();
    let shown = json(salon, "volume show record")["items"][0]["check"].clone();
    assert!(shown["ended_ms"].as_u64().unwrap() > 0 && shown["repaired_ever"] == 0, "{shown}");
    assert!(stdout(&run(salon, "volume show record")).contains("compared    last "));
}

fn what_needs_no_home_is_there(home: &RecordHome) {
    let salon = home.radiator("salon").unwrap();
    for shell in ["bash", "zsh", "fish"] {
        let text = stdout(&run(salon, &format!("completions {shell}")));
        assert!(text.contains("thermidor") && text.contains("promote"), "{shell}");
    }

    assert!(stdout(&run(salon, "man")).contains(".TH thermidor"));
    assert!(stdout(&run(salon, "man volume")).contains("promote"));
    let schema: Value = serde_json::from_slice(&run(salon, "schema").stdout).unwrap();
    assert!(schema["properties"]["services"].is_object());
}

fn refusals_have_their_code_and_name_the_next_command(home: &RecordHome) {
    let salon = home.radiator("salon").unwrap();
    for (line, expected) in [
        ("volume show nope", "thermidor volume ls"),
        ("radiator show nope", "thermidor radiator ls"),
        ("service show nope", "thermidor service ls"),
        ("logs nope", "thermidor service ls"),
        ("explain nope", "thermidor service ls"),
        ("move record nope", "thermidor radiator ls"),
        ("target nope 20", "thermidor radiator ls"),
        ("target salon warm", "20.5"),
        ("target salon NaN", "20.5"),
        ("man frobnicate", "thermidor help"),
        ("volume rm nope --yes", "thermidor volume ls"),
        ("volume rm record --yes", "thermidor apply"),
        ("volume promote record bureau", "--accept-loss"),
        ("volume check nope", "thermidor volume ls"),
        ("mail account ls", "--service"),
        ("secret rm nope", "thermidor secret ls"),
        ("leave nope --stolen", "thermidor radiator ls"),
    ] {
        let (code, output) = code_and_stderr(salon, line);
        assert_eq!(code, Some(1), "{line}: {output}");
        assert!(output.contains(expected), "{line}: {output}");
    }

    for line in ["frobnicate", "status -o csv", "volume rm", "radiator show Not-A-Name", "leave --stolen"] {
        let (code, output) = code_and_stderr(salon, line);
        assert_eq!(code, Some(2), "{line}: {output}");
    }
}

/// Starts a writer, and returns it once its first lines have arrived.
fn start_writing(home: &RecordHome, prefix: &str) -> ClientProcess {
    let writer = home.writer(&home.service_address(), prefix).unwrap();
    home.wait_for_lines(&home.service_address(), prefix, 20).unwrap();
    writer
}

/// Checks that the writer's lines still arrive, and that none was refused.
fn goes_on_writing(home: &RecordHome, writer: ClientProcess, prefix: &str) {
    home.wait_for_lines(&home.service_address(), prefix, 20).unwrap();
    let delivered: DeliveryReport = writer.stop().unwrap();
    assert!(delivered.refused.is_empty() && delivered.acknowledged.len() > 10, "{delivered:?}");
}

fn snapshots_are_taken_and_looked_at_from_anywhere(home: &RecordHome, active: &str) {
    let here = home.radiator(active).unwrap();
    let standby = RADIATORS.iter().find(|r| **r != active).unwrap();
    let run_for_stdout = |line: &str| {
        let output = run(here, line);
        assert!(output.status.success(), "{line}: {output:?}");
        stdout(&output).trim().to_string()
    };

    // The snapshots contain everything that was acknowledged before, while more is written.
    let before: DeliveryReport = start_writing(home, "before").stop().unwrap();
    assert!(before.acknowledged.len() > 10, "{before:?}");
    let writer = start_writing(home, "later");
    // They also contain a file that nobody has fsynced.
    let mount = here.paths().unwrap().volume(SERVICE).join("mnt");
    let draft = |name: &str| std::fs::write(mount.join(name), name).unwrap();
    draft("own");

    let run_for_stderr = |line: &str| {
        let (code, text) = code_and_stderr(here, line);
        assert_eq!(code, Some(0), "{line}: {text}");
        text
    };
    assert!(run_for_stderr("volume snapshot record --name own").contains(&format!("on {active}")));
    draft("far");
    assert!(run_for_stderr(&format!("volume snapshot record --name far --on {standby}")).contains(standby));
    assert!(run_for_stdout("volume snapshot record").contains("at-2"));

    let listed = json(home.radiator(standby).unwrap(), "volume snapshots record");
    assert_eq!(listed["items"].as_array().unwrap().len(), 3, "{listed}");
    assert!(run_for_stdout("volume snapshots record").contains("far"));

    for (name, on) in [("own", active), ("far", *standby)] {
        let path = run_for_stdout(&format!("volume mount-snapshot record {name}"));
        let log = home.radiator(on).unwrap().run("cat", &[&format!("{path}/log")]).unwrap();
        assert_eq!(home.radiator(on).unwrap().run("cat", &[&format!("{path}/{name}")]).unwrap().trim(), name);
        let lines: std::collections::BTreeSet<&str> = log.lines().collect();
        let missing = before.acknowledged.iter().find(|line| !lines.contains(line.as_str()));
        assert_eq!(missing, None, "{name} of {} lines", lines.len());
        let (code, output) = code_and_stderr(here, &format!("volume rm-snapshot record {name}"));
        assert!(code == Some(1) && output.contains("unmount it first"), "{output}");
        run_for_stdout(&format!("volume unmount-snapshot record {name}"));
        run_for_stdout(&format!("volume rm-snapshot record {name}"));
    }

    goes_on_writing(home, writer, "later");
    let trimmed = run_for_stderr("volume trim record");
    assert!(trimmed.contains("Freed") && trimmed.contains(active), "{trimmed}");

    for (line, expected) in [
        ("volume trim nope", "thermidor volume ls"),
        ("volume snapshot nope", "thermidor volume ls"),
        ("volume snapshots nope", "thermidor volume ls"),
        ("volume mount-snapshot record own", "thermidor volume snapshots record"),
        ("volume snapshot record --on nope", "thermidor radiator ls"),
    ] {
        let (code, output) = code_and_stderr(here, line);
        assert!(code == Some(1) && output.contains(expected), "{line}: {output}");
    }
    assert_eq!(code_and_stderr(here, "volume snapshot record --name ../x").0, Some(2));
}

/// Whether this machine allows root to resize a mounted ext4 (CAP_SYS_RESOURCE). Without that only the images grow,
/// and `status` says why. `tests/machine/home.sh` has a root that may.
fn may_resize() -> bool {
    rustix::thread::capabilities(None)
        .unwrap()
        .effective
        .contains(rustix::thread::CapabilitySet::SYS_RESOURCE)
}

fn a_volume_grows_under_its_service_when_more_is_declared(home: &RecordHome, active: &str) {
    let writer = start_writing(home, "growing");
    home.resize("512m").unwrap();

    let number = |name: &str, tool: &str, arguments: &[&str]| {
        let output = home.radiator(name).unwrap().run(tool, arguments)?;
        Ok::<u64, anyhow::Error>(output.split_whitespace().next_back().unwrap_or_default().parse()?)
    };
    let folder = |name: &str| home.radiator(name).unwrap().dir().join("data/volumes").join(SERVICE);
    until(Duration::from_secs(20), "the volume to grow everywhere", || {
        let mount = folder(active).join("mnt").display().to_string();
        let mut grown = !may_resize()
            || number(active, "df", &["-B1048576", "--output=size", &mount]).is_ok_and(|mib| mib > 435);
        for name in RADIATORS {
            let image = folder(name).join("image").display().to_string();
            grown &= number(name, "stat", &["-c", "%s", &image]).is_ok_and(|bytes| bytes == 513 << 20);
        }
        Ok(grown.then_some(()))
    })
    .unwrap();

    if !may_resize() {
        let says_why = |s: &Status| {
            s.member(active).is_some_and(|m| m.troubles.iter().any(|t| t.contains("needs CAP_SYS_RESOURCE")))
        };
        home.home.wait(30, "the reason why the file system has not grown", says_why).unwrap();
    }

    let refused = format!("{:#}", home.resize("256m").unwrap_err());
    assert!(refused.contains("can't shrink to 256 MiB: create one with another name"), "{refused}");
    goes_on_writing(home, writer, "growing");
    home.wait_until_healed().unwrap();
}

fn a_volume_that_is_nearly_full_is_reported(home: &RecordHome, active: &str) {
    let here = home.radiator(active).unwrap();
    let in_volume = |line: &str| {
        here.run("sh", &["-c", &format!("cd $THERMIDOR_DATA/volumes/{SERVICE}/mnt && {line}")]).unwrap()
    };
    in_volume("fallocate -l $(($(df -k --output=avail . | tail -1) - 4096))k filler");

    let is_reported = |s: &Status| {
        s.member(active)
            .is_some_and(|m| m.troubles.iter().any(|t| t.starts_with("volume record is nearly full")))
    };
    home.home.wait(30, "the warning", is_reported).unwrap();
    in_volume("rm filler");
}

fn followers_hear_what_comes_wherever_they_sit(home: &RecordHome, active: &str) {
    let standby = RADIATORS.iter().find(|r| **r != active).unwrap();
    let radiator = home.radiator(standby).unwrap();
    let tail = |name: &str| stdout(&run(home.radiator(name).unwrap(), "logs record --tail 5"));
    assert!(tail(active).contains("listening"), "{}", tail(active));
    assert_eq!(tail(standby), tail(active), "every radiator returns the same log");

    let events = FollowedCommand::start(radiator, "events -f -o json");
    let logs = FollowedCommand::start(radiator, "logs record -f");
    logs.wait_for_line("listening");
    let aimed = run(radiator, "target salon 21.5");
    assert!(aimed.status.success(), "{aimed:?}");
    events.wait_for_line("target temperature of salon set to 21.5");
    assert!(run(radiator, "target salon auto").status.success());

    home.home.run_on(standby, &["move", SERVICE, standby]).unwrap();
    // `logs -f` also follows the new instance on another radiator.
    logs.wait_for_line("listening");
}

fn a_service_is_stopped_until_a_person_starts_it(home: &RecordHome) {
    let salon = home.radiator("salon").unwrap();
    assert!(run(salon, "service stop record").status.success());
    let is_stopped = |s: &Status| s.service(SERVICE).is_some_and(|service| service.active.is_none());
    home.home.wait(60, "the service to stop", is_stopped).unwrap();

    let reason = stdout(&run(salon, "explain record"));
    assert!(reason.contains("`thermidor service start record` starts it"), "{reason}");
    let (code, output) = code_and_stderr(salon, "move record bureau");
    assert!(code == Some(1) && output.contains("record can't move to bureau: record is stopped"), "{output}");

    assert!(run(salon, "service start record").status.success());
    home.wait_until_healed().unwrap();
    assert!(stdout(&run(salon, "home-yaml")).starts_with("home: maison\n"));
}

fn every_radiator_passes_connections_on(home: &RecordHome) {
    for name in RADIATORS {
        let address = home.radiator(name).unwrap().address();
        home.audit_at(&format!("{address}:7000"), &[]).unwrap();
    }
}

#[test]
fn every_verb_does_what_it_says() {
    let home = RecordHome::form("verbs").unwrap();
    let active = home.active().unwrap();

    reading_verbs_answer_in_three_forms(&home, &active);
    workers_are_listed_and_named_in_the_log(home.radiator(&active).unwrap());
    replicas_are_compared_from_wherever_one_sits(&home);
    what_needs_no_home_is_there(&home);
    refusals_have_their_code_and_name_the_next_command(&home);
    snapshots_are_taken_and_looked_at_from_anywhere(&home, &active);
    a_volume_that_is_nearly_full_is_reported(&home, &active);
    a_volume_grows_under_its_service_when_more_is_declared(&home, &active);
    followers_hear_what_comes_wherever_they_sit(&home, &active);
    home.wait_until_healed().unwrap();
    a_service_is_stopped_until_a_person_starts_it(&home);
    every_radiator_passes_connections_on(&home);
    the_last_known_status_is_shown_without_a_majority(&home);
}

/// Commands that show the last known status end with exit code 3.
fn the_last_known_status_is_shown_without_a_majority(home: &RecordHome) {
    for name in ["bureau", "ballon"] {
        home.radiator(name).unwrap().power_off().unwrap();
    }
    let salon = home.radiator("salon").unwrap();
    until(Duration::from_secs(20), "the leader to be missed", || {
        Ok((run(salon, "status").status.code() == Some(3)).then_some(()))
    })
    .unwrap();

    for line in ["status -o json", "volume ls", "radiator show salon", "top --once", "explain record"] {
        assert_eq!(code_and_stderr(salon, line).0, Some(3), "{line}");
    }
    for line in ["service stop record", "explain record"] {
        let output = code_and_stderr(salon, line).1;
        assert!(output.contains("no majority: no answer from bureau, ballon"), "{line}: {output}");
    }

    let shown: Value = serde_json::from_slice(&run(salon, "status -o json").stdout).unwrap();
    assert_eq!((&shown["quorum"], &shown["services"][0]["name"]), (&false.into(), &SERVICE.into()));
    let (code, output) = code_and_stderr(salon, "doctor");
    assert!(code == Some(1) && !output.is_empty(), "{output}");

    // A worker that fails is listed with its error.
    salon.unit("guard", |guard| guard.down9()).unwrap();
    until(Duration::from_secs(20), "the error of the guard's client", || {
        let client = worker(salon, "guard-client");
        let error = client["last_error"]["text"].as_str().unwrap_or_default();
        Ok((client["failures"].as_u64() > Some(0) && error.contains("the guard does not answer"))
            .then_some(()))
    })
    .unwrap();
}

fn worker(radiator: &Radiator, name: &str) -> Value {
    let workers = json(radiator, "doctor --workers");
    let worker = workers["items"].as_array().unwrap().iter().find(|it| it["name"] == name);
    worker.unwrap_or_else(|| panic!("no {name} in {workers}")).clone()
}

fn workers_are_listed_and_named_in_the_log(active: &Radiator) {
    let table = stdout(&run(active, "doctor --workers"));
    println!("{table}");
    assert!(table.trim_start().starts_with("WORKER") && table.lines().count() > 60, "{table}");
    assert!(worker(active, "reconciler")["rounds"].as_u64() > Some(0));

    let log = timeline::logged(active);
    let (_, start) = log.iter().find(|(_, line)| line.contains("started its container")).unwrap();
    assert!(start.contains("worker{name=reconciler}"), "{start}");
}

fn has_image(home: &RecordHome, radiator: &str) -> Result<bool> {
    let folder = home.radiator(radiator)?.dir().join("data/volumes").join(SERVICE);
    folder.try_exists().with_context(|| folder.display().to_string())
}

#[test]
fn a_removed_volume_goes_from_every_radiator_also_from_one_that_was_away() {
    let mut home = RecordHome::form("volume-rm").unwrap();
    let active = home.active().unwrap();
    let away = RADIATORS.iter().find(|r| **r != active).unwrap();
    home.run_commands_away_from(&[away]).unwrap();
    home.radiator(away).unwrap().power_off().unwrap();
    let led = |s: &thermidor_lab::home::Status| {
        s.leader.as_deref().is_some_and(|l| l != *away)
            && s.member(away).is_some_and(|m| m.state == RadiatorState::Silent)
    };
    home.home.wait(30, "the others to be led", led).unwrap();

    let radiators: String =
        RADIATORS.iter().map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).collect();
    home.home.apply(&format!("home: maison\nradiators:\n{radiators}")).unwrap();
    home.home.wait(60, "the service to be gone", |s| s.services.is_empty()).unwrap();

    let seat = RADIATORS.iter().find(|r| *r != away).unwrap();
    let seat = home.radiator(seat).unwrap();
    let (code, output) = code_and_stderr(seat, "volume rm record");
    assert!(code == Some(1) && output.contains("--yes"), "nobody agreed: {output}");
    assert!(RADIATORS.iter().all(|r| has_image(&home, r).unwrap()), "a refusal removes nothing");

    let removed = run(seat, "volume rm record --yes");
    assert!(removed.status.success(), "{removed:?}");
    until(Duration::from_secs(30), "the images to go", || {
        Ok(RADIATORS
            .iter()
            .all(|r| has_image(&home, r).is_ok_and(|there| there == (r == away)))
            .then_some(()))
    })
    .unwrap();
    assert_eq!(json(seat, "volume ls")["items"], Value::Array(vec![]));

    home.radiator(away).unwrap().power_on().unwrap();
    until(Duration::from_secs(60), "the image of the one that was away", || {
        Ok(has_image(&home, away).is_ok_and(|there| !there).then_some(()))
    })
    .unwrap();
    until(Duration::from_secs(10), "its process to end", || {
        Ok(home.radiator(away).unwrap().pids_of("volume-process").is_empty().then_some(()))
    })
    .unwrap();

    until(Duration::from_secs(10), "the word of it", || {
        let output = stdout(&run(seat, "events"));
        Ok(output.contains(&format!("the image of record on {away} is removed")).then_some(()))
    })
    .unwrap();
}
