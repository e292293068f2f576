//! The sentences for events about mail.

use super::Wording;
use crate::mail::imports::{end_reason, import_title};
use thermidor_model::ServiceName;
use thermidor_model::event::{
    DkimEvent, ImportEvent, MailEvent, MailEventKind, NamedPackages, PeopleEvent, SecurityUpdateEvent,
};
use thermidor_model::mail::dkim::dkim_record_name;
use thermidor_model::mail::send_limit::LimitRefusal;

pub(super) fn wording(event: &MailEvent) -> Wording {
    let service = &event.service;
    let of_service = |wording: Wording| Wording { text: format!("{service}: {}", wording.text), ..wording };

    let text = match &event.kind {
        MailEventKind::People(event) => format!("{service}: {}", people_text(event)),
        MailEventKind::Dkim(event) => return of_service(dkim(event)),
        MailEventKind::Import { account, user, host, step } => {
            return import(&import_title(user, host, account), account, step);
        }
        MailEventKind::SecurityUpdate(event) => return security_update(service, event),
        MailEventKind::SendLimitReached(refusal) => return of_service(send_limit(refusal)),
        MailEventKind::ChangedOnPage { address, client, change } => {
            let action = crate::mail::people::change_text(change);
            format!("{service}: on the page, somebody at {client} {action} for {address}")
        }
        MailEventKind::Relayed { domain, relay, error } => format!(
            "{service}: mail for {domain} now goes through {relay}, since it is not taken from this home's address: {error}"
        ),
        MailEventKind::AddressChanged { was, now } => {
            format!("{service}: the home's address in the internet is now {now}; it was {was}")
        }
        MailEventKind::FormerHostDropped { host } => {
            format!("{service} has given up its former name {host}, which no MX record has any more")
        }
        MailEventKind::CertificateObtained { host } => format!("{service} has a new certificate for {host}"),
        MailEventKind::HeldBy { friend, host: Some(host) } => {
            format!("{service}: {friend} takes this home's mail in at {host} while it is off the net")
        }
        MailEventKind::HeldBy { friend, host: None } => {
            format!("{service}: {friend} is no longer asked to hold this home's mail")
        }
        MailEventKind::HoldsFor { friend, domains } => {
            let held = if domains.is_empty() { "no domain".to_owned() } else { joined(domains) };
            format!("{service}: holds the mail of {held} for {friend}")
        }
    };
    Wording::new(text)
}

fn joined<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(names.into_iter().map(String::as_str)).join(", ")
}

fn people_text(event: &PeopleEvent) -> String {
    match event {
        PeopleEvent::AliasChanged { alias, accounts } if accounts.is_empty() => {
            format!("the alias {alias} was deleted")
        }
        PeopleEvent::AliasChanged { alias, accounts } => {
            format!("the alias {alias} leads to {}", joined(accounts))
        }
        PeopleEvent::QuotaChanged { account } => format!("the quota of {account} was changed"),
        PeopleEvent::AppPasswordAdded { account, label } => {
            format!("{account} has the new app password `{label}`")
        }
        PeopleEvent::AppPasswordRemoved { account, label } => {
            format!("the app password `{label}` of {account} was deleted")
        }
        PeopleEvent::AppPasswordsDropped { account, has_password } => {
            let change = if *has_password { "has a new password" } else { "has no password any more" };
            format!("{account} {change}, so its app passwords were deleted")
        }
        PeopleEvent::ImporterAdmitted { address } => {
            format!("an import from files may log in from {address}")
        }
    }
}

fn dkim(event: &DkimEvent) -> Wording {
    const SHOW: &str = "`thermidor mail dns` shows the records";

    match event {
        DkimEvent::Made { key, by_hand, is_signing } => {
            let write = if *by_hand { "write" } else { "the home writes" };
            let meanwhile = if *is_signing {
                "It signs already, but nobody can verify that without them"
            } else {
                "The old key signs until they are seen"
            };
            let name = dkim_record_name(key);
            let text = format!(
                "there is a new DKIM key: in each domain, {write} the TXT records {name}. {meanwhile}"
            );
            Wording { text, advice: by_hand.then(|| SHOW.to_owned()) }
        }
        DkimEvent::Published { key } => {
            Wording::new(format!("all domains have the records of the DKIM key {key}"))
        }
        DkimEvent::Unpublished { key, domains, is_signing } => {
            let meanwhile = if *is_signing {
                "Nobody can verify the signatures of this home's mail"
            } else {
                "The old key goes on signing"
            };
            let name = dkim_record_name(key);
            Wording::new(format!(
                "the TXT records {name} are missing or wrong in {}. {meanwhile}",
                joined(domains)
            ))
            .advise(SHOW)
        }
        DkimEvent::Signs { key } => Wording::new(format!("the DKIM key {key} signs from now on")),
        DkimEvent::Retired { key, by_hand } => {
            let delete = if *by_hand { "delete" } else { "the home deletes" };
            let name = dkim_record_name(key);
            Wording::new(format!(
                "an old DKIM key is out of use: {delete} the TXT records {name}, and any others that begin with {key}"
            ))
        }
    }
}

fn import(title: &str, account: &str, step: &ImportEvent) -> Wording {
    let see = format!("see `thermidor mail import {account} --status`");
    match step {
        ImportEvent::Begun => Wording::new(format!("{title} has begun")),
        ImportEvent::CaughtUp(totals) => {
            Wording::new(format!("{title} has been through all folders: {totals}")).advise(see)
        }
        ImportEvent::LeftMessageBehind => {
            Wording::new(format!("{title} has left a message behind")).advise(see)
        }
        ImportEvent::Paused { error } => Wording::new(format!("{title} pauses, and will try again: {error}")),
        ImportEvent::Ended { end, totals } => Wording::new(format!(
            "{title} has ended, and its password is deleted: {} ({totals})",
            end_reason(*end)
        )),
    }
}

fn security_update(service: &ServiceName, event: &SecurityUpdateEvent) -> Wording {
    let named = |packages: &NamedPackages| {
        let more = if packages.has_more { ", and others" } else { "" };
        format!("{}{more}", joined(&packages.first))
    };
    let missed = |reason: &str| {
        Wording::new(format!(
            "{service} did not get its security updates: {reason}. It runs as before, and the home tries again next week"
        ))
        .advise(format!("`thermidor update {service}` does so now"))
    };

    match event {
        SecurityUpdateEvent::UpToDate => Wording::new(format!("{service} has Debian's newest packages")),
        SecurityUpdateEvent::Prepared(packages) => Wording::new(format!(
            "{service} gets newer packages in the next quiet night: {}",
            named(packages)
        )),
        SecurityUpdateEvent::AwaitsNewer(packages) => Wording::new(format!(
            "{service} waits for newer packages than those that have failed: {}",
            named(packages)
        )),
        SecurityUpdateEvent::NotBuilt { radiator, error } => missed(&format!("{radiator}: {error}")),
        SecurityUpdateEvent::NotTried { causes } => missed(&causes.to_string()),
    }
}

fn send_limit(refusal: &LimitRefusal) -> Wording {
    let LimitRefusal { account, limit, client, .. } = refusal;
    match client {
        Some(client) => Wording::new(format!(
            "a message of {account} from {client} was refused, because the account may write to only {limit} recipients \
             an hour. If its owner did not send that much, the password is stolen"
        ))
        .advise("then change it, and look through `thermidor mail queue`. Otherwise raise `send_limit` in home.yaml"),
        None => Wording::new(format!(
            "the Sieve script of {account} has forwarded or answered {limit} messages in an hour, so further ones wait. \
             If its owner did not write that script, the password is stolen"
        ))
        .advise(
            "then change both, and remove the messages from `thermidor mail queue`. Otherwise raise `send_limit` in home.yaml",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::event::MailboxChangeKind;
    use thermidor_model::mail::imports::{ImportEnd, ImportEndReason, ImportTotals};
    use thermidor_model::testing::mail;

    #[test]
    fn each_event_has_its_line_and_only_the_advice_names_a_command() {
        let client = [192, 0, 2, 1].into();
        let end = ImportEnd { reason: ImportEndReason::Stopped, was_behind: true };
        let ended = ImportEvent::Ended { end, totals: ImportTotals { copied: 3, known: 2, left_behind: 1 } };
        let refusal = LimitRefusal { account: "lea".into(), at_ms: 0, limit: 200, client: Some(client) };
        let not_built = SecurityUpdateEvent::NotBuilt { radiator: "cave".into(), error: "no route".into() };

        for (kind, line) in [
            (
                MailEventKind::People(PeopleEvent::AliasChanged {
                    alias: "shop".into(),
                    accounts: [].into(),
                }),
                "mail: the alias shop was deleted",
            ),
            (
                MailEventKind::Dkim(DkimEvent::Made { key: "a".into(), by_hand: true, is_signing: true }),
                "mail: there is a new DKIM key: in each domain, write the TXT records a-rsa._domainkey. It signs already, \
                 but nobody can verify that without them; `thermidor mail dns` shows the records",
            ),
            (
                MailEventKind::Import {
                    account: "lea".into(),
                    user: "l".into(),
                    host: "old.example".into(),
                    step: ended,
                },
                "the import of l at old.example into lea has ended, and its password is deleted: it was stopped, before \
                 it had caught up: mail may be missing (3 copied, 2 here before, 1 left behind)",
            ),
            (
                MailEventKind::SecurityUpdate(not_built),
                "mail did not get its security updates: cave: no route. It runs as before, and the home tries again next \
                 week; `thermidor update mail` does so now",
            ),
            (
                MailEventKind::SendLimitReached(refusal),
                "mail: a message of lea from 192.0.2.1 was refused, because the account may write to only 200 recipients \
                 an hour. If its owner did not send that much, the password is stolen; then change it, and look through \
                 `thermidor mail queue`. Otherwise raise `send_limit` in home.yaml",
            ),
            (
                MailEventKind::ChangedOnPage {
                    address: "lea@example.org".into(),
                    client,
                    change: MailboxChangeKind::Password,
                },
                "mail: on the page, somebody at 192.0.2.1 changed the password for lea@example.org",
            ),
        ] {
            let wording = wording(&MailEvent::new(&mail(), kind));
            assert_eq!(wording.to_string(), line);
            assert!(!wording.text.contains("thermidor"), "{wording}");
        }
    }
}
