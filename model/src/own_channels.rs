//! Notification channels that lead through the home itself, and so can't report that it is down.

use crate::spec::{EnvValue, HomeSpec, NotifyUrl, RecipeSpec, SecretName, with_same_server};
use crate::state::{Role, State};
use std::net::IpAddr;
use url::Url;

impl HomeSpec {
    /// Whether a message can arrive while the home's services are down. `own_secrets` are the
    /// [`Self::own_secret_channels`].
    pub fn notifies_from_outside(&self, state: &State, own_secrets: &[&str]) -> bool {
        let mut channels = self.channel_hosts().into_iter();
        channels.any(|(key, host)| {
            !own_secrets.contains(&key) && self.own_channel_warning(state, key, host).is_none()
        })
    }

    /// The keys of the channels whose secret URL leads to the home itself.
    pub fn own_secret_channels(
        &self,
        state: &State,
        open: impl Fn(&SecretName) -> Option<String>,
    ) -> Vec<&'static str> {
        let is_own = |channel: &NotifyUrl| {
            let EnvValue::Secret(name) = &channel.url else { return false };
            open(name).is_some_and(|url| host_of(&url).is_some_and(|host| self.is_own_host(state, &host)))
        };
        let urls = self.notify.iter().flat_map(|notify| notify.urls());
        urls.filter(|(key, url)| *key != "heartbeat" && is_own(url)).map(|(key, _)| key).collect()
    }

    pub fn own_channel_warnings(&self, state: &State) -> Vec<String> {
        let channels = self.channel_hosts().into_iter();
        channels.filter_map(|(key, host)| self.own_channel_warning(state, key, host)).collect()
    }

    fn own_channel_warning(&self, state: &State, key: &str, host: Option<String>) -> Option<String> {
        if let Some(host) = host.filter(|host| self.is_own_host(state, host)) {
            return Some(format!(
                "`notify.{key}` can't report that this home is down, because {host} is the home itself"
            ));
        }

        let recipients = &self.notify.as_ref()?.to;
        if key != "smtp" || recipients.is_empty() || !recipients.iter().all(|it| self.is_own_mailbox(it)) {
            return None;
        }
        Some(format!(
            "`notify.to` can't report that this home is down, because the home itself receives the mail for {}",
            recipients.join(", ")
        ))
    }

    fn is_own_mailbox(&self, address: &str) -> bool {
        let Some((_, domain)) = address.rsplit_once('@') else { return false };
        self.services.values().any(|service| match &service.recipe {
            Some(RecipeSpec::Mail(mail)) => mail.all_domains().any(|own| own.eq_ignore_ascii_case(domain)),
            _ => false,
        })
    }

    /// Returns the key of each channel that carries messages, with its host unless the URL is a secret.
    fn channel_hosts(&self) -> Vec<(&'static str, Option<String>)> {
        let Some(notify) = &self.notify else { return Vec::new() };
        let urls =
            notify.urls().filter(|(key, _)| *key != "heartbeat").map(|(key, url)| (key, plain_host(url)));
        notify.smtp.iter().map(|smtp| ("smtp", Some(smtp.host.clone()))).chain(urls).collect()
    }

    pub fn is_own_host(&self, state: &State, host: &str) -> bool {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return ip.is_loopback()
                || self.address.as_ref().is_some_and(|address| address.ip == ip)
                || state.members.values().any(|it| it.role == Role::Radiator && it.address.ip() == ip);
        }

        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let mut recipes = self.services.values().filter_map(|service| service.recipe.as_ref());
        recipes.any(|recipe| matches!(recipe, RecipeSpec::Mail(mail) if mail.hostname == host))
            || host == "localhost"
            || self.web_names().iter().any(|(_, name)| *name == host)
            || self.page.as_ref().is_some_and(|page| page.names.contains(&host))
            || self.radiators.contains_key(host.trim_end_matches(".local"))
            || host.strip_suffix(".local") == Some(self.home.as_str())
    }
}

fn plain_host(channel: &NotifyUrl) -> Option<String> {
    let EnvValue::Plain(url) = &channel.url else { return None };
    host_of(with_same_server(url))
}

/// Returns the host of a URL, parsed in the same way as by the client that sends the message.
fn host_of(url: &str) -> Option<String> {
    let url = Url::parse(url.trim()).ok()?;
    Some(url.host_str()?.trim_matches(['[', ']']).to_owned())
}
