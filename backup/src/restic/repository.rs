//! Describes a repository in the environment of a restic process. Passwords are in no command line, no file and no log:
//! they are removed from restic's output before it is used.

use crate::vault::Folder;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::fmt;
use std::net::SocketAddr;
use thermidor_model::name::HomeName;
use zeroize::Zeroizing;

/// A text that is never printed.
#[derive(Clone)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(Zeroizing::new(text.into()))
    }

    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// A repository in a friend's vault.
#[derive(Debug, Clone)]
pub struct Repository {
    /// The local address that leads to the vault over an encrypted connection.
    pub at: SocketAddr,
    pub home: HomeName,
    pub folder: Folder,
    /// Password of the local proxy, if `at` is one. A vault takes none: the transport authenticates this home.
    pub password: Option<Secret>,
    /// Encrypts the repository's content. The friend never has it.
    pub key: Secret,
    /// If set, the repository is a read-only view of this time, in seconds since the Unix epoch.
    pub as_of: Option<u64>,
}

impl Repository {
    /// The address with its password, for restic's environment.
    pub(super) fn url(&self) -> Secret {
        let password = self.password.as_ref().map(|p| Zeroizing::new(escape(p.expose())));
        let user = password.map_or(String::new(), |password| format!("{}:{}@", self.home, *password));
        Secret::new(format!("rest:http://{user}{}{}", self.at, self.path()))
    }

    /// The repository's path in the vault, with a slash at both ends.
    pub(super) fn path(&self) -> String {
        let past = self.as_of.map_or(String::new(), |time| format!("-/as-of/{time}/"));
        let folder = self.folder.as_str();
        let folder = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        format!("/{}/{past}{folder}", self.home)
    }

    /// Replaces every password in a text.
    pub(super) fn redact(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in self.password.iter().chain([&self.key]) {
            for form in [secret.expose(), &*Zeroizing::new(escape(secret.expose()))] {
                if !form.is_empty() {
                    text = text.replace(form, "***");
                }
            }
        }
        text
    }
}

/// Percent-encodes all but the characters that RFC 3986 leaves unreserved.
fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repository() -> Repository {
        Repository {
            at: "127.0.0.1:8000".parse().unwrap(),
            home: HomeName::new("bob").unwrap(),
            folder: Folder::new("mail").unwrap(),
            password: Some(Secret::new("p@ss/word")),
            key: Secret::new("words of his own"),
            as_of: None,
        }
    }

    #[test]
    fn a_repository_has_urls_for_the_present_and_the_past() {
        let mut it = repository();
        assert_eq!(it.url().expose(), "rest:http://bob:p%40ss%2Fword@127.0.0.1:8000/bob/mail/");

        it.as_of = Some(1_764_000_000);
        it.folder = Folder::ROOT;
        it.password = None;
        assert_eq!(it.url().expose(), "rest:http://127.0.0.1:8000/bob/-/as-of/1764000000/");
    }

    #[test]
    fn passwords_are_redacted_in_every_encoding() {
        let it = repository();
        let message = format!("can't open {}: words of his own, p@ss/word", it.url().expose());
        let hidden = it.redact(&message);
        assert_eq!(hidden, "can't open rest:http://bob:***@127.0.0.1:8000/bob/mail/: ***, ***");
        let shown = format!("{it:?}");
        assert!(!shown.contains("p@ss") && !shown.contains("words"), "{shown}");
    }
}
