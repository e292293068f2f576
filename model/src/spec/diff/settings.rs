//! Changes of `recipe:` and `settings:`, each setting by itself.

use super::super::units::{duration_text, exact_size_text};
use super::super::{MailAccountSpec, MailSpec, RecipeSpec, SecretName, VaultSpec, WebSpec, YacySpec};
use super::{Difference, RESTARTS, value_text};
use crate::name::ServiceName;
use std::collections::BTreeSet;

pub(super) fn settings(
    service: &ServiceName,
    was: Option<&RecipeSpec>,
    now: Option<&RecipeSpec>,
    out: &mut Difference,
) {
    let path = format!("services.{service}.settings");
    match (was, now) {
        (Some(RecipeSpec::Mail(was)), Some(RecipeSpec::Mail(now))) => mail(&path, was, now, out),
        (Some(RecipeSpec::Vault(was)), Some(RecipeSpec::Vault(now))) => vault(&path, was, now, out),
        (Some(RecipeSpec::Yacy(was)), Some(RecipeSpec::Yacy(now))) => yacy(&path, was, now, out),
        (Some(RecipeSpec::Web(was)), Some(RecipeSpec::Web(now))) => web(&path, was, now, out),
        (was, now) => out.field(format!("services.{service}.recipe"), name(was), name(now), RESTARTS),
    }
}

fn name(recipe: Option<&RecipeSpec>) -> String {
    match recipe {
        None => "",
        Some(RecipeSpec::Mail(_)) => "mail",
        Some(RecipeSpec::Yacy(_)) => "yacy",
        Some(RecipeSpec::Vault(_)) => "vault",
        Some(RecipeSpec::Web(_)) => "web",
    }
    .into()
}

fn secret(name: &SecretName) -> String {
    format!("secret:{}", name.0)
}

/// Mail applies new settings without a restart.
fn mail(path: &str, was: &MailSpec, now: &MailSpec, out: &mut Difference) {
    let what = |key: &str| format!("{path}.{key}");
    if was.domain != now.domain {
        let gone = format!("mail to addresses at {} is refused; the mailboxes stay", was.domain);
        out.lose(what("domain"), &was.domain, &now.domain, gone);
    }
    let elsewhere = "mail programs must connect to the new name";
    out.field(what("hostname"), was.hostname.clone(), now.hostname.clone(), elsewhere);
    accounts(path, was, now, out);
    let (from, to) = (exact_size_text(was.message_max_bytes), exact_size_text(now.message_max_bytes));
    out.field(what("message_max"), from, to, "");
    let certificate =
        |mail: &MailSpec| mail.certificate.as_ref().map_or_else(String::new, value_text::certificate);
    out.field(what("certificate"), certificate(was), certificate(now), "");
    let probed = |mail: &MailSpec| duration_text(mail.probe_every_s * 1000);
    out.field(what("probe_every"), probed(was), probed(now), "");
}

fn accounts(path: &str, was: &MailSpec, now: &MailSpec, out: &mut Difference) {
    let at = |account: &str| format!("{path}.accounts.{account}");
    // Where mail to a name goes that an account has lost.
    let mail_to = |name: &str| {
        let has = |(account, spec): &(&String, &MailAccountSpec)| {
            account.as_str() == name || spec.aliases.contains(name)
        };
        match now.accounts.iter().find(has) {
            Some((account, _)) => format!("mail to it goes to {account}"),
            None => "mail to it is refused".into(),
        }
    };
    let gone: Vec<&String> = was.accounts.keys().filter(|name| !now.accounts.contains_key(*name)).collect();
    for name in &gone {
        out.remove(at(name), "", format!("{}; its mailbox stays, but nobody can open it", mail_to(name)));
    }
    for (name, account) in &now.accounts {
        let Some(before) = was.accounts.get(name) else {
            // A mailbox belongs to the name of its account.
            let renamed = "it does not get the mailbox of a removed account";
            out.add(at(name), "", if gone.is_empty() { "" } else { renamed });
            continue;
        };
        out.field(format!("{}.password", at(name)), secret(&before.password), secret(&account.password), "");
        for alias in before.aliases.difference(&account.aliases) {
            out.remove(format!("{}.aliases", at(name)), alias, mail_to(alias));
        }
        for alias in account.aliases.difference(&before.aliases) {
            out.add(format!("{}.aliases", at(name)), alias, "");
        }
    }
}

fn yacy(path: &str, was: &YacySpec, now: &YacySpec, out: &mut Difference) {
    let fields = |yacy: &YacySpec| {
        [
            ("network", yacy.network.clone()),
            ("heap", exact_size_text(yacy.heap_mib << 20)),
            ("password", yacy.password.as_ref().map_or_else(String::new, secret)),
        ]
    };
    for ((key, from), (_, to)) in fields(was).into_iter().zip(fields(now)) {
        out.field(format!("{path}.{key}"), from, to, RESTARTS);
    }
}

fn web(path: &str, was: &WebSpec, now: &WebSpec, out: &mut Difference) {
    let fields = |web: &WebSpec| {
        let root =
            web.acme_root_pem.as_ref().map(|pem| blake3::hash(pem.as_bytes()).to_hex()[..8].to_string());
        [("email", web.email.clone()), ("acme", web.acme.clone()), ("acme_root", root)]
    };
    for ((key, from), (_, to)) in fields(was).into_iter().zip(fields(now)) {
        let (from, to) = (from.unwrap_or_default(), to.unwrap_or_default());
        out.field(format!("{path}.{key}"), from, to, "open connections to all sites end");
    }
}

/// A vault applies new settings without a restart.
fn vault(path: &str, was: &VaultSpec, now: &VaultSpec, out: &mut Difference) {
    let addresses = |vault: &VaultSpec| vault.addresses.join(", ");
    out.field(format!("{path}.addresses"), addresses(was), addresses(now), "");
    let lend = |vault: &VaultSpec| exact_size_text(vault.lend_bytes);
    out.field(format!("{path}.lend"), lend(was), lend(now), "");
    let friends: BTreeSet<_> = was.friends.keys().chain(now.friends.keys()).collect();
    for friend in friends {
        let terms =
            |vault: &VaultSpec| vault.friends.get(friend).map(value_text::vault_terms).unwrap_or_default();
        out.field(format!("{path}.friends.{friend}"), terms(was), terms(now), "");
    }
}
