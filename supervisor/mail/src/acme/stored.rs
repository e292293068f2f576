//! Reads a certificate from Caddy's storage. The web server faces the internet, so nothing there is taken on trust.

use anyhow::Context as _;
use std::io::{self, Read};
use std::path::Path;
use thermidor_backup::restore::OpenFolder;
use thermidor_model::name::UnixMs;
use thermidor_services::recipe::certificate::{self, ChainAndKey};

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

const FILE_MAX: u64 = 32 << 10;

/// The checked certificate of `host` from this ACME directory; `None` if Caddy has none. `below` is the web server's
/// folder in the volume. It blocks.
pub(super) fn read(
    volume: &Path,
    below: &Path,
    directory: Option<&str>,
    host: &str,
    now_ms: UnixMs,
) -> anyhow::Result<Option<ChainAndKey>> {
    let Some(issuers) = OpenFolder::open(volume)?.folder(below.join("caddy/certificates"))? else {
        return Ok(None);
    };
    let wanted = letters(directory.unwrap_or(LETS_ENCRYPT));
    let issuer = issuers.names()?.into_iter().find(|name| letters(&name.to_string_lossy()) == wanted);
    let Some(issuer) = issuer else { return Ok(None) };
    let Some(folder) = issuers.folder(Path::new(&issuer).join(host))? else { return Ok(None) };
    let file = |ending: &str| {
        let name = format!("{host}.{ending}");
        text(&folder, &name).with_context(|| format!("can't read {name}"))
    };
    let found = ChainAndKey { chain_pem: file("crt")?, key_pem: file("key")? };
    anyhow::ensure!(!found.chain_pem.contains("PRIVATE KEY"), "its chain, which is public, contains a key");
    certificate::check(&found.chain_pem, &found.key_pem, host, now_ms)?;
    Ok(Some(found))
}

/// Caddy names an issuer's folder after the host and path of its directory, with other punctuation.
fn letters(directory: &str) -> String {
    let place = directory.split_once("://").map_or(directory, |(_, rest)| rest);
    let place = place.chars().take_while(|c| *c != '?');
    place.filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

fn text(folder: &OpenFolder, name: &str) -> io::Result<String> {
    let mut text = String::new();
    folder.file(name, false)?.take(FILE_MAX + 1).read_to_string(&mut text)?;
    if text.len() as u64 > FILE_MAX { Err(io::Error::other("it is too large")) } else { Ok(text) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const HOST: &str = "mail.example.org";

    #[test]
    fn only_a_fitting_certificate_of_the_present_directory_is_taken_and_no_link_is_followed() {
        let volume = tempfile::tempdir().unwrap();
        let of = |directory| read(volume.path(), Path::new(""), directory, HOST, 1_780_000_000_000);
        assert!(of(None).unwrap().is_none());
        let folder =
            volume.path().join("caddy/certificates/acme-v02.api.letsencrypt.org-directory").join(HOST);
        let (chain, key) = (folder.join(format!("{HOST}.crt")), folder.join(format!("{HOST}.key")));
        fs::create_dir_all(&folder).unwrap();
        let issue = |name: &str| {
            let made = rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
            fs::write(&chain, made.cert.pem()).unwrap();
            fs::write(&key, made.signing_key.serialize_pem()).unwrap();
            made.cert.pem()
        };
        let refusal = || format!("{:#}", of(None).err().unwrap());
        issue("www.example.org");
        assert!(refusal().contains("not for mail.example.org"), "{}", refusal());
        let pem = issue(HOST);
        let found = of(None).unwrap().unwrap();
        assert_eq!(found.chain_pem, pem);
        assert!(ChainAndKey::from_secret(&found.to_secret()).unwrap() == found);
        assert!(of(Some("https://ca.example.net/directory")).unwrap().is_none());

        let elsewhere = volume.path().join("elsewhere");
        fs::rename(&key, &elsewhere).unwrap();
        std::os::unix::fs::symlink(&elsewhere, &key).unwrap();
        assert!(refusal().starts_with("can't read mail.example.org.key"), "{}", refusal());
    }
}
