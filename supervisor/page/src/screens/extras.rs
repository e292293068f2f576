//! What some screens show besides the view of the home.

use std::collections::BTreeMap;
use std::sync::Arc;
use thermidor_api::CommandError;
use thermidor_api::energy::EnergyReport;
use thermidor_api::history::HistoryPoint;
use thermidor_api::mail::people::AliasLine;
use thermidor_api::mail::queue::MailQueue;
use thermidor_api::page::logins::LoginList;
use thermidor_api::page::view::MailboxView;
use thermidor_api::status::EventLine;

/// By radiator.
pub type DayCurves = BTreeMap<String, Vec<HistoryPoint>>;

pub(super) type Loaded<T> = Result<T, CommandError>;

#[derive(Debug, Default)]
pub struct Extras {
    pub last_day: Arc<DayCurves>,
    pub curve: Option<Loaded<Vec<HistoryPoint>>>,
    pub mailboxes: Vec<MailboxView>,
    /// For an admin, of each of `mailboxes`.
    pub aliases_and_queues: Vec<(Loaded<Vec<AliasLine>>, Loaded<MailQueue>)>,
    pub energy: Option<Loaded<EnergyReport>>,
    pub logins: LoginList,
    pub events: Vec<EventLine>,
}
