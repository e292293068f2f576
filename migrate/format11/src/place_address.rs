//! The address of a place for backups, in restic's notation.

use serde::{Deserialize, Serialize};
use std::str::FromStr;

const LENGTH_MAX: usize = 1000;

/// It is stored and shown as it was written.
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

/// None of these repeats the address, which may contain a password.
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
            Some(("sftp", rest)) => sftp(rest).ok_or(AddressError::Sftp)?,
            Some(("s3", rest)) => s3(rest).ok_or(AddressError::S3)?,
            Some(("rest", rest)) => rest_server(rest).ok_or(AddressError::Rest)?,
            _ => return Err(AddressError::Kind),
        };
        Ok(Self { text: text.to_owned(), kind })
    }
}

fn has_password(text: &str) -> bool {
    let login = text.split_once('@').map_or("", |(login, _)| login);
    login.split_once("//").map_or(login, |(_, login)| login).contains(':')
}

/// Splits at the colon after a host, which may be an IPv6 address in brackets.
fn after_host(text: &str) -> Option<(&str, &str)> {
    let end = if text.starts_with('[') { text.find(']')? + 1 } else { text.find(':').unwrap_or(text.len()) };
    let (host, rest) = text.split_at(end);
    let is_plain = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c));
    let rest = if rest.is_empty() { rest } else { rest.strip_prefix(':')? };
    (is_plain && !host.is_empty() && !host.starts_with('-')).then_some((host, rest))
}

/// `[USER@]HOST[:PORT][/PATH]`
struct Server<'a> {
    user: Option<String>,
    host: &'a str,
    port: Option<u16>,
    path: &'a str,
}

impl<'a> Server<'a> {
    fn of(text: &'a str) -> Option<Self> {
        let (server, path) = text.split_once('/').unwrap_or((text, ""));
        let (user, server) = server.rsplit_once('@').unwrap_or(("", server));
        let (host, port) = after_host(server)?;
        let port = if port.is_empty() { None } else { Some(port.parse().ok()?) };
        Some(Self { user: (!user.is_empty()).then(|| user.to_owned()), host, port, path })
    }

    /// Also returns the URL without user and path.
    fn of_url(text: &'a str) -> Option<(Self, String)> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
        let server = Self::of(rest.trim_end_matches('/'))?;
        let port = server.port.map(|port| format!(":{port}")).unwrap_or_default();
        let origin = format!("{scheme}://{}{port}", server.host);
        (matches!(scheme, "http" | "https") && !server.path.contains(['?', '#'])).then_some((server, origin))
    }
}

fn sftp(text: &str) -> Option<PlaceKind> {
    let Server { user, host, port, path } = match text.strip_prefix("//") {
        Some(url) => Server::of(url)?,
        None => {
            let (user, rest) = text.split_once('@').filter(|(user, _)| !user.is_empty())?;
            let (host, path) = after_host(rest)?;
            Server { user: Some(user.to_owned()), host, port: None, path }
        }
    };
    // An SFTP server would take the tilde for a folder's name.
    let path = if path == "~" { "" } else { path.trim_start_matches("~/") };
    Some(PlaceKind::Sftp { user: user?, host: host.into(), port: port.unwrap_or(22), path: path.into() })
}

fn s3(text: &str) -> Option<PlaceKind> {
    let (url, region) = text.split_once("?region=").map_or((text, None), |(url, region)| (url, Some(region)));
    let (server, endpoint) = Server::of_url(url).filter(|(server, _)| !server.path.is_empty())?;
    let region = match Vec::from_iter(server.host.split('.'))[..] {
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

/// rest-server has repositories two folders deep at most.
fn rest_server(text: &str) -> Option<PlaceKind> {
    let (server, origin) = Server::of_url(text).filter(|(server, _)| !server.path.contains('/'))?;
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
