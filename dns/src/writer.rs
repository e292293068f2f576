//! Reads and changes records at a provider, value by value: what is not named stays.

use crate::providers::{self, SECRET_KEYS};
use crate::values::{of_record, to_record};
use crate::{DnsError, Kind, Resolver};
use dns_update::{DnsRecord, DnsUpdater};
use std::collections::BTreeMap;
use std::time::Duration;

/// With the pauses that a provider asks for.
const CALL_MAX: Duration = Duration::from_secs(90);

pub struct Writer {
    provider: String,
    client: DnsUpdater,
    secrets: Vec<String>,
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
        let client =
            providers::client(provider, keys, resolver).await?.map_err(|e| worded(provider, &secrets, &e))?;
        Ok(Self { provider: provider.to_owned(), client, secrets })
    }

    /// The values at exactly this name: no alias and no wildcard is followed, unless a name server does the latter.
    pub async fn values(&self, zone: &str, name: &str, kind: Kind) -> Result<Vec<String>, DnsError> {
        let mut values: Vec<String> =
            self.records(zone, name, kind).await?.iter().map(|record| of_record(zone, record)).collect();
        values.sort();
        Ok(values)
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

    /// Adds before it removes, so that a failure between the two leaves no name without a value.
    pub async fn change(
        &self,
        (zone, name, kind): (&str, &str, Kind),
        ttl_s: u32,
        add: &[String],
        remove: &[String],
    ) -> Result<(), DnsError> {
        let ttl_s = ttl_s.max(providers::ttl_min_s(&self.provider));
        let is_doomed = |record: &DnsRecord| remove.contains(&of_record(zone, record));
        let before = self.records(zone, name, kind).await?;
        let is_new = |value: &&String| !before.iter().any(|record| of_record(zone, record) == **value);
        let new =
            add.iter().filter(is_new).map(|value| to_record(kind, value)).collect::<Result<Vec<_>, _>>()?;
        let (doomed, mut goal): (Vec<_>, Vec<_>) = before.into_iter().partition(is_doomed);
        goal.extend(new.iter().cloned());
        // A name has one alias at most.
        if kind == Kind::CNAME && !new.is_empty() && !doomed.is_empty() {
            return self.call(self.client.set_rrset(name, kind, ttl_s, goal, zone)).await;
        }
        if !new.is_empty()
            && let Err(e) = self.call(self.client.add_to_rrset(name, kind, ttl_s, new, zone)).await
        {
            // Another radiator may have added the same just now.
            let now = self.values(zone, name, kind).await.unwrap_or_default();
            if !add.iter().all(|value| now.contains(value)) {
                return Err(e);
            }
        }
        if !doomed.is_empty() {
            self.call(self.client.remove_from_rrset(name, kind, doomed, zone)).await?;
            // A text that is stored in other pieces than ours is not recognised, and stays.
            if self.records(zone, name, kind).await?.iter().any(is_doomed) {
                self.call(self.client.set_rrset(name, kind, ttl_s, goal, zone)).await?;
            }
        }
        Ok(())
    }

    async fn records(&self, zone: &str, name: &str, kind: Kind) -> Result<Vec<DnsRecord>, DnsError> {
        self.call(self.client.list_rrset(name, kind, zone)).await
    }

    /// The call is boxed, for it has room for that of any provider.
    fn call<T>(
        &self,
        call: impl Future<Output = dns_update::Result<T>>,
    ) -> impl Future<Output = Result<T, DnsError>> {
        let call = Box::pin(call);
        async move {
            match tokio::time::timeout(CALL_MAX, call).await {
                Ok(result) => result.map_err(|e| worded(&self.provider, &self.secrets, &e)),
                Err(_) => Err(DnsError::new(format!("{} does not answer", self.provider))),
            }
        }
    }
}

/// Some providers take the secret in the URL, and the library's errors quote that.
fn worded(provider: &str, secrets: &[String], error: &dns_update::Error) -> DnsError {
    if matches!(error, dns_update::Error::Unauthorized) {
        return DnsError::new(format!("{provider} refuses the login: check the secrets under `dns:`"));
    }
    let text = secrets.iter().fold(error.to_string(), |text, secret| text.replace(secret, "***"));
    let words: Vec<&str> = text.split(' ').map(|word| word.split('?').next().unwrap_or_default()).collect();
    DnsError::new(format!("{provider}: {}", words.join(" ")))
}
