//! The values of a declaration that may hold a password: variables, and the texts into which a `.env` usually puts them.
//! The state has a placeholder for each, and their table as a secret, so a witness can't read them.

/// The secret that has the `SealedValues` of the declaration.
pub const VALUES_SECRET: &str = "thermidor/declared-values";

/// The secret that has the files from which it was read.
pub const SOURCES_SECRET: &str = "thermidor/declared-sources";

/// Only `apply` sets these secrets.
pub fn is_declarations_secret(name: &str) -> bool {
    [VALUES_SECRET, SOURCES_SECRET].contains(&name)
}
