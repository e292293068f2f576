//! What `apply` has read beside home.yaml. The home keeps it sealed, so that any radiator can write it out again.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use thermidor_model::spec::UsedVariables;

/// The largest size of [`SourceFiles`] as JSON. It is limited because they are part of the home's state.
pub const SOURCES_MAX_BYTES: usize = 2 << 20;

/// The files that `apply` has read. Build contexts and the files that apps mount are not among them: the radiators
/// keep those by their hashes.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceFiles {
    /// The file name of home.yaml.
    pub name: String,
    /// The absolute path of its folder, on the radiator where `apply` ran.
    pub folder: String,
    /// The texts, by their paths from that folder, or by absolute ones.
    pub files: BTreeMap<String, String>,
    /// The variables of the shell without which the files would mean something else.
    pub shell: BTreeMap<String, String>,
    pub variables: UsedVariables,
    /// Hashes of the versions that these files and home.yaml have replaced, the latest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<String>,
}

/// Shows no content.
impl fmt::Debug for SourceFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.files.keys()).finish()
    }
}
