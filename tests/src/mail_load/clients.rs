//! The clients. Each works independently through the home's address, one message at a time, and records the answers.
//! No client repeats an operation, so any duplicate was made by the home.

use super::model::{FLAGS, INBOX, Operation, Outcome};
use super::shared_state::SharedState;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_lab::client::imap::{Imap, ImapError};
use thermidor_lab::client::load::{SendError, Session as _};
use thermidor_lab::client::smtp::{Smtp, message_id};

/// The mailbox's user.
pub const USER: &str = "marie@maison.example";
/// This is no real secret: the home exists for minutes, in a network without access to any other.
pub const PASSWORD: &str = "lavande-et-thym-7";
/// Mailboxes that all sessions share, besides the inbox.
const SHARED_MAILBOXES: [&str; 2] = ["Archive", "Letters"];
/// The prefix of a submitted message's Message-ID.
const SENT_PREFIX: &str = "sent-";

pub const SESSIONS: u64 = 3;
/// The intended number of messages: below it clients append more, above it they expunge more.
const POPULATION: usize = 400;
/// With more than twice [`POPULATION`] messages, none are appended, and submissions are this many times rarer.
/// Otherwise a long run would fill the volume.
const CROWDED_SLOWDOWN: u64 = 10;
/// The longest delay between two submissions. The fsync of a submission also makes earlier operations durable, so
/// there must be times without submissions.
const SUBMIT_PAUSE_MAX_MS: u64 = 500;
/// The delay before a session is opened again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The addresses of the services.
#[derive(Debug, Clone, Copy)]
pub struct Endpoints {
    pub smtp: SocketAddr,
    pub imap: SocketAddr,
}

/// The mailbox that only one session uses.
fn desk(number: u64) -> String {
    format!("Desk{number}")
}

/// All mailboxes except the inbox.
pub fn mailboxes() -> Vec<String> {
    SHARED_MAILBOXES.iter().map(|name| (*name).to_owned()).chain((0..SESSIONS).map(desk)).collect()
}

/// Submits mail until the clients must stop.
pub fn submit(state: &SharedState, endpoints: Endpoints, number: u64, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed.wrapping_sub(number + 1));
    let mut session: Option<Smtp> = None;
    let to = [USER.to_owned()];
    for count in 0.. {
        let slower = if state.lock().model.message_count() > 2 * POPULATION { CROWDED_SLOWDOWN } else { 1 };
        std::thread::sleep(Duration::from_millis(rng.random_range(0..SUBMIT_PAUSE_MAX_MS) * slower));
        if !state.begin() {
            return;
        }

        let open = || Smtp::open(endpoints.smtp, "sender@elsewhere.example", &to);
        match session.take().map_or_else(open, Ok) {
            Err(_) => {
                state.lock().account.not_opened += 1;
                std::thread::sleep(RETRY_DELAY);
            }
            Ok(mut opened) => {
                let name = format!("{SENT_PREFIX}{number}-{count}");
                let outcome = match opened.put(&name) {
                    Ok(()) => {
                        session = Some(opened);
                        Outcome::Acknowledged
                    }
                    Err(SendError::Refused(reason)) => {
                        state.lock().account.refused(&reason);
                        Outcome::Refused
                    }
                    Err(SendError::Again(_)) => Outcome::Unknown,
                };
                state.record(&message_id(&name), &Operation::Send, outcome, None);
            }
        }
        state.end();
    }
}

/// The next step of a session.
#[derive(Debug)]
pub enum Step {
    /// Find the number of a delivered message.
    Find(String),
    /// Do an operation: the message, its number in its mailbox, the operation.
    Do(String, Option<u32>, Operation),
}

/// Chooses the next step, and reserves the message for this session.
fn choose(state: &SharedState, rng: &mut StdRng, number: u64, count: u64) -> Step {
    let mut shared = state.lock();
    let few = shared.model.message_count() < POPULATION;
    let usable: Vec<String> = [INBOX, SHARED_MAILBOXES[0], SHARED_MAILBOXES[1]]
        .iter()
        .map(|name| (*name).to_owned())
        .chain([desk(number)])
        .collect();

    let dice = rng.random_range(0..100);
    let append = |rng: &mut StdRng| {
        let to = usable[rng.random_range(0..usable.len())].clone();
        let flags: BTreeSet<&'static str> = FLAGS.into_iter().filter(|_| rng.random_bool(0.3)).collect();
        Step::Do(format!("appended-{number}-{count}@maison.example"), None, Operation::Append(to, flags))
    };
    if shared.model.message_count() <= 2 * POPULATION && dice < if few { 45 } else { 10 } {
        return append(rng);
    }

    // The step concerns a message whose state is known, and that no other session uses.
    let free = shared.model.messages.iter().filter(|(_, message)| !message.busy);
    let mine = free.filter_map(|(id, message)| {
        let (mailbox, copy) = message.settled()?;
        usable.iter().any(|name| name == mailbox).then_some((id, mailbox, copy))
    });
    let candidates: Vec<_> = mine.collect();
    let Some((id, mailbox, copy)) = candidates.choose(rng) else { return append(rng) };
    let id = (*id).clone();
    let from = (*mailbox).to_owned();

    let step = match copy.uid {
        None => Step::Find(id.clone()),
        Some(uid) => {
            let elsewhere: Vec<&String> = usable.iter().filter(|name| **name != from).collect();
            let to = elsewhere[rng.random_range(0..elsewhere.len())].clone();
            let flag = FLAGS[rng.random_range(0..FLAGS.len())];
            let operation = match rng.random_range(0..100) {
                0..40 => Operation::Store(from, flag, copy.flags.get(flag) != Some(&Some(true))),
                40..60 => Operation::Move(from, to),
                60..70 => Operation::Copy(from, to),
                70..85 if few => Operation::Store(from, flag, copy.flags.get(flag) != Some(&Some(true))),
                _ => Operation::Expunge(from),
            };
            Step::Do(id.clone(), Some(uid), operation)
        }
    };

    if let Some(message) = shared.model.messages.get_mut(&id) {
        message.busy = true;
    }
    step
}

/// Works in the mailboxes until the clients must stop, with a pause between two operations.
pub fn use_mailboxes(state: &SharedState, endpoints: Endpoints, number: u64, seed: u64, pause: Duration) {
    let mut rng = StdRng::seed_from_u64(seed.wrapping_add(number));
    let mut session: Option<Imap> = None;
    for count in 0.. {
        std::thread::sleep(pause);
        if !state.begin() {
            return;
        }

        let open = || Imap::open(endpoints.imap, USER, PASSWORD);
        match session.take().map_or_else(open, Ok) {
            Err(_) => {
                state.lock().account.not_opened += 1;
                std::thread::sleep(RETRY_DELAY);
            }
            Ok(mut opened) => {
                let step = choose(state, &mut rng, number, count);
                if carry_out(state, &mut opened, step, number) {
                    session = Some(opened);
                }
            }
        }
        state.end();
    }
}

/// Does a step and records its outcome. Returns false if the session is lost.
pub fn carry_out(state: &SharedState, session: &mut Imap, step: Step, number: u64) -> bool {
    let (id, uid, operation) = match step {
        Step::Find(id) => return find(state, session, &id),
        Step::Do(id, uid, operation) => (id, uid.unwrap_or_default(), operation),
    };

    let result = change(session, &id, uid, &operation, number);
    if result.is_ok()
        && let Operation::Copy(from, _) = &operation
    {
        // This moves as older clients do: it copies the message, then expunges the original.
        let (outcome, uid_there) = classify(state, &result);
        state.record(&id, &operation, outcome, uid_there);
        if outcome == Outcome::Acknowledged {
            let expunge = Operation::Expunge(from.clone());
            let result = change(session, &id, uid, &expunge, number);
            state.record(&id, &expunge, classify(state, &result).0, None);
            return !matches!(result, Err(ImapError::Lost(_)));
        }
        return true;
    }

    let (outcome, uid) = classify(state, &result);
    state.record(&id, &operation, outcome, uid);
    !matches!(result, Err(ImapError::Lost(_)))
}

/// Finds the number of a delivered message.
fn find(state: &SharedState, session: &mut Imap, id: &str) -> bool {
    let found = session.select(INBOX).and_then(|()| session.find(id));
    let mut shared = state.lock();
    if let Some(message) = shared.model.messages.get_mut(id) {
        message.busy = false;
        if let (Ok(Some(uid)), Some(copy)) = (&found, message.copies.get_mut(INBOX)) {
            copy.uid = Some(*uid);
        }
    }
    found.is_ok()
}

/// Runs an operation on the server. Returns the message's new number, or nothing if the server found no message with
/// the old number.
fn change(
    session: &mut Imap,
    id: &str,
    uid: u32,
    operation: &Operation,
    number: u64,
) -> Result<Option<Option<u32>>, ImapError> {
    match operation {
        Operation::Send => Ok(None),
        Operation::Append(to, flags) => session.append(to, flags, id).map(Some),
        Operation::Store(at, flag, set) => {
            session.select(at)?;
            Ok(session.store(uid, flag, *set)?.then_some(None))
        }
        Operation::Move(from, to) | Operation::Copy(from, to) => {
            session.select(from)?;
            let verb = if matches!(operation, Operation::Move(..)) { "MOVE" } else { "COPY" };
            Ok(session.transfer(verb, uid, to)?.map(Some))
        }
        Operation::Expunge(from) => {
            session.select(from)?;
            if !session.store(uid, "\\Deleted", true)? {
                return Ok(None);
            }
            // In a mailbox without other sessions, the old command has the same effect.
            let alone = *from == desk(number);
            session.request(&if alone { "EXPUNGE".to_owned() } else { format!("UID EXPUNGE {uid}") })?;
            Ok(Some(None))
        }
    }
}

/// Returns the outcome and the new number, and updates the statistics.
fn classify(state: &SharedState, result: &Result<Option<Option<u32>>, ImapError>) -> (Outcome, Option<u32>) {
    match result {
        Ok(Some(uid)) => (Outcome::Acknowledged, *uid),
        Ok(None) => {
            state.lock().account.numbers_void += 1;
            (Outcome::Unknown, None)
        }
        Err(ImapError::Refused(reason)) => {
            state.lock().account.refused(reason);
            (Outcome::Refused, None)
        }
        Err(ImapError::Lost(_)) => (Outcome::Unknown, None),
    }
}
