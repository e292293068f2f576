//! Has jobs run again whose work a restore has taken back. Without its migration, an updated app would start on the old
//! schema. But a seed job overwrites data, so nothing is repeated for a single file, or for a backup that has the job's work.

use super::completed_jobs::{JobRecord, inputs_record};
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use thermidor_app_data::volume_files::{read_record, write_record};
use thermidor_backup::restore::database_owning;
use thermidor_backup::volume_files::OpenFolder;
use thermidor_model::backup_sources::path_on_radiator;
use thermidor_model::name::UnixMs;
use thermidor_model::restore::{Restore, RestoreStage};
use thermidor_model::spec::PartName;
use thermidor_model::{ServiceName, State};

/// A backup is dated when its upload begins, and its files may be this much older.
const BACKUP_DELAY_MAX_MS: u64 = 24 * 3600 * 1000;

/// The recorded jobs of a service that are not under `once:`.
pub fn jobs_with_inputs(state: &State, service: &ServiceName) -> BTreeSet<PartName> {
    let Some(spec) = state.declared_service(service) else { return BTreeSet::new() };
    spec.app.as_ref().map(|app| &spec.recorded_jobs() - &app.once).unwrap_or_default()
}

/// Marks the jobs whose work the restore may have undone, so that they run again. Call this with the app's volume
/// after each swap, before the app starts. Blocks.
pub fn repeat_restored_jobs(
    volume: &Path,
    jobs: &BTreeSet<PartName>,
    restore: &Restore,
) -> anyhow::Result<()> {
    let root = OpenFolder::open(volume)?;
    if let Some(path) = &restore.options.path
        && (restore.stage == RestoreStage::Undoing || !is_folder_or_database(&root, path)?)
    {
        return Ok(());
    }

    let made_ms: UnixMs = restore.source.as_ref().map_or(0, |source| source.made_ms);
    for name in jobs.iter().map(|job| inputs_record(job)) {
        // A whole volume brings its own records. Without one, the job's old container would count as proof.
        let is_valid = read_record::<Option<JobRecord>>(&root, &name)?.is_some_and(|record| {
            restore.options.path.is_none() || record.since_ms + BACKUP_DELAY_MAX_MS < made_ms
        });
        if !is_valid {
            write_record(&root, &name, &JobRecord::default())?;
        }
    }
    Ok(())
}

/// Whether `path` is a folder or belongs to a database. It has the form `VOLUME/PATH`, and may be in a `host:` folder.
fn is_folder_or_database(volume: &OpenFolder, path: &str) -> std::io::Result<bool> {
    let is_at = |mut root: &OpenFolder, below: &Path| -> std::io::Result<bool> {
        Ok(below.as_os_str().is_empty()
            || root.folder(below)?.is_some()
            || database_owning(&mut root, below)?.is_some())
    };

    let Some(on_host) = path_on_radiator(path).map(PathBuf::from) else {
        let names = Path::new(path).components().filter(|it| matches!(it, Component::Normal(_)));
        return is_at(volume, &names.skip(1).collect::<PathBuf>());
    };
    match on_host.parent().zip(on_host.file_name()) {
        Some((above, name)) => is_at(&OpenFolder::open(above)?, Path::new(name)),
        None => Ok(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::fs;
    use thermidor_model::restore::{RestoreOptions, RestoreSource};

    const DAY_MS: u64 = 24 * 3600 * 1000;

    #[test]
    fn a_job_runs_again_if_a_restore_may_have_taken_its_work_back() {
        use RestoreStage::{Swapping, Undoing};
        // The day on which the job has completed, if that is on record. The backup is of day 10.
        for (what, path, stage, completed, runs_again) in [
            ("a folder from before an update", Some("app/db"), Swapping, Some(20_u64), true),
            ("all of the volume's folders", Some("app/."), Swapping, Some(20), true),
            ("a database in one file", Some("app/db/notes.db"), Swapping, Some(20), true),
            ("a backup that may have waited", Some("app/db"), Swapping, Some(9), true),
            ("a folder that has the job's work", Some("app/db"), Swapping, Some(5), false),
            ("a photo", Some("app/photo.jpg"), Swapping, Some(20), false),
            ("the earlier folder is back", Some("app/db"), Undoing, Some(20), false),
            ("a whole backup with its record", None, Swapping, Some(10), false),
            ("a whole backup without one", None, Swapping, None, true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("db")).unwrap();
            fs::write(dir.path().join("db/notes.db"), [&b"SQLite format 3\0"[..], &[0; 4080]].concat())
                .unwrap();
            fs::write(dir.path().join("photo.jpg"), "pixels").unwrap();

            let root = OpenFolder::open(dir.path()).unwrap();
            let name = inputs_record("migrate");
            if let Some(day) = completed {
                let record =
                    json!({ "inputs": { "declaration": "a", "images": {} }, "since_ms": day * DAY_MS });
                write_record(&root, &name, &record).unwrap();
            }

            let options =
                RestoreOptions { path: path.map(String::from), replace: true, ..Default::default() };
            let friend = "alice".parse().unwrap();
            let snapshot = "0123abcd".into();
            let source = Some(RestoreSource { friend, snapshot, made_ms: 10 * DAY_MS, remarks: Vec::new() });
            let restore = Restore { stage, source, ..Restore::new(1, options, false, 0) };
            repeat_restored_jobs(dir.path(), &["migrate".to_owned()].into(), &restore).unwrap();

            let record = read_record::<Option<JobRecord>>(&root, &name).unwrap().expect(what);
            assert_eq!(record.inputs.is_none(), runs_again, "{what}");
        }
    }
}
