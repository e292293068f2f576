//! Tells the data in a layer from what images write there in any case. Nearly every image changes its layer when it
//! starts, but the next start writes that again. So only a file that has changed at another time is data.

use crate::name::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Folders for temporary files, caches, logs and sessions.
const SCRATCH_FOLDERS: [&str; 14] = [
    "/dev",
    "/proc",
    "/run",
    "/sys",
    "/tmp",
    "/var/cache",
    "/var/lib/apt/lists",
    "/var/lib/logrotate",
    "/var/lib/nginx",
    "/var/lib/php/sessions",
    "/var/lock",
    "/var/log",
    "/var/run",
    "/var/tmp",
];

/// The names of folders and files that are scratch wherever they are.
const SCRATCH_NAMES: [&str; 9] = [
    ".ash_history",
    ".bash_history",
    ".cache",
    ".lesshst",
    ".npm",
    ".psql_history",
    ".python_history",
    ".viminfo",
    "__pycache__",
];

/// Files with these extensions are no sign of data, but may belong to it.
const INCIDENTAL_EXTENSIONS: [&str; 4] = ["lock", "log", "pid", "pyc"];

/// A volume at one of these folders would hide what later images have there.
const SYSTEM_FOLDERS: [&str; 13] = [
    "/",
    "/etc",
    "/home",
    "/opt",
    "/root",
    "/usr",
    "/usr/bin",
    "/usr/lib",
    "/usr/local",
    "/usr/local/bin",
    "/usr/share",
    "/var",
    "/var/lib",
];

/// All files below a folder of this depth share one example.
const EXAMPLE_DEPTH: usize = 6;

/// How many separate starts of a container are remembered.
const WINDOWS_MAX: usize = 64;

/// Whether the file or folder at this absolute path is of a kind that programs can do without.
pub fn is_scratch(path: &Path) -> bool {
    SCRATCH_FOLDERS.iter().any(|folder| path.starts_with(folder))
        || path.iter().any(|name| SCRATCH_NAMES.iter().any(|known| name == *known))
}

/// Whether a file's name shows that its changes are no sign of data. LevelDB and RocksDB have their newest data in a
/// file such as `000003.log`.
pub fn is_incidental(file: &Path) -> bool {
    let Some(stem) = file.file_stem() else { return false };
    let Some(extension) = file.extension() else { return false };
    let is_database_log = extension == "log" && stem.as_encoded_bytes().iter().all(u8::is_ascii_digit);
    !is_database_log && INCIDENTAL_EXTENSIONS.iter().any(|known| extension == *known)
}

fn is_system_folder(path: &Path) -> bool {
    SYSTEM_FOLDERS.iter().any(|folder| path == Path::new(folder))
}

/// The times at which a container was starting, in their order and without overlaps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartWindows(Vec<(UnixMs, UnixMs)>);

impl StartWindows {
    pub fn add(&mut self, mut from: UnixMs, mut to: UnixMs) {
        self.0.retain(|&(other_from, other_to)| {
            let is_apart = other_to < from || to < other_from;
            if !is_apart {
                from = from.min(other_from);
                to = to.max(other_to);
            }
            is_apart
        });
        self.0.push((from, to));
        self.0.sort_unstable();

        // The earliest two windows are the container's creation and first start, whose files no later start rewrites.
        if self.0.len() > WINDOWS_MAX {
            self.0.remove(2);
        }
    }

    pub fn contains(&self, at: UnixMs) -> bool {
        self.0.iter().any(|(from, to)| (*from..=*to).contains(&at))
    }
}

/// Returns the first of these files in each folder. The files in a system folder have nothing in common, so all of
/// them are returned.
pub fn examples_of<'a>(files: impl IntoIterator<Item = &'a Path>) -> BTreeSet<String> {
    let mut examples: BTreeMap<PathBuf, &Path> = BTreeMap::new();
    for file in files {
        let folder = file.parent().filter(|folder| !is_system_folder(folder)).unwrap_or(file);
        // The root is a component too.
        examples.entry(folder.components().take(EXAMPLE_DEPTH + 1).collect()).or_insert(file);
    }
    examples.into_values().map(|file| file.to_string_lossy().into_owned()).collect()
}

/// Returns where to mount a volume that would keep this file and its like. That is the largest folder around the file
/// without files of the image, which an update could no longer replace. Returns `None` if the file lies among such
/// files.
pub fn folder_to_mount(file: &Path, has_image_files: impl Fn(&Path) -> bool) -> Option<&Path> {
    file.ancestors().skip(1).take_while(|folder| !is_system_folder(folder) && !has_image_files(folder)).last()
}
