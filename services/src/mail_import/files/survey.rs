//! Finds the mail in a file or below a folder, by what the files begin with, and the folder here for each.

use super::maildir::is_maildir;
use super::mbox::without_preamble;
use crate::mail_import::folder_name;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const DEPTH_MAX: usize = 40;
const START_BYTES: u64 = 4096;
const NO_MAIL: &str = "it is neither an mbox nor a message";

/// Indexes and settings that mail programs and servers keep beside the mail.
const INDEX_ENDS: [&str; 8] = [".msf", ".dat", ".index", ".ids", ".cmeta", ".lock", ".plist", ".ini"];
const INDEX_STARTS: [&str; 11] = [
    "dovecot",
    "courier",
    "maildirfolder",
    "maildirsize",
    "subscriptions",
    "table_of_contents",
    "filterlog",
    "junklog",
    "archive_browser",
    "Thumbs.db",
    ".",
];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum MailFileKind {
    Mbox,
    Maildir,
    Single,
    /// With the reason why it is not read.
    Other(String),
}

#[derive(Debug)]
pub(super) struct MailFile {
    pub path: PathBuf,
    pub folder: String,
    pub kind: MailFileKind,
}

#[derive(Debug, Default)]
pub struct MailFiles {
    pub(super) files: Vec<MailFile>,
    /// Folders to make even if they have no message.
    pub(super) empty_folders: Vec<String>,
    /// A copy of a mailbox at Gmail, which has a message in the folder of each of its labels.
    pub(super) is_gmail: bool,
    /// Links may lead to a folder again.
    visited: BTreeSet<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum SurveyError {
    #[error("can't read {}: {why}", .path.display())]
    Unreadable { path: PathBuf, why: io::Error },
    /// No file has mail; this is the first one.
    #[error("{}: {why}", .path.display())]
    NotMail { path: PathBuf, why: String },
    #[error("there is no mail in {}", .0.display())]
    Empty(PathBuf),
}

/// Fails if there is no mail at all.
pub fn survey(path: &Path) -> Result<MailFiles, SurveyError> {
    let describe = |why| SurveyError::Unreadable { path: path.to_owned(), why };
    let real = fs::canonicalize(path).map_err(describe)?;
    let name = real.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut found = MailFiles::default();
    if real.is_dir() {
        let named = if name.ends_with(".mbox") { vec![plain_name(&name)] } else { Vec::new() };
        found.folder(path, &named, &name).map_err(describe)?;
    } else {
        found.file(path, &name, &[], "");
    }
    if found.files.iter().all(|file| matches!(file.kind, MailFileKind::Other(_))) {
        return Err(match found.files.first() {
            Some(MailFile { path, kind: MailFileKind::Other(why), .. }) => {
                SurveyError::NotMail { path: path.clone(), why: why.to_string() }
            }
            _ => SurveyError::Empty(path.to_owned()),
        });
    }
    found.files.sort_by_key(|file| (file.folder == folder_name::ARCHIVE, file.folder != folder_name::INBOX));
    Ok(found)
}

impl MailFiles {
    /// `path` has the names of the mail folder that the directory stands for. Single messages that are in none go to
    /// the folder `loose`.
    fn folder(&mut self, directory: &Path, path: &[String], loose: &str) -> io::Result<()> {
        if path.len() > DEPTH_MAX {
            return Err(io::Error::other("its folders are nested too deeply"));
        }
        if !self.visited.insert(fs::canonicalize(directory)?) {
            return Ok(());
        }
        let is_maildir = is_maildir(directory);
        self.is_gmail |= path.iter().any(|name| folder_name::is_gmail_parent(name));
        if is_maildir {
            self.empty_folders.push(folder_name::from_path(path));
            self.add(directory, path, MailFileKind::Maildir);
        }
        let mut names =
            fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        names.sort();
        for name in names {
            let (inner, name) = (directory.join(&name), name.to_string_lossy().into_owned());
            if !inner.is_dir() {
                self.file(&inner, &name, path, loose);
                continue;
            }
            let is_index =
                name == "__MACOSX" || name.ends_with(".mozmsgs") || name.starts_with("courierimap");
            if is_index || (is_maildir && ["cur", "new", "tmp"].contains(&name.as_str())) {
                continue;
            }
            let mut below = path.to_vec();
            match name.strip_prefix('.') {
                Some(dotted) => below.extend(dotted.split('.').map(folder_name::decode)),
                None if name == "Maildir" => {}
                None => below.push(plain_name(&name)),
            }
            if let Err(e) = self.folder(&inner, &below, loose) {
                self.add(&inner, &below, MailFileKind::Other(e.to_string()));
            }
        }
        Ok(())
    }

    fn file(&mut self, file: &Path, name: &str, path: &[String], loose: &str) {
        let is_index = INDEX_ENDS.iter().any(|end| name.ends_with(end))
            || INDEX_STARTS.iter().any(|start| name.starts_with(start));
        let mut named = path.to_vec();
        // Apple Mail exports a folder as NAME.mbox/mbox.
        if name != "mbox" {
            named.push(plain_name(name));
        }
        match kind(file, name).unwrap_or_else(|e| Some(MailFileKind::Other(e.to_string()))) {
            Some(MailFileKind::Mbox) => self.add(file, &named, MailFileKind::Mbox),
            _ if is_index && !is_eml(name) => {}
            None => self.empty_folders.push(folder_name::from_path(&named)),
            Some(kind) if path.is_empty() => self.add(file, &[loose.to_owned()], kind),
            Some(kind) => self.add(file, path, kind),
        }
    }

    fn add(&mut self, file: &Path, path: &[String], kind: MailFileKind) {
        self.files.push(MailFile { path: file.to_owned(), folder: folder_name::from_path(path), kind });
    }
}

fn plain_name(name: &str) -> String {
    [".sbd", ".mbox", ".mbx"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name).to_owned()
}

fn is_eml(name: &str) -> bool {
    name.to_lowercase().ends_with(".eml") && !name.starts_with("._")
}

/// `None`: an mbox without messages.
fn kind(file: &Path, name: &str) -> io::Result<Option<MailFileKind>> {
    if !fs::metadata(file)?.is_file() {
        return Err(io::Error::other("it is no ordinary file: save the mail in one first"));
    }
    let mut start = Vec::new();
    File::open(file)?.take(START_BYTES).read_to_end(&mut start)?;
    if let Some(why) = packing(&start) {
        return Err(io::Error::other(why));
    }
    let text = without_preamble(&start);
    let field = text.split(|byte| *byte == b':').next().unwrap_or_default();
    let is_field = (1..text.len()).contains(&field.len())
        && field.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
    Ok(Some(if is_eml(name) {
        MailFileKind::Single
    } else if text.is_empty() {
        return Ok(None);
    } else if text.starts_with(b"From ") {
        MailFileKind::Mbox
    } else if is_field {
        MailFileKind::Single
    } else {
        MailFileKind::Other(NO_MAIL.into())
    }))
}

/// What to do with a file that begins so, if it can't be read as it is.
pub(super) fn packing(start: &[u8]) -> Option<&'static str> {
    let begins = |marks: &[&[u8]]| marks.iter().any(|mark| start.starts_with(mark));
    let is_tar =
        start.get(257..263).is_some_and(|mark| mark == b"ustar\0" || mark == b"ustar ") && start.contains(&0);
    if is_tar
        || begins(&[
            b"PK\x03\x04",
            b"\x1f\x8b",
            b"BZh",
            b"\xfd7zXZ",
            b"7z\xbc\xaf",
            b"\x28\xb5\x2f\xfd",
            b"Rar!",
        ])
    {
        Some("it is an archive: unpack it first")
    } else if begins(&[b"!BDN", b"\xd0\xcf\x11\xe0"]) {
        Some("it is in a format of Outlook: convert it to mbox or .eml first, a .pst with `readpst -r`")
    } else if begins(&[b"\xff\xfe", b"\xfe\xff", b"F\0r\0"]) {
        Some("it was saved as UTF-16: take the file as it was exported, or save it as UTF-8")
    } else if start.contains(&b'\r') && !start.contains(&b'\n') {
        Some("its lines end with CR alone: convert it first, with `tr '\\r' '\\n'`")
    } else {
        None
    }
}
