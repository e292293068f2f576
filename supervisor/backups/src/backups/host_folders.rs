//! The `host:` folders in an app's backup. They are read in place, on the radiator that runs the app.

use super::Backups;
use anyhow::Context as _;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use thermidor_backup::place::TOP;
use thermidor_model::ServiceName;
use thermidor_model::folder_observation::FolderObservation;
use thermidor_model::host_needs::lack_message;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::spec::app_paths::clean;
use thermidor_model::state::State;

/// A summary of each folder, by its path. `None` if it is not known.
type FolderSummaries = BTreeMap<String, Option<FolderObservation>>;

/// Fails unless each folder is the one that the home knows. A backup of an empty mount point would pass for the
/// newest, and the real ones would expire.
pub(super) async fn ensure_present(
    backups: &Backups,
    state: &State,
    app: &ServiceName,
) -> anyhow::Result<()> {
    let Some(spec) = state.declared_service(app) else { return Ok(()) };
    let mut least = state.least_in_host_folders(app, backups.node.id());
    least.retain(|path, _| spec.host_path_in_backup(path).is_some());
    let found = backups.engine.inspect_folders(app, least.keys().cloned().collect()).await?;
    ensure_nothing_lacks(&least, &found)
}

fn ensure_nothing_lacks(least: &FolderSummaries, found: &FolderSummaries) -> anyhow::Result<()> {
    for (path, least) in least {
        let least = least.as_ref().with_context(|| format!("it is not known yet what {path} holds"))?;
        let lack = match found.get(path).and_then(Option::as_ref) {
            Some(summary) => summary.lack(least, path),
            None => Some(format!("readable {path}")),
        };

        if let Some(lack) = lack {
            anyhow::bail!("{path} can't be backed up: {}", lack_message(&[lack]));
        }
    }
    Ok(())
}

/// Returns Thermidor's own folders that lie in an app's backed-up folders, as `VOLUME/PATH`: the radiator's data, and
/// the places on disks. A backup that contained its own repository would grow without end.
pub(crate) fn own_folders_inside(state: &State, app: &ServiceName, data: &Path) -> Vec<String> {
    let Some(spec) = state.declared_service(app) else { return Vec::new() };
    let places = state.backup_places().filter_map(|(_, place)| match place.address.kind() {
        PlaceKind::Folder(folder) => Some(PathBuf::from(folder).join(TOP)),
        _ => None,
    });
    let own = places.chain([data.to_owned()]);
    own.filter_map(|path| spec.host_path_in_backup(&clean(&path.to_string_lossy()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_mount_point_is_not_backed_up() {
        let summaries = |summary: Option<FolderObservation>| {
            FolderSummaries::from([("/mnt/usb/photos".to_owned(), summary)])
        };
        let disk = summaries(Some(FolderObservation::new("/mnt/usb", true)));
        ensure_nothing_lacks(&disk, &disk).unwrap();

        for (found, message) in [
            (Some(FolderObservation::new("/", false)), "no file system mounted at /mnt/usb"),
            (Some(FolderObservation::new("/", true)), "no file system mounted at /mnt/usb"),
            (Some(FolderObservation::new("/mnt/usb", false)), "no files in /mnt/usb/photos"),
            (None, "no readable /mnt/usb/photos"),
        ] {
            let error = ensure_nothing_lacks(&disk, &summaries(found)).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
        assert!(ensure_nothing_lacks(&summaries(None), &disk).is_err());
    }
}
