//! The sentences for events. The home stores only the facts, so any of these can be reworded.

mod backup;
mod friend;
mod heat;
mod mail;
mod member;
mod outage;
mod page;
mod problem;
mod radiator;
mod restore;
mod restore_impossible;
mod service;
mod setting;
mod site;
mod update;
mod volume;

pub(crate) use update::{outcome_wording, undo_advice};
pub use volume::later_copies;

use std::fmt;
use thermidor_model::event::Fact;

/// What a person reads of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wording {
    /// What has happened, without a full stop. It names no command, so it fits the page as well as a terminal.
    pub text: String,
    /// What to do about it in a terminal, beginning in lower case.
    pub advice: Option<String>,
}

impl Wording {
    pub fn of(fact: &Fact) -> Self {
        match fact {
            Fact::Member(event) => member::wording(event),
            Fact::Service(event) => service::wording(event),
            Fact::Volume(event) => volume::wording(event),
            Fact::Update(event) => update::wording(event),
            Fact::Radiator(event) => radiator::wording(event),
            Fact::Backup(event) => backup::wording(event),
            Fact::Friend(event) => friend::wording(event),
            Fact::Restore(event) => restore::wording(event),
            Fact::Mail(event) => mail::wording(event),
            Fact::Site(event) => site::wording(event),
            Fact::Heat(event) => heat::wording(event),
            Fact::Setting(event) => setting::wording(event),
            Fact::Page(event) => page::wording(event),
            Fact::Outage(event) => outage::wording(event),
            Fact::Problem(event) => problem::wording(event),
            Fact::Migrated { text, .. } => Self::new(text),
        }
    }

    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), advice: None }
    }

    pub fn advise(self, advice: impl Into<String>) -> Self {
        Self { advice: Some(advice.into()), ..self }
    }
}

/// Formats the line for a terminal.
impl fmt::Display for Wording {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.advice {
            Some(advice) => write!(f, "{}; {advice}", self.text),
            None => f.write_str(&self.text),
        }
    }
}
