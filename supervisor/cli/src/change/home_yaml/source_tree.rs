//! The files of a declaration, put together from its kept texts, its build contexts and its apps' archives, and written
//! to where home.yaml looks for them. No file is ever replaced.

use crate::console::text_file;
use anyhow::{Context as _, ensure};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use thermidor_api::sources::SourceFiles;
use thermidor_app_data::archive::{EntryBody, FileArchive};
use thermidor_app_data::attributes::{FileAttributes, RawPath};
use thermidor_app_data::origins::resolve;
use thermidor_backup::volume_files::OpenFolder;
use thermidor_model::spec::{AppSpec, Origin, SHELL_FILE};
use thermidor_model::state::Declared;

/// The folder for the home's copies of files whose own paths are taken.
const ELSEWHERE: &str = "elsewhere";

const SHELL_FILE_HEADER: &str =
    "# What `thermidor apply` got from its shell when it read these files. It reads this file too.\n";

pub(super) struct TreeEntry {
    pub body: EntryBody,
    is_executable: bool,
    /// The owner and mode of a file that an app mounts. Any other file is for its owner alone.
    pub attributes: Option<FileAttributes>,
}

pub struct SourceTree {
    /// The name of home.yaml, and the folder from which it was applied.
    pub(super) name: String,
    pub(super) folder: String,
    /// The files and folders, by their path from the folder of home.yaml, or by an absolute one.
    pub(super) entries: BTreeMap<PathBuf, TreeEntry>,
    /// See [`SourceFiles::replaced`].
    pub(super) replaced: Vec<String>,
}

/// Returns the path without `.`, and with `..` only at the beginning of a relative path.
pub(super) fn cleaned(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for step in path.components() {
        match (step, clean.components().next_back()) {
            (Component::CurDir, _) | (Component::ParentDir, Some(Component::RootDir)) => {}
            (Component::ParentDir, Some(Component::Normal(_))) => drop(clean.pop()),
            _ => clean.push(step),
        }
    }
    clean
}

fn is_saved_as(text: &str, bytes: &[u8]) -> bool {
    text_file::read_all(bytes).is_ok_and(|saved| saved == text)
}

impl SourceTree {
    /// Assembles the files of a declaration. `packed` gives a build context or an archive by its hash.
    pub fn of(
        declared: &Declared,
        sources: &SourceFiles,
        packed: &dyn Fn(&str) -> Option<Vec<u8>>,
    ) -> anyhow::Result<Self> {
        let mut tree = Self {
            name: sources.name.clone(),
            folder: sources.folder.clone(),
            entries: BTreeMap::new(),
            replaced: sources.replaced.clone(),
        };

        for (name, service) in &declared.spec.services {
            let packed = |hash: &str, what: &str| {
                let bytes = packed(hash);
                if bytes.is_none() {
                    eprintln!("warning: this radiator lacks {what} of {name}; `thermidor status` says why");
                }
                bytes
            };

            let of_parts = service.app.iter().flat_map(|app| app.all_parts()).map(|part| &part.build);
            for build in of_parts.chain([&service.build]).flatten() {
                let Some(tar) = build.hash.as_ref().and_then(|hash| packed(hash, "a build context")) else {
                    continue;
                };
                let added = tree.add_context(Path::new(&build.context), &tar);
                added.with_context(|| format!("can't unpack the build context of {name}"))?;
            }

            if let Some(app) = &service.app
                && let Some(archive) =
                    app.files_hash.as_ref().and_then(|hash| packed(hash, "the mounted files"))
            {
                tree.add_archive(app, FileArchive::unpack(&archive).with_context(|| name.to_string())?);
            }
        }

        for (path, text) in &sources.files {
            tree.add_text(Path::new(path), text);
        }
        tree.add_text(Path::new(&sources.name), &declared.text);
        if !sources.shell.is_empty() {
            let lines = sources.shell.iter().map(|(name, value)| format!("{name}=\"{}\"\n", escaped(value)));
            tree.add_text(
                Path::new(SHELL_FILE),
                &(SHELL_FILE_HEADER.to_owned() + &lines.collect::<String>()),
            );
        }
        Ok(tree)
    }

    fn add_context(&mut self, folder: &Path, tar: &[u8]) -> io::Result<()> {
        let top = TreeEntry { body: EntryBody::Folder, is_executable: false, attributes: None };
        self.entries.entry(cleaned(folder)).or_insert(top);

        for entry in tar::Archive::new(tar).entries()? {
            let mut entry = entry?;
            let path = cleaned(&folder.join(entry.path()?));
            let is_executable = entry.header().mode()? & 0o111 != 0;
            let body = if entry.header().entry_type().is_dir() {
                EntryBody::Folder
            } else if let Some(target) = entry.link_name()? {
                EntryBody::Link(RawPath::of(&*target))
            } else {
                let mut bytes = Vec::new();
                entry.read_to_end(&mut bytes)?;
                EntryBody::File(bytes.into())
            };
            // An app's archive also has the owner and mode of the same file, so its entry stays.
            self.entries.entry(path).or_insert(TreeEntry { body, is_executable, attributes: None });
        }
        Ok(())
    }

    fn add_archive(&mut self, app: &AppSpec, archive: FileArchive) {
        for (in_volume, entry) in archive.0 {
            let innermost = app.contents.iter().rev().find_map(|(at, content)| match &content.origin {
                Origin::Path(origin) => {
                    Some(resolve(Path::new(""), origin).join(in_volume.strip_prefix(at).ok()?))
                }
                _ => None,
            });
            let Some(path) = innermost else { continue };
            // `apply` has made the origins absolute if the app waited for `import`.
            let path = cleaned(path.strip_prefix(&self.folder).unwrap_or(&path));
            let attributes = Some(entry.attributes);
            self.entries.insert(path, TreeEntry { body: entry.body, is_executable: false, attributes });
        }
    }

    /// Adds a text file. The same text in a build context or an archive stays as it is there, byte for byte.
    fn add_text(&mut self, path: &Path, text: &str) {
        let mut path = cleaned(path);
        if let Some(EntryBody::Link(target)) = self.entries.get(&path).map(|entry| &entry.body) {
            path = cleaned(&path.with_file_name(target.as_path()));
        }

        let body = EntryBody::File(text.as_bytes().to_vec().into());
        match self.entries.get_mut(&path) {
            Some(TreeEntry { body: EntryBody::File(bytes), .. }) if is_saved_as(text, bytes) => {}
            Some(entry) => entry.body = body,
            None => {
                drop(self.entries.insert(path, TreeEntry { body, is_executable: false, attributes: None }))
            }
        }
    }

    /// Where home.yaml goes: so deep in `top` that paths which begin with `../` stay inside.
    fn home_folder(&self, top: &Path) -> PathBuf {
        let steps_up =
            |path: &PathBuf| path.components().take_while(|step| *step == Component::ParentDir).count();
        let depth = self.entries.keys().map(steps_up).max().unwrap_or(0);

        let original = cleaned(Path::new(&self.folder));
        let names: Vec<&Path> = original.iter().filter(|name| *name != "/").map(Path::new).collect();
        let name = |up: usize| names.iter().rev().nth(up).copied().unwrap_or(Path::new("home"));
        (0..depth).rev().fold(top.to_owned(), |folder, up| folder.join(name(up)))
    }

    /// Writes the files into a new or empty folder, and returns the path of home.yaml.
    pub fn write(&self, folder: &Path) -> anyhow::Result<PathBuf> {
        let write_error = || format!("can't write into {}", folder.display());
        DirBuilder::new().recursive(true).mode(0o700).create(folder).with_context(write_error)?;
        let is_empty = folder.read_dir().with_context(write_error)?.next().is_none();
        ensure!(is_empty, "{} is not empty: name a new folder; nothing was written", folder.display());
        let top = folder.canonicalize().with_context(write_error)?;
        let home = self.home_folder(&top);

        let mut written = Vec::new();
        for (path, entry) in &self.entries {
            let mut path = cleaned(&home.join(path));
            let is_outside = !path.starts_with(&top);
            if path.symlink_metadata().is_ok() {
                if entry.is_at(&path) {
                    if !is_outside {
                        written.push((path, entry));
                    }
                    continue;
                }
                let copy = top.join(ELSEWHERE).join(path.strip_prefix("/").unwrap_or(&path));
                eprintln!(
                    "warning: {} is not what was applied, and stays; that is {}",
                    path.display(),
                    copy.display()
                );
                path = copy;
            } else if is_outside && entry.body != EntryBody::Folder {
                eprintln!("{} is outside of {}: home.yaml looks for it there", path.display(), top.display());
            }

            entry.create(&path).with_context(|| format!("can't write {}", path.display()))?;
            written.push((path, entry));
        }

        // A folder gets its mode after its files are in it.
        for (path, entry) in written.iter().rev() {
            entry
                .set_attributes(path)
                .with_context(|| format!("can't set the owner and mode of {}", path.display()))?;
        }
        Ok(home.join(&self.name))
    }
}

impl TreeEntry {
    pub fn is_at(&self, path: &Path) -> bool {
        match &self.body {
            EntryBody::Folder => path.is_dir(),
            EntryBody::Link(target) => fs::read_link(path).is_ok_and(|there| there == target.as_path()),
            EntryBody::File(bytes) => {
                // A file of that name may be of any size, or a pipe.
                let may_match =
                    path.metadata().is_ok_and(|it| it.is_file() && it.len() <= 2 * bytes.len() as u64 + 2);
                let is_match = |there: Vec<u8>| {
                    there == bytes[..] || str::from_utf8(bytes).is_ok_and(|text| is_saved_as(text, &there))
                };
                may_match && fs::read(path).is_ok_and(is_match)
            }
        }
    }

    pub fn create(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        match &self.body {
            EntryBody::Folder => fs::create_dir_all(path),
            EntryBody::Link(target) => symlink(target.as_path(), path),
            EntryBody::File(bytes) => {
                let mode = if self.is_executable { 0o700 } else { 0o600 };
                OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?.write_all(bytes)
            }
        }
    }

    pub fn set_attributes(&self, path: &Path) -> io::Result<()> {
        let (Some(attributes), Some(folder), Some(name)) =
            (&self.attributes, path.parent(), path.file_name())
        else {
            return Ok(());
        };
        attributes.give_to(&OpenFolder::open(folder)?.hold(name)?, attributes.modified)
    }
}

/// A value as it is written between double quotes in an env file.
fn escaped(value: &str) -> String {
    let escapes = [("\\", r"\\"), ("\"", "\\\""), ("$", r"\$"), ("\n", r"\n"), ("\r", r"\r")];
    escapes.iter().fold(value.to_owned(), |value, (plain, escape)| value.replace(plain, escape))
}
