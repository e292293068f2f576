//! The IMAP client of the demo, the tests and the benchmarks. Its errors show whether the server refused or did not answer.

use super::insecure_tls::accept_any_certificate;
use super::line_protocol::{Lines, connect};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

/// Why a command was not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum ImapError {
    /// The response was `NO` or `BAD`, with this text.
    #[error("IMAP refuses: {0}")]
    Refused(String),
    /// The connection was lost before the response.
    #[error(transparent)]
    Lost(#[from] io::Error),
}

/// All lines of a response, including the final `OK`.
pub type Response = Vec<String>;

/// A message, as IMAP shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    pub uid: u32,
    pub id: String,
    pub flags: BTreeSet<String>,
}

/// A mailbox, as IMAP shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mailbox {
    /// Its UIDVALIDITY: message numbers are valid as long as this is unchanged.
    pub validity: u32,
    pub messages: Vec<Seen>,
}

/// All mailboxes by name.
pub type Listing = BTreeMap<String, Mailbox>;

#[derive(Debug)]
pub struct ImapSession<S> {
    lines: Lines<S>,
    tag: u64,
    selected: Option<String>,
}

/// A session over TLS.
pub type Imap = ImapSession<StreamOwned<ClientConnection, TcpStream>>;

impl Imap {
    /// Connects and logs in.
    pub fn open(to: SocketAddr, user: &str, password: &str) -> Result<Self, ImapError> {
        let config = accept_any_certificate().map_err(io::Error::other)?;
        let name = ServerName::IpAddress(to.ip().into());
        let tls = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;

        let mut session =
            Self { lines: Lines::new(StreamOwned::new(tls, connect(to)?)), tag: 0, selected: None };
        session.log_in(user, password)?;
        Ok(session)
    }
}

impl<S: Read + Write> ImapSession<S> {
    fn log_in(&mut self, user: &str, password: &str) -> Result<(), ImapError> {
        let _greeting = self.lines.read_line()?;
        self.request(&format!("LOGIN {} {}", quoted(user), quoted(password))).map(drop)
    }

    /// Sends a command and waits for its response.
    pub fn request(&mut self, command: &str) -> Result<Response, ImapError> {
        self.tag += 1;
        let tag = format!("t{} ", self.tag);
        self.lines.send_line(&format!("{tag}{command}"))?;

        let mut lines = Vec::new();
        loop {
            let line = self.lines.read_line()?;
            match line.strip_prefix(&tag) {
                Some(end) if end.starts_with("OK") => {
                    lines.push(end.to_owned());
                    return Ok(lines);
                }
                Some(end) => return Err(ImapError::Refused(end.to_owned())),
                None => lines.push(line),
            }
        }
    }

    /// Selects a mailbox, unless it is selected already.
    pub fn select(&mut self, mailbox: &str) -> Result<(), ImapError> {
        if self.selected.as_deref() != Some(mailbox) {
            self.selected = None;
            self.request(&format!("SELECT {mailbox}"))?;
            self.selected = Some(mailbox.to_owned());
        }
        Ok(())
    }

    /// Appends a message to a mailbox; returns its number.
    pub fn append(
        &mut self,
        mailbox: &str,
        flags: &BTreeSet<&'static str>,
        id: &str,
    ) -> Result<Option<u32>, ImapError> {
        let flags = flags.iter().copied().collect::<Vec<_>>().join(" ");
        let text = format!(
            "Message-ID: <{id}>\r\nFrom: <marie@maison.example>\r\nSubject: {id}\r\n\r\nThis is {id}.\r\n"
        );
        // The literal is sent immediately (LITERAL+), with the same write.
        let response = self.request(&format!("APPEND {mailbox} ({flags}) {{{}+}}\r\n{text}", text.len()))?;
        Ok(last_number(&response, "[APPENDUID "))
    }

    /// Sets or removes a flag; returns whether the server's answer shows the message with the new flags.
    pub fn store(&mut self, uid: u32, flag: &str, set: bool) -> Result<bool, ImapError> {
        let sign = if set { '+' } else { '-' };
        let response = self.request(&format!("UID STORE {uid} {sign}FLAGS ({flag})"))?;
        let shown =
            |line: &String| number_after(line, "UID ") == Some(uid) && flags_of(line).contains(flag) == set;
        Ok(response.iter().any(shown))
    }

    /// Moves or copies a message; returns its new number, or `None` if the server found no such message.
    pub fn transfer(&mut self, verb: &str, uid: u32, to: &str) -> Result<Option<u32>, ImapError> {
        let response = self.request(&format!("UID {verb} {uid} {to}"))?;
        Ok(last_number(&response, "[COPYUID "))
    }

    /// Finds the number of a message.
    pub fn find(&mut self, id: &str) -> Result<Option<u32>, ImapError> {
        let response = self.request(&format!("UID SEARCH HEADER Message-ID \"<{id}>\""))?;
        let numbers = response.iter().find_map(|line| line.strip_prefix("* SEARCH"));
        Ok(numbers.and_then(|n| n.split_whitespace().next()).and_then(|n| n.parse().ok()))
    }

    /// The contents of these mailboxes.
    pub fn list(&mut self, mailboxes: &[String]) -> Result<Listing, ImapError> {
        let mut listing = Listing::new();
        for name in mailboxes {
            self.selected = None;
            let opened = self.request(&format!("EXAMINE {name}"))?;
            let validity = last_number(&opened, "[UIDVALIDITY ").unwrap_or_default();
            let fetched = self.request("UID FETCH 1:* (UID FLAGS BODY.PEEK[HEADER.FIELDS (MESSAGE-ID)])")?;
            listing.insert(name.clone(), Mailbox { validity, messages: parse_messages(&fetched) });
        }
        Ok(listing)
    }

    /// Logs out, and returns the Message-IDs in the inbox, without angle brackets, one for each message.
    pub fn into_inbox_ids(mut self) -> Result<Vec<String>, ImapError> {
        let inbox = self.list(&["INBOX".into()])?.into_values().flat_map(|mailbox| mailbox.messages);
        self.lines.send_line("end LOGOUT")?;
        Ok(inbox.map(|message| message.id).collect())
    }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Parses the messages of a FETCH: for each a line with number and flags, then its header.
fn parse_messages(lines: &[String]) -> Vec<Seen> {
    let mut messages = Vec::new();
    let mut head: Option<(u32, BTreeSet<String>)> = None;
    for line in lines {
        if line.starts_with("* ") {
            head = match number_after(line, "UID ") {
                Some(uid) if line.contains(" FETCH (") => Some((uid, flags_of(line))),
                _ => None,
            };
        } else if let Some(id) = line.split_once(':').and_then(|(_, value)| value.trim().strip_prefix('<'))
            && let Some((uid, flags)) = head.take()
        {
            messages.push(Seen { uid, id: id.trim_end_matches('>').to_owned(), flags });
        }
    }
    messages
}

fn flags_of(line: &str) -> BTreeSet<String> {
    let list = line.split_once("FLAGS (").and_then(|(_, rest)| rest.split_once(')'));
    list.map(|(flags, _)| flags.split_whitespace().map(str::to_owned).collect()).unwrap_or_default()
}

fn number_after(line: &str, prefix: &str) -> Option<u32> {
    let (_, rest) = line.split_once(prefix)?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// The last number in a response code.
fn last_number(response: &[String], code: &str) -> Option<u32> {
    response.iter().find_map(|line| {
        let (_, rest) = line.split_once(code)?;
        rest.split_once(']')?.0.split_whitespace().last()?.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Server {
        answers: io::Cursor<Vec<u8>>,
    }

    impl Read for Server {
        fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
            self.answers.read(to)
        }
    }

    impl Write for Server {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn answering(text: &str) -> ImapSession<Server> {
        let answers = io::Cursor::new(text.replace('\n', "\r\n").into_bytes());
        ImapSession { lines: Lines::new(Server { answers }), tag: 0, selected: None }
    }

    #[test]
    fn numbers_are_read_from_what_the_server_answers() {
        let mut session = answering(
            "t1 OK [APPENDUID 1764 12] done\n* OK [COPYUID 1764 12 3] Moved\n* 1 EXPUNGE\nt2 OK Move done\n\
             t3 OK no such message\n* SEARCH 9 11\nt4 OK found\n* SEARCH\nt5 OK none\n",
        );
        assert_eq!(session.append("INBOX", &BTreeSet::new(), "a").unwrap(), Some(12));
        assert_eq!(session.transfer("MOVE", 12, "Archive").unwrap(), Some(3));
        assert_eq!(session.transfer("MOVE", 12, "Archive").unwrap(), None);
        assert_eq!(session.find("a").unwrap(), Some(9));
        assert_eq!(session.find("a").unwrap(), None);
    }

    #[test]
    fn every_message_of_the_inbox_is_listed_duplicates_too() {
        let one = "* 1 FETCH (UID 1 FLAGS () BODY[HEADER.FIELDS (MESSAGE-ID)] {21}\nMessage-ID: <a@b>\n\n)\n";
        let two = "* 2 FETCH (UID 2 FLAGS () BODY[HEADER.FIELDS (MESSAGE-ID)] {21}\nMessage-Id: <a@b>\n\n)\n";
        let session = answering(&format!("* 2 EXISTS\nt1 OK\n{one}{two}t2 OK done\n"));
        assert_eq!(session.into_inbox_ids().unwrap(), ["a@b", "a@b"]);
        assert_eq!(answering("* 0 EXISTS\nt1 OK\nt2 OK\n").into_inbox_ids().unwrap(), [""; 0]);
    }

    #[test]
    fn a_refused_login_does_not_tell_the_password() {
        let refused = answering("* OK hi\nt1 NO [AUTHENTICATIONFAILED] no\n").log_in("marie", "secret");
        assert_eq!(refused.unwrap_err().to_string(), "IMAP refuses: NO [AUTHENTICATIONFAILED] no");
    }

    #[test]
    fn a_lost_connection_is_no_refusal() {
        let mut session = answering("t1 NO [SERVERBUG] Internal error\n* 1 FETCH (UID 4 FLAGS (\\Seen))\n");
        assert!(matches!(session.store(4, "\\Seen", true), Err(ImapError::Refused(_))));
        assert!(matches!(session.store(4, "\\Seen", true), Err(ImapError::Lost(_))));
    }

    #[test]
    fn a_listing_has_numbers_flags_and_message_ids() {
        let mut session = answering(
            "* 1 EXISTS\n* OK [UIDVALIDITY 77] valid\nt1 OK [READ-ONLY] opened\n\
             * 1 FETCH (UID 5 FLAGS (\\Seen \\Recent) BODY[HEADER.FIELDS (MESSAGE-ID)] {19}\nMessage-ID: <a@b>\n\n)\n\
             * 2 FETCH (UID 6 FLAGS () BODY[HEADER.FIELDS (MESSAGE-ID)] {19}\nMessage-ID: <c@b>\n\n)\nt2 OK done\n",
        );

        let listing = session.list(&["INBOX".into()]).unwrap();
        let inbox = &listing["INBOX"];

        assert_eq!((inbox.validity, inbox.messages.len()), (77, 2));
        assert_eq!((inbox.messages[0].uid, inbox.messages[0].id.as_str()), (5, "a@b"));
        assert!(inbox.messages[0].flags.contains("\\Seen") && inbox.messages[1].flags.is_empty());
    }
}
