//! Collects the extended attributes that an export's file system does not take.

use rustix::io::Errno;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The rejections, grouped by the attribute's name so that a million files give one warning.
#[derive(Default)]
pub(super) struct RejectedAttributes(BTreeMap<Vec<u8>, Rejections>);

struct Rejections {
    count: u64,
    first_path: PathBuf,
    first_error: Errno,
}

impl RejectedAttributes {
    pub fn add(&mut self, name: &[u8], path: &Path, error: Errno) {
        let first = || Rejections { count: 0, first_path: path.into(), first_error: error };
        self.0.entry(name.into()).or_insert_with(first).count += 1;
    }

    pub fn warnings(&self, volume: &str) -> Vec<String> {
        let warnings = self.0.iter().map(|(name, Rejections { count, first_path, first_error })| {
            let effect = if name.starts_with(b"system.posix_acl_") {
                ". That is an ACL, so the export grants other access than the volume does"
            } else {
                ""
            };
            let text = format!(
                "the folder's file system has rejected the attribute {} on files of {volume} ({count}), such as {}: \
                 {}{effect}",
                String::from_utf8_lossy(name),
                Path::new(".").join(first_path).display(),
                io::Error::from(*first_error)
            );
            text.replace(char::is_control, "?")
        });
        warnings.collect()
    }
}
