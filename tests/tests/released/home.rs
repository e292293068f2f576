//! The home whose disks are stored for each released version: its machines, its data, and the commands that are run
//! on it.

use super::script::IMAGES;
use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;
use thermidor_lab::client::imap::Imap;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::images::{BASE, Image};
use thermidor_lab::{Lab, Options};
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::mail_clients::{PASSWORD, USER};
use thermidor_tests::program;

/// The releases before 0.2.0. Their data is promised to open, but their commands and sentences may have changed.
pub const EARLY_RELEASES: [&str; 3] = ["8816656", "1b6871b", "9c9b665"];

/// Maison's radiators that are on; commands are run on the first.
pub const MAISON: [&str; 2] = ["salon", "bureau"];
/// Its third member, which is switched off.
pub const CAVE: &str = "cave";
pub const MEMBERS: [&str; 3] = [MAISON[0], MAISON[1], CAVE];
/// The radiator of the friend alpes, which keeps maison's backups.
pub const CHALET: &str = "chalet";
/// All machines, in the order of their addresses, which are on their disks.
pub const MACHINES: [&str; 4] = [MAISON[0], MAISON[1], CHALET, CAVE];

pub const NOTES: &str = "notes";
/// The contents of the notes' file: in the friend's backup, and before the restore.
pub const RESTORED: &str = "written, backed up and restored";
pub const SET_ASIDE: &str = "written after the backup";

/// How long one command may take.
pub const COMMAND_TIMEOUT_S: u64 = 240;
/// How long automatic actions may take.
pub const ACTION_TIMEOUT: Duration = Duration::from_secs(120);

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

/// What a release's folder holds: its `contents.json`.
#[derive(Serialize, Deserialize)]
pub struct Contents {
    /// The members that were switched off and unplugged before the others.
    pub off: Vec<String>,
    /// By member: the file with the state at the end of its log, as the released daemon has answered it.
    pub states: BTreeMap<String, String>,
    /// The secrets that are set by entries which only the leader has.
    pub uncommitted_secrets: Vec<String>,
    pub backed_up: Holdings,
    pub on_disks: Holdings,
}

/// The data of maison's services, apart from the notes' letter.
#[derive(Clone, Serialize, Deserialize)]
pub struct Holdings {
    /// The Message-IDs in marie's inbox.
    pub messages: Vec<String>,
    pub files: Vec<StoredFile>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct StoredFile {
    pub container: String,
    pub path: String,
    pub text: String,
}

impl Contents {
    pub fn of(release: &str) -> Result<Self> {
        let path = kept().join(release).join("contents.json");
        Ok(serde_json::from_slice(&fs::read(&path).with_context(|| format!("read {}", path.display()))?)?)
    }

    pub fn members(&self) -> Vec<&str> {
        MAISON.into_iter().chain(self.off.iter().map(String::as_str)).collect()
    }
}

/// The folder with the files of all releases.
pub fn kept() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released")
}

/// Unpacks a folder of a stored disk, such as `./raft`, or all of it with `.`.
pub fn unpack(release: &str, machine: &str, data: &Path, part: &str) -> Result<()> {
    let packed = kept().join(release).join(format!("{machine}.tar.xz"));
    tar(&["-C", &data.to_string_lossy(), "-xJf", &packed.to_string_lossy(), part])
}

/// A lab with these machines, which run this program.
pub fn lab(name: &str, machines: &[&str], binary: PathBuf, images: &[Image]) -> Result<Lab> {
    let options = Options::beside(&program("thermidor")?).with_images(images, &|text| eprintln!("{text}"))?;
    let name = format!("{name}-{}", std::process::id());
    let lab = Lab::new(&name, machines, Options { binary, ..options })?;
    lab.engines_ready()?;
    machines.iter().try_for_each(|machine| tag_released_base(&lab, machine))?;
    Ok(lab)
}

/// The released homes name Debian 12's image, but need only a shell and a C library. So the lab's base stands in.
pub fn tag_released_base(lab: &Lab, machine: &str) -> Result<()> {
    for image in IMAGES {
        lab.radiator(machine)?.run("docker", &["tag", BASE, image])?;
    }
    Ok(())
}

/// Runs a command on a machine, with this standard input.
pub fn run_command(home: &Home, machine: &str, line: &str, typed: &str) -> Result<Output> {
    let words: Vec<&str> = line.split(' ').collect();
    let mut command = home.lab.radiator(machine)?.thermidor_command(&words, COMMAND_TIMEOUT_S)?;
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("start thermidor")?;
    // A command that does not read its input may have ended already.
    child.stdin.take().context("its standard input")?.write_all(typed.as_bytes()).ok();
    Ok(child.wait_with_output()?)
}

/// The JSON output of a command: one value, or one for each line.
pub fn json_output(home: &Home, machine: &str, line: &str) -> Result<Value> {
    let output = run_command(home, machine, &format!("{line} -o json"), "")?;
    let read = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let mut values =
        read.collect::<Result<Vec<Value>, _>>().with_context(|| format!("{line}: {output:?}"))?;
    ensure!(!values.is_empty(), "`{line}` answers nothing: {output:?}");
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

pub fn container(service: &str) -> String {
    format!("thermidor.maison.{service}")
}

/// Runs a shell script in a container, on whichever of these machines it runs.
pub fn in_container(home: &Home, machines: &[&str], container: &str, script: &str) -> Result<String> {
    let mut errors = Vec::new();
    for machine in machines {
        match home.lab.radiator(machine)?.run("docker", &["exec", container, "sh", "-ec", script]) {
            Ok(output) => return Ok(output.trim().to_owned()),
            Err(error) => errors.push(format!("{machine}: {error}")),
        }
    }
    bail!("{}", errors.join("\n"))
}

/// Waits until a script prints this text in a container, which may just be starting.
fn wait_for_output(home: &Home, machines: &[&str], container: &str, script: &str, text: &str) -> Result<()> {
    let outcome = eventually(&format!("`{script}` to print {text:?} in {container}"), || {
        std::thread::sleep(Duration::from_millis(200));
        let printed = in_container(home, machines, container, script)?;
        ensure!(printed == text, "it prints {printed:?}");
        Ok(())
    });
    outcome.with_context(|| format!("{:?}", home.status()))
}

/// Waits until the notes run on one of these machines and their file has these contents.
pub fn wait_for_letter(home: &Home, machines: &[&str], letter: &str) -> Result<()> {
    wait_for_output(
        home,
        machines,
        &container(NOTES),
        "seq 5000 | cmp - /data/numbers; cat /data/letter",
        letter,
    )
}

/// Waits until the services on these machines have this data.
pub fn holds(home: &Home, machines: &[&str], holdings: &Holdings) -> Result<()> {
    for StoredFile { container, path, text } in &holdings.files {
        wait_for_output(home, machines, container, &format!("cat {path}"), text)?;
    }

    let address = (home.lab.floating(), 993).into();
    for message in &holdings.messages {
        let outcome = eventually(&format!("the message {message}"), || {
            let inbox = home.lab.as_client(|| Imap::open(address, USER, PASSWORD)?.into_inbox_ids())??;
            ensure!(inbox.contains(message), "the inbox has {inbox:?}");
            Ok(())
        });
        outcome.with_context(|| format!("{:?}", home.status()))?;
    }
    Ok(())
}

/// Waits until the notes run and are in sync on these radiators.
pub fn wait_for_notes(home: &Home, in_sync: &[&str]) -> Result<()> {
    let is_up = |s: &Status| {
        let holds = |radiator: &&str| {
            let mut replicas = s.volumes.iter().filter(|v| v.name == NOTES).flat_map(|v| &v.replicas);
            replicas.any(|r| r.radiator == *radiator && r.in_sync)
        };
        s.runs_on(NOTES).is_some() && in_sync.iter().all(holds)
    };
    home.wait(ACTION_TIMEOUT.as_secs(), "the notes to run", is_up).map(drop)
}

pub fn tar(args: &[&str]) -> Result<()> {
    let output = Command::new("tar").args(args).output().context("start tar")?;
    ensure!(output.status.success(), "tar {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr));
    Ok(())
}
