//! `backup release`: lets kept backups expire like any other.

use crate::console::question::ensure_confirmed;
use clap::Args;
use thermidor_api::{CommandError, client, request};
use thermidor_backup::restic::SnapshotId;
use thermidor_host::paths::Paths;
use thermidor_model::backup::Subject;
use thermidor_model::kept_backups::KeptBackup;
use thermidor_model::{ServiceName, State};

#[derive(Debug, Args)]
pub struct ReleaseArgs {
    /// Name of the service.
    service: ServiceName,
    /// A kept backup, as `backup ls SERVICE` lists it; all if omitted. Those that other places keep for the same reason
    /// are released with it.
    #[arg(value_parser = |text: &str| SnapshotId::try_from(text.to_owned()))]
    snapshot: Option<SnapshotId>,
    /// Do not ask.
    #[arg(long, short)]
    yes: bool,
}

pub(super) fn main(
    paths: &Paths,
    ReleaseArgs { service, snapshot, yes }: ReleaseArgs,
) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let mut kept = state.releasable_backups(&service).to_vec();
    if kept.is_empty() && !state.services.contains_key(&service) {
        return Err(state.unknown_service(&service).into());
    }
    if let Some(id) = &snapshot
        && !kept.is_empty()
    {
        kept = matching_snapshot(paths, &service, id, kept)?;
    }
    if kept.is_empty() {
        let which = snapshot.map(|id| format!(" {id}")).unwrap_or_default();
        return Err(CommandError::new(format!("no backup{which} of {service} waits to be released"))
            .with_hint(format!("`thermidor backup ls {service}` marks those that are kept")));
    }

    if snapshot.is_none() && kept.len() > 1 && !yes {
        for backup in &kept {
            eprintln!("This releases the last backup of {service} from before {}.", backup.reason);
        }
        let hint =
            "name one of them as `thermidor backup ls SERVICE` lists it, or add `--yes` to release all";
        ensure_confirmed("Release all of them?", Some(hint))?;
    }

    client::call(paths, request::ReleaseBackups { service: service.clone(), kept: kept.clone() })?;
    for backup in kept {
        eprintln!(
            "Released the last backup of {service} from before {}. It expires like any other.",
            backup.reason
        );
    }
    Ok(())
}

/// Returns the backups of `kept` that stand for the snapshot `id`. The places are queried only if the home does
/// not know that id.
fn matching_snapshot(
    paths: &Paths,
    service: &ServiceName,
    id: &SnapshotId,
    mut kept: Vec<KeptBackup>,
) -> Result<Vec<KeptBackup>, CommandError> {
    let is_named =
        |backup: &KeptBackup| backup.newest.as_ref().is_some_and(|it| id.as_str().starts_with(&it.snapshot));
    if kept.iter().any(is_named) {
        kept.retain(is_named);
        return Ok(kept);
    }

    let history =
        client::wait_for(paths, request::BackupHistory { subject: Subject::Service(service.clone()) })?;
    for warning in &history.warnings {
        eprintln!("warning: {warning}");
    }
    let line = history.items.iter().find(|line| line.snapshot.starts_with(id.as_str()));
    kept.retain(|backup| line.is_some_and(|line| line.kept.contains(backup)));
    Ok(kept)
}
