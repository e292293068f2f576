//! Ways in which an app is less safe in a home than under Compose. A new app is refused until its entry accepts them.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Caveat {
    /// An external network is the home's own, so it lacks the machine's routes through a VPN.
    NoVpn,
    /// A site leads to a part without the logins and filters of its Traefik labels.
    NoMiddlewares,
    /// The app has a copy of a file, folder or volume that it would share with other apps.
    OwnCopies,
    /// A part can write to an `env_file`, but its variables stay as `apply` has read them.
    FixedEnvFile,
    /// A mount from outside the project starts empty, and never shows a disk that is mounted there later.
    EmptyFolders,
}

impl Caveat {
    pub const ALL: [Self; 5] =
        [Self::NoVpn, Self::NoMiddlewares, Self::OwnCopies, Self::FixedEnvFile, Self::EmptyFolders];

    /// Returns the caveat's name in `accept:`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoVpn => "no-vpn",
            Self::NoMiddlewares => "no-middlewares",
            Self::OwnCopies => "own-copies",
            Self::FixedEnvFile => "fixed-env-file",
            Self::EmptyFolders => "empty-folders",
        }
    }
}
