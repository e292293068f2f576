//! Requests to the daemon over its socket.

use super::{CommandError, EncodedResponse, Reply, Request, TypedRequest, refusal};
use std::io::{BufRead, BufReader, IsTerminal, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;
use thermidor_host::paths::Paths;
use thermidor_model::printable::printable;

/// How long the daemon may take to answer. A request that it has accepted continues after that.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request and returns its response. Warnings go to standard error, and so does progress on a terminal.
pub fn call<A: TypedRequest<Table = Request>>(
    paths: &Paths,
    request: A,
) -> Result<A::Response, CommandError> {
    follow(paths, request, Some(RESPONSE_TIMEOUT), show_progress)?.ok_or_else(|| no_response_error(paths))
}

/// Like `call`, but without a timeout, for a response that depends on friends.
pub fn wait_for<A: TypedRequest<Table = Request>>(
    paths: &Paths,
    request: A,
) -> Result<A::Response, CommandError> {
    follow(paths, request, None, show_progress)?.ok_or_else(|| no_response_error(paths))
}

fn show_progress(message: String) -> bool {
    if std::io::stderr().is_terminal() {
        let _nowhere_to_report = writeln!(std::io::stderr(), "{}", printable(&message));
    }
    true
}

fn no_response_error(paths: &Paths) -> CommandError {
    refusal::recorded(paths).unwrap_or_else(|| {
        CommandError::new("the daemon closed the connection without an answer")
            .with_hint("`journalctl -u thermidor` shows why")
    })
}

fn version_mismatch_error(error: serde_json::Error) -> CommandError {
    CommandError::new(format!(
        "can't read the daemon's answer; it may run another version than this command: {error}"
    ))
    .with_hint("restart the daemon: `systemctl restart thermidor`")
}

/// Sends a request, and passes each line before its response to `on_line`. Returns `None` if `on_line` returns false,
/// or if the daemon closes the connection first.
pub fn follow<A: TypedRequest<Table = Request>>(
    paths: &Paths,
    request: A,
    read_timeout: Option<Duration>,
    mut on_line: impl FnMut(String) -> bool,
) -> Result<Option<A::Response>, CommandError> {
    let stream = send(paths, &request.into_table(), read_timeout)?;
    let response = read_replies(paths, stream, &mut on_line)?;
    response.map(EncodedResponse::decode::<A>).transpose().map_err(version_mismatch_error)
}

fn read_replies(
    paths: &Paths,
    stream: UnixStream,
    on_line: &mut dyn FnMut(String) -> bool,
) -> Result<Option<EncodedResponse>, CommandError> {
    for line in BufReader::new(stream).lines() {
        let line = line.map_err(|e| connection_error(paths, e))?;
        match serde_json::from_str(&line).map_err(version_mismatch_error)? {
            Reply::Refused(refused) => return Err(refused),
            Reply::Line(text) => {
                if !on_line(text) {
                    break;
                }
            }
            Reply::Warning(message) => warn(&message),
            Reply::Ok(response) => {
                response.warnings().for_each(warn);
                return Ok(Some(response));
            }
        }
    }
    Ok(None)
}

fn warn(message: &str) {
    // `eprintln!` would panic if nobody reads.
    let _nowhere_to_report = writeln!(std::io::stderr(), "warning: {}", printable(message));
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
    read_timeout: Option<Duration>,
) -> Result<UnixStream, CommandError> {
    let socket = paths.api_socket();
    let mut stream = UnixStream::connect(&socket).map_err(|e| explain_failed_connect(paths, &socket, &e))?;
    stream.set_read_timeout(read_timeout).map_err(|e| connection_error(paths, e))?;

    let mut line = serde_json::to_vec(request).map_err(|e| CommandError::new(e.to_string()))?;
    line.push(b'\n');
    stream.write_all(&line).map_err(|e| connection_error(paths, e))?;
    Ok(stream)
}

/// Finds the most helpful reason why no daemon accepts a connection.
fn explain_failed_connect(paths: &Paths, socket: &std::path::Path, e: &std::io::Error) -> CommandError {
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
        return CommandError::new(format!(
            "this machine belongs to no home: {} has none",
            paths.data.display()
        ))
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
}

fn connection_error(paths: &Paths, e: std::io::Error) -> CommandError {
    match e.kind() {
        std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut => {
            CommandError::new("the daemon did not answer in time; the home may still carry out the command")
                .with_hint("`thermidor status` shows what happens")
        }
        _ => refusal::recorded(paths)
            .unwrap_or_else(|| CommandError::new(format!("lost the connection to the daemon: {e}"))),
    }
}
