//! The DKIM keys of a mail service: which one signs, which records belong into the DNS, and what is due next.

use super::MailView;
use crate::command::Refusal;
use crate::event::{DkimEvent, MailEventKind};
use crate::name::UnixMs;
use crate::refusal::MailRefusal;
use crate::state::{Sealed, State};
use serde::{Deserialize, Serialize};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The age at which a key gets a successor.
const KEY_AGE_MAX_MS: u64 = 90 * DAY_MS;
/// A new record must be seen twice, this far apart, before its key signs, because a domain has several name servers.
const SETTLING_TIME_MS: u64 = HOUR_MS;
/// How long a record outlives its key. Mail waits in queues for up to five days.
const FORMER_RETENTION_MS: u64 = 7 * DAY_MS;
/// How long a record outlives a stolen key. The thief can sign for just as long.
const EXPOSED_RETENTION_MS: u64 = HOUR_MS;

/// How long a record that the home writes itself may be missing before a person is notified.
const PUBLISH_TIMEOUT_MS: u64 = DAY_MS;
/// How often a person is reminded of a record that is still missing.
const REMINDER_INTERVAL_MS: u64 = 30 * DAY_MS;
/// The first delay between two checks for a record, which is still being written at the first check. It doubles.
const FIRST_CHECK_DELAY_MS: u64 = 5_000;

/// How many retired keys are remembered, so that their records can be deleted.
const RETIRED_MAX: usize = 8;

/// The names of the secrets with private keys start with this.
pub const DKIM_SECRET_PREFIX: &str = "thermidor/dkim/";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DkimRecord {
    pub signing: Option<DkimKey>,
    /// The successor, which is published and waits until its records are seen.
    pub next: Option<DkimKey>,
    /// The former keys that are still published, each with the time from which its week counts.
    pub former: Vec<(DkimPublic, UnixMs)>,
    /// Names of keys that are no longer published, oldest first.
    pub retired: Vec<String>,
}

/// The public half of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DkimPublic {
    /// The name with which the key's selectors start.
    pub name: String,
    /// The RSA key in Base64, as in the record.
    pub rsa: String,
    /// The Ed25519 key, which is neither published nor used to sign.
    pub ed25519: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DkimKey {
    pub public: DkimPublic,
    pub made_ms: UnixMs,
    /// The number of the home key when this key was made. A theft replaces the home key, and then this key too.
    pub home_key: u64,
    /// When its records were first seen in all domains.
    pub seen_ms: Option<UnixMs>,
    /// When a person was last asked to write its records.
    #[serde(rename = "told_ms")]
    pub notified_ms: Option<UnixMs>,
}

/// The TXT record at `SELECTOR._domainkey` of each domain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DkimTxt {
    pub selector: String,
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DkimChange {
    /// `private` is sealed under the name [`DkimPublic::secret`].
    Made { public: DkimPublic, private: Sealed },
    /// All domains have the records of this key.
    Seen { name: String },
    /// These domains lack the records of this key.
    Missing { name: String, domains: Vec<String> },
    /// Ends the publication of former keys whose week is over.
    Retire,
}

/// What the radiator that runs the service does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DkimStep {
    Make,
    Retire,
    /// Checks for the records. If they are missing, reports that if `should_report` is set, and checks again after
    /// `retry_delay_ms`.
    Check {
        public: DkimPublic,
        should_report: bool,
        retry_delay_ms: u64,
    },
    Wait {
        for_ms: u64,
    },
}

/// The selectors of a key's RSA and Ed25519 records.
fn dkim_selectors(name: &str) -> [String; 2] {
    [format!("{name}-rsa"), format!("{name}-ed")]
}

/// The name of the record that each domain needs for a key.
pub fn dkim_record_name(key: &str) -> String {
    let [rsa, _] = dkim_selectors(key);
    format!("{rsa}._domainkey")
}

impl DkimPublic {
    pub fn secret(&self) -> String {
        format!("{DKIM_SECRET_PREFIX}{}", self.name)
    }

    pub fn record(&self) -> DkimTxt {
        let [selector, _] = dkim_selectors(&self.name);
        DkimTxt { selector, text: format!("v=DKIM1; k=rsa; p={}", self.rsa) }
    }

    fn is_well_formed(&self) -> bool {
        let made_of = |text: &str, max: usize, others: &[u8]| {
            (1..=max).contains(&text.len())
                && text.bytes().all(|b| b.is_ascii_alphanumeric() || others.contains(&b))
        };
        made_of(&self.name, 50, b"-") && made_of(&self.rsa, 800, b"+/=") && made_of(&self.ed25519, 44, b"+/=")
    }
}

impl DkimTxt {
    /// Whether a verifier would get this key from the TXT records at its name. Providers add spaces and other tags.
    pub fn is_in(&self, records: &[String]) -> bool {
        let key_of = |text: &str| {
            let text: String = text.split_whitespace().collect();
            let tag = |name: &str| text.split(';').find_map(|tag| tag.strip_prefix(name)).map(str::to_owned);
            (tag("k=").unwrap_or_else(|| "rsa".to_owned()), tag("p="))
        };
        matches!(records, [only] if key_of(only) == key_of(&self.text))
    }
}

/// Returns what remains of a span that began at `since`. If the clock was far ahead then, nothing waits for years.
fn remaining_ms(since: UnixMs, span_ms: u64, now: UnixMs) -> u64 {
    span_ms.saturating_sub(now.abs_diff(since))
}

fn is_written_by_hand(view: MailView<'_>) -> bool {
    view.settings.features.dns.as_ref().is_none_or(|dns| dns.provider.is_none())
}

fn has_private_key(key: &DkimKey, state: &State) -> bool {
    state.secrets.contains_key(&key.public.secret())
}

fn is_exposed(key: &DkimKey, state: &State) -> bool {
    key.home_key < state.keys.sealed_under
}

impl DkimRecord {
    /// The records that each domain should have.
    pub fn published(&self) -> Vec<DkimTxt> {
        let current = self.keys().map(|key| &key.public);
        current.chain(self.former.iter().map(|(public, _)| public)).map(DkimPublic::record).collect()
    }

    /// The selectors whose records should be deleted. An older version may have published an Ed25519 key.
    pub fn retired_selectors(&self) -> Vec<String> {
        self.retired.iter().flat_map(|name| dkim_selectors(name)).collect()
    }

    /// The names of the secrets with the private keys that are still needed.
    pub fn secrets(&self) -> Vec<String> {
        self.keys().map(|key| key.public.secret()).collect()
    }

    fn keys(&self) -> impl Iterator<Item = &DkimKey> {
        self.signing.iter().chain(&self.next)
    }

    /// Returns the step that is due at `view.at`.
    pub fn step(&self, view: MailView<'_>) -> DkimStep {
        let now = view.at;
        let Some(signing) = self.signing.as_ref().filter(|key| has_private_key(key, view.state)) else {
            return DkimStep::Make;
        };

        let signs_for_ms = remaining_ms(signing.made_ms, KEY_AGE_MAX_MS, now);
        let needs_successor = match &self.next {
            Some(next) => is_exposed(next, view.state) || !has_private_key(next, view.state),
            // A person who has not written the first records yet may be copying them just now.
            None => is_exposed(signing, view.state) || (signs_for_ms == 0 && signing.seen_ms.is_some()),
        };
        if needs_successor {
            return DkimStep::Make;
        }

        let retire_in_ms =
            self.former.iter().map(|(_, since)| remaining_ms(*since, FORMER_RETENTION_MS, now)).min();
        if retire_in_ms == Some(0) {
            return DkimStep::Retire;
        }

        let wait = |for_ms: u64| DkimStep::Wait { for_ms: for_ms.min(retire_in_ms.unwrap_or(u64::MAX)) };
        let newest = self.next.as_ref().unwrap_or(signing);
        match newest.seen_ms {
            Some(_) if self.next.is_none() => wait(signs_for_ms),
            Some(seen) if remaining_ms(seen, SETTLING_TIME_MS, now) > 0 => {
                wait(remaining_ms(seen, SETTLING_TIME_MS, now))
            }
            _ => {
                let report_in_ms = match newest.notified_ms {
                    Some(notified_ms) => remaining_ms(notified_ms, REMINDER_INTERVAL_MS, now),
                    None => remaining_ms(newest.made_ms, PUBLISH_TIMEOUT_MS, now),
                };
                let delay_ms = now.abs_diff(newest.made_ms).clamp(FIRST_CHECK_DELAY_MS, HOUR_MS);
                DkimStep::Check {
                    public: newest.public.clone(),
                    should_report: report_in_ms == 0,
                    retry_delay_ms: delay_ms,
                }
            }
        }
    }

    pub fn change(&mut self, view: MailView<'_>, change: &DkimChange) -> Result<Vec<MailEventKind>, Refusal> {
        let is_awaited = |name: &str| {
            self.keys().last().is_some_and(|key| key.public.name == name && has_private_key(key, view.state))
        };

        let events = match change {
            DkimChange::Made { public, private } => vec![self.add(view, public, private)?],
            DkimChange::Seen { name } if is_awaited(name) => Vec::from_iter(self.record_seen(view)),
            DkimChange::Missing { name, domains } if is_awaited(name) => {
                Vec::from_iter(self.record_missing(view, domains))
            }
            DkimChange::Seen { .. } | DkimChange::Missing { .. } => return Err(MailRefusal::Outdated.into()),
            DkimChange::Retire => self.retire(view),
        };
        Ok(events.into_iter().map(MailEventKind::Dkim).collect())
    }

    fn add(
        &mut self,
        view: MailView<'_>,
        public: &DkimPublic,
        private: &Sealed,
    ) -> Result<DkimEvent, MailRefusal> {
        if !public.is_well_formed() || view.state.secrets.contains_key(&public.secret()) {
            return Err(MailRefusal::InvalidDkimKey);
        }
        let home_key = view.state.keys.sealed_under;
        if private.key != home_key || self.step(view) != DkimStep::Make {
            return Err(MailRefusal::Outdated);
        }

        let by_hand = is_written_by_hand(view);
        let notified_ms = by_hand.then_some(view.at);
        let key = DkimKey { public: public.clone(), made_ms: view.at, home_key, seen_ms: None, notified_ms };
        if let Some(unused) = self.next.take() {
            self.remember_retired(unused.public.name);
        }

        // A signature without a record counts as none, so a key without a predecessor has nothing to wait for.
        let has_predecessor = self.signing.as_ref().is_some_and(|key| has_private_key(key, view.state));
        if has_predecessor {
            self.next = Some(key);
        } else {
            self.sign_with(key, view);
        }
        Ok(DkimEvent::Made { key: public.name.clone(), by_hand, is_signing: !has_predecessor })
    }

    fn sign_with(&mut self, key: DkimKey, view: MailView<'_>) {
        let Some(old) = self.signing.replace(key) else { return };
        let was_stolen = is_exposed(&old, view.state);
        self.former.push((old.public, view.at));
        if was_stolen {
            // Deleted keys may be on the stolen disk too.
            for (_, since) in &mut self.former {
                *since = (*since).min(view.at.saturating_sub(FORMER_RETENTION_MS - EXPOSED_RETENTION_MS));
            }
        }
    }

    fn record_seen(&mut self, view: MailView<'_>) -> Option<DkimEvent> {
        let is_settled = |next: &mut DkimKey| {
            next.seen_ms.is_some_and(|seen| remaining_ms(seen, SETTLING_TIME_MS, view.at) == 0)
        };
        if let Some(next) = self.next.take_if(is_settled) {
            let key = next.public.name.clone();
            self.sign_with(next, view);
            return Some(DkimEvent::Signs { key });
        }

        let newest = self.next.as_mut().or(self.signing.as_mut());
        let key = newest.filter(|key| key.seen_ms.is_none())?;
        key.seen_ms = Some(view.at);
        Some(DkimEvent::Published { key: key.public.name.clone() })
    }

    fn record_missing(&mut self, view: MailView<'_>, domains: &[String]) -> Option<DkimEvent> {
        let is_signing = self.next.is_none();
        let key = self.next.as_mut().or(self.signing.as_mut())?;
        key.seen_ms = None;
        key.notified_ms = Some(view.at);
        Some(DkimEvent::Unpublished { key: key.public.name.clone(), domains: domains.to_vec(), is_signing })
    }

    fn retire(&mut self, view: MailView<'_>) -> Vec<DkimEvent> {
        let (expired, kept): (Vec<_>, Vec<_>) = self
            .former
            .drain(..)
            .partition(|(_, since)| remaining_ms(*since, FORMER_RETENTION_MS, view.at) == 0);
        self.former = kept;

        let mut events = Vec::new();
        for (public, _) in expired {
            events.push(DkimEvent::Retired { key: public.name.clone(), by_hand: is_written_by_hand(view) });
            self.remember_retired(public.name);
        }
        events
    }

    fn remember_retired(&mut self, name: String) {
        self.retired.push(name);
        if self.retired.len() > RETIRED_MAX {
            self.retired.remove(0);
        }
    }
}

#[cfg(test)]
#[path = "dkim_tests.rs"]
mod tests;
