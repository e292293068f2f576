//! All that a screen is drawn from.

use super::locale::Locale;
use super::translations::Word;
use std::collections::BTreeMap;
use std::sync::Arc;
use thermidor_api::CommandError;
use thermidor_api::energy::EnergyReport;
use thermidor_api::history::HistoryPoint;
use thermidor_api::mail::people::AliasLine;
use thermidor_api::mail::queue::MailQueue;
use thermidor_api::page::Right;
use thermidor_api::page::logins::LoginList;
use thermidor_api::page::view::{AppKind, HomeView, MailboxView};
use thermidor_api::status::{EventLine, HomeStatus, RadiatorLine};
use thermidor_api::usage::HomeUsage;
use thermidor_api::verdict::Verdict;
use thermidor_model::name::UnixMs;

pub(super) struct Scene<'s> {
    pub view: &'s HomeView,
    pub home: &'s HomeStatus,
    pub extras: &'s Extras,
    pub locale: &'s Locale,
    pub verdict: Verdict,
}

/// Returns the title that `page.titles` gives a name, or else the name as a word: `living-room` is "Living room".
pub(super) fn title(view: &HomeView, name: &str) -> String {
    view.settings.titles.get(name).cloned().unwrap_or_else(|| capitalized(&name.replace(['-', '_'], " ")))
}

pub(super) fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

impl<'s> Scene<'s> {
    pub fn new(view: &'s HomeView, extras: &'s Extras, locale: &'s Locale) -> Self {
        Self {
            view,
            home: &view.status,
            extras,
            locale,
            verdict: Verdict::in_status(&view.status, view.now_ms),
        }
    }

    pub fn say(&self, word: Word) -> &'static str {
        self.locale.say(word)
    }

    pub fn title(&self, name: &str) -> String {
        title(self.view, name)
    }

    /// Returns the mark before a figure of the whole home's heat: `~` if any radiator's heat is estimated.
    pub fn estimate_mark(&self) -> &'static str {
        if self.home.radiators.iter().any(RadiatorLine::is_estimated) { "~" } else { "" }
    }

    pub fn is_admin(&self) -> bool {
        self.view.viewer.has(Right::Manage)
    }

    pub fn kind(&self, service: &str) -> AppKind {
        self.view.apps.get(service).map_or(AppKind::Other, |app| app.kind)
    }

    pub fn moment(&self, at_ms: UnixMs) -> String {
        self.locale.moment(at_ms, self.view.now_ms)
    }

    /// Formats a moment in English, for what only an admin sees.
    pub fn when(&self, at_ms: Option<UnixMs>) -> String {
        at_ms.map_or_else(
            || "never".to_owned(),
            |at_ms| self.locale.in_english().moment(at_ms, self.view.now_ms),
        )
    }
}

/// The history of the last day, by radiator.
pub type DayCurves = BTreeMap<String, Vec<HistoryPoint>>;

pub(super) type Loaded<T> = Result<T, CommandError>;

/// What some screens show besides the view of the home.
#[derive(Debug, Default)]
pub struct Extras {
    pub last_day: Arc<DayCurves>,
    pub curve: Option<Loaded<Vec<HistoryPoint>>>,
    pub mailboxes: Vec<MailboxView>,
    /// The aliases and the queue of each of `mailboxes`. They are loaded only for an admin.
    pub aliases_and_queues: Vec<(Loaded<Vec<AliasLine>>, Loaded<MailQueue>)>,
    pub energy: Option<Loaded<EnergyReport>>,
    pub usage: HomeUsage,
    pub logins: LoginList,
    pub events: Vec<EventLine>,
}
