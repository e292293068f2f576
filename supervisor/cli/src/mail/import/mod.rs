//! `thermidor mail import`: its arguments, and what `--from` names.

mod from_files;
mod from_server;

use super::accounts::account_named;
use crate::arguments::usage_error;
use crate::console::output::Format;
use clap::{ArgGroup, Args};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use thermidor_api::mail::imports::ImportsRequest;
use thermidor_api::{CommandError, TypedRequest, client, request};
use thermidor_host::paths::Paths;
use thermidor_mail_import::files::LabelRule;
use thermidor_model::ServiceName;
use thermidor_model::fingerprint::Fingerprint;

const IMAP_PORT: u16 = 993;

/// A name with one of these endings is that of a missing file, not of a server.
const FILE_EXTENSIONS: [&str; 8] = [".mbox", ".mbx", ".eml", ".zip", ".tgz", ".gz", ".tar", ".pst"];

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("action").required(true).args(["from", "status", "stop"])))]
pub struct MailImportArgs {
    /// The account that gets the mail.
    account: String,
    /// The old IMAP server, HOST or HOST:PORT; or an mbox, a Maildir or a folder of exported mail.
    #[arg(long, value_name = "SERVER|PATH")]
    from: Option<String>,
    /// Name for logging in at the old server [default: the account's address].
    #[arg(long, conflicts_with_all = ["status", "stop"])]
    user: Option<String>,
    /// Root certificate of the old server, if a private authority has signed its certificate.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["status", "stop"])]
    root: Option<PathBuf>,
    /// SHA-256 fingerprint of the old server's self-signed certificate, to trust it without a question.
    #[arg(long, value_name = "FINGERPRINT", conflicts_with_all = ["status", "stop"])]
    certificate: Option<Fingerprint>,
    /// Return once the import from a server has begun.
    #[arg(long, conflicts_with_all = ["status", "stop"])]
    no_wait: bool,
    /// Also bring what was imported before and has been deleted here.
    #[arg(long, conflicts_with_all = ["status", "stop"])]
    again: bool,
    /// What a label in a Google Takeout means: inbox, sent, drafts, trash, spam, unread, starred or ignore.
    #[arg(long, value_name = "LABEL=MEANING", conflicts_with_all = ["status", "stop"])]
    label: Vec<LabelRule>,
    /// Import a Takeout in an unknown language without `--label`.
    #[arg(long, short, conflicts_with_all = ["status", "stop"])]
    yes: bool,
    /// Show how far the account's imports from servers are.
    #[arg(long)]
    status: bool,
    /// End them, and delete their passwords.
    #[arg(long)]
    stop: bool,
    /// Output format of `--status`.
    #[arg(short = 'o', long = "output", value_enum, conflicts_with_all = ["from", "stop"])]
    format: Option<Format>,
}

struct AccountImports<'a> {
    paths: &'a Paths,
    service: ServiceName,
    account: String,
}

impl AccountImports<'_> {
    fn request<A: TypedRequest<Table = ImportsRequest>>(
        &self,
        request: A,
    ) -> Result<A::Response, CommandError> {
        client::call(self.paths, request::Mail { service: self.service.clone(), request })
    }
}

pub fn import(paths: &Paths, service: ServiceName, args: MailImportArgs) -> Result<(), CommandError> {
    let MailImportArgs {
        account,
        from,
        user,
        root,
        certificate,
        no_wait,
        again,
        label,
        yes,
        status,
        stop,
        format,
    } = args;
    let account = account_named(paths, &service, account)?;
    let imports = AccountImports { paths, service, account };
    let from = match (from, status, stop) {
        (Some(from), ..) => from,
        (None, false, true) => return imports.stop(),
        (None, ..) => return imports.show(format.unwrap_or(Format::Table)),
    };

    if Path::new(&from).exists() {
        if user.is_some() || root.is_some() || certificate.is_some() || no_wait {
            let text = format!(
                "{from} is on this machine, and `--user`, `--root`, `--certificate` and `--no-wait` are for a server"
            );
            let hint = format!("leave them out; a server of that name is `--from imaps://{from}`");
            return Err(usage_error(text).with_hint(hint));
        }
        return from_files::import(&imports, Path::new(&from), again, label, yes);
    }

    let (host, port) = parse_server(&from).ok_or_else(|| {
        CommandError::new(format!(
            "{from} is neither a file or folder on this machine nor the name of a server"
        ))
        .with_hint(
            "give one such as `--from imap.example.net` or `--from ./Inbox.mbox`; a login goes in `--user`",
        )
    })?;
    if !label.is_empty() {
        let text = format!("`--label` is for a Google Takeout, and {from} is not on this machine");
        return Err(usage_error(text).with_hint("leave it out for a server"));
    }
    let id = imports.start(host, port, user, root.as_deref(), certificate, again)?;
    if no_wait { Ok(()) } else { imports.wait(id) }
}

fn parse_server(text: &str) -> Option<(String, u16)> {
    let text = text.strip_prefix("imaps://").map_or(text, |rest| rest.trim_end_matches('/'));
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Some((address.ip().to_string(), address.port()));
    }
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Some((ip.to_string(), IMAP_PORT));
    }

    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, Some(port.parse::<u16>().ok().filter(|port| *port > 0)?)),
        None => (text, None),
    };
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let is_file =
        port.is_none() && (!host.contains('.') || FILE_EXTENSIONS.iter().any(|end| host.ends_with(end)));
    let is_host = host.len() <= 253 && host.split('.').all(is_label) && !is_file;
    is_host.then(|| (host, port.unwrap_or(IMAP_PORT)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_told_from_a_missing_file() {
        assert_eq!(parse_server("IMAP.example.net"), Some(("imap.example.net".into(), 993)));
        assert_eq!(parse_server("imaps://imap.example.net:143/"), Some(("imap.example.net".into(), 143)));
        assert_eq!(parse_server("[2001:db8::1]:1993"), Some(("2001:db8::1".into(), 1993)));
        assert_eq!(parse_server("nas:993"), Some(("nas".into(), 993)));
        for other in
            ["Inbox", "old.mbox", "takeout.zip", "./a.b", "marie@example.net", "example.net:imap", ""]
        {
            assert_eq!(parse_server(other), None, "{other}");
        }
    }
}
