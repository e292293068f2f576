//! The address of a place for backups, in restic's notation.

use serde::{Deserialize, Serialize};
use std::str::FromStr;

const LENGTH_MAX: usize = 1000;

/// The address of a place. It is stored and shown as it was written.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display, Serialize, Deserialize)]
#[display("{text}")]
#[serde(try_from = "String", into = "String")]
pub struct PlaceAddress {
    text: String,
    kind: PlaceKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlaceKind {
    Folder(String),
    /// A relative path begins in the user's home folder.
    Sftp {
        user: String,
        host: String,
        port: u16,
        path: String,
    },
    /// The path begins with the bucket.
    S3 {
        key_id: String,
        endpoint: String,
        path: String,
        region: Option<String>,
    },
    Rest {
        user: Option<String>,
        url: String,
    },
}

/// Why an address is invalid. No message repeats the address, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("an address begins with `/`, `sftp:`, `s3:` or `rest:`")]
    Kind,
    #[error("an address is one line of at most {LENGTH_MAX} bytes, without `..`")]
    Shape,
    #[error("the address must not contain the password")]
    Password,
    #[error("write it as `sftp:USER@HOST:/PATH`, or with a port as `sftp://USER@HOST:PORT//PATH`")]
    Sftp,
    #[error("write it as `s3:https://KEY_ID@HOST/BUCKET`")]
    S3,
    #[error("write it as `rest:https://USER@HOST:PORT/FOLDER`, with one folder at most")]
    Rest,
}

impl PlaceAddress {
    pub fn kind(&self) -> &PlaceKind {
        &self.kind
    }

    /// The host and the port of a server that is reached by HTTPS.
    pub fn https_server(&self) -> Option<(&str, u16)> {
        let (PlaceKind::S3 { endpoint: url, .. } | PlaceKind::Rest { url, .. }) = &self.kind else {
            return None;
        };
        let server = Server::parse(url.strip_prefix("https://")?)?;
        Some((server.host.trim_matches(['[', ']']), server.port.unwrap_or(443)))
    }

    pub fn needs_password(&self) -> bool {
        !matches!(self.kind, PlaceKind::Folder(_) | PlaceKind::Rest { user: None, .. })
    }
}

impl FromStr for PlaceAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        if text.len() > LENGTH_MAX || text.contains(char::is_control) || text.split('/').any(|it| it == "..")
        {
            return Err(AddressError::Shape);
        }

        let kind = match text.split_once(':') {
            _ if text.starts_with('/') => PlaceKind::Folder(format!("/{}", text.trim_matches('/'))),
            Some((_, rest)) if has_password(rest) => return Err(AddressError::Password),
            Some(("sftp", rest)) => parse_sftp(rest).ok_or(AddressError::Sftp)?,
            Some(("s3", rest)) => parse_s3(rest).ok_or(AddressError::S3)?,
            Some(("rest", rest)) => parse_rest(rest).ok_or(AddressError::Rest)?,
            _ => return Err(AddressError::Kind),
        };
        Ok(Self { text: text.to_owned(), kind })
    }
}

fn has_password(text: &str) -> bool {
    let has_colon = |login: &str| login.split_once("//").map_or(login, |(_, login)| login).contains(':');
    if text.split_once('@').is_some_and(|(login, _)| has_colon(login)) {
        return true;
    }

    // The user of a URL may be a mail address, which the password then follows.
    let server = text.split_once("//").filter(|(scheme, _)| !scheme.contains('@'));
    let server = server.and_then(|(_, rest)| rest.split('/').next());
    server.and_then(|server| server.rsplit_once('@')).is_some_and(|(login, _)| login.contains(':'))
}

/// Splits a text at the colon after its host, which may be an IPv6 address in brackets.
fn split_host(text: &str) -> Option<(&str, &str)> {
    let end = if text.starts_with('[') { text.find(']')? + 1 } else { text.find(':').unwrap_or(text.len()) };
    let (host, rest) = text.split_at(end);
    let is_plain = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c));
    let rest = if rest.is_empty() { rest } else { rest.strip_prefix(':')? };
    (is_plain && !host.is_empty() && !host.starts_with('-')).then_some((host, rest))
}

/// The parts of `[USER@]HOST[:PORT][/PATH]`.
struct Server<'a> {
    user: Option<String>,
    host: &'a str,
    port: Option<u16>,
    path: &'a str,
}

impl<'a> Server<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (server, path) = text.split_once('/').unwrap_or((text, ""));
        let (user, server) = server.rsplit_once('@').unwrap_or(("", server));
        let (host, port) = split_host(server)?;
        let port = if port.is_empty() { None } else { Some(port.parse().ok()?) };
        Some(Self { user: (!user.is_empty()).then(|| user.to_owned()), host, port, path })
    }

    /// Parses an HTTP or HTTPS URL, and also returns that URL without its user and path.
    fn parse_url(text: &'a str) -> Option<(Self, String)> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
        let server = Self::parse(rest.trim_end_matches('/'))?;
        let port = server.port.map(|port| format!(":{port}")).unwrap_or_default();
        let origin = format!("{scheme}://{}{port}", server.host);
        let is_valid = matches!(scheme, "http" | "https") && !server.path.contains(['?', '#']);
        is_valid.then_some((server, origin))
    }
}

fn parse_sftp(text: &str) -> Option<PlaceKind> {
    let Server { user, host, port, path } = match text.strip_prefix("//") {
        Some(url) => Server::parse(url)?,
        None => {
            // Both the user and the path may contain an `@`.
            let before_path = text.split(':').next()?;
            let (user, _) = before_path.rsplit_once('@').filter(|(user, _)| !user.is_empty())?;
            let (host, path) = split_host(&text[user.len() + 1..])?;
            Server { user: Some(user.to_owned()), host, port: None, path }
        }
    };

    // An SFTP server would take the tilde for a folder's name.
    let path = if path == "~" { "" } else { path.trim_start_matches("~/") };
    Some(PlaceKind::Sftp { user: user?, host: host.into(), port: port.unwrap_or(22), path: path.into() })
}

fn parse_s3(text: &str) -> Option<PlaceKind> {
    let (url, region) = match text.split_once("?region=") {
        Some((url, region)) => (url, Some(region)),
        None => (text, None),
    };
    let (server, endpoint) = Server::parse_url(url).filter(|(server, _)| !server.path.is_empty())?;

    // Unless the region is given, it is taken from a host such as `s3.REGION.example.org`.
    let labels: Vec<_> = server.host.split('.').collect();
    let region = match labels[..] {
        ["s3", of_host, _, _, ..] => region.or(Some(of_host)),
        _ => region,
    };
    Some(PlaceKind::S3 {
        key_id: server.user?,
        endpoint,
        path: server.path.into(),
        region: region.map(Into::into),
    })
}

/// Parses the address of a rest-server, whose repositories are two folders deep at most.
fn parse_rest(text: &str) -> Option<PlaceKind> {
    let (server, origin) = Server::parse_url(text).filter(|(server, _)| !server.path.contains('/'))?;
    let url = format!("{origin}/{}", server.path).trim_end_matches('/').to_owned();
    Some(PlaceKind::Rest { user: server.user, url })
}

impl TryFrom<String> for PlaceAddress {
    type Error = AddressError;

    fn try_from(text: String) -> Result<Self, AddressError> {
        text.parse()
    }
}

impl From<PlaceAddress> for String {
    fn from(address: PlaceAddress) -> Self {
        address.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(text: &str) -> Result<PlaceKind, AddressError> {
        text.parse().map(|address: PlaceAddress| address.kind)
    }

    #[test]
    fn addresses_mean_what_they_mean_to_restic() {
        let sftp = |host: &str, port, path: &str| PlaceKind::Sftp {
            user: "m".into(),
            host: host.into(),
            port,
            path: path.into(),
        };
        let s3 = |endpoint: &str, region: Option<&str>| PlaceKind::S3 {
            key_id: "K".into(),
            endpoint: endpoint.into(),
            path: "b/x".into(),
            region: region.map(Into::into),
        };

        for (text, meant) in [
            ("/media/My Disk: a@b/", PlaceKind::Folder("/media/My Disk: a@b".into())),
            ("sftp:m@nas.lan:/volume1/@backup", sftp("nas.lan", 22, "/volume1/@backup")),
            ("sftp:m@nas:~/backup", sftp("nas", 22, "backup")),
            ("sftp://m@[fd00::1]:23//srv", sftp("[fd00::1]", 23, "/srv")),
            ("sftp://m@nas:23/srv", sftp("nas", 23, "srv")),
            ("s3:K@s3.eu-west-3.example.org/b/x/", s3("https://s3.eu-west-3.example.org", Some("eu-west-3"))),
            ("s3:http://K@nas:3900/b/x?region=garage", s3("http://nas:3900", Some("garage"))),
            ("s3:https://K@s3.example.org/b/x", s3("https://s3.example.org", None)),
            ("rest:http://nas:8000/", PlaceKind::Rest { user: None, url: "http://nas:8000".into() }),
            (
                "rest:https://m@nas/m/",
                PlaceKind::Rest { user: Some("m".into()), url: "https://nas/m".into() },
            ),
        ] {
            assert_eq!(kind(text), Ok(meant), "{text}");
        }
    }

    #[test]
    fn a_user_may_be_a_mail_address() {
        for (text, host, path) in [
            ("sftp:marie@example.org@nas:/b", "nas", "/b"),
            ("sftp:marie@example.org@[fd00::1]:/@b", "[fd00::1]", "/@b"),
            ("sftp://marie@example.org@nas//@b", "nas", "/@b"),
        ] {
            let user = "marie@example.org".into();
            assert_eq!(
                kind(text),
                Ok(PlaceKind::Sftp { user, host: host.into(), port: 22, path: path.into() })
            );
        }
        assert_eq!(kind("rest:https://marie@example.org:sesame@nas/"), Err(AddressError::Password));
    }

    #[test]
    fn a_wrong_address_is_refused_with_the_right_form() {
        for (text, error) in [
            ("usb", AddressError::Kind),
            ("/mnt/../etc", AddressError::Shape),
            ("rest:https://m:ses/ame@nas/", AddressError::Password),
            ("sftp:nas:/backup", AddressError::Sftp),
            ("sftp:m@-f:/backup", AddressError::Sftp),
            ("s3:https://K@nas", AddressError::S3),
            ("rest:https://nas:port/", AddressError::Rest),
            ("rest:https://nas/a/b", AddressError::Rest),
        ] {
            assert_eq!(kind(text), Err(error), "{text}");
        }
    }
}
