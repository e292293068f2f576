//! Changes of the settings of mail, which the service applies without a restart.

use super::value_text::{listed, secret};
use super::{Difference, value_text};
use std::collections::BTreeSet;
use thermidor_model::spec::units::duration_text;
use thermidor_model::spec::{
    DnsSpec, JunkSpec, MailAccountSpec, MailFeatures, MailSpec, RelaySpec, RelayUse, exact_size_text,
};

pub(super) fn compare(path: &str, was: &MailSpec, now: &MailSpec, out: &mut Difference) {
    let what = |key: &str| format!("{path}.{key}");
    compare_domains(path, was, now, out);
    let elsewhere =
        "mail programs must connect to the new name; `thermidor mail dns` shows the records to change";
    out.compare_field(what("hostname"), was.hostname.clone(), now.hostname.clone(), elsewhere);

    compare_accounts(path, was, now, out);
    compare_shared_addresses(path, was, now, out);

    compare_quota(what("quota"), was.features.quota_bytes, now.features.quota_bytes, out);
    compare_send_limit(what("send_limit"), was.features.send_limit, now.features.send_limit, out);
    let from = exact_size_text(was.message_max_bytes);
    let to = exact_size_text(now.message_max_bytes);
    out.compare_field(what("message_max"), from, to, "");
    compare_dots_in_folders(
        what("dots_in_folders"),
        was.features.dots_in_folders,
        now.features.dots_in_folders,
        out,
    );

    let certificate = |mail: &MailSpec| match &mail.certificate {
        Some(given) => value_text::certificate(given),
        None if mail.features.acme => "acme".into(),
        None => String::new(),
    };
    out.compare_field(what("certificate"), certificate(was), certificate(now), "");

    compare_switches(path, &was.features, &now.features, out);
    compare_junk(path, &was.features.junk, &now.features.junk, out);
    compare_routes(path, &was.features, &now.features, out);
    let probed = |mail: &MailSpec| duration_text(mail.probe_interval_s * 1000);
    out.compare_field(what("probe_every"), probed(was), probed(now), "");
}

fn compare_domains(path: &str, was: &MailSpec, now: &MailSpec, out: &mut Difference) {
    let is_kept = |domain: &str| now.all_domains().any(|kept| kept == domain);
    let gone = |domain: &str| format!("mail to addresses at {domain} is refused; the mailboxes stay");
    if is_kept(&was.domain) {
        out.compare_field(format!("{path}.domain"), was.domain.clone(), now.domain.clone(), "");
    } else {
        out.push_loss(format!("{path}.domain"), &was.domain, &now.domain, gone(&was.domain));
    }

    for domain in was.features.domains.difference(&now.features.domains) {
        out.remove(
            format!("{path}.domains"),
            domain,
            if is_kept(domain) { String::new() } else { gone(domain) },
        );
    }
    for domain in now.features.domains.difference(&was.features.domains) {
        out.add(format!("{path}.domains"), domain, "`thermidor mail dns` shows the records that it needs");
    }
}

/// Describes where mail goes that is sent to a name or an address which has lost its owner.
fn mail_to(name: &str, now: &MailSpec) -> String {
    let (local, domain) = name.split_once('@').unwrap_or((name, now.domain.as_str()));
    let whole = format!("{local}@{domain}");
    let matches_name = |other: &String| other == local || *other == whole;
    let owns_name = |(account, spec): &(&String, &MailAccountSpec)| {
        matches_name(account) || spec.aliases.iter().any(matches_name)
    };

    let owner = now.accounts.iter().find(owns_name).map(|(account, _)| account.clone());
    let shared =
        || now.features.aliases.iter().find(|(alias, _)| matches_name(alias)).map(|(_, to)| listed(to));
    let recipients = owner.or_else(shared).or_else(|| now.features.catch_all.get(domain).cloned());
    match recipients {
        Some(accounts) if now.all_domains().any(|own| own == domain) => {
            format!("mail to it goes to {accounts}")
        }
        _ => "mail to it is refused".into(),
    }
}

fn compare_accounts(path: &str, was: &MailSpec, now: &MailSpec, out: &mut Difference) {
    let at = |account: &str| format!("{path}.accounts.{account}");
    let gone: Vec<&String> = was.accounts.keys().filter(|name| !now.accounts.contains_key(*name)).collect();
    for name in &gone {
        out.remove(
            at(name),
            "",
            format!("{}; its mailbox stays, but nobody can open it", mail_to(name, now)),
        );
    }

    for (name, account) in &now.accounts {
        let Some(before) = was.accounts.get(name) else {
            // A mailbox belongs to the name of its account.
            let consequence = if now.features.reopened.contains(name) {
                "it gets the mail that a removed or command-made account of this name has"
            } else if gone.is_empty() {
                ""
            } else {
                "it does not get the mailbox of a removed account"
            };
            out.add(at(name), "", consequence);
            continue;
        };

        let reopens = |mail: &MailSpec| if mail.features.reopened.contains(name) { "true" } else { "" };
        out.compare_field(
            format!("{}.reopen", at(name)),
            reopens(was).to_owned(),
            reopens(now).to_owned(),
            "",
        );
        out.compare_field(
            format!("{}.password", at(name)),
            secret(&before.password),
            secret(&account.password),
            "",
        );
        for alias in before.aliases.difference(&account.aliases) {
            out.remove(format!("{}.aliases", at(name)), alias, mail_to(alias, now));
        }
        for alias in account.aliases.difference(&before.aliases) {
            out.add(format!("{}.aliases", at(name)), alias, "");
        }

        let own = |mail: &MailSpec| mail.features.quotas.get(name).copied();
        compare_quota(format!("{}.quota", at(name)), own(was), own(now), out);
        let own = |mail: &MailSpec| mail.features.send_limits.get(name).copied();
        compare_send_limit(format!("{}.send_limit", at(name)), own(was), own(now), out);
    }
}

fn compare_quota(what: String, was: Option<u64>, now: Option<u64>, out: &mut Difference) {
    let is_tighter = now.is_some_and(|now| was.is_none_or(|was| now < was));
    let text = |bytes: Option<u64>| bytes.map_or_else(String::new, exact_size_text);
    let consequence =
        if is_tighter { "a mailbox that is larger keeps its mail, but gets no more" } else { "" };
    out.compare_field(what, text(was), text(now), consequence);
}

fn compare_send_limit(what: String, was: Option<u32>, now: Option<u32>, out: &mut Difference) {
    let text = |limit: Option<u32>| match limit {
        None => String::new(),
        Some(0) => "none".to_owned(),
        Some(limit) => limit.to_string(),
    };
    let consequence =
        if now == Some(0) { "whoever steals a password can send any amount of spam" } else { "" };
    out.compare_field(what, text(was), text(now), consequence);
}

fn compare_dots_in_folders(what: String, was: bool, now: bool, out: &mut Difference) {
    let text = |is_on: bool| if is_on { "true".to_owned() } else { String::new() };
    let names = if now {
        "the subfolder `A.B` becomes `A/B`"
    } else {
        "`A/B` becomes `A.B`, and a dot in a name `^2e`"
    };
    let consequence =
        format!("{names}, also in Sieve rules; restart mail programs, which may download subfolders again");
    out.compare_field(what, text(was), text(now), &consequence);
}

fn compare_shared_addresses(path: &str, was: &MailSpec, now: &MailSpec, out: &mut Difference) {
    let before = &was.features;
    let after = &now.features;
    for alias in before.aliases.keys().chain(after.aliases.keys()).collect::<BTreeSet<_>>() {
        let to = |features: &MailFeatures| features.aliases.get(alias).map(listed).unwrap_or_default();
        let consequence = if after.aliases.contains_key(alias) { String::new() } else { mail_to(alias, now) };
        out.compare_field(format!("{path}.aliases.{alias}"), to(before), to(after), &consequence);
    }

    for domain in before.catch_all.keys().chain(after.catch_all.keys()).collect::<BTreeSet<_>>() {
        let to = |features: &MailFeatures| features.catch_all.get(domain).cloned().unwrap_or_default();
        let consequence = if to(after).is_empty() { "mail to unknown names is refused" } else { "" };
        out.compare_field(format!("{path}.catch_all.{domain}"), to(before), to(after), consequence);
    }
}

fn compare_switches(path: &str, was: &MailFeatures, now: &MailFeatures, out: &mut Difference) {
    let all = [
        ("sieve", was.sieve, now.sieve, "filters go on working, but can't be changed"),
        ("dkim", was.dkim, now.dkim, "mail is sent without a signature, and more of it lands in junk"),
        ("spam_filter", was.spam_filter, now.spam_filter, "spam goes to the inbox; what was learned stays"),
        ("pages", was.pages, now.pages, "mail programs no longer set themselves up"),
        ("calendars", was.calendars, now.calendars, "calendars and contacts stay, but can't be reached"),
        ("webmail", was.webmail, now.webmail, "its contacts and settings stay, and filters go on working"),
    ];
    let text = |is_on: bool| if is_on { "true".to_string() } else { String::new() };
    for (key, was, now, without) in all {
        out.compare_field(format!("{path}.{key}"), text(was), text(now), if now { "" } else { without });
    }

    let on_by_default = [
        ("search_index", was.no_search_index, now.no_search_index, "a search reads every message"),
        ("auto_update", was.auto_update_off, now.auto_update_off, "security updates need `thermidor update`"),
    ];
    let text = |is_off: bool| if is_off { "false".to_string() } else { String::new() };
    for (key, was_off, is_off, without) in on_by_default {
        out.compare_field(
            format!("{path}.{key}"),
            text(was_off),
            text(is_off),
            if is_off { without } else { "" },
        );
    }
}

fn compare_junk(path: &str, was: &JunkSpec, now: &JunkSpec, out: &mut Difference) {
    for ((key, was), (_, now)) in was.lists().into_iter().zip(now.lists()) {
        for entry in was.difference(now) {
            out.remove(format!("{path}.{key}"), entry, "");
        }
        for entry in now.difference(was) {
            out.add(format!("{path}.{key}"), entry, "");
        }
    }

    let text = |days: Option<u16>| days.map_or_else(|| "never".to_owned(), |days| format!("{days}d"));
    for (key, was, now) in [("junk", was.junk_days, now.junk_days), ("trash", was.trash_days, now.trash_days)]
    {
        let what = format!("{path}.expire.{key}");
        if now.is_some_and(|now| was.is_none_or(|was| now < was)) {
            out.push_loss(what, text(was), text(now), "messages are deleted after that time in the folder");
        } else {
            out.compare_field(what, text(was), text(now), "");
        }
    }
}

fn compare_routes(path: &str, was: &MailFeatures, now: &MailFeatures, out: &mut Difference) {
    let relays = |features: &MailFeatures| features.relays.iter().map(relay).collect::<Vec<_>>().join("; ");
    let direct = if now.relays.is_empty() { "all mail is sent from the home's own address" } else { "" };
    out.compare_field(format!("{path}.relay"), relays(was), relays(now), direct);

    let records = match &now.dns {
        None => "the records stay as they are, and are no longer checked",
        Some(DnsSpec { provider: None, .. }) => "`thermidor mail dns` shows the records to write",
        Some(_) => "the home writes the records of mail there",
    };
    let text = |features: &MailFeatures| features.dns.as_ref().map_or_else(String::new, dns);
    out.compare_field(format!("{path}.dns"), text(was), text(now), records);

    for (key, was, now) in
        [("held_by", &was.held_by, &now.held_by), ("holds_for", &was.holds_for, &now.holds_for)]
    {
        for friend in was.difference(now) {
            out.remove(format!("{path}.{key}"), friend.as_str(), "");
        }
        for friend in now.difference(was) {
            out.add(format!("{path}.{key}"), friend.as_str(), "");
        }
    }
}

/// Describes a relay, as in `smtp.example.net:587 for all, as marie with secret:mail/relay`.
fn relay(relay: &RelaySpec) -> String {
    let used_for = match &relay.used_for {
        RelayUse::All => "all".into(),
        RelayUse::Refused => "refused".into(),
        RelayUse::Domains(domains) => listed(domains),
    };
    let mut parts = vec![format!("{}:{} for {used_for}", relay.host, relay.port)];
    parts.extend(
        relay.login.iter().map(|login| format!("as {} with {}", login.user, secret(&login.password))),
    );
    parts.extend(relay.spf.iter().map(|spf| format!("spf {spf}")));
    parts.extend(relay.root_pem.iter().map(|pem| format!("root {}", value_text::root(pem))));
    parts.join(", ")
}

/// Describes the settings of DNS, as in `cloudflare, token secret:mail/dns`.
pub(super) fn dns(dns: &DnsSpec) -> String {
    let mut parts =
        vec![dns.provider.as_ref().map_or_else(|| "manual".into(), |provider| provider.name.clone())];
    if let Some(provider) = &dns.provider {
        parts.extend(provider.values.iter().map(|(key, value)| format!("{key} {value}")));
        parts.extend(provider.secrets.iter().map(|(key, name)| format!("{key} {}", secret(name))));
    }
    parts.extend(dns.addresses.iter().map(|address| format!("address {address}")));
    parts.extend(dns.resolver.iter().map(|resolver| format!("resolver {resolver}")));
    parts.join(", ")
}
