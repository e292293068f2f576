//! Connects this program's standard streams to a command that the daemon relays.

use crate::arguments::refused;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use std::io::{self, IsTerminal, Read, Write, stderr, stdin, stdout};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Sender, SyncSender, channel, sync_channel};
use std::thread;
use std::time::{Duration, Instant};
use thermidor_api::command_stream::{CommandOrder, StreamMessage};
use thermidor_api::{CommandError, TypedRequest, client, request};
use thermidor_host::paths::Paths;
use tokio::signal::unix::{SignalKind, signal};

/// How long a command may wait for its start before the reason is printed.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(3);

/// The most input that is sent in one message, in bytes.
const INPUT_MAX: usize = 256 << 10;

/// The codes that a shell gives for SIGPIPE and SIGTERM.
const EXIT_PIPE: i32 = 141;
const EXIT_TERMINATED: i32 = 143;

type CommandEnd = Result<i32, CommandError>;

/// Runs a command on this program's standard streams, and returns its exit code.
pub fn run(paths: &Paths, order: CommandOrder) -> CommandEnd {
    let has_terminal = order.command.has_terminal;
    let socket = start(paths, order)?;
    let _raw = has_terminal.then(RawTerminal::begin).transpose().map_err(refused)?;

    let mut writer = socket.try_clone().map_err(connection_lost)?;
    let (outgoing, queue) = sync_channel::<StreamMessage>(1);
    // If the daemon has closed the connection, its last message says why.
    thread::spawn(move || queue.iter().try_for_each(|message| message.write_to(&mut writer)));

    let (end, ended) = channel();
    if has_terminal {
        let outgoing = outgoing.clone();
        send_size(&outgoing)?;
        in_thread(&end, move || Some(follow_terminal(&outgoing)));
    }
    in_thread(&end, move || {
        pass_input(&outgoing).err().map(|e| Err(CommandError::new(format!("can't read the input: {e}"))))
    });
    in_thread(&end, move || Some(pass_output(socket, stdout())));
    drop(end);

    ended.recv().map_err(refused)?
}

/// Runs a command without input, and with all its output on standard error.
pub fn run_aside(paths: &Paths, order: CommandOrder) -> CommandEnd {
    let mut socket = start(paths, order)?;
    // If the daemon has closed the connection, its last message says why.
    let _has_ended = StreamMessage::StdinEnd.write_to(&mut socket);
    pass_output(socket, stderr())
}

fn start(paths: &Paths, order: CommandOrder) -> Result<UnixStream, CommandError> {
    let mut socket = client::send(paths, &request::Attach.into_table(), None)?;
    StreamMessage::Open(order.into()).write_to(&mut socket).map_err(connection_lost)?;
    wait_for_start(&mut socket)?;
    Ok(socket)
}

/// Runs `work` in a new thread. The first thread that returns something ends the command.
fn in_thread(end: &Sender<CommandEnd>, work: impl FnOnce() -> Option<CommandEnd> + Send + 'static) {
    let end = end.clone();
    thread::spawn(move || work().is_some_and(|outcome| end.send(outcome).is_ok()));
}

fn connection_lost(error: io::Error) -> CommandError {
    let text = "the command may not have finished: lost the connection to the daemon";
    CommandError::new(if error.kind() == io::ErrorKind::UnexpectedEof {
        text.into()
    } else {
        format!("{text}: {error}")
    })
}

fn wait_for_start(socket: &mut UnixStream) -> Result<(), CommandError> {
    let began = Instant::now();
    let mut last_reason = String::new();
    loop {
        match StreamMessage::read_from(socket).map_err(connection_lost)? {
            StreamMessage::Started => return Ok(()),
            StreamMessage::Failed(error) => return Err(error),
            StreamMessage::Waits(reason)
                if reason != last_reason
                    && began.elapsed() >= WAIT_NOTICE_DELAY
                    && stderr().is_terminal() =>
            {
                eprintln!("Waiting: {reason}.");
                last_reason = reason;
            }
            _ => {}
        }
    }
}

fn pass_input(outgoing: &SyncSender<StreamMessage>) -> io::Result<()> {
    let mut buffer = vec![0; INPUT_MAX];
    loop {
        let length = match stdin().read(&mut buffer) {
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            read => read?,
        };

        let message = if length == 0 {
            StreamMessage::StdinEnd
        } else {
            StreamMessage::Stdin(buffer[..length].to_vec())
        };
        if outgoing.send(message).is_err() || length == 0 {
            return Ok(());
        }
    }
}

fn pass_output(mut socket: UnixStream, mut output: impl Write) -> CommandEnd {
    loop {
        let written = match StreamMessage::read_from(&mut socket).map_err(connection_lost)? {
            StreamMessage::Stdout(data) => output.write_all(&data).and_then(|()| output.flush()),
            StreamMessage::Stderr(data) => stderr().write_all(&data),
            StreamMessage::Exit(code) => return Ok(u8::try_from(code).unwrap_or(u8::MAX).into()),
            StreamMessage::Failed(error) => return Err(error),
            _ => Ok(()),
        };

        match written {
            Err(e) if e.kind() == io::ErrorKind::BrokenPipe => return Ok(EXIT_PIPE),
            written => written.map_err(|e| CommandError::new(format!("can't write the output: {e}")))?,
        }
    }
}

fn send_size(outgoing: &SyncSender<StreamMessage>) -> Result<(), CommandError> {
    let size = tcgetwinsize(stdout()).map_err(refused)?;
    let _has_ended = outgoing.send(StreamMessage::Resize { rows: size.ws_row, columns: size.ws_col });
    Ok(())
}

/// Passes on changes of the window's size until SIGTERM, which must not leave the terminal raw.
fn follow_terminal(outgoing: &SyncSender<StreamMessage>) -> CommandEnd {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(refused)?.block_on(async {
        let mut resized = signal(SignalKind::window_change()).map_err(refused)?;
        let mut terminated = signal(SignalKind::terminate()).map_err(refused)?;
        loop {
            tokio::select! {
                _ = resized.recv() => send_size(outgoing)?,
                _ = terminated.recv() => return Ok(EXIT_TERMINATED),
            }
        }
    })
}

/// Until this is dropped every key goes to the command, Ctrl-C too.
struct RawTerminal(Termios);

impl RawTerminal {
    fn begin() -> io::Result<Self> {
        let before = tcgetattr(stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        let _terminal_is_gone = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}
