//! Lists Postfix's undelivered messages by their files, without asking Postfix.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use thermidor_host::durable_file::entries_in;

/// The folders of `queue` that have one file for each undelivered message.
const QUEUES: [&str; 5] = ["maildrop", "incoming", "active", "deferred", "hold"];

/// Returns the queue ids in a mail service's data. Blocks on the disk.
pub fn queued_messages(data: &Path) -> io::Result<BTreeSet<OsString>> {
    let mut pending = entries_in(&data.join("queue"))?;
    pending.retain(|entry| QUEUES.iter().any(|name| entry.file_name() == *name));

    let mut ids = BTreeSet::new();
    while let Some(entry) = pending.pop() {
        if entry.file_type()?.is_dir() {
            pending.extend(entries_in(&entry.path())?);
        } else {
            ids.insert(entry.file_name());
        }
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_count_as_queued() {
        let data = tempfile::tempdir().unwrap();
        assert!(queued_messages(data.path()).unwrap().is_empty());
        for file in ["incoming/A1", "deferred/B/B1", "defer/C/C1", "pid/master.pid"] {
            let path = data.path().join("queue").join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        assert_eq!(Vec::from_iter(queued_messages(data.path()).unwrap()), ["A1", "B1"]);
    }
}
