//! `thermidor job get`. A result may be a friend's, so only plain files and folders are taken from it.

use super::server::JobsServer;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};
use tar::EntryType;
use thermidor_api::CommandError;
use thermidor_api::jobs::{JobsRequest, each_entry};

pub fn get(server: &JobsServer, job: u64, folder: &Path) -> Result<(), CommandError> {
    let line = server.line(job)?;
    let is_there = |task: &str| folder.join(task).symlink_metadata().is_ok();
    let (mut record, mut except) = open_record(folder, &line.id)
        .map_err(|error| CommandError::new(format!("can't use {}: {error}", folder.display())))?;
    except.retain(|task| is_there(task));

    let mut copied = 0_u64;
    let mut broken = 0;
    let mut empty = 0_u64;
    server.each_file(&JobsRequest::Results { job, except }, |task, archive| {
        if is_there(task) {
            let path = folder.join(task);
            return Err(io::Error::other(format!(
                "{} is in the way of its result; name another folder",
                path.display()
            )));
        }
        record.write_all(format!("\n{}", serde_json::to_string(task)?).as_bytes())?;
        match unpack_result(folder, task, archive) {
            Ok(()) => {
                copied += 1;
                empty += u64::from(fs::read_dir(folder.join(task))?.next().is_none());
            }
            // The other results are worth having.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                eprintln!("! task {task}: {error}");
                broken += 1;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    })?;

    let skipped = match line.done.saturating_sub(copied + broken) {
        0 => String::new(),
        count => format!("; {count} had been copied before"),
    };
    eprintln!("Copied the results of {copied} of {} tasks to {}{skipped}.", line.tasks, folder.display());
    if empty > 0 {
        eprintln!("warning: {empty} of them wrote nothing to `out/`");
    }

    match (line.failed + broken, line.tasks.saturating_sub(line.done + line.failed)) {
        (0, 0) => Ok(()),
        (0, left) => Err(CommandError::new(format!("job {job} has not ended; tasks left: {left}"))
            .with_hint("run this again later")),
        (failed, _) => Err(CommandError::new(format!("tasks without a result: {failed}; {}", line.failure))
            .with_hint(format!("`thermidor job logs {job}` shows what they have printed"))),
    }
}

/// Opens the file that lists the tasks of this job that were copied to the folder. Returns it with their names.
fn open_record(folder: &Path, id: &str) -> io::Result<(File, Vec<String>)> {
    if folder.is_file() {
        return Err(io::Error::other("it is not a folder"));
    }
    fs::create_dir_all(folder)?;

    let path = folder.join(format!(".thermidor-job-{id:.8}"));
    let mut text = String::new();
    let no_link = rustix::fs::OFlags::NOFOLLOW.bits().cast_signed();
    let mut file =
        OpenOptions::new().read(true).append(true).create(true).custom_flags(no_link).open(path)?;
    file.read_to_string(&mut text)?;
    Ok((file, text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()))
}

fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("its result is not a usable archive: {}", error.to_string()),
    )
}

fn path_below(folder: &Path, name: &Path) -> io::Result<PathBuf> {
    if !name.components().all(|it| matches!(it, Component::Normal(_) | Component::CurDir)) {
        return Err(invalid(format!("{} leads out of it", name.display())));
    }
    Ok(folder.join(name.components().filter(|it| *it != Component::CurDir).collect::<PathBuf>()))
}

/// Unpacks a task's result into its subfolder, which is then either whole and on the disk, or not there.
fn unpack_result(folder: &Path, task: &str, archive: impl Read) -> io::Result<()> {
    if Path::new(task).file_name() != Some(task.as_ref()) {
        return Err(invalid("its name is a path"));
    }

    // Nobody else may enter the temporary folder, so nobody can put a link in the way.
    let part = tempfile::Builder::new()
        .prefix(".thermidor-")
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir_in(folder)?;
    each_entry(archive, |mut entry| {
        let name = entry.path().map_err(invalid)?.into_owned();
        let path = path_below(part.path(), &name)?;
        match entry.header().entry_type() {
            EntryType::Directory => fs::create_dir_all(&path)?,
            EntryType::Link => {
                let first =
                    path_below(part.path(), &entry.link_name().map_err(invalid)?.unwrap_or_default())?;
                fs::hard_link(first, path).map_err(invalid)?;
            }
            EntryType::Regular => {
                fs::create_dir_all(path.parent().unwrap_or(part.path()))?;
                let mode = if entry.header().mode().map_err(invalid)? & 0o100 == 0 { 0o644 } else { 0o755 };
                let mut file = OpenOptions::new()
                    .write(true)
                    .create_new(true)
                    .mode(mode)
                    .open(&path)
                    .map_err(invalid)?;
                if io::copy(&mut entry, &mut file)? != entry.size() {
                    return Err(invalid("it is cut short"));
                }
                file.sync_all()?;
            }
            _ => eprintln!(
                "warning: task {task}: {} is left out, because it is not a plain file",
                name.display()
            ),
        }
        Ok(())
    })?;

    fs::set_permissions(part.path(), fs::Permissions::from_mode(0o755))?;
    fs::rename(part.path(), folder.join(task))?;
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(entries: &[(&str, EntryType)]) -> Vec<u8> {
        let mut out = tar::Builder::new(Vec::new());
        for (name, kind) in entries {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(*kind);
            header.set_link_name("..").unwrap();
            header.set_mode(0o4777);
            header.set_size(0);
            header.set_cksum();
            out.append(&header, io::empty()).unwrap();
        }
        out.into_inner().unwrap()
    }

    #[test]
    fn a_result_stays_in_its_folder_and_gives_no_rights() {
        let folder = tempfile::tempdir().unwrap();
        let through_link = archive(&[("./up", EntryType::Symlink), ("./up/é b", EntryType::Regular)]);
        unpack_result(folder.path(), "1", &through_link[..]).unwrap();
        assert_eq!(fs::metadata(folder.path().join("1/up/é b")).unwrap().permissions().mode() & 0o7022, 0);
        for (task, name) in [("2", "../x"), ("3", "/x"), ("../4", "x")] {
            let refused =
                unpack_result(folder.path(), task, &archive(&[(name, EntryType::Regular)])[..]).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::InvalidData);
        }
        assert!(unpack_result(folder.path(), "5", &archive(&[("x", EntryType::Link)])[..]).is_err());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
