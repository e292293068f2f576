//! The sentences for events about the web page.

use super::Wording;
use crate::page::action::command_line;
use thermidor_model::event::PageEvent;

pub(super) fn wording(event: &PageEvent) -> Wording {
    let how_to_end = |number: &u64| format!("`thermidor page rm {number}` ends that");
    match event {
        PageEvent::LoggedIn { number, person, role, device } => {
            Wording::new(format!("{person} has logged in to the page as {role}, with {device}"))
                .advise(how_to_end(number))
        }
        PageEvent::TokenMade { number, name, role } => {
            Wording::new(format!("the page has a new token {name}, with the role {role}"))
                .advise(how_to_end(number))
        }
        PageEvent::Invited { by, person } => Wording::new(format!("{by} has invited {person} on the page")),
        // This command belongs to the text: it is what has happened, and the page shows it under its button too.
        PageEvent::Ran { person, arguments, .. } => {
            Wording::new(format!("{person} ran `{}` on the page", command_line(arguments)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::page::PageRole;

    #[test]
    fn each_event_has_its_sentence() {
        let arguments = vec!["stop".to_owned(), "mail".to_owned()];
        for (event, line) in [
            (
                PageEvent::LoggedIn {
                    number: 3,
                    person: "marie".into(),
                    role: PageRole::Family,
                    device: "Safari".into(),
                },
                "marie has logged in to the page as family, with Safari; `thermidor page rm 3` ends that",
            ),
            (
                PageEvent::TokenMade { number: 4, name: "grafana".into(), role: PageRole::Read },
                "the page has a new token grafana, with the role read; `thermidor page rm 4` ends that",
            ),
            (
                PageEvent::Invited { by: "paul".into(), person: "marie".into() },
                "paul has invited marie on the page",
            ),
            (
                PageEvent::Ran { person: "paul".into(), arguments, needs_admin: true },
                "paul ran `thermidor stop mail` on the page",
            ),
        ] {
            assert_eq!(wording(&event).to_string(), line);
        }
    }
}
