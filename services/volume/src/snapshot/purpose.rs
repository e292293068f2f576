//! What a snapshot was taken for. Each purpose has its own limit, so that none can use up the snapshots of another.

use thermidor_model::SnapshotName;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotPurpose {
    Backup,
    Export,
    Update,
    /// A person has taken the snapshot.
    Manual,
}

impl SnapshotPurpose {
    /// The home names its own snapshots with a prefix and numbers, such as `update-3-17`.
    pub fn of(name: &SnapshotName) -> Self {
        let Some((prefix, numbers)) = name.as_str().split_once('-') else { return Self::Manual };
        let is_numbered = numbers.split('-').all(|number| number.parse::<u64>().is_ok());
        // A person's `backup-1` or `backup-2026-11-25` is not the home's to delete.
        let is_time_ms = numbers.parse::<u64>().is_ok() && numbers.len() >= TIME_MS_DIGITS;
        match prefix {
            "backup" if is_time_ms => Self::Backup,
            "export" if is_time_ms => Self::Export,
            "update" if is_numbered => Self::Update,
            _ => Self::Manual,
        }
    }

    /// The name for a snapshot of a backup.
    pub fn backup_name(time_ms: u64) -> String {
        format!("backup-{time_ms:0TIME_MS_DIGITS$}")
    }

    pub fn export_name(time_ms: u64) -> String {
        format!("export-{time_ms:0TIME_MS_DIGITS$}")
    }
}

/// The digits of a time in milliseconds in a snapshot's name.
const TIME_MS_DIGITS: usize = 13;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_that_the_home_makes_are_its_own() {
        let of = |name: &str| SnapshotPurpose::of(&SnapshotName::new(name).unwrap());
        assert_eq!(of(&SnapshotPurpose::backup_name(5)), SnapshotPurpose::Backup);
        assert_eq!(of("export-1790000000000"), SnapshotPurpose::Export);
        assert_eq!(of("update-3-17"), SnapshotPurpose::Update);
        for name in ["backup", "backup-1", "backup-2026-11-25", "export-test", "update-soon", "at-2026"] {
            assert_eq!(of(name), SnapshotPurpose::Manual, "{name}");
        }
    }
}
