//! Restores random files of a snapshot that is too large to be restored as a test.

use super::error::ResticError;
use super::output::{self, ContentSize, ListedEntry, SnapshotId};
use super::process::LineUse;
use super::repository::Repository;
use super::{NO_LOCK, Restic, escape_pattern};
use std::ffi::OsString;
use std::path::Path;

/// The most files that are drawn. Each is an argument of restic, and a pattern that it compares with every name.
const FILES_MAX: u64 = 500;
/// Each file costs a request too, so a small budget draws one for this many bytes, but at least `FILES_MIN`.
const BUDGET_PER_FILE: u64 = 1 << 20;
const FILES_MIN: u64 = 32;

/// Files of a snapshot that were drawn at random.
#[derive(Debug, Default)]
pub(crate) struct DrawnFiles {
    paths: Vec<String>,
    pub size: ContentSize,
    /// Whether a file can never be drawn, since it is larger than the budget.
    pub skips_large_files: bool,
}

impl Restic {
    /// Draws files of at most `budget` bytes in all.
    pub(crate) async fn draw_files(
        &self,
        repository: &Repository,
        snapshot: &SnapshotId,
        budget: u64,
    ) -> Result<DrawnFiles, ResticError> {
        let arguments = ["ls", "--json", NO_LOCK, snapshot.as_str()].map(OsString::from).to_vec();
        let mut drawn = DrawnFiles::default();
        let files_max = (budget / BUDGET_PER_FILE).clamp(FILES_MIN, FILES_MAX) as usize;

        // Each file draws a random lot, and those with the lowest lots are kept.
        let mut lots = std::collections::BTreeMap::<u64, ListedEntry>::new();
        let on_line = |text: &str| {
            let Some(entry) = output::parse_file(text) else { return LineUse::Kept };
            drawn.skips_large_files |= entry.size > budget;

            // A name that is not UTF-8 does not survive JSON.
            let has_exact_name = !entry.path.contains(char::REPLACEMENT_CHARACTER);
            if entry.kind == "file" && entry.size <= budget && has_exact_name {
                lots.insert(rand::random(), entry);
            }
            if lots.len() > files_max {
                lots.pop_last();
            }
            LineUse::Progress
        };
        self.run(repository, arguments, None, on_line).await?.into_output(repository)?;

        for entry in lots.into_values() {
            if drawn.size.bytes + entry.size <= budget {
                drawn.size.files += 1;
                drawn.size.bytes += entry.size;
                drawn.paths.push(entry.path);
            }
        }
        Ok(drawn)
    }

    /// Restores these files, and compares every byte.
    pub(crate) async fn restore_drawn(
        &self,
        repository: &Repository,
        snapshot: &SnapshotId,
        drawn: &DrawnFiles,
        target: &Path,
    ) -> Result<(), ResticError> {
        // Without a pattern restic would restore everything.
        if drawn.paths.is_empty() {
            return std::fs::create_dir_all(target).map_err(|e| ResticError::of_file(target, e));
        }

        let mut arguments =
            ["restore", NO_LOCK, "--verify", snapshot.as_str(), "--target"].map(OsString::from).to_vec();
        arguments.push(target.into());
        arguments.extend(drawn.paths.iter().map(|path| format!("--include={}", escape_pattern(path)).into()));
        self.output(repository, &arguments).await.map(drop)
    }
}
