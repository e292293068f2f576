//! Names and numbers of members, services, volumes and replicas.

use derive_more::Display;
use serde::{Deserialize, Serialize};

/// A member's number in Raft. It is never reused, not even after a disk was wiped.
pub type NodeId = u64;

/// Milliseconds since the Unix epoch, by the clock of the leader that proposed a command.
pub type UnixMs = u64;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {}", self.text(), Self::HINT)]
pub struct BadName {
    /// What kind of name was expected.
    pub what: &'static str,
    /// The invalid text.
    pub given: String,
}

impl BadName {
    pub const HINT: &str = "use 1 to 40 of a-z, 0-9 and `-`, beginning with a letter";

    /// What is wrong, without the hint.
    pub fn text(&self) -> String {
        format!("`{}` is not a valid {}", self.given, self.what)
    }
}

fn is_name(text: &str) -> bool {
    (1..=40).contains(&text.len())
        && text.starts_with(|c: char| c.is_ascii_lowercase())
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Display, Serialize, Deserialize, schemars::JsonSchema)]
        #[serde(try_from = "String", into = "String")]
        pub struct $type(String);

        impl $type {
            /// Validates a text as a name. The error says what a name looks like.
            pub fn new(text: impl Into<String>) -> Result<Self, BadName> {
                let text = text.into();
                if is_name(&text) { Ok(Self(text)) } else { Err(BadName { what: $what, given: text }) }
            }

            /// The name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<String> for $type {
            type Error = BadName;
            fn try_from(text: String) -> Result<Self, BadName> {
                Self::new(text)
            }
        }

        impl std::str::FromStr for $type {
            type Err = BadName;
            fn from_str(text: &str) -> Result<Self, BadName> {
                Self::new(text)
            }
        }

        impl From<$type> for String {
            fn from(name: $type) -> String {
                name.0
            }
        }

        impl std::borrow::Borrow<str> for $type {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

name!(
    /// A home's name, as in `home: maison`.
    HomeName,
    "home name"
);
name!(
    /// A radiator's name, as under `radiators:`.
    RadiatorName,
    "radiator name"
);
name!(
    /// A service's name, as under `services:`.
    ServiceName,
    "service name"
);
name!(
    /// A volume's name, as under `volumes:`.
    VolumeName,
    "volume name"
);
name!(
    /// A snapshot's name, unique among those of one replica of a volume.
    SnapshotName,
    "snapshot name"
);

/// The random identity of one replica's image, stored in its header and in Raft. An image with another identity is not
/// this replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Display, Serialize, Deserialize)]
#[display("{_0:016x}")]
pub struct ReplicaId(pub u64);

/// The name of a spread backup where a friend's name is expected.
pub const SPREAD: &str = "spread";

impl HomeName {
    /// The name of a spread backup, which takes the place of a friend's.
    pub fn spread() -> Self {
        Self(SPREAD.into())
    }
}

/// Joins names with commas.
pub fn joined(names: impl IntoIterator<Item = impl ToString>) -> String {
    let names: Vec<_> = names.into_iter().map(|name| name.to_string()).collect();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_need_no_quoting_in_shells_urls_and_containers() {
        for good in ["mail", "a", "salon-2"] {
            assert!(ServiceName::new(good).is_ok(), "{good}");
        }
        for bad in ["", "Mail", "2nd", "a b", "é", "a/b", &"x".repeat(41)] {
            assert!(ServiceName::new(bad).is_err(), "{bad}");
        }
        let json = serde_json::from_str::<RadiatorName>("\"../etc\"");
        assert!(json.unwrap_err().to_string().contains("radiator name"));
    }
}
