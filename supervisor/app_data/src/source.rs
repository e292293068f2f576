//! Reads a file or folder that is to get into a volume. A container may be changing it, so no link below it is followed.

use super::protocol::FileStamp;
use super::volume_files::open_file;
use anyhow::Context as _;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use std::collections::{BTreeSet, HashSet};
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use thermidor_backup::volume_files::{HeldEntry, OpenFolder};

/// The unit in which a volume stores files.
const BLOCK_BYTES: u64 = 4096;

/// How many sockets and devices of a source are named.
const NAMED_MAX: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataSource {
    /// Its path in the volume.
    pub at: String,
    /// Its path on this machine.
    pub origin: PathBuf,
    /// Paths in the volume that it does not fill.
    pub left_out: BTreeSet<PathBuf>,
}

#[derive(Debug, Clone)]
pub struct SourceEntry {
    /// Its path in the volume.
    pub at: PathBuf,
    /// Its path from the folder that has the source.
    below: PathBuf,
    pub about: Metadata,
}

pub enum WalkStep<'a> {
    /// A folder, with its sorted names.
    Enter(&'a SourceEntry, &'a [OsString]),
    Leave(&'a SourceEntry),
    Other(&'a SourceEntry),
}

pub type WalkVisitor<'a> = dyn FnMut(WalkStep<'_>) -> anyhow::Result<()> + 'a;

pub struct OpenSource<'a> {
    source: &'a DataSource,
    parent: OpenFolder,
    parent_path: PathBuf,
    name: PathBuf,
}

/// What a source has at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceSurvey {
    /// The size of the files without their holes. A file with several names counts once.
    pub bytes: u64,
    /// The space that it takes in a volume.
    pub stored_bytes: u64,
    pub entries: u64,
    /// The first of its sockets and devices, and how many there are.
    pub skipped: Vec<PathBuf>,
    pub skipped_count: u64,
    /// A hash that changes with every change of an entry.
    pub fingerprint: [u8; 32],
}

impl SourceEntry {
    /// Sockets and devices belong to their machine.
    pub fn is_skipped(&self) -> bool {
        let kind = self.about.file_type();
        kind.is_socket() || kind.is_block_device() || kind.is_char_device()
    }
}

impl DataSource {
    /// A link at the origin itself is followed, as Docker does.
    pub fn open(&self) -> anyhow::Result<OpenSource<'_>> {
        let unreadable = || format!("can't read {}", self.origin.display());
        let real = self.origin.canonicalize().with_context(unreadable)?;
        let (parent, name) = real.parent().zip(real.file_name()).with_context(unreadable)?;
        let folder = OpenFolder::open(parent).with_context(unreadable)?;
        Ok(OpenSource { source: self, parent: folder, parent_path: parent.into(), name: name.into() })
    }

    pub fn survey(&self) -> anyhow::Result<SourceSurvey> {
        let open = self.open()?;
        let mut survey = SourceSurvey::default();
        let mut hasher = blake3::Hasher::new();
        let mut linked = HashSet::new();

        open.walk(&mut |step| {
            let (WalkStep::Enter(entry, _) | WalkStep::Other(entry)) = step else { return Ok(()) };
            let about = &entry.about;
            if entry.is_skipped() {
                survey.skipped_count += 1;
                if survey.skipped.len() < NAMED_MAX {
                    survey.skipped.push(open.shown(entry));
                }
                return Ok(());
            }

            hasher.update(entry.at.as_os_str().as_encoded_bytes());
            for number in
                [about.size() as i64, about.mtime(), about.mtime_nsec(), about.ctime(), about.ctime_nsec()]
            {
                hasher.update(&number.to_le_bytes());
            }

            if about.is_file() && about.nlink() > 1 && !linked.insert((about.dev(), about.ino())) {
                return Ok(());
            }
            let bytes = if about.is_file() { open.data_bytes(entry)? } else { 0 };
            survey.entries += 1;
            survey.bytes += bytes;
            survey.stored_bytes +=
                if about.is_dir() { BLOCK_BYTES } else { bytes.next_multiple_of(BLOCK_BYTES) };
            Ok(())
        })?;
        Ok(SourceSurvey { fingerprint: *hasher.finalize().as_bytes(), ..survey })
    }
}

impl SourceSurvey {
    pub fn skipped_text(&self) -> Option<String> {
        let names: Vec<String> = self.skipped.iter().map(|path| path.display().to_string()).collect();
        let more = match self.skipped_count - names.len() as u64 {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        (!names.is_empty()).then(|| format!("sockets and devices are not copied: {}{more}", names.join(", ")))
    }
}

impl OpenSource<'_> {
    /// An entry's path on this machine.
    pub fn shown(&self, entry: &SourceEntry) -> PathBuf {
        self.parent_path.join(&entry.below)
    }

    /// The folder that has the source.
    pub fn parent(&self) -> &OpenFolder {
        &self.parent
    }

    pub fn parent_path(&self) -> &Path {
        &self.parent_path
    }

    /// Converts a path in the volume into the path from [`Self::parent`].
    pub fn below_parent(&self, at: &Path) -> anyhow::Result<PathBuf> {
        Ok(self.name.iter().chain(at.strip_prefix(&self.source.at)?).collect())
    }

    /// Visits what is at a path from [`Self::parent`]. The entries' paths in the volume begin there.
    pub fn walk_sibling(&self, below: &Path, visit: &mut WalkVisitor<'_>) -> anyhow::Result<()> {
        match self.entry_below(below.into(), PathBuf::new())? {
            Some(entry) => self.walk_from(&entry, visit),
            None => Ok(()),
        }
    }

    pub fn unreadable(&self, entry: &SourceEntry) -> String {
        format!("can't read {}", self.shown(entry).display())
    }

    /// Visits everything in the order of its names. What disappears meanwhile is passed over.
    pub fn walk(&self, visit: &mut WalkVisitor<'_>) -> anyhow::Result<()> {
        let unreadable = || format!("can't read {}", self.source.origin.display());
        let about = self.parent.metadata(&self.name).with_context(unreadable)?.with_context(unreadable)?;
        self.walk_from(&SourceEntry { at: (&self.source.at).into(), below: self.name.clone(), about }, visit)
    }

    fn walk_from(&self, entry: &SourceEntry, visit: &mut WalkVisitor<'_>) -> anyhow::Result<()> {
        if !entry.about.is_dir() {
            return visit(WalkStep::Other(entry));
        }

        let unreadable = || self.unreadable(entry);
        let Some(folder) = self.parent.folder(&entry.below).with_context(unreadable)? else { return Ok(()) };
        let names = folder.names().with_context(unreadable)?;

        visit(WalkStep::Enter(entry, &names))?;
        for name in &names {
            let at = entry.at.join(name);
            if self.source.left_out.contains(&at) {
                continue;
            }
            if let Some(about) = folder.metadata(name).with_context(unreadable)? {
                self.walk_from(&SourceEntry { at, below: entry.below.join(name), about }, visit)?;
            }
        }
        visit(WalkStep::Leave(entry))
    }

    /// Returns the entry with this path in the volume, or `None` if it is gone.
    pub fn entry(&self, at: &Path) -> anyhow::Result<Option<SourceEntry>> {
        self.entry_below(self.below_parent(at)?, at.into())
    }

    fn entry_below(&self, below: PathBuf, at: PathBuf) -> anyhow::Result<Option<SourceEntry>> {
        match self.parent.hold(&below) {
            Ok(held) => Ok(Some(SourceEntry { at, below, about: held.metadata })),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => {
                Err(e).with_context(|| format!("can't read {}", self.parent_path.join(below).display()))
            }
        }
    }

    /// Deletes a file, unless it was written to or replaced since the walk.
    pub fn delete_if_unchanged(&self, entry: &SourceEntry) -> io::Result<()> {
        let (above, name) =
            entry.below.parent().zip(entry.below.file_name()).ok_or(ErrorKind::InvalidInput)?;
        let Some(folder) = self.parent.folder(above)? else { return Ok(()) };
        let stamp = |about: &Metadata| (about.ino(), about.len(), about.mtime(), about.mtime_nsec());
        match folder.metadata(name)? {
            Some(now) if stamp(&now) == stamp(&entry.about) => std::fs::remove_file(folder.entry(name)),
            _ => Ok(()),
        }
    }

    /// Returns `None` if the entry is gone, or something of another kind has taken its place.
    pub fn hold(&self, entry: &SourceEntry) -> anyhow::Result<Option<HeldEntry>> {
        let is_gone = |e: &io::Error| {
            matches!(Errno::from_io_error(e), Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP))
        };
        match self.parent.hold(&entry.below) {
            Err(e) if is_gone(&e) => Ok(None),
            Err(e) => Err(e).with_context(|| self.unreadable(entry)),
            Ok(held) => Ok(Some(held).filter(|held| held.metadata.file_type() == entry.about.file_type())),
        }
    }

    /// Returns where a link leads, or `None` if it is gone.
    pub fn link_target(&self, entry: &SourceEntry) -> anyhow::Result<Option<PathBuf>> {
        let (above, name) =
            entry.below.parent().zip(entry.below.file_name()).context("a link without a name")?;
        let Some(folder) = self.parent.folder(above).with_context(|| self.unreadable(entry))? else {
            return Ok(None);
        };
        match std::fs::read_link(folder.entry(name)) {
            Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::InvalidInput) => Ok(None),
            target => target.map(Some).with_context(|| self.unreadable(entry)),
        }
    }

    /// The bytes of a file without its holes.
    pub fn data_bytes(&self, entry: &SourceEntry) -> anyhow::Result<u64> {
        if !may_have_holes(&entry.about) {
            return Ok(entry.about.len());
        }
        let Some(held) = self.hold(entry)? else { return Ok(0) };
        let extents = open_file(&held).and_then(|file| extents(&file, &entry.about));
        Ok(extents.with_context(|| self.unreadable(entry))?.iter().map(|(from, to)| to - from).sum())
    }
}

pub fn is_unchanged(file: &File, entry: &SourceEntry) -> io::Result<bool> {
    Ok(FileStamp::of_source(&file.metadata()?) == FileStamp::of_source(&entry.about))
}

fn may_have_holes(about: &Metadata) -> bool {
    about.blocks().saturating_mul(512) < about.len()
}

/// Returns the start and end of each range of a file that is not a hole.
pub fn extents(file: &File, about: &Metadata) -> io::Result<Vec<(u64, u64)>> {
    if !may_have_holes(about) {
        return Ok(vec![(0, about.len())]);
    }

    let mut all = Vec::new();
    let mut end = 0;
    while end < about.len() {
        let extent =
            seek(file, SeekFrom::Data(end)).and_then(|from| Ok((from, seek(file, SeekFrom::Hole(from))?)));
        match extent {
            Ok((from, to)) if from < about.len() => {
                end = to.clamp(from + 1, about.len());
                all.push((from, end));
            }
            Ok(_) | Err(Errno::NXIO) => break,
            // The file system does not say where holes are.
            Err(Errno::INVAL | Errno::NOTSUP) => return Ok(vec![(0, about.len())]),
            Err(e) => return Err(e.into()),
        }
    }
    Ok(all)
}
