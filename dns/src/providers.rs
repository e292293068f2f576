//! Makes the client of a provider from its keys in home.yaml.

use crate::{DnsError, Resolver};
use base64::Engine as _;
use dns_update::{DnsUpdater as Updater, TsigAlgorithm};
use std::collections::BTreeMap;
use std::time::Duration;

const TIMEOUT: Option<Duration> = Some(Duration::from_secs(20));

/// The keys whose values no error may show.
pub(crate) const SECRET_KEYS: [&str; 4] = ["token", "key", "secret", "password"];

pub(crate) async fn client(
    provider: &str,
    keys: &BTreeMap<String, String>,
    resolver: &Resolver,
) -> Result<dns_update::Result<Updater>, DnsError> {
    let optional = |name: &str| keys.get(name).map(|value| value.trim());
    let key = |name: &str| {
        optional(name).ok_or_else(|| DnsError::new(format!("{provider} needs `{name}` under `dns:`")))
    };

    Ok(match provider {
        "bunny" => Updater::new_bunny(key("token")?, TIMEOUT),
        "cloudflare" => Updater::new_cloudflare(key("token")?, TIMEOUT),
        "desec" => Updater::new_desec(key("token")?, TIMEOUT),
        "digitalocean" => Updater::new_digitalocean(key("token")?, TIMEOUT),
        "dnsimple" => Updater::new_dnsimple(key("token")?, key("account")?, TIMEOUT),
        "domeneshop" => Updater::new_domeneshop(key("key")?, key("secret")?, TIMEOUT),
        "dynu" => Updater::new_dynu(key("token")?, TIMEOUT),
        "gandi" => Updater::new_gandiv5(key("token")?, TIMEOUT),
        "godaddy" => Updater::new_godaddy(key("key")?, key("secret")?, TIMEOUT),
        "hetzner" => Updater::new_hetzner(key("token")?, TIMEOUT),
        "hostingde" => Updater::new_hostingde(key("token")?, TIMEOUT),
        "hostinger" => Updater::new_hostinger(key("token")?, TIMEOUT),
        "infomaniak" => Updater::new_infomaniak(key("token")?, TIMEOUT),
        "inwx" => Updater::new_inwx(key("user")?, key("password")?, false, TIMEOUT),
        "ionos" => Updater::new_ionos(key("token")?, TIMEOUT),
        "linode" => Updater::new_linode(key("token")?, TIMEOUT),
        "mythicbeasts" => Updater::new_mythicbeasts(key("key")?, key("secret")?, TIMEOUT),
        "namecom" => Updater::new_namedotcom(key("user")?, key("token")?, TIMEOUT),
        "namesilo" => Updater::new_namesilo(key("token")?, TIMEOUT),
        "netcup" => Updater::new_netcup(key("customer")?, key("key")?, key("password")?, TIMEOUT),
        "porkbun" => Updater::new_porkbun(key("key")?, key("secret")?, TIMEOUT),
        "powerdns" => Updater::new_pdns(key("token")?, Some(key("url")?), None::<&str>, TIMEOUT),
        "rfc2136" => {
            let algorithm = match optional("algorithm").unwrap_or("hmac-sha256") {
                "hmac-sha256" => TsigAlgorithm::HmacSha256,
                "hmac-sha384" => TsigAlgorithm::HmacSha384,
                "hmac-sha512" => TsigAlgorithm::HmacSha512,
                _ => return Err(DnsError::new("`algorithm` is hmac-sha256, hmac-sha384 or hmac-sha512")),
            };
            let secret = base64::engine::general_purpose::STANDARD.decode(key("key")?);
            let secret =
                secret.map_err(|_| DnsError::new("`key` must be the TSIG secret alone, in Base64"))?;

            let server = resolver.server(key("server")?).await?;
            let name = format!("{}.", key("key_name")?.trim_end_matches('.'));
            Updater::new_rfc2136_tsig(format!("tcp://{server}"), name, secret, algorithm)
        }
        "scaleway" => Updater::new_scaleway(key("token")?, TIMEOUT),
        "spaceship" => Updater::new_spaceship(key("key")?, key("secret")?, TIMEOUT),
        "vultr" => Updater::new_vultr(key("token")?, TIMEOUT),
        _ => return Err(DnsError::new(format!("this version knows no DNS provider `{provider}`"))),
    })
}
