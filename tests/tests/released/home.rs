//! The home whose disks are stored for each released version: its home.yaml, its data, and the commands that are run
//! on it.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::Duration;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::{Lab, Options};
use thermidor_tests::program;

/// Maison's radiators; commands are run on the first.
pub const MAISON: [&str; 2] = ["salon", "bureau"];
/// The radiator of the friend alpes, which keeps maison's backups.
pub const CHALET: &str = "chalet";
pub const NOTES: &str = "notes";
/// The contents of its file: in the friend's backup, and before the restore.
pub const RESTORED: &str = "written, backed up and restored";
pub const SET_ASIDE: &str = "written after the backup";
/// How long one command may take, s.
pub const COMMAND_S: u64 = 120;
/// How long automatic actions may take.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Every command with JSON output, with its arguments.
pub const JSON_COMMANDS: [&str; 18] = [
    "status",
    "explain notes",
    "radiator ls",
    "radiator show salon",
    "service ls",
    "service show notes",
    "volume ls",
    "volume show notes",
    "volume snapshots notes",
    "backup ls",
    "secret ls",
    "mail account ls",
    "friend ls",
    "kit show",
    "ps",
    "events",
    "top --once",
    "doctor",
];

/// A lab with these machines, which run this program.
pub fn lab(name: &str, machines: &[&str], binary: PathBuf) -> Result<Lab> {
    let options = Options::beside(&program("thermidor")?).with_images(&[], &|text| eprintln!("{text}"))?;
    let name = format!("{name}-{}", std::process::id());
    let lab = Lab::new(&name, machines, Options { binary, ..options })?;
    lab.engines_ready()?;
    machines.iter().try_for_each(|machine| tag_released_base(&lab, machine))?;
    Ok(lab)
}

/// The released homes name Debian 12's image, but need only a shell and a C library. So the lab's base stands in.
pub fn tag_released_base(lab: &Lab, machine: &str) -> Result<()> {
    lab.radiator(machine)?.run("docker", &["tag", thermidor_lab::images::BASE, "debian:bookworm-slim"])?;
    Ok(())
}

/// Maison's `home.yaml`. Mail and the site wait for a radiator that has not joined.
pub fn maison(floating: &str) -> String {
    format!(
        r#"home: maison
address: {floating}/24
radiators:
  salon:
    heats: room
    power: 250
    sensor: {{ file: {{ path: /run/temperature, stale: 10m }} }}
    comfort: {{ target: 20, schedule: {{ "22:00-06:00": 17 }} }}
  bureau: {{ heats: room, power: 250 }}
  grenier: {{ heats: water, tank: 200, power: 1000 }}
placement: {{ move_gain_w: 80, minimum_stay: 1h, moves_per_day: 4 }}
services:
  notes:
    image: debian:bookworm-slim
    command: [ sleep, infinity ]
    environment: {{ TOKEN: "secret:notes/token", LANG: C.UTF-8 }}
    volumes: [ "notes:/data" ]
    mem_limit: 64m
    stop_grace_period: 1s
    backup: {{ every: 12h, to: [ alpes ], drill: never, retry: 5s }}
  mail:
    recipe: mail
    settings:
      domain: example.org
      accounts: {{ marie: {{ password: "secret:mail/marie", aliases: [ contact ] }} }}
    volumes: [ mail ]
    place: {{ only: [ grenier ] }}
  site:
    image: example.org/site:1
    ports: [ "8080:80" ]
    healthcheck: {{ test: "true", interval: 30s }}
    heat: elastic
    place: {{ only: [ grenier ] }}
volumes:
  notes: {{ size: 32m, replicas: 2, durability: 1, on_degraded: continue }}
  mail: {{ size: 32m }}
"#
    )
}

/// Runs a command on a machine, with this standard input.
pub fn run_command(home: &Home, machine: &str, line: &str, typed: &str) -> Result<Output> {
    let words: Vec<&str> = line.split(' ').collect();
    let mut command = home.lab.radiator(machine)?.thermidor_command(&words, COMMAND_S)?;
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("start thermidor")?;
    // A command that does not read its input may have ended already.
    child.stdin.take().context("its standard input")?.write_all(typed.as_bytes()).ok();
    Ok(child.wait_with_output()?)
}

/// The JSON output of a command: one value, or one for each line.
pub fn json_output(home: &Home, machine: &str, line: &str) -> Result<Value> {
    let said = run_command(home, machine, &format!("{line} -o json"), "")?;
    let read = serde_json::Deserializer::from_slice(&said.stdout).into_iter::<Value>();
    let mut values = read.collect::<Result<Vec<Value>, _>>().with_context(|| format!("{line}: {said:?}"))?;
    ensure!(!values.is_empty(), "`{line}` answers nothing: {said:?}");
    Ok(if values.len() == 1 { values.remove(0) } else { Value::Array(values) })
}

/// The JSON output of all these commands on maison's first radiator, while the volume has a snapshot.
pub fn json_outputs(home: &Home) -> Result<BTreeMap<String, Value>> {
    home.run_here(&["volume", "snapshot", NOTES, "--name", "before"])?;
    let all: Result<_> = JSON_COMMANDS
        .iter()
        .map(|line| Ok(((*line).to_owned(), json_output(home, MAISON[0], line)?)))
        .collect();
    home.run_here(&["volume", "rm-snapshot", NOTES, "before"])?;
    all
}

/// Runs a shell script in the notes' container.
pub fn in_notes(home: &Home, machine: &str, script: &str) -> Result<String> {
    let args = ["exec", "thermidor.maison.notes", "sh", "-ec", script];
    Ok(home.lab.radiator(machine)?.run("docker", &args)?.trim().to_owned())
}

/// Waits until the notes run and are in sync on these radiators; returns where they run.
pub fn notes_run(home: &Home, in_sync: &[&str]) -> Result<String> {
    let is_up = |s: &Status| {
        let holds = |radiator: &&str| {
            let mut replicas = s.volumes.iter().filter(|v| v.name == NOTES).flat_map(|v| &v.replicas);
            replicas.any(|r| r.radiator == *radiator && r.in_sync)
        };
        s.runs_on(NOTES).is_some() && in_sync.iter().all(holds)
    };
    let status = home.wait(PATIENCE.as_secs(), "the notes to run", is_up)?;
    Ok(status.runs_on(NOTES).context("the notes run")?.to_owned())
}

pub fn tar(args: &[&str]) -> Result<()> {
    let said = Command::new("tar").args(args).output().context("start tar")?;
    ensure!(said.status.success(), "tar {}: {}", args.join(" "), String::from_utf8_lossy(&said.stderr));
    Ok(())
}
