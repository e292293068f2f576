//! The current program can read everything that released versions have stored: it recovers a home from its printed kit
//! and its friend's vault, and continues with its radiators' disks. `tests/released/` has a folder for each version.

mod home;
mod make;

use anyhow::{Context, Result, bail, ensure};
use home::{
    CHALET, MAISON, NOTES, PATIENCE, RESTORED, SET_ASIDE, in_notes, json_output, json_outputs, lab,
    notes_run, tar,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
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

/// The JSON output of a version, by command.
type Answers = BTreeMap<String, Value>;

fn answers(version: &str) -> Result<Answers> {
    Ok(serde_json::from_slice(&fs::read(kept().join(version).join("answers.json"))?)?)
}

/// The script that made a version's files runs with that version's program and with today's, which answers with the same keys.
pub fn script_runs_with_both(version: &str, released: &Path) -> Result<()> {
    make::run_script("script-then", released).context("the script fails with the released program")?;
    let (home, _) = make::run_script("script-now", &program("thermidor")?)?;
    says_all_it_said(&home, &answers(version)?)
}

fn opens_whole(version: &str) -> Result<()> {
    let (folder, then) = (kept().join(version), answers(version)?);
    let machines = [MAISON[0], MAISON[1], CHALET, BARE];
    let mut home = Home::new(lab(&format!("released-{version}"), &machines, program("thermidor")?)?, CHALET);

    starts_with_its_disk(&home, &folder, CHALET)?;
    home.wait(PATIENCE.as_secs(), "the friend's vault", |s| s.runs_on("vault") == Some(CHALET))?;
    comes_back_from_its_kit(&mut home, &folder, &then)?;

    home.switch_to(MAISON[0]);
    MAISON.iter().try_for_each(|radiator| starts_with_its_disk(&home, &folder, radiator))?;
    notes_run(&home, &MAISON)?;
    says_all_it_said(&home, &then)?;
    knows_all_it_knew(&home, &folder, &then)?;
    holds_its_files(&home)?;
    a_script_applies_a_change(&home, &folder)
}

/// A script applies the first change after the upgrade, which restarts nothing. Only in a home of the first release does
/// it need `--yes`, because the services then get networks of their own.
fn a_script_applies_a_change(home: &Home, folder: &Path) -> Result<()> {
    let radiator = home.lab.radiator(MAISON[0])?;
    let (file, text) = (radiator.dir().join("changed.yaml"), fs::read_to_string(folder.join("home.yaml"))?);
    ensure!(text.contains("power: 250"), "{text}");
    fs::write(&file, text.replacen("power: 250", "power: 240", 1))?;
    let file = file.to_string_lossy();
    let done = radiator.thermidor(&["apply", &file], home::COMMAND_S)?;
    let (changes, said) = (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
    if !folder.ends_with("8816656") {
        ensure!(done.status.success() && changes.trim().lines().count() == 1, "{changes}{said}");
        return Ok(());
    }

    let asks = changes.contains("shared network") && said.contains("--yes");
    ensure!(!done.status.success() && asks, "{changes}{said}");
    let done = radiator.thermidor(&["apply", &file, "--yes"], home::COMMAND_S)?;
    ensure!(done.status.success(), "{done:?}");
    Ok(())
}

/// The folder with the files of all releases.
fn kept() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released")
}

/// Gives a machine the stored disk and starts the current program on it.
fn starts_with_its_disk(home: &Home, folder: &Path, machine: &str) -> Result<()> {
    let data = home.lab.radiator(machine)?.dir().join("data");
    let packed = folder.join(format!("{machine}.tar.xz"));
    tar(&["-C", &data.to_string_lossy(), "-xJf", &packed.to_string_lossy()])?;
    home.start_units(machine, true)
}

/// An empty machine becomes the home, from the printed page and the friend's vault.
fn comes_back_from_its_kit(home: &mut Home, folder: &Path, then: &Answers) -> Result<()> {
    let (kit, listen) = (folder.join("kit.txt"), home.listener(BARE)?);
    let kit = kit.to_string_lossy();
    let args =
        ["recover", "--kit", &kit, "--radiator", MAISON[0], "--listen", &listen, "--others-are-unplugged"];
    let mut said = String::new();
    // The vault reads its list of friends shortly after its start.
    let recovered = until(PATIENCE, "the home to be recovered", || {
        let done = home.lab.radiator(BARE)?.thermidor(&args, home::COMMAND_S)?;
        said = format!("{done:?}");
        Ok(done.status.success().then_some(()))
    });
    recovered.with_context(|| said)?;
    home.switch_to(BARE);
    home.start_units(BARE, true)?;
    notes_run(home, &[])?;
    notes_say(home, &[BARE], RESTORED)?;
    for line in ["mail account ls", "secret ls"] {
        same(then, line, &json_output(home, BARE, line)?)?;
    }
    home.lab.radiator(BARE)?.power_off()?;
    Ok(())
}

fn same(then: &Answers, line: &str, now: &Value) -> Result<()> {
    ensure!(then.get(line) == Some(now), "`{line}` returns {now}, and returned {:?}", then.get(line));
    Ok(())
}

/// Checks the state: accounts, secrets, events, friends, backups, an override, the kit, and home.yaml.
fn knows_all_it_knew(home: &Home, folder: &Path, then: &Answers) -> Result<()> {
    for line in ["mail account ls", "secret ls"] {
        same(then, line, &json_output(home, MAISON[0], line)?)?;
    }
    let told = |answer: &Value, keys: &[&str]| -> Vec<Vec<Value>> {
        // Events are one JSON value per line.
        let items = answer.get("items").unwrap_or(answer).as_array().cloned().unwrap_or_default();
        items.iter().map(|item| keys.iter().map(|key| item[key].clone()).collect()).collect()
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
        let (was, is) = (told(&then[line], keys), told(&json_output(home, MAISON[0], line)?, keys));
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
fn says_all_it_said(home: &Home, then: &Answers) -> Result<()> {
    let mut missing = Vec::new();
    let began = Instant::now();
    while began.elapsed() < PATIENCE {
        let now = json_outputs(home)?;
        missing.clear();
        for (line, said) in then {
            let still = now.get(line).map(keys).unwrap_or_default();
            let is_there =
                |path: &str, kind: &str| still.get(path).is_some_and(|is| is.is_empty() || *is == kind);
            let gone =
                keys(said).into_iter().filter(|(path, kind)| !kind.is_empty() && !is_there(path, kind));
            missing.extend(gone.map(|(path, kind)| format!("{line}: {path} ({kind})")));
        }
        if missing.is_empty() {
            return Ok(());
        }
    }
    bail!("no longer answered:\n{}", missing.join("\n"))
}

/// Waits until the notes run on one of these machines and their file has these contents.
fn notes_say(home: &Home, machines: &[&str], letter: &str) -> Result<()> {
    let script = "seq 5000 | cmp - /data/numbers; cat /data/letter";
    let mut last = None;
    let told = until(PATIENCE, "the notes as they should be", || {
        // The container may just be restarting.
        std::thread::sleep(Duration::from_millis(300));
        last = machines.iter().find_map(|machine| in_notes(home, machine, script).ok());
        Ok((last.as_deref() == Some(letter)).then_some(()))
    });
    told.with_context(|| format!("the notes contain {last:?} instead of {letter}"))
}

/// The type of the value under each key of a JSON value, by paths like `.items[].name`; an empty text for `null`.
fn keys(value: &Value) -> BTreeMap<String, &'static str> {
    fn visit(value: &Value, path: &str, found: &mut BTreeMap<String, &'static str>) {
        let kind = match value {
            Value::Null => "",
            Value::Bool(_) => "bool",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(items) => {
                let items = items.iter().filter(|item| item.is_object());
                items.for_each(|item| visit(item, &format!("{path}[]"), found));
                "array"
            }
            Value::Object(fields) => {
                fields.iter().for_each(|(key, value)| visit(value, &format!("{path}.{key}"), found));
                "object"
            }
        };
        // Some items of a list may have `null`.
        let known = found.entry(path.to_owned()).or_insert(kind);
        if known.is_empty() {
            *known = kind;
        }
    }
    let mut found = BTreeMap::new();
    visit(value, "", &mut found);
    found
}

/// Checks the volume: its file system, all replicas, and the files that a restore has set aside. Backups continue in
/// the same repository.
fn holds_its_files(home: &Home) -> Result<()> {
    notes_say(home, &MAISON, RESTORED)?;
    home.run_here(&["volume", "check", NOTES])?;
    home.run_here(&["restore", NOTES, "--undo"])?;
    notes_say(home, &MAISON, SET_ASIDE)?;
    home.run_here(&["restore", NOTES, "--keep"])?;
    notes_run(home, &MAISON)?;
    home.run_here(&["backup", "run", NOTES])?;
    home.run_here(&["backup", "check", NOTES]).map(drop)
}
