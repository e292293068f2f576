//! The files of `services/mail/features/former_names.sh`.

use super::certificate::ChainAndKey;
use super::mail_config::ConfigError;
use super::mail_people::word;
use std::collections::BTreeMap;

/// The files that have the server show each of these certificates to a client that asks for its host name.
pub fn former_name_files(all: Vec<(&str, ChainAndKey)>) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut files: BTreeMap<String, String> = BTreeMap::new();
    for (number, (host, certificate)) in (1_usize..).zip(all) {
        let file = format!("former-{number}");
        files.entry("former-names".into()).or_default().push_str(&format!("{} {file}\n", word(host)?));
        files.insert(format!("{file}.crt"), certificate.chain_pem);
        files.insert(format!("{file}.key"), certificate.key_pem);
    }
    Ok(files)
}
