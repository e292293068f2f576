//! Makes the client of a provider from its keys in home.yaml.

use crate::{DnsError, Resolver};
use base64::Engine as _;
use dns_update::{DnsUpdater as Updater, TsigAlgorithm};
use std::collections::BTreeMap;
use std::time::Duration;

const LIMIT: Option<Duration> = Some(Duration::from_secs(20));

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
        "bunny" => Updater::new_bunny(key("token")?, LIMIT),
        "cloudflare" => Updater::new_cloudflare(key("token")?, LIMIT),
        "desec" => Updater::new_desec(key("token")?, LIMIT),
        "digitalocean" => Updater::new_digitalocean(key("token")?, LIMIT),
        "dnsimple" => Updater::new_dnsimple(key("token")?, key("account")?, LIMIT),
        "domeneshop" => Updater::new_domeneshop(key("key")?, key("secret")?, LIMIT),
        "dynu" => Updater::new_dynu(key("token")?, LIMIT),
        "gandi" => Updater::new_gandiv5(key("token")?, LIMIT),
        "godaddy" => Updater::new_godaddy(key("key")?, key("secret")?, LIMIT),
        "hetzner" => Updater::new_hetzner(key("token")?, LIMIT),
        "hostingde" => Updater::new_hostingde(key("token")?, LIMIT),
        "hostinger" => Updater::new_hostinger(key("token")?, LIMIT),
        "infomaniak" => Updater::new_infomaniak(key("token")?, LIMIT),
        "inwx" => Updater::new_inwx(key("user")?, key("password")?, false, LIMIT),
        "ionos" => Updater::new_ionos(key("token")?, LIMIT),
        "linode" => Updater::new_linode(key("token")?, LIMIT),
        "mythicbeasts" => Updater::new_mythicbeasts(key("key")?, key("secret")?, LIMIT),
        "namecom" => Updater::new_namedotcom(key("user")?, key("token")?, LIMIT),
        "namesilo" => Updater::new_namesilo(key("token")?, LIMIT),
        "netcup" => Updater::new_netcup(key("customer")?, key("key")?, key("password")?, LIMIT),
        "porkbun" => Updater::new_porkbun(key("key")?, key("secret")?, LIMIT),
        "powerdns" => Updater::new_pdns(key("token")?, Some(key("url")?), None::<&str>, LIMIT),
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
        "scaleway" => Updater::new_scaleway(key("token")?, LIMIT),
        "spaceship" => Updater::new_spaceship(key("key")?, key("secret")?, LIMIT),
        "vultr" => Updater::new_vultr(key("token")?, LIMIT),
        _ => return Err(DnsError::new(format!("this version knows no DNS provider `{provider}`"))),
    })
}
