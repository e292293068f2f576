//! The commands that read a folder's messages. None of them changes anything, not even a flag.

use crate::ImapError;
use crate::response::ImapValue;
use crate::{ImapSession, MESSAGE_MAX};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most messages that are fetched and stored at once.
pub const GROUP_MAX: usize = 100;
/// The most bytes of such a group, unless a single message has more.
pub const GROUP_BYTES_MAX: usize = 4 << 20;

/// How many UIDs are asked for at once where a search does not give all.
const UID_PAGE: u32 = 500;
/// The capability of Gmail's extensions.
pub const GMAIL: &str = "X-GM-EXT-1";

/// What is known of a message before it is fetched.
#[derive(Debug, Default)]
pub struct MessageMetadata {
    pub uid: u32,
    pub size: usize,
    pub flags: Vec<String>,
    pub date: Option<String>,
    pub gmail_id: Option<String>,
    pub gmail_labels: Vec<String>,
}

/// The messages of the open folder that are still to be read.
#[derive(Default)]
pub struct Unread {
    uids: VecDeque<u32>,
    described: VecDeque<MessageMetadata>,
    /// How many of the next messages are each a group of their own.
    singles: usize,
}

impl Unread {
    /// Selects the UIDs that are above `done`, up to `until`.
    pub fn between(uids: BTreeSet<u32>, done: u32, until: u32) -> Self {
        Self {
            uids: uids.into_iter().filter(|uid| done < *uid && *uid <= until).collect(),
            ..Self::default()
        }
    }

    /// Makes each of the next messages a group of its own, to find the one that has caused a failure.
    pub fn take_singly(&mut self) {
        self.singles = GROUP_MAX;
    }

    /// Leaves the first message out, and returns its UID. Call it before any group is taken.
    pub fn skip_first(&mut self) -> Option<u32> {
        self.uids.pop_front()
    }
}

impl ImapSession {
    /// The messages with UIDs above `done`, up to `until`.
    pub async fn unread(&mut self, done: u32, until: u32) -> Result<Unread, ImapError> {
        if done >= until {
            return Ok(Unread::default());
        }
        Ok(Unread::between(self.search_uids(&format!("{}:{until}", done + 1)).await?, done, until))
    }

    async fn search_uids(&mut self, uids: &str) -> Result<BTreeSet<u32>, ImapError> {
        let results = self.run_command(&format!("UID SEARCH UID {uids}")).await?.all("SEARCH")?;
        Ok(results.iter().flatten().filter_map(|uid| uid.text().parse().ok()).collect())
    }

    /// Returns the UIDs of the open folder, which has `messages` messages, and how many of them the server does not
    /// give. Some servers cut the result of a search without saying so.
    pub async fn all_uids(
        &mut self,
        folder: &str,
        messages: u32,
    ) -> Result<(BTreeSet<u32>, usize), ImapError> {
        let mut uids = unless_refused(self.search_uids("1:*").await)?;
        if uids.len() >= messages as usize {
            return Ok((uids, 0));
        }

        // A message may just have been deleted, so the folder is counted again. From here on the sequence numbers
        // don't change, because a server reports no deletions during FETCH.
        let messages = self.examine(folder).await?.messages;
        for first in (1..=messages).step_by(UID_PAGE as usize) {
            let last = messages.min(first.saturating_add(UID_PAGE - 1));
            let response = self.run_command(&format!("FETCH {first}:{last} (UID)")).await;
            let page = unless_refused(response.and_then(|response| response.all("FETCH")))?;
            if page.is_empty() {
                break;
            }
            uids.extend(page.iter().flatten().filter_map(|fields| fields.number("UID")));
        }

        let hidden = (messages as usize).saturating_sub(uids.len());
        Ok((uids, hidden))
    }

    /// The next messages that can be fetched together, by rising UID; none at the end of the folder.
    pub async fn next_group(&mut self, unread: &mut Unread) -> Result<Vec<MessageMetadata>, ImapError> {
        if unread.described.is_empty() && !unread.uids.is_empty() {
            let count = if unread.singles > 0 { 1 } else { unread.uids.len().min(GROUP_MAX) };
            unread.singles = unread.singles.saturating_sub(1);
            let uids: Vec<u32> = unread.uids.drain(..count).collect();
            unread.described = self.describe(&uids).await?;
        }

        let mut group = Vec::new();
        let mut bytes = 0_usize;
        while let Some(next) = unread.described.front() {
            bytes = bytes.saturating_add(next.size);
            if bytes > GROUP_BYTES_MAX && !group.is_empty() {
                break;
            }
            group.extend(unread.described.pop_front());
        }
        Ok(group)
    }

    /// Fetches the metadata of messages. One damaged message can fail the command for all, so the others are then
    /// requested one by one.
    async fn describe(&mut self, uids: &[u32]) -> Result<VecDeque<MessageMetadata>, ImapError> {
        let gmail = if self.has_capability(GMAIL) { " X-GM-MSGID X-GM-LABELS" } else { "" };
        let items = format!("FLAGS INTERNALDATE RFC822.SIZE{gmail}");
        let mut fetched = unless_refused(self.fetch(uids, &items).await)?;

        let mut described = VecDeque::new();
        for &uid in uids {
            if !fetched.contains_key(&uid) {
                fetched.extend(unless_refused(self.fetch(&[uid], &items).await)?);
            }

            let fields = ImapValue::List(fetched.remove(&uid).unwrap_or_default());
            let text = |name: &str| fields.field(name).map(ImapValue::text);
            let list = |name: &str| -> Vec<String> {
                fields.field(name).into_iter().flat_map(ImapValue::items).map(ImapValue::text).collect()
            };
            described.push_back(MessageMetadata {
                uid,
                size: text("RFC822.SIZE").and_then(|size| size.parse().ok()).unwrap_or(GROUP_BYTES_MAX),
                flags: list("FLAGS"),
                date: text("INTERNALDATE"),
                gmail_id: text("X-GM-MSGID"),
                gmail_labels: list("X-GM-LABELS"),
            });
        }
        Ok(described)
    }

    /// The texts of the messages that are not too large and that the server hands out, by UID.
    pub async fn bodies(&mut self, of: &[&MessageMetadata]) -> Result<BTreeMap<u32, Vec<u8>>, ImapError> {
        let uids: Vec<u32> =
            of.iter().filter(|facts| facts.size <= MESSAGE_MAX).map(|facts| facts.uid).collect();
        let fetched = self.fetch(&uids, "BODY.PEEK[]").await?;
        Ok(fetched
            .into_iter()
            .filter_map(|(uid, fields)| Some((uid, take_text(fields, "BODY[]")?)))
            .collect())
    }

    /// The start of a message, if the server hands it out.
    pub async fn header(&mut self, uid: u32) -> Result<Vec<u8>, ImapError> {
        let mut fetched = unless_refused(self.fetch(&[uid], "BODY.PEEK[HEADER]").await)?;
        Ok(fetched.remove(&uid).and_then(|fields| take_text(fields, "BODY[HEADER]")).unwrap_or_default())
    }

    /// Returns the names and values of each message, by UID. A server may spread them over several responses.
    async fn fetch(&mut self, uids: &[u32], items: &str) -> Result<BTreeMap<u32, Vec<ImapValue>>, ImapError> {
        let mut fetched: BTreeMap<u32, Vec<ImapValue>> = BTreeMap::new();
        if uids.is_empty() {
            return Ok(fetched);
        }

        let set = uids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let response = self.run_command(&format!("UID FETCH {set} (UID {items})")).await?;
        for fields in response.all("FETCH")?.into_iter().flatten() {
            let uid = fields.number("UID");
            if let (Some(uid), ImapValue::List(fields)) = (uid, fields) {
                fetched.entry(uid).or_default().extend(fields);
            }
        }
        Ok(fetched)
    }
}

fn take_text(fields: Vec<ImapValue>, name: &str) -> Option<Vec<u8>> {
    match fields.into_iter().skip_while(|value| !value.is(name)).nth(1)? {
        ImapValue::Text(bytes) => Some(bytes),
        _ => None,
    }
}

/// Turns a refusal into an empty result, for callers that deal with what is missing.
pub fn unless_refused<T: Default>(result: Result<T, ImapError>) -> Result<T, ImapError> {
    match result {
        Err(ImapError::Refused(_)) => Ok(T::default()),
        other => other,
    }
}
