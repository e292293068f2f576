//! `thermidor cp` out of an app. Root writes what the app has made, so no link is followed below the destination, and
//! none is created that leads out of the copy.

use super::app_tree::AppTree;
use super::container_paths::{PartView, joined, rooted};
use super::copy_in::{CopyEnds, CopyTally};
use super::database_copy::{CopyEnd, DatabaseCopies, DatabaseCopy, DatabaseRefusal, put_in_place};
use super::requests::{entry_at, list_folder, read_chunks};
use super::writers::open_for_writing;
use crate::attributes::{FileAttributes, RawPath};
use crate::live_orders::{BYTES_MAX, ENTRIES_MAX, ListedEntry, ListedKind, WantedChunk};
use crate::sender::Destination;
use crate::volume_files::{make_folder, parent_of, write_sparsely};
use anyhow::{Context as _, bail, ensure};
use std::fs::{self, File, Permissions};
use std::io;
use std::mem::take;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use tempfile::NamedTempFile;
use thermidor_backup::volume_files::OpenFolder;
use thermidor_host::advised::Advised;

/// The most levels of folders that are copied.
pub(super) const DEPTH_MAX: usize = 200;

/// How often a file is read that the app is changing.
const READ_ATTEMPTS_MAX: usize = 3;

#[derive(Debug, thiserror::Error)]
#[error("it has nothing at {}", .0.display())]
pub struct NothingThere(PathBuf);

/// Copies a file or folder out of an app. `owner` gets the copies, unless they keep their owners.
pub fn fetch(
    connection: &mut dyn Destination,
    view: &PartView,
    ends: &CopyEnds<'_>,
    owner: (u32, u32),
) -> anyhow::Result<CopyTally> {
    let from = rooted(ends.from);
    let top = entry_at(connection, &view.place(&from)?)?.ok_or_else(|| NothingThere(from.clone()))?;
    match &top.kind {
        ListedKind::Link(to) => {
            bail!(Advised::new(
                format!("{} is a link to {:?}", from.display(), to.as_path()),
                "give the real path"
            ))
        }
        ListedKind::Special => bail!("{} is a socket, a pipe or a device", from.display()),
        _ => {}
    }

    let is_to_folder = ends.to.exists().then(|| ends.to.is_dir());
    let inside = ends.name_inside(top.kind == ListedKind::Folder, is_to_folder)?;
    ensure!(
        is_to_folder != Some(false) || ends.to.is_file(),
        "{} is neither a file nor a folder",
        ends.to.display()
    );

    let to = if is_to_folder.is_some() { ends.to.canonicalize()? } else { std::path::absolute(ends.to)? };
    let (folder, name) = match is_to_folder {
        Some(true) => (to.as_path(), inside),
        _ => to.parent().zip(to.file_name().map(Path::new)).context("the destination has no name")?,
    };
    let root = OpenFolder::open(folder).with_context(|| format!("can't open {}", folder.display()))?;
    let owner = (!ends.keeps_owners).then_some(owner);

    // The destination may be inside a database's folder, so it is looked at from the top.
    let machine = OpenFolder::open(Path::new("/"))?;
    let folder = folder.canonicalize()?;
    let source = CopyEnd { tree: &mut AppTree { connection, view: Some(view) }, path: &from };
    let destination = CopyEnd { tree: &mut &machine, path: &joined(folder.strip_prefix("/")?, name) };
    let databases =
        DatabaseCopies::plan(source, top.kind == ListedKind::Folder, destination, Path::new("/"))?;
    ensure_closed(&databases, &folder)?;

    let mut tally = Download::new(connection, view, &from, (root, name), owner, &databases).run(top)?;
    for database in databases.iter() {
        fetch_database(
            &mut AppTree { connection, view: Some(view) },
            view,
            database,
            &machine,
            owner,
            &mut tally,
        )?;
    }
    Ok(tally)
}

/// Fails if a program on this machine writes to a database that the copy would replace below a folder.
fn ensure_closed(databases: &DatabaseCopies, folder: &Path) -> anyhow::Result<()> {
    if !databases.iter().any(|database| database.is_there) {
        return Ok(());
    }
    for path in open_for_writing(folder)? {
        let below = path.strip_prefix("/")?;
        if let Some(database) = databases.iter().find(|it| it.replaced.iter().any(|it| below.starts_with(it)))
        {
            bail!(DatabaseRefusal::OpenHere { engine: database.engine(), path });
        }
    }
    Ok(())
}

/// Copies a database that the app leaves at rest for long enough. Its paths here are those from `machine`.
fn fetch_database(
    app: &mut AppTree<'_>,
    view: &PartView,
    database: &DatabaseCopy,
    machine: &OpenFolder,
    owner: Option<(u32, u32)>,
    tally: &mut CopyTally,
) -> anyhow::Result<()> {
    let unwritable = || unwritable(&database.source_path());
    let folder = make_folder(machine, &database.to).with_context(unwritable)?;

    for _ in 0..READ_ATTEMPTS_MAX {
        let scratch = tempfile::tempdir_in(folder.entry("")).with_context(unwritable)?;
        let hidden = folder.existing_folder(scratch.path().file_name().unwrap_or_default())?;
        let mut files = 0;
        let mut bytes = 0;

        let read = database.read_at_rest(app, |app, state| {
            for (number, (member, _)) in state.members.iter().enumerate() {
                let Some(entry) = entry_at(app.connection, &view.place(member)?)? else { return Ok(false) };
                let name = PathBuf::from(number.to_string());
                let no_databases = DatabaseCopies::default();
                let into = (hidden.existing_folder("")?, name.as_path());
                let done =
                    Download::new(app.connection, view, member, into, owner, &no_databases).run(entry)?;
                if !done.changing.is_empty() {
                    return Ok(false);
                }
                files += done.files;
                bytes += done.bytes;
                tally.skipped.extend(done.skipped);
            }
            Ok(true)
        })?;

        if let Some(state) = read {
            let places: Vec<PathBuf> = state.members.into_iter().map(|(_, place)| place).collect();
            put_in_place(machine, &hidden, &database.replaced, &places).with_context(unwritable)?;
            tally.files += files;
            tally.bytes += bytes;
            return Ok(());
        }
    }
    tally.changing.add(&database.source_path());
    Ok(())
}

/// Reads a file of the volume into an empty one. Returns `false` if it is not as it was listed.
pub(super) fn read_file(
    connection: &mut dyn Destination,
    place: &Path,
    entry: &ListedEntry,
    into: &File,
) -> anyhow::Result<bool> {
    let Some(whole) = whole_file(place, entry) else { return Ok(false) };
    for offset in (0..whole.length).step_by(BYTES_MAX as usize) {
        let chunk = WantedChunk { offset, length: BYTES_MAX.min(whole.length - offset), ..whole.clone() };
        let Some(bytes) = read_chunks(connection, vec![chunk])?.pop().flatten() else { return Ok(false) };
        write_sparsely(into, offset, &bytes)?;
    }
    Ok(true)
}

fn whole_file(place: &Path, entry: &ListedEntry) -> Option<WantedChunk> {
    let ListedKind::File { size, inode } = entry.kind else { return None };
    Some(WantedChunk {
        path: RawPath::of(place),
        inode,
        modified: entry.attributes.modified,
        offset: 0,
        length: size,
    })
}

/// Whether a link that is so many folders deep stays in the copy. After a name, `..` might go up from another link.
fn stays_inside(target: &Path, depth: usize) -> bool {
    let steps = || target.components().filter(|step| *step != Component::CurDir);
    let ups = steps().take_while(|step| *step == Component::ParentDir).count();
    ups <= depth && steps().skip(ups).all(|step| matches!(step, Component::Normal(_)))
}

/// A copy out of the volume that is in progress. Its paths are those in the container.
struct Download<'a> {
    connection: &'a mut dyn Destination,
    view: &'a PartView,
    from: &'a Path,
    /// The copy of `from` has this name in this folder.
    root: OpenFolder,
    name: &'a Path,
    owner: Option<(u32, u32)>,
    /// The databases whose files are left out, because they are copied separately.
    databases: &'a DatabaseCopies,
    /// Files that will be read together.
    small: Vec<((PathBuf, FileAttributes), WantedChunk)>,
    small_bytes: u64,
    tally: CopyTally,
}

impl<'a> Download<'a> {
    fn new(
        connection: &'a mut dyn Destination,
        view: &'a PartView,
        from: &'a Path,
        (root, name): (OpenFolder, &'a Path),
        owner: Option<(u32, u32)>,
        databases: &'a DatabaseCopies,
    ) -> Self {
        let tally = CopyTally::default();
        Self {
            connection,
            view,
            from,
            root,
            name,
            owner,
            databases,
            small: Vec::new(),
            small_bytes: 0,
            tally,
        }
    }

    /// `top` is the entry at `from`.
    fn run(mut self, top: ListedEntry) -> anyhow::Result<CopyTally> {
        self.take(self.from, top)?;
        for point in self.view.mounts_below(self.from) {
            match self.view.place(point) {
                Ok(place) => {
                    if let Some(entry) = entry_at(self.connection, &place)? {
                        self.take(point, entry)?;
                    }
                }
                Err(_) => self.tally.skipped.add(point),
            }
        }
        self.flush()?;
        Ok(self.tally)
    }

    fn local(&self, path: &Path) -> anyhow::Result<PathBuf> {
        Ok(joined(self.name, path.strip_prefix(self.from)?))
    }

    fn take(&mut self, path: &Path, entry: ListedEntry) -> anyhow::Result<()> {
        if self.databases.around(path).is_some() {
            return Ok(());
        }
        let depth = path.strip_prefix(self.from)?.iter().count();
        ensure!(depth <= DEPTH_MAX, "{} has more than {DEPTH_MAX} levels of folders", self.from.display());

        let place = self.view.place(path)?;
        match (&entry.kind, whole_file(&place, &entry)) {
            (_, Some(whole)) if whole.length > BYTES_MAX => self.take_singly(path)?,
            (_, Some(whole)) => {
                if self.small.len() == ENTRIES_MAX || self.small_bytes + whole.length > BYTES_MAX {
                    self.flush()?;
                }
                self.small_bytes += whole.length;
                self.small.push(((path.to_owned(), entry.attributes), whole));
            }
            (ListedKind::Folder, _) => {
                self.make_folder(path, &entry.attributes).with_context(|| unwritable(path))?;
                self.take_entries(path, &place)?;
            }
            (ListedKind::Link(target), _) if stays_inside(target.as_path(), depth.saturating_sub(1)) => {
                self.make_link(path, target.as_path(), &entry.attributes)
                    .with_context(|| unwritable(path))?;
            }
            _ => self.tally.skipped.add(path),
        }
        Ok(())
    }

    fn take_entries(&mut self, folder: &Path, place: &Path) -> anyhow::Result<()> {
        let mut position = Some(0);
        while let Some(from) = position {
            let (entries, next) = list_folder(self.connection, place, from)?;
            for entry in entries {
                let path = folder.join(entry.name.as_path());
                if !self.view.is_mount_point(&path) {
                    self.take(&path, entry)?;
                }
            }
            position = next;
        }
        Ok(())
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        let (files, wanted): (Vec<_>, Vec<_>) = take(&mut self.small).into_iter().unzip();
        self.small_bytes = 0;
        for ((path, attributes), bytes) in files.into_iter().zip(read_chunks(self.connection, wanted)?) {
            match bytes {
                Some(bytes) => {
                    self.write(&path, &attributes, |_, file| {
                        write_sparsely(file, 0, &bytes)?;
                        Ok(true)
                    })?;
                }
                None => self.take_singly(&path)?,
            }
        }
        Ok(())
    }

    fn take_singly(&mut self, path: &Path) -> anyhow::Result<()> {
        let place = self.view.place(path)?;
        for _ in 0..READ_ATTEMPTS_MAX {
            let Some(entry) = entry_at(self.connection, &place)? else { break };
            if self.write(path, &entry.attributes, |connection, file| {
                read_file(connection, &place, &entry, file)
            })? {
                return Ok(());
            }
        }
        self.tally.changing.add(path);
        Ok(())
    }

    /// The file gets its name only if `fill` returns `true`.
    fn write(
        &mut self,
        path: &Path,
        attributes: &FileAttributes,
        fill: impl FnOnce(&mut dyn Destination, &File) -> anyhow::Result<bool>,
    ) -> anyhow::Result<bool> {
        let local = self.local(path)?;
        let unwritable = || unwritable(path);
        let (folder, name) = parent_of(&self.root, &local).with_context(unwritable)?;
        let next = NamedTempFile::new_in(folder.entry("")).with_context(unwritable)?;
        if !fill(self.connection, next.as_file()).with_context(unwritable)? {
            return Ok(false);
        }

        self.set_attributes(next.as_file(), attributes).with_context(unwritable)?;
        let file = next.persist(folder.entry(name)).map_err(|e| e.error).with_context(unwritable)?;
        self.tally.files += 1;
        self.tally.bytes += file.metadata()?.len();
        Ok(true)
    }

    fn make_folder(&self, path: &Path, attributes: &FileAttributes) -> anyhow::Result<()> {
        let local = self.local(path)?;
        if self.root.folder(&local)?.is_none() {
            self.set_attributes(make_folder(&self.root, &local)?.as_file(), attributes)?;
        }
        Ok(())
    }

    fn make_link(&mut self, path: &Path, target: &Path, attributes: &FileAttributes) -> anyhow::Result<()> {
        let local = self.local(path)?;
        let (folder, name) = parent_of(&self.root, &local)?;
        if folder.metadata(name)?.is_some() {
            fs::remove_file(folder.entry(name))?;
        }
        std::os::unix::fs::symlink(target, folder.entry(name))?;

        let (user, group) = self.owner.unwrap_or(attributes.owner);
        self.tally.files += 1;
        Ok(ignore_denied(std::os::unix::fs::lchown(folder.entry(name), Some(user), Some(group)))?)
    }

    fn set_attributes(&self, file: &File, attributes: &FileAttributes) -> io::Result<()> {
        let (user, group) = self.owner.unwrap_or(attributes.owner);
        ignore_denied(std::os::unix::fs::fchown(file, Some(user), Some(group)))?;
        ignore_denied(file.set_permissions(Permissions::from_mode(attributes.mode & 0o777)))?;

        let time =
            rustix::fs::Timespec { tv_sec: attributes.modified.0, tv_nsec: attributes.modified.1 as _ };
        Ok(rustix::fs::futimens(
            file,
            &rustix::fs::Timestamps { last_access: time, last_modification: time },
        )?)
    }
}

/// Ignores a denied permission, because a USB stick or a NAS may have no owners and modes.
fn ignore_denied(given: io::Result<()>) -> io::Result<()> {
    given.or_else(|e| if e.kind() == io::ErrorKind::PermissionDenied { Ok(()) } else { Err(e) })
}

fn unwritable(path: &Path) -> String {
    format!("can't write the copy of {path:?}")
}
