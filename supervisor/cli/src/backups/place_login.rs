//! Asks for what a place needs beside its address: the password, and trust in an SFTP server's keys.

use crate::console::output::ensure_confirmed;
use crate::console::secret_input::read_value;
use std::io::{IsTerminal, Write};
use std::process::{Command, Stdio};
use thermidor_api::CommandError;
use thermidor_model::place_address::{PlaceAddress, PlaceKind};
use thermidor_model::spec::BackupPlaceSpec;

#[derive(Clone)]
pub struct PlaceLogin {
    /// It names no secret yet.
    pub place: BackupPlaceSpec,
    pub password: Option<String>,
}

impl PlaceLogin {
    /// With `is_trusted` nobody is asked about the server's keys.
    pub fn asked(address: PlaceAddress, is_trusted: bool) -> Result<Self, CommandError> {
        let host_keys = match address.kind() {
            PlaceKind::Sftp { host, port, .. } => host_keys(host, *port, is_trusted)?,
            _ => Vec::new(),
        };
        let what = if matches!(address.kind(), PlaceKind::S3 { .. }) { "Secret key" } else { "Password" };
        let read = || {
            read_value(&format!("{what} for {address}: ")).map_err(|error| {
                error.with_hint(format!(
                    "{address} needs a login: type its secret, or pipe it to standard input"
                ))
            })
        };
        let password = address.needs_password().then(read).transpose()?;
        Ok(Self { place: BackupPlaceSpec { host_keys, ..BackupPlaceSpec::at(address) }, password })
    }
}

/// All keys of the server, since rclone does not ask for the kind that it knows.
fn host_keys(host: &str, port: u16, is_trusted: bool) -> Result<Vec<String>, CommandError> {
    let scanned =
        openssh("ssh-keyscan", &["-T", "15", "-p", &port.to_string(), host.trim_matches(['[', ']'])], "")?;
    let mut keys = Vec::from_iter(scanned.lines().filter_map(BackupPlaceSpec::host_key_in));
    keys.sort();
    if keys.is_empty() {
        return Err(CommandError::new(format!(
            "no SSH server answers at {host}, port {port}; nothing was changed"
        )));
    }
    eprint!(
        "{host} shows these keys:\n{}",
        openssh("ssh-keygen", &["-lf", "-"], &keys.join("\n"))?.replace(" no comment", "")
    );
    if !is_trusted && std::io::stdin().is_terminal() {
        ensure_confirmed("Trust them?", None)?;
    }
    Ok(keys)
}

fn openssh(program: &str, args: &[&str], input: &str) -> Result<String, CommandError> {
    let run = || {
        let mut child = Command::new(program)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input.as_bytes()))?;
        child.wait_with_output()
    };
    let output = run().map_err(|e| {
        CommandError::new(format!("can't run {program}: {e}")).with_hint("run `apt install openssh-client`")
    })?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
