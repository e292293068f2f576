//! Compares all mailboxes, as IMAP shows them, with the clients' model: which messages are lost, have returned, or
//! exist twice. Afterwards the model adopts the real state wherever the outcome was unknown.

use super::model::{Copy, FLAGS, INBOX, Message, Model, Origin};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_lab::client::imap::{Listing, Seen};

/// How long an accepted message may be in the queue. Mail may be away for as long as faults and healing take. Then a
/// failed delivery is tried again after fifteen seconds, and Postfix waits sixty before it restarts a process of its
/// own that crashed.
const DELIVERY_TIMEOUT_S: u64 = 240;

/// An error that the comparison found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// An acknowledged message is in none of the mailboxes where it must be.
    Lost(String, String),
    /// A flag differs from its acknowledged value.
    Flag(String, String, &'static str),
    /// A message is in a mailbox from which its removal was acknowledged.
    Returned(String, String),
    /// A message that no client created.
    Stranger(String, String),
    /// The UIDVALIDITY of a mailbox changed, so all its numbers became invalid.
    Validity(String, u32, u32),
    /// A number that belonged to another message before.
    Number(String, u32, String),
}

impl Finding {
    /// The affected message, if there is one.
    pub fn message(&self) -> Option<&str> {
        match self {
            Finding::Lost(id, _) | Finding::Flag(id, _, _) | Finding::Returned(id, _) => Some(id),
            Finding::Stranger(id, _) | Finding::Number(_, _, id) => Some(id),
            Finding::Validity(..) => None,
        }
    }
}

/// The result of a comparison.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Comparison {
    pub findings: Vec<Finding>,
    /// Message-IDs that exist more often than they should. This is allowed if an answer was lost.
    pub twice: BTreeSet<String>,
    /// The duplicates that came by SMTP, and that no unanswered move or copy explains.
    pub delivered_twice: BTreeSet<String>,
    /// Number of messages that SMTP accepted recently and that are not delivered yet.
    pub on_their_way: usize,
    /// The age of the oldest message that is not delivered yet.
    pub oldest: Duration,
    pub present: usize,
}

/// Compares model and mailboxes; `now` is the time since the start.
pub fn compare(model: &Model, seen: &Listing, now: Duration) -> Comparison {
    let mut comparison = Comparison::default();
    let mut places: BTreeMap<&str, BTreeMap<&str, Vec<&Seen>>> = BTreeMap::new();
    for (name, mailbox) in seen {
        if let Some(before) = model.validity.get(name).filter(|v| **v != mailbox.validity) {
            comparison.findings.push(Finding::Validity(name.clone(), *before, mailbox.validity));
        }
        for message in &mailbox.messages {
            comparison.present += 1;
            places.entry(&message.id).or_default().entry(name).or_default().push(message);
            let owner = model.numbers.get(&(name.clone(), message.uid));
            if owner.is_some_and(|owner| *owner != message.id) {
                comparison.findings.push(Finding::Number(name.clone(), message.uid, message.id.clone()));
            }
            if !model.messages.contains_key(&message.id) && !model.gone.contains_key(&message.id) {
                comparison.findings.push(Finding::Stranger(message.id.clone(), name.clone()));
            }
        }
    }

    let nowhere = BTreeMap::new();
    for (id, message) in &model.messages {
        compare_message(id, message, places.get(id.as_str()).unwrap_or(&nowhere), now, &mut comparison);
    }
    for (id, places) in &places {
        if let Some(message) = model.gone.get(*id) {
            compare_message(id, message, places, now, &mut comparison);
        }
    }
    comparison
}

fn compare_message(
    id: &str,
    message: &Message,
    places: &BTreeMap<&str, Vec<&Seen>>,
    now: Duration,
    comparison: &mut Comparison,
) {
    // Each expected copy must be there, with its acknowledged flags.
    let mut absent: Vec<&str> = Vec::new();
    for (name, copy) in &message.copies {
        let there = places.get(name.as_str()).map_or(&[][..], Vec::as_slice);
        if there.is_empty() && copy.must {
            absent.push(name);
        }

        let may_come_again = name == INBOX && copy.uid.is_none() && !copy.must && message.copies.len() == 1;
        if may_come_again && there.iter().any(|seen| message.inbox_uids.contains(&seen.uid)) {
            comparison.findings.push(Finding::Returned(id.to_owned(), name.clone()));
        }

        let differs = |flag: &&&str| {
            let wanted = copy.flags.get(**flag).copied().flatten();
            wanted.is_some_and(|set| there.iter().all(|seen| seen.flags.contains(**flag) != set))
        };
        for flag in FLAGS.iter().filter(|flag| !there.is_empty() && differs(flag)) {
            comparison.findings.push(Finding::Flag(id.to_owned(), name.clone(), flag));
        }
    }
    if absent.is_empty() && places.is_empty() && message.somewhere {
        absent.push("any");
    }

    // An absent copy is lost, unless it may still be in the queue.
    let young = message.origin == Origin::Sent && now < message.at + Duration::from_secs(DELIVERY_TIMEOUT_S);
    for name in absent {
        if young && name == INBOX && message.copies.get(INBOX).is_some_and(|copy| copy.uid.is_none()) {
            comparison.on_their_way += 1;
            comparison.oldest = comparison.oldest.max(now.saturating_sub(message.at));
        } else {
            comparison.findings.push(Finding::Lost(id.to_owned(), name.to_owned()));
        }
    }

    // The message must not be in any other mailbox.
    for name in places.keys().filter(|name| !message.copies.contains_key(**name)) {
        // If the answer to a delivery is lost, the queue repeats the delivery.
        if message.origin == Origin::Sent && *name == INBOX {
            comparison.twice.insert(id.to_owned());
            comparison.delivered_twice.insert(id.to_owned());
        } else {
            comparison.findings.push(Finding::Returned(id.to_owned(), (*name).to_owned()));
        }
    }

    let wanted = message.copies.values().filter(|copy| copy.must).count().max(1);
    let is_twice_in_one = places.values().any(|copies| copies.len() > 1);
    if places.len() > wanted || is_twice_in_one {
        comparison.twice.insert(id.to_owned());
    }
    if is_twice_in_one && message.origin == Origin::Sent {
        comparison.delivered_twice.insert(id.to_owned());
    }
}

/// Lets each message that was delivered and deleted since the last comparison arrive once more, under a new number.
pub fn allow_repeated_deliveries(model: &mut Model) {
    let compared: BTreeSet<&String> = model.numbers.values().collect();
    for (id, message) in &mut model.messages {
        let is_deleted = message.copies.iter().all(|(name, copy)| name != INBOX && !copy.must);
        if message.origin == Origin::Sent && !compared.contains(id) && is_deleted {
            message.copies.insert(INBOX.to_owned(), Copy::new(false, &BTreeSet::new()));
        }
    }
}

/// Adopts the real state: unknown outcomes are known now, and so are the messages' numbers.
pub fn adopt(model: &mut Model, seen: &Listing, comparison: &Comparison) {
    let mut places: BTreeMap<&str, BTreeMap<&str, &Seen>> = BTreeMap::new();
    for (name, mailbox) in seen {
        model.validity.insert(name.clone(), mailbox.validity);
        for message in &mailbox.messages {
            model.numbers.insert((name.clone(), message.uid), message.id.clone());
            places.entry(&message.id).or_default().insert(name, message);
        }
    }

    let nowhere = BTreeMap::new();
    for (id, message) in &mut model.messages {
        let there = places.get(id.as_str()).unwrap_or(&nowhere);
        message.twice |= comparison.twice.contains(id);
        let undelivered = message.origin == Origin::Sent && there.is_empty();
        message.copies.retain(|name, copy| {
            let Some(seen) = there.get(name.as_str()) else {
                // A sent message may still arrive.
                return undelivered && copy.uid.is_none();
            };

            // Only a move that has reached its other mailbox may still remove it here.
            copy.is_leaving &= there.len() > 1;
            // An unfinished expunge has marked it as deleted, so the next expunge in this mailbox may remove it.
            copy.must = !copy.is_leaving && !seen.flags.contains("\\Deleted");
            copy.uid = Some(seen.uid);
            for flag in FLAGS {
                copy.flags.insert(flag, Some(seen.flags.contains(flag)));
            }
            true
        });
        message.somewhere = message.copies.values().any(|copy| copy.must);
    }

    // Messages without a copy are remembered, since they must not return.
    let empty = model.messages.iter().filter(|(_, message)| message.copies.is_empty() && !message.busy);
    let gone: Vec<String> = empty.map(|(id, _)| id.clone()).collect();
    for id in gone {
        if let Some(message) = model.messages.remove(&id) {
            model.gone.insert(id, message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::model::{Operation, Outcome};
    use super::*;
    use thermidor_lab::client::imap::Mailbox;

    const NOW: Duration = Duration::from_secs(1000);

    fn mailbox(validity: u32, messages: &[(u32, &str, &[&str])]) -> Mailbox {
        let seen = |(uid, id, flags): &(u32, &str, &[&str])| Seen {
            uid: *uid,
            id: (*id).to_owned(),
            flags: flags.iter().map(|f| (*f).to_owned()).collect(),
        };
        Mailbox { validity, messages: messages.iter().map(seen).collect() }
    }

    fn listing(inbox: &[(u32, &str, &[&str])], archive: &[(u32, &str, &[&str])]) -> Listing {
        [(INBOX.to_owned(), mailbox(7, inbox)), ("Archive".to_owned(), mailbox(8, archive))].into()
    }

    fn after(operations: &[(&str, Operation, Outcome)]) -> Model {
        let mut model = Model::default();
        for (id, done, outcome) in operations {
            model.record(id, done, *outcome, Some(1), Duration::from_secs(1));
        }
        model
    }

    fn appended(flags: &[&'static str]) -> Operation {
        Operation::Append(INBOX.into(), flags.iter().copied().collect())
    }

    fn to_archive() -> Operation {
        Operation::Move(INBOX.into(), "Archive".into())
    }

    use Outcome::{Acknowledged, Refused, Unknown};

    #[test]
    fn an_acknowledged_message_that_is_gone_is_lost() {
        let model = after(&[("a", appended(&[]), Acknowledged), ("b", Operation::Send, Acknowledged)]);
        let found = compare(&model, &listing(&[], &[]), NOW).findings;
        let lost = |id: &str| Finding::Lost(id.into(), INBOX.into());
        assert_eq!(found, [lost("a"), lost("b")]);
        let both = listing(&[(1, "a", &[]), (2, "b", &[])], &[]);
        assert_eq!(compare(&model, &both, NOW).findings, []);
    }

    #[test]
    fn what_was_accepted_a_moment_ago_may_be_on_its_way_but_only_into_the_inbox() {
        let model = after(&[("b", Operation::Send, Acknowledged)]);
        let found = compare(&model, &listing(&[], &[]), Duration::from_secs(30));
        assert_eq!((found.findings.len(), found.on_their_way), (0, 1));
        let model = after(&[("a", appended(&[]), Acknowledged)]);
        assert_eq!(compare(&model, &listing(&[], &[]), Duration::from_secs(2)).findings.len(), 1);
    }

    #[test]
    fn a_missing_flag_is_reported_and_so_is_one_that_nobody_set() {
        let store = Operation::Store(INBOX.into(), "\\Seen", true);
        let model = after(&[("a", appended(&["\\Flagged"]), Acknowledged), ("a", store, Acknowledged)]);
        let fine = listing(&[(1, "a", &["\\Flagged", "\\Seen", "\\Recent"])], &[]);
        assert_eq!(compare(&model, &fine, NOW), Comparison { present: 1, ..Comparison::default() });

        let flag = |flag| Finding::Flag("a".into(), INBOX.into(), flag);
        let dropped = listing(&[(1, "a", &["\\Flagged"])], &[]);
        assert_eq!(compare(&model, &dropped, NOW).findings, [flag("\\Seen")]);
        let added = listing(&[(1, "a", &["\\Flagged", "\\Seen", "\\Draft"])], &[]);
        assert_eq!(compare(&model, &added, NOW).findings, [flag("\\Draft")]);
    }

    #[test]
    fn a_flag_whose_answer_was_lost_may_be_either() {
        let store = Operation::Store(INBOX.into(), "\\Seen", true);
        let model = after(&[("a", appended(&[]), Acknowledged), ("a", store, Unknown)]);
        for flags in [&[][..], &["\\Seen"][..]] {
            assert_eq!(compare(&model, &listing(&[(1, "a", flags)], &[]), NOW).findings, []);
        }
    }

    #[test]
    fn an_expunged_message_that_returned_is_reported() {
        let gone = Operation::Expunge(INBOX.into());
        let model = after(&[("a", appended(&[]), Acknowledged), ("a", gone.clone(), Acknowledged)]);
        let back = listing(&[(1, "a", &[])], &[]);
        assert_eq!(compare(&model, &back, NOW).findings, [Finding::Returned("a".into(), INBOX.into())]);
        assert_eq!(compare(&model, &listing(&[], &[]), NOW).findings, []);

        // Without an answer both outcomes are possible until the next comparison.
        let mut model = after(&[("a", appended(&[]), Acknowledged), ("a", gone, Unknown)]);
        for seen in [&back, &listing(&[], &[])] {
            assert_eq!(compare(&model, seen, NOW).findings, []);
        }

        let nowhere = listing(&[], &[]);
        let comparison = compare(&model, &nowhere, NOW);
        adopt(&mut model, &nowhere, &comparison);
        assert_eq!(compare(&model, &back, NOW).findings.len(), 1, "it had been seen to be gone");
    }

    #[test]
    fn a_moved_message_is_in_one_of_the_two_and_a_known_move_leaves_nothing_behind() {
        let both = listing(&[(1, "a", &[])], &[(1, "a", &[])]);
        let here = listing(&[(1, "a", &[])], &[]);
        let there = listing(&[], &[(1, "a", &[])]);
        for outcome in [Unknown, Refused] {
            let model = after(&[("a", appended(&[]), Acknowledged), ("a", to_archive(), outcome)]);
            assert_eq!(compare(&model, &here, NOW).findings, []);
            assert_eq!(compare(&model, &there, NOW).findings, []);
            let twice = compare(&model, &both, NOW);
            assert_eq!((twice.findings.len(), twice.twice.len()), (0, 1));
            let found = compare(&model, &listing(&[], &[]), NOW).findings;
            assert_eq!(found, [Finding::Lost("a".into(), "any".into())]);
        }

        let model = after(&[("a", appended(&[]), Acknowledged), ("a", to_archive(), Acknowledged)]);
        assert_eq!(compare(&model, &there, NOW).findings, []);
        let back = Finding::Returned("a".into(), INBOX.into());
        assert_eq!(compare(&model, &both, NOW).findings, std::slice::from_ref(&back));
        assert_eq!(compare(&model, &here, NOW).findings, [Finding::Lost("a".into(), "Archive".into()), back]);
    }

    #[test]
    fn an_unanswered_move_may_end_later_but_never_takes_the_last_copy() {
        let both = listing(&[(1, "a", &[])], &[(1, "a", &[])]);
        let here = listing(&[(1, "a", &[])], &[]);
        let there = listing(&[], &[(1, "a", &[])]);
        let findings = |first: &Listing, then: &Listing| {
            let mut model = after(&[("a", appended(&[]), Acknowledged), ("a", to_archive(), Unknown)]);
            let comparison = compare(&model, first, NOW);
            adopt(&mut model, first, &comparison);
            compare(&model, then, NOW).findings
        };

        assert_eq!(findings(&both, &there), []);
        assert_eq!(findings(&both, &here), [Finding::Lost("a".into(), "Archive".into())]);
        assert_eq!(findings(&here, &listing(&[], &[])), [Finding::Lost("a".into(), INBOX.into())]);
    }

    #[test]
    fn a_copy_is_no_duplicate_and_neither_may_be_missing() {
        let copy = Operation::Copy(INBOX.into(), "Archive".into());
        let model = after(&[("a", appended(&[]), Acknowledged), ("a", copy, Acknowledged)]);
        let both = compare(&model, &listing(&[(1, "a", &[])], &[(1, "a", &[])]), NOW);
        assert_eq!((both.findings.len(), both.twice.len()), (0, 0));
        let found = compare(&model, &listing(&[(1, "a", &[])], &[]), NOW).findings;
        assert_eq!(found, [Finding::Lost("a".into(), "Archive".into())]);
    }

    #[test]
    fn a_repeated_delivery_is_a_duplicate_and_a_repeated_append_too() {
        let model = after(&[("a", appended(&[]), Acknowledged), ("b", Operation::Send, Acknowledged)]);
        let twice = listing(&[(1, "a", &[]), (2, "b", &[]), (3, "a", &[]), (4, "b", &[])], &[]);
        let found = compare(&model, &twice, NOW);
        assert_eq!(found.findings, []);
        assert_eq!(found.twice, ["a".to_owned(), "b".to_owned()].into());
        assert_eq!(found.delivered_twice, ["b".to_owned()].into());

        let moved = after(&[("b", Operation::Send, Acknowledged), ("b", to_archive(), Unknown)]);
        let found = compare(&moved, &listing(&[(1, "b", &[])], &[(1, "b", &[])]), NOW);
        assert_eq!((found.twice.len(), found.delivered_twice.len()), (1, 0));

        let model = after(&[
            ("b", Operation::Send, Acknowledged),
            ("b", Operation::Expunge(INBOX.into()), Acknowledged),
        ]);
        let again = compare(&model, &listing(&[(4, "b", &[])], &[]), NOW);
        assert_eq!((again.findings.len(), again.twice.len()), (0, 1));
        let elsewhere = listing(&[], &[(4, "b", &[])]);
        assert_eq!(compare(&model, &elsewhere, NOW).findings.len(), 1);

        let mut model = model;
        adopt(&mut model, &listing(&[], &[]), &Comparison::default());
        assert_eq!(
            compare(&model, &elsewhere, NOW).findings.len(),
            1,
            "also when it had been seen to be gone"
        );
    }

    #[test]
    fn only_a_message_that_has_just_arrived_may_be_delivered_again_after_its_deletion() {
        let next = |model: &mut Model, seen: &Listing| {
            let found = compare(model, seen, NOW);
            adopt(model, seen, &found);
            found.findings.len() + found.delivered_twice.len()
        };
        let none = listing(&[], &[]);
        let old = listing(&[(1, "b", &[])], &[]);
        let again = listing(&[(4, "b", &[])], &[]);
        let errors = |was_compared: bool, listings: [&Listing; 2]| {
            let mut model = after(&[("b", Operation::Send, Acknowledged)]);
            if was_compared {
                next(&mut model, &old);
            }
            model.messages.get_mut("b").unwrap().copies.get_mut(INBOX).unwrap().uid = Some(1);
            model.record("b", &Operation::Expunge(INBOX.into()), Acknowledged, None, NOW);
            allow_repeated_deliveries(&mut model);
            listings.map(|seen| next(&mut model, seen))
        };

        assert_eq!(errors(false, [&again, &again]), [0, 0]);
        assert_eq!(errors(false, [&none, &again]), [0, 0], "the queue may take its time");
        assert_eq!(errors(false, [&old, &old]), [1, 0], "the deletion was lost");
        assert_eq!(errors(false, [&none, &old]), [0, 1], "a later fault has undone the deletion");
        assert_eq!(errors(true, [&again, &again]), [1, 1], "it had arrived before the fault");
    }

    #[test]
    fn changed_numbers_and_unknown_messages_are_reported() {
        let mut model = after(&[("a", appended(&[]), Acknowledged), ("b", appended(&[]), Acknowledged)]);
        let first = listing(&[(1, "a", &[]), (2, "b", &[])], &[]);
        let comparison = compare(&model, &first, NOW);
        adopt(&mut model, &first, &comparison);

        let swapped = listing(&[(2, "a", &[]), (3, "b", &[])], &[]);
        let found = compare(&model, &swapped, NOW).findings;
        assert_eq!(found, [Finding::Number(INBOX.into(), 2, "a".into())]);

        let mut void = first.clone();
        void.insert(INBOX.into(), mailbox(9, &[(1, "a", &[]), (2, "b", &[])]));
        assert_eq!(compare(&model, &void, NOW).findings, [Finding::Validity(INBOX.into(), 7, 9)]);

        let stranger = listing(&[(1, "a", &[]), (2, "b", &[]), (3, "c", &[])], &[]);
        let found = compare(&model, &stranger, NOW).findings;
        assert_eq!(found, [Finding::Stranger("c".into(), INBOX.into())]);
    }
}
