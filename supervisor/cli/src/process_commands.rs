//! The commands that are a radiator's processes. The program runs them: this crate does not see the daemon.

use clap::{Args, Subcommand};
use std::net::SocketAddr;
use thermidor_api::CommandError;
use thermidor_host::paths::Paths;
use thermidor_model::VolumeName;

pub type RunProcess = fn(&Paths, ProcessCommand) -> Result<(), CommandError>;

#[derive(Debug, Subcommand)]
pub enum ProcessCommand {
    /// Run a one-off command in a new container of an app.
    ///
    /// The container has the image, mounts, variables and networks of a part. The app may be stopped or crashing.
    ///
    /// Without an app, this runs the radiator's daemon, as its systemd unit does.
    Run(RunArgs),
    /// Run the guard, which stops this radiator's services when their lease ends.
    #[command(hide = true)]
    Guard,
    /// Run the ingress, which forwards connections to the radiator on which a service runs.
    #[command(hide = true)]
    Ingress,
    /// Switch to the staged program together with the other members; staging starts it.
    #[command(hide = true)]
    Switch,
    /// Apply the log entries on standard input, which this program wrote; the next release starts it.
    #[command(hide = true)]
    Replay,
    /// Run the process of one local replica; the daemon starts it.
    #[command(hide = true)]
    VolumeProcess(VolumeArgs),
    /// Run the vault, inside its container.
    #[command(hide = true)]
    VaultProcess,
    /// Serve the web page; the daemon starts it.
    #[command(hide = true)]
    PageProcess,
    /// Write the volumes back; the daemon starts it.
    #[command(hide = true)]
    WriteBackProcess,
    /// Abort a volume process that hangs; the volume process starts it.
    #[command(hide = true)]
    VolumeWatchdog {
        /// What to watch, as the volume process describes it.
        arguments: Vec<std::ffi::OsString>,
    },
    /// End filler when the daemon's orders stop; the daemon starts it.
    #[command(hide = true)]
    Filler {
        /// Make plain load.
        #[arg(long)]
        load: bool,
    },
}

#[derive(Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    pub one_off: Box<crate::apps::exec::OneOffArgs>,
    /// Address and port to listen on; those given to `init` or `join` if omitted.
    #[arg(long, value_name = "IP:PORT", help_heading = "Daemon", conflicts_with = "target")]
    pub listen: Option<SocketAddr>,
    /// Socket of the container engine; Docker's if omitted, or Podman's if Docker is not installed.
    #[arg(
        long,
        env = "THERMIDOR_DOCKER",
        hide_env_values = true,
        value_name = "SOCKET",
        help_heading = "Daemon"
    )]
    pub docker: Option<String>,
}

#[derive(Debug, Args)]
pub struct VolumeArgs {
    /// Name of the volume.
    pub name: VolumeName,
}
