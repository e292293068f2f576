//! Links and logins of the home's web page.

use super::{Applied, invalid};
use crate::Feature;
use crate::command::{Outcome, Refusal};
use crate::name::UnixMs;
use crate::page::{PageChange, PageLogin, PageRole};
use crate::state::{State, Weight};

impl State {
    pub(super) fn change_page(&mut self, at: UnixMs, change: &PageChange) -> Applied {
        if !self.has(Feature::Page) {
            return invalid("a radiator with an older version does not know this yet: upgrade it first");
        }
        let made = self.page.change(at, change).map_err(|why| Refusal::Invalid(why.to_string()))?;
        if let Some(PageLogin { number, person, role, device, .. }) = made {
            let what = match device {
                Some(device) => format!("{person} has logged in to the page as {role}, with {device}"),
                None => format!("the page has a new token {person}, with the role {role}"),
            };
            let weight = if role == PageRole::Admin { Weight::Mail } else { Weight::Note };
            let text = format!("{what}; `thermidor page rm {number}` ends that");
            self.record_event(at, weight, &format!("page/{number}"), text);
        }
        Ok(Outcome::Done)
    }
}
