//! Compares whole outputs of commands with the files in `tests/outputs/`, so that a review shows each change of what
//! people read. In each file a line `$ COMMAND` is followed by what it prints, by what it prints to stderr, and by its
//! exit code if that is not 0. The commands reach a stand-in for the daemon that gives the answers of the file's
//! `.json`, or nobody if there is none. `UPDATE_EXPECT=1 make t CRATE=supervisor FILTER=outputs` runs the commands that
//! the files name, and writes the files again.

use crate::snapshot;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Sends the replies for one request. The state has a declaration once it is applied.
fn respond(stream: UnixStream, responses: &mut Value) -> std::io::Result<()> {
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line)?;
    let request: Value = serde_json::from_str(&line)?;
    let name = request["do"].as_str().unwrap_or_default();

    if name == "apply" && responses["apply"][0].get("ok").is_some() {
        let revision = request["revision_was"].as_u64().unwrap_or_default() + 1;
        let declared = json!({ "revision": revision, "text": request["text"], "spec": request["spec"] });
        responses["state"][0]["ok"]["declared"] = declared;
    }

    let unknown = json!([{ "refused": { "text": format!("no answer for {name}"), "exit": 1 } }]);
    let mut replies = responses.get(name).unwrap_or(&unknown).as_array().into_iter().flatten();
    replies.try_for_each(|reply| writeln!(&stream, "{reply}"))
}

/// Listens where the daemon would, in place of the previous stand-in.
fn stand_in(socket: &Path, mut responses: Value) {
    thermidor_host::durable_file::remove_if_there(socket).unwrap();
    let listener = UnixListener::bind(socket).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            respond(stream.unwrap(), &mut responses).unwrap();
        }
    });
}

/// Runs a command line, and returns it with everything that it prints.
fn run(line: &str, data: &Path) -> String {
    let programs = Path::new(env!("CARGO_BIN_EXE_thermidor")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap_or_default());
    let mut command = Command::new("sh");
    command.args(["-c", line]).current_dir(data).env("PATH", path).env("THERMIDOR_DATA", data);
    let output = command.env("TZ", "UTC").env("COLUMNS", "100").output().unwrap();

    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let mut printed = format!("$ {line}\n{}", text(&output.stdout));
    if !output.stderr.is_empty() {
        write!(printed, "[stderr]\n{}", text(&output.stderr)).unwrap();
    }
    if !output.status.success() {
        writeln!(printed, "[exit code {}]", output.status.code().unwrap_or(-1)).unwrap();
    }
    printed.replace(data.to_str().unwrap(), "DATA")
}

/// What the commands of a file print now.
fn printed(file: &Path) -> String {
    let data = env::temp_dir().join(format!(
        "thermidor-outputs-{}-{}",
        std::process::id(),
        file.file_stem().unwrap().to_string_lossy()
    ));
    fs::create_dir_all(&data).unwrap();

    let responses = fs::read(file.with_extension("json")).ok();
    let run_with_responses = |line| {
        if let Some(responses) = &responses {
            stand_in(&data.join("thermidor.sock"), serde_json::from_slice(responses).unwrap());
        }
        run(line, &data)
    };

    let kept = fs::read_to_string(file).unwrap();
    let lines = kept.lines().filter_map(|line| line.strip_prefix("$ "));
    let all: Vec<String> = lines.map(run_with_responses).collect();
    fs::remove_dir_all(&data).unwrap();

    assert!(!all.is_empty(), "{} names no command", file.display());
    all.join("\n")
}

#[test]
fn commands_print_what_is_in_the_files() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/outputs");
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|file| file.extension().is_some_and(|e| e == "txt"));
    let texts: BTreeMap<PathBuf, String> = files.map(|file| (file.clone(), printed(&file))).collect();
    assert!(!texts.is_empty());

    let differences = snapshot::compare(&texts);
    assert!(differences.is_empty(), "{differences}If this is intended, run this test with UPDATE_EXPECT=1.");
}
