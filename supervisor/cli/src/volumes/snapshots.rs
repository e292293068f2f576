//! Commands for snapshots: take, list, mount, unmount and delete them.

use crate::console::output::{Format, local_time, print_line, print_rows};
use clap::Args;
use thermidor_api::format::bytes;
use thermidor_api::status::{SnapshotLine, SnapshotList};
use thermidor_api::{CommandError, SnapshotCommand, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::{RadiatorName, SnapshotName, VolumeName};

#[derive(Debug, Args)]
pub struct SnapshotArgs {
    /// Name of the volume.
    volume: VolumeName,
    /// Name of the snapshot.
    name: SnapshotName,
    /// Radiator that holds the snapshot; needed if several have one of that name.
    #[arg(long, value_name = "RADIATOR")]
    on: Option<RadiatorName>,
}

pub fn send_request(
    paths: &Paths,
    volume: &VolumeName,
    on: Option<RadiatorName>,
    order: SnapshotCommand,
) -> Result<SnapshotList, CommandError> {
    client::call(paths, request::Snapshot { volume: volume.clone(), on, order })
}

fn holder_name(list: &SnapshotList) -> &str {
    list.radiator.as_deref().unwrap_or("the radiator")
}

fn default_name() -> Result<SnapshotName, CommandError> {
    let name = jiff::Timestamp::now().strftime("at-%Y-%m-%d-%H%M%S").to_string();
    SnapshotName::new(name).map_err(CommandError::from)
}

pub fn take(
    paths: &Paths,
    volume: &VolumeName,
    name: Option<SnapshotName>,
    on: Option<RadiatorName>,
) -> Result<(), CommandError> {
    let name = match name {
        Some(name) => name,
        None => default_name()?,
    };
    let list = send_request(paths, volume, on, SnapshotCommand::Take { name: name.clone() })?;

    list.warning.iter().for_each(|warning| eprintln!("warning: {warning}"));
    eprintln!(
        "Took the snapshot {name} of {volume} on {}; `thermidor volume mount-snapshot {volume} {name}` mounts it.",
        holder_name(&list)
    );
    print_line(name.as_str());
    Ok(())
}

fn row(line: &SnapshotLine) -> [String; 6] {
    let state = match (&line.lost, &line.mounted) {
        (Some(reason), _) => format!("lost: {reason}"),
        (None, Some(at)) => format!("mounted at {}", at.display()),
        (None, None) => "ok".into(),
    };
    let kept = if line.kept_bytes > 0 { bytes(line.kept_bytes) } else { "-".into() };
    [line.name.clone(), line.radiator.clone(), local_time(line.taken_ms), line.way.clone(), kept, state]
}

pub fn list(paths: &Paths, volume: &VolumeName, format: Format) -> Result<(), CommandError> {
    let list = send_request(paths, volume, None, SnapshotCommand::List)?;
    for silent in &list.silent {
        eprintln!("warning: no answer from {silent}; its snapshots are missing");
    }
    let header = ["SNAPSHOT", "RADIATOR", "TAKEN", "METHOD", "SPACE", "STATE"];
    print_rows(list.items, format, header, |line| row(&line))
}

/// Prints only the path to standard output, for scripts; the radiator's name goes to standard error.
pub fn mount(paths: &Paths, SnapshotArgs { volume, name, on }: SnapshotArgs) -> Result<(), CommandError> {
    let list = send_request(paths, &volume, on, SnapshotCommand::Mount { name })?;
    let Some(mount) = &list.mount else {
        return Err(CommandError::new("the daemon's answer has no mount point"));
    };
    eprintln!("Mounted read-only on {}:", holder_name(&list));
    print_line(&mount.display().to_string());
    Ok(())
}

pub fn unmount(paths: &Paths, SnapshotArgs { volume, name, on }: SnapshotArgs) -> Result<(), CommandError> {
    let list = send_request(paths, &volume, on, SnapshotCommand::Unmount { name: name.clone() })?;
    eprintln!("Unmounted the snapshot {name} of {volume} on {}.", holder_name(&list));
    Ok(())
}

pub fn remove(paths: &Paths, SnapshotArgs { volume, name, on }: SnapshotArgs) -> Result<(), CommandError> {
    let list = send_request(paths, &volume, on, SnapshotCommand::Remove { name: name.clone() })?;
    eprintln!("Deleted the snapshot {name} of {volume} on {}.", holder_name(&list));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_name_is_the_current_time() {
        assert!(default_name().unwrap().as_str().starts_with("at-2"));
    }

    #[test]
    fn a_line_shows_the_state_of_a_snapshot() {
        let mut line = SnapshotLine {
            radiator: "salon".into(),
            name: "s".into(),
            taken_ms: 0,
            way: "copy-on-write".into(),
            epoch: 3,
            kept_bytes: 1 << 20,
            mounted: None,
            lost: None,
        };
        assert_eq!(row(&line)[4..], ["1.0 MiB", "ok"]);
        line.mounted = Some("/mnt".into());
        assert_eq!(row(&line)[5], "mounted at /mnt");
        line.lost = Some("the disk became short".into());
        assert_eq!(row(&line)[5], "lost: the disk became short");
    }
}
