//! Reads and changes records at a DNS provider, through the `dns_update` library. A change names the values to add and
//! to remove; all others stay. Each change is read back.
//!
//! Values are *listed* by the provider's API, and *published* by the zone's name servers.

use crate::providers::{self, SECRET_KEYS};
use crate::quirks;
use crate::values::{of_record, to_record};
use crate::{DnsError, Kind, Resolver};
use dns_update::{DnsRecord, DnsUpdater};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a call to a provider may take, including the delays that the provider asks for.
const CALL_TIMEOUT: Duration = Duration::from_secs(90);

/// The delays before each reading of what was just written. A provider may take a moment to show it.
const READ_BACK_DELAYS: [Duration; 4] =
    [Duration::ZERO, Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];

/// A zone, a name in it, and a type of record.
type RecordSet<'a> = (&'a str, &'a str, Kind);

pub struct Writer {
    provider: String,
    client: DnsUpdater,
    secrets: Vec<String>,
    resolver: Resolver,
}

impl Writer {
    /// `keys` has the values of the provider's keys, those of secrets too.
    pub async fn new(
        provider: &str,
        keys: &BTreeMap<String, String>,
        resolver: &Resolver,
    ) -> Result<Self, DnsError> {
        let secrets =
            SECRET_KEYS.iter().filter_map(|name| keys.get(*name)).map(|value| value.trim().to_owned());
        let secrets: Vec<String> = secrets.filter(|value| !value.is_empty()).collect();
        let client = providers::client(provider, keys, resolver)
            .await?
            .map_err(|e| without_secrets(provider, &secrets, &e))?;
        Ok(Self { provider: provider.to_owned(), client, secrets, resolver: resolver.clone() })
    }

    /// Returns the values at exactly this name. No alias is followed, and no wildcard unless the provider is a plain
    /// name server. Where the library misreads this provider, the values come from the zone's name servers.
    pub async fn values(&self, zone: &str, name: &str, kind: Kind) -> Result<Vec<String>, DnsError> {
        let set = (zone, name, kind);
        if quirks::shifts_fields(&self.provider, kind) {
            return self.published(set).await;
        }
        let listed = self.listed(set).await?;
        if listed.is_empty() && self.may_miss(set) { self.published(set).await } else { Ok(listed) }
    }

    /// Tries the login. A provider that lists no MX where `public` sees one does not host the zone, or is misread.
    pub async fn ensure_lists(&self, zone: &str, public: &Resolver) -> Result<(), DnsError> {
        if self.values(zone, zone, Kind::MX).await?.is_empty()
            && !public.values(zone, Kind::MX).await?.is_empty()
        {
            return Err(DnsError::new(format!(
                "{} lists no MX record of {zone}, but the internet sees one: name the provider of its name servers, or \
                 write `dns: manual`. If you have just deleted it, try again later",
                self.provider
            )));
        }
        Ok(())
    }

    /// Fails unless the provider then lists all of `add` and none of `remove`.
    pub async fn change(
        &self,
        set: RecordSet<'_>,
        ttl_s: u32,
        add: &[String],
        remove: &[String],
    ) -> Result<(), DnsError> {
        let ttl_s = ttl_s.max(quirks::ttl_min_s(&self.provider));
        if quirks::shifts_fields(&self.provider, set.2) {
            return self.change_shifted(set, ttl_s, add, remove).await;
        }
        self.add_and_remove(set, ttl_s, add, remove).await?;

        let from_wildcard = if add.is_empty() { self.wildcard_values(set).await? } else { Vec::new() };
        self.read_back(set, |listed| {
            let has_stayed = |value: &String| listed.contains(value) && !from_wildcard.contains(value);
            add.iter().all(|value| listed.contains(value)) && !remove.iter().any(has_stayed)
        })
        .await
    }

    /// Fails if the name servers publish these records with a TTL above `ttl_max_s`. The TTL of address records is
    /// first lowered to `ttl_s`, if the provider allows it. Records that are not published yet pass.
    pub async fn limit_ttl(&self, set: RecordSet<'_>, ttl_s: u32, ttl_max_s: u32) -> Result<(), DnsError> {
        let (zone, name, kind) = set;
        let source = self.resolver.at_source(zone).await;
        let mut published_s = source.ttl_s(name, kind).await?.unwrap_or(0);
        if published_s > ttl_max_s && self.lower_ttl(set, ttl_s).await? {
            for delay in READ_BACK_DELAYS {
                tokio::time::sleep(delay).await;
                published_s = source.ttl_s(name, kind).await?.unwrap_or(0);
                if published_s <= ttl_max_s {
                    break;
                }
            }
        }

        if published_s <= ttl_max_s {
            return Ok(());
        }
        Err(DnsError::new(format!(
            "{} publishes it with a TTL of {published_s} s, so a change would take that long to be seen: set the TTL of \
             the record or of its zone to {ttl_s} s there, and give its name servers some minutes",
            self.provider
        )))
    }

    /// Lowers the TTL of addresses, and returns whether it could try. Other records may share their set with values
    /// that are not ours.
    async fn lower_ttl(&self, (zone, name, kind): RecordSet<'_>, ttl_s: u32) -> Result<bool, DnsError> {
        if !matches!(kind, Kind::A | Kind::AAAA) || !quirks::can_change_ttl(&self.provider) {
            return Ok(false);
        }
        let records = self.records(zone, name, kind).await?;
        if records.is_empty() {
            return Ok(false);
        }

        let ttl_s = ttl_s.max(quirks::ttl_min_s(&self.provider));
        self.call(self.client.set_rrset(name, kind, ttl_s, records, zone)).await?;
        Ok(true)
    }

    /// Adds before it removes, so that a failure between the two leaves no name without a value.
    async fn add_and_remove(
        &self,
        set: RecordSet<'_>,
        ttl_s: u32,
        add: &[String],
        remove: &[String],
    ) -> Result<(), DnsError> {
        let (zone, name, kind) = set;
        let before = self.records(zone, name, kind).await?;
        if before.is_empty() && self.may_miss(set) && !self.published(set).await?.is_empty() {
            return Err(DnsError::new(format!(
                "the home can't change the records of {zone} itself at {}: enter this one by hand",
                self.provider
            )));
        }

        let is_obsolete = |record: &DnsRecord| remove.contains(&of_record(zone, record));
        let is_new = |value: &&String| !before.iter().any(|record| of_record(zone, record) == **value);
        let new =
            add.iter().filter(is_new).map(|value| to_record(kind, value)).collect::<Result<Vec<_>, _>>()?;
        let (obsolete, mut goal): (Vec<_>, Vec<_>) = before.into_iter().partition(is_obsolete);
        goal.extend(new.iter().cloned());

        // A name has one alias at most.
        if kind == Kind::CNAME && !new.is_empty() && !obsolete.is_empty() {
            return self.call(self.client.set_rrset(name, kind, ttl_s, goal, zone)).await;
        }

        if !new.is_empty()
            && let Err(e) = self.call(self.client.add_to_rrset(name, kind, ttl_s, new, zone)).await
        {
            // Another radiator may have added the same just now.
            let now = self.listed(set).await.unwrap_or_default();
            if !add.iter().all(|value| now.contains(value)) {
                return Err(e);
            }
        }

        if !obsolete.is_empty() {
            self.call(self.client.remove_from_rrset(name, kind, obsolete, zone)).await?;
            // A text that is stored in other chunks than ours is not recognised, and stays.
            if self.records(zone, name, kind).await?.iter().any(is_obsolete) {
                self.call(self.client.set_rrset(name, kind, ttl_s, goal, zone)).await?;
            }
        }
        Ok(())
    }

    /// Changes SRV records at a provider whose listing the library misreads (see [`quirks::shifts_fields`]). The set
    /// is replaced in one request. Only the records' numbers can be read back, not their hosts.
    async fn change_shifted(
        &self,
        set: RecordSet<'_>,
        ttl_s: u32,
        add: &[String],
        remove: &[String],
    ) -> Result<(), DnsError> {
        let (zone, name, kind) = set;
        let mut goal = self.published(set).await?;
        goal.retain(|value| !remove.contains(value) && !add.contains(value));
        goal.extend_from_slice(add);

        let records = goal.iter().map(|value| to_record(kind, value)).collect::<Result<Vec<_>, _>>()?;
        self.call(self.client.set_rrset(name, kind, ttl_s, records, zone)).await?;
        self.read_back(set, |listed| {
            let is_listed = |value: &String| {
                listed.iter().any(|it| quirks::numbers_of_shifted(it) == quirks::numbers_of_written(value))
            };
            listed.len() == goal.len() && goal.iter().all(is_listed)
        })
        .await
    }

    async fn read_back(
        &self,
        set: RecordSet<'_>,
        is_as_written: impl Fn(&[String]) -> bool,
    ) -> Result<(), DnsError> {
        let mut listed = Vec::new();
        for delay in READ_BACK_DELAYS {
            tokio::time::sleep(delay).await;
            listed = self.listed(set).await?;
            if is_as_written(&listed) {
                return Ok(());
            }
        }

        let found =
            if listed.is_empty() { "nothing".to_owned() } else { format!("`{}`", listed.join("`, `")) };
        Err(DnsError::new(format!("{} has accepted the change, but then lists {found}", self.provider)))
    }

    /// What is listed at a name that has no records of its own.
    async fn wildcard_values(&self, (zone, name, kind): RecordSet<'_>) -> Result<Vec<String>, DnsError> {
        match name.split_once('.') {
            Some((_, parent)) if name != zone && quirks::follows_wildcards(&self.provider) => {
                self.listed((zone, &format!("*.{parent}"), kind)).await
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Whether the library may find no records at this name although there are some.
    fn may_miss(&self, (zone, name, _): RecordSet<'_>) -> bool {
        name == zone && quirks::may_miss_apex(&self.provider)
    }

    async fn published(&self, (zone, name, kind): RecordSet<'_>) -> Result<Vec<String>, DnsError> {
        self.resolver.at_source(zone).await.values(name, kind).await
    }

    async fn listed(&self, (zone, name, kind): RecordSet<'_>) -> Result<Vec<String>, DnsError> {
        let mut values: Vec<String> =
            self.records(zone, name, kind).await?.iter().map(|record| of_record(zone, record)).collect();
        values.sort();
        Ok(values)
    }

    async fn records(&self, zone: &str, name: &str, kind: Kind) -> Result<Vec<DnsRecord>, DnsError> {
        self.call(self.client.list_rrset(name, kind, zone)).await
    }

    /// Awaits a call to the provider with a timeout. The future is boxed, because it is as large as that of any
    /// provider.
    fn call<T>(
        &self,
        call: impl Future<Output = dns_update::Result<T>>,
    ) -> impl Future<Output = Result<T, DnsError>> {
        let call = Box::pin(call);
        async move {
            match tokio::time::timeout(CALL_TIMEOUT, call).await {
                Ok(result) => result.map_err(|e| without_secrets(&self.provider, &self.secrets, &e)),
                Err(_) => Err(DnsError::new(format!("{} does not answer", self.provider))),
            }
        }
    }
}

/// Describes an error without the secrets. Some providers take one in the URL, which the library's errors quote.
fn without_secrets(provider: &str, secrets: &[String], error: &dns_update::Error) -> DnsError {
    if matches!(error, dns_update::Error::Unauthorized) || quirks::is_refused_key(error) {
        return DnsError::new(format!("{provider} refuses the login: check the secrets under `dns:`"));
    }
    let text = secrets.iter().fold(error.to_string(), |text, secret| text.replace(secret, "***"));
    let parts: Vec<&str> = text.split(' ').map(|word| word.split('?').next().unwrap_or_default()).collect();
    DnsError::new(format!("{provider}: {}", parts.join(" ")))
}
