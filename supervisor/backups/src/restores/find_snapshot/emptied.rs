//! Checks whether a snapshot contains far less than earlier ones: a volume that was emptied is backed up like any
//! other, and that backup would be the newest.

use super::{SnapshotOffer, path_options, short_id};
use jiff::SignedDuration;
use std::collections::BTreeMap;
use thermidor_backup::restic::Snapshot;
use thermidor_backup::restore::ListedSize;
use thermidor_model::ServiceName;
use thermidor_model::backup::BackupSize;
use thermidor_model::restore::RestoreOptions;

/// How far back snapshots are compared.
const COMPARISON_WINDOW: SignedDuration = SignedDuration::from_hours(30 * 24);

/// Why a person has to choose a snapshot.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ChoiceNeeded {
    message: String,
    /// Whether all friends answer and none has ever had a backup: there is nothing to choose from.
    pub never_backed_up: bool,
}

impl ChoiceNeeded {
    /// A question, with the commands that answer it.
    pub(in crate::restores) fn new(message: String) -> Self {
        Self { message, never_backed_up: false }
    }

    /// The statement that there never was a backup.
    pub(super) fn never_backed_up(message: String) -> Self {
        Self { message, never_backed_up: true }
    }
}

/// The next step of the search for the newest snapshot that contained far more.
#[derive(Debug, PartialEq, Eq)]
enum SearchStep {
    /// The snapshot at this index has to be measured next.
    At(usize),
    /// The snapshot at this index is the newest one that contained far more.
    Found(usize),
    /// No snapshot contained far more.
    Nowhere,
}

impl SnapshotOffer {
    /// Returns a question for a person if a path of this snapshot contains far less than at some time in the last
    /// weeks.
    pub async fn check_emptied(
        &self,
        service: &ServiceName,
        options: &RestoreOptions,
        path: &str,
    ) -> anyhow::Result<Option<ChoiceNeeded>> {
        let now = &self.size(path).await?;
        let age = |s: &Snapshot| self.snapshot.time.duration_since(s.time);
        let earlier = self.backups.snapshots.iter().rev().skip_while(|s| s.id != self.snapshot.id).skip(1);
        // The previous snapshot counts however old it looks: a clock may have been ahead.
        let earlier = earlier.enumerate().filter(|(back, s)| *back == 0 || age(s) <= COMPARISON_WINDOW);
        let earlier: Vec<&Snapshot> = earlier.map(|(_, snapshot)| snapshot).collect();

        let mut measured: BTreeMap<usize, ListedSize> = BTreeMap::new();
        loop {
            match next_search_step(earlier.len(), |at| measured.get(&at).map(|was| is_far_less(now, was))) {
                SearchStep::Nowhere => return Ok(None),
                SearchStep::Found(at) => {
                    return Ok(Some(self.question(service, options, now, earlier[at], &measured[&at])));
                }
                SearchStep::At(at) => {
                    measured.insert(at, self.size_in(earlier[at], path).await?);
                }
            }
        }
    }

    fn question(
        &self,
        service: &ServiceName,
        options: &RestoreOptions,
        now: &ListedSize,
        fuller: &Snapshot,
        was: &ListedSize,
    ) -> ChoiceNeeded {
        let describe_size = |m: &ListedSize| {
            format!("{} files and folders, {}", m.entries, thermidor_api::format::bytes(m.bytes))
        };
        let describe_time = |s: &Snapshot| s.time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string();

        // Without the path the command would replace all files of the service.
        let path = path_options(options);
        ChoiceNeeded::new(format!(
            "{}'s newest backup of {service}, of {}, contains far less ({}) than the one of {} ({}). \
             Choose one: `thermidor restore {service}{path} --snapshot {}` restores the fuller one, \
             `--snapshot {}` the newest",
            self.vault,
            describe_time(&self.snapshot),
            describe_size(now),
            describe_time(fuller),
            describe_size(was),
            short_id(fuller),
            short_id(&self.snapshot)
        ))
    }
}

fn is_far_less(now: &ListedSize, was: &ListedSize) -> bool {
    let size = |listed: &ListedSize| BackupSize { files: listed.entries, bytes: listed.bytes };
    size(now).is_far_less_than(size(was))
}

/// Chooses which of `count` snapshots, the newest first, to measure next. `is_fuller` returns what is known of one.
/// Measuring takes a while, so few are measured: one a little back, one farther back, the oldest, then between them.
fn next_search_step(count: usize, is_fuller: impl Fn(usize) -> Option<bool>) -> SearchStep {
    let Some(last) = count.checked_sub(1) else { return SearchStep::Nowhere };

    let mut from = 0_usize;
    let mut at = 0_usize;
    loop {
        match is_fuller(at) {
            None => return SearchStep::At(at),
            Some(true) => break,
            Some(false) if at == last => return SearchStep::Nowhere,
            Some(false) => {
                from = at + 1;
                at = (4 * at + 3).min(last);
            }
        }
    }

    while from < at {
        let middle = from.midpoint(at);
        match is_fuller(middle) {
            None => return SearchStep::At(middle),
            Some(true) => at = middle,
            Some(false) => from = middle + 1,
        }
    }
    SearchStep::Found(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_fuller_one_is_found_with_few_looks() {
        for count in 0..80 {
            // The volume was emptied after that many snapshots, or never.
            for fuller in 0..=count {
                let mut known = BTreeMap::new();
                let found = loop {
                    match next_search_step(count, |at| known.get(&at).copied()) {
                        SearchStep::At(at) => {
                            assert_eq!(known.insert(at, at >= fuller), None, "looked twice")
                        }
                        SearchStep::Found(at) => break Some(at),
                        SearchStep::Nowhere => break None,
                    }
                };
                assert_eq!(found, (fuller < count).then_some(fuller), "of {count}");
                assert!(known.len() <= 11 && (found.is_some() || known.len() <= 5), "{} looks", known.len());
            }
        }
    }

    #[test]
    fn an_emptied_volume_is_far_less_and_a_tidied_one_is_not() {
        let measured = |entries, bytes| ListedSize { entries, files: entries, bytes };
        let mail = measured(100_000, 40 << 30);
        assert!(is_far_less(&measured(12, 4096), &mail) && is_far_less(&measured(0, 0), &mail));
        assert!(
            is_far_less(&measured(40_000, 39 << 30), &mail),
            "most messages are gone, the large ones stay"
        );
        assert!(is_far_less(&measured(2, 12_288), &measured(2, 5 << 30)), "a database that began again");
        assert!(is_far_less(&measured(1, 0), &measured(2, 30)), "one small note, and none");
        assert!(!is_far_less(&measured(60_000, 10 << 30), &mail));
        assert!(!is_far_less(&measured(3, 900), &measured(9, 1000)), "few files come and go");
        assert!(!is_far_less(&mail, &measured(12, 4096)) && !is_far_less(&mail, &mail));
    }
}
