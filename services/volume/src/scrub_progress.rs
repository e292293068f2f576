//! The stored progress of the search for bit rot.

use std::io;
use std::path::Path;
use thermidor_host::durable_file::write_volatile;
use thermidor_model::scrub::ScrubRecord;

/// The version of the stored progress, which is a pair of version and record.
const VERSION: u32 = 1;

/// Stores the progress. If that fails, the next primary starts further back.
pub fn save(path: &Path, record: &ScrubRecord) {
    let written = serde_json::to_vec(&(VERSION, record))
        .map_err(io::Error::other)
        .and_then(|text| write_volatile(path, &text));
    if let Err(e) = written {
        tracing::warn!(error = %e, "can't store the progress of the search for bit rot");
    }
}

/// Reads the progress. If there is none, the search starts from the beginning.
pub fn load(path: &Path) -> ScrubRecord {
    let read = std::fs::read(path).and_then(|text| {
        let (version, record): (u32, serde_json::Value) = serde_json::from_slice(&text)?;
        if version != VERSION {
            return Err(io::Error::other(format!("version {version}")));
        }
        Ok(serde_json::from_value(record)?)
    });

    match read {
        Ok(record) => record,
        Err(e) => {
            if e.kind() != io::ErrorKind::NotFound {
                tracing::warn!(error = %e, "can't read the progress of the search for bit rot: starting from the beginning");
            }
            ScrubRecord::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrub_progress_is_stored_and_an_invalid_file_starts_a_new_pass() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("scrub");
        assert_eq!(load(&path), ScrubRecord::default());
        let record = ScrubRecord { pass: 4, running: true, next: 17, ..ScrubRecord::default() };
        save(&path, &record);
        assert_eq!(load(&path), record);

        for nonsense in ["", "{}", "[2,{}]"] {
            std::fs::write(&path, nonsense).unwrap();
            assert_eq!(load(&path), ScrubRecord::default(), "{nonsense}");
        }
    }
}
