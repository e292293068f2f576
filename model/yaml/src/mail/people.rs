//! Who gets which mail, and how much: `accounts`, `aliases`, `catch_all`, `quota` and `send_limit`.

use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, boolean, items, size, text};
use crate::secret_reference::password;
use crate::yaml_tree::{Key, Node, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use thermidor_model::spec::{
    MailAccountSpec, MailFeatures, PROBE_ACCOUNT, is_account_name, mail_domain, nearest,
};

const QUOTA_BYTES: RangeInclusive<u64> = 1 << 20..=1 << 50;
const SEND_LIMITS: RangeInclusive<u32> = 1..=1_000_000;

/// A name that gets mail.
struct AddressClaim {
    local: String,
    /// `None` if the name counts in every domain.
    domain: Option<String>,
    /// Who has the name, as messages put it: `the account marie`.
    owner: String,
    is_account: bool,
    place: Place,
}

/// The names that have been claimed so far, so that none is given twice.
struct AddressBook<'a> {
    /// The service's domains. The list is empty if they could not be read.
    domains: &'a [String],
    claims: Vec<AddressClaim>,
}

/// Returns the accounts, and puts aliases, catch-alls and limits into `features`.
pub(super) fn read(
    fields: &mut Fields<'_>,
    domains: &[String],
    features: &mut MailFeatures,
    findings: &mut Findings,
) -> BTreeMap<String, MailAccountSpec> {
    let mut book = AddressBook { domains, claims: Vec::new() };
    let path = fields.path_of("accounts");
    let mut accounts = BTreeMap::new();
    let declared = entries(fields.take("accounts"), &path, findings);

    // All accounts claim their names first, so that no alias can take one.
    book.claims.extend(declared.iter().map(|(key, _)| AddressClaim {
        local: key.text.clone(),
        domain: None,
        owner: format!("the account {}", key.text),
        is_account: true,
        place: key.place,
    }));

    for (key, node) in declared {
        let path = format!("{path}.{}", key.text);
        if let Some(account) = book.account(key, node, &path, features, findings) {
            accounts.insert(key.text.clone(), account);
        }
    }

    features.aliases = book.shared_aliases(fields, findings);
    if let Some(node) = fields.take("catch_all") {
        features.catch_all = book.catch_all(node, &fields.path_of("catch_all"), findings);
    }
    features.quota_bytes = quota(fields, findings);
    features.send_limit = send_limit(fields, findings);
    accounts
}

fn entries<'n>(node: Option<&'n Node>, path: &str, findings: &mut Findings) -> Vec<(&'n Key, &'n Node)> {
    let fields = node.and_then(|node| Fields::of(node, node.place, path, findings));
    fields.map(|mut fields| fields.take_all()).unwrap_or_default()
}

fn quota(fields: &mut Fields<'_>, findings: &mut Findings) -> Option<u64> {
    fields.read_within("quota", size, QUOTA_BYTES, findings)
}

/// Reads `send_limit:`, where `none` is read as 0. The number 0 is refused, because it could also mean that nothing
/// may be sent.
fn send_limit(fields: &mut Fields<'_>, findings: &mut Findings) -> Option<u32> {
    let node = fields.take("send_limit")?;
    let path = fields.path_of("send_limit");
    let given = text(node, &path, findings)?.trim();
    if given == "none" {
        return Some(0);
    }

    let limit = given.parse().ok().filter(|limit| SEND_LIMITS.contains(limit));
    if limit.is_none() {
        let (from, to) = SEND_LIMITS.into_inner();
        findings
            .error(node.place, format!("`{path}` must be a whole number from {from} to {to}, not `{given}`"))
            .help("it counts recipients in an hour: write `send_limit: 500`, or `send_limit: none`");
    }
    limit
}

/// Checks the part of an address before the `@`.
fn check_local_part(given: &str, place: Place, findings: &mut Findings) -> bool {
    let is_valid = is_account_name(given);
    if !is_valid {
        let help = match given.split_once('@') {
            Some((local, _)) => format!("write only the part before the @: `{local}`"),
            None => "use a-z, 0-9, `.`, `-` and `_`".to_string(),
        };
        findings.error(place, format!("`{given}` is not a valid account name")).help(help);
    }

    if given == PROBE_ACCOUNT {
        findings
            .error(place, format!("`{given}` is reserved for the home's own probe"))
            .help("choose another name");
        return false;
    }
    is_valid
}

impl AddressBook<'_> {
    /// Returns an account, and puts its own limits into `features`.
    fn account(
        &mut self,
        key: &Key,
        node: &Node,
        path: &str,
        features: &mut MailFeatures,
        findings: &mut Findings,
    ) -> Option<MailAccountSpec> {
        check_local_part(&key.text, key.place, findings);
        let mut fields = Fields::of(node, key.place, path, findings)?;

        let suggested_name = format!("mail/{}", key.text);
        let password = fields
            .require("password", &format!("secret:{suggested_name}"), findings)
            .and_then(|n| password(n, &fields.path_of("password"), &suggested_name, findings));

        let mut aliases = BTreeSet::new();
        for (alias, place) in fields.take_texts("aliases", findings) {
            let owner = format!("an alias of {}", key.text);
            aliases.extend(self.claim(alias, place, owner, path, findings));
        }

        if let Some(bytes) = quota(&mut fields, findings) {
            features.quotas.insert(key.text.clone(), bytes);
        }
        if let Some(limit) = send_limit(&mut fields, findings) {
            features.send_limits.insert(key.text.clone(), limit);
        }
        if fields.read("reopen", boolean, findings) == Some(true) {
            features.reopened.insert(key.text.clone());
        }
        fields.finish(&["password", "aliases", "quota", "send_limit", "reopen"], findings);

        Some(MailAccountSpec { password: password?, aliases })
    }

    fn shared_aliases(
        &mut self,
        fields: &mut Fields<'_>,
        findings: &mut Findings,
    ) -> BTreeMap<String, BTreeSet<String>> {
        let path = fields.path_of("aliases");
        let declared = entries(fields.take("aliases"), &path, findings);
        // All names come first, so that one alias can't be taken for an account of another.
        let claim = |(key, _): &(&Key, &Node)| {
            self.claim(&key.text, key.place, format!("the alias {}", key.text), &path, findings)
        };
        let names: Vec<Option<String>> = declared.iter().map(claim).collect();

        let mut aliases = BTreeMap::new();
        for (name, (key, node)) in names.into_iter().zip(declared) {
            let path = format!("{path}.{}", key.text);
            let listed = items(node, &path, findings);
            if listed.is_empty() && !matches!(node.value, Value::Map(_)) {
                findings
                    .error(key.place, format!("`{path}` names no account"))
                    .help(format!("write `{}: [ marie, paul ]`", key.text));
            }

            let accounts: BTreeSet<String> =
                listed.iter().filter_map(|item| self.recipient(item, &path, findings)).collect();
            if let Some(name) = name {
                aliases.insert(name, accounts);
            }
        }
        aliases
    }

    fn catch_all(&self, node: &Node, path: &str, findings: &mut Findings) -> BTreeMap<String, String> {
        let mut by_domain = BTreeMap::new();
        if !matches!(node.value, Value::Map(_)) {
            if let Some(account) = self.recipient(node, path, findings) {
                by_domain.extend(self.domains.iter().map(|domain| (domain.clone(), account.clone())));
            }
            return by_domain;
        }

        for (key, node) in entries(Some(node), path, findings) {
            let domain = self.own_domain(&key.text, key.place, path, findings);
            let account = self.recipient(node, &format!("{path}.{}", key.text), findings);
            let Some((domain, account)) = domain.zip(account) else { continue };
            if by_domain.insert(domain.clone(), account).is_some() {
                findings.error(key.place, format!("`{path}` names {domain} twice")).help("keep one of them");
            }
        }
        by_domain
    }

    /// Claims a name or a whole address for `owner`. Returns it in the form in which it is stored.
    fn claim(
        &mut self,
        given: &str,
        place: Place,
        owner: String,
        path: &str,
        findings: &mut Findings,
    ) -> Option<String> {
        let (local, domain) = match given.split_once('@') {
            Some(("", _)) => {
                findings
                    .error(place, format!("`{path}`: `{given}` has nothing before the @"))
                    .help("`catch_all:` names the account that gets all other mail of a domain");
                return None;
            }
            Some((local, domain)) => (local, Some(self.own_domain(domain, place, path, findings)?)),
            None => (given, None),
        };

        if !check_local_part(local, place, findings) {
            return None;
        }

        let clashes = |other: &&AddressClaim| {
            other.local == local && (other.domain.is_none() || domain.is_none() || other.domain == domain)
        };
        if let Some(other) = self.claims.iter().find(clashes) {
            let help = if other.domain == domain {
                "an address can belong to only one account; `aliases:` beside `accounts:` shares one"
            } else {
                "a name without @ counts in every domain: write whole addresses in both places"
            };
            findings
                .error(place, format!("`{path}`: the alias `{given}` is taken by {}", other.owner))
                .also(other.place, format!("{} here", other.owner))
                .help(help);
            return None;
        }

        let stored = match &domain {
            Some(domain) => format!("{local}@{domain}"),
            None => local.to_string(),
        };
        self.claims.push(AddressClaim { local: local.to_string(), domain, owner, is_account: false, place });
        Some(stored)
    }

    fn own_domain(&self, given: &str, place: Place, path: &str, findings: &mut Findings) -> Option<String> {
        let own =
            mail_domain(given).filter(|domain| self.domains.is_empty() || self.domains.contains(domain));
        if own.is_none() {
            let help = match nearest(given, self.domains.iter().map(String::as_str)) {
                Some(near) => {
                    format!("did you mean `{near}`? Another domain must be listed under `domains:`")
                }
                None => "list it under `domains:`".to_string(),
            };
            findings.error(place, format!("`{path}`: `{given}` is not a domain of this service")).help(help);
        }
        own
    }

    /// Reads the name of an account. Only `apply` knows whether it exists, since a command may have made it.
    fn recipient(&self, node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
        let given = text(node, path, findings)?;
        if given.contains('@') {
            findings
                .error(node.place, format!("`{path}` must name an account, not the address `{given}`"))
                .help("write the account's name, without @; mail is forwarded by a Sieve rule of an account");
            return None;
        }

        let same = |claim: &&AddressClaim| claim.local == given && claim.domain.is_none();
        if let Some(alias) = self.claims.iter().find(same)
            && !alias.is_account
        {
            findings
                .error(node.place, format!("`{path}` must name an account, but `{given}` is {}", alias.owner))
                .also(alias.place, format!("{} here", alias.owner))
                .help("name the accounts themselves");
            return None;
        }

        check_local_part(given, node.place, findings).then(|| given.to_string())
    }
}
