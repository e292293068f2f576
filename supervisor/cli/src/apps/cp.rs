//! `thermidor cp`: copies files between this machine and a volume of an app or a service, wherever that is.

use crate::apps::container_path::{container_path_error, part_view};
use crate::apps::data_copy::CopyConnection;
use crate::arguments::{refused, usage_error};
use clap::Args;
use rustix::process::{getegid, geteuid};
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_api::format::bytes;
use thermidor_api::status::{HomeStatus, LARGE_WRITE_BYTES};
use thermidor_api::{CommandError, client, request};
use thermidor_app_data::live::container_paths::{ContainerPathError, PartView, rooted};
use thermidor_app_data::live::copy_in::{CopyEnds, CopyTally, Outgoing, QUIET_S};
use thermidor_app_data::live::copy_out::{NothingThere, fetch};
use thermidor_app_data::live::database_copy::DatabaseRefusal;
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::{ServiceName, State, VolumeName};

/// How long the command waits for the app's volume, which may be away during a failover.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub struct CpArgs {
    /// A path on this machine, or SERVICE:PATH, APP:PATH or APP/PART:PATH with a path in the container. FOLDER/. means its contents.
    source: PathBuf,
    /// The same for the other side.
    destination: PathBuf,
    /// Keep the owners of the files.
    #[arg(long, short)]
    archive: bool,
    /// Empty an inbox into the app: take only complete files, replace none, and delete each here once the app has it.
    #[arg(long = "move")]
    moves: bool,
    /// Copy from the files that going back from an update, or a whole restore, has set aside. Set 1 is the newest, and 2 the
    /// one before.
    #[arg(long, value_name = "SET", num_args = 0..=1, require_equals = true, default_missing_value = "1")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..), conflicts_with = "moves")]
    set_aside: Option<u8>,
}

#[derive(Debug, PartialEq)]
struct AppPath<'a> {
    app: &'a str,
    part: Option<&'a str>,
    path: &'a Path,
}

impl<'a> AppPath<'a> {
    /// As with Docker, a path of this machine that has a colon must begin with `/` or `.`.
    fn of(typed: &'a Path) -> Option<Self> {
        let mut halves = typed.as_os_str().as_bytes().splitn(2, |byte| *byte == b':');
        let name = str::from_utf8(halves.next()?).ok().filter(|name| !name.starts_with(['/', '.']))?;
        let (app, part) = name.split_once('/').map_or((name, None), |(app, part)| (app, Some(part)));
        Some(Self { app, part, path: Path::new(OsStr::from_bytes(halves.next()?)) })
    }
}

/// Returns the path that is in the app, and whether it is the destination.
fn app_side(args: &CpArgs) -> Result<(AppPath<'_>, bool), CommandError> {
    let wrong = |text: &str, hint: &str| Err(usage_error(text).with_hint(hint));
    match (AppPath::of(&args.source), AppPath::of(&args.destination)) {
        _ if [&args.source, &args.destination].iter().any(|path| path.as_os_str() == "-") => {
            wrong("`cp` does not read or write a stream", "run `tar` or `cat` with `thermidor exec`")
        }
        (Some(_), None) if args.moves => wrong("`--move` only moves files into an app", "leave it out"),
        (None, Some(_)) if args.set_aside.is_some() => {
            wrong("`--set-aside` only copies out of an app", "leave it out")
        }
        (Some(from), None) => Ok((from, false)),
        (None, Some(to)) => Ok((to, true)),
        _ => wrong(
            "one path must be in an app, and the other on this machine",
            "write APP:PATH for the one, as in `thermidor cp ./logo.png wiki:/data/`",
        ),
    }
}

/// Returns what the container sees of the volume that has the path.
fn view_of(
    paths: &Paths,
    state: &State,
    name: &ServiceName,
    side: &AppPath<'_>,
) -> Result<PartView, CommandError> {
    let spec = state.declared_service(name).ok_or_else(|| state.unknown_service(name))?;
    let path = rooted(side.path);
    let view = match (&spec.app, side.part) {
        (Some(app), part) => part_view(paths, name, app, part, &path),
        (None, None) => PartView::of_service(&spec.volumes, &path),
        (None, Some(_)) => {
            return Err(refused(format!("{name} has no parts")).with_hint(format!("write {name}:PATH")));
        }
    };
    let has_run = state.services.get(name).is_some_and(|placed| placed.epoch > 0);
    view.map_err(|e| match e {
        ContainerPathError::Outside { .. } if spec.takes_unnamed_volume() && !has_run => {
            refused(format!("{name} has no volume at {} yet", path.display()))
                .with_hint("if its image has a VOLUME there, try again once it runs")
        }
        e => container_path_error(e, name, &format!("{name}/PART:PATH")),
    })
}

pub fn main(paths: &Paths, args: &CpArgs) -> Result<(), CommandError> {
    let (side, is_inward) = app_side(args)?;
    let name = ServiceName::new(side.app)?;
    let state: State = client::call(paths, request::State)?;
    let view = view_of(paths, &state, &name, &side)?;
    let view = match args.set_aside {
        Some(set) => view.set_aside(set),
        None => view,
    };
    let name = view.shared_folder.clone().unwrap_or(name);

    let connect = |bytes: u64| {
        let mut connection = CopyConnection::waiting(paths, &name, bytes, VOLUME_TIMEOUT);
        connection.volume.clone_from(&view.volume);
        connection
    };

    let explain = |e: anyhow::Error| {
        let hint = e.downcast_ref().map(|refusal| database_hint(refusal, &name));
        let error = CommandError::from(e).context(&name);
        match hint {
            Some(hint) => error.with_hint(hint),
            None => error,
        }
    };

    if !is_inward {
        let ends = CopyEnds { from: side.path, to: &args.destination, keeps_owners: args.archive };
        let mut connection = connect(0);
        let fetched = fetch(&mut connection, &view, &ends, caller()).map_err(|e| match args.set_aside {
            Some(set) if e.is::<NothingThere>() => {
                CommandError::new(format!("{name} has set nothing aside at {} in set {set}", side.path.display()))
                    .with_hint("a rollback sets only changed files aside, and `thermidor status` says how many sets there are")
            }
            _ => explain(e),
        });
        return report(&fetched?, args);
    }

    if let Some(problem) = state.awaited_data_problem(&name) {
        return Err(problem.into());
    }

    let _inbox_lock = args.moves.then(|| lock_inbox(&args.source)).transpose()?;
    let quiet_since = args.moves.then(|| (unix_ms() / 1000) as i64 - QUIET_S);
    let outgoing = Outgoing::of(&args.source, quiet_since)?;
    if !outgoing.unfinished.is_empty() {
        eprintln!("Left for the next time, because they may not be complete yet: {}", outgoing.unfinished);
    }
    if outgoing.entries == 0 {
        return Ok(());
    }

    if outgoing.bytes >= LARGE_WRITE_BYTES {
        let home: HomeStatus = client::call(paths, request::Status)?;
        let volume = view.volume.as_ref().map_or(name.as_str(), VolumeName::as_str);
        home.check_replica_disks(&[(volume, outgoing.bytes)]).map_err(|e| explain(e.into()))?;
    }

    let mut connection = connect(outgoing.bytes);
    let sent = outgoing.send(
        &mut connection,
        &view,
        &CopyEnds { from: &args.source, to: side.path, keeps_owners: args.archive },
    );
    connection.end_stage();
    report(&sent.map_err(explain)?, args)
}

fn database_hint(refusal: &DatabaseRefusal, app: &ServiceName) -> String {
    match refusal {
        DatabaseRefusal::Mixed { .. } => {
            "copy the whole database, by naming its main file or its folder; or copy to another place".into()
        }
        DatabaseRefusal::AppRuns { .. } => {
            format!("run `thermidor stop {app}`, copy it, and then run `thermidor start {app}`")
        }
        DatabaseRefusal::Split { .. } => {
            "copy a folder that has both parts, or copy a dump that the database's own tools have made".into()
        }
        DatabaseRefusal::UnfitName { .. } => "copy it into a folder, so that it keeps its name".into(),
        DatabaseRefusal::OpenHere { .. } => "close that program, or copy to another place".into(),
    }
}

/// Locks the folder or file that `--move` empties, because two commands would both deliver each file.
fn lock_inbox(path: &Path) -> Result<File, CommandError> {
    if !path.is_dir() && !path.is_file() {
        return Err(refused(format!("there is no file or folder {}", path.display())));
    }
    let inbox = File::open(path).map_err(|e| refused(format!("can't read {}: {e}", path.display())))?;
    match inbox.try_lock() {
        Ok(()) => Ok(inbox),
        Err(std::fs::TryLockError::WouldBlock) => {
            Err(refused(format!("another command is emptying {}", path.display())))
        }
        Err(e) => Err(refused(format!("can't lock {}: {e}", path.display()))),
    }
}

/// The user and group of the person, also under sudo.
fn caller() -> (u32, u32) {
    let number = |name| std::env::var(name).ok()?.parse().ok();
    number("SUDO_UID").zip(number("SUDO_GID")).unwrap_or((geteuid().as_raw(), getegid().as_raw()))
}

fn report(tally: &CopyTally, args: &CpArgs) -> Result<(), CommandError> {
    let verb = if args.moves { "Moved" } else { "Copied" };
    let files = if tally.files == 1 { "file" } else { "files" };
    eprintln!("{verb} {} {files} ({}) to {}.", tally.files, bytes(tally.bytes), args.destination.display());

    if !tally.skipped.is_empty() {
        eprintln!(
            "warning: left out, as special files, links that lead out of the copy or mounts outside the volume: {}",
            tally.skipped
        );
    }
    if !tally.in_the_way.is_empty() {
        eprintln!(
            "Left for the next time, because the app still has files of these names: {}",
            tally.in_the_way
        );
    }
    if !tally.databases.is_empty() {
        eprintln!(
            "warning: not moved, because only a plain `cp` copies a database as a whole: {}",
            tally.databases
        );
    }

    if tally.changing.is_empty() {
        Ok(())
    } else {
        Err(refused(format!("not copied, because they changed while they were read: {}", tally.changing))
            .with_hint("stop the app or program that writes to them, and run the command again"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_side_is_in_an_app() {
        let args = |from: &str, to: &str, moves| CpArgs {
            source: from.into(),
            destination: to.into(),
            archive: false,
            set_aside: None,
            moves,
        };
        let in_db = AppPath { app: "wiki", part: Some("db"), path: Path::new("/a:b") };
        assert_eq!(app_side(&args("./12:00", "wiki/db:/a:b", false)), Ok((in_db, true)));
        for (from, to, moves) in
            [("a", "b", false), ("a:/", "b:/", false), ("a:/", "-", false), ("a:/", "b", true)]
        {
            assert_eq!(app_side(&args(from, to, moves)).unwrap_err().exit, 2, "{from} {to}");
        }
    }
}
