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
}

impl Caveat {
    pub const ALL: [Self; 3] = [Self::NoVpn, Self::NoMiddlewares, Self::OwnCopies];

    /// Its name in `accept:`.
    pub fn word(self) -> &'static str {
        match self {
            Self::NoVpn => "no-vpn",
            Self::NoMiddlewares => "no-middlewares",
            Self::OwnCopies => "own-copies",
        }
    }
}
