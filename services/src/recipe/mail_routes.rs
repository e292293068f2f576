//! Makes the files that tell the mail container which relays to send through, and whose mail to *hold*: a home keeps
//! a friend's mail while the friend is offline. `services/mail/features/relay.sh` and `holding.sh` read the files.

use ring::digest::{SHA256, digest};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::mail::MailRecords;
use thermidor_model::mail::holding::{CHUNK_BYTES, HoldOrder, HoldRequest, opening_key, sealing_key};
use thermidor_model::name::HomeName;
use thermidor_model::spec::{MailSpec, RelayLogin, RelayUse};

/// The mark in the queue on mail that a server does not take from this home's address.
pub const ADDRESS_REFUSED: &str = "this address is refused: ";

/// The mark on mail that waits for a relay.
pub const RELAY_FAILS: &str = "the relay does not take it: ";

/// The room for each friend's mail.
const ROOM_KIB: u64 = 1 << 20;

type RouteFiles = BTreeMap<String, String>;

/// What decides where a service's mail goes.
pub struct MailRoutes<'a> {
    pub settings: &'a MailSpec,
    pub records: &'a MailRecords,
    pub is_friend: &'a dyn Fn(&HomeName) -> bool,
    /// Opens a secret.
    pub secret: &'a dyn Fn(&str) -> Option<String>,
}

impl MailRoutes<'_> {
    pub fn files(&self) -> BTreeMap<String, String> {
        let mut files = RouteFiles::new();
        // An older image, which runs until the new one is built, uses no relay without this file.
        if !self.settings.features.relays.is_empty() {
            add_line(&mut files, "sending", "on");
        }

        let held = self.add_holding_for_friends(&mut files);
        self.add_holding_by_friends(&mut files);
        self.add_relays(&mut files, &held);
        files
    }

    fn add_relays(&self, files: &mut RouteFiles, held: &BTreeSet<String>) {
        let relays = &self.settings.features.relays;
        let has_all = relays.iter().any(|relay| relay.used_for == RelayUse::All);
        let mut routes: BTreeMap<&str, String> = BTreeMap::new();
        for (number, relay) in (1_usize..).zip(relays) {
            let name = format!("relay-{number}");
            let nexthop = format!("[{}]:{}", relay.host, relay.port);
            let mut route = format!("{name}:{nexthop}");
            // A bad password must not keep the service from starting.
            match relay.login.as_ref().map(|login| self.login(login)) {
                Some(Some(login)) => add_line(files, &format!("{name}.login"), &format!("{nexthop} {login}")),
                Some(None) => {
                    route = format!(
                        "retry:4.7.0 {RELAY_FAILS}the password for {} is missing or has a line break, or the user \
                         has a colon",
                        relay.host
                    );
                }
                None => {}
            }

            if let Some(root) = &relay.root_pem {
                add_line(files, &format!("{name}.pem"), root);
            }
            let used_for = match &relay.used_for {
                RelayUse::All => "all",
                RelayUse::Refused if has_all => "nothing",
                RelayUse::Refused => {
                    for domain in self.records.relays.relayed() {
                        routes.entry(domain).or_insert_with(|| route.clone());
                    }
                    "refused"
                }
                RelayUse::Domains(domains) => {
                    routes.extend(domains.iter().map(|domain| (domain.as_str(), route.clone())));
                    "domains"
                }
            };

            add_line(files, "relays", &format!("{name} {used_for} {nexthop} {route}"));
            files.entry("relay-transport".to_owned()).or_default();
        }

        for (domain, route) in routes {
            if !held.contains(domain) && self.settings.all_domains().all(|own| own != domain) {
                add_line(files, "relay-transport", &format!("{domain} {route}"));
            }
        }
    }

    /// Returns `USER:PASSWORD`, or `None` if the password is missing or the file's format can't hold the login.
    fn login(&self, login: &RelayLogin) -> Option<String> {
        let line = format!("{}:{}", login.user, (self.secret)(&login.password.0)?);
        (!login.user.contains(':') && !line.contains(char::is_control)).then_some(line)
    }

    /// Adds the files for the mail that this home holds for friends, and returns the domains that are held. Mail for a
    /// friend's other domains is put off, never refused.
    fn add_holding_for_friends(&self, files: &mut RouteFiles) -> BTreeSet<String> {
        let holding = &self.records.holding;
        // Each domain maps to the friend for whom it is held, or to `None` while it is not accepted.
        let mut domains: BTreeMap<&str, Option<&HomeName>> = BTreeMap::new();
        for (friend, held) in &holding.holds_for {
            let HoldOrder { hostname, mailbox, chunk_bytes, recipients, .. } = &held.order;
            add_line(files, "hold-homes", &format!("{friend} {hostname} {mailbox} {chunk_bytes} {ROOM_KIB}"));
            files.entry("hold-domains".to_owned()).or_default();
            for hash in recipients {
                add_line(files, "hold-recipients", &format!("{friend} {hash}"));
            }

            let mut taken = BTreeSet::new();
            if let Some(key) = (self.secret)(&sealing_key(friend))
                && (self.is_friend)(friend)
            {
                add_line(files, &format!("hold-{friend}.key"), &key);
                taken = holding.held_domains(self.settings, friend);
            }
            for domain in &held.order.domains {
                let holder = domains.entry(domain.as_str()).or_default();
                if holder.is_none() && taken.contains(domain) {
                    *holder = Some(friend);
                }
            }
        }

        domains.retain(|domain, _| self.settings.all_domains().all(|own| own != *domain));
        for (domain, friend) in &domains {
            add_line(files, "hold-domains", &format!("{domain} {}", friend.map_or("-", HomeName::as_str)));
        }
        domains
            .into_iter()
            .filter(|(_, friend)| friend.is_some())
            .map(|(domain, _)| domain.to_owned())
            .collect()
    }

    fn add_holding_by_friends(&self, files: &mut RouteFiles) {
        let friends: BTreeSet<&HomeName> =
            self.records.holding.held_by.keys().chain(&self.settings.features.held_by).collect();
        for friend in friends.into_iter().filter(|friend| (self.is_friend)(friend)) {
            let Some(keys) = (self.secret)(&opening_key(friend)) else { continue };
            let Some(public) = public_key(&keys) else { continue };
            add_line(files, "held-mailboxes", &format!("{} {friend}", mailbox(public)));
            add_line(files, &format!("held-{friend}.key"), &keys);
        }
    }
}

fn add_line(files: &mut RouteFiles, name: &str, line: &str) {
    files.entry(name.to_owned()).or_default().extend([line, "\n"]);
}

/// The public half in what `age-keygen` has printed.
fn public_key(keys: &str) -> Option<&str> {
    keys.lines().find_map(|line| line.strip_prefix("# public key: "))
}

/// The name of a home's mailbox at the friend who holds its mail.
fn mailbox(public_key: &str) -> String {
    blake3::hash(public_key.as_bytes()).to_hex()[..32].to_owned()
}

/// What a friend is asked to hold; `None` if `keys` is not what `age-keygen` prints.
pub fn hold_request(settings: &MailSpec, addresses: &BTreeSet<String>, keys: &str) -> Option<HoldRequest> {
    let key = public_key(keys)?;
    let mailbox = mailbox(key);
    let hash = |address: &String| -> String {
        let hash = digest(&SHA256, format!("{mailbox} {}", address.to_ascii_lowercase()).as_bytes());
        hex::encode(hash)
    };

    let recipients = addresses.iter().map(hash).collect();
    let order = HoldOrder {
        hostname: settings.hostname.clone(),
        mailbox,
        // Base64 adds a good third.
        chunk_bytes: (settings.message_max_bytes / 2).clamp(*CHUNK_BYTES.start(), *CHUNK_BYTES.end()),
        domains: settings.all_domains().map(str::to_owned).collect(),
        recipients,
    };
    Some(HoldRequest { order, key: key.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::mail::holding::HeldHome;
    use thermidor_model::spec::{RelaySpec, SecretName};

    fn settings(domain: &str) -> MailSpec {
        MailSpec {
            domain: domain.into(),
            hostname: format!("mail.{domain}"),
            accounts: BTreeMap::new(),
            message_max_bytes: 100_000,
            certificate: None,
            probe_interval_s: 300,
            features: Box::default(),
        }
    }

    fn files(settings: &MailSpec, records: &MailRecords, secret: &str) -> RouteFiles {
        MailRoutes { settings, records, is_friend: &|_| true, secret: &|_| Some(secret.to_owned()) }.files()
    }

    #[test]
    fn a_relay_gets_the_refusing_domains_but_none_that_is_own_or_held() {
        let mut own = settings("example.org");
        let mut records = MailRecords::default();
        assert_eq!(files(&own, &records, ""), RouteFiles::new());

        own.features.relays.push(RelaySpec {
            host: "smtp.example.net".into(),
            port: 587,
            login: Some(RelayLogin { user: "marie".into(), password: SecretName("mail/relay".into()) }),
            used_for: RelayUse::Refused,
            spf: None,
            root_pem: None,
        });
        for domain in ["big.example", "example.org", "alpes.example"] {
            records.relays.refusing.insert(domain.into(), Some(1));
        }

        let alpes = HomeName::new("alpes").unwrap();
        let mut order =
            hold_request(&settings("alpes.example"), &BTreeSet::new(), "# public key: k").unwrap().order;
        order.domains.extend(["example.org".to_owned(), "unproved.example".to_owned()]);
        let proved = ["alpes.example".to_owned(), "example.org".to_owned()].into();
        records.holding.holds_for.insert(alpes.clone(), HeldHome { order, proved });
        own.features.holds_for.insert(alpes);

        let written = files(&own, &records, "pass word");
        assert_eq!(written["relay-transport"], "big.example relay-1:[smtp.example.net]:587\n");
        assert_eq!(written["relay-1.login"], "[smtp.example.net]:587 marie:pass word\n");
        assert_eq!(written["hold-domains"], "alpes.example alpes\nunproved.example -\n");

        let written = files(&own, &records, "two\nlines");
        assert!(written["relay-transport"].starts_with("big.example retry:"));
        assert!(!written.contains_key("relay-1.login"));
    }

    #[test]
    fn the_marks_are_those_that_postfix_writes() {
        assert!(include_str!("../../mail/features/relay/direct-status").contains(ADDRESS_REFUSED));
        assert!(include_str!("../../mail/features/relay/relay-status").contains(RELAY_FAILS));
    }
}
