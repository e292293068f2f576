//! Requests to the daemon over its socket.

use super::{CommandError, Reply, Request, refusal};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;
use thermidor_host::paths::Paths;

/// How long the daemon may take to answer. A request that it has accepted continues after that.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// The key of an answer with sentences about a command that was accepted, but will not do all that a person expects.
pub const COMMAND_WARNINGS: &str = "command_warnings";

/// Sends a request and returns its result. Warnings about it go to standard error.
pub fn ask(paths: &Paths, request: &Request) -> Result<serde_json::Value, CommandError> {
    ask_within(paths, request, Some(ANSWER_MAX))
}

fn ask_within(
    paths: &Paths,
    request: &Request,
    limit: Option<Duration>,
) -> Result<serde_json::Value, CommandError> {
    let mut value = None;
    follow(paths, request, limit, |reply| {
        if let Reply::Ok(v) = reply {
            value = Some(v);
        }
        true
    })?;
    let warnings = value.iter().filter_map(|answer| answer.get(COMMAND_WARNINGS)?.as_array()).flatten();
    for words in warnings.filter_map(|words| words.as_str()) {
        // `eprintln!` would panic if nobody reads.
        let _nowhere_to_report = writeln!(std::io::stderr(), "warning: {words}");
    }
    value.ok_or_else(|| {
        refusal::recorded(paths).unwrap_or_else(|| {
            CommandError::new("the daemon closed the connection without an answer")
                .with_hint("`journalctl -u thermidor` shows why")
        })
    })
}

/// Sends a request and parses its result.
pub fn ask_for<T: serde::de::DeserializeOwned>(paths: &Paths, request: &Request) -> Result<T, CommandError> {
    let value = ask(paths, request)?;
    serde_json::from_value(value).map_err(other_version)
}

/// The same without a time limit, for an answer that needs friends.
pub fn wait_for<T: serde::de::DeserializeOwned>(paths: &Paths, request: &Request) -> Result<T, CommandError> {
    serde_json::from_value(ask_within(paths, request, None)?).map_err(other_version)
}

fn other_version(error: serde_json::Error) -> CommandError {
    CommandError::new(format!(
        "can't read the daemon's answer; it may run another version than this command: {error}"
    ))
    .with_hint("restart the daemon: `systemctl restart thermidor`")
}

/// Sends a request and passes each reply to `more`, until that returns false or the daemon closes the connection.
pub fn follow(
    paths: &Paths,
    request: &Request,
    silent_max: Option<Duration>,
    mut more: impl FnMut(Reply) -> bool,
) -> Result<(), CommandError> {
    let stream = send(paths, request, silent_max)?;
    for line in BufReader::new(stream).lines() {
        let reply: Reply =
            serde_json::from_str(&line.map_err(|e| broken(paths, e))?).map_err(other_version)?;
        match reply {
            Reply::Refused(refused) => return Err(refused),
            reply => {
                if !more(reply) {
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}

/// Connects and sends a request.
pub fn send(
    paths: &Paths,
    request: &Request,
    silent_max: Option<Duration>,
) -> Result<UnixStream, CommandError> {
    let socket = paths.api_socket();
    let mut stream = UnixStream::connect(&socket).map_err(|e| {
        if !thermidor_raft::Identity::exists(&paths.data) {
            return CommandError::new(format!("this machine belongs to no home: {} has none", paths.data.display()))
                .with_hint(
                    "create one with `thermidor init HOME`, join one with `thermidor join TOKEN`, or give its folder \
                     with `--data`",
                );
        }
        if let Some(refused) = refusal::recorded(paths) {
            return refused;
        }
        let what = socket.display();
        CommandError::new(format!("no daemon answers at {what}: {e}")).with_hint(
            "start it with `systemctl start thermidor` (`journalctl -u thermidor` shows why it stopped), or give its \
             folder with `--data`",
        )
    })?;
    stream.set_read_timeout(silent_max).map_err(|e| broken(paths, e))?;
    let mut line = serde_json::to_vec(request).map_err(|e| CommandError::new(e.to_string()))?;
    line.push(b'\n');
    stream.write_all(&line).map_err(|e| broken(paths, e))?;
    Ok(stream)
}

fn broken(paths: &Paths, e: std::io::Error) -> CommandError {
    match e.kind() {
        std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut => {
            CommandError::new("the daemon did not answer in time; the home may still carry out the command")
                .with_hint("`thermidor status` shows what happens")
        }
        _ => refusal::recorded(paths)
            .unwrap_or_else(|| CommandError::new(format!("lost the connection to the daemon: {e}"))),
    }
}
