//! The recipe for mail: our own image with Debian's Postfix and Dovecot. The daemon passes the household's accounts to
//! it in files.

use super::certificate::ChainAndKey;
use super::image_context::{Asset, image};
use super::mail_people::checked_address;
use super::{RecipeError, ResolveInputs, compose, config_files, require_volume_at};
use crate::docker::{ContainerSpec, ImageSource};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use thermidor_host::durable_file::{remove_if_there, write_if_changed};
use thermidor_model::spec::{MailSpec, PortSpec, ServiceSpec};
use thermidor_model::{ServiceName, State};

pub use super::config_files::CONFIG;
pub use super::mail_config::{
    Account, ConfigError, MailConfig, SALT_LEN, config_name, hash_password, hash_password_with, is_account,
    is_password_of, write_config,
};
pub use super::mail_people::{IMPORT_LOGIN, ImportClient, PeopleConfig, refusal_file};

/// Mountpoint in the container of the volume with mailboxes and queue.
pub const DATA: &str = thermidor_model::restore::MAIL_DATA;
/// The volume's folder with the mailboxes, which has one folder per account.
pub const BOXES: &str = thermidor_model::restore::MAIL_BOXES;
/// The Maildir in each account's folder.
pub const MAILDIR: &str = thermidor_model::restore_part::MAILDIR;

/// Ports of the container. Each has a twin, 10000 higher, which requires a PROXY header and accepts only connections of
/// the ingress.
pub const PORTS: [u16; 4] = [25, 465, 587, 993];
/// The port of ManageSieve, which has a twin too. It is open only with `sieve`.
const SIEVE_PORT: u16 = 4190;
/// The distance between a port and its twin.
pub const PROXY_OFFSET: u16 = 10_000;

/// Needed by Postfix and Dovecot for their own users, low ports, and files of several owners.
const CAPABILITIES: [&str; 7] =
    ["CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "NET_BIND_SERVICE", "SETGID", "SETUID"];

/// The file that switches the search index off.
pub const NO_SEARCH_INDEX: &str = "no-search-index";
/// The file that slows the indexer down. It is beside the sets of files, so that the container need not take a new
/// configuration for it.
const NO_HEAT_WANTED: &str = "no-heat-wanted";

/// A file of `services/mail`. One that begins with `#!` is a program.
macro_rules! asset {
    ($path:literal) => {{
        let bytes: &[u8] = include_bytes!(concat!("../../mail/", $path));
        Asset { path: $path, bytes, executable: bytes.starts_with(b"#!") }
    }};
}

pub fn mail_image() -> ImageSource {
    image(
        "mail",
        &[
            asset!("Dockerfile"),
            asset!("main.cf"),
            asset!("master.cf"),
            asset!("dovecot.conf"),
            asset!("entrypoint"),
            asset!("expire-outgoing"),
            asset!("hooks.sh"),
            asset!("mark-delivered"),
            asset!("repair-folders"),
            asset!("after-dovecot"),
            asset!("proxy-gate"),
            asset!("features/calendars.sh"),
            asset!("features/calendars/dovecot_login.py"),
            asset!("features/calendars/serve.py"),
            asset!("features/webmail.sh"),
            asset!("features/webmail/config.inc.php"),
            asset!("features/webmail/health.php"),
            asset!("features/webmail/lighttpd.conf"),
            asset!("features/webmail/migrate.php"),
            asset!("features/webmail/php-fpm.conf"),
            asset!("features/webmail/prepare"),
            asset!("features/webmail/run"),
            asset!("features/webmail/thermidor_addresses.php"),
            asset!("features/webmail/thermidor_attachments.php"),
            asset!("features/webmail/thermidor_login.php"),
            asset!("features/webmail/thermidor_space.php"),
            asset!("features/keywords/put-back"),
            asset!("features/folders.sh"),
            asset!("features/folders/adapt"),
            asset!("features/holding.sh"),
            asset!("features/holding/hand-over"),
            asset!("features/holding/held_mail.py"),
            asset!("features/holding/policy"),
            asset!("features/holding/seal"),
            asset!("features/holding/unseal"),
            asset!("features/search.sh"),
            asset!("features/search/check_dovecot.py"),
            asset!("features/search/dovecot.conf"),
            asset!("features/search/folding.py"),
            asset!("features/search/indexer.py"),
            asset!("features/search/lookup.py"),
            asset!("features/search/mail_folder.py"),
            asset!("features/search/message_text.py"),
            asset!("features/search/prepare"),
            asset!("features/search/segment.py"),
            asset!("features/search/solr_server.py"),
            asset!("features/relay.sh"),
            asset!("features/relay/direct-status"),
            asset!("features/relay/queue"),
            asset!("features/relay/relay-status"),
            asset!("features/expiry.sh"),
            asset!("features/expiry/advance"),
            asset!("features/filter.sh"),
            asset!("features/filter/allowed-senders"),
            asset!("features/filter/checking.conf"),
            asset!("features/filter/common.conf"),
            asset!("features/filter/dovecot.conf"),
            asset!("features/filter/junk.sieve"),
            asset!("features/filter/keep-lesson"),
            asset!("features/filter/learn"),
            asset!("features/filter/long_lines.lua"),
            asset!("features/filter/make-keys"),
            asset!("features/filter/mark-spam"),
            asset!("features/filter/moved.sieve"),
            asset!("features/filter/policy.lua"),
            asset!("features/filter/prepare"),
            asset!("features/filter/redirects-and-discards"),
            asset!("features/filter/redis.conf"),
            asset!("features/filter/resolver"),
            asset!("features/filter/run-redis"),
            asset!("features/filter/run-rspamd"),
            asset!("features/filter/signing.conf"),
            asset!("features/filter/unbound.conf"),
            asset!("features/filter/verdict.sieve"),
            asset!("features/former_names.sh"),
            asset!("features/people.sh"),
            asset!("features/people/forwards"),
            asset!("features/people/password-notice"),
            asset!("features/people/quota-policy"),
            asset!("features/people/quota-warning"),
            asset!("features/people/returned.sieve"),
            asset!("features/people/send-limit.sh"),
            asset!("features/people/sieve-sendmail"),
            asset!("features/people/submission-policy"),
            asset!("features/sending.sh"),
            asset!("features/sending/dns_lookup.py"),
            asset!("features/sending/mta_sts.py"),
            asset!("features/sending/smtp-direct"),
            asset!("features/sending/tls-policy"),
        ],
    )
}

/// The declared ports (default: all four), directed to the twins with PROXY headers, so that mail sees its clients'
/// real addresses.
pub(super) fn ports(declared: &[PortSpec]) -> Vec<PortSpec> {
    let defaults: Vec<PortSpec> =
        PORTS.map(|port| PortSpec { published: port, target: port, proxy_protocol: false }).to_vec();
    let declared = if declared.is_empty() { &defaults } else { declared };

    let twin = |port: &PortSpec| {
        // A declared twin gets the header too; without it, clients could write their own.
        let is_target = |own: &&u16| [**own, **own + PROXY_OFFSET].contains(&port.target);
        match PORTS.iter().chain(&[SIEVE_PORT]).find(is_target) {
            Some(own) => PortSpec { target: own + PROXY_OFFSET, proxy_protocol: true, ..*port },
            None => *port,
        }
    };
    declared.iter().map(twin).collect()
}

pub(super) fn resolve(
    service: &ServiceName,
    spec: &ServiceSpec,
    inputs: &ResolveInputs<'_>,
) -> Result<ContainerSpec, RecipeError> {
    require_volume_at(service, spec, DATA)?;
    let mut plan = compose::plan(service, spec, inputs, mail_image())?;
    config_files::mount(&mut plan, inputs.config);

    plan.tmpfs = BTreeMap::from([
        ("/run".to_owned(), "rw,nosuid,nodev,mode=755,size=64m".to_owned()),
        ("/tmp".to_owned(), "rw,nosuid,nodev,mode=1777,size=64m".to_owned()),
    ]);
    // Its daemons leave orphaned processes, which an init reaps.
    plan.init = true;
    plan.capabilities = CAPABILITIES.map(String::from).to_vec();
    plan.read_only_root = true;
    Ok(plan)
}

/// The authorities that may have signed the certificate which the mail server shows, as PEM.
pub fn mail_authority(state: &State, settings: &MailSpec) -> String {
    let declared = match &settings.certificate {
        Some(given) => given.chain_pem.clone(),
        None => state.own_certificate_signers(&settings.hostname),
    };
    format!("{declared}{}", state.acme_chains(settings))
}

/// An empty file that is there while a setting is on.
fn switch_file(name: &str, is_on: bool) -> Option<(String, String)> {
    is_on.then(|| (name.to_owned(), String::new()))
}

pub fn search_files(settings: &MailSpec) -> BTreeMap<String, String> {
    switch_file(NO_SEARCH_INDEX, settings.features.no_search_index).into_iter().collect()
}

/// The file that switches calendars and contacts on in the mail container.
pub fn calendar_files(settings: &MailSpec) -> BTreeMap<String, String> {
    switch_file("calendars", settings.features.calendars).into_iter().collect()
}

/// The file that `services/mail/features/folders.sh` reads, if folders may have dots in their names.
pub fn dots_in_folders_file(settings: &MailSpec) -> Option<(String, String)> {
    switch_file("dots-in-folders", settings.features.dots_in_folders)
}

/// The file that switches webmail on in the mail container.
pub fn webmail_files(settings: &MailSpec) -> BTreeMap<String, String> {
    switch_file("webmail", settings.features.webmail).into_iter().collect()
}

/// The files that have the server show each of these certificates to a client that asks for its host name.
/// `services/mail/features/former_names.sh` reads them.
pub fn former_name_files(
    certificates: Vec<(&str, ChainAndKey)>,
) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut files: BTreeMap<String, String> = BTreeMap::new();
    for (number, (host, certificate)) in (1_usize..).zip(certificates) {
        let file = format!("former-{number}");
        files
            .entry("former-names".into())
            .or_default()
            .push_str(&format!("{} {file}\n", checked_address(host)?));
        files.insert(format!("{file}.crt"), certificate.chain_pem);
        files.insert(format!("{file}.key"), certificate.key_pem);
    }
    Ok(files)
}

/// Slows the indexer down while the radiator is known to want no heat. `folder` has the container's configuration.
pub fn pace_indexer(folder: &Path, demand_w: Option<f64>) -> io::Result<()> {
    let file = folder.join(NO_HEAT_WANTED);
    if demand_w.is_some_and(|watts| watts <= 0.0) {
        write_if_changed(&file, b"").map(drop)
    } else {
        remove_if_there(&file).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_indexer_is_slowed_down_only_while_no_heat_is_wanted() {
        let folder = tempfile::tempdir().unwrap();
        for (demand_w, is_slow) in [(Some(0.0), true), (None, false), (Some(-5.0), true), (Some(40.0), false)]
        {
            pace_indexer(folder.path(), demand_w).unwrap();
            assert_eq!(folder.path().join(NO_HEAT_WANTED).exists(), is_slow, "{demand_w:?}");
        }
    }
}
