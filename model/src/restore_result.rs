//! What a restore has brought back, and what it has left out.

use crate::name::{HomeName, ServiceName};
use crate::spec::suggest::shell_quote;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most names that a message or an event lists.
const NAMES_MAX: usize = 20;

/// What a person has to know of a restored backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Remark {
    PlaceAway(Absence),
    FolderSkipped {
        folder: String,
        #[serde(rename = "why")]
        reason: Skipped,
    },
    /// The service runs the backup's image, which its files no longer name.
    OlderImage {
        image: String,
    },
    /// The backup's version of the image is gone, so the service runs the newest one.
    ImageGone {
        wanted: String,
        image: String,
        error: String,
    },
    Damaged(Names),
    /// As 0.2.0 has stored it, and as the JSON of commands shows it.
    #[serde(untagged)]
    Worded(String),
}

/// A place that could not be asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Absence {
    pub place: HomeName,
    /// Whether all backups were read, and not only the newest.
    pub was_search: bool,
}

impl fmt::Display for Absence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let possibility = if self.was_search { "have more" } else { "be newer" };
        write!(f, "The backups at {} were not available, and may {possibility}", self.place)
    }
}

/// Names the backups at these places, as in "alice's and disk's backups".
pub fn backups_of(places: &[HomeName]) -> String {
    let owners: Vec<_> = places.iter().map(|place| format!("{place}'s")).collect();
    format!("{} backups", owners.join(" and "))
}

/// Why a `host:` folder was not restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Skipped {
    NotInBackup,
    Missing,
    SingleFile,
    InnerMount,
    HasFiles,
    OtherRestore,
}

/// The first names of a list that may be long.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Names {
    pub first: Vec<String>,
    pub more: usize,
}

impl Names {
    pub fn of(all: &[String]) -> Self {
        Self::at_most(NAMES_MAX, all)
    }

    pub fn at_most(count: usize, all: &[String]) -> Self {
        Self { first: all.iter().take(count).cloned().collect(), more: all.len().saturating_sub(count) }
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.first.join(", "))?;
        if self.more > 0 {
            write!(f, " and {} more", self.more)?;
        }
        Ok(())
    }
}

/// What a merge of restored files with the present ones has done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeSummary {
    /// `None` if an earlier attempt has merged an unknown number of files.
    pub counts: Option<MergeCounts>,
    /// Whether all backups since some time were read, and not only one.
    pub was_search: bool,
    /// The first few of the databases that were not touched.
    pub left_alone: Vec<SkippedDatabase>,
    /// How many more databases were not touched.
    pub more_left_alone: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeCounts {
    pub added: u64,
    /// How many of the added files are messages.
    pub messages: u64,
    /// How many files differ, and were stored beside the present ones.
    pub beside: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedDatabase {
    pub engine: String,
    pub replacement: Replacement,
}

/// The restore that would replace a path as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The path as the container sees it.
    pub path: String,
    /// The place of the backup. Like `snapshot`, it is set only as far as the person has chosen a backup.
    pub from: Option<HomeName>,
    pub snapshot: Option<String>,
}

impl Replacement {
    pub fn command(&self, service: &ServiceName) -> String {
        let mut command = format!("thermidor restore {service} {} --replace", shell_quote(&self.path));
        if let Some(from) = &self.from {
            command += &format!(" --from {from}");
        }
        if let Some(snapshot) = &self.snapshot {
            command += &format!(" --snapshot {snapshot}");
        }
        command
    }
}

/// A search for deleted files that has found none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchSummary {
    /// The searched part as a person would type it, or `None` for all mailboxes.
    pub part: Option<String>,
    pub places: Vec<HomeName>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remarks_of_this_and_of_earlier_releases_are_read() {
        let stored = serde_json::json!(["It is old", { "older_image": { "image": "wiki:1" } }]);
        let remarks = vec![Remark::Worded("It is old".into()), Remark::OlderImage { image: "wiki:1".into() }];
        assert_eq!(serde_json::to_value(&remarks).unwrap(), stored);
        assert_eq!(serde_json::from_value::<Vec<Remark>>(stored).unwrap(), remarks);
    }
}
