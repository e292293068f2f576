//! The sentences about a restore that can't do what a person has asked for.

use super::Wording;
use crate::format::timestamp;
use thermidor_model::name::{HomeName, ServiceName};
use thermidor_model::restore_impossible::{FolderObstacle, Impossible, ListingKind, PathNotFound};
use thermidor_model::restore_result::{Absence, Names, backups_of};

impl Wording {
    pub fn of_impossible(service: &ServiceName, reason: &Impossible) -> Self {
        let at = |places: &[HomeName]| Vec::from_iter(places.iter().map(HomeName::as_str)).join(" and ");
        let list = format!("`thermidor backup ls {service}` lists them");
        match reason {
            Impossible::NoSnapshot { id, places } => {
                Self::new(format!("there is no backup {id} of {service} at {}", at(places))).advise(list)
            }
            Impossible::NoneUntil { as_of_s, places } => {
                let time = timestamp(as_of_s.saturating_mul(1000)).unwrap_or_default();
                Self::new(format!("there is no backup of {service} from {time} or earlier at {}", at(places))).advise(list)
            }
            Impossible::NoPath(missing) => path_not_found(missing),
            Impossible::NothingToAdd { search, absent, is_damaged } => {
                let part = search.part.as_deref().unwrap_or("all mailboxes");
                let backups = backups_of(&search.places);
                let damage = if *is_damaged { ". Some of them are damaged" } else { "" };
                Self::new(format!("{backups} since that time have nothing to add to {part}{}{damage}", absences(absent)))
            }
            Impossible::SplitDatabase { path, engine } => Self::new(format!(
                "{path} belongs to a {engine} database that keeps some of its files in another folder, so nothing was changed"
            ))
            .advise(format!("`thermidor restore {service}` takes both back, with all other data of {service}")),
            Impossible::Database { path: named, is_part, engine, replacement } => {
                let what = if *is_part {
                    format!("part of the {engine} database {}", replacement.path)
                } else {
                    format!("a database ({engine})")
                };
                Self::new(format!("{named} is {what}, and its files only work together, so nothing was changed")).advise(format!(
                    "`{}` puts it back as a whole; {service} stops meanwhile, and `--undo` takes that back",
                    replacement.command(service)
                ))
            }
            Impossible::HostFolder { folder, obstacle } => {
                let obstacle = match obstacle {
                    FolderObstacle::OtherRestore => "is in use by the restore of another app",
                    FolderObstacle::SingleFile => "is mounted as a single file",
                    FolderObstacle::InnerMount => "is on several file systems",
                    FolderObstacle::OwnData => "contains backups or data of Thermidor itself",
                };
                Self::new(format!("{folder} {obstacle}, so nothing was changed")).advise("add `--to FOLDER` to get a copy")
            }
        }
    }
}

fn path_not_found(missing: &PathNotFound) -> Wording {
    let PathNotFound { source, path, nearest, searched, is_time_limited, absent } = missing;
    let content = match nearest {
        Some((listed, names)) => listing(listed, names),
        None => "It has no files at all".into(),
    };
    let text = format!("{source} has nothing at {path}. {content}");
    if searched.is_empty() {
        return Wording::new(text + &absences(absent))
            .advise("if it was deleted earlier, give a time when it was there");
    }

    let since = if *is_time_limited { " since that time" } else { "" };
    Wording::new(format!("{text}. None of {}{since} has it{}", backups_of(searched), absences(absent)))
}

fn listing(listed: &ListingKind, names: &Names) -> String {
    let start = match listed {
        ListingKind::Volumes => "Its volumes are".into(),
        ListingKind::Mailboxes => "Its mailboxes are".into(),
        ListingKind::MailFolders { account } => format!("The folders of {account} are"),
        ListingKind::Files { folder } => format!("In {folder} it has"),
    };
    if names.first.is_empty() { format!("{start}: none") } else { format!("{start}: {names}") }
}

/// Returns a sentence for each absence, each preceded by the full stop that ends the sentence before it.
fn absences(absent: &[Absence]) -> String {
    absent.iter().map(|absence| format!(". {absence}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::restore::RestoreSource;

    #[test]
    fn a_missing_path_is_followed_by_what_there_is() {
        let friend = "alice".parse().unwrap();
        let source = RestoreSource { friend, snapshot: "0123abcd".into(), made_ms: 0, remarks: Vec::new() };
        let names = |more| Names { first: vec!["a".into(), "b".into()], more };
        for (nearest, end) in [
            (
                Some((ListingKind::Files { folder: "/srv".into() }, names(3))),
                "In /srv it has: a, b and 3 more",
            ),
            (Some((ListingKind::Volumes, names(0))), "Its volumes are: a, b"),
            (None, "It has no files at all"),
        ] {
            let missing = PathNotFound {
                source: source.clone(),
                path: "/srv/x".into(),
                nearest,
                searched: Vec::new(),
                is_time_limited: false,
                absent: Vec::new(),
            };
            assert_eq!(path_not_found(&missing).text, format!("{source} has nothing at /srv/x. {end}"));
        }
    }
}
