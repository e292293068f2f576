//! Asks for what a place needs beside its address: the password, and trust in its server's keys or certificate.

use crate::console::secret_input::read_value;
use crate::console::server_certificate::{ServerConsent, ask_to_pin};
use std::io::Write;
use std::process::{Command, Stdio};
use thermidor_api::CommandError;
use thermidor_backup::place::{PlaceError, untrusted_certificate};
use thermidor_model::place_address::{PlaceAddress, PlaceKind};
use thermidor_model::spec::BackupPlaceSpec;
use thermidor_tls::RefusedCertificate;

#[derive(Clone)]
pub struct PlaceLogin {
    /// The place's entry, which names no secret yet.
    pub place: BackupPlaceSpec,
    pub password: Option<String>,
}

impl PlaceLogin {
    /// Asks a person to trust the server, and for the password if the address needs one.
    pub fn ask_for(address: PlaceAddress, consent: ServerConsent<'_>) -> Result<Self, CommandError> {
        let mut place = BackupPlaceSpec::at(address.clone());
        if let PlaceKind::Sftp { host, port, .. } = address.kind() {
            place.host_keys = scan_host_keys(host, *port)?;
            if place.host_keys.is_empty() {
                let text = format!("no SSH server answers at {host}, port {port}; nothing was changed");
                return Err(CommandError::new(text));
            }
            show_host_keys(host, &place.host_keys)?;
            consent.ensure("Trust them?", None)?;
        }

        // If the server can't be reached, using the place says so.
        if let Some((host, _)) = address.https_server()
            && let Ok(Some(refused)) = check_certificate(&place)?
        {
            place.certificate = Some(ask_to_pin(host, &refused, consent)?);
        }

        let what = if matches!(address.kind(), PlaceKind::S3 { .. }) { "Secret key" } else { "Password" };
        let read = || {
            read_value(&format!("{what} for {address}: ")).map_err(|error| {
                error.with_hint(format!(
                    "{address} needs a login: type its secret, or pipe it to standard input"
                ))
            })
        };
        Ok(Self { password: address.needs_password().then(read).transpose()?, place })
    }
}

/// Returns a known place with the keys or the certificate that its server shows now. If those have changed, a
/// person has to agree. A server that can't be reached keeps what it has.
pub fn renew_trust(
    known: &BackupPlaceSpec,
    consent: ServerConsent<'_>,
) -> Result<BackupPlaceSpec, CommandError> {
    let mut place = known.clone();
    if let PlaceKind::Sftp { host, port, .. } = known.address.kind() {
        let shown = scan_host_keys(host, *port)?;
        if have_keys_changed(&known.host_keys, &shown) {
            warn_of_change(host, "keys");
            show_host_keys(host, &shown)?;
            consent.ensure("Trust them?", None)?;
            place.host_keys = shown;
        }
    }

    if let Some((host, _)) = known.address.https_server()
        && let Ok(Some(_)) = check_certificate(known)?
    {
        match check_certificate(&BackupPlaceSpec::at(known.address.clone()))? {
            Ok(Some(refused)) => {
                warn_of_change(host, "certificate");
                place.certificate = Some(ask_to_pin(host, &refused, consent)?);
            }
            // An authority vouches for the new one, so a pin would only break at the next renewal.
            Ok(None) => place.certificate = None,
            Err(_) => {}
        }
    }
    Ok(place)
}

fn warn_of_change(host: &str, what: &str) {
    eprintln!(
        "warning: the home does not know the {what} of {host}. Unless that server was set up anew, somebody may be posing as it."
    );
}

/// Returns the server's certificate if it is not trusted. The inner error is why the server can't be reached.
fn check_certificate(
    place: &BackupPlaceSpec,
) -> Result<Result<Option<RefusedCertificate>, PlaceError>, CommandError> {
    Ok(crate::arguments::runtime()?.block_on(untrusted_certificate(place)))
}

/// Whether ssh would refuse the `shown` keys. A further kind of key is no change, since ssh asks for a known kind.
fn have_keys_changed(known: &[String], shown: &[String]) -> bool {
    let is_of_known_kind =
        |key: &&String| known.iter().any(|it| it.split(' ').next() == key.split(' ').next());
    let comparable = Vec::from_iter(shown.iter().filter(is_of_known_kind));
    !shown.is_empty() && (comparable.is_empty() || comparable.iter().any(|key| !known.contains(key)))
}

/// Returns the server's keys, or none if no SSH server answers. The scan connects once for each kind of key, and
/// the server may allow only a few connections.
fn scan_host_keys(host: &str, port: u16) -> Result<Vec<String>, CommandError> {
    let args =
        ["-T", "15", "-t", "ecdsa,ed25519,rsa", "-p", &port.to_string(), host.trim_matches(['[', ']'])];
    let mut keys =
        Vec::from_iter(openssh("ssh-keyscan", &args, "")?.lines().filter_map(BackupPlaceSpec::host_key_in));
    keys.sort();
    Ok(keys)
}

fn show_host_keys(host: &str, keys: &[String]) -> Result<(), CommandError> {
    let fingerprints = openssh("ssh-keygen", &["-lf", "-"], &keys.join("\n"))?;
    eprint!("{host} shows these keys:\n{}", fingerprints.replace(" no comment", ""));
    Ok(())
}

fn openssh(program: &str, args: &[&str], input: &str) -> Result<String, CommandError> {
    let run = || {
        let mut child = Command::new(program)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes())?;
        }
        child.wait_with_output()
    };

    let output = run().map_err(|e| {
        CommandError::new(format!("can't run {program}: {e}")).with_hint("run `apt install openssh-client`")
    })?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_changed_if_ssh_would_refuse_them() {
        let known = ["ssh-ed25519 A".to_owned(), "ssh-rsa B".to_owned()];
        for (shown, has_changed) in [
            (&["ssh-ed25519 A"][..], false),
            (&["ssh-ed25519 A", "ecdsa-sha2-nistp256 C"], false),
            (&[], false),
            (&["ssh-ed25519 D", "ssh-rsa B"], true),
            (&["ecdsa-sha2-nistp256 C"], true),
        ] {
            let shown = Vec::from_iter(shown.iter().map(ToString::to_string));
            assert_eq!(have_keys_changed(&known, &shown), has_changed, "{shown:?}");
        }
    }
}
