//! A machine with folders, a volume, and a line between them that can break.

use crate::copy::DataCopy;
use crate::live::volume_end;
use crate::protocol::{CopyOrder, CopyRequest, CopyResponse};
use crate::sender::{CopyInterrupted, Destination};
use crate::source::DataSource;
use crate::staging::{AwaitedContents, handle_order};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use thermidor_backup::volume_files::OpenFolder;

pub const DATA: &str = "folder/data";

pub struct TwoEnds {
    /// The folder of home.yaml.
    pub here: PathBuf,
    pub volume: PathBuf,
    _dir: TempDir,
}

impl TwoEnds {
    /// Creates both ends in memory, where writing a file system back costs nothing.
    pub fn new() -> Self {
        Self::within(tempfile::tempdir_in("/dev/shm").unwrap())
    }

    pub fn within(dir: TempDir) -> Self {
        let here = dir.path().canonicalize().unwrap().join("here");
        let volume = here.with_file_name("volume");
        fs::create_dir(&here).unwrap();
        fs::create_dir(&volume).unwrap();
        Self { here, volume, _dir: dir }
    }

    pub fn root(&self) -> OpenFolder {
        OpenFolder::open(&self.volume).unwrap()
    }

    /// Returns a copy from `data` to [`DATA`].
    pub fn copy(&self) -> DataCopy {
        let source =
            DataSource { at: DATA.into(), origin: self.here.join("data"), left_out: BTreeSet::new() };
        DataCopy::of(vec![source], [DATA.to_owned()].into()).unwrap()
    }

    pub fn line(&self, awaited: &[&str]) -> TestLine {
        let awaited = awaited.iter().map(|at| at.to_string()).collect();
        let app = AwaitedContents { awaited, settled: BTreeMap::new() };
        TestLine {
            root: self.root(),
            app,
            asked: 0,
            written_bytes: 0,
            progress: Vec::new(),
            breaks: None,
            is_patient: false,
            is_stopped: false,
            before: Box::new(|_| {}),
        }
    }
}

pub struct TestLine {
    root: OpenFolder,
    pub app: AwaitedContents,
    pub asked: usize,
    pub written_bytes: usize,
    pub progress: Vec<u64>,
    /// The number of the request that gets no answer, and whether it arrives.
    pub breaks: Option<(usize, bool)>,
    pub is_patient: bool,
    /// Whether a person has stopped the app.
    pub is_stopped: bool,
    pub before: Box<dyn FnMut(&CopyOrder)>,
}

impl Destination for TestLine {
    fn request(&mut self, order: CopyOrder, bytes: &[u8]) -> anyhow::Result<CopyResponse> {
        (self.before)(&order);
        let arrives = self.breaks.filter(|(number, _)| *number == self.asked).map(|(_, arrives)| arrives);
        self.asked += 1;
        let broken = || anyhow::Error::from(CopyInterrupted("the line broke".into()));
        if arrives == Some(false) {
            return Err(broken());
        }

        let message =
            CopyRequest { app: "wiki".parse().unwrap(), volume: None, session: 1, order }.encode(bytes)?;
        let (request, from) = CopyRequest::decode(&message)?;
        self.written_bytes += bytes.len();
        let response = match request.order {
            CopyOrder::Live(order) => CopyResponse::Live(volume_end::handle_order(
                &self.root,
                order,
                &message[from..],
                self.is_stopped,
            )?),
            order => handle_order(&self.root, &self.app, order, &message[from..])?,
        };
        if arrives.is_some() { Err(broken()) } else { Ok(response) }
    }

    fn show_progress(&mut self, bytes: u64) {
        self.progress.push(bytes);
    }

    fn wait(&mut self, reason: &CopyInterrupted) -> anyhow::Result<()> {
        if self.is_patient { Ok(()) } else { Err(anyhow::anyhow!("{reason}")) }
    }
}

pub fn put(folder: &Path, path: &str, bytes: impl AsRef<[u8]>) {
    fs::create_dir_all(folder.join(path).parent().unwrap()).unwrap();
    fs::write(folder.join(path), bytes).unwrap();
}

pub fn text(folder: &Path, path: &str) -> String {
    fs::read_to_string(folder.join(path)).unwrap()
}

/// Everything in and about a folder that a copy keeps, an entry a line.
pub fn described(folder: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    let mut pending = vec![folder.to_owned()];
    while let Some(path) = pending.pop() {
        let about = path.symlink_metadata().unwrap();
        let body = if about.is_file() {
            format!("{} names, {}", about.nlink(), blake3::hash(&fs::read(&path).unwrap()))
        } else if about.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            String::new()
        } else {
            format!("{:?}", fs::read_link(&path).ok())
        };

        let name = path.strip_prefix(folder).unwrap();
        let time = (about.mtime(), about.mtime_nsec());
        lines.push(format!("{name:?} {:o} {}:{} {time:?} {body}", about.mode(), about.uid(), about.gid()));
    }
    lines.sort();
    lines
}
