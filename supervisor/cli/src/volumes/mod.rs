//! `thermidor volume` and its subcommands.

pub mod snapshots;
mod volume_check;
mod volume_control;

use crate::console::output::Output;
use crate::every_day::show;
use clap::Subcommand;
use snapshots::SnapshotArgs;
use thermidor_api::CommandError;
use thermidor_host::paths::Paths;
use thermidor_model::{RadiatorName, SnapshotName, VolumeName};

#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List all volumes, with the space that they use.
    Ls(Output),
    /// Show a volume in detail.
    Show {
        /// Name of the volume.
        name: VolumeName,
        #[command(flatten)]
        output: Output,
    },
    /// Free the disk space that the volume's file system does not use; this also happens once a day.
    Trim {
        /// Name of the volume.
        name: VolumeName,
    },
    /// Take a snapshot of a volume.
    Snapshot {
        /// Name of the volume.
        volume: VolumeName,
        /// Name of the snapshot; the current time if omitted.
        #[arg(long)]
        name: Option<SnapshotName>,
        /// Radiator that takes it. If omitted: this one if its replica is in sync, else the one that runs the service.
        #[arg(long, value_name = "RADIATOR")]
        on: Option<RadiatorName>,
    },
    /// List a volume's snapshots on every radiator.
    Snapshots {
        /// Name of the volume.
        volume: VolumeName,
        #[command(flatten)]
        output: Output,
    },
    /// Mount a snapshot read-only, and print the path.
    MountSnapshot(SnapshotArgs),
    /// Unmount a snapshot.
    UnmountSnapshot(SnapshotArgs),
    /// Delete a snapshot that is not mounted.
    RmSnapshot(SnapshotArgs),
    /// Compare all replicas of a volume and repair damaged data; if the last one has failed, check it and use it again.
    Check {
        /// Name of the volume.
        name: VolumeName,
        /// Use the last replica again although parts of it are lost.
        #[arg(long)]
        accept_loss: bool,
        /// Radiator whose failed replica is checked; needed if several have failed.
        #[arg(long, value_name = "RADIATOR")]
        on: Option<RadiatorName>,
    },
    /// Check the whole file system of a volume and repair it, after a snapshot. Damaged files may be deleted.
    Repair {
        /// Name of the volume.
        name: VolumeName,
        /// Repair it even if no snapshot can be taken, and overwrite replicas that differ from the active one.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Continue with an older replica of a volume after the newer ones are lost for good.
    ///
    /// If a backup is newer than that replica, it is restored before the service starts.
    Promote {
        /// Name of the volume.
        name: VolumeName,
        /// Radiator that holds the older replica.
        radiator: RadiatorName,
        /// Confirm that later writes are lost, unless a backup has them.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Delete a volume that no service uses, with its data on every radiator.
    Rm {
        /// Name of the volume.
        name: VolumeName,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
}

pub fn main(paths: &Paths, verb: VolumeCommand) -> Result<(), CommandError> {
    match verb {
        VolumeCommand::Ls(output) => show::volumes(paths, None, output.format),
        VolumeCommand::Show { name, output } => show::volumes(paths, Some(name.as_str()), output.format),
        VolumeCommand::Trim { name } => volume_control::trim(paths, name),
        VolumeCommand::Snapshot { volume, name, on } => snapshots::take(paths, &volume, name, on),
        VolumeCommand::Snapshots { volume, output } => snapshots::list(paths, &volume, output.format),
        VolumeCommand::MountSnapshot(args) => snapshots::mount(paths, args),
        VolumeCommand::UnmountSnapshot(args) => snapshots::unmount(paths, args),
        VolumeCommand::RmSnapshot(args) => snapshots::remove(paths, args),
        VolumeCommand::Check { name, accept_loss, on } => volume_check::main(paths, &name, on, accept_loss),
        VolumeCommand::Repair { name, accept_loss } => volume_control::repair(paths, &name, accept_loss),
        VolumeCommand::Promote { name, radiator, accept_loss } => {
            volume_control::promote(paths, name, radiator, accept_loss)
        }
        VolumeCommand::Rm { name, yes } => volume_control::remove_volume(paths, name, yes),
    }
}
