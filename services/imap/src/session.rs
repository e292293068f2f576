//! An IMAP session that carries whole messages: literals in both directions, and a limit on every size and wait.

use super::response::{ImapResponse, ImapValue, announced_literal, printable};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::ClientConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, ServerName};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use thermidor_tls::plain_handshake_error;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The largest message, in bytes. A message is held in memory while it is copied.
pub const MESSAGE_MAX: usize = 100 << 20;
/// The port on which TLS begins with STARTTLS.
const STARTTLS_PORT: u16 = 143;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a server may be silent: opening a large folder takes its time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);

/// The longest line, in bytes. The UIDs of a million messages fit into it.
const LINE_MAX: u64 = 16 << 20;
const RESPONSE_BYTES_MAX: usize = MESSAGE_MAX + (32 << 20);
const RESPONSES_MAX: usize = 100_000;
/// The most values in the responses to one command: more than the UIDs that fit into a line. Each takes much more
/// memory than its text.
const VALUES_MAX: usize = 2_500_000;
/// How much of a literal must pass within [`IDLE_TIMEOUT`].
const CHUNK_BYTES: usize = 64 << 10;

/// What a refusal contains if the same command may work later.
const TRANSIENT_PHRASES: [&str; 10] = [
    "[unavailable]",
    "[inuse]",
    "[overquota]",
    "[limit]",
    "throttl",
    "bandwidth",
    "try again",
    "too many",
    "temporar",
    "not connected",
];
/// What marks a refusal as permanent all the same. After these codes the text may have a folder's name, with any of
/// the transient phrases. The last is Yahoo's for a damaged message, to which it adds that one should try again.
const PERMANENT_PHRASES: [&str; 5] =
    ["[trycreate]", "[alreadyexists]", "[nonexistent]", "[cannot]", "fetch server error"];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImapError {
    /// The server refuses this one command.
    #[error("{0}")]
    Refused(String),
    /// The server asks to try again later.
    #[error("{0}")]
    Later(String),
    /// The session is of no more use.
    #[error("{0}")]
    Broken(String),
}

impl From<AuthorityError> for ImapError {
    fn from(error: AuthorityError) -> Self {
        Self::Broken(error.to_string())
    }
}

/// All that the server has sent for a command that succeeded.
#[derive(Debug)]
pub struct CommandOutput {
    pub responses: Vec<ImapResponse>,
    /// The last line, without its tag.
    pub done: String,
}

impl CommandOutput {
    /// The values that follow the word `kind` in each response of that kind.
    pub fn all(self, kind: &str) -> Result<Vec<Vec<ImapValue>>, ImapError> {
        let mut results = Vec::new();
        let mut budget = VALUES_MAX;
        for response in self.responses {
            let start = String::from_utf8_lossy(&response.text[..response.text.len().min(200)]).into_owned();
            let mut words = start.split_whitespace().skip(1);
            let keyword = words.find(|word| word.parse::<u32>().is_err());
            if !keyword.is_some_and(|word| word.eq_ignore_ascii_case(kind)) {
                continue;
            }

            let unreadable = || ImapError::Refused(format!("can't read the answer `{}`", printable(&start)));
            let values = response.values(&mut budget).ok_or_else(unreadable)?;
            results.push(values.into_iter().skip_while(|value| !value.is(kind)).skip(1).collect());
        }
        Ok(results)
    }
}

pub struct ImapSession {
    stream: BufStream<TlsStream<TcpStream>>,
    /// What errors call the server.
    name: String,
    tag: u64,
    idle_timeout: Duration,
    capabilities: Vec<ImapValue>,
}

impl ImapSession {
    /// Connects to `host`, whose certificate must be for `name`. Nothing but STARTTLS is ever sent without TLS.
    pub async fn connect(
        host: &str,
        port: u16,
        name: &str,
        tls: Arc<ClientConfig>,
    ) -> Result<Self, ImapError> {
        let connecting = async {
            let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
            let mut tcp = TcpStream::connect((host, port)).await?;
            tcp.set_nodelay(true)?;
            if port == STARTTLS_PORT {
                tcp = start_tls(tcp).await?;
            }
            TlsConnector::from(tls).connect(name, tcp).await.map_err(plain_handshake_error)
        };
        let stream = with_timeout(CONNECT_TIMEOUT, connecting).await;
        let stream = stream.map_err(|e| ImapError::Broken(format!("can't connect to {host}:{port}: {e}")))?;

        let mut session = Self::new(stream, name, IDLE_TIMEOUT);
        if port != STARTTLS_PORT {
            session.read_greeting(CONNECT_TIMEOUT).await?;
        }
        session.refresh_capabilities().await?;
        Ok(session)
    }

    /// Begins TLS on an open connection to the home's own server, which errors call `IMAP`. This session has no time
    /// limits: the caller sets them.
    pub async fn over(
        tcp: TcpStream,
        name: ServerName<'static>,
        tls: Arc<ClientConfig>,
    ) -> Result<Self, ImapError> {
        let stream = TlsConnector::from(tls).connect(name, tcp).await.map_err(plain_handshake_error);
        let stream = stream.map_err(|e| ImapError::Broken(format!("IMAP: {e}")))?;
        let mut session = Self::new(stream, "IMAP", Duration::MAX);
        session.read_greeting(Duration::MAX).await?;
        session.refresh_capabilities().await?;
        Ok(session)
    }

    fn new(stream: TlsStream<TcpStream>, name: &str, idle_timeout: Duration) -> Self {
        Self {
            stream: BufStream::new(stream),
            name: name.to_owned(),
            tag: 0,
            idle_timeout,
            capabilities: Vec::new(),
        }
    }

    async fn read_greeting(&mut self, limit: Duration) -> Result<(), ImapError> {
        let mut budget = CHUNK_BYTES;
        let greeting =
            with_timeout(limit, read_response(&mut self.stream, self.idle_timeout, &mut budget)).await;
        let greeting = greeting.map_err(|e| self.broken(&e))?;
        if !greeting.text.starts_with(b"* OK") {
            let message = printable(&String::from_utf8_lossy(&greeting.text));
            return Err(ImapError::Broken(format!("{} greets with `{message}`", self.name)));
        }
        Ok(())
    }

    pub fn takes_only_oauth(&self) -> bool {
        let has_oauth = self.has_capability("AUTH=XOAUTH2") || self.has_capability("AUTH=OAUTHBEARER");
        has_oauth && self.has_capability("LOGINDISABLED") && !self.has_capability("AUTH=PLAIN")
    }

    pub async fn log_in(&mut self, user: &str, password: &str) -> Result<(), ImapError> {
        let is_plain = |text: &str| text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        if is_plain(user) && is_plain(password) && !self.has_capability("LOGINDISABLED") {
            self.run_command(&format!("LOGIN {} {}", quoted(user), quoted(password))).await?;
        } else if self.has_capability("AUTH=PLAIN") {
            let login = STANDARD.encode(format!("\0{user}\0{password}"));
            self.exchange("AUTHENTICATE PLAIN", &[(login.as_bytes(), "")]).await?;
        } else if self.takes_only_oauth() {
            return Err(ImapError::Refused(format!("{} offers no login with a password", self.name)));
        } else {
            let command = format!("LOGIN {} {{{}}}", quoted(user), password.len());
            self.exchange(&command, &[(password.as_bytes(), "")]).await?;
        }
        self.refresh_capabilities().await
    }

    /// Says goodbye, so that the server does not count the connection against the next one.
    pub async fn log_out(mut self) {
        let _all_is_done = tokio::time::timeout(Duration::from_secs(2), self.run_command("LOGOUT")).await;
    }

    pub fn has_capability(&self, capability: &str) -> bool {
        self.capabilities.iter().any(|known| known.is(capability))
    }

    pub async fn run_command(&mut self, command: &str) -> Result<CommandOutput, ImapError> {
        self.exchange(command, &[]).await
    }

    /// The UIDs of the open folder's messages whose header field contains a text.
    pub async fn search(&mut self, field: &str, text: &str) -> Result<Vec<u32>, ImapError> {
        let answer =
            self.run_command(&format!("UID SEARCH HEADER {} {}", quoted(field), quoted(text))).await?;
        Ok(answer.all("SEARCH")?.concat().iter().filter_map(|uid| uid.text().parse().ok()).collect())
    }

    /// Stores all messages or none (MULTIAPPEND). Each comes with its flags and date, each followed by a space.
    ///
    /// Every literal waits for the server's consent. With LITERAL+, Dovecot would read the text of a message as
    /// commands once it has answered BAD to that message's flags.
    pub async fn append(
        &mut self,
        folder: &str,
        messages: &[(String, &[u8])],
    ) -> Result<CommandOutput, ImapError> {
        let heads: Vec<String> =
            messages.iter().map(|(arguments, bytes)| format!(" {arguments}{{{}}}", bytes.len())).collect();
        let head = |index: usize| heads.get(index).map_or("", String::as_str);
        let command = format!("APPEND {}{}", quoted(folder), head(0));
        let rest: Vec<(&[u8], &str)> =
            messages.iter().enumerate().map(|(index, (_, bytes))| (*bytes, head(index + 1))).collect();
        self.exchange(&command, &rest).await
    }

    async fn refresh_capabilities(&mut self) -> Result<(), ImapError> {
        self.capabilities = self.run_command("CAPABILITY").await?.all("CAPABILITY")?.concat();
        Ok(())
    }

    /// Sends a command and reads its responses. Each time the server asks for more, it gets the next of `rest`: bytes,
    /// and what follows them in their line. Errors never contain the command, which may have a password.
    async fn exchange(
        &mut self,
        command: &str,
        mut rest: &[(&[u8], &str)],
    ) -> Result<CommandOutput, ImapError> {
        self.tag += 1;
        let tag = format!("t{} ", self.tag);
        self.send(tag.as_bytes(), command).await.map_err(|e| self.broken(&e))?;

        let mut responses = Vec::new();
        let mut budget = RESPONSE_BYTES_MAX;
        while responses.len() < RESPONSES_MAX {
            let response = read_response(&mut self.stream, self.idle_timeout, &mut budget).await;
            let response = response.map_err(|e| self.broken(&e))?;
            if let Some(done) = response.text.strip_prefix(tag.as_bytes()) {
                let done = String::from_utf8_lossy(done).into_owned();
                if done.get(..2).is_some_and(|word| word.eq_ignore_ascii_case("OK")) {
                    return Ok(CommandOutput { responses, done });
                }
                return Err(self.refusal(&done, ImapError::Refused));
            } else if response.text.starts_with(b"* BYE") {
                return Err(self.refusal(&String::from_utf8_lossy(&response.text[2..]), ImapError::Broken));
            } else if response.text.starts_with(b"+") {
                let Some((&(bytes, end), later)) = rest.split_first() else { break };
                rest = later;
                self.send(bytes, end).await.map_err(|e| self.broken(&e))?;
            } else {
                responses.push(response);
            }
        }
        Err(self.broken(&io::Error::other("its answer does not end")))
    }

    /// Returns `Later` for a refusal that seems transient, and the error that `otherwise` makes for any other.
    fn refusal(&self, message: &str, otherwise: fn(String) -> ImapError) -> ImapError {
        let text = format!("{} says `{}`", self.name, printable(message));
        let lower = message.to_ascii_lowercase();
        let has = |phrases: &[&str]| phrases.iter().any(|phrase| lower.contains(phrase));
        if has(&TRANSIENT_PHRASES) && !has(&PERMANENT_PHRASES) {
            ImapError::Later(text)
        } else {
            otherwise(text)
        }
    }

    fn broken(&self, error: &io::Error) -> ImapError {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => ImapError::Broken(format!("{} has hung up", self.name)),
            _ => ImapError::Broken(format!("{}: {error}", self.name)),
        }
    }

    async fn send(&mut self, bytes: &[u8], end: &str) -> io::Result<()> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            with_timeout(self.idle_timeout, self.stream.write_all(chunk)).await?;
        }
        let end = format!("{end}\r\n");
        with_timeout(self.idle_timeout, self.stream.write_all(end.as_bytes())).await?;
        with_timeout(self.idle_timeout, self.stream.flush()).await
    }
}

/// Reads a response with its literals, and takes their bytes from `budget`.
pub(super) async fn read_response(
    stream: &mut (impl AsyncBufRead + Unpin),
    idle_timeout: Duration,
    budget: &mut usize,
) -> io::Result<ImapResponse> {
    let too_long = || io::Error::other("its answer is too long");
    let mut response = ImapResponse::default();
    loop {
        let mut line = Vec::new();
        with_timeout(idle_timeout, (&mut *stream).take(LINE_MAX).read_until(b'\n', &mut line)).await?;
        if !line.ends_with(b"\n") {
            let is_cut = line.len() as u64 == LINE_MAX;
            return Err(if is_cut { too_long() } else { io::ErrorKind::UnexpectedEof.into() });
        }

        let line = line.trim_ascii_end();
        *budget = budget.checked_sub(line.len()).ok_or_else(too_long)?;
        response.text.extend_from_slice(line);
        let Some(length) = announced_literal(line) else { return Ok(response) };

        // Even an empty literal takes memory.
        *budget = budget.checked_sub(length.saturating_add(size_of::<Vec<u8>>())).ok_or_else(too_long)?;
        let mut literal = vec![0; length];
        for chunk in literal.chunks_mut(CHUNK_BYTES) {
            with_timeout(idle_timeout, stream.read_exact(chunk)).await?;
        }
        response.literals.push(literal);
    }
}

/// Quotes a string for IMAP; characters that a quoted string cannot contain are left out.
pub fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars().filter(|c| !matches!(c, '\r' | '\n' | '\0')) {
        if matches!(c, '"' | '\\') {
            out.push('\\');
        }
        out.push(c);
    }
    out.push('"');
    out
}

async fn with_timeout<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silent = |_| io::Error::other(format!("no answer in {} s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(silent)?
}

/// Negotiates STARTTLS. What the server sends after its consent and before TLS is dropped with the buffer.
async fn start_tls(tcp: TcpStream) -> io::Result<TcpStream> {
    let mut plain = BufStream::new(tcp);
    let mut line = String::new();
    (&mut plain).take(CHUNK_BYTES as u64).read_line(&mut line).await?;

    plain.write_all(b"t0 STARTTLS\r\n").await?;
    plain.flush().await?;
    while line.starts_with('*') {
        line.clear();
        (&mut plain).take(CHUNK_BYTES as u64).read_line(&mut line).await?;
    }

    if !line.starts_with("t0 OK") {
        return Err(io::Error::other("it offers no STARTTLS, and a password is not sent without"));
    }
    Ok(plain.into_inner())
}

#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("authority: {0}")]
    NotPem(pem::Error),
    #[error("authority: {0}")]
    Unusable(rustls::Error),
}

/// A TLS configuration that trusts only the mail servers whose certificate this authority has signed.
pub fn client_config(authority_pem: &str) -> Result<Arc<rustls::ClientConfig>, AuthorityError> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authority_pem.as_bytes()) {
        roots.add(certificate.map_err(AuthorityError::NotPem)?).map_err(AuthorityError::Unusable)?;
    }

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(AuthorityError::Unusable)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_of_all_responses_count_towards_one_limit() {
        let text = format!("* SEARCH {}", "()".repeat(VALUES_MAX / 2));
        let half = || ImapResponse { text: text.as_str().into(), literals: Vec::new() };
        let is_read = |responses| CommandOutput { responses, done: String::new() }.all("SEARCH").is_ok();
        assert!(is_read(vec![half()]) && !is_read(vec![half(), half()]));
    }

    #[tokio::test]
    async fn empty_literals_use_up_the_room_of_an_answer() {
        let text = format!("* {}\r\n", "{0}\r\n".repeat(100));
        for (mut budget, fits) in [(1000, false), (10_000, true)] {
            assert_eq!(read_response(&mut text.as_bytes(), IDLE_TIMEOUT, &mut budget).await.is_ok(), fits);
        }
    }
}
