//! Where a URL from the web page may lead. The daemon calls it as root, so it must not reach what trusts this machine.

use anyhow::{Context as _, anyhow, ensure};
use reqwest::Url;
use std::net::{IpAddr, SocketAddr};

/// The URL of a topic of ntfy, which takes a token as the password of a user without a name.
pub fn of_topic(typed: &str, token: Option<&str>) -> anyhow::Result<Url> {
    let invalid_url = || anyhow!("the address must be that of a topic, such as `https://ntfy.sh/my-topic`");
    // ntfy's apps show a topic without its scheme.
    let scheme = if typed.contains("://") { "" } else { "https://" };
    let is_topic = |url: &Url| ["http", "https"].contains(&url.scheme()) && url.path() != "/";
    let mut url = Url::parse(&format!("{scheme}{typed}")).ok().filter(is_topic).ok_or_else(invalid_url)?;

    if token.is_some() {
        url.set_username("").and_then(|()| url.set_password(token)).map_err(|()| invalid_url())?;
    }
    Ok(url)
}

/// Returns the URL's host, without the brackets of an IPv6 address.
pub fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// Returns the addresses of the URL's host that may be called. Their port is 0, which leaves the URL's port in force.
pub async fn addresses(url: &Url) -> anyhow::Result<Vec<SocketAddr>> {
    let host = host(url);
    let resolved = tokio::net::lookup_host((host, 0)).await.with_context(|| format!("can't find {host}"))?;
    let allowed = Vec::from_iter(resolved.filter(|address| is_allowed(address.ip())));
    ensure!(!allowed.is_empty(), "{host} is a loopback or link-local address, which the page may not use");
    Ok(allowed)
}

/// Linux takes the unspecified address for loopback.
fn is_allowed(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_link_local || ip.is_loopback() || ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_link_local_addresses_are_refused_in_every_spelling() {
        let is_accepted = |typed: &str| {
            let url = of_topic(&format!("http://{typed}/topic"), None).unwrap();
            is_allowed(host(&url).parse().unwrap())
        };
        let loopback =
            "127.0.0.1 127.9 2130706433 0x7f.1 a.example@127.0.0.1 0 [::] [::1] [::ffff:127.0.0.1]";
        for typed in loopback.split(' ').chain(["169.254.7.7", "[::ffff:169.254.7.7]", "[fe80::7]"]) {
            assert!(!is_accepted(typed), "{typed}");
        }
        assert_eq!(
            ["192.168.1.9:8080", "203.0.113.9", "[fd00::9]", "[2001:db8::9]"].map(is_accepted),
            [true; 4]
        );
    }

    #[test]
    fn a_topic_carries_its_token_and_nothing_else_is_taken() {
        assert_eq!(of_topic("ntfy.example/a", None).unwrap().as_str(), "https://ntfy.example/a");
        assert_eq!(of_topic("http://b:c@nas/a", Some("tk_1")).unwrap().as_str(), "http://:tk_1@nas/a");
        for typed in ["", "topic", "https://ntfy.example/", "file:///a"] {
            assert!(of_topic(typed, None).is_err(), "{typed}");
        }
    }
}
