//! The answer if the backups have nothing at the path or time that a person asked for: what there is instead.

use super::{ALL_VOLUMES, SnapshotOffer};
use thermidor_backup::vault::BlobName;
use thermidor_model::restore_part::MAILDIR;
use thermidor_model::spec::PROBE_ACCOUNT;
use thermidor_model::{ServiceName, State};

/// Most names of a folder that are listed.
const NAMES_MAX: usize = 30;

/// There is nothing at the path or time that a person asked for. Another attempt would find the same.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct MissingPath(pub String);

impl SnapshotOffer {
    /// Lists the nearest folder above a path, `VOLUME/PATH`, at which the snapshots with these trees have nothing.
    pub async fn missing_path(
        &self,
        state: &State,
        service: &ServiceName,
        trees: &[BlobName],
        path: &str,
    ) -> anyhow::Result<MissingPath> {
        let mut folder = path;
        let names = loop {
            folder = folder.rsplit_once('/').map_or("", |(above, _)| above);
            let listed =
                self.backups.contents().await?.names(trees, &format!("{ALL_VOLUMES}/{folder}")).await;
            let names = listed.map_err(|e| self.backups.blame(e))?;
            if folder.is_empty() || !names.is_empty() {
                break names;
            }
        };
        let elsewhere = match self.searched_text() {
            Some(backups) if self.is_joined => format!("None of {backups} since that time has it"),
            Some(backups) => format!("None of {backups} has it"),
            None => "If it was deleted earlier, give a time when it was there".into(),
        };
        let mut sentences = vec![
            format!("{} has nothing at {}", self.source(), state.part_at(service, path)),
            what_there_is(state, service, folder, names),
            elsewhere,
        ];
        sentences.extend(self.absences());
        Ok(MissingPath(sentences.join(". ")))
    }
}

/// The content of a folder of a snapshot as a person would type it. The empty path has the volumes.
fn what_there_is(state: &State, service: &ServiceName, folder: &str, mut names: Vec<String>) -> String {
    let in_boxes = state.mailboxes(service).and_then(|boxes| folder.strip_prefix(&boxes));
    let start = match in_boxes.map(|below| below.split('/').collect::<Vec<_>>()).as_deref() {
        _ if names.is_empty() => return "It has no files at all".into(),
        _ if folder.is_empty() => "Its volumes are".into(),
        Some([""]) => {
            names.retain(|name| name != PROBE_ACCOUNT);
            "Its mailboxes are".into()
        }
        Some(["", account, MAILDIR]) => {
            names = names.iter().filter_map(|name| state.mail_folder(service, name)).collect();
            names.sort();
            format!("The folders of {account} are")
        }
        _ => format!("In {} it has", state.part_at(service, folder)),
    };
    let more = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    match (names.join(", "), more) {
        (names, _) if names.is_empty() => format!("{start}: none"),
        (names, 0) => format!("{start}: {names}"),
        (names, more) => format!("{start}: {names} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{mail, serving_home};

    #[test]
    fn what_there_is_is_named_from_the_volumes_down() {
        let state = serving_home(3, 1);
        let listed = |folder, count| {
            what_there_is(&state, &mail(), folder, (0..count).map(|n| format!("{n}")).collect())
        };
        assert_eq!(listed("box/boxes", 2), "In /srv/boxes it has: 0, 1");
        assert!(listed("box", 33).ends_with("28, 29 and 3 more"));
        assert_eq!(listed("", 2), "Its volumes are: 0, 1");
        assert_eq!(listed("", 0), "It has no files at all");
    }
}
