//! Why restic failed, as text that a person understands. restic 0.14 has the same exit code for every failure, so its
//! output is searched for known phrases.

use super::repository::Repository;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_model::backup::FailureEnds;

#[derive(Debug, thiserror::Error)]
pub enum ResticError {
    #[error("restic is not installed: install Debian's package `restic`")]
    NotInstalled,
    #[error("restic {0} is too old: 0.14 or newer is needed")]
    TooOld(String),
    #[error("the friend's vault can't be reached: {0}")]
    Unreachable(String),
    #[error("the vault does not accept this home's credentials: pair the homes again")]
    Credentials,
    /// It is outside the hours that were agreed with the friend.
    #[error("the friend's vault accepts no backups at this hour")]
    NotNow,
    /// The quota is used up, or the vault's disk is full: restic does not report which.
    #[error("the friend's vault has no room left: its quota for this home is used up, or its disk is full")]
    NoRoom,
    #[error("the friend's vault refuses: {0}")]
    Refused(String),
    #[error("this friend's vault has no repository yet")]
    Missing,
    #[error("this friend's vault already has a repository")]
    Exists,
    #[error("the repository has another password: it belongs to another recovery kit")]
    WrongPassword,
    #[error("the repository is locked: {0}")]
    Locked(String),
    #[error("this radiator's disk is full")]
    DiskFull,
    #[error("the repository has no such snapshot")]
    NoSnapshot,
    #[error("the repository is damaged: {0}")]
    Damaged(String),
    /// A snapshot was made, but without some of the files.
    #[error("snapshot {snapshot} is incomplete: {count} files could not be read, for example {first}")]
    Incomplete {
        snapshot: String,
        /// The number of missing files.
        count: u64,
        /// One of the missing files, with the reason.
        first: String,
    },
    #[error("restic made no progress for {} s and was stopped", .0.as_secs())]
    Stuck(Duration),
    #[error("restic computed for {} s without reading or writing anything, and was stopped", .0.as_secs())]
    TooLong(Duration),
    #[error("restic was killed by signal {0}")]
    Killed(i32),
    /// A snapshot has a time in the future. Older ones would be deleted because of it.
    #[error("snapshot {0} has a time in the future: no old snapshots are deleted")]
    Future(String),
    #[error("can't read restic's output: {0}")]
    Unreadable(String),
    #[error("restic failed: {0}")]
    Failed(String),
    #[error("can't use {0}")]
    Io(PathBuf, #[source] io::Error),
    #[error("the result is no longer needed")]
    Cancelled,
}

impl ResticError {
    /// Whether the failure ends by itself, or needs a person.
    pub fn failure_ends(&self) -> FailureEnds {
        use ResticError::*;
        match self {
            Unreachable(_) | NotNow | Locked(_) | Stuck(_) | TooLong(_) | Killed(_) | Failed(_) => {
                FailureEnds::ByItself
            }
            _ => FailureEnds::ByAPerson,
        }
    }

    /// Returns the error for a file on this radiator.
    pub(crate) fn of_file(path: &Path, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull => Self::DiskFull,
            _ => Self::Io(path.to_owned(), error),
        }
    }
}

/// The longest error text of restic that is kept.
const TEXT_MAX: usize = 500;

/// Whether restic reports that it tries something again.
pub(super) fn is_retry_message(line: &str) -> bool {
    line.contains("returned error, retrying after") || line.contains("operation failed, retrying")
}

/// Returns the error that one of restic's retry messages reports, if retrying can't help.
pub(super) fn permanent_error(line: &str) -> Option<ResticError> {
    let has_status =
        |status: &str| line.contains(&format!("({status})")) || line.contains(&format!(" {status} "));
    if has_status("507") {
        return Some(ResticError::NoRoom);
    }
    if has_status("401") {
        return Some(ResticError::Credentials);
    }
    if has_status("503") {
        return Some(ResticError::NotNow);
    }
    if has_status("403") {
        return Some(ResticError::Refused("only a signed list can delete anything".into()));
    }
    line.contains("no space left on device").then_some(ResticError::DiskFull)
}

/// Finds the reason for a failure in restic's output.
pub(super) fn from_output(lines: &[String], repository: &Repository) -> ResticError {
    let all = lines.join("\n");
    let has = |text: &str| all.contains(text);
    let main_line = || main_error_line(lines, repository);

    if has("no space left on device") {
        return ResticError::DiskFull;
    }
    if has("wrong password or no key found") {
        return ResticError::WrongPassword;
    }
    if has("already locked") {
        return ResticError::Locked("another task is using it, or was interrupted".into());
    }
    if has("config file already exists") || has("repository master key and config already initialized") {
        return ResticError::Exists;
    }

    let network_errors = [
        "connection refused",
        "no such host",
        "i/o timeout",
        "connection reset",
        "no route to host",
        "network is unreachable",
        ": EOF",
        "unexpected EOF",
        "broken pipe",
    ];
    if network_errors.iter().any(|text| has(text)) && (has("http://") || has("dial tcp")) {
        return ResticError::Unreachable(main_line());
    }

    if let Some(error) = permanent_error(&all) {
        return error;
    }

    if has("no snapshot found") || has("no matching ID found") || has("failed to find snapshot") {
        return ResticError::NoSnapshot;
    }
    // restic 0.18 loads a snapshot whose whole name it is given without looking for it first.
    if has("failed to load snapshot") && main_line().ends_with("does not exist") {
        return ResticError::NoSnapshot;
    }

    // restic says this both if the repository is missing and if its config can't be fetched.
    if has("Is there a repository at the following location?") || has("repository does not exist") {
        return if has("(404)") || has("does not exist") || has("404 Not Found") {
            ResticError::Missing
        } else {
            ResticError::Unreachable(main_line())
        };
    }

    if has("repository contains errors") {
        // That line is only a summary. The lines before it name the error.
        let first_line: Vec<_> =
            lines.iter().find(|line| !line.trim().is_empty()).cloned().into_iter().collect();
        return ResticError::Damaged(main_error_line(&first_line, repository));
    }
    let damage = ["ciphertext verification failed", "does not match", "invalid data"];
    if damage.iter().any(|text| has(text)) {
        return ResticError::Damaged(main_line());
    }
    ResticError::Failed(main_line())
}

/// Returns the most useful line, without passwords and of limited length: the one marked as fatal, or the last one.
pub(super) fn main_error_line(lines: &[String], repository: &Repository) -> String {
    let lines: Vec<String> = lines.iter().flat_map(|line| plain_lines(line)).collect();
    let fatal = lines.iter().find(|line| line.contains("Fatal: "));
    let line = fatal.or(lines.iter().rev().find(|line| !line.trim().is_empty()));

    let text = line.map_or("no error text", |line| line.trim());
    let text = text.split_once("Fatal: ").map_or(text, |(_, rest)| rest);
    repository.redact(text).chars().take(TEXT_MAX).collect()
}

/// Returns the lines of text in a line of output. With `--json`, restic 0.18 prints its last error as JSON.
fn plain_lines(line: &str) -> Vec<String> {
    let json = serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
    match json["message"].as_str() {
        Some(message) if json["message_type"] == "exit_error" => message.lines().map(str::to_owned).collect(),
        _ => vec![line.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::super::repository::Secret;
    use super::*;

    fn repository() -> Repository {
        Repository {
            at: ([127, 0, 0, 1], 1).into(),
            home: "bob".parse().unwrap(),
            folder: crate::vault::Folder::new("mail").unwrap(),
            password: None,
            key: Secret::new("sesame"),
            as_of: None,
        }
    }

    #[test]
    fn a_missing_parent_is_recognized_in_each_version_and_told_from_a_damaged_one() {
        let error = |line: &str| from_output(&[line.into()], &repository());
        for line in [
            r#"Fatal: invalid id "cccccccc": no matching ID found for prefix "cccccccc""#,
            r#"{"message_type":"exit_error","code":1,"message":"failed to load snapshot cccccccc: \u003csnapshot/cccccccccc\u003e does not exist"}"#,
        ] {
            assert!(matches!(error(line), ResticError::NoSnapshot), "{line}");
        }
        let damaged = error("failed to load snapshot cccccccc: ciphertext verification failed");
        assert!(matches!(damaged, ResticError::Damaged(_)));
    }

    #[test]
    fn an_error_in_json_is_shown_as_its_text() {
        let repository = repository();
        let json = r#"{"message_type":"exit_error","code":1,"message":"Fatal: no \"luck\"\nat all"}"#;
        for line in [json, r#"Fatal: no "luck""#] {
            assert_eq!(from_output(&[line.into()], &repository).to_string(), r#"restic failed: no "luck""#);
        }
    }
}
