//! Chooses the events that are sent, and puts them into one message. The home's event list is the outbox: Raft stores which
//! events were sent, so a new leader continues where the old one stopped.

#![allow(dead_code)]
use std::collections::{BTreeMap, BTreeSet};
use thermidor_api::verdict::titles;
use thermidor_model::backup::Subject;
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{BEGUN_TOPIC, ENDED_TOPIC, Severity, end_key};
use thermidor_model::sentences::reasons::is_closing;
use thermidor_model::state::{Event, State, Turn, Weight};
use thermidor_model::{Command, ProblemCode};

/// Of several events with the same key within this time only one is mailed, ms.
const SAME_KEY_MS: u64 = 3_600_000;

/// How long an event waits before it is mailed, so that others can go into the same mail, ms.
const GATHER_MS: u64 = 5_000;

/// How long the verdict has to find a cause for an unhealthy service or for missing copies, ms.
const CAUSE_SOUGHT_MS: u64 = 15_000;

/// One mail to send.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Digest {
    /// Number of the last event that it covers.
    pub up_to: u64,
    pub subject: String,
    /// Empty if every event was a repetition: then nothing is sent.
    pub body: String,
    pub headline: Headline,
    pub failures: SentFailures,
}

/// The numbers of `sick/` and `volume/` failures, by the keys under which the tracker would take them over.
pub type SentFailures = BTreeMap<String, u64>;

/// That of the most urgent event of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Headline {
    pub urgency: Urgency,
    /// `None`: the event is about no problem.
    pub title: Option<String>,
}

/// The numbers are ntfy's priorities.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    AllClear = 2,
    #[default]
    Usual = 3,
    Broken = 4,
}

impl Headline {
    fn of_problem(code: &ProblemCode, name: Option<&str>, has_ended: bool) -> Self {
        let [title, ..] = titles(code, name);
        let (urgency, title) = match code.severity() {
            _ if has_ended => (Urgency::AllClear, format!("{title} (ended)")),
            Severity::Error => (Urgency::Broken, title),
            _ => (Urgency::Usual, title),
        };
        Self { urgency, title: Some(title) }
    }

    fn of(event: &Event) -> Self {
        let (code, name) = match Vec::from_iter(event.key.split('/'))[..] {
            [BEGUN_TOPIC | ENDED_TOPIC, code, ..] => {
                (code.to_owned().into(), event.key.splitn(4, '/').nth(3))
            }
            ["sick" | "well", name] => (ProblemCode::ServiceSick, Some(name)),
            ["heat", name, ..] => (ProblemCode::Heat, Some(name)),
            ["away" | "backup" | "late" | "unpaired", name, ..] => {
                (ProblemCode::BackupAtRisk, Some(name).filter(|it| *it != Subject::HomeItself.as_str()))
            }
            ["volume", name] if event.turn.is_some() || is_all_clear(event) => {
                (ProblemCode::VolumeDegraded, Some(name))
            }
            ["clock", name] => (ProblemCode::FriendClock, Some(name)),
            _ if is_all_clear(event) => return Self { urgency: Urgency::AllClear, title: None },
            _ => return Self::default(),
        };
        Self::of_problem(&code, name, is_all_clear(event))
    }
}

fn topic(event: &Event) -> &str {
    event.key.split_once('/').map_or(&event.key, |(topic, _)| topic)
}

/// Of an event that is sent.
fn is_all_clear(event: &Event) -> bool {
    match topic(event) {
        ENDED_TOPIC | "well" => true,
        "backup" | "volume" if event.turn == Some(Turn::Recovery) => true,
        _ => event.weight == Weight::Note,
    }
}

impl Digest {
    /// The mail about something that the home can't record. Its time makes the Message-ID unique.
    pub fn unrecorded(home: &str, code: Option<ProblemCode>, text: &str, now_ms: UnixMs) -> Self {
        let headline = code.map(|code| Headline::of_problem(&code, None, false)).unwrap_or_default();
        let (subject, body) = (format!("[{home}] {text}"), format!("{text}\n"));
        Self { headline, up_to: now_ms, subject, body, failures: SentFailures::new() }
    }
}

/// Under these topics a note ends the trouble that was sent with the same key.
const ENDED_BY_NOTE: [&str; 8] = ["air", "away", "clock", "heat", "held-by", "late", "relay", "unpaired"];

/// Whether a person gets a message about it.
pub fn is_sent(event: &Event) -> bool {
    event.weight == Weight::Mail || ENDED_BY_NOTE.contains(&topic(event)) || is_closing(&event.text)
}

/// Each event has the time of the radiator that reported it, whose clock may be years off: a time in the future counts as
/// long ago.
fn within(since: UnixMs, until: UnixMs, span_ms: u64) -> bool {
    until.checked_sub(since).is_some_and(|passed| passed < span_ms)
}

/// The key under which the tracker takes over a failure with this key, if that follows from another problem.
pub(crate) fn stand_in_key(key: &str) -> Option<String> {
    match key.split_once('/')? {
        ("sick" | "well", name) => Some(format!("{BEGUN_TOPIC}/{}/service/{name}", ProblemCode::ServiceSick)),
        ("volume", name) => Some(format!("{BEGUN_TOPIC}/{}/volume/{name}", ProblemCode::VolumeDegraded)),
        _ => None,
    }
}

/// Other news of a volume has the same key as its missing copies, and is always sent.
fn stand_in_of(event: &Event) -> Option<String> {
    stand_in_key(&event.key).filter(|_| topic(event) != "volume" || event.turn.is_some())
}

/// Whether it waits for the tracker to take it over. The margin lets the tracker's event arrive.
fn awaits_cause(event: &Event, now_ms: UnixMs) -> bool {
    within(event.at_ms, now_ms, CAUSE_SOUGHT_MS + GATHER_MS)
        && stand_in_of(event).is_some()
        && !is_all_clear(event)
}

/// Whether the tracker may still take a failure over: nobody has heard of it, so nobody waits for its all-clear.
pub(crate) fn may_be_folded(state: &State, event: &Event, now_ms: UnixMs) -> bool {
    let is_alike = |other: &&Event| stand_in_of(other) == stand_in_of(event);
    event.number > state.notified
        && awaits_cause(event, now_ms)
        && within(event.at_ms, now_ms, CAUSE_SOUGHT_MS)
        && arrived(state).into_iter().rfind(is_alike).is_none_or(is_all_clear)
}

/// Whether the tracker had taken over when the event was recorded, or did so while it waited.
pub(crate) fn is_folded(state: &State, event: &Event) -> bool {
    let Some(key) = stand_in_of(event) else { return false };
    let end = end_key(&key);
    let mut later = state.events.iter().filter(|it| it.number > event.number);
    match later.find(|it| it.key == key || Some(&it.key) == end.as_ref()) {
        // The tracker takes over with a note, so any other event of its own shows that it had done so before.
        Some(next) => next.key != key || next.weight == Weight::Mail || awaits_cause(event, next.at_ms),
        None => state.open_event(&key).is_some(),
    }
}

/// Returns the tracker's notes that were recorded too late to hold their failures back. Each must be sent after all, or it
/// would suppress the all-clear. Forgets the failures that have ended, and those that the tracker has sent.
pub(crate) fn late_notes(state: &State, sent: &mut SentFailures) -> Vec<Event> {
    sent.retain(|key, number| match state.open_event(key) {
        Some(open) => open.weight == Weight::Note,
        None => {
            let mut later = state.events.iter().filter(|it| it.number > *number && is_sent(it));
            !later.any(|it| is_all_clear(it) && stand_in_key(&it.key).as_ref() == Some(key))
        }
    });
    sent.keys().filter_map(|key| state.open_event(key)).cloned().collect()
}

fn says_the_same(event: &Event, other: &Event) -> bool {
    event.key == other.key
        && match topic(event) {
            // Missing copies and failed test restores end under the same key, and with the same weight.
            "volume" | "drill" => event.text == other.text,
            _ => is_all_clear(event) == is_all_clear(other),
        }
}

/// Whether an event is held back because of an earlier one.
fn repeats(event: &Event, earlier: &Event) -> bool {
    // Who has heard that a problem is solved must hear that it is back. Those events are rare by themselves.
    ![BEGUN_TOPIC, ENDED_TOPIC, "outage"].contains(&topic(event))
        && says_the_same(event, earlier)
        && earlier.number < event.number
        && within(earlier.at_ms, event.at_ms, SAME_KEY_MS)
}

fn is_held_back(state: &State, event: &Event, arrived: &[&Event]) -> bool {
    is_folded(state, event) || arrived.iter().any(|earlier| repeats(event, earlier))
}

/// The events that were sent, without those that were held back.
fn arrived(state: &State) -> Vec<&Event> {
    let mut arrived: Vec<&Event> = Vec::new();
    for event in state.events.iter().filter(|event| event.number <= state.notified && is_sent(event)) {
        if !is_held_back(state, event, &arrived) {
            arrived.push(event);
        }
    }
    arrived
}

/// The mail to send now, if any.
pub fn due_mail(state: &State, now_ms: UnixMs) -> Option<Digest> {
    let unsent = state.events.iter().filter(|e| e.number > state.notified && is_sent(e));
    let fresh: Vec<_> = unsent.take_while(|e| !awaits_cause(e, now_ms)).collect();
    let (first, last) = (fresh.first()?, fresh.last()?);
    if within(first.at_ms, now_ms, GATHER_MS) {
        return None;
    }
    let arrived = arrived(state);
    let news = fresh.iter().filter(|event| !is_held_back(state, event, &arrived));
    let mut keys = BTreeSet::new();
    // Only the last event of each key is mailed: of "below durability" and then "in sync again", the latter.
    let lines: Vec<_> = news.rev().filter(|e| keys.insert(e.key.clone())).collect();
    let home = state.home.as_ref().map(|h| h.to_string()).unwrap_or_default();
    let subject = match lines.as_slice() {
        [one] => format!("[{home}] {}", one.text),
        many => format!("[{home}] {} events", many.len()),
    };
    let body = lines.iter().rev().map(|e| format!("{}\n", e.text)).collect();
    let headline = lines.iter().map(|event| Headline::of(event)).max().unwrap_or_default();
    let failures = lines.iter().filter(|event| !is_all_clear(event));
    let failures = failures.filter_map(|event| stand_in_of(event).zip(Some(event.number))).collect();
    Some(Digest { up_to: last.number, subject, body, headline, failures })
}

/// The key with which the trouble begins that an event is about.
fn subject(event: &Event) -> String {
    match Vec::from_iter(event.key.split('/'))[..] {
        ["well", service] => format!("sick/{service}"),
        ["relay", service, "works"] => format!("relay/{service}/fails"),
        _ => event.key.clone(),
    }
}

/// An event that was not sent because it repeated its key, and that is still the last word on its subject an hour later.
/// It is told again, or a person would go on believing the message before it.
pub fn last_word(state: &State, now_ms: UnixMs) -> Option<Command> {
    let is_due = |event: &&Event| {
        let age_ms = now_ms.saturating_sub(event.at_ms);
        is_sent(event)
            && event.number <= state.notified
            && (SAME_KEY_MS..2 * SAME_KEY_MS).contains(&age_ms)
            && !is_folded(state, event)
    };
    let last = state.events.iter().filter(is_due).find(|event| {
        let mut later = state.events.iter().filter(|other| other.number > event.number && is_sent(other));
        later.all(|other| subject(other) != subject(event))
            && arrived(state)
                .iter()
                .rfind(|it| subject(it) == subject(event))
                .is_some_and(|heard| heard.number != event.number && !says_the_same(event, heard))
    })?;
    // A closing note is sent only because of its first words.
    let when = if is_closing(&last.text) { "" } else { "an hour ago: " };
    Some(Command::Repeat { number: last.number, text: format!("{when}{}", last.text) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::Proposal;
    use thermidor_model::testing::tell_turn;

    fn tell(state: &mut State, at_ms: u64, weight: Weight, key: &str, text: &str) {
        state.apply(&Proposal {
            at_ms,
            command: Command::Tell { weight, key: key.into(), text: text.into() },
        });
    }

    #[test]
    fn clocks_that_are_years_off_hold_up_no_mail() {
        let mut state = State::default();
        tell(&mut state, u64::MAX / 2, Weight::Mail, "kit", "from the future");
        state.notified = due_mail(&state, 99_000).unwrap().up_to;
        tell(&mut state, 1_000, Weight::Mail, "kit", "from 1970");
        assert!(due_mail(&state, 99_000).unwrap().body.contains("from 1970"));
    }

    #[test]
    fn a_message_has_the_title_and_the_urgency_of_its_problem_and_so_has_its_all_clear() {
        let mut state = State::default();
        for (weight, key, text, urgency, title) in [
            (Weight::Mail, "problem/service-down/service/mail", "a chain", 4, "mail can't start"),
            (Weight::Mail, "solved/service-down/service/mail", "a chain", 2, "mail can't start (ended)"),
            (
                Weight::Mail,
                "backup/usb",
                "the backup of mail to usb fails: full",
                3,
                "Backups need attention: usb",
            ),
            (
                Weight::Mail,
                "backup/usb",
                "the backup of mail to usb works again",
                2,
                "Backups need attention: usb (ended)",
            ),
            (Weight::Note, "clock/alpes", "it is right", 2, "The clock here or at alpes is wrong (ended)"),
        ] {
            match key {
                "backup/usb" if urgency == 2 => tell_turn(&mut state, 1_000, key, text, Turn::Recovery),
                "backup/usb" => tell_turn(&mut state, 1_000, key, text, Turn::Failure),
                _ => tell(&mut state, 1_000, weight, key, text),
            }
            let Digest { up_to, body, headline, .. } = due_mail(&state, 99_000).unwrap();
            state.notified = up_to;
            assert_eq!(
                (body.trim(), headline.urgency as u8, headline.title.as_deref()),
                (text, urgency, Some(title))
            );
        }
    }

    const MINUTE: u64 = 60_000;

    /// What is sent in five hours. Each event has its minute.
    fn sent(state: &mut State, events: &[(u64, Weight, &str, &str)]) -> String {
        let mut sent = String::new();
        for at in 0..300 {
            for (_, weight, key, text) in events.iter().filter(|event| event.0 == at) {
                tell(state, at * MINUTE, *weight, key, text);
            }
            if let Some(command) = last_word(state, at * MINUTE) {
                state.apply(&Proposal { at_ms: at * MINUTE, command });
            }
            if let Some(digest) = due_mail(state, at * MINUTE) {
                state.notified = digest.up_to;
                sent.push_str(&digest.body);
            }
        }
        sent
    }

    #[test]
    fn a_repeated_event_still_says_whether_its_problem_begins_or_ends() {
        let mut state = State::default();
        for (at, turn) in [(0, Turn::Failure), (5, Turn::Recovery), (20, Turn::Failure)] {
            tell_turn(&mut state, at * MINUTE, "backup/mail/usb", &format!("{turn:?}"), turn);
            state.notified = state.next_event - 1;
        }
        let at_ms = 81 * MINUTE;
        state.apply(&Proposal { at_ms, command: last_word(&state, at_ms).unwrap() });
        let repeated = state.events.back().unwrap();
        assert_eq!((repeated.text.as_str(), repeated.turn), ("an hour ago: Failure", Some(Turn::Failure)));
    }

    #[test]
    fn the_last_word_on_a_trouble_that_returns_within_the_hour_is_true() {
        let closed = "this no longer applies: fails";
        for (key, weight, end_key, end) in [
            ("sick/mail", Weight::Mail, "well/mail", "works"),
            ("relay/mail/fails", Weight::Note, "relay/mail/works", "works"),
            ("drill/mail/alpes", Weight::Mail, "drill/mail/alpes", "works"),
            ("dkim/mail/failure", Weight::Note, "dkim/mail/failure", closed),
            ("certificate/mail", Weight::Note, "certificate/mail", closed),
        ] {
            let fails = |at| (at, Weight::Mail, key, "fails");
            let ends = |at| (at, weight, end_key, end);
            let relapse = sent(&mut State::default(), &[fails(0), ends(5), fails(20)]);
            assert_eq!(relapse, format!("fails\n{end}\nan hour ago: fails\n"), "{key}");
            let second_end = sent(&mut State::default(), &[fails(0), ends(50), fails(70), ends(80)]);
            let when = if end == closed { "" } else { "an hour ago: " };
            assert_eq!(second_end, format!("fails\n{end}\nfails\n{when}{end}\n"), "{key}");
        }
    }

    #[test]
    fn what_was_held_back_holds_nothing_back() {
        let mut state = State::default();
        let bodies = [400, 450, 500].map(|at| {
            tell(&mut state, at * MINUTE, Weight::Mail, "sick/mail", "fails");
            let digest = due_mail(&state, (at + 1) * MINUTE).unwrap();
            state.notified = digest.up_to;
            digest.body
        });
        assert_eq!(bodies, ["fails\n", "", "fails\n"]);
    }

    #[test]
    fn notes_are_not_mailed_and_of_one_key_only_the_last_event_is() {
        let mut state = State::default();
        tell(&mut state, 1_000, Weight::Note, "a", "for the record");
        assert_eq!(due_mail(&state, 99_000), None);
        tell(&mut state, 2_000, Weight::Mail, "volume/box", "box is below its durability");
        tell(&mut state, 3_000, Weight::Mail, "volume/box", "box is whole again");
        tell(&mut state, 3_000, Weight::Mail, "home", "cave left");
        assert_eq!(due_mail(&state, 4_000), None, "it waits for other events first");
        let digest = due_mail(&state, 99_000).unwrap();
        assert_eq!(digest.body, "box is whole again\ncave left\n");
        assert_eq!(digest.up_to, 4);
        state.apply(&Proposal { at_ms: 0, command: Command::Notified { up_to: 4 } });
        assert_eq!(due_mail(&state, 99_000), None, "not twice");
        tell(&mut state, 50_000, Weight::Mail, "volume/box", "box is below its durability");
        assert_eq!(due_mail(&state, 99_000).unwrap().body, "", "it was mailed within the last hour");
        tell(&mut state, 9_000_000, Weight::Mail, "volume/box", "box is below its durability");
        assert!(due_mail(&state, 9_900_000).unwrap().body.contains("below"));
    }
}
