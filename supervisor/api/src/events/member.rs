//! The sentences for events about the home's members, keys and declaration.

use super::Wording;
use thermidor_model::ServiceName;
use thermidor_model::event::{LaterWrites, MemberEvent};
use thermidor_model::name::joined;
use thermidor_model::state::Role;

pub(super) fn wording(event: &MemberEvent) -> Wording {
    Wording::new(match event {
        MemberEvent::Founded { home, radiator } => format!("{radiator} created the home {home}"),
        MemberEvent::Joined { name, role: Role::Radiator } => format!("{name} joined"),
        MemberEvent::Joined { name, role: Role::Witness } => format!("{name} joined as a witness"),
        MemberEvent::Left { name } => format!("{name} left the home"),
        MemberEvent::Readdressed { name, old, new } => {
            format!("{name} has another address: {new}, before {old}")
        }
        MemberEvent::Off { name } => format!("{name} is off"),
        MemberEvent::On { name } => format!("{name} is on again"),
        MemberEvent::Rescued => "the home was rescued, and goes on without its lost members".into(),
        MemberEvent::LeftOut(LaterWrites { radiator, volumes }) => format!(
            "{radiator} may have later writes of {}: keep its disk until you have checked the data here",
            joined(volumes)
        ),
        MemberEvent::KeysChanged => {
            "the home has a new authority and a new home key; earlier invitations are invalid".into()
        }
        MemberEvent::Resealed => "the secrets are sealed under the new home key".into(),
        MemberEvent::Applied { revision, added, changed, removed } => {
            applied_text(*revision, [("adds", added), ("changes", changed), ("removes", removed)])
        }
    })
}

fn applied_text(revision: u64, changes: [(&str, &[ServiceName]); 3]) -> String {
    let changes = changes.iter().filter(|(_, names)| !names.is_empty());
    let clauses: Vec<_> = changes.map(|(verb, names)| format!("{verb} {}", joined(*names))).collect();
    if clauses.is_empty() {
        return format!("version {revision} of home.yaml was applied");
    }
    format!("version {revision} of home.yaml was applied; it {}", clauses.join(" and "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{box_volume, mail};

    #[test]
    fn events_have_their_sentences() {
        let wiki = "wiki".parse().unwrap();
        let applied = |added, changed| MemberEvent::Applied { revision: 3, added, changed, removed: vec![] };
        let table = [
            (
                MemberEvent::Joined { name: "cave".parse().unwrap(), role: Role::Witness },
                "cave joined as a witness",
            ),
            (
                MemberEvent::LeftOut(LaterWrites { radiator: "cave".into(), volumes: vec![box_volume()] }),
                "cave may have later writes of box: keep its disk until you have checked the data here",
            ),
            (applied(vec![], vec![]), "version 3 of home.yaml was applied"),
            (
                applied(vec![wiki], vec![mail()]),
                "version 3 of home.yaml was applied; it adds wiki and changes mail",
            ),
        ];

        for (event, sentence) in table {
            assert_eq!(wording(&event).to_string(), sentence);
            assert!(!wording(&event).text.contains("thermidor "), "{sentence}");
        }
    }
}
