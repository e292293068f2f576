//! The current program can read everything that released versions have stored: it recovers a home from its printed kit
//! and its friend's vault, and continues with its radiators' disks. `tests/released/` has a folder for each version.

mod friends;
mod home;
mod mail_certificate;
mod make;
mod places;
mod replay;
mod script;

pub use friends::friends_back_up_and_restore;
pub use home::EARLY_RELEASES;
pub use make::mail_image_of;
pub use places::places_are_recovered;

use anyhow::{Context, Result, bail, ensure};
use home::{
    ACTION_TIMEOUT, CHALET, Contents, MACHINES, MAISON, NOTES, RESTORED, SET_ASIDE, holds, json_output,
    json_outputs, kept, lab, unpack, wait_for_letter, wait_for_notes,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;
use thermidor_api::states::RadiatorState;
use thermidor_lab::command::{output, until};
use thermidor_lab::home::{Home, Status};
use thermidor_lab::home_images;
use thermidor_tests::program;

const BARE: &str = "neuf";

#[test]
fn version_8816656_opens_whole() {
    opens_whole("8816656").unwrap();
}

#[test]
fn version_1b6871b_opens_whole() {
    opens_whole("1b6871b").unwrap();
}

#[test]
fn version_9c9b665_opens_whole() {
    opens_whole("9c9b665").unwrap();
}

#[test]
fn version_0377839_opens_whole() {
    opens_whole("0377839").unwrap();
}

/// The JSON output of a version, by command.
type JsonOutputs = BTreeMap<String, Value>;

fn stored_outputs(version: &str) -> Result<JsonOutputs> {
    Ok(serde_json::from_slice(&fs::read(kept().join(version).join("answers.json"))?)?)
}

/// The script that made a version's files runs with that version's program and with today's, which answers with the
/// same keys.
pub fn script_runs_with_both(version: &str, released: &Path) -> Result<()> {
    let run = |name, binary: &Path, images: &[_]| script::run(name, version, binary, images, |_| Ok(()));
    run("script-then", released, &[make::mail_image_of(version)?])
        .context("the script fails with the released program")?;
    let now = run("script-now", &program("thermidor")?, &home_images())?;
    ensure_json_keys_remain(&now.home, version)
}

/// Starts the current program on the stopped disks, as after it was replaced by hand.
fn opens_whole(version: &str) -> Result<()> {
    let folder = kept().join(version);
    let then = stored_outputs(version)?;
    let contents = Contents::of(version)?;
    let machines = [&MACHINES[..], &[BARE]].concat();
    let lab = lab(&format!("released-{version}"), &machines, program("thermidor")?, &home_images())?;
    let mut home = Home::new(lab, CHALET);
    let began = Instant::now();
    let passed = |step: &str| println!("{} s: {step}", began.elapsed().as_secs());

    starts_with_its_disk(&home, version, CHALET)?;
    home.wait(ACTION_TIMEOUT.as_secs(), "the friend's vault", |s| s.runs_on("vault") == Some(CHALET))?;
    comes_back_from_its_kit(&mut home, &folder, &then, &contents)?;
    passed("the home is recovered from its kit");

    home.switch_to(MAISON[0]);
    MAISON.iter().try_for_each(|radiator| starts_with_its_disk(&home, version, radiator))?;
    wait_for_notes(&home, &MAISON)?;
    holds(&home, &MAISON, &contents.on_disks)?;
    passed("the disks have their data");
    contents.off.iter().try_for_each(|member| returns(&home, version, member))?;
    passed("all members are on");

    ensure_json_keys_remain(&home, version)?;
    ensure_state_remains(&home, &folder, &then, &contents)?;
    passed("the state is the same");
    holds_its_files(&home, &contents.members())?;
    mail_certificate::is_kept_until_it_is_changed_over(&home)?;
    a_script_applies_a_change(&home, &folder)
}

/// A script applies the first change after the upgrade, and nothing else changes with it. In a home of the first
/// release the services also restart in networks of their own.
fn a_script_applies_a_change(home: &Home, folder: &Path) -> Result<()> {
    let radiator = home.lab.radiator(MAISON[0])?;
    let project = radiator.dir().join("project");
    output(Command::new("cp").arg("-r").arg(folder).arg(&project))?;
    let file = project.join("home.yaml");
    let text = fs::read_to_string(&file)?;
    ensure!(text.contains("power: 250"), "{text}");
    fs::write(&file, text.replacen("power: 250", "power: 240", 1))?;

    let file = file.to_string_lossy();
    let done = radiator.thermidor(&["apply", &file, "--yes"], home::COMMAND_TIMEOUT_S)?;
    let changes = String::from_utf8_lossy(&done.stdout);
    ensure!(done.status.success(), "{done:?}");
    if folder.ends_with(script::FIRST_RELEASE) {
        ensure!(changes.contains("shared network"), "{changes}");
    } else {
        ensure!(changes.trim().lines().count() == 1, "{changes}");
    }
    Ok(())
}

/// Gives a machine the stored disk and starts the current program on it.
fn starts_with_its_disk(home: &Home, version: &str, machine: &str) -> Result<()> {
    unpack(version, machine, &home.lab.radiator(machine)?.dir().join("data"), ".")?;
    home.start_units(machine, true)
}

/// A member that was off gets the current program after the others, and catches up.
fn returns(home: &Home, version: &str, member: &str) -> Result<()> {
    starts_with_its_disk(home, version, member)?;
    home.run_here(&["on", member])?;
    let is_back =
        |s: &Status| s.member(member).is_some_and(|it| it.state == RadiatorState::On) && s.in_sync(member);
    home.wait(ACTION_TIMEOUT.as_secs(), &format!("{member} to catch up"), is_back).map(drop)
}

/// An empty machine becomes the home, from the printed page and the friend's vault.
fn comes_back_from_its_kit(
    home: &mut Home,
    folder: &Path,
    then: &JsonOutputs,
    contents: &Contents,
) -> Result<()> {
    let kit = folder.join("kit.txt");
    let listen = home.listener(BARE)?;
    let kit = kit.to_string_lossy();
    let args = [
        "recover",
        "--yes",
        "--kit",
        &kit,
        "--radiator",
        MAISON[0],
        "--listen",
        &listen,
        "--others-are-unplugged",
    ];

    let mut last_output = String::new();
    // The vault reads its list of friends shortly after its start.
    let recovered = until(ACTION_TIMEOUT, "the home to be recovered", || {
        let done = home.lab.radiator(BARE)?.thermidor(&args, home::COMMAND_TIMEOUT_S)?;
        last_output = format!("{done:?}");
        Ok(done.status.success().then_some(()))
    });
    recovered.with_context(|| last_output)?;

    home.switch_to(BARE);
    home.start_units(BARE, true)?;
    wait_for_notes(home, &[])?;
    wait_for_letter(home, &[BARE], RESTORED)?;
    holds(home, &[BARE], &contents.backed_up)?;

    ensure_same(then, "mail account ls", &json_output(home, BARE, "mail account ls")?)?;
    let secrets = secret_names(&json_output(home, BARE, "secret ls")?)?;
    let expected = secret_names(&then["secret ls"])?;
    ensure!(secrets == expected, "the secrets are {secrets:?} instead of {expected:?}");
    home.lab.radiator(BARE)?.power_off()?;
    Ok(())
}

/// Returns the secrets' names, without those that the current program makes for mail's certificate.
fn secret_names(response: &Value) -> Result<BTreeSet<String>> {
    let mut names: BTreeSet<String> = serde_json::from_value(response["items"].clone())?;
    names.retain(|name| !name.starts_with("certificate/home-of-") && name != "web/authority");
    Ok(names)
}

fn ensure_same(then: &JsonOutputs, line: &str, now: &Value) -> Result<()> {
    ensure!(then.get(line) == Some(now), "`{line}` returns {now}, and returned {:?}", then.get(line));
    Ok(())
}

/// Checks the state: accounts, secrets, events, friends, backups, an override, the kit, and home.yaml.
fn ensure_state_remains(home: &Home, folder: &Path, then: &JsonOutputs, contents: &Contents) -> Result<()> {
    ensure_same(then, "mail account ls", &json_output(home, MAISON[0], "mail account ls")?)?;
    // Of the two members that came back first, only the one with the longer log could be elected.
    let mut expected = secret_names(&then["secret ls"])?;
    expected.extend(contents.uncommitted_secrets.iter().cloned());
    let secrets = secret_names(&json_output(home, MAISON[0], "secret ls")?)?;
    ensure!(secrets == expected, "the secrets are {secrets:?} instead of {expected:?}");

    let extract = |response: &Value, keys: &[&str]| -> Vec<Vec<Value>> {
        // Events are one JSON value per line.
        let items = response.get("items").unwrap_or(response).as_array().cloned().unwrap_or_default();
        // The old daemon still listed the renamed service's backup from its memory.
        let stored = items.iter().filter(|item| item["state"] != "deleted");
        stored.map(|item| keys.iter().map(|key| item[key].clone()).collect()).collect()
    };
    let lists: [(&str, &[&str]); 6] = [
        // The current program may word old events differently.
        ("events", &["number", "at_ms"]),
        ("radiator ls", &["name", "address", "heats", "target_c"]),
        ("service ls", &["name"]),
        ("volume ls", &["name", "service", "size_bytes"]),
        ("friend ls", &["home", "confirmed"]),
        ("backup ls", &["subject", "friend"]),
    ];
    for (line, keys) in lists {
        let was = extract(&then[line], keys);
        let is = extract(&json_output(home, MAISON[0], line)?, keys);
        // There may be newer events.
        ensure!(!was.is_empty() && is.starts_with(&was), "`{line}` returns {is:?}, and returned {was:?}");
    }

    let words = home.run_here(&["kit", "print", "-o", "words"])?;
    let page = fs::read_to_string(folder.join("kit.txt"))?;
    ensure!(words.split_whitespace().all(|word| page.contains(word)), "{words} are not those on the page");

    // home.yaml still means the same, so `apply` changes nothing. It would remove the override, so that is removed
    // first.
    home.run_here(&["target", "salon", "auto"])?;
    let yaml = folder.join("home.yaml");
    let changes = home.run_here(&["apply", "--dry-run", &yaml.to_string_lossy()])?;
    ensure!(changes.trim() == "nothing changes", "{changes}");
    Ok(())
}

/// Every key of the JSON output still exists and has the same type of value, once the home has collected all data.
fn ensure_json_keys_remain(home: &Home, version: &str) -> Result<()> {
    if EARLY_RELEASES.contains(&version) {
        return Ok(());
    }
    let mut then = stored_outputs(version)?;
    // An update that is over is shown only for a while.
    for response in then.values_mut().filter_map(Value::as_object_mut) {
        response.remove("updates");
    }

    let mut missing = Vec::new();
    let began = Instant::now();
    while began.elapsed() < ACTION_TIMEOUT {
        let now = json_outputs(home)?;
        missing.clear();
        for (line, earlier) in &then {
            let still = now.get(line).map(keys).unwrap_or_default();
            let is_there =
                |path: &str, kind: &str| still.get(path).is_some_and(|is| is.is_empty() || *is == kind);
            let gone =
                keys(earlier).into_iter().filter(|(path, kind)| !kind.is_empty() && !is_there(path, kind));
            missing.extend(gone.map(|(path, kind)| format!("{line}: {path} ({kind})")));
        }
        if missing.is_empty() {
            return Ok(());
        }
    }
    bail!("no longer answered:\n{}", missing.join("\n"))
}

/// The type of the value under each key of a JSON value, by paths like `.items[].name`; an empty text for `null`.
fn keys(value: &Value) -> BTreeMap<String, &'static str> {
    fn visit(value: &Value, path: &str, kinds: &mut BTreeMap<String, &'static str>) {
        let kind = match value {
            Value::Null => "",
            Value::Bool(_) => "bool",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(items) => {
                let items = items.iter().filter(|item| item.is_object());
                items.for_each(|item| visit(item, &format!("{path}[]"), kinds));
                "array"
            }
            Value::Object(fields) => {
                fields.iter().for_each(|(key, value)| visit(value, &format!("{path}.{key}"), kinds));
                "object"
            }
        };
        // Some items of a list may have `null`.
        let known = kinds.entry(path.to_owned()).or_insert(kind);
        if known.is_empty() {
            *known = kind;
        }
    }

    let mut kinds = BTreeMap::new();
    visit(value, "", &mut kinds);
    kinds
}

/// Checks the volume: its file system, all replicas, and the files that a restore has set aside. Backups continue in
/// the same repository.
fn holds_its_files(home: &Home, members: &[&str]) -> Result<()> {
    wait_for_letter(home, members, RESTORED)?;
    home.run_here(&["volume", "check", NOTES])?;
    home.run_here(&["restore", NOTES, "--yes", "--undo"])?;
    wait_for_letter(home, members, SET_ASIDE)?;
    home.run_here(&["restore", NOTES, "--yes", "--keep"])?;
    wait_for_notes(home, members)?;
    home.run_here(&["backup", "run", NOTES])?;
    home.run_here(&["backup", "check", NOTES]).map(drop)
}
