//! The error if the backups have nothing at the path or time that a person asked for. It lists what there is instead.

use super::{ALL_VOLUMES, SnapshotOffer};
use thermidor_api::CommandError;
use thermidor_api::events::Wording;
use thermidor_backup::vault::BlobName;
use thermidor_model::restore_impossible::{Impossible, ListingKind, PathNotFound};
use thermidor_model::restore_part::MAILDIR;
use thermidor_model::restore_result::Names;
use thermidor_model::spec::PROBE_ACCOUNT;
use thermidor_model::{ServiceName, State};

/// How many names of a folder are listed at most.
const NAMES_MAX: usize = 30;

/// There is nothing at the path or time that a person asked for. Another attempt would find the same.
#[derive(Debug, thiserror::Error)]
#[error("{}", Wording::of_impossible(service, reason))]
pub struct MissingPath {
    pub service: ServiceName,
    pub reason: Impossible,
}

impl MissingPath {
    pub fn new(service: &ServiceName, reason: Impossible) -> Self {
        Self { service: service.clone(), reason }
    }

    pub fn command_error(&self) -> CommandError {
        let Wording { text, advice } = Wording::of_impossible(&self.service, &self.reason);
        match advice {
            Some(advice) => CommandError::advised(text, ". ", advice),
            None => CommandError::new(text),
        }
    }
}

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

        let missing = PathNotFound {
            source: self.source(),
            path: state.part_at(service, path),
            nearest: (!names.is_empty()).then(|| list_folder(state, service, folder, names)),
            searched: self.searched.clone(),
            is_time_limited: self.is_joined,
            absent: self.absences(),
        };
        Ok(MissingPath::new(service, Impossible::NoPath(Box::new(missing))))
    }
}

/// Lists a folder of a snapshot as a person would type its entries. The empty path has the volumes.
fn list_folder(
    state: &State,
    service: &ServiceName,
    folder: &str,
    mut names: Vec<String>,
) -> (ListingKind, Names) {
    let in_boxes = state.mailboxes(service).and_then(|boxes| folder.strip_prefix(&boxes));
    let listed = match in_boxes.map(|below| below.split('/').collect::<Vec<_>>()).as_deref() {
        _ if folder.is_empty() => ListingKind::Volumes,
        Some([""]) => {
            names.retain(|name| name != PROBE_ACCOUNT);
            ListingKind::Mailboxes
        }
        Some(["", account, MAILDIR]) => {
            names = names.iter().filter_map(|name| state.mail_folder(service, name)).collect();
            names.sort();
            ListingKind::MailFolders { account: (*account).to_owned() }
        }
        _ => ListingKind::Files { folder: state.part_at(service, folder) },
    };
    (listed, Names::at_most(NAMES_MAX, &names))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{mail, serving_home};

    #[test]
    fn what_there_is_is_named_from_the_volumes_down() {
        let state = serving_home(3, 1);
        let listed = |folder, count| {
            list_folder(&state, &mail(), folder, (0..count).map(|n| format!("{n}")).collect())
        };
        let both = Names { first: vec!["0".into(), "1".into()], more: 0 };
        assert_eq!(
            listed("box/boxes", 2),
            (ListingKind::Files { folder: "/srv/boxes".into() }, both.clone())
        );
        assert_eq!(listed("box", 33).1.more, 3);
        assert_eq!(listed("", 2), (ListingKind::Volumes, both));
    }
}
