//! Reads and changes the queue of a mail service, and follows a test message through its log.

use super::daemon_parts::MailParts;
use super::in_container::{Tool, run_in};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_api::mail::queue::{
    AttemptEnd, DeliveryAttempt, HeldMail, MailQueue, QueueRequest, QueuedMessage, QueuedRecipient, SentTest,
};
use thermidor_api::{CommandError, EncodedResponse};
use thermidor_model::spec::{MailSpec, mail_domain};
use thermidor_model::{ServiceName, State};
use thermidor_radiator::service_logs;
use thermidor_services::recipe::mail_routes::ADDRESS_REFUSED;

/// The most characters that are kept of another server's text.
const FOREIGN_TEXT_MAX: usize = 500;

/// A line of `postqueue -j`, or a line about the mail that is held for a friend.
#[derive(Deserialize)]
#[serde(untagged)]
enum QueueLine {
    Message {
        queue_id: String,
        arrival_time: u64,
        message_size: u64,
        sender: String,
        recipients: Vec<QueuedRecipient>,
    },
    Held(HeldMail),
}

pub(super) async fn handle(
    parts: &MailParts,
    service: ServiceName,
    request: QueueRequest,
) -> Result<EncodedResponse, CommandError> {
    let state = parts.node.state().borrow();
    let Some(settings) = state.mail_settings(&service) else {
        return Err(CommandError::new(format!("{service} is not a service with the recipe `mail`"))
            .with_hint("name one with `--service`"));
    };

    match request {
        QueueRequest::List(reply) => reply.with(read_queue(parts, &service).await?),
        QueueRequest::Retry { ids, reply } => {
            ensure_queued(parts, &service, &ids).await?;
            reply.with(run_in(parts, &service, Tool::RetryQueued { ids }).await?)
        }
        QueueRequest::Remove { ids, reply } => {
            ensure_queued(parts, &service, &ids).await?;
            reply.with(run_in(parts, &service, Tool::RemoveQueued { ids }).await?)
        }
        QueueRequest::SendTest { to, from, reply } => {
            reply.with(send_test(parts, &state, &service, settings, &to, from).await?)
        }
        QueueRequest::FollowTest { token, reply } => {
            let lines = service_logs::of_active(&parts.node, service).await?;
            let lines: Vec<&str> = lines.iter().map(|line| line.text.as_str()).collect();
            reply.with(attempts(&lines, &token))
        }
    }
}

/// Sends a test message. Without `from`, it comes from the postmaster's account.
async fn send_test(
    parts: &MailParts,
    state: &State,
    service: &ServiceName,
    settings: &MailSpec,
    to: &str,
    from: Option<String>,
) -> Result<SentTest, CommandError> {
    let to = plain_address(to)?;
    let recipients = state.mail_recipients(service);
    let is_own = settings.all_domains().any(|own| to.ends_with(&format!("@{own}")));
    if is_own && !has_recipient(&recipients, &to) {
        return Err(CommandError::new(format!("nobody gets the mail of {to}, so nothing was sent"))
            .with_hint("`thermidor mail account ls` and `thermidor mail alias ls` list the addresses"));
    }

    let from = match from {
        Some(from) => plain_address(&from)?,
        None => {
            let postmasters = recipients.get(&format!("postmaster@{}", settings.domain));
            let account = postmasters.and_then(BTreeSet::first);
            format!("{}@{}", account.map_or("postmaster", String::as_str), settings.domain)
        }
    };

    let token = format!("test-{:032x}", rand::random::<u128>());
    let tool = Tool::SendTest { from: from.clone(), to, token: token.clone() };
    run_in(parts, service, tool).await?;
    Ok(SentTest { token, from })
}

pub(super) async fn read_queue(parts: &MailParts, service: &ServiceName) -> Result<MailQueue, CommandError> {
    parse_queue(&run_in(parts, service, Tool::ListQueue).await?).map_err(CommandError::new)
}

/// Parses the listing of the queue. Lines without JSON are Postfix's warnings.
fn parse_queue(text: &str) -> Result<MailQueue, String> {
    let mut queue = MailQueue::default();
    for line in text.lines().filter(|line| line.starts_with('{')) {
        match serde_json::from_str::<QueueLine>(line).map_err(|e| format!("can't read the queue: {e}"))? {
            QueueLine::Held(held) => queue.held.push(held),
            QueueLine::Message { queue_id, arrival_time, message_size, sender, recipients } => {
                let shown = |to: QueuedRecipient| QueuedRecipient {
                    address: printable(&to.address),
                    delay_reason: to.delay_reason.as_deref().map(printable),
                };
                queue.messages.push(QueuedMessage {
                    id: queue_id,
                    arrived_ms: arrival_time.saturating_mul(1000),
                    bytes: message_size,
                    sender: printable(&sender),
                    recipients: recipients.into_iter().map(shown).collect(),
                });
            }
        }
    }

    queue.messages.sort_by_key(|message| message.arrived_ms);
    Ok(queue)
}

fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(FOREIGN_TEXT_MAX).collect()
}

/// Checks that each id is in the queue. This also keeps `ALL` from Postfix, for which it names every message.
async fn ensure_queued(parts: &MailParts, service: &ServiceName, ids: &[String]) -> Result<(), CommandError> {
    let queue = read_queue(parts, service).await?;
    match ids.iter().find(|id| queue.messages.iter().all(|message| message.id != **id)) {
        Some(id) => Err(CommandError::new(format!("no message {id} is in the queue"))
            .with_hint("`thermidor mail queue` lists the messages")),
        None => Ok(()),
    }
}

fn plain_address(given: &str) -> Result<String, CommandError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._+-='".contains(c);
    let checked = given.split_once('@').and_then(|(user, domain)| {
        let is_sound = (1..=64).contains(&user.len()) && !user.starts_with('-') && user.chars().all(is_plain);
        let domain = mail_domain(domain)?;
        is_sound.then(|| format!("{user}@{domain}"))
    });
    checked.ok_or_else(|| {
        CommandError::new(format!("{given:?} is not a mail address"))
            .with_hint("write it like marie@example.org")
    })
}

/// Whether somebody gets the mail of an address. Postfix checks this only for mail that comes by SMTP, so for a test
/// message Dovecot would make a mailbox.
fn has_recipient(recipients: &BTreeMap<String, BTreeSet<String>>, address: &str) -> bool {
    let address = address.to_ascii_lowercase();
    let Some((user, domain)) = address.split_once('@') else { return false };
    let name = user.split_once('+').map_or(user, |(name, _)| name);
    [name, ""].iter().any(|name| recipients.contains_key(&format!("{name}@{domain}")))
}

/// The tries to deliver the message whose Message-ID begins with the token.
fn attempts(log: &[&str], token: &str) -> Vec<DeliveryAttempt> {
    let named = format!(": message-id=<{token}@");
    let id = log.iter().find_map(|line| line.split_once(named.as_str())?.0.rsplit(' ').next());
    let Some(id) = id else { return Vec::new() };
    let tried = format!(" {id}: to=<");
    log.iter().filter_map(|line| parse_attempt(line.split_once(tried.as_str())?.1)).collect()
}

fn parse_attempt(logged: &str) -> Option<DeliveryAttempt> {
    let server = logged.split_once(", relay=")?.1.split(',').next()?;
    let (status, answer) = logged.split_once(", status=")?.1.split_once(" (")?;
    let answer = answer.strip_suffix(')').unwrap_or(answer);

    let end = match status {
        "sent" => AttemptEnd::Sent,
        "bounced" => AttemptEnd::Returned,
        _ if answer.starts_with(ADDRESS_REFUSED) => AttemptEnd::Rerouted,
        _ => AttemptEnd::Deferred,
    };
    Some(DeliveryAttempt {
        server: (server != "none").then(|| printable(server)),
        end,
        answer: printable(answer),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queue_is_read_with_what_is_held_for_friends() {
        let queue = parse_queue(concat!(
            "postqueue: warning: Mail system is down -- accessing queue directly\n",
            r#"{"queue_name": "deferred", "queue_id": "4Ab", "arrival_time": 7, "message_size": 400, "sender": "a@b.c", "#,
            r#""recipients": [{"address": "d@e.f", "delay_reason": "451 \u001b[2Jlater"}, {"address": "g@h.i"}]}"#,
            "\n",
            r#"{"home": "alpes", "messages": 2, "bytes": 900}"#,
        ))
        .unwrap();
        let reasons =
            Vec::from_iter(queue.messages[0].recipients.iter().map(|to| to.delay_reason.as_deref()));
        assert_eq!(reasons, [Some("451 [2Jlater"), None]);
        assert_eq!(queue.held, [HeldMail { home: "alpes".into(), messages: 2, bytes: 900 }]);
    }

    #[test]
    fn a_test_message_is_followed_through_the_log() {
        let log = [
            "mail postfix/cleanup[8]: 4Ab: message-id=<test-1@example.org>",
            "mail postfix/smtp[9]: 4Zz: to=<x@y.z>, relay=none, delay=1, dsn=5.4.4, status=bounced (no such name)",
            "mail postfix/smtp[9]: 4Ab: to=<a@b.c>, relay=none, dsn=4.4.1, status=deferred (this address is refused: x)",
            "mail postfix/relay-1/smtp[9]: 4Ab: to=<a@b.c>, relay=r[192.0.2.1]:587, dsn=2.0.0, status=sent (250 Ok (1))",
        ];
        let found = attempts(&log, "test-1");
        assert_eq!(
            Vec::from_iter(found.iter().map(|tried| tried.end)),
            [AttemptEnd::Rerouted, AttemptEnd::Sent]
        );
        assert_eq!(
            (found[1].server.as_deref(), found[1].answer.as_str()),
            (Some("r[192.0.2.1]:587"), "250 Ok (1)")
        );
        assert!(attempts(&log, "test-2").is_empty());
    }

    #[test]
    fn only_a_plain_address_reaches_sendmail() {
        assert_eq!(plain_address("marie+x@Example.org").ok().as_deref(), Some("marie+x@example.org"));
        for bad in ["marie", "-oi@example.org", "a\nBcc: b@example.org", "a@b@example.org", "@example.org"] {
            assert!(plain_address(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_test_message_for_an_own_domain_needs_somebody_who_gets_it() {
        let recipients =
            BTreeMap::from(["marie@example.org", "@example.net"].map(|to| (to.to_owned(), BTreeSet::new())));
        let asked =
            ["Marie+bills@example.org", "mraie@example.net", "mraie@example.org", "+marie@example.org"];
        assert_eq!(asked.map(|to| has_recipient(&recipients, to)), [true, true, false, false]);
    }
}
