//! Security updates of the images of mail and the web server: when one was last built again, what waits to be taken, and
//! what has failed.

use crate::Feature;
use crate::command::Refusal;
use crate::name::{ServiceName, UnixMs};
use crate::state::{State, Weight};
use crate::update::{Update, UpdateEnd, VersionChange, WHOLE_SERVICE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const DAY_MS: u64 = 24 * 3_600_000;

/// The image is built again at most this often.
pub const REBUILD_EVERY_MS: u64 = 7 * DAY_MS;

/// The least and the most time for which a new image must stay healthy, s.
const WAIT_MIN_S: u64 = 60;
const WAIT_MAX_S: u64 = 600;

/// How many packages an event names.
const NAMED_MAX: usize = 8;

/// Versions by package.
pub type Packages = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutoUpdateRecord {
    /// When a radiator last began to build.
    pub begun_ms: Option<UnixMs>,
    /// Whether that radiator has yet to say what came of it.
    pub is_building: bool,
    pub prepared: Option<PreparedImage>,
    /// The packages that differed in the last image that was taken back.
    pub failed: Packages,
}

/// An image with newer packages that waits for a quiet moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedImage {
    pub change: VersionChange,
    /// Only those that differ.
    pub packages: Packages,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AutoUpdateChange {
    /// Only one radiator gets this through, and then builds.
    Begin,
    /// It is prepared unless no package differs, or the same ones have failed.
    Built(PreparedImage),
    NotBuilt {
        why: String,
    },
    /// The prepared image has been tried, or is no longer one for what runs.
    Close,
}

impl State {
    /// The services that get security updates by themselves, each with the time for which its new image must stay
    /// healthy, s.
    pub fn auto_updated_services(&self) -> BTreeMap<ServiceName, u64> {
        let mail = self.mail_services().filter(|(_, settings)| settings.features.auto_update);
        let two_probes = |every_s: u64| (2 * every_s).clamp(WAIT_MIN_S, WAIT_MAX_S);
        let mail = mail.map(|(name, settings)| (name.clone(), two_probes(settings.probe_every_s)));
        let web = self.spec().and_then(|spec| spec.web_server());
        let web = web.filter(|(.., web)| !web.auto_update_off && self.has(Feature::Safeguards));
        mail.chain(web.map(|(name, ..)| (name.clone(), WAIT_MIN_S))).collect()
    }

    /// Whether only the image goes back if an update fails. Every build of these reads the data of the others, and
    /// accepted mail or a new certificate must not be lost.
    pub fn keeps_data_in_update(&self, service: &ServiceName) -> bool {
        self.mail_settings(service).is_some()
            || (self.is_web_server(service) && self.has(Feature::Safeguards))
    }

    pub(crate) fn is_web_server(&self, service: &ServiceName) -> bool {
        self.spec().and_then(|spec| spec.web_server()).is_some_and(|(name, ..)| name == service)
    }
}

impl Update {
    /// What `Update::keeps_data` keeps, for people.
    pub(crate) fn kept_data(&self) -> &'static str {
        let is_web = self.wish.changes.values().any(|change| change.image.starts_with("thermidor/web:"));
        if is_web { "certificates" } else { "mail" }
    }
}

impl AutoUpdateRecord {
    pub fn is_due(&self, now_ms: UnixMs) -> bool {
        // A build that a power cut has ended does not count for the week.
        let pause_ms = if self.is_building { DAY_MS } else { REBUILD_EVERY_MS };
        self.prepared.is_none() && self.begun_ms.is_none_or(|begun| now_ms.abs_diff(begun) >= pause_ms)
    }

    /// Returns the event that the change causes. `state` is as it was before.
    pub(crate) fn change(
        &mut self,
        state: &State,
        at: UnixMs,
        service: &ServiceName,
        change: &AutoUpdateChange,
    ) -> Result<Option<(Weight, String)>, Refusal> {
        let is_in_turn = match change {
            AutoUpdateChange::Begin => state.auto_updated_services().contains_key(service) && self.is_due(at),
            AutoUpdateChange::Built(_) | AutoUpdateChange::NotBuilt { .. } => self.is_building,
            AutoUpdateChange::Close => self.prepared.is_some(),
        };
        if !is_in_turn {
            return Err(Refusal::Stale(format!("the security update of {service} has gone on meanwhile")));
        }
        self.is_building = *change == AutoUpdateChange::Begin;
        let missed = |why: &str| {
            let text = format!(
                "{service} did not get its security updates: {why}. It runs as before, and the home tries again next \
                 week; `thermidor update {service}` does so now"
            );
            (Weight::Mail, text)
        };
        Ok(match change {
            AutoUpdateChange::Begin => {
                self.begun_ms = Some(at);
                None
            }
            AutoUpdateChange::Built(built) => {
                Some((Weight::Note, format!("{service} {}", self.offer(built))))
            }
            AutoUpdateChange::NotBuilt { why } => Some(missed(why)),
            AutoUpdateChange::Close => self.close(state.updates.get(service)).map(missed),
        })
    }

    fn offer(&mut self, built: &PreparedImage) -> String {
        let mut names: Vec<&str> = built.packages.keys().map(String::as_str).take(NAMED_MAX).collect();
        names.extend((built.packages.len() > NAMED_MAX).then_some("and others"));
        let names = names.join(", ");
        if built.packages.is_empty() {
            "has Debian's newest packages".into()
        } else if built.packages == self.failed {
            format!("waits for newer packages than those that have failed: {names}")
        } else {
            self.prepared = Some(built.clone());
            format!("gets newer packages in the next quiet night: {names}")
        }
    }

    /// Returns why the prepared image was not even tried. The update itself tells of one that has failed.
    fn close<'a>(&mut self, last: Option<&'a Update>) -> Option<&'a str> {
        let prepared = self.prepared.take()?;
        let update = last.filter(|update| prepared.is_of(update))?;
        match update.stage.end()? {
            UpdateEnd::Unchanged => return Some(&update.why),
            UpdateEnd::WentBack => self.failed = prepared.packages,
            UpdateEnd::Good | UpdateEnd::StaysNew => self.failed.clear(),
        }
        None
    }
}

impl PreparedImage {
    /// Whether an update is the one to this image.
    pub fn is_of(&self, update: &Update) -> bool {
        update.wish.changes.get(WHOLE_SERVICE) == Some(&self.change)
    }
}
