//! Requests to the daemon over its socket.

use super::{Ask, CommandError, EncodedAnswer, Reply, Request, refusal};
use std::io::{BufRead, BufReader, IsTerminal, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;
use thermidor_host::paths::Paths;
use thermidor_model::printable::printable;

/// How long the daemon may take to answer. A request that it has accepted continues after that.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// Sends a request and returns its answer. Warnings about it go to standard error, and on a terminal what it waits for.
pub fn ask<A: Ask<Table = Request>>(paths: &Paths, request: A) -> Result<A::Answer, CommandError> {
    follow(paths, request, Some(ANSWER_MAX), show_wait)?.ok_or_else(|| no_answer(paths))
}

/// The same without a time limit, for an answer that needs friends.
pub fn wait_for<A: Ask<Table = Request>>(paths: &Paths, request: A) -> Result<A::Answer, CommandError> {
    follow(paths, request, None, show_wait)?.ok_or_else(|| no_answer(paths))
}

fn show_wait(words: String) -> bool {
    if std::io::stderr().is_terminal() {
        let _nowhere_to_report = writeln!(std::io::stderr(), "{}", printable(&words));
    }
    true
}

fn no_answer(paths: &Paths) -> CommandError {
    refusal::recorded(paths).unwrap_or_else(|| {
        CommandError::new("the daemon closed the connection without an answer")
            .with_hint("`journalctl -u thermidor` shows why")
    })
}

fn other_version(error: serde_json::Error) -> CommandError {
    CommandError::new(format!(
        "can't read the daemon's answer; it may run another version than this command: {error}"
    ))
    .with_hint("restart the daemon: `systemctl restart thermidor`")
}

/// Sends a request, and passes each line before its answer to `more`. There is no answer if `more` returns false, or if
/// the daemon closes the connection first.
pub fn follow<A: Ask<Table = Request>>(
    paths: &Paths,
    request: A,
    silent_max: Option<Duration>,
    mut more: impl FnMut(String) -> bool,
) -> Result<Option<A::Answer>, CommandError> {
    let answer = read_replies(paths, send(paths, &request.into_table(), silent_max)?, &mut more)?;
    answer.map(EncodedAnswer::decode::<A>).transpose().map_err(other_version)
}

fn read_replies(
    paths: &Paths,
    stream: UnixStream,
    more: &mut dyn FnMut(String) -> bool,
) -> Result<Option<EncodedAnswer>, CommandError> {
    for line in BufReader::new(stream).lines() {
        match serde_json::from_str(&line.map_err(|e| broken(paths, e))?).map_err(other_version)? {
            Reply::Refused(refused) => return Err(refused),
            Reply::Line(text) => {
                if !more(text) {
                    break;
                }
            }
            Reply::Warning(words) => warn(&words),
            Reply::Ok(answer) => {
                answer.warnings().for_each(warn);
                return Ok(Some(answer));
            }
        }
    }
    Ok(None)
}

fn warn(words: &str) {
    // `eprintln!` would panic if nobody reads.
    let _nowhere_to_report = writeln!(std::io::stderr(), "warning: {}", printable(words));
}

/// Fails if this user may not look into the data folder. It would then seem to have no home.
pub fn ensure_readable(paths: &Paths) -> Result<(), CommandError> {
    match std::fs::read_dir(&paths.data) {
        Err(e) if e.kind() == std::io::ErrorKind::PermissionDenied => Err(needs_root()),
        _ => Ok(()),
    }
}

fn needs_root() -> CommandError {
    CommandError::new("only root can see or change the home").with_hint("run the command again with `sudo`")
}

/// Connects and sends a request.
pub fn send(
    paths: &Paths,
    request: &Request,
    silent_max: Option<Duration>,
) -> Result<UnixStream, CommandError> {
    let socket = paths.api_socket();
    let mut stream = UnixStream::connect(&socket).map_err(|e| {
        if let Err(refused) = ensure_readable(paths) {
            return refused;
        }
        if e.kind() == std::io::ErrorKind::PermissionDenied {
            return needs_root();
        }
        if let Err(switching) = crate::upgrade::ensure_not_switching(paths) {
            return switching;
        }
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
