//! A store: a folder or an archive with `apps/ID/`. Only plain files are read, into memory and within limits.

use crate::download;
use crate::entry::{CONFIG, EntryConfig, EntryFiles, StoreEntry, is_needed};
use crate::error::StoreError;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use thermidor_api::store::StoreApp;
use thermidor_model::spec::app_paths::is_compose_name;
use thermidor_model::spec::masks::with_bare_urls;
use thermidor_yaml::TEXT_MAX_BYTES;

pub const DEFAULT_STORE: &str = "https://github.com/runtipi/runtipi-appstore";

const ENTRY_MAX_MIB: u64 = 32;
const ENTRY_FILES_MAX: usize = 1000;
const STORE_FILES_MAX: usize = 100_000;
const UNPACKED_MAX_MIB: u64 = 1024;
const PATH_MAX_BYTES: u64 = 4096;
const ID_MAX_BYTES: usize = 64;

pub struct Store {
    /// The store's name in messages, without a login that its URL may have.
    name: String,
    path: PathBuf,
}

/// Gets an entry's id, the path of a file in it, and the content, which is `None` for a link or a device.
type Visitor<'a> = &'a mut dyn FnMut(&str, &str, Option<&mut dyn Read>) -> io::Result<()>;

impl Store {
    /// `given` is a URL, or a path from `base`. Downloads are kept in `cache`.
    pub fn open(given: &str, base: &Path, cache: &Path) -> Result<Self, StoreError> {
        let name = if given.contains(['@', '?']) { with_bare_urls(given) } else { given.to_owned() };
        let path = if given.contains("://") {
            download::archive_url(given).and_then(|url| download::cached(&url, cache))
        } else {
            Ok(base.join(given))
        };
        match path {
            Ok(path) => Ok(Self { name, path }),
            Err(reason) => Err(StoreError::Unreadable { store: name, reason }),
        }
    }

    /// The entries that are still offered. One that can't be read says so in its summary.
    pub fn apps(&self) -> Result<Vec<StoreApp>, StoreError> {
        let mut apps = Vec::new();
        self.visit(&mut |id, path, content| {
            let Some(content) = content else { return Ok(()) };
            if path != CONFIG {
                return Ok(());
            }

            match serde_json::from_slice::<EntryConfig>(&read_up_to(content, TEXT_MAX_BYTES as u64)?) {
                Ok(config) if config.is_offered() => apps.push(config.line(id)),
                Ok(_) => {}
                Err(_) => apps.push(StoreApp {
                    id: id.into(),
                    title: id.into(),
                    summary: format!("(its {CONFIG} can't be read)"),
                }),
            }
            Ok(())
        })?;

        apps.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(apps)
    }

    pub fn entry(&self, wanted: &str) -> Result<Option<StoreEntry>, StoreError> {
        let mut files = EntryFiles::new();
        let mut room = ENTRY_MAX_MIB << 20;
        self.visit(&mut |id, path, content| {
            if id != wanted || !is_needed(path) {
                return Ok(());
            }

            let is_plain = |step: &str| !matches!(step, "" | "." | "..") && !step.contains(char::is_control);
            let Some(content) = content.filter(|_| path.split('/').all(is_plain)) else {
                return Err(io::Error::other(format!("{id}/{path} is not a plain file within its entry")));
            };

            let bytes = read_up_to(content, room + 1)?;
            if bytes.len() as u64 > room || files.len() == ENTRY_FILES_MAX {
                return Err(io::Error::other(format!(
                    "{id} has more than {ENTRY_MAX_MIB} MiB or {ENTRY_FILES_MAX} files"
                )));
            }
            room -= bytes.len() as u64;
            files.insert(path.to_owned(), bytes);
            Ok(())
        })?;

        if files.is_empty() {
            return Ok(None);
        }
        StoreEntry::of(wanted, &self.name, files).map(Some)
    }

    fn visit(&self, visitor: Visitor<'_>) -> Result<(), StoreError> {
        let mut count = 0;
        let mut counting = |id: &str, path: &str, content: Option<&mut dyn Read>| {
            count += 1;
            if count > STORE_FILES_MAX {
                return Err(io::Error::other(format!("it has more than {STORE_FILES_MAX} files")));
            }
            let is_id = is_compose_name(id) && id.len() <= ID_MAX_BYTES;
            if is_id { visitor(id, path, content) } else { Ok(()) }
        };

        let visited = if self.path.is_dir() {
            visit_folder(&self.path.join("apps"), &mut counting)
        } else {
            visit_archive(&self.path, &mut counting)
        };

        let reason = match visited {
            Ok(()) if count > 0 => return Ok(()),
            Ok(()) => io::Error::other("it has no entries in a folder `apps`"),
            Err(reason) => reason,
        };
        Err(StoreError::Unreadable { store: self.name.clone(), reason })
    }
}

fn read_up_to(content: &mut dyn Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    content.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn visit_folder(apps: &Path, visitor: Visitor<'_>) -> io::Result<()> {
    let mut pending = Vec::from_iter((apps.is_dir() && !apps.is_symlink()).then(PathBuf::new));
    while let Some(folder) = pending.pop() {
        for file in fs::read_dir(apps.join(&folder))? {
            let file = file?;
            let below = folder.join(file.file_name());
            let kind = file.file_type()?;
            if kind.is_dir() {
                pending.push(below);
            } else if let Some((id, path)) = below.to_string_lossy().split_once('/') {
                if kind.is_file() {
                    visitor(id, path, Some(&mut File::open(file.path())?))?
                } else {
                    visitor(id, path, None)?
                }
            }
        }
    }
    Ok(())
}

/// Visits the files of a .tar.gz archive. The records of long names are read here, because the library would read one
/// of any size.
fn visit_archive(file: &Path, visitor: Visitor<'_>) -> io::Result<()> {
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(File::open(file)?));
    let mut long_name = None;
    for record in archive.entries()?.raw(true) {
        let mut record = record?;
        if record.raw_file_position().saturating_add(record.size()) > UNPACKED_MAX_MIB << 20 {
            return Err(io::Error::other(format!("it unpacks to more than {UNPACKED_MAX_MIB} MiB")));
        }

        let kind = record.header().entry_type();
        if kind.is_gnu_longname() {
            long_name = Some(read_up_to(&mut record, PATH_MAX_BYTES)?);
        } else if kind.is_pax_local_extensions() {
            let pairs = read_up_to(&mut record, PATH_MAX_BYTES)?;
            let path = tar::PaxExtensions::new(&pairs).flatten().find(|pair| pair.key_bytes() == b"path");
            long_name = path.map(|pair| pair.value_bytes().to_vec());
        } else {
            let name = long_name.take().unwrap_or_else(|| record.path_bytes().into_owned());
            match in_apps(String::from_utf8_lossy(&name).trim_end_matches('\0')) {
                Some((id, path)) if kind.is_file() => visitor(id, path, Some(&mut record))?,
                Some((id, path)) if !kind.is_dir() => visitor(id, path, None)?,
                _ => {}
            }
        }
    }
    Ok(())
}

/// Splits `apps/ID/PATH` into id and path. The archive of a repository has one more folder around everything.
fn in_apps(name: &str) -> Option<(&str, &str)> {
    name.split_once('/')?.1.strip_prefix("apps/").or(name.strip_prefix("apps/"))?.split_once('/')
}
