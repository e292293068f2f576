//! Compares the wanted records with those that are there, and decides what may be changed without harm.

use super::caa;
use super::dns_records::{
    AUTHORITIES, DMARC_LENIENT, FRIENDS_LATER, MX_PRIORITY, RecordKind, RecordPurpose, WantedRecord,
};
use super::spf;
use super::unseen::Unseen;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// By name and type: the values, or why they could not be read. An alias has the values of the name that it leads to.
pub type FoundRecords = BTreeMap<(String, RecordKind), Result<Vec<String>, Unseen>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordStanding {
    Right,
    Missing,
    Differs,
    /// Writing it would take something from the old provider: it needs `--turn-mx`.
    Waits,
    /// A person has to do it.
    ByHand,
    /// It could not be read.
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
    /// Its values are those that it should have, given what is there.
    #[serde(flatten)]
    pub record: WantedRecord,
    pub standing: RecordStanding,
    pub why: Option<String>,
    /// What makes it right, in this order. Only a record that is missing or differs is written.
    pub edits: Vec<RecordEdit>,
}

impl PlannedRecord {
    pub fn is_to_write(&self) -> bool {
        matches!(self.standing, RecordStanding::Missing | RecordStanding::Differs)
    }

    /// Whether the home writes it without being asked: what it changes itself, and has been given before.
    pub fn is_automatic(&self) -> bool {
        match self.record.purpose {
            RecordPurpose::Address | RecordPurpose::Dkim => self.is_to_write(),
            RecordPurpose::Mx | RecordPurpose::MtaSts => self.standing == RecordStanding::Differs,
            // It narrows what the home itself has written. A person decides about another account or authority.
            RecordPurpose::Caa => {
                let mut removed =
                    self.edits.iter().flat_map(|edit| &edit.remove).filter_map(|it| caa::issuer(it));
                self.is_to_write()
                    && self.edits.iter().flat_map(|edit| &edit.add).any(|value| account_in(value).is_some())
                    && removed
                        .all(|(authority, account)| account.is_none() && AUTHORITIES.contains(&authority))
            }
            _ => false,
        }
    }

    fn held_back(self, standing: RecordStanding, why: impl Into<String>) -> Self {
        if self.is_to_write() { Self { standing, why: Some(why.into()), ..self } } else { self }
    }

    fn waits_if(self, is_so: bool, why: impl Into<String>) -> Self {
        if is_so { self.held_back(RecordStanding::Waits, why) } else { self }
    }
}

fn account_in(caa: &str) -> Option<&str> {
    caa::issuer(caa)?.1
}

pub struct ZoneSurvey {
    pub hostname: String,
    /// The addresses, host names and friends' hosts that the home has or had.
    pub own: BTreeSet<String>,
    pub found: FoundRecords,
    /// The SPF records that others bring in, by name.
    pub included: BTreeMap<String, String>,
}

/// What has to be read to plan these records.
pub fn questions(hostname: &str, wanted: &[WantedRecord]) -> BTreeSet<(String, RecordKind)> {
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

fn edit(kind: RecordKind, there: &[String], goal: &[String]) -> RecordEdit {
    let only_in = |a: &[String], b: &[String]| a.iter().filter(|value| !b.contains(value)).cloned().collect();
    RecordEdit { kind, add: only_in(goal, there), remove: only_in(there, goal) }
}

/// `there` is replaced by `goal`, after `first` is done.
fn replacing(
    record: &WantedRecord,
    first: Vec<RecordEdit>,
    there: &[String],
    goal: &[String],
) -> PlannedRecord {
    let mut edits = first;
    edits.push(edit(record.kind, there, goal));
    edits.retain(|edit| !edit.add.is_empty() || !edit.remove.is_empty());
    let standing = match edits.as_slice() {
        [] => RecordStanding::Right,
        [_] if there.is_empty() && !goal.is_empty() => RecordStanding::Missing,
        _ => RecordStanding::Differs,
    };
    PlannedRecord {
        record: WantedRecord { values: goal.into(), ..record.clone() },
        standing,
        why: None,
        edits,
    }
}

/// One planned record for each wanted one. `turn`: the person has said that mail is to leave the old provider.
pub fn plan(wanted: &[WantedRecord], survey: &ZoneSurvey, turn: bool) -> Vec<PlannedRecord> {
    let planner = ZonePlanner { wanted, survey, turn };
    let unknown = |record: &WantedRecord, why: Unseen| PlannedRecord {
        record: record.clone(),
        standing: RecordStanding::Unknown,
        why: Some(why.to_string()),
        edits: Vec::new(),
    };
    wanted.iter().map(|record| planner.one(record).unwrap_or_else(|why| unknown(record, why))).collect()
}

struct ZonePlanner<'a> {
    wanted: &'a [WantedRecord],
    survey: &'a ZoneSurvey,
    turn: bool,
}

impl ZonePlanner<'_> {
    fn one(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let planned = match record.purpose {
            RecordPurpose::Address => return self.address(record),
            RecordPurpose::Mx => self.mx(record)?,
            RecordPurpose::Spf => self.spf(record)?,
            RecordPurpose::Dkim => self.dkim(record)?,
            RecordPurpose::Dmarc => self.dmarc(record)?,
            RecordPurpose::Programs | RecordPurpose::MtaStsHost => self.pointer(record)?,
            RecordPurpose::MtaSts => self.mta_sts(record)?,
            RecordPurpose::TlsReports => self.unless_there(record, "v=TLSRPTv1", &record.values)?,
            RecordPurpose::Caa => self.caa(record)?,
        };
        let is_for_host = record.name == self.survey.hostname;
        Ok(match self.alias(&record.name)?.filter(|_| record.kind != RecordKind::Cname) {
            // An alias can have no other record. Mail does without these.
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

    fn texts(&self, name: &str, is_meant: impl Fn(&str) -> bool) -> Result<Vec<String>, Unseen> {
        Ok(self.values(name, RecordKind::Txt)?.iter().filter(|text| is_meant(text)).cloned().collect())
    }

    fn is_domain(&self, name: &str) -> bool {
        self.wanted.iter().any(|record| record.purpose == RecordPurpose::Mx && record.name == name)
    }

    /// Whether a name has an address, and whether it leads to somebody else. IPv4 decides, if it has that.
    fn leads(&self, name: &str) -> Result<(bool, bool), Unseen> {
        let v4 = self.values(name, RecordKind::A)?;
        let v6 = self.values(name, RecordKind::Aaaa)?;
        let addresses = if v4.is_empty() { v6 } else { v4 };
        let is_dangling = addresses.is_empty() && self.alias(name)?.is_some();
        Ok((
            !addresses.is_empty(),
            is_dangling || addresses.iter().any(|value| !self.survey.own.contains(value)),
        ))
    }

    /// Holds a record back unless the host's name leads home, or will once its address is written.
    fn needing_host(&self, planned: PlannedRecord) -> Result<PlannedRecord, Unseen> {
        let host = &self.survey.hostname;
        let (has_address, is_foreign) = self.leads(host)?;
        if has_address && !is_foreign {
            return Ok(planned);
        }
        let address = self.wanted.iter().find(|record| record.purpose == RecordPurpose::Address);
        let why = format!("{host} does not lead to this home yet");
        Ok(match address.map(|record| self.address(record)).transpose()?.map(|planned| planned.standing) {
            Some(RecordStanding::Waits) => planned.waits_if(true, why),
            Some(RecordStanding::ByHand) | None => planned.held_back(RecordStanding::ByHand, why),
            Some(_) => planned,
        })
    }

    fn address(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let there = self.values(&record.name, record.kind)?;
        let alias = self.alias(&record.name)?;
        let (_, is_foreign) = self.leads(&record.name)?;
        let mut planned = replacing(record, Vec::new(), there, &record.values);
        match alias {
            Some(target) if is_foreign => {
                let first = (record.kind == RecordKind::A)
                    .then(|| edit(RecordKind::Cname, std::slice::from_ref(target), &[]));
                planned = replacing(record, Vec::from_iter(first), &[], &record.values);
            }
            // Somebody else keeps that name current, such as the router.
            Some(_) if record.values.is_empty() => return Ok(replacing(record, Vec::new(), &[], &[])),
            Some(target) => {
                let why = format!("the name is an alias of {target}, which has another address");
                return Ok(planned.held_back(RecordStanding::ByHand, why));
            }
            None => {}
        }
        let takes_away = is_foreign || there.iter().any(|value| !self.survey.own.contains(value));
        Ok(if record.domain.is_none() {
            planned.held_back(RecordStanding::ByHand, "the name is in none of the mail domains")
        } else if takes_away && self.is_domain(&record.name) {
            let why = "the domain's own address may be that of its web site: choose another `hostname`";
            planned.held_back(RecordStanding::ByHand, why)
        } else {
            planned.waits_if(
                takes_away && !self.turn,
                "the name has an address that is not known as this home's",
            )
        })
    }

    /// Whether a domain's MX records name somebody else, now.
    fn has_other_mx(&self, domain: &str) -> Result<bool, Unseen> {
        let (_, is_host_foreign) = self.leads(&self.survey.hostname)?;
        let is_other = |value: &String| match mx_parts(value).1 {
            host if host == self.survey.hostname => is_host_foreign,
            host => !self.survey.own.contains(host),
        };
        Ok(self.values(domain, RecordKind::Mx)?.iter().any(is_other))
    }

    /// Holds a record back for as long as the old provider gets the domain's mail.
    fn after_turn(&self, planned: PlannedRecord, why: &str) -> Result<PlannedRecord, Unseen> {
        let domain = planned.record.domain.as_deref().unwrap_or_default();
        if !self.has_other_mx(domain)? {
            return Ok(planned);
        }
        Ok(self.needing_host(planned)?.waits_if(!self.turn, why))
    }

    fn mx(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let there = self.values(&record.name, RecordKind::Mx)?;
        let priority_of =
            |host: &str| there.iter().map(|value| mx_parts(value)).find(|mx| mx.1 == host).map(|mx| mx.0);
        // Priorities that a person chose stay, if the order is right.
        let own = priority_of(&self.survey.hostname)
            .filter(|own| *own <= u16::MAX - FRIENDS_LATER)
            .unwrap_or(MX_PRIORITY);
        let ranked = |value: &String| match mx_parts(value).1 {
            host if host == self.survey.hostname => format!("{own} {host}"),
            host => {
                format!("{} {host}", priority_of(host).filter(|p| *p > own).unwrap_or(own + FRIENDS_LATER))
            }
        };
        let goal: Vec<String> = record.values.iter().map(ranked).collect();
        let planned = self.needing_host(replacing(record, Vec::new(), there, &goal))?;
        self.after_turn(planned, "it names another mail server")
    }

    fn spf(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let there = self.texts(&record.name, spf::is_record)?;
        let ours = record.values.concat();
        let goal = match there.as_slice() {
            [only] if spf::covers(only, &ours) => only.clone(),
            _ => spf::merged(&there, &ours),
        };
        let is_too_long = self.spf_lookups(&goal, 0) > spf::LOOKUPS_MAX;
        let planned = replacing(record, Vec::new(), &there, &[goal]);
        if is_too_long {
            let why = format!(
                "it would need more than {} look-ups: take out a sender that you no longer use",
                spf::LOOKUPS_MAX
            );
            return Ok(planned.held_back(RecordStanding::ByHand, why));
        }
        if !there.is_empty() {
            return Ok(planned);
        }
        self.after_turn(self.needing_host(planned)?, "it would make what the old provider sends suspect")
    }

    /// Counts on from `before`, until there are too many.
    fn spf_lookups(&self, record: &str, before: usize) -> usize {
        let (own, names) = spf::lookups(record);
        names.iter().filter_map(|name| self.survey.included.get(name)).fold(before + own, |count, inner| {
            if count > spf::LOOKUPS_MAX { count } else { self.spf_lookups(inner, count) }
        })
    }

    fn dkim(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let there = self.texts(&record.name, |text| text.starts_with("v=DKIM1"))?;
        let bare = |texts: &[String]| texts.concat().replace(' ', "");
        let goal = if bare(&there) == bare(&record.values) { &there } else { &record.values };
        Ok(replacing(record, Vec::new(), &there, goal))
    }

    /// A record that a person may have set as he wants it.
    fn unless_there(
        &self,
        record: &WantedRecord,
        version: &str,
        goal: &[String],
    ) -> Result<PlannedRecord, Unseen> {
        let there = self.texts(&record.name, |text| text.starts_with(version))?;
        Ok(match there.len() {
            0 => replacing(record, Vec::new(), &[], goal),
            1 => replacing(record, Vec::new(), &there, &there),
            _ => replacing(record, Vec::new(), &there, &there[..1])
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
            return self.unless_there(record, "v=DMARC1", &[DMARC_LENIENT.into()]);
        }
        let planned = self.unless_there(record, "v=DMARC1", &record.values)?;
        self.after_turn(planned, "it would make what the old provider sends suspect")
    }

    /// An alias or an SRV record that leads to the host.
    fn pointer(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let there = self.values(&record.name, record.kind)?;
        // It leads to a former host name, whose address the home no longer keeps current.
        let is_own =
            |value: &String| value.rsplit(' ').next().is_some_and(|host| self.survey.own.contains(host));
        let was_own = !there.is_empty() && there.iter().all(is_own);
        let mut first = Vec::new();
        let is_right = if record.kind == RecordKind::Srv {
            let place = |value: &String| value.splitn(3, ' ').nth(2).map(String::from);
            there.iter().map(place).eq(record.values.iter().map(place))
        } else {
            for kind in [RecordKind::A, RecordKind::Aaaa].into_iter().filter(|_| there.is_empty()) {
                first.push(edit(kind, self.values(&record.name, kind)?, &[]));
            }
            let home = self.values(&self.survey.hostname, RecordKind::A)?;
            self.leads(&record.name)? == (true, false) && self.values(&record.name, RecordKind::A)? == home
        };
        if is_right && !was_own {
            return Ok(replacing(record, Vec::new(), &record.values, &record.values));
        }
        let planned = self.needing_host(replacing(record, first, there, &record.values))?;
        let takes_away = planned.standing == RecordStanding::Differs && !was_own;
        let planned = planned.waits_if(takes_away && !self.turn, "it leads to another server");
        match record.purpose {
            RecordPurpose::MtaStsHost => self.after_turn(planned, "the policy would forbid the old provider"),
            _ => Ok(planned),
        }
    }

    fn mta_sts(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        let there = self.texts(&record.name, |text| text.starts_with("v=STSv1"))?;
        let planned = replacing(record, Vec::new(), &there, &record.values);
        let planned = self.after_turn(planned, "the policy would forbid the old provider")?;
        let is_its_host = |other: &&WantedRecord| {
            other.purpose == RecordPurpose::MtaStsHost && other.domain == record.domain
        };
        let host = self.wanted.iter().find(is_its_host).map(|host| self.one(host)).transpose()?;
        Ok(match host.map(|host| host.standing) {
            Some(held @ (RecordStanding::Waits | RecordStanding::ByHand)) => {
                planned.held_back(held, "the policy is not this home's yet")
            }
            _ => planned,
        })
    }

    /// A record that names the home's account replaces all that allow others.
    fn bound_caa(&self, record: &WantedRecord, bound: &str) -> Result<PlannedRecord, Unseen> {
        let there = self.values(&record.name, RecordKind::Caa)?;
        let is_ours = |value: &String| caa::issuer(value) == caa::issuer(bound);
        let mut goal =
            Vec::from_iter(there.iter().filter(|it| is_ours(it) || caa::issuer(it).is_none()).cloned());
        goal.extend((!there.iter().any(is_ours)).then(|| bound.to_owned()));
        let planned = replacing(record, Vec::new(), there, &goal);
        if self.is_domain(&record.name) {
            let why =
                "it would apply to all names of the domain that have none, also to those of other servers";
            return Ok(planned.held_back(RecordStanding::ByHand, why));
        }
        if record.name == self.survey.hostname {
            return self.needing_host(planned);
        }
        // Besides, a name that only a wildcard answers for would lose its address by getting a record.
        Ok(match self.leads(&record.name)? {
            (true, false) => planned,
            _ => planned
                .held_back(RecordStanding::ByHand, "the name needs an address of its own that leads here"),
        })
    }

    /// Otherwise it only adds, and so forbids nothing that a record at this name allows.
    fn caa(&self, record: &WantedRecord) -> Result<PlannedRecord, Unseen> {
        if let Some(bound) = record.values.first().filter(|value| account_in(value).is_some()) {
            return self.bound_caa(record, bound);
        }
        let there = self.values(&record.name, RecordKind::Caa)?;
        let is_allowed =
            |value: &String| there.iter().any(|known| known.starts_with(value.trim_end_matches('"')));
        let goal = if record.values.first().is_some_and(is_allowed) {
            there.to_vec()
        } else {
            there.iter().chain(record.values.iter().filter(|value| !is_allowed(value))).cloned().collect()
        };
        self.needing_host(replacing(record, Vec::new(), there, &goal))
    }
}

#[cfg(test)]
#[path = "dns_plan_tests.rs"]
mod tests;
