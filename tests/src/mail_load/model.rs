//! The expected state of every message: in which mailboxes it must be, may be or must not be, and with which flags. If
//! the answer to an operation is lost, both outcomes are possible until the next comparison.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The mailbox for delivered messages.
pub const INBOX: &str = "INBOX";
/// The flags that clients set and remove.
pub const FLAGS: [&str; 4] = ["\\Answered", "\\Draft", "\\Flagged", "\\Seen"];
/// How many entries of a message's history are kept, for reports.
const HISTORY_MAX: usize = 40;

/// The outcome of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The server confirmed it.
    Acknowledged,
    /// The server refused it. It may still have been done partly.
    Refused,
    /// There was no answer: it may have been done or not.
    Unknown,
}

/// How a message arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// By SMTP, so it arrives at least once.
    Sent,
    /// By APPEND, so it arrives exactly once.
    Appended,
}

/// A copy of a message in a mailbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Copy {
    /// Whether the copy must be there. If not, it still may be.
    pub must: bool,
    /// Whether each flag is set, or `None` if that is unknown.
    pub flags: BTreeMap<&'static str, Option<bool>>,
    /// Its number in the mailbox, if known.
    pub uid: Option<u32>,
    /// Whether the copy is the source of an unconfirmed move. Dovecot may have recorded its removal for later.
    pub is_leaving: bool,
}

impl Copy {
    pub fn new(must: bool, set: &BTreeSet<&'static str>) -> Self {
        Self {
            must,
            flags: FLAGS.map(|flag| (flag, Some(set.contains(flag)))).into(),
            uid: None,
            is_leaving: false,
        }
    }
}

/// The expected state of a message.
#[derive(Debug, Clone)]
pub struct Message {
    pub origin: Origin,
    /// When the last operation on it ended, since the start.
    pub at: Duration,
    /// Its copies, by mailbox; it must not be in any other.
    pub copies: BTreeMap<String, Copy>,
    /// Whether the message must be in at least one mailbox.
    pub somewhere: bool,
    /// Whether a client is using it.
    pub busy: bool,
    /// Whether it was counted as a duplicate already.
    pub twice: bool,
    /// The numbers by which clients have used it in the inbox.
    pub inbox_uids: BTreeSet<u32>,
    /// The message's history.
    pub past: Vec<String>,
}

impl Message {
    /// The mailbox that it must be in, if its state is completely known.
    pub fn settled(&self) -> Option<(&str, &Copy)> {
        let (mailbox, copy) = self.copies.first_key_value()?;
        let known = copy.must && copy.flags.values().all(Option::is_some);
        (self.copies.len() == 1 && known && !self.twice).then_some((mailbox.as_str(), copy))
    }
}

/// An operation of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Send a message by SMTP.
    Send,
    /// Append a message to a mailbox, with flags.
    Append(String, BTreeSet<&'static str>),
    /// Set or remove a flag.
    Store(String, &'static str, bool),
    /// Move a message from one mailbox to another.
    Move(String, String),
    /// Copy a message from one mailbox to another.
    Copy(String, String),
    /// Expunge a message.
    Expunge(String),
}

/// The expected state of all mailboxes.
#[derive(Debug, Default)]
pub struct Model {
    pub messages: BTreeMap<String, Message>,
    /// Messages that are no longer in any mailbox, and must not return.
    pub gone: BTreeMap<String, Message>,
    /// The UIDVALIDITY of each mailbox, once seen.
    pub validity: BTreeMap<String, u32>,
    /// The message to which each number in a mailbox has belonged.
    pub numbers: BTreeMap<(String, u32), String>,
}

impl Model {
    /// Records an outcome; `uid` is the message's new number.
    pub fn record(&mut self, id: &str, done: &Operation, outcome: Outcome, uid: Option<u32>, at: Duration) {
        let is_acknowledged = outcome == Outcome::Acknowledged;
        let message = self.messages.entry(id.to_owned()).or_insert_with(|| Message {
            origin: if *done == Operation::Send { Origin::Sent } else { Origin::Appended },
            at,
            copies: BTreeMap::new(),
            somewhere: false,
            busy: false,
            twice: false,
            inbox_uids: BTreeSet::new(),
            past: Vec::new(),
        });

        message.at = at;
        message.busy = false;
        message.inbox_uids.extend(message.copies.get(INBOX).and_then(|copy| copy.uid));

        if message.past.len() == HISTORY_MAX {
            message.past.remove(0);
        }
        let entry = format!("{:.3} s: {done:?} {outcome:?} {uid:?}", at.as_secs_f64());
        message.past.push(entry);

        match done {
            Operation::Send => {
                message.copies.insert(INBOX.to_owned(), Copy::new(is_acknowledged, &BTreeSet::new()));
                message.somewhere = is_acknowledged;
            }
            Operation::Append(to, flags) => {
                message.copies.insert(to.clone(), Copy { uid, ..Copy::new(is_acknowledged, flags) });
                message.somewhere = is_acknowledged;
            }
            Operation::Store(mailbox, flag, set) => {
                if let Some(copy) = message.copies.get_mut(mailbox) {
                    let before = copy.flags.insert(*flag, Some(*set));
                    if !is_acknowledged && before != Some(Some(*set)) {
                        copy.flags.insert(*flag, None);
                    }
                }
            }
            Operation::Move(from, to) | Operation::Copy(from, to) => {
                let Some(source) = message.copies.get(from).cloned() else { return };
                message.copies.insert(
                    to.clone(),
                    Copy { must: is_acknowledged, uid, flags: source.flags, is_leaving: false },
                );
                if let (Operation::Move(..), Some(source)) = (done, message.copies.get_mut(from)) {
                    source.must = false;
                    source.is_leaving = true;
                    if is_acknowledged {
                        message.copies.remove(from);
                    }
                }
            }
            Operation::Expunge(mailbox) => {
                if is_acknowledged {
                    message.copies.remove(mailbox);
                } else if let Some(copy) = message.copies.get_mut(mailbox) {
                    copy.must = false;
                }
                message.somewhere = message.copies.values().any(|copy| copy.must);
            }
        }
    }

    /// How many messages must exist.
    pub fn message_count(&self) -> usize {
        self.messages.values().filter(|message| message.somewhere).count()
    }

    /// The history of a message, for reports.
    pub fn history(&self, id: &str) -> &[String] {
        self.messages.get(id).or_else(|| self.gone.get(id)).map_or(&[], |message| &message.past)
    }
}
