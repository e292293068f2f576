//! What the start of an app needs of the shared folders that it mounts.

use crate::app_files;
use crate::containers::Containers;
use anyhow::Context as _;
use thermidor_model::ServiceName;

/// Does for each folder that is not in use yet what a start does for the app's own volume: finishes an interrupted
/// restore, and gives a new folder its owner and mode.
pub async fn before_start(containers: &Containers, app: &ServiceName) -> anyhow::Result<()> {
    let state = containers.node.state().borrow();
    for folder in state.declared_app(app).map(|app| app.shared_folders()).unwrap_or_default() {
        if containers.shared.lock().is_in_use(folder) {
            continue;
        }
        let delivery = Box::pin(app_files::deliver(containers, folder));
        let done =
            (containers.hooks.around_start)(&containers.paths, &containers.shared, &state, folder, delivery)
                .await;
        done.with_context(|| format!("preparing the shared folder {folder}"))?;
    }
    Ok(())
}

/// To be asked last before a container starts, and after the start was noted: then either this sees that a folder has
/// closed, or the folder sees its user.
pub fn are_open(containers: &Containers, app: &ServiceName) -> bool {
    let (state, found) = (containers.node.state().borrow(), containers.shared.lock());
    let mut folders = found.containers.get(app).into_iter().flat_map(|seen| &seen.found.folders);
    folders.all(|folder| found.is_folder_open(&state, containers.node.id(), folder))
}
