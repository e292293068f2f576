//! Messages that name a command which deletes data. People do what a hint says, so it may name one only where nothing else
//! helps.

use super::{code, rust};
use std::collections::BTreeSet;

const DELETING: [&str; 5] = ["volume rm", "rm -r`", "--delete-data", "down --volumes", "system prune"];

/// The files that may name such a command, each with its reason.
const ALLOWED: [(&str, &str); 14] = [
    ("model/src/refusal/member.rs", "it says first how to keep the data"),
    ("supervisor/api/src/status/behind.rs", "it says first how to keep the data of a removed service"),
    ("supervisor/api/src/verdict/table.rs", "it has the usual words of those problems"),
    ("model/src/problem/mod.rs", "it lists the commands that a problem never names"),
    ("model/src/refusal/volume.rs", "it answers that command"),
    ("supervisor/cli/src/volumes/volume_control.rs", "it answers that command"),
    (
        "supervisor/cli/src/backups/friends/remove.rs",
        "it answers that command, or says that backups are kept",
    ),
    ("supervisor/cli/src/change/apply/apps.rs", "it says first that another name keeps the data"),
    ("model/yaml/src/diff/mounts.rs", "it says that the data is kept until then"),
    ("model/yaml/src/diff/volumes.rs", "it says that the data is kept until then"),
    ("supervisor/page/src/screens/apps.rs", "it says first how to get the data back"),
    ("supervisor/page/src/screens/store.rs", "it says that the data is kept until then"),
    ("supervisor/api/src/repair.rs", "it deletes only a snapshot, and says first to check the files"),
    ("supervisor/radiator/src/health/disk_space.rs", "it says first how to get the data back"),
];

#[test]
fn no_hint_proposes_deleting_data_where_something_else_helps() {
    // Nobody sees the refusals of an old log's replay.
    let is_silent = |path: &str| path.starts_with("lab/") || path.starts_with("migrate/format11/");
    let is_shipped = |path: &str| path.contains("/src/") && !is_silent(path) && !path.contains("tests");

    let mut naming = BTreeSet::new();
    for (path, text) in rust() {
        let path = path.display().to_string();
        // A string may go on in the next line.
        let joined = code(&text).replace("\\\n", " ").split_whitespace().collect::<Vec<_>>().join(" ");
        if is_shipped(&path) && DELETING.iter().any(|command| joined.contains(command)) {
            naming.insert(path);
        }
    }

    let allowed: BTreeSet<String> = ALLOWED.iter().map(|(path, _)| (*path).to_owned()).collect();
    assert_eq!(naming, allowed, "name a way that keeps the data, or add the file with its reason");
}
