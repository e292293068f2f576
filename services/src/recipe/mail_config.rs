//! The files that pass accounts, aliases, certificate and names to the mail container.

use super::config_files;
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use thermidor_model::spec::{PROBE_ACCOUNT, is_host};

/// Rounds of SHA512-crypt: the algorithm's default.
const ROUNDS: u32 = 5000;
/// The longest password that is checked, since the time of SHA512-crypt grows with the square of the length.
const PASSWORD_MAX_BYTES: usize = 1024;
/// The length of the salt, in characters.
pub const SALT_LEN: usize = 16;
const CRYPT_ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The configuration of the mail container.
#[derive(Clone, PartialEq, Eq)]
pub struct MailConfig {
    pub domain: String,
    pub hostname: String,
    pub message_max_bytes: u64,
    pub accounts: BTreeMap<String, Account>,
    /// SHA512-crypt of the probe's password; its mailbox is [`PROBE_ACCOUNT`].
    pub probe_hash: Option<String>,
    /// The certificate chain as PEM, starting with the server's own certificate.
    pub certificate_pem: String,
    pub key_pem: String,
    /// The files of the features in `services/mail/features`, by name. A feature without its files is off.
    pub files: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Account {
    /// SHA512-crypt, from [`hash_password`].
    pub password_hash: String,
    /// Other names before the `@` that deliver to this account.
    pub aliases: BTreeSet<String>,
}

/// Omits the hashes and the key.
impl fmt::Debug for MailConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MailConfig")
            .field("domain", &self.domain)
            .field("hostname", &self.hostname)
            .field("accounts", &self.accounts.keys().collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

/// Why a configuration was not written. The current one stays in use.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("invalid {what}: {given}")]
    Bad {
        what: &'static str,
        /// The value, or a description if it is secret.
        given: String,
    },
    #[error("the address {alias} belongs to both {first} and {second}")]
    Claimed { alias: String, first: String, second: String },
    #[error("can't write {path}")]
    Files {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Hashes a password for Dovecot: SHA512-crypt with a new salt. Takes some milliseconds.
pub fn hash_password(password: &str) -> Result<String, ConfigError> {
    let mut random = [0; SALT_LEN];
    rand::rng().fill_bytes(&mut random);
    hash_password_with(password, &random)
}

/// Like [`hash_password`], with a salt made from secret bytes of the home, so that every radiator writes the same file,
/// also after a restart.
pub fn hash_password_with(password: &str, seed: &[u8; SALT_LEN]) -> Result<String, ConfigError> {
    let salt: String = seed.iter().map(|byte| char::from(CRYPT_ALPHABET[usize::from(byte % 64)])).collect();
    crypt(password, &salt)
}

/// Whether a hash of [`hash_password`] was made of this password. Takes some milliseconds.
pub fn is_password_of(hash: &str, password: &str) -> bool {
    let salt = hash.split('$').nth(2).unwrap_or_default();
    // BLAKE3's hashes are compared in constant time.
    let is_same = |again: String| blake3::hash(again.as_bytes()) == blake3::hash(hash.as_bytes());
    password.len() <= PASSWORD_MAX_BYTES && crypt(password, salt).is_ok_and(is_same)
}

fn crypt(password: &str, salt: &str) -> Result<String, ConfigError> {
    let bad = |_| ConfigError::Bad { what: "password", given: "(hidden)".into() };
    let params = sha_crypt::Params::new(ROUNDS).map_err(bad)?;
    let hash = crypt_text(&sha_crypt::sha512_crypt(password.as_bytes(), salt.as_bytes(), params));
    Ok(format!("$6${salt}${hash}"))
}

/// Encodes a digest as crypt(3) does: shuffled, and six bits to a letter, the lowest first. `sha_crypt::ShaCrypt` does
/// this too, but it encodes the salt again and adds `rounds=`, so its hashes would differ from the stored ones.
fn crypt_text(digest: &[u8; 64]) -> String {
    let letters = |bits: usize, count: usize| {
        (0..count).map(move |n| char::from(CRYPT_ALPHABET[(bits >> (6 * n)) % 64]))
    };

    let mut text = String::new();
    for first in 0..21 {
        let mut places = [first, first + 21, first + 42];
        places.rotate_left(first % 3);
        let bits = places.iter().fold(0, |bits, &place| (bits << 8) | usize::from(digest[place]));
        text.extend(letters(bits, 4));
    }
    text.extend(letters(usize::from(digest[63]), 2));
    text
}

/// Writes a configuration into the folder that the container sees as `/etc/thermidor`. Returns whether anything
/// changed; an equal configuration is not written again.
pub fn write_config(folder: &Path, config: &MailConfig) -> Result<bool, ConfigError> {
    config_files::write(folder, &all_files(config)?)
        .map_err(|source| ConfigError::Files { path: folder.to_owned(), source })
}

/// The name of this configuration's folder, also in the container.
pub fn config_name(config: &MailConfig) -> Result<String, ConfigError> {
    Ok(format!("v-{}", config_files::version(&all_files(config)?)))
}

fn all_files(config: &MailConfig) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut files = config.files.clone();
    files.extend(render(config)?.into_iter().map(|(name, text)| (name.to_owned(), text)));
    Ok(files)
}

/// Renders the files, by name. Every value is checked, because the formats have no quoting.
fn render(config: &MailConfig) -> Result<BTreeMap<&'static str, String>, ConfigError> {
    check("domain", &config.domain, is_host)?;
    check("host name", &config.hostname, is_host)?;

    let domain = &config.domain;
    let mut owners: BTreeMap<&str, &str> = BTreeMap::new();
    let mut passwd = String::new();
    let mut accounts = String::new();
    for (local, account) in &config.accounts {
        check("mail account", local, is_account)?;
        passwd.push_str(&passwd_line(local, &account.password_hash, "")?);
        accounts.push_str(&format!("{local}@{domain} {local}\n"));
        claim(&mut owners, local, local)?;
    }

    for (local, account) in &config.accounts {
        for alias in &account.aliases {
            check("alias", alias, |a| is_local(a) && a != PROBE_ACCOUNT)?;
            claim(&mut owners, alias, local)?;
        }
    }

    // RFC 2142 requires these two addresses; unless declared, the first account gets their mail.
    if let Some(first) = config.accounts.keys().next() {
        for required in ["abuse", "postmaster"] {
            owners.entry(required).or_insert(first);
        }
    }
    let aliases: String = owners
        .iter()
        .filter(|(alias, owner)| alias != owner)
        .map(|(alias, owner)| format!("{alias}@{domain} {owner}@{domain}\n"))
        .collect();

    if let Some(hash) = &config.probe_hash {
        passwd.push_str(&passwd_line(PROBE_ACCOUNT, hash, PROBE_SETTINGS)?);
        accounts.push_str(&format!("{PROBE_ACCOUNT}@{domain} {PROBE_ACCOUNT}\n"));
    }

    let settings = format!(
        "domain={domain}\nhostname={}\nmessage_max_bytes={}\n",
        config.hostname, config.message_max_bytes
    );
    Ok(BTreeMap::from([
        ("accounts", accounts),
        ("aliases", aliases),
        ("passwd", passwd),
        ("settings", settings),
        ("tls.crt", config.certificate_pem.clone()),
        ("tls.key", config.key_pem.clone()),
    ]))
}

/// Keeps the index of the probe's mailbox in memory, for each session. An index on the volume would cost the disks more
/// than the probe's message.
const PROBE_SETTINGS: &str = "userdb_mail_index_path=MEMORY";

/// A line of Dovecot's password file.
fn passwd_line(local: &str, hash: &str, settings: &str) -> Result<String, ConfigError> {
    Ok(format!("{local}:{{SHA512-CRYPT}}{}::::::{settings}\n", checked_hash(local, hash)?))
}

pub(super) fn checked_hash<'a>(local: &str, hash: &'a str) -> Result<&'a str, ConfigError> {
    let is_sha512_crypt = hash.starts_with("$6$") && hash.bytes().all(|b| b.is_ascii_graphic() && b != b':');
    if !is_sha512_crypt {
        return Err(ConfigError::Bad { what: "SHA512-crypt hash", given: format!("the one of {local}") });
    }
    Ok(hash)
}

/// Records that `alias` belongs to `owner`. Fails if it belongs to another account.
fn claim<'a>(
    owners: &mut BTreeMap<&'a str, &'a str>,
    alias: &'a str,
    owner: &'a str,
) -> Result<(), ConfigError> {
    match owners.insert(alias, owner) {
        Some(first) if first != owner => Err(ConfigError::Claimed {
            alias: alias.to_owned(),
            first: first.to_owned(),
            second: owner.to_owned(),
        }),
        _ => Ok(()),
    }
}

pub(super) fn check(
    what: &'static str,
    given: &str,
    is_valid: impl Fn(&str) -> bool,
) -> Result<(), ConfigError> {
    if is_valid(given) { Ok(()) } else { Err(ConfigError::Bad { what, given: given.to_owned() }) }
}

/// Whether this is a valid name for an account.
pub fn is_account(name: &str) -> bool {
    is_local(name) && name != PROBE_ACCOUNT
}

/// Whether this may stand before the `@`. It must be in lower case, because Dovecot folds names, and have no `+`, which
/// separates a detail.
fn is_local(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && !text.starts_with(['.', '-'])
        && !text.ends_with('.')
        && !text.contains("..")
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b".-_".contains(&b))
}

#[cfg(test)]
#[path = "mail_config_tests.rs"]
mod tests;
