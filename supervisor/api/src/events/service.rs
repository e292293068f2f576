//! The sentences for events about where services run. The reasons word themselves, because the planner explains its
//! decisions with the same sentences.

use super::Wording;
use thermidor_model::event::ServiceEvent;
use thermidor_model::placement::{Fault, StartReason, StopReason};
use thermidor_planner::placement::START_GUARD;

pub(super) fn wording(event: &ServiceEvent) -> Wording {
    match event {
        ServiceEvent::Started { service, radiator, reason } => {
            Wording::new(reason.sentence(service, radiator))
        }
        ServiceEvent::FailedOver { service, from, to } => {
            let reason = StartReason::Lost(Fault::Unreachable { radiator: from.clone() });
            Wording::new(reason.sentence(service, to))
        }
        ServiceEvent::Stopping { service, radiator, next, reason } => {
            let wording = Wording::new(reason.sentence(service, radiator, next.as_deref()));
            match reason {
                StopReason::NoGuard => wording.advise(format!("run `{START_GUARD}` there")),
                _ => wording,
            }
        }
        ServiceEvent::MoveGivenUp { service, to, hindrance } => Wording::new(hindrance.sentence(service, to)),
        ServiceEvent::KeepsCrashing { service, radiator } => {
            Wording::new(format!("{service} keeps crashing on {radiator}: trying another radiator"))
                .advise(format!("see `thermidor logs {service}`"))
        }
        ServiceEvent::Removed { service } => {
            Wording::new(format!("{service} was removed; its volumes are kept"))
        }
        ServiceEvent::FoldersKept { service, volume, folders } => {
            let folders: Vec<&str> = folders.iter().map(String::as_str).collect();
            Wording::new(format!(
                "{service} keeps {} in the volume {volume}, because its image declares a VOLUME there",
                folders.join(", ")
            ))
        }
        ServiceEvent::Switched { service, part, stopped } => {
            let part = part.as_ref().map(|part| format!("/{part}")).unwrap_or_default();
            let verb = if *stopped { "stopped" } else { "started" };
            Wording::new(format!("{service}{part} was {verb} by command"))
        }
        ServiceEvent::DataArrived { app } => Wording::new(format!("{app} has its data")),
        ServiceEvent::FolderAccepted { app, path, radiator } => {
            Wording::new(format!("{path} of {app} was accepted by command as it is on {radiator}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::mail;

    #[test]
    fn events_have_their_sentences() {
        let started = |wanted_w| ServiceEvent::Started {
            service: mail(),
            radiator: "cave".into(),
            reason: StartReason::Placed { wanted_w },
        };
        let stopping = |next: Option<&str>, reason| ServiceEvent::Stopping {
            service: mail(),
            radiator: "salon".into(),
            next: next.map(str::to_owned),
            reason,
        };

        let table = [
            (started(None), "mail starts on cave"),
            (started(Some(80)), "mail starts on cave, which is expected to want 80 W"),
            (
                ServiceEvent::FailedOver { service: mail(), from: "salon".into(), to: "cave".into() },
                "mail fails over to cave: salon is unreachable",
            ),
            (
                stopping(Some("salon"), StopReason::VolumesChanged),
                "mail restarts on salon: its volumes changed in home.yaml",
            ),
            (
                stopping(Some("cave"), StopReason::VolumesChanged),
                "mail moves from salon to cave: its volumes changed in home.yaml",
            ),
            (
                stopping(None, StopReason::NoGuard),
                "mail leaves salon, whose guard does not answer; run `systemctl start thermidor-guard` there",
            ),
            (
                ServiceEvent::KeepsCrashing { service: mail(), radiator: "cave".into() },
                "mail keeps crashing on cave: trying another radiator; see `thermidor logs mail`",
            ),
            (
                ServiceEvent::Switched { service: mail(), part: Some("db".into()), stopped: true },
                "mail/db was stopped by command",
            ),
        ];

        for (event, sentence) in table {
            assert_eq!(wording(&event).to_string(), sentence);
            assert!(!wording(&event).text.contains("thermidor "), "{sentence}");
        }
    }
}
