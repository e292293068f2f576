//! Makes a plain restic repository from the folders that friends keep of a spread backup. It needs neither a home nor a
//! key, and only reads the folders. Blocks on the disk.

use super::fill::ORDER;
use super::most_common;
use super::share::{Cut, HEADER_BYTES, PACK_MAX, Pack};
use crate::vault::{BlobKind, BlobName};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

/// How many shares of each folder are read to learn how many folders are needed.
const SAMPLES: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("can't use {}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
    #[error("{} is not a friend's folder of a spread backup: it has no `data` with shares", .0.display())]
    NoShares(PathBuf),
    #[error("this backup needs the folders of {needed} different friends, and these are from {given}")]
    TooFew { needed: usize, given: usize },
    #[error("these folders are not of the same backup: fewer than {0} have the same `config`")]
    Mixed(usize),
    #[error("none of these folders has an intact file in `keys`, without which the backup can't be opened")]
    NoKey,
    #[error("{} is not empty", .0.display())]
    NotEmpty(PathBuf),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Joined {
    pub packs: usize,
    pub snapshots: usize,
    /// How many files too few of the folders have: what a friend has missed, has not deleted yet, or has planted.
    pub left_out: usize,
    /// The keys and snapshots among the files that were left out.
    pub notably_left_out: Vec<PathBuf>,
    /// Files that enough folders have, but too few of them intact, as `KIND/NAME`.
    pub lost: Vec<String>,
    /// The folders with damaged files, and how many were found.
    pub damaged: BTreeMap<PathBuf, usize>,
}

fn io_error_at(path: &Path) -> impl FnOnce(io::Error) -> JoinError {
    move |error| JoinError::Io(path.to_owned(), error)
}

/// Writes the repository to `out`, which must be empty or absent. The config comes last, so that restic never opens
/// half a repository.
pub fn join(out: &Path, folders: &[PathBuf]) -> Result<Joined, JoinError> {
    let needed = needed_folders(folders)?;
    let configs = folders.iter().filter_map(|folder| read(&folder.join("config")).ok());
    let (config, _) =
        most_common(configs).filter(|(_, count)| *count >= needed).ok_or(JoinError::Mixed(needed))?;
    ensure_empty(out)?;
    let keys = keys(folders)?;

    for kind in BlobKind::ALL {
        fs::create_dir_all(out.join(kind.as_str())).map_err(io_error_at(out))?;
    }
    let mut joined = Joined::default();
    for kind in ORDER {
        let mut all: BTreeMap<BlobName, Vec<&Path>> = BTreeMap::new();
        for folder in folders {
            for name in names(folder, kind)? {
                all.entry(name).or_default().push(folder);
            }
        }

        for (name, holders) in all {
            if holders.len() < needed && !(kind == BlobKind::Keys && keys.contains(&name)) {
                joined.left_out += 1;
                if matches!(kind, BlobKind::Keys | BlobKind::Snapshots) {
                    joined.notably_left_out.push(path_of(holders[0], kind, name));
                }
            } else if let Some(chunks) = joined.restore(&holders, kind, name, needed) {
                write(&path_of(out, kind, name), &chunks)?;
                joined.packs += usize::from(kind == BlobKind::Data);
                joined.snapshots += usize::from(kind == BlobKind::Snapshots);
            } else {
                joined.lost.push(format!("{}/{name}", kind.as_str()));
            }
        }
    }

    let written = File::open(out).map_err(io_error_at(out))?;
    let flush = || rustix::fs::syncfs(&written).map_err(|errno| io_error_at(out)(errno.into()));
    flush()?;
    write(&out.join("config"), &[config])?;
    flush()?;
    Ok(joined)
}

/// Fails unless the folder is empty or absent.
fn ensure_empty(out: &Path) -> Result<(), JoinError> {
    match fs::read_dir(out).map(|mut entries| entries.next().is_some()) {
        Ok(true) => Err(JoinError::NotEmpty(out.to_owned())),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error_at(out)(error)),
        _ => Ok(()),
    }
}

/// The keys that some folder has intact. A key refers to no other file, so it needs fewer folders than a pack. But
/// restic stops at a forged key, so those of a single folder count only if there is no other.
fn keys(folders: &[PathBuf]) -> Result<BTreeSet<BlobName>, JoinError> {
    let mut keys = BTreeSet::new();
    let mut confirmed = BTreeSet::new();
    for folder in folders {
        let is_key = |name: &BlobName| {
            let file = read(&path_of(folder, BlobKind::Keys, *name)).unwrap_or_default();
            BlobName::of(&file) == *name
                && serde_json::from_slice::<serde_json::Value>(&file).is_ok_and(|key| key["kdf"] == "scrypt")
        };
        for name in names(folder, BlobKind::Keys)?.into_iter().filter(is_key) {
            if !keys.insert(name) {
                confirmed.insert(name);
            }
        }
    }
    [confirmed, keys].into_iter().find(|keys| !keys.is_empty()).ok_or(JoinError::NoKey)
}

/// How many folders the shares need. Fails unless that many have shares of different numbers.
fn needed_folders(folders: &[PathBuf]) -> Result<usize, JoinError> {
    let mut stated = Vec::new();
    for folder in folders {
        fs::metadata(folder).map_err(io_error_at(folder))?;
        let header = |name: BlobName| {
            let mut header = [0; HEADER_BYTES];
            File::open(path_of(folder, BlobKind::Data, name))
                .and_then(|mut file| file.read_exact(&mut header))
                .ok()?;
            Cut::of_header(&header).map(|(cut, number)| (usize::from(cut.needed), number))
        };
        let headers = names(folder, BlobKind::Data)?.into_iter().filter_map(header).take(SAMPLES);
        stated.push(most_common(headers).ok_or_else(|| JoinError::NoShares(folder.clone()))?.0);
    }

    let needed = most_common(stated.iter().map(|(needed, _)| *needed)).map_or(1, |(needed, _)| needed);
    let given = stated.iter().map(|(_, number)| number).collect::<BTreeSet<_>>().len();
    if given < needed { Err(JoinError::TooFew { needed, given }) } else { Ok(needed) }
}

impl Joined {
    /// A file's content from the folders that have it. Reads no more of them than it takes.
    fn restore(
        &mut self,
        holders: &[&Path],
        kind: BlobKind,
        name: BlobName,
        needed: usize,
    ) -> Option<Vec<Bytes>> {
        let mut shares = Vec::new();
        for folder in holders {
            // A file that can't be read is damaged like any other.
            let file = read(&path_of(folder, kind, name)).unwrap_or_default();
            if kind != BlobKind::Data && BlobName::of(&file) == name {
                return Some(vec![file]);
            }

            let share = Cut::of_header(&file)
                .filter(|(cut, _)| kind == BlobKind::Data && usize::from(cut.needed) == needed);
            let Some((cut, number, block)) =
                share.and_then(|(cut, number)| Some((cut, number, cut.block_of(number, &file)?)))
            else {
                *self.damaged.entry(folder.to_path_buf()).or_default() += 1;
                continue;
            };

            shares.push((folder, cut, (number, block)));
            let blocks: Vec<_> =
                shares.iter().filter(|share| share.1 == cut).map(|share| share.2.clone()).collect();
            let Some(pack) = Pack::join(name, cut, &blocks) else { continue };

            // If there are just enough shares, the pack's name has proved each of them.
            if shares.len() > needed {
                for (folder, share_cut, (number, block)) in &shares {
                    if *share_cut != cut || pack.block(*number) != *block {
                        *self.damaged.entry(folder.to_path_buf()).or_default() += 1;
                    }
                }
            }
            return Some(pack.chunks(0..cut.length));
        }
        None
    }
}

fn path_of(repository: &Path, kind: BlobKind, name: BlobName) -> PathBuf {
    let dir = repository.join(kind.as_str());
    let name = name.to_string();
    if kind == BlobKind::Data { dir.join(&name[..2]).join(name) } else { dir.join(name) }
}

fn names(folder: &Path, kind: BlobKind) -> Result<BTreeSet<BlobName>, JoinError> {
    let top = folder.join(kind.as_str());
    let dirs = match kind {
        BlobKind::Data => (0..=u8::MAX).map(|prefix| top.join(format!("{prefix:02x}"))).collect(),
        _ => vec![top],
    };

    let mut names = BTreeSet::new();
    for dir in dirs.iter().filter(|dir| dir.is_dir()) {
        for entry in fs::read_dir(dir).map_err(io_error_at(dir))? {
            names.extend(entry.map_err(io_error_at(dir))?.file_name().to_str().and_then(BlobName::parse));
        }
    }
    Ok(names)
}

fn read(path: &Path) -> io::Result<Bytes> {
    let mut content = Vec::new();
    File::open(path)?.take(PACK_MAX).read_to_end(&mut content)?;
    Ok(content.into())
}

fn write(path: &Path, chunks: &[Bytes]) -> Result<(), JoinError> {
    let written = || {
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        let mut file = File::create_new(path)?;
        chunks.iter().try_for_each(|chunk| file.write_all(chunk))
    };
    written().map_err(io_error_at(path))
}
