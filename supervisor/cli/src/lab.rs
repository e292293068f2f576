//! The commands of `thermidor-lab`: a program of its own, which runs several radiators on one computer for the demo and
//! the tests. Both programs use these arguments; `thermidor` only parses them and starts `thermidor-lab`.

use clap::{Args, Subcommand};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use thermidor_api::CommandError;
use thermidor_host::paths::this_program;

/// The program's file name.
pub const PROGRAM: &str = "thermidor-lab";

#[derive(Debug, Clone, Subcommand)]
pub enum LabCommand {
    /// Run a demo home of three radiators on this machine.
    Demo {
        /// Leave a home of four radiators running at the end, and print links to its web page.
        #[arg(long)]
        keep: bool,
        /// Start only the home that --keep leaves.
        #[arg(long, requires = "keep")]
        skip_story: bool,
    },
    /// Run a client of the home.
    #[command(hide = true)]
    DemoClient {
        #[command(subcommand)]
        command: ClientCommand,
    },
    /// Wait until standard input ends, then remove everything that a lab left.
    #[command(hide = true)]
    LabReap {
        /// Name of the lab.
        name: String,
    },
    /// Remove everything that labs of dead processes left, or one lab even if it is running.
    #[command(hide = true)]
    LabSweep {
        /// Name of the lab.
        name: Option<String>,
    },
    /// Run a command on a machine with its own container engine, whose socket is in THERMIDOR_TEST_DOCKER.
    #[command(hide = true)]
    LabRun {
        /// Command to run.
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
}

impl LabCommand {
    /// Lets `thermidor-lab` continue in this process with the same arguments: the program beside this one, or else the
    /// one in PATH. Returns only if it could not be started.
    pub fn hand_over(self) -> CommandError {
        let this = match this_program() {
            Ok(path) => path,
            Err(error) => return CommandError::new(format!("{error:#}")),
        };
        let beside = this.with_file_name(PROGRAM);
        let program = if beside.exists() { beside } else { PathBuf::from(PROGRAM) };

        // The lab's radiators run this `thermidor`, wherever the lab was found.
        let mut command = Command::new(&program);
        command.arg("--thermidor").arg(&this).args(std::env::args_os().skip(1));
        let error = command.exec();

        if error.kind() == std::io::ErrorKind::NotFound {
            return CommandError::new(format!("this command needs the program `{PROGRAM}`, which is not installed"))
                .with_hint(format!(
                    "install `{PROGRAM}` of the same version beside {}; `cargo build --release --workspace --bins` builds \
                     both",
                    this.display()
                ));
        }
        CommandError::new(format!("can't start {}: {error}", program.display()))
    }
}

/// What a client of the home does.
#[derive(Debug, Clone, Subcommand)]
pub enum ClientCommand {
    /// Send mail by SMTP and report which messages were accepted.
    Smtp {
        /// Address of the server.
        #[arg(long)]
        to: SocketAddr,
        /// Recipient.
        #[arg(long, required = true)]
        rcpt: Vec<String>,
        /// Sender.
        #[arg(long, default_value = "sender@elsewhere.example")]
        from: String,
        /// What to send, and how fast.
        #[command(flatten)]
        load: Load,
    },
    /// List the Message-IDs of a mailbox by IMAP; the password is in THERMIDOR_IMAP_PASSWORD.
    Imap {
        /// Address of the server.
        #[arg(long)]
        to: SocketAddr,
        /// Login name.
        #[arg(long)]
        user: String,
    },
    /// Connect repeatedly and report how many connections got a greeting.
    Connect {
        /// Address of the server.
        #[arg(long)]
        to: SocketAddr,
        /// Time between two connections, ms.
        #[arg(long, default_value_t = 50)]
        every_ms: u64,
        /// Stop after this time, s.
        #[arg(long, default_value_t = 600)]
        limit_s: u64,
    },
    /// Write lines to the record service and report which were acknowledged.
    Record {
        /// Address of the server.
        #[arg(long)]
        to: SocketAddr,
        /// What to send, and how fast.
        #[command(flatten)]
        load: Load,
    },
    /// List all lines of the record service.
    RecordList {
        /// Address of the server.
        #[arg(long)]
        to: SocketAddr,
    },
}

/// What is sent, and how fast.
#[derive(Debug, Clone, Args)]
pub struct Load {
    /// Number of items; without it, send until standard input ends.
    #[arg(long)]
    pub count: Option<u64>,
    /// Prefix of the items' names.
    #[arg(long, default_value = "item")]
    pub prefix: String,
    /// Number of connections.
    #[arg(long, default_value_t = 4)]
    pub parallel: u64,
    /// Pause between two items on one connection, ms.
    #[arg(long, default_value_t = 0)]
    pub pause_ms: u64,
    /// Stop after this time, s.
    #[arg(long, default_value_t = 300)]
    pub limit_s: u64,
}
