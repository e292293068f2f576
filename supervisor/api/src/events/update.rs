//! The sentences for events about updates of services and of Thermidor.

use super::Wording;
use thermidor_model::ServiceName;
use thermidor_model::event::{NightlyObstacle, UpdateEvent};
use thermidor_model::name::joined;
use thermidor_model::update::{
    FIRST_BUILD, FULL_VOLUME_HINT, UndoPeriod, UpdateEnd, UpdateOutcome, VersionChange,
};

pub(super) fn wording(event: &UpdateEvent) -> Wording {
    match event {
        UpdateEvent::Pulled { service, image, old } => {
            let instead = old.as_ref().map(|old| format!(" instead of {old}")).unwrap_or_default();
            Wording::new(format!("{service} gets the newest version of {image}{instead}"))
        }
        UpdateEvent::Begun { service, changes } => {
            Wording::new(format!("{service} is being updated: {}", joined(changes.iter().map(change_text))))
        }
        UpdateEvent::BegunByApply { service, changes } => {
            Wording::new(format!("{service} is being updated: {}", joined(changes)))
        }
        UpdateEvent::Ended { service, outcome } => outcome_wording(service, outcome),
        UpdateEvent::Stuck { service, error } => {
            Wording::new(format!("{service} stays stopped until its earlier data is back in place: {error}"))
                .advise(FULL_VOLUME_HINT)
        }
        UpdateEvent::NightMissed { app, obstacle, .. } => {
            let reason = match obstacle {
                NightlyObstacle::Refused(refusal) => refusal.problem().text,
                NightlyObstacle::NoRollback(reason) => {
                    format!("it could not be rolled back, because {reason}")
                }
                NightlyObstacle::GivenUp(reason) => reason.to_string(),
                NightlyObstacle::Failed { error } => error.clone(),
            };
            Wording::new(format!("{app} missed its nightly update: {reason}. The home tries again tomorrow"))
                .advise(format!("`thermidor update {app}` does so now"))
        }
        UpdateEvent::Upgraded { member, release } => {
            Wording::new(format!("{member} was upgraded to version {release}"))
        }
        UpdateEvent::UpgradeFailed { member, release, error, .. } => Wording::new(format!(
            "version {release} failed on {member} ({error}); it keeps the previous version"
        )),
    }
}

fn change_text(VersionChange { image, old, new }: &VersionChange) -> String {
    match old.as_deref() {
        Some(old) if old != FIRST_BUILD => format!("{image} from {old} to {new}"),
        _ => format!("{image} to {new}"),
    }
}

pub(crate) fn undo_advice(service: &ServiceName) -> String {
    format!("`thermidor update {service} --undo` goes back to the version and the data from before")
}

pub(crate) fn outcome_wording(service: &ServiceName, outcome: &UpdateOutcome) -> Wording {
    let reason = &outcome.causes;
    let undo = outcome.undo.map(|period| match period {
        UndoPeriod::Day => format!("for up to a day, {}", undo_advice(service)),
        UndoPeriod::Week => format!("for a week, {}", undo_advice(service)),
    });
    let again = if outcome.is_applied { ". The next `apply` of the same files tries again" } else { "" };

    let (text, advice) = match (outcome.end, outcome.kept) {
        (UpdateEnd::Good, _) => (format!("{service} was updated"), undo),
        (UpdateEnd::Unchanged, _) => {
            let advice = if reason.lacks_backup() {
                Some(format!("with `--no-backup` it is updated without one{again}"))
            } else {
                outcome.is_applied.then(|| "the next `apply` of the same files tries again".to_owned())
            };
            (format!("{service} was not updated, and is as before: {reason}"), advice)
        }
        (UpdateEnd::WentBack, Some(kept)) => (
            format!("{service} went back to the image from before its update, with all its {kept}: {reason}"),
            Some(format!("`thermidor update {service}` tries again")),
        ),
        (UpdateEnd::WentBack, None) => (
            format!(
                "{service} went back to the version and the data from before its update: {reason}. If files were written \
                 while the new version ran, they are in `.thermidor-before` in its volume"
            ),
            Some(format!("`thermidor status` says how to get them{again}")),
        ),
        (UpdateEnd::StaysNew, Some(_)) => (format!("{service} stays on the new image: {reason}"), None),
        (UpdateEnd::StaysNew, None) if undo.is_some() => {
            (format!("{service} stays on the new version: {reason}"), undo)
        }
        (UpdateEnd::StaysNew, None) => (
            format!("{service} stays on the new version, with its present data: {reason}"),
            Some(format!(
                "restoring a backup from before the update brings back the old version too: `thermidor backup ls \
                 {service}` lists them"
            )),
        ),
    };
    Wording { text, advice }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::mail;
    use thermidor_model::update_cause::{UpdateCause, UpdateCauses};

    #[test]
    fn events_have_their_sentences() {
        let ended = |end, causes, undo| UpdateEvent::Ended {
            service: mail(),
            outcome: UpdateOutcome { end, causes, is_applied: true, kept: None, undo },
        };
        let table = [
            (
                ended(UpdateEnd::Good, Default::default(), Some(UndoPeriod::Week)),
                "mail was updated; for a week, `thermidor update mail --undo` goes back to the version and the data from before",
            ),
            (
                ended(UpdateEnd::Unchanged, UpdateCause::BackupTimeout { minutes: 30 }.into(), None),
                "mail was not updated, and is as before: its backup was not made within 30 minutes; with `--no-backup` it \
                 is updated without one. The next `apply` of the same files tries again",
            ),
            (
                ended(UpdateEnd::WentBack, "it ends".into(), None),
                "mail went back to the version and the data from before its update: it ends. If files were written while \
                 the new version ran, they are in `.thermidor-before` in its volume; `thermidor status` says how to get \
                 them. The next `apply` of the same files tries again",
            ),
            (
                ended(UpdateEnd::StaysNew, UpdateCauses::from("it ends").and(UpdateCause::NoSnapshot), None),
                "mail stays on the new version, with its present data: it ends; it has no snapshot; restoring a backup \
                 from before the update brings back the old version too: `thermidor backup ls mail` lists them",
            ),
            (
                UpdateEvent::Pulled {
                    service: mail(),
                    image: "notes:1".into(),
                    old: Some("sha256:a".into()),
                },
                "mail gets the newest version of notes:1 instead of sha256:a",
            ),
        ];

        for (event, sentence) in table {
            assert_eq!(wording(&event).to_string(), sentence);
            assert!(!wording(&event).text.contains("thermidor "), "{sentence}");
        }
    }
}
