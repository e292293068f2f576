//! Compares the wanted records with those that are there, and decides what may be changed without harm.

use super::caa;
use super::dns_records::{
    AUTHORITIES, DMARC_LENIENT, FRIEND_PRIORITY_OFFSET, MX_PRIORITY, RecordKind, RecordPurpose, WantedRecord,
};
use super::spf;
use super::unseen::Unseen;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The values of each name and type, or why they could not be read. An alias has the values of its target.
pub type FoundRecords = BTreeMap<(String, RecordKind), Result<Vec<String>, Unseen>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordStanding {
    Right,
    Missing,
    Differs,
    /// Writing the record would take something from the old provider, so it needs `--turn-mx`.
    Waits,
    /// A person has to write the record.
    ByHand,
    /// The record could not be read.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordEdit {
    #[serde(rename = "type")]
    pub kind: RecordKind,
    pub add: Vec<String>,
    pub remove: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedRecord {
    /// The record with the values that it should have, given what the zone has now.
    #[serde(flatten)]
    pub record: WantedRecord,
    pub standing: RecordStanding,
    #[serde(rename = "why")]
    pub reason: Option<String>,
    /// The edits that make the record right, in order. Only a record that is missing or differs is written.
    pub edits: Vec<RecordEdit>,
}

impl PlannedRecord {
    pub fn needs_writing(&self) -> bool {
        matches!(self.standing, RecordStanding::Missing | RecordStanding::Differs)
    }

    /// Whether the home writes the record without being asked. It does so for values that it changes itself, and for
    /// records that it has been given before.
    pub fn is_automatic(&self) -> bool {
        match self.record.purpose {
            RecordPurpose::Address | RecordPurpose::Dkim => self.needs_writing(),
            RecordPurpose::Mx | RecordPurpose::MtaSts => self.standing == RecordStanding::Differs,
            // The home only narrows what it has written itself. A person decides about another account or authority.
            RecordPurpose::Caa => {
                let mut added = self.edits.iter().flat_map(|edit| &edit.add);
                let removed = self.edits.iter().flat_map(|edit| &edit.remove);
                let mut removed_issuers = removed.filter_map(|value| caa::issuer(value));
                self.needs_writing()
                    && added.any(|value| account_in(value).is_some())
                    && removed_issuers
                        .all(|(authority, account)| account.is_none() && AUTHORITIES.contains(&authority))
            }
            _ => false,
        }
    }

    fn held_back(self, standing: RecordStanding, message: impl Into<String>) -> Self {
        if self.needs_writing() { Self { standing, reason: Some(message.into()), ..self } } else { self }
    }

    fn waits_if(self, must_wait: bool, reason: impl Into<String>) -> Self {
        if must_wait { self.held_back(RecordStanding::Waits, reason) } else { self }
    }
}

fn account_in(caa: &str) -> Option<&str> {
    caa::issuer(caa)?.1
}

/// What is known of the DNS zones when their records are planned.
pub struct ZoneSurvey {
    pub hostname: String,
    /// The addresses, host names and friends' hosts that the home has or had.
    pub own: BTreeSet<String>,
    pub found: FoundRecords,
    /// The SPF records that other SPF records include, by name.
    pub included: BTreeMap<String, String>,
}

/// Returns the names and types that have to be looked up to plan these records.
pub fn needed_queries(hostname: &str, wanted: &[WantedRecord]) -> BTreeSet<(String, RecordKind)> {
    let addresses = [RecordKind::A, RecordKind::Aaaa, RecordKind::Cname];
    let mut all = BTreeSet::from(addresses.map(|kind| (hostname.to_owned(), kind)));
    for record in wanted {
        all.extend([record.kind, RecordKind::Cname].map(|kind| (record.name.clone(), kind)));
        if matches!(record.kind, RecordKind::Cname | RecordKind::Caa) {
            all.extend(addresses.map(|kind| (record.name.clone(), kind)));
        }
    }
    all
}

/// The priority and the host of an MX value.
pub fn mx_parts(value: &str) -> (u16, &str) {
    let (priority, host) = value.split_once(' ').unwrap_or(("", value));
    (priority.parse().unwrap_or(0), host)
}

/// Whether senders try this host before any other.
pub fn is_first_mx(values: &[String], hostname: &str) -> bool {
    let all = || values.iter().map(|value| mx_parts(value));
    let first = all().map(|(priority, _)| priority).min();
    first.is_some() && all().all(|(priority, host)| Some(priority) != first || host == hostname)
}

fn edit(kind: RecordKind, existing: &[String], goal: &[String]) -> RecordEdit {
    let only_in = |a: &[String], b: &[String]| a.iter().filter(|value| !b.contains(value)).cloned().collect();
    RecordEdit { kind, add: only_in(goal, existing), remove: only_in(existing, goal) }
}

/// Plans to replace the values `existing` by `goal`, after the edits in `first`.
fn replacing(
    record: &WantedRecord,
    first: Vec<RecordEdit>,
    existing: &[String],
    goal: &[String],
) -> PlannedRecord {
    let mut edits = first;
    edits.push(edit(record.kind, existing, goal));
    edits.retain(|edit| !edit.add.is_empty() || !edit.remove.is_empty());

    let standing = match edits.as_slice() {
        [] => RecordStanding::Right,
        [_] if existing.is_empty() && !goal.is_empty() => RecordStanding::Missing,
        _ => RecordStanding::Differs,
    };
    PlannedRecord {
        record: WantedRecord { values: goal.into(), ..record.clone() },
        standing,
        reason: None,
        edits,
    }
}

/// Returns one planned record for each wanted one. `turn` is set if a person has decided that mail is to leave the
/// old provider.
pub fn plan(wanted: &[WantedRecord], survey: &ZoneSurvey, turn: bool) -> Vec<PlannedRecord> {
    let planner = ZonePlanner { wanted, survey, turn };
    let unknown = |record: &WantedRecord, error: Unseen| PlannedRecord {
        record: record.clone(),
        standing: RecordStanding::Unknown,
        reason: Some(error.to_string()),
        edits: Vec::new(),
    };
    wanted
        .iter()
        .map(|record| planner.plan_record(record).unwrap_or_else(|error| unknown(record, error)))
        .collect()
}

/// Where the addresses of a name lead.
#[derive(Clone, Copy)]
struct NameTarget {
    has_address: bool,
    /// Whether the name leads to somebody else, or is an alias without an address.
    is_foreign: bool,
}

impl NameTarget {
    fn is_home(self) -> bool {
        self.has_address && !self.is_foreign
    }
}

struct ZonePlanner<'a> {
    wanted: &'a [WantedRecord],
    survey: &'a ZoneSurvey,
    turn: bool,
}

impl ZonePlanner<'_> {
    fn plan_record(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let planned = match record.purpose {
            RecordPurpose::Address => return self.address(record),
            RecordPurpose::Mx => self.mx(record)?,
            RecordPurpose::Spf => self.spf(record)?,
            RecordPurpose::Dkim => self.dkim(record)?,
            RecordPurpose::Dmarc => self.dmarc(record)?,
            RecordPurpose::Programs | RecordPurpose::MtaStsHost => self.pointer(record)?,
            RecordPurpose::MtaSts => self.mta_sts(record)?,
            RecordPurpose::TlsReports => self.unless_present(record, "v=TLSRPTv1", &record.values)?,
            RecordPurpose::Caa => self.caa(record)?,
        };

        let alias = self.alias(&record.name)?;
        if record.kind == RecordKind::Cname {
            return Ok(planned);
        }

        let is_for_host = record.name == self.survey.hostname;
        Ok(match alias {
            // An alias can have no other record. Mail works without the host's SPF and CAA records.
            Some(_)
                if is_for_host
                    && matches!(record.purpose, RecordPurpose::Spf | RecordPurpose::Caa)
                    && !self.is_domain(&record.name) =>
            {
                replacing(record, Vec::new(), &[], &[])
            }
            Some(target) if record.purpose == RecordPurpose::Caa && *target == self.survey.hostname => {
                replacing(record, Vec::new(), &[], &[])
            }
            Some(target) if record.purpose == RecordPurpose::Caa => planned.held_back(
                RecordStanding::ByHand,
                format!("the name is an alias of {target}, which needs the record"),
            ),
            Some(target) => planned.held_back(
                RecordStanding::ByHand,
                format!("the name is an alias of {target}: delete that first"),
            ),
            None => planned,
        })
    }

    fn values(&self, name: &str, kind: RecordKind) -> Result<&[String], Unseen> {
        match self.survey.found.get(&(name.to_owned(), kind)) {
            Some(found) => found.as_deref().map_err(Unseen::clone),
            None => Err(Unseen::NotLookedUp(name.to_owned())),
        }
    }

    fn alias(&self, name: &str) -> Result<Option<&String>, Unseen> {
        Ok(self.values(name, RecordKind::Cname)?.first())
    }

    fn texts(&self, name: &str, is_relevant: impl Fn(&str) -> bool) -> Result<Vec<String>, Unseen> {
        Ok(self.values(name, RecordKind::Txt)?.iter().filter(|text| is_relevant(text)).cloned().collect())
    }

    fn is_domain(&self, name: &str) -> bool {
        self.wanted.iter().any(|record| record.purpose == RecordPurpose::Mx && record.name == name)
    }

    /// Returns where a name leads. If it has IPv4 addresses, only they count.
    fn target_of(&self, name: &str) -> Result<NameTarget, Unseen> {
        let v4 = self.values(name, RecordKind::A)?;
        let v6 = self.values(name, RecordKind::Aaaa)?;
        let addresses = if v4.is_empty() { v6 } else { v4 };
        let is_dangling = addresses.is_empty() && self.alias(name)?.is_some();
        let is_foreign = is_dangling || addresses.iter().any(|value| !self.survey.own.contains(value));
        Ok(NameTarget { has_address: !addresses.is_empty(), is_foreign })
    }

    /// Holds a record back unless the host's name leads home, or will once its address is written.
    fn needing_host(&self, planned: PlannedRecord) -> Result<PlannedRecord, Unseen> {
        let host = &self.survey.hostname;
        if self.target_of(host)?.is_home() {
            return Ok(planned);
        }

        let address = self.wanted.iter().find(|record| record.purpose == RecordPurpose::Address);
        let reason = format!("{host} does not lead to this home yet");
        let planned_address = address.map(|record| self.address(record)).transpose()?;
        Ok(match planned_address.map(|address| address.standing) {
            Some(RecordStanding::Waits) => planned.waits_if(true, reason),
            Some(RecordStanding::ByHand) | None => planned.held_back(RecordStanding::ByHand, reason),
            Some(_) => planned,
        })
    }

    fn address(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let existing = self.values(&record.name, record.kind)?;
        let alias = self.alias(&record.name)?;
        let is_foreign = self.target_of(&record.name)?.is_foreign;
        let mut planned = replacing(record, Vec::new(), existing, &record.values);

        match alias {
            Some(target) if is_foreign => {
                let first = (record.kind == RecordKind::A)
                    .then(|| edit(RecordKind::Cname, std::slice::from_ref(target), &[]));
                planned = replacing(record, Vec::from_iter(first), &[], &record.values);
            }
            // Somebody else keeps that name current, such as the router.
            Some(_) if record.values.is_empty() => return Ok(replacing(record, Vec::new(), &[], &[])),
            Some(target) => {
                let reason = format!("the name is an alias of {target}, which has another address");
                return Ok(planned.held_back(RecordStanding::ByHand, reason));
            }
            None => {}
        }

        let takes_away = is_foreign || existing.iter().any(|value| !self.survey.own.contains(value));
        Ok(if record.domain.is_none() {
            planned.held_back(RecordStanding::ByHand, "the name is in none of the mail domains")
        } else if takes_away && self.is_domain(&record.name) {
            let reason = "the domain's own address may be that of its web site: choose another `hostname`";
            planned.held_back(RecordStanding::ByHand, reason)
        } else {
            planned.waits_if(
                takes_away && !self.turn,
                "the name has an address that is not known as this home's",
            )
        })
    }

    /// Whether a domain's present MX records name somebody else.
    fn has_other_mx(&self, domain: &str) -> Result<bool, Unseen> {
        let is_host_foreign = self.target_of(&self.survey.hostname)?.is_foreign;
        let is_other = |value: &String| match mx_parts(value).1 {
            host if host == self.survey.hostname => is_host_foreign,
            host => !self.survey.own.contains(host),
        };
        Ok(self.values(domain, RecordKind::Mx)?.iter().any(is_other))
    }

    /// Holds a record back for as long as the old provider gets the domain's mail.
    fn after_turn(&self, planned: PlannedRecord, reason: &str) -> Result<PlannedRecord, Unseen> {
        let domain = planned.record.domain.as_deref().unwrap_or_default();
        if !self.has_other_mx(domain)? {
            return Ok(planned);
        }
        Ok(self.needing_host(planned)?.waits_if(!self.turn, reason))
    }

    fn mx(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let existing = self.values(&record.name, RecordKind::Mx)?;
        let priority_of =
            |host: &str| existing.iter().map(|value| mx_parts(value)).find(|mx| mx.1 == host).map(|mx| mx.0);

        // Priorities that a person chose stay, if the order is right.
        let own = priority_of(&self.survey.hostname)
            .filter(|own| *own <= u16::MAX - FRIEND_PRIORITY_OFFSET)
            .unwrap_or(MX_PRIORITY);
        let ranked = |value: &String| match mx_parts(value).1 {
            host if host == self.survey.hostname => format!("{own} {host}"),
            host => {
                format!(
                    "{} {host}",
                    priority_of(host).filter(|p| *p > own).unwrap_or(own + FRIEND_PRIORITY_OFFSET)
                )
            }
        };

        let goal: Vec<String> = record.values.iter().map(ranked).collect();
        let planned = self.needing_host(replacing(record, Vec::new(), existing, &goal))?;
        self.after_turn(planned, "it names another mail server")
    }

    fn spf(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let existing = self.texts(&record.name, spf::is_record)?;
        let ours = record.values.concat();
        let goal = match existing.as_slice() {
            [only] if spf::covers(only, &ours) => only.clone(),
            _ => spf::merged(&existing, &ours),
        };
        let is_too_long = self.spf_lookups(&goal, 0) > spf::LOOKUPS_MAX;
        let planned = replacing(record, Vec::new(), &existing, &[goal]);

        if is_too_long {
            let reason = format!(
                "it would need more than {} look-ups: take out a sender that you no longer use",
                spf::LOOKUPS_MAX
            );
            return Ok(planned.held_back(RecordStanding::ByHand, reason));
        }

        if !existing.is_empty() {
            return Ok(planned);
        }
        self.after_turn(self.needing_host(planned)?, "it would make what the old provider sends suspect")
    }

    /// Adds the look-ups that `record` causes to `before`, and stops counting once there are too many.
    fn spf_lookups(&self, record: &str, before: usize) -> usize {
        let (own, names) = spf::lookups(record);
        names.iter().filter_map(|name| self.survey.included.get(name)).fold(before + own, |count, inner| {
            if count > spf::LOOKUPS_MAX { count } else { self.spf_lookups(inner, count) }
        })
    }

    fn dkim(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let existing = self.texts(&record.name, |text| text.starts_with("v=DKIM1"))?;
        let bare = |texts: &[String]| texts.concat().replace(' ', "");
        let goal = if bare(&existing) == bare(&record.values) { &existing } else { &record.values };
        Ok(replacing(record, Vec::new(), &existing, goal))
    }

    /// Plans `goal` only if there is no such record yet, because a person may have chosen its value.
    fn unless_present(
        &self,
        record: &WantedRecord,
        version: &str,
        goal: &[String],
    ) -> Result<PlannedRecord, Unseen> {
        let existing = self.texts(&record.name, |text| text.starts_with(version))?;
        Ok(match existing.len() {
            0 => replacing(record, Vec::new(), &[], goal),
            1 => replacing(record, Vec::new(), &existing, &existing),
            _ => replacing(record, Vec::new(), &existing, &existing[..1])
                .held_back(RecordStanding::ByHand, "there are several, so none counts: keep one"),
        })
    }

    fn dmarc(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let domain = record.domain.as_deref().unwrap_or_default();
        let ours =
            self.wanted.iter().find(|other| other.purpose == RecordPurpose::Spf && other.name == domain);
        let ours = ours.map(|record| record.values.concat()).unwrap_or_default();

        // What others send for the domain may not be signed.
        let has_others =
            self.texts(domain, spf::is_record)?.iter().any(|text| spf::allows_others(text, &ours));
        if has_others {
            return self.unless_present(record, "v=DMARC1", &[DMARC_LENIENT.into()]);
        }

        let planned = self.unless_present(record, "v=DMARC1", &record.values)?;
        self.after_turn(planned, "it would make what the old provider sends suspect")
    }

    /// Plans an alias or an SRV record that leads to the host.
    fn pointer(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let existing = self.values(&record.name, record.kind)?;
        // Such a record leads to a former host name, whose address the home no longer keeps current.
        let is_own =
            |value: &String| value.rsplit(' ').next().is_some_and(|host| self.survey.own.contains(host));
        let was_own = !existing.is_empty() && existing.iter().all(is_own);

        let mut first = Vec::new();
        let is_right = if record.kind == RecordKind::Srv {
            let port_and_host = |value: &String| value.splitn(3, ' ').nth(2).map(String::from);
            existing.iter().map(port_and_host).eq(record.values.iter().map(port_and_host))
        } else {
            if existing.is_empty() {
                // An alias can't stand beside addresses, so they are removed first.
                for kind in [RecordKind::A, RecordKind::Aaaa] {
                    first.push(edit(kind, self.values(&record.name, kind)?, &[]));
                }
            }
            let home = self.values(&self.survey.hostname, RecordKind::A)?;
            self.target_of(&record.name)?.is_home() && self.values(&record.name, RecordKind::A)? == home
        };

        if is_right && !was_own {
            return Ok(replacing(record, Vec::new(), &record.values, &record.values));
        }

        let planned = self.needing_host(replacing(record, first, existing, &record.values))?;
        let takes_away = planned.standing == RecordStanding::Differs && !was_own;
        let planned = planned.waits_if(takes_away && !self.turn, "it leads to another server");
        match record.purpose {
            RecordPurpose::MtaStsHost => self.after_turn(planned, "the policy would forbid the old provider"),
            _ => Ok(planned),
        }
    }

    fn mta_sts(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let existing = self.texts(&record.name, |text| text.starts_with("v=STSv1"))?;
        let planned = replacing(record, Vec::new(), &existing, &record.values);
        let planned = self.after_turn(planned, "the policy would forbid the old provider")?;

        let is_its_host = |other: &&WantedRecord| {
            other.purpose == RecordPurpose::MtaStsHost && other.domain == record.domain
        };
        let host = self.wanted.iter().find(is_its_host).map(|host| self.plan_record(host)).transpose()?;
        Ok(match host.map(|host| host.standing) {
            Some(held @ (RecordStanding::Waits | RecordStanding::ByHand)) => {
                planned.held_back(held, "the policy is not this home's yet")
            }
            _ => planned,
        })
    }

    /// Plans a CAA record that names the home's account. It replaces all records that allow others.
    fn bound_caa(&self, record: &WantedRecord, bound: &str) -> Result<PlannedRecord, Unseen> {
        let existing = self.values(&record.name, RecordKind::Caa)?;
        let is_ours = |value: &String| caa::issuer(value) == caa::issuer(bound);
        let mut goal: Vec<_> =
            existing.iter().filter(|value| is_ours(value) || caa::issuer(value).is_none()).cloned().collect();
        if !existing.iter().any(is_ours) {
            goal.push(bound.to_owned());
        }
        let planned = replacing(record, Vec::new(), existing, &goal);

        if self.is_domain(&record.name) {
            let reason =
                "it would apply to all names of the domain that have none, also to those of other servers";
            return Ok(planned.held_back(RecordStanding::ByHand, reason));
        }
        if record.name == self.survey.hostname {
            return self.needing_host(planned);
        }

        // A name that only a wildcard answers for would also lose its address by getting a record.
        if self.target_of(&record.name)?.is_home() {
            return Ok(planned);
        }
        Ok(planned.held_back(RecordStanding::ByHand, "the name needs an address of its own that leads here"))
    }

    /// Plans a CAA record. Unless it names an account, it is only added, and so forbids nothing that a record at this
    /// name allows.
    fn caa(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        if let Some(bound) = record.values.first().filter(|value| account_in(value).is_some()) {
            return self.bound_caa(record, bound);
        }

        let existing = self.values(&record.name, RecordKind::Caa)?;
        let is_allowed =
            |value: &String| existing.iter().any(|known| known.starts_with(value.trim_end_matches('"')));
        let goal = if record.values.first().is_some_and(is_allowed) {
            existing.to_vec()
        } else {
            existing.iter().chain(record.values.iter().filter(|value| !is_allowed(value))).cloned().collect()
        };
        self.needing_host(replacing(record, Vec::new(), existing, &goal))
    }
}

#[cfg(test)]
#[path = "dns_plan_tests.rs"]
mod tests;
