//! Links and logins of the home's web page.

use super::Applied;
use crate::command::Outcome;
use crate::event::PageEvent;
use crate::name::UnixMs;
use crate::page::{PageChange, PageLogin};
use crate::state::{Role, State};

impl State {
    /// Returns the port on which the radiators serve the page, or `None` if nobody has asked for the page or home.yaml
    /// closes it.
    pub fn page_port(&self) -> Option<u16> {
        match self.spec().and_then(|spec| spec.page.as_ref()) {
            Some(page) => (!page.is_closed).then_some(page.port),
            None => self.page.was_opened.then_some(crate::spec::PAGE_PORT),
        }
    }

    /// Returns the name `HOME.local`.
    pub fn local_name(&self) -> String {
        format!("{}.local", self.home.as_ref().map_or("thermidor", |home| home.as_str()))
    }

    /// Returns the names that are meant for the page: `HOME.local`, then those of `page.names`.
    pub fn page_names(&self) -> impl Iterator<Item = String> {
        let declared =
            self.spec().and_then(|spec| spec.page.as_ref()).into_iter().flat_map(|page| &page.names);
        std::iter::once(self.local_name()).chain(declared.cloned())
    }

    /// Returns the radiators' host names. The page answers at these too, because a radiator usually has its machine's
    /// name.
    pub fn machine_names(&self) -> impl Iterator<Item = String> {
        let radiators = self.members.values().filter(|member| member.role == Role::Radiator);
        radiators.flat_map(|it| [it.name.to_string(), format!("{}.local", it.name)])
    }

    /// Whether `host` leads to the page or to one machine, so that it is not free for an app.
    pub fn is_page_host(&self, host: &str) -> bool {
        self.page_names().chain(self.machine_names()).any(|name| name == host)
    }

    pub(super) fn change_page(&mut self, at: UnixMs, change: &PageChange) -> Applied {
        if let Some(PageLogin { number, person, role, device, .. }) = self.page.change(at, change)? {
            let event = match device {
                Some(device) => PageEvent::LoggedIn { number, person, role, device },
                None => PageEvent::TokenMade { number, name: person, role },
            };
            self.record(at, event);
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use crate::event::Weight;
    use crate::page::PageRole;
    use crate::spec::{PAGE_PORT, PageSpec};
    use crate::testing::{declare, done, home_of, home_spec};

    fn token(role: PageRole) -> Command {
        Command::Page {
            change: PageChange::AddToken { hash: role.to_string(), name: "grafana".into(), role },
        }
    }

    #[test]
    fn the_port_opens_with_the_first_login_or_with_home_yaml_which_has_the_last_word() {
        let port_with = |mut state: State, page| {
            let command = declare(&state, crate::spec::HomeSpec { page: Some(page), ..home_spec(1) });
            done(&mut state, command);
            state.page_port()
        };

        let mut state = home_of(1);
        assert_eq!(state.page_port(), None);
        assert_eq!(port_with(state.clone(), PageSpec::default()), Some(PAGE_PORT));
        done(&mut state, token(PageRole::Read));
        assert_eq!(state.page_port(), Some(PAGE_PORT));
        assert_eq!(port_with(state, PageSpec { is_closed: true, ..PageSpec::default() }), None);
    }

    #[test]
    fn a_new_admin_is_notified() {
        let mut state = home_of(1);
        for (role, weight) in [(PageRole::Family, Weight::Note), (PageRole::Admin, Weight::Mail)] {
            done(&mut state, token(role));
            assert_eq!(state.events.back().unwrap().fact.weight(), weight);
        }
    }

    #[test]
    fn a_theft_and_a_rescue_end_all_logins() {
        let authority_pem = String::new();
        let home_key_hash = String::new();
        for command in [
            Command::ChangeKeys { number_was: 0, authority_pem, home_key_hash },
            Command::RaiseGeneration { generation_was: 1, remain: vec![1] },
        ] {
            let mut state = home_of(1);
            done(&mut state, Command::PinKey { node: 1, key: "key".into() });
            done(&mut state, token(PageRole::Admin));
            done(&mut state, command);
            assert!(state.page.logins.is_empty() && state.page_port().is_some());
        }
    }
}
