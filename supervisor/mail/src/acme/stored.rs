//! Reads certificates and the account from Caddy's storage. The web server faces the internet, so nothing there is
//! taken on trust.

use anyhow::Context as _;
use std::io::{self, Read};
use std::path::Path;
use thermidor_backup::volume_files::OpenFolder;
use thermidor_model::mail::caa::is_account_url;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::WebSpec;
use thermidor_services::recipe::certificate::{self, ChainAndKey};
use thermidor_services::recipe::web_config::{AcmeAccount, LETS_ENCRYPT};

const FILE_MAX: u64 = 32 << 10;

/// Returns the checked certificate of `host` from this ACME directory, or `None` if Caddy has none. `below` is the web
/// server's folder in the volume. This function blocks.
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
    let wanted = normalize(directory.unwrap_or(LETS_ENCRYPT));
    let issuer = issuers.names()?.into_iter().find(|name| normalize(&name.to_string_lossy()) == wanted);
    let Some(issuer) = issuer else { return Ok(None) };
    let Some(folder) = issuers.folder(Path::new(&issuer).join(host))? else { return Ok(None) };

    let file = |ending: &str| {
        let name = format!("{host}.{ending}");
        read_text(&folder, &name).with_context(|| format!("can't read {name}"))
    };
    let pair = ChainAndKey { chain_pem: file("crt")?, key_pem: file("key")? };
    anyhow::ensure!(!pair.chain_pem.contains("PRIVATE KEY"), "its chain, which is public, contains a key");
    certificate::check(&pair.chain_pem, &pair.key_pem, host, now_ms)?;
    Ok(Some(pair))
}

/// Returns the account that Caddy uses with these settings and its URL, or `None` if it has none. `thefts` counts the
/// thefts after which the keys were replaced. This function blocks.
pub(super) fn account(
    volume: &Path,
    below: &Path,
    web: &WebSpec,
    thefts: u64,
) -> anyhow::Result<Option<(AcmeAccount, String)>> {
    let Some(data) = OpenFolder::open(volume)?.folder(below.join("."))? else { return Ok(None) };
    // After a theft the container deletes the account, and then creates this file. Until then the account there may be
    // the stolen one.
    let is_secret = thefts == 0 || data.metadata(format!("theft-{thefts}"))?.is_some();
    let Some(issuers) = data.folder("caddy/acme")? else { return Ok(None) };
    if !is_secret {
        return Ok(None);
    }

    let wanted = normalize(web.acme.as_deref().unwrap_or(LETS_ENCRYPT));
    let Some(issuer) = plain_names(&issuers)?.into_iter().find(|name| normalize(name) == wanted) else {
        return Ok(None);
    };
    let Some(users) = issuers.folder(format!("{issuer}/users"))? else { return Ok(None) };
    let Some(name) = newest_account(&users, web.email.as_deref())? else { return Ok(None) };

    let json = read_text(&users, &format!("{name}.json"))?;
    let key_pem = read_text(&users, &format!("{name}.key"))?;
    anyhow::ensure!(key_pem.matches("PRIVATE KEY-----").count() == 2, "its key is incomplete");
    let url = serde_json::from_str::<serde_json::Value>(&json)?["location"].as_str().map(String::from);
    let url = url.filter(|url| is_account_url(url)).context("it has no usable URL")?;
    Ok(Some((AcmeAccount { path: format!("{issuer}/users/{name}"), json, key_pem, thefts }, url)))
}

/// The newest account, of this mail address if one is given, as `USER/NAME`. Without an address Caddy takes the newest.
fn newest_account(users: &OpenFolder, email: Option<&str>) -> anyhow::Result<Option<String>> {
    let mut accounts = Vec::new();
    for user in plain_names(users)? {
        if email.is_some_and(|email| normalize(email) != normalize(&user)) {
            continue;
        }
        let changed = users.metadata(&user)?.map(|about| about.modified()).transpose()?;
        let names = plain_names(&users.existing_folder(&user)?)?;
        accounts.extend(
            names.iter().filter_map(|name| Some((changed, format!("{user}/{}", name.strip_suffix(".key")?)))),
        );
    }
    Ok(accounts.into_iter().max().map(|(_, name)| name))
}

/// The names in a folder that can safely stand in a line of a file.
fn plain_names(folder: &OpenFolder) -> io::Result<Vec<String>> {
    let is_plain = |name: &String| name.chars().all(|c| c.is_ascii_alphanumeric() || "@._-".contains(c));
    Ok(folder.names()?.into_iter().filter_map(|name| name.into_string().ok()).filter(is_plain).collect())
}

/// Reduces a name to its letters and digits. Caddy names an issuer's folder after the host and path of its directory,
/// with other punctuation.
fn normalize(directory: &str) -> String {
    let place = directory.split_once("://").map_or(directory, |(_, rest)| rest);
    let place = place.chars().take_while(|c| *c != '?');
    place.filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

fn read_text(folder: &OpenFolder, name: &str) -> io::Result<String> {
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
    fn the_account_of_the_present_address_is_taken_unless_it_was_stolen() {
        let volume = tempfile::tempdir().unwrap();
        let users = volume.path().join("caddy/acme/acme-v02.api.letsencrypt.org-directory/users");
        let register = |user: &str, name: &str, url: &str| {
            fs::create_dir_all(users.join(user)).unwrap();
            fs::write(users.join(user).join(format!("{name}.json")), format!("{{\"location\": \"{url}\"}}"))
                .unwrap();
            let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
            fs::write(users.join(user).join(format!("{name}.key")), key).unwrap();
        };
        let url = |thefts| {
            let web = WebSpec { email: Some("Marie@example.org".into()), ..WebSpec::default() };
            account(volume.path(), Path::new(""), &web, thefts).map(|found| found.map(|(_, url)| url))
        };

        register("default", "default", "https://ca/1");
        assert_eq!(url(0).unwrap(), None);
        register("marie@example.org", "marie", "https://ca/2");
        assert_eq!((url(0).unwrap(), url(1).unwrap()), (Some("https://ca/2".into()), None));
        fs::write(volume.path().join("theft-1"), "").unwrap();
        assert!(url(1).unwrap().is_some());
        register("marie@example.org", "marie", "https://ca/2;accounturi=https://ca/3");
        assert!(url(1).is_err());
    }

    #[test]
    fn only_a_fitting_certificate_of_the_present_directory_is_taken_and_no_link_is_followed() {
        let volume = tempfile::tempdir().unwrap();
        let of = |directory| read(volume.path(), Path::new(""), directory, HOST, 1_780_000_000_000);
        assert!(of(None).unwrap().is_none());

        let folder =
            volume.path().join("caddy/certificates/acme-v02.api.letsencrypt.org-directory").join(HOST);
        let chain = folder.join(format!("{HOST}.crt"));
        let key = folder.join(format!("{HOST}.key"));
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
