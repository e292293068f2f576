//! Creates the stored files of a release: its program founds two homes in a lab, and everything that they stored and
//! printed is copied.

use super::home::{
    CAVE, COMMAND_TIMEOUT_S, Contents, EARLY_RELEASES, Holdings, MACHINES, MAISON, MEMBERS, NOTES, container,
    holds, json_outputs, tar,
};
use super::script::{self, Filled, PROJECT, all_run_on, send_mail, write_file};
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};
use thermidor_lab::command::output;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::images::{BuildSource, Image};
use thermidor_services::docker::ImageSource;
use thermidor_services::recipe::image_context::{Asset, image};
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::image_registry::stdout;

/// The secret that the uncommitted entry sets.
const UNCOMMITTED: &str = "uncommitted";
/// How long the 5,000 entries before a snapshot may take.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(900);
/// Longer than a daemon keeps trying to have a command committed.
const PROPOSAL_WAIT: Duration = Duration::from_secs(15);

/// Files that a radiator creates again: the reserved disk space and restic's cache.
const LEFT_OUT: [&str; 3] = ["./reserve", "./backup/cache", "./thermidor.sock"];

#[test]
#[ignore = "`scripts/released COMMIT` runs it"]
fn keep_what_a_release_stores() -> Result<()> {
    let variable =
        |name| std::env::var(name).with_context(|| format!("run scripts/released, which sets {name}"));
    let binary = variable("THERMIDOR_RELEASED")?;
    let folder = variable("THERMIDOR_RELEASED_TO")?;
    make(&variable("THERMIDOR_RELEASED_COMMIT")?, Path::new(&binary), Path::new(&folder))
}

fn make(release: &str, binary: &Path, folder: &Path) -> Result<()> {
    fs::create_dir_all(folder)?;
    let write = |name: &str, text: &str| {
        println!("  {name}: {} bytes", text.len());
        fs::write(folder.join(name), text).with_context(|| name.to_owned())
    };
    if !EARLY_RELEASES.contains(&release) {
        write("help.txt", &help(binary, &[])?)?;
        write("schema.json", &printed(Command::new(binary).arg("schema"))?)?;
    }

    let images = [mail_image_of(release)?];
    let Filled { home, kit, backed_up } = script::run("released-make", release, binary, &images, snapshot)?;
    let project = PROJECT.map(|name| home.lab.dir().join(MAISON[0]).join(name));
    output(Command::new("cp").arg("-r").args(project.iter().filter(|path| path.exists())).arg(folder))?;
    write("kit.txt", &kit)?;

    let is_whole = |s: &Status| all_run_on(s, &MEMBERS) && MEMBERS.iter().all(|member| s.in_sync(member));
    home.wait(COMMAND_TIMEOUT_S, "the home to be whole", is_whole)?;
    write("answers.json", &(serde_json::to_string_pretty(&settled_outputs(&home)?)? + "\n"))?;

    let on_disks = go_on_without_cave(&home, backed_up.clone())?;
    log_refused_commands(&home)?;
    let (follower, state) = leave_uncommitted_entry(&home)?;
    for machine in MACHINES {
        home.lab.radiator(machine)?.power_off()?;
    }
    for machine in MACHINES {
        pack_disk(&home, machine, &folder.join(format!("{machine}.tar.xz")))?;
    }

    write("state.json", &(state.to_string() + "\n"))?;
    let contents = Contents {
        off: vec![CAVE.into()],
        states: BTreeMap::from([(follower.into(), "state.json".into())]),
        uncommitted_secrets: vec![UNCOMMITTED.into()],
        backed_up,
        on_disks,
    };
    write("contents.json", &(serde_json::to_string_pretty(&contents)? + "\n"))
}

/// Returns the JSON outputs once they have no key that a service has only for a moment.
fn settled_outputs(home: &Home) -> Result<BTreeMap<String, Value>> {
    eventually("the services to settle", || {
        let outputs = json_outputs(home)?;
        let text = serde_json::to_string(&outputs)?;
        for key in ["awaits_answer", "held_for_backup", "outdated", "retries_image"] {
            ensure!(!text.contains(&format!("\"{key}\":true")), "a service has {key}");
        }
        Ok(outputs)
    })
}

/// The mail image of a release. A lab's radiators can't build it themselves, for they have no internet.
pub fn mail_image_of(commit: &str) -> Result<Image> {
    let show = |path: &str| stdout(Command::new("git").arg("show").arg(format!("{commit}:services/{path}")));
    let asset = |path: &'static str| -> Result<Asset> {
        let bytes = show(&format!("mail/{path}"))?.leak();
        Ok(Asset { path, executable: bytes.starts_with(b"#!"), bytes })
    };

    // The recipe lists the files in their order. That of the first release has another form.
    let recipe: &str = String::from_utf8(show("src/recipe/mail.rs").unwrap_or_default())?.leak();
    let mut files: Vec<&str> =
        recipe.split("asset!(\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    if files.is_empty() {
        files = vec!["Dockerfile", "main.cf", "master.cf", "dovecot.conf", "entrypoint"];
    }

    let source = image("mail", &files.into_iter().map(asset).collect::<Result<Vec<_>>>()?);
    let ImageSource::Build { context, .. } = &source else { bail!("mail is not built") };
    Ok(Image { tag: source.reference(), context: BuildSource::Packed(context.to_vec()) })
}

fn socket(home: &Home, member: &str) -> Result<PathBuf> {
    Ok(home.lab.radiator(member)?.paths()?.api_socket())
}

/// Sends a request to a daemon, and returns `{"ok": …}` or `{"refused": …}`. The requests here are the same in all
/// releases.
fn send_request(socket: &Path, request: &Value) -> Result<Value> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(Duration::from_secs(COMMAND_TIMEOUT_S)))?;
    stream.write_all(format!("{request}\n").as_bytes())?;
    for line in BufReader::new(stream).lines() {
        let reply: Value = serde_json::from_str(&line?)?;
        if reply.get("line").is_none() {
            return Ok(reply);
        }
    }
    bail!("{request} got no answer")
}

fn raft_folder(home: &Home, member: &str) -> PathBuf {
    home.lab.dir().join(member).join("data/raft")
}

/// Fills the log with entries that change nothing, until every member has written a snapshot.
fn snapshot(home: &Home) -> Result<()> {
    println!("  filling the log");
    let socket = socket(home, MAISON[0])?;
    let began = Instant::now();
    let files = MEMBERS.map(|member| raft_folder(home, member).join("snapshot"));
    let is_done = || files.iter().all(|file| file.exists());

    let fill = || {
        while !is_done() && began.elapsed() < SNAPSHOT_TIMEOUT {
            let reply = send_request(&socket, &json!({ "do": "put", "value": "" }));
            if !reply.as_ref().is_ok_and(|reply| reply.get("ok").is_some()) {
                println!("    {reply:?}");
                sleep(Duration::from_secs(1));
            }
        }
    };

    scope(|threads| {
        for _ in 0..4 {
            threads.spawn(fill);
        }
    });
    ensure!(is_done(), "not every member has a snapshot after {SNAPSHOT_TIMEOUT:?}");
    Ok(())
}

/// Switches the cave off, and adds data that its replicas and the backups lack. It keeps its vote, so that an entry
/// needs both other members.
fn go_on_without_cave(home: &Home, mut holdings: Holdings) -> Result<Holdings> {
    home.run_here(&["off", CAVE])?;
    home.wait(COMMAND_TIMEOUT_S, "the services to leave the cave", |status| all_run_on(status, &MAISON))?;
    home.lab.radiator(CAVE)?.power_off()?;

    holdings.files.push(write_file(home, container(NOTES), "/data/late")?);
    holdings.messages.push(send_mail(home, "late")?);
    holds(home, &MAISON, &holdings)?;
    Ok(holdings)
}

/// Has the daemon log commands that the command line would refuse before they reach the log.
fn log_refused_commands(home: &Home) -> Result<()> {
    let requests = [
        json!({ "do": "remove-volume", "volume": NOTES }),
        json!({ "do": "set-secret", "name": "never-set", "value": null }),
    ];
    for request in requests {
        let reply = send_request(&socket(home, MAISON[0])?, &request)?;
        println!("  {request}: {reply}");
        ensure!(reply.get("refused").is_some(), "{request} was not refused");
    }
    Ok(())
}

/// Cuts the follower off, and has the leader add an entry. Returns the follower and the leader's state: the leader has
/// committed just what the follower has in its log.
fn leave_uncommitted_entry(home: &Home) -> Result<(&'static str, Value)> {
    let request = json!({ "do": "set-secret", "name": UNCOMMITTED, "value": "sarriette" });
    for _ in 0..5 {
        let is_led = |s: &Status| s.quorum && s.leader.as_deref().is_some_and(|name| MAISON.contains(&name));
        let status = home.wait(COMMAND_TIMEOUT_S, "a leader", |s| is_led(s) && all_run_on(s, &MAISON))?;
        let mut members = MAISON;
        members.sort_by_key(|member| status.leader.as_deref() != Some(*member));
        let [leader, follower] = members;
        let socket = socket(home, leader)?;
        let before = mentions(&raft_folder(home, leader))?;

        let mut stream = UnixStream::connect(&socket)?;
        home.lab.cut_all(follower)?;
        stream.write_all(format!("{request}\n").as_bytes())?;
        sleep(Duration::from_secs(1));
        if mentions(&raft_folder(home, leader))? > before {
            let mut reply = send_request(&socket, &json!({ "do": "state" }))?;
            return Ok((follower, reply.get_mut("ok").context("the state was refused")?.take()));
        }

        println!("  {leader} has stopped leading before the request");
        sleep(PROPOSAL_WAIT);
        home.lab.heal()?;
    }
    bail!("no leader has added an entry without a majority")
}

/// How often the files of a log name [`UNCOMMITTED`].
fn mentions(raft: &Path) -> Result<usize> {
    let mut count = 0;
    for file in ["log", "log.redb"].map(|name| raft.join(name)).iter().filter(|file| file.exists()) {
        count += String::from_utf8_lossy(&fs::read(file)?).matches(&format!("\"{UNCOMMITTED}\"")).count();
    }
    Ok(count)
}

/// Packs a machine's disk.
fn pack_disk(home: &Home, machine: &str, to: &Path) -> Result<()> {
    let dir = home.lab.radiator(machine)?.dir();
    let data = dir.join("data");
    // These name the applied files by their paths on this computer.
    let records = ["applied-files.json", "common-versions.json"].map(|name| data.join(name));
    for applied in records.into_iter().filter(|record| record.exists()) {
        fs::write(&applied, fs::read_to_string(&applied)?.replace(&*dir.to_string_lossy(), "/root"))?;
    }

    let from = data.to_string_lossy();
    let packed = to.to_string_lossy();
    let mut args = vec!["--sparse", "--sort=name", "--numeric-owner", "-C", &from];
    let left_out = LEFT_OUT.map(|name| format!("--exclude={name}"));
    args.extend(left_out.iter().map(String::as_str));
    args.extend(["-cJf", &packed, "."]);
    tar(&args)?;
    println!("  {packed}: {} bytes", fs::metadata(to)?.len());
    Ok(())
}

fn printed(command: &mut Command) -> Result<String> {
    let finished = command.env_remove("THERMIDOR_DATA").env_remove("THERMIDOR_DOCKER").output()?;
    ensure!(finished.status.success(), "{command:?}: {finished:?}");
    Ok(String::from_utf8(finished.stdout)?)
}

/// The help of a command and all its subcommands.
fn help(binary: &Path, command: &[&str]) -> Result<String> {
    let text = printed(Command::new(binary).args(command).arg("--help"))?;
    let words: String = command.iter().map(|word| format!(" {word}")).collect();
    let mut all = format!("$ thermidor{words} --help\n{}\n\n", text.trim_end());

    // The commands may stand in several groups.
    let lists_commands = |part: &&str| {
        let title = part.lines().next().unwrap_or_default();
        title.ends_with(':')
            && !title.starts_with(' ')
            && !["Arguments:", "Options:", "Examples:"].contains(&title)
    };
    for line in text.split("\n\n").filter(lists_commands).flat_map(str::lines) {
        // Continued lines are indented more.
        let name = line.strip_prefix("  ").filter(|rest| !rest.starts_with(' '));
        let Some(name) = name.and_then(|rest| rest.split(' ').next()).filter(|name| *name != "help") else {
            continue;
        };
        all += &help(binary, &[command, &[name][..]].concat())?;
    }
    Ok(all)
}
