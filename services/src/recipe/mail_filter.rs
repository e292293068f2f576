//! The files that have the mail container sign, check and expire messages, and the keys that it makes for that.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use thermidor_model::mail::dkim::DkimPublic;
use thermidor_model::spec::{JunkSpec, MailSpec};

/// The program in the container that prints new keys.
pub const MAKE_KEYS: &str = "/usr/share/thermidor/features/filter/make-keys";

/// The lengths in base64 of a public RSA key of 2048 bits, and of either half of an Ed25519 key.
const RSA_PUBLIC_LEN: usize = 392;
const ED25519_LEN: usize = 44;

const PEM_LABEL: &str = "PRIVATE KEY";

/// The private halves of a [`DkimPublic`].
pub struct SigningKey {
    name: String,
    rsa: String,
    ed25519: String,
}

fn is_base64(text: &str) -> bool {
    text.len().is_multiple_of(4) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"+/=".contains(&b))
}

impl SigningKey {
    /// Reads what [`MAKE_KEYS`] has printed. The name is the month and a part of the key's hash, so that no resolver
    /// remembers another key under it. An error quotes nothing of the output.
    pub fn from_output(printed: &str, month: &str) -> Result<(Self, DkimPublic), &'static str> {
        let lines: Vec<&str> = printed.split_whitespace().collect();
        let [rsa, rsa_public, ed25519, ed25519_public] = lines[..] else {
            return Err("the container has not printed four keys");
        };
        let lengths = [rsa_public.len(), ed25519.len(), ed25519_public.len()];
        if lengths != [RSA_PUBLIC_LEN, ED25519_LEN, ED25519_LEN] || !lines.iter().all(|line| is_base64(line))
        {
            return Err("the container has printed something other than keys");
        }

        let name = format!("t{month}{}", &blake3::hash(rsa_public.as_bytes()).to_hex()[..4]);
        let public =
            DkimPublic { name: name.clone(), rsa: rsa_public.into(), ed25519: ed25519_public.into() };
        Ok((Self { name, rsa: rsa.into(), ed25519: ed25519.into() }, public))
    }

    pub fn to_secret(&self) -> String {
        format!("{} {}", self.rsa, self.ed25519)
    }

    pub fn from_secret(public: &DkimPublic, secret: &str) -> Option<Self> {
        let (rsa, ed25519) = secret.split_once(' ')?;
        Some(Self { name: public.name.clone(), rsa: rsa.into(), ed25519: ed25519.into() })
    }
}

/// Returns the filter's files. There are none without `dkim`, `spam_filter` and `expire`. With `dkim` and without a
/// key, mail waits to be signed.
pub fn files(settings: &MailSpec, key: Option<&SigningKey>) -> BTreeMap<String, String> {
    let features = &settings.features;
    let mut files: BTreeMap<String, String> = BTreeMap::new();
    for (folder, days) in [("Junk", features.junk.junk_days), ("Trash", features.junk.trash_days)] {
        if let Some(days) = days {
            files.entry("expiry".to_owned()).or_default().push_str(&format!("{folder} {days}\n"));
        }
    }

    if !features.dkim && !features.spam_filter {
        return files;
    }

    let mut filter = format!("domains={}\n", settings.all_domains().collect::<Vec<_>>().join(" "));
    if features.dkim {
        filter.push_str("dkim=yes\n");
    }
    if features.dkim
        && let Some(SigningKey { name, rsa, ed25519 }) = key
    {
        filter.push_str(&format!("key={name}\n"));
        files.insert(format!("dkim-{name}.rsa"), pem(rsa));
        // An older image, which may take the volume back, refuses to send without it.
        files.insert(format!("dkim-{name}.ed25519"), ed25519.clone());
    }

    if features.spam_filter {
        filter.push_str("spam_filter=yes\n");
        filter.push_str(&list_settings(&features.junk));
    }
    if let Some(resolver) = features.dns.as_ref().and_then(|dns| reachable_resolver(dns.resolver.as_deref()?))
    {
        filter.push_str(&format!("resolver={resolver}\n"));
    }

    files.insert("filter".to_owned(), filter);
    files
}

fn list_settings(junk: &JunkSpec) -> String {
    let (networks, senders): (Vec<&str>, Vec<&str>) =
        junk.forwarders.iter().map(String::as_str).partition(|entry| entry.contains('/'));
    let all: [(&str, Vec<&str>); 4] = [
        ("allow", junk.allow.iter().map(String::as_str).collect()),
        ("block", junk.block.iter().map(String::as_str).collect()),
        ("forwarders", senders),
        ("forwarder_networks", networks),
    ];
    let used = all.iter().filter(|(_, entries)| !entries.is_empty());
    used.map(|(key, entries)| format!("{key}={}\n", entries.join(" "))).collect()
}

fn pem(base64: &str) -> String {
    let lines: Vec<_> = base64.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN {PEM_LABEL}-----\n{}\n-----END {PEM_LABEL}-----\n", lines.join("\n"))
}

/// Returns the resolver's address if the container can use it. Rspamd takes no name for a resolver, and the radiator's
/// loopback is not the container's.
fn reachable_resolver(resolver: &str) -> Option<SocketAddr> {
    let without_port = || resolver.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, 53));
    resolver.parse::<SocketAddr>().ok().or_else(without_port).filter(|address| !address.ip().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{DnsSpec, RecipeSpec};
    use thermidor_model::testing::{box_volume, mail_on};

    fn printed() -> String {
        format!("c2VjcmV0\n{}\n{}=\n{}=\n", "R".repeat(392), "s".repeat(43), "E".repeat(43))
    }

    fn settings(dkim: bool, spam_filter: bool) -> MailSpec {
        let Some(RecipeSpec::Mail(mut settings)) = mail_on(box_volume()).recipe else { panic!("not mail") };
        settings.features.dkim = dkim;
        settings.features.spam_filter = spam_filter;
        settings
    }

    #[test]
    fn the_container_gets_the_keys_only_while_it_signs() {
        let (made, public) = SigningKey::from_output(&printed(), "202601").unwrap();
        let key = SigningKey::from_secret(&public, &made.to_secret()).unwrap();
        let name = &public.name;
        let domain = settings(true, true).domain;

        let signing = files(&settings(true, false), Some(&key));
        assert_eq!(signing["filter"], format!("domains={domain}\ndkim=yes\nkey={name}\n"));
        assert_eq!(signing[&format!("dkim-{name}.rsa")].lines().nth(1), Some("c2VjcmV0"));

        let checking = [("filter".to_owned(), format!("domains={domain}\nspam_filter=yes\n"))];
        assert_eq!(files(&settings(false, true), Some(&key)), BTreeMap::from(checking));
        assert_eq!(files(&settings(false, false), Some(&key)), BTreeMap::new());
    }

    #[test]
    fn the_lists_need_the_filter_and_expiry_does_not() {
        let mut settings = settings(false, true);
        settings.features.junk = JunkSpec {
            allow: ["a.example", "b@c.example"].map(String::from).into(),
            block: ["c.example".to_owned()].into(),
            forwarders: ["192.0.2.0/24", "d.example"].map(String::from).into(),
            junk_days: Some(30),
            trash_days: Some(7),
        };
        let lines = "allow=a.example b@c.example\nblock=c.example\nforwarders=d.example\n\
                     forwarder_networks=192.0.2.0/24\n";
        assert!(files(&settings, None)["filter"].ends_with(lines));

        settings.features.spam_filter = false;
        let expiry = [("expiry".to_owned(), "Junk 30\nTrash 7\n".to_owned())];
        assert_eq!(files(&settings, None), BTreeMap::from(expiry));
    }

    #[test]
    fn output_that_is_cut_or_has_more_in_it_is_no_key() {
        let whole = printed();
        for bad in [&whole[..whole.len() - 5], &format!("warning\n{whole}"), &whole.replace("c2", ";\""), ""]
        {
            assert!(SigningKey::from_output(bad, "202601").is_err(), "{bad}");
        }
    }

    #[test]
    fn only_a_resolver_that_the_container_can_reach_is_passed_on() {
        for (given, passed) in [
            ("192.168.1.2", Some("192.168.1.2:53")),
            ("[fd00::2]:5335", Some("[fd00::2]:5335")),
            ("127.0.0.1:5335", None),
            ("pi.hole", None),
        ] {
            let mut settings = settings(false, true);
            settings.features.dns = Some(DnsSpec { resolver: Some(given.into()), ..Default::default() });
            let files = files(&settings, None);
            assert_eq!(files["filter"].lines().find_map(|line| line.strip_prefix("resolver=")), passed);
        }
    }
}
