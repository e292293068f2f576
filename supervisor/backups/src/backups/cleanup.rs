//! Deletes what only this radiator stores about removed friends: unused challenges, and the queue's entries.

use super::queue::BackupQueue;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use thermidor_host::durable_file::entries_in;
use thermidor_host::paths::Paths;
use thermidor_model::name::HomeName;
use thermidor_model::state::State;

/// Deletes what belongs to no friend. `tidied` has the friends of the last run: there is nothing to do until the
/// friends change or a task ends that may have left something.
pub(super) fn delete_orphans(
    queue: &BackupQueue,
    paths: &Paths,
    state: &State,
    tidied: &mut Option<BTreeSet<HomeName>>,
) {
    // A radiator that has not received its home's state yet knows no friends.
    if state.home.is_none() {
        return;
    }

    let friends: BTreeSet<HomeName> = state.friends_and_places().cloned().collect();
    if tidied.as_ref() == Some(&friends) {
        return;
    }

    {
        let mut inner = queue.lock();
        let exists = |place: &HomeName| friends.contains(place) || state.is_spread(place);
        inner.requests.retain(|((_, place), _)| exists(place));
        inner.ended_requests.retain(|((_, place), _), _| exists(place));
        inner.ended.retain(|(_, place), _| exists(place));
        inner.deletions.retain(|(_, place), _| exists(place));
        inner.last_stopped.retain(|(_, place), _| exists(place));
    }

    let folder = paths.data.join(thermidor_host::paths::BACKUP_FOLDER).join("challenges");
    match forget_all_but(&folder, &friends) {
        Ok(()) => *tidied = Some(friends),
        Err(e) => tracing::warn!("can't delete the challenges for removed friends: {e}"),
    }
}

/// Removes the folders of all homes that are not among `friends`.
fn forget_all_but(folder: &Path, friends: &BTreeSet<HomeName>) -> io::Result<()> {
    for entry in entries_in(folder)? {
        let name = entry.file_name().to_str().and_then(|name| HomeName::new(name).ok());
        if name.is_none_or(|name| !friends.contains(&name)) {
            tracing::info!(
                "deleting the challenges in {}: they are for a removed friend",
                entry.path().display()
            );
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::challenge_file;
    use super::*;
    use thermidor_model::backup::HOME_ITSELF;

    #[test]
    fn challenges_go_with_the_friend_and_others_stay() {
        let dir = tempfile::tempdir().unwrap();
        let home = |name: &str| HomeName::new(name).unwrap();
        let folder = dir.path().join("backup/challenges");
        forget_all_but(&folder, &BTreeSet::new()).unwrap();

        let files = ["alice", "bob"].map(|name| challenge_file(dir.path(), HOME_ITSELF, &home(name)));
        for file in &files {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "{}").unwrap();
        }

        forget_all_but(&folder, &[home("alice"), home("carol")].into()).unwrap();
        assert!(files[0].exists() && !files[1].parent().unwrap().exists());

        forget_all_but(&folder, &BTreeSet::new()).unwrap();
        assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 0);
    }
}
