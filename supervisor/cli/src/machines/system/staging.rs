//! A new program on a member of a home is only staged, whether it comes in the package or by `system install`.

use super::locations::Locations;
use super::{PROGRAM, SEARCHED, STAGED_PROGRAM, failed, is_searched, put, put_lab};
use crate::arguments::refused;
use clap::Args;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use thermidor_api::CommandError;
use thermidor_api::upgrade::Release;
use thermidor_machine::upgrade::programs;
use thermidor_machine::upgrade::record::ProgramLocations;
use thermidor_machine::upgrade::staging::{self, Arrival};
use thermidor_raft::Identity;

const STAGED_MESSAGE: &str =
    "The new version is staged. The home switches to it when every member that is on has it.";

#[derive(Debug, Args)]
pub struct StageArgs {
    /// Version of the package.
    package: String,
    /// Version of the package before it.
    previous: Option<String>,
    /// Only record that the package's program has failed to do this.
    #[arg(long)]
    failed: bool,
}

pub(super) fn stage_package(daemon: &Locations, args: &StageArgs, commit: &str) -> Result<(), CommandError> {
    let locations = ProgramLocations::of_package(&daemon.engine);
    let is_shadowed = Path::new("/").join(PROGRAM).exists();
    if is_shadowed || !Identity::exists(&daemon.paths.data) {
        if args.failed {
            return Err(CommandError::new("the program of this package does not work"));
        }
        programs::copy(&locations.staged, &locations.installed).map_err(refused)?;
        programs::end(programs::outdated_processes(&daemon.paths));
        return Ok(());
    }

    let release = Release { commit: commit.into(), package: Some(args.package.clone()) };
    let arrival = Arrival { release, locations, replaced_package: args.previous.clone() };
    if args.failed {
        return staging::reject(&daemon.paths, arrival, "its program does not start".into()).map_err(refused);
    }
    if staging::stage(&daemon.paths, arrival).map_err(refused)? {
        eprintln!("{STAGED_MESSAGE}");
    }
    Ok(())
}

/// Returns the installed program, if `new` must be staged and not put in its place.
pub(super) fn program_to_switch_from(
    daemon: &Locations,
    new: &Path,
) -> Result<Option<PathBuf>, CommandError> {
    // A program that is in its place already was put there by hand.
    if is_searched(new) || !Identity::exists(&daemon.paths.data) {
        return Ok(None);
    }
    let Some(installed) = SEARCHED.iter().map(|dir| Path::new(dir).join("thermidor")).find(|it| it.exists())
    else {
        return Ok(None);
    };

    // The first release can neither stop a service nor tell the other members what is staged.
    let can_switch =
        Command::new(&installed).args(["upgrade", "--help"]).output().is_ok_and(|it| it.status.success());
    if !can_switch {
        let shown = installed.display();
        return Err(CommandError::new(format!(
            "{shown} can't switch to a new version, or back; nothing was changed"
        ))
        .with_hint("back up every service, then run this on every member with `--no-way-back`"));
    }
    Ok(Some(installed))
}

pub(super) fn stage_program(
    daemon: &Locations,
    new: &Path,
    installed: PathBuf,
    commit: &str,
) -> Result<(), CommandError> {
    let staged = Path::new("/").join(STAGED_PROGRAM);
    let bytes = fs::read(new).map_err(failed("read", new))?;
    withdraw(daemon)?;
    put(&staged, &bytes, 0o755)?;
    put_lab(new, &installed)?;

    let arrival = Arrival {
        release: Release { commit: commit.into(), package: None },
        locations: ProgramLocations { staged, installed, engine: daemon.engine.clone() },
        replaced_package: None,
    };
    let is_new = staging::stage(&daemon.paths, arrival).map_err(refused)?;
    eprintln!("{}", if is_new { STAGED_MESSAGE } else { "This program is installed already." });
    Ok(())
}

pub(super) fn withdraw(daemon: &Locations) -> Result<(), CommandError> {
    staging::withdraw(&daemon.paths).map_err(refused)
}
