//! Sends mail as another mail server does: by plain SMTP to port 25.

use super::line_protocol::{Lines, connect};
use super::load::{SendError, Session};
use std::net::{SocketAddr, TcpStream};

/// The domain in the Message-IDs.
pub const ID_DOMAIN: &str = "sender.elsewhere.example";

/// An SMTP connection, after EHLO.
#[derive(Debug)]
pub struct Smtp {
    lines: Lines<TcpStream>,
    from: String,
    rcpt: Vec<String>,
}

impl Smtp {
    pub fn open(to: SocketAddr, from: &str, rcpt: &[String]) -> Result<Self, SendError> {
        let mut session =
            Self { lines: Lines::new(connect(to)?), from: from.to_owned(), rcpt: rcpt.to_vec() };
        session.read_response('2')?;
        session.request(&format!("EHLO {ID_DOMAIN}"), '2')?;
        Ok(session)
    }

    /// Sends a message. The lines of its body are separated by CR LF, and none begins with a dot.
    pub fn send(&mut self, name: &str, body: &str) -> Result<(), SendError> {
        self.request(&format!("MAIL FROM:<{}>", self.from), '2')?;
        for rcpt in self.rcpt.clone() {
            self.request(&format!("RCPT TO:<{rcpt}>"), '2')?;
        }

        self.request("DATA", '3')?;
        let head = format!("From: <{}>\r\nTo: <{}>\r\n", self.from, self.rcpt.join(">, <"));
        let id = message_id(name);
        let mail = format!("{head}Subject: {name}\r\nMessage-ID: <{id}>\r\n\r\n{body}\r\n.");
        self.request(&mail, '2').map(|_| ())
    }

    fn request(&mut self, line: &str, expected_class: char) -> Result<String, SendError> {
        self.lines.send_line(line)?;
        self.read_response(expected_class)
    }

    /// Reads a response, whose code must begin with `expected_class`, and returns its last line.
    fn read_response(&mut self, expected_class: char) -> Result<String, SendError> {
        loop {
            let line = self.lines.read_line()?;
            if line.chars().nth(3) == Some('-') {
                continue;
            }
            return match line.chars().next() {
                Some(first) if first == expected_class => Ok(line),
                Some('5') => Err(SendError::Refused(line)),
                _ => Err(SendError::Again(line)),
            };
        }
    }
}

/// The Message-ID of an item.
pub fn message_id(name: &str) -> String {
    format!("{name}@{ID_DOMAIN}")
}

impl Session for Smtp {
    fn put(&mut self, name: &str) -> Result<(), SendError> {
        self.send(name, &format!("This is {name}."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    /// A server that answers each line with the next answer of its script.
    fn scripted(responses: &'static [&'static str]) -> (SocketAddr, std::thread::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (stream, _) = listener.accept().unwrap();
            let mut received = Vec::new();
            let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
            for response in responses {
                (&stream).write_all(response.as_bytes()).unwrap();
                let in_data = response.starts_with("354");
                while let Some(Ok(line)) = lines.next() {
                    received.push(line.clone());
                    if !in_data || line == "." {
                        break;
                    }
                }
            }
            received
        });
        (to, server)
    }

    #[test]
    fn a_message_counts_only_when_its_end_is_answered_250() {
        let responses =
            ["220 hi\r\n", "250-mail\r\n250 8BITMIME\r\n", "250 ok\r\n", "250 ok\r\n", "354 go\r\n"];
        let (to, server) = scripted(Box::leak(Box::new(responses)));
        let mut smtp = Smtp::open(to, "a@elsewhere.example", &["marie@example.org".into()]).unwrap();

        let error = smtp.put("m-1").unwrap_err();
        assert!(matches!(error, SendError::Again(_)), "the connection ended before the 250: {error:?}");

        let received = server.join().unwrap();
        assert!(received.contains(&format!("Message-ID: <{}>", message_id("m-1"))));
        assert_eq!(received.last().unwrap(), ".");
    }

    #[test]
    fn a_5xx_is_a_refusal_and_a_4xx_asks_to_try_again() {
        let (to, _) =
            scripted(&["220 hi\r\n", "250 mail\r\n", "554 relay access denied\r\n", "451 later\r\n"]);
        let mut smtp = Smtp::open(to, "a@elsewhere.example", &["b@elsewhere.example".into()]).unwrap();
        assert_eq!(smtp.put("m-1"), Err(SendError::Refused("554 relay access denied".into())));
        assert_eq!(smtp.put("m-1"), Err(SendError::Again("451 later".into())));
    }
}
