//! Where this radiator keeps its retention challenges.

use std::path::{Path, PathBuf};
use thermidor_model::name::HomeName;

/// The file with the retention challenges for a folder in a friend's vault. It exists on this radiator alone: a
/// challenge that came back with a copy, an export or from another radiator could be asked a second time.
pub(crate) fn challenge_file(data: &Path, folder: &str, friend: &HomeName) -> PathBuf {
    data.join("backup").join("challenges").join(friend.as_str()).join(format!("{folder}.json"))
}
