//! Starts, shows and ends the imports from IMAP servers, which the home carries out.

use super::AccountImports;
use crate::console::output::{Format, local_time, print_line, print_list};
use crate::console::secret_input::read_secret;
use crate::console::server_certificate::{ServerConsent, ask_to_pin};
use crate::console::text_file;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::Path;
use std::time::Duration;
use thermidor_api::format::bytes;
use thermidor_api::mail::imports::{Address, ImportPhase, ImportView, List, Start, Stop};
use thermidor_api::{CommandError, client, request};
use thermidor_imap::{ImapSession, client_config};
use thermidor_model::fingerprint::Fingerprint;
use thermidor_model::mail::imports::{DAYS_AFTER_MX, ImportSource};
use thermidor_tls::{CertificateCheck, ServerTrust};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How many polls may miss the import before it counts as replaced.
const MISSES_MAX: u32 = 20;

const ROOT_BYTES_MAX: usize = 32 << 10;

/// How long fetching a server's certificate may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

impl AccountImports<'_> {
    fn list(&self) -> Result<Vec<ImportView>, CommandError> {
        self.request(List { account: self.account.clone() })
    }

    pub fn start(
        &self,
        host: String,
        port: u16,
        user: Option<String>,
        root: Option<&Path>,
        certificate: Option<Fingerprint>,
        again: bool,
    ) -> Result<u32, CommandError> {
        let account = self.account.clone();
        let address: String = self.request(Address { account: account.clone() })?;
        let user = user.unwrap_or(address);
        if user.is_empty() || user.len() > 256 || user.contains(char::is_control) {
            return Err(CommandError::new("`--user` must be one line of 1 to 256 characters"));
        }

        let root_pem = root.map(read_root).transpose()?;
        let mut source = ImportSource { host, port, user, root_pem, certificate };
        if certificate.is_none() {
            source.certificate = self.certificate_to_pin(&source)?;
        }

        let password = read_secret(&format!("password of {} at {}: ", source.user, source.host))?;
        let id = self.request(Start { account, source, password, again })?;
        eprintln!(
            "The import has begun, and goes on without this command: `thermidor mail import {} --status` shows it.",
            self.account
        );
        Ok(id)
    }

    /// Returns the server's certificate, if no authority vouches for it and a person does.
    fn certificate_to_pin(&self, source: &ImportSource) -> Result<Option<Fingerprint>, CommandError> {
        let ImportSource { host, port, root_pem, .. } = source;
        let check = CertificateCheck::new(
            root_pem.as_deref().map_or_else(ServerTrust::of_machine, ServerTrust::of_pem),
        );
        let tls = check.client_config().map_err(|e| CommandError::new(format!("can't set TLS up: {e}")))?;

        // If the server can't be reached, the home's own attempt says so.
        let visit = async {
            if let Ok(session) = ImapSession::connect(host, *port, host, tls.into()).await {
                session.log_out().await;
            }
        };
        let _timed_out = crate::arguments::runtime()?
            .block_on(async { tokio::time::timeout(HANDSHAKE_TIMEOUT, visit).await });
        let Some(refused) = check.refused() else { return Ok(None) };

        // A person has vouched for it already by giving it as `--root`, or for an earlier import from this server.
        let shown = Fingerprint(refused.sha256());
        let mut roots =
            CertificateDer::pem_slice_iter(root_pem.as_deref().unwrap_or_default().as_bytes()).flatten();
        let state = client::call(self.paths, request::State)?;
        let mut earlier =
            state.mail.values().flat_map(|records| &records.imports.jobs).map(|job| &job.source);
        if roots.any(|root| root == refused.certificate)
            || earlier.any(|it| it.host == *host && it.certificate == Some(shown))
        {
            return Ok(Some(shown));
        }
        ask_to_pin(host, &refused, ServerConsent::ForCertificates(&[])).map(Some)
    }

    /// Shows the progress until the import has been through all folders.
    pub fn wait(&self, id: u32) -> Result<(), CommandError> {
        let mut shown = String::new();
        let mut misses = 0;
        while misses < MISSES_MAX {
            match self.list()?.into_iter().find(|view| view.id == id) {
                None => misses += 1,
                Some(view) if view.state == ImportPhase::Copying => {
                    let line = progress(&view);
                    if line != shown && view.total > 0 {
                        eprintln!("{line}");
                        shown = line;
                    }
                }
                Some(view) => {
                    print_line(&describe(&view));
                    return match view.state {
                        ImportPhase::Paused => Err(CommandError::new("the import pauses")
                            .with_hint("it tries again by itself; the same command makes it try at once")),
                        ImportPhase::Ended => Err(CommandError::new("the import has ended early")),
                        _ if view.left_behind > 0 => {
                            Err(CommandError::new("not all messages could be copied")
                                .with_hint("the same command tries those above again, and doubles nothing"))
                        }
                        _ => Ok(()),
                    };
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(CommandError::new("another import of the same mailbox has replaced this one"))
    }

    pub fn show(&self, format: Format) -> Result<(), CommandError> {
        let views = self.list()?;
        if format != Format::Table {
            return print_list(views, format);
        }
        if views.is_empty() {
            eprintln!("Nothing has been imported into {} from a server.", self.account);
        }
        for view in &views {
            print_line(&describe(view));
        }
        Ok(())
    }

    pub fn stop(&self) -> Result<(), CommandError> {
        let is_behind = |view: &ImportView| matches!(view.state, ImportPhase::Copying | ImportPhase::Paused);
        let was_behind = self.list()?.iter().any(is_behind);
        self.request(Stop { account: self.account.clone() })?;
        eprintln!("The import into {} has ended, and its password is deleted.", self.account);
        if was_behind {
            eprintln!("It had not caught up, so mail may be missing.");
        }
        Ok(())
    }
}

/// Reads the certificates of a PEM file. Only they go to the home, not a key that is in the file too.
fn read_root(path: &Path) -> Result<String, CommandError> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let refuse = |reason: String| {
        CommandError::new(format!("can't use {}: {reason}", path.display()))
            .with_hint("`--root` takes the certificate of the authority, in PEM")
    };

    let text = text_file::read(path).map_err(|e| refuse(e.to_string()))?;
    let mut pem = String::new();
    for (inner, _) in text.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END)) {
        pem.extend([BEGIN, inner, END, "\n"]);
    }

    match pem.len() {
        0 => Err(refuse("there is no certificate in it".into())),
        1..=ROOT_BYTES_MAX => client_config(&pem).map(|_| pem).map_err(|e| refuse(e.to_string())),
        _ => Err(refuse("it has too many certificates".into())),
    }
}

fn progress(view: &ImportView) -> String {
    let dealt_with = view.copied + view.here_before + view.left_behind;
    format!(
        "{dealt_with} of {} messages: {} copied ({}), {} here before, {} left behind",
        view.total.max(dealt_with),
        view.copied,
        bytes(view.copied_bytes),
        view.here_before,
        view.left_behind
    )
}

fn describe(view: &ImportView) -> String {
    let reason = view.reason.as_deref().unwrap_or_default();
    let state = match (view.state, view.mx_turned_ms) {
        (ImportPhase::Copying, _) => "copying".to_owned(),
        (ImportPhase::Following, None) => {
            format!(
                "following: it fetches new mail until {DAYS_AFTER_MX} days after the MX record names this home"
            )
        }
        (ImportPhase::Following, Some(at)) => {
            format!("following: it fetches new mail until {}", local_time(at + DAYS_AFTER_MX * 86_400_000))
        }
        (ImportPhase::Paused, _) => format!("paused: {reason}"),
        (ImportPhase::Ended, _) => format!("ended: {reason}"),
    };

    let mut lines = vec![format!("{} at {}: {state}", view.user, view.host), progress(view)];
    lines.extend(view.named.iter().map(|what| format!("left behind: {what}")));
    if view.left_behind > view.named.len() as u64 {
        lines.push("the others are in the log of the radiator that ran mail".into());
    }
    lines.join("\n  ")
}
