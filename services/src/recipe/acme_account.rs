//! The web server's ACME account, as Caddy stores it. The home keeps a copy, which the container puts back into a volume
//! that lacks it: CAA records may allow no other account.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct AcmeAccount {
    /// Its two files below `caddy/acme`, without their endings.
    pub path: String,
    pub json: String,
    pub key_pem: String,
    /// How many thefts the home had had. After another one the key is no longer secret.
    pub thefts: u64,
}

impl AcmeAccount {
    /// The files that the container's entrypoint reads.
    pub(super) fn files(&self) -> BTreeMap<String, String> {
        let files = [
            ("account", format!("{}\n", self.path)),
            ("account.json", self.json.clone()),
            ("account.key", self.key_pem.clone()),
        ];
        files.map(|(name, text)| (name.to_owned(), text)).into()
    }
}
