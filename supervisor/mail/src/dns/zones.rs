//! Reads the zones of a mail service, at the provider or as the internet sees them, and carries out a plan.

use super::lookup;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_dns::{DnsError, Kind, Resolver, UNUSED_LABEL, Writer};
use thermidor_model::mail::Unseen;
use thermidor_model::mail::dns_plan::{FoundRecords, PlannedRecord, ZoneSurvey, mx_parts, needed_queries};
use thermidor_model::mail::dns_records::{RecordKind, RecordPurpose, WantedRecord, domain_of};
use thermidor_model::mail::spf;
use thermidor_model::spec::MailSpec;

/// How many included SPF records of other domains are read.
const INCLUDED_MAX: usize = 40;

pub(super) fn library_kind(kind: RecordKind) -> Kind {
    match kind {
        RecordKind::A => Kind::A,
        RecordKind::Aaaa => Kind::AAAA,
        RecordKind::Cname => Kind::CNAME,
        RecordKind::Mx => Kind::MX,
        RecordKind::Txt => Kind::TXT,
        RecordKind::Srv => Kind::SRV,
        RecordKind::Caa => Kind::CAA,
    }
}

struct DomainZone {
    /// The domain, or one above it.
    origin: String,
    source: Resolver,
}

/// The zones of a service's domains. They are read at the provider if there is a `writer`.
pub(super) struct MailZones<'a> {
    settings: &'a MailSpec,
    resolver: &'a Resolver,
    writer: Option<Writer>,
    /// The zone of each mail domain. A zone that fails here is not requested again for each record, because a provider
    /// may lock a wrong login out.
    zones: BTreeMap<String, Result<DomainZone, DnsError>>,
}

impl<'a> MailZones<'a> {
    pub(super) async fn open(settings: &'a MailSpec, resolver: &'a Resolver, writer: Option<Writer>) -> Self {
        let mut zones = BTreeMap::new();
        for domain in lookup::domains(settings) {
            let zone = async {
                let origin = resolver.zone_of(&domain).await?;
                let source = resolver.at_source(&origin).await;
                if let Some(writer) = &writer {
                    writer.ensure_lists(&origin, &source).await?;
                }
                Ok::<_, DnsError>(DomainZone { origin, source })
            };
            let zone = zone.await;
            zones.insert(domain, zone);
        }
        Self { settings, resolver, writer, zones }
    }

    /// Reads what the zones have at the names of the wanted records.
    pub(super) async fn survey(&self, wanted: &[WantedRecord], own: BTreeSet<String>) -> ZoneSurvey {
        let hostname = self.settings.hostname.clone();
        let mut queries: BTreeMap<String, Vec<RecordKind>> = BTreeMap::new();
        for (name, kind) in needed_queries(&hostname, wanted) {
            queries.entry(name).or_default().push(kind);
        }

        let mut wildcards = BTreeSet::new();
        for domain in lookup::domains(self.settings) {
            wildcards.extend(
                self.read(&format!("{UNUSED_LABEL}.{domain}"), Kind::CNAME).await.unwrap_or_default(),
            );
        }

        let mut found = FoundRecords::new();
        for (name, kinds) in queries {
            let alias = self.read(&name, Kind::CNAME).await;
            let target = alias.clone().unwrap_or_default().pop();
            // Other names may have been given the wildcard's value on purpose.
            let is_unused =
                name.contains('_') && target.as_ref().is_some_and(|target| wildcards.contains(target));
            for kind in kinds {
                let values = match (kind, &target) {
                    _ if is_unused => Ok(Vec::new()),
                    (RecordKind::Cname, _) => alias.clone(),
                    (_, Some(target)) => self.read_behind_alias(target, library_kind(kind)).await,
                    (_, None) => self.read(&name, library_kind(kind)).await,
                };
                found.insert((name.clone(), kind), values.map_err(Unseen::failed));
            }
        }

        // A provider does not list what its wildcard answers, and the old mail server may be found that way.
        let host = (hostname.clone(), RecordKind::A);
        if self.writer.is_some()
            && found.get(&host) == Some(&Ok(Vec::new()))
            && self.may_be_old_server(mx_hosts(&found)).await.unwrap_or(true)
        {
            let public = self.resolver.at_source(&hostname).await.values(&hostname, Kind::A).await;
            found.insert(host, public.map_err(Unseen::failed));
        }

        let included = self.included(included_names(wanted, &found)).await;
        ZoneSurvey { hostname, own, found, included }
    }

    /// Whether an MX record names the host, or a server to which a wildcard leads the host's name too.
    async fn may_be_old_server(&self, mx_hosts: Vec<String>) -> Result<bool, DnsError> {
        let hostname = &self.settings.hostname;
        if mx_hosts.contains(hostname) {
            return Ok(true);
        }

        let parent = hostname.split_once('.').map_or("", |(_, parent)| parent);
        let wildcard = self.resolver.values(&format!("{UNUSED_LABEL}.{parent}"), Kind::A).await?;
        if wildcard.is_empty() {
            return Ok(false);
        }

        for host in mx_hosts {
            if self.resolver.values(&host, Kind::A).await?.iter().any(|address| wildcard.contains(address)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn zone(&self, name: &str) -> Result<Option<&DomainZone>, DnsError> {
        let zone = domain_of(self.settings, name).and_then(|domain| self.zones.get(domain));
        zone.map(|zone| zone.as_ref().map_err(DnsError::clone)).transpose()
    }

    async fn read(&self, name: &str, kind: Kind) -> Result<Vec<String>, DnsError> {
        match (self.zone(name)?, &self.writer) {
            // At a zone's origin, what a provider calls an alias stands beside the other records.
            (Some(zone), _) if kind == Kind::CNAME && name == zone.origin => Ok(Vec::new()),
            (Some(zone), Some(writer)) => writer.values(&zone.origin, name, kind).await,
            (Some(zone), None) => zone.source.values(name, kind).await,
            (None, _) => self.resolver.values(name, kind).await,
        }
    }

    /// Reads the values at an alias's target. The host's own address is read where it is written, because a resolver
    /// may still have the former one.
    async fn read_behind_alias(&self, target: &str, kind: Kind) -> Result<Vec<String>, DnsError> {
        if target == self.settings.hostname {
            let values = self.read(target, kind).await?;
            if !values.is_empty() {
                return Ok(values);
            }
        }
        self.resolver.values(target, kind).await
    }

    /// Reads the SPF records at these names, and all that they include. An unreadable record includes no other.
    async fn included(&self, mut names: Vec<String>) -> BTreeMap<String, String> {
        let mut included = BTreeMap::new();
        while let Some(name) = names.pop() {
            if included.len() < INCLUDED_MAX && !included.contains_key(&name) {
                let texts = self.resolver.values(&name, Kind::TXT).await.unwrap_or_default();
                let record = texts.into_iter().find(|text| spf::is_record(text)).unwrap_or_default();
                names.extend(spf::lookups(&record).1);
                included.insert(name, record);
            }
        }
        included
    }

    pub(super) async fn write(&self, planned: &PlannedRecord) -> anyhow::Result<()> {
        let name = planned.record.name.as_str();
        let (Some(zone), Some(writer)) = (self.zone(name)?, &self.writer) else {
            anyhow::bail!("no provider has this name");
        };
        for edit in &planned.edits {
            let place = (zone.origin.as_str(), name, library_kind(edit.kind));
            writer.change(place, edit.kind.ttl_s(), &edit.add, &edit.remove).await?;
        }
        Ok(())
    }

    /// Reads a record's TTL back, and lowers it if it is too long and the provider allows that.
    pub(super) async fn limit_ttl(&self, record: &WantedRecord) -> Result<(), DnsError> {
        let (Some(zone), Some(writer)) = (self.zone(&record.name)?, &self.writer) else { return Ok(()) };
        let set = (zone.origin.as_str(), record.name.as_str(), library_kind(record.kind));
        writer.limit_ttl(set, record.kind.ttl_s(), record.kind.ttl_max_s()).await
    }
}

fn mx_hosts(found: &FoundRecords) -> Vec<String> {
    let of_mx = found.iter().filter(|((_, kind), _)| *kind == RecordKind::Mx);
    of_mx.flat_map(|(_, values)| values.iter().flatten()).map(|value| mx_parts(value).1.to_owned()).collect()
}

/// The names that the wanted and the existing SPF records include.
fn included_names(wanted: &[WantedRecord], found: &FoundRecords) -> Vec<String> {
    let mut names = Vec::new();
    for record in wanted.iter().filter(|record| record.purpose == RecordPurpose::Spf) {
        let existing = found.get(&(record.name.clone(), RecordKind::Txt)).into_iter().flatten().flatten();
        let records = existing.chain(&record.values).filter(|text| spf::is_record(text));
        names.extend(records.flat_map(|text| spf::lookups(text).1));
    }
    names
}
