//! Parses the path of a request strictly, before any file is touched. A path that is not exactly one of the protocol's
//! does not exist: nothing is decoded, joined or normalized.

use super::blob::{BlobKind, BlobName};
use std::fmt;
use thermidor_model::backup::RESERVED_FOLDER_NAMES;
use thermidor_model::name::HomeName;
use thermidor_model::spread::FOLDER_SUFFIX;

/// The folder whose locks are the files of a tie-breaker's rounds. No service can have this name.
pub const ROUNDS: &str = "home.rounds";

/// A repository of a friend: the one at the top of the friend's space, or one in a folder below.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Folder(Option<String>);

impl Folder {
    /// The repository at the top.
    pub const ROOT: Folder = Folder(None);

    /// Returns `None` unless the name has 1 to 40 characters of a-z, 0-9 and `-`, begins with a letter, and is not
    /// reserved by the protocol. The name of a spread backup also ends in `.spread`.
    pub fn new(name: &str) -> Option<Self> {
        let is_well_formed = HomeName::new(name.strip_suffix(FOLDER_SUFFIX).unwrap_or(name)).is_ok();
        let is_valid = name == ROUNDS || (is_well_formed && !RESERVED_FOLDER_NAMES.contains(&name));
        is_valid.then(|| Self(Some(name.to_owned())))
    }

    pub(crate) fn rounds() -> Self {
        Self(Some(ROUNDS.to_owned()))
    }

    pub(crate) fn is_rounds(&self) -> bool {
        self.as_str() == ROUNDS
    }

    /// Whether the repository holds shares instead of packs.
    pub fn is_spread(&self) -> bool {
        self.as_str().ends_with(FOLDER_SUFFIX)
    }

    /// The folder's name, which is empty for the repository at the top.
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or("")
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum View {
    Live,
    /// The repository as it was at a time, in milliseconds since the Unix epoch. This view is read-only.
    AsOf(u64),
}

/// A file or a listing of a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    Whole,
    Config,
    List(BlobKind),
    Blob(BlobKind, BlobName),
}

/// The path of a request after the friend's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestPath {
    Restic(Folder, View, Resource),
    /// Our own addition to restic's protocol: `/FRIEND/-/VERB[/FOLDER]`.
    Own(Endpoint, Folder),
}

/// What a vault offers beyond restic's protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    /// Signed deletion lists, and cancelling one.
    Deletions,
    Head,
    Challenge,
    /// The signed claim that a generation of the home is the only one.
    Generation,
    /// The signed announcement that the home's kit was replaced.
    Kit,
    /// The space that is left.
    Capacity,
    /// Whether a blob still matches its name.
    Verify,
    /// The request to hold the home's mail while it is off the net.
    Mail,
}

/// The friend's name in a path. It is checked before anything else.
pub fn friend_of(path: &str) -> Option<&str> {
    path.strip_prefix('/')?.split('/').next()
}

/// Parses a request's path. Returns `None` if the protocol has no such path.
pub fn parse(path: &str) -> Option<RequestPath> {
    let parts: Vec<&str> = path.strip_prefix('/')?.split('/').collect();
    match &parts[1..] {
        ["-", "as-of", time, rest @ ..] => {
            let (folder, resource) = parse_restic_path(rest)?;
            Some(RequestPath::Restic(folder, View::AsOf(parse_time(time)?), resource))
        }
        ["-", verb] | ["-", verb, ""] => Some(RequestPath::Own(parse_endpoint(verb)?, Folder::ROOT)),
        ["-", verb, folder] | ["-", verb, folder, ""] => {
            Some(RequestPath::Own(parse_endpoint(verb)?, Folder::new(folder)?))
        }
        rest => {
            let (folder, resource) = parse_restic_path(rest)?;
            Some(RequestPath::Restic(folder, View::Live, resource))
        }
    }
}

fn parse_endpoint(verb: &str) -> Option<Endpoint> {
    match verb {
        "deletions" => Some(Endpoint::Deletions),
        "head" => Some(Endpoint::Head),
        "challenge" => Some(Endpoint::Challenge),
        "generation" => Some(Endpoint::Generation),
        "kit" => Some(Endpoint::Kit),
        "verify" => Some(Endpoint::Verify),
        "mail" => Some(Endpoint::Mail),
        "room" => Some(Endpoint::Capacity),
        _ => None,
    }
}

/// Parses a time, given as seconds since the Unix epoch or in RFC 3339. Returns milliseconds since the Unix epoch.
fn parse_time(text: &str) -> Option<u64> {
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        // The second's end is taken, so that what arrived within it is included.
        return text.parse::<u64>().ok()?.checked_mul(1000)?.checked_add(999);
    }
    let time: jiff::Timestamp = text.parse().ok()?;
    u64::try_from(time.as_millisecond()).ok()
}

fn parse_restic_path(parts: &[&str]) -> Option<(Folder, Resource)> {
    let is_reserved = |part: &str| part == "config" || BlobKind::of(part).is_some();
    match parts {
        [] | [""] => Some((Folder::ROOT, Resource::Whole)),
        [first, ..] if is_reserved(first) => Some((Folder::ROOT, parse_resource(parts)?)),
        [folder] | [folder, ""] => Some((Folder::new(folder)?, Resource::Whole)),
        [folder, rest @ ..] => Some((Folder::new(folder)?, parse_resource(rest)?)),
    }
}

fn parse_resource(parts: &[&str]) -> Option<Resource> {
    match parts {
        ["config"] => Some(Resource::Config),
        [kind] | [kind, ""] => Some(Resource::List(BlobKind::of(kind)?)),
        [kind, name] => Some(Resource::Blob(BlobKind::of(kind)?, BlobName::parse(name)?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "c3ab8ff13720e8ad9047dd39466b3c8974e592c2fa383d4a3960714caef0c4f2";

    fn at(folder: &str, resource: Resource) -> Option<RequestPath> {
        let folder = if folder.is_empty() { Folder::ROOT } else { Folder::new(folder).unwrap() };
        Some(RequestPath::Restic(folder, View::Live, resource))
    }

    /// Friends run different versions, so a released path must not change.
    #[test]
    fn the_released_paths_stay() {
        for path in ["deletions", "head", "challenge", "generation", "kit", "room"] {
            assert!(parse(&format!("/alice/-/{path}")).is_some(), "{path}");
        }
    }

    #[test]
    fn split_url_path() {
        let blob = Resource::Blob(BlobKind::Locks, BlobName::parse(NAME).unwrap());
        assert_eq!(parse("/alice"), at("", Resource::Whole));
        assert_eq!(parse("/alice/"), at("", Resource::Whole));
        assert_eq!(parse("/alice/mail/"), at("mail", Resource::Whole));
        assert_eq!(parse("/alice/config"), at("", Resource::Config));
        assert_eq!(parse("/alice/mail/config"), at("mail", Resource::Config));
        assert_eq!(parse("/alice/data/"), at("", Resource::List(BlobKind::Data)));
        assert_eq!(parse("/alice/mail/index/"), at("mail", Resource::List(BlobKind::Index)));
        assert_eq!(parse(&format!("/alice/locks/{NAME}")), at("", blob));
        assert_eq!(parse(&format!("/alice/mail/locks/{NAME}")), at("mail", blob));
    }

    #[test]
    fn folder_names_never_collide_with_restics_own() {
        for name in BlobKind::ALL.map(BlobKind::as_str).into_iter().chain(["config"]) {
            assert_eq!(Folder::new(name), None, "{name}");
        }
        assert!(Folder::new("mail").is_some());
    }

    #[test]
    fn join_never_leaves_the_folder() {
        let odd = [
            "/alice/..",
            "/alice/../bob/config",
            "/alice/./config",
            "/alice//config",
            "/alice/mail//config",
            "/alice/%2e%2e/config",
            "/alice/mail/..",
            "/alice/data/..",
            "/alice/data/../config",
            "/alice/a/b/c/config",
            "/alice/a/b/config",
            "/alice/mail/data/ab/cd",
            "/alice/config/",
            "alice/config",
            "/alice/.hidden/config",
            "/alice/Mail/config",
            "/alice/ma\\il/config",
            "/alice/ma\0il/config",
            "/alice/tmp/../../x",
            "/alice/data/c3ab",
            "/alice/-/..",
            "/alice/-/as-of/tomorrow/config",
            "/alice/-/as-of//config",
            "/alice/-/as-of/1/../config",
            "/alice/-/secrets",
            "/alice/-/head/..",
            "/alice/-/as-of/99999999999999999999/config",
            "/alice/-/as-of/18446744073709551615/config",
        ];
        for path in odd {
            assert_eq!(parse(path), None, "{path}");
        }

        let upper = NAME.to_uppercase();
        for name in [&NAME[1..], &format!("{NAME}0"), &upper, &format!("{}g", &NAME[1..])] {
            assert_eq!(parse(&format!("/alice/data/{name}")), None, "{name}");
        }
    }

    #[test]
    fn past_views_are_selected_by_seconds_or_date() {
        let as_of =
            |ms| Some(RequestPath::Restic(Folder::new("mail").unwrap(), View::AsOf(ms), Resource::Config));
        assert_eq!(parse("/alice/-/as-of/1764000000/mail/config"), as_of(1_764_000_000_999));
        assert_eq!(parse("/alice/-/as-of/2025-11-24T16:00:00Z/mail/config"), as_of(1_764_000_000_000));
        assert_eq!(
            parse("/alice/-/head/mail"),
            Some(RequestPath::Own(Endpoint::Head, Folder::new("mail").unwrap()))
        );
        assert_eq!(parse("/alice/-/deletions"), Some(RequestPath::Own(Endpoint::Deletions, Folder::ROOT)));
    }
}
