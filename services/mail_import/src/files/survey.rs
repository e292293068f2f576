//! Finds the mail in a file or below a folder, by what the files begin with, and the folder here for each.

use super::folder_index::FolderIndexes;
use super::maildir::is_maildir;
use super::mbox::{MboxReader, without_preamble};
use super::message_file::{NotAMessage, has_only_carriage_returns, read_unpacked};
use super::takeout::{LabelError, LabelRule, TakeoutLabels, labels_of};
use crate::folder_name;
use crate::message::is_message;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use thermidor_model::restore_part::unescape_folder;

const DEPTH_MAX: usize = 40;
/// How much of a file is read to tell its kind. Some servers put long fields of their own first.
const START_BYTES: u64 = 64 << 10;
/// How many messages of an mbox are read to tell whether it is a Takeout, in which not all have labels.
const FIRST_MESSAGES: usize = 5;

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
    /// Thunderbird has an index for this mbox, but has not written the mbox.
    NotDownloaded,
    /// Any other file, with the reason why it is not read.
    Other(String),
}

#[derive(Debug)]
pub(super) struct MailFile {
    pub path: PathBuf,
    pub folder: String,
    /// The folder that earlier releases chose, if that is another one.
    pub former_folder: Option<String>,
    pub kind: MailFileKind,
}

/// The names of a mail folder and of those above it.
#[derive(Clone, Default)]
struct FolderNames {
    real: Vec<String>,
    /// The names of the files, which are all that earlier releases read.
    former: Vec<String>,
}

impl FolderNames {
    fn with(mut self, name: String) -> Self {
        self.real.push(name.clone());
        self.former.push(name);
        self
    }

    /// Appends the folder that an mbox or a directory stands for.
    fn with_file(&self, file: &Path, name: &str, indexes: &mut FolderIndexes) -> Self {
        let plain = plain_name(name);
        let is_at_top = self.real.iter().all(|above| folder_name::is_gmail_parent(above));
        let mut names = self.clone();
        names.real.push(match indexes.load(&file.with_file_name(name.trim_end_matches(".sbd"))) {
            Some(Ok(index)) => index.name(&plain, is_at_top),
            // A damaged index is reported when its mbox is read.
            None | Some(Err(_)) => folder_name::decode(&plain),
        });
        names.former.push(plain);
        names
    }
}

#[derive(Debug, Default)]
pub struct MailFiles {
    pub(super) files: Vec<MailFile>,
    /// Folders to make even if they have no message.
    pub(super) empty_folders: Vec<String>,
    /// Whether this is a copy of a mailbox at Gmail, which has a message in the folder of each of its labels.
    pub(super) is_gmail: bool,
    /// What can't be kept, other than messages.
    notes: Vec<String>,
    pub(super) indexes: FolderIndexes,
    is_takeout: bool,
    label_rules: Vec<LabelRule>,
    labels: OnceLock<TakeoutLabels>,
    /// The directories that were scanned, because links may lead to one again.
    visited: BTreeSet<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum SurveyError {
    #[error("can't read {}: {error}", .path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    /// No file has mail; this is the first one.
    #[error("{}: {reason}", .path.display())]
    NotMail { path: PathBuf, reason: String },
    #[error("there is no mail in {}", .0.display())]
    Empty(PathBuf),
}

/// Finds the mail at a path. Fails if there is none at all.
pub fn survey(path: &Path) -> Result<MailFiles, SurveyError> {
    let describe = |error| SurveyError::Unreadable { path: path.to_owned(), error };
    let real = fs::canonicalize(path).map_err(describe)?;
    let name = real.file_name().unwrap_or_default().to_string_lossy().into_owned();

    let mut files = MailFiles::default();
    let top = FolderNames::default();
    if real.is_dir() {
        let named = if name.ends_with(".mbox") { top.with(plain_name(&name)) } else { top };
        files.scan_folder(path, &named, &name).map_err(describe)?;
    } else {
        files.scan_file(path, &name, &top, "");
    }

    if files.files.iter().all(|file| matches!(file.kind, MailFileKind::Other(_))) {
        return Err(match files.files.first() {
            Some(MailFile { path, kind: MailFileKind::Other(error), .. }) => {
                SurveyError::NotMail { path: path.clone(), reason: error.to_string() }
            }
            _ => SurveyError::Empty(path.to_owned()),
        });
    }

    files.set_takeout_settings_aside();
    files.files.sort_by_key(|file| (file.folder == folder_name::ARCHIVE, file.folder != folder_name::INBOX));
    Ok(files)
}

impl MailFiles {
    /// Returns the labels of a Takeout. The first call reads through each mbox. One that can't be read is reported
    /// when its turn comes.
    pub(super) fn labels(&self) -> &TakeoutLabels {
        self.labels.get_or_init(|| {
            let messages = self.mboxes().flat_map(|file| MboxReader::new(BufReader::new(file))).flatten();
            let labels = messages.filter_map(|found| labels_of(&found.message.bytes)).flatten();
            TakeoutLabels::count(labels, self.label_rules.clone())
        })
    }

    /// Says what labels of a Takeout mean. Fails if no message has one of them.
    pub fn with_label_rules(self, label_rules: Vec<LabelRule>) -> Result<Self, LabelError> {
        let files = Self { label_rules, labels: OnceLock::new(), ..self };
        if !files.label_rules.is_empty() {
            files.labels().check_rules()?;
        }
        Ok(files)
    }

    /// Whether it is a Takeout in an unknown language, and nobody has said what its labels mean.
    pub fn needs_label_rules(&self) -> bool {
        self.is_takeout && self.label_rules.is_empty() && !self.labels().knows_language()
    }

    /// What a person should know before the import begins.
    pub fn notes(&self) -> Vec<String> {
        let labels = if self.is_takeout { self.labels().about_own() } else { None };
        self.notes.iter().cloned().chain(labels).collect()
    }

    fn mboxes(&self) -> impl Iterator<Item = File> {
        let mboxes = self.files.iter().filter(|file| file.kind == MailFileKind::Mbox);
        mboxes.filter_map(|file| File::open(&file.path).ok())
    }

    /// Replaces the settings files of a Takeout by notes. They are told by their endings, because their folder's name
    /// depends on the language.
    fn set_takeout_settings_aside(&mut self) {
        let is_takeout = self
            .mboxes()
            .flat_map(|file| MboxReader::new(BufReader::new(file)).take(FIRST_MESSAGES))
            .any(|read| read.is_ok_and(|found| labels_of(&found.message.bytes).is_some()));
        self.is_takeout = is_takeout;

        let is_setting = |file: &mut MailFile| {
            is_takeout
                && matches!(file.kind, MailFileKind::Other(_))
                && file.path.extension().is_some_and(|end| end == "json" || end == "xml" || end == "html")
        };
        for file in self.files.extract_if(.., is_setting) {
            self.notes.push(format!("{}: Google's settings aren't imported", file.path.display()));
        }
    }

    /// `path` has the names of the mail folder that the directory stands for. Single messages that are in none go to
    /// the folder `loose`.
    fn scan_folder(&mut self, directory: &Path, path: &FolderNames, loose: &str) -> io::Result<()> {
        if path.real.len() > DEPTH_MAX {
            return Err(io::Error::other("its folders are nested too deeply"));
        }
        if !self.visited.insert(fs::canonicalize(directory)?) {
            return Ok(());
        }

        let is_maildir = is_maildir(directory);
        self.is_gmail |= path.real.iter().any(|name| folder_name::is_gmail_parent(name));
        if is_maildir {
            self.empty_folders.push(folder_name::from_path(&path.real));
            if matches!(self.indexes.load(directory), Some(Ok(_))) {
                let place = directory.display();
                self.notes.push(format!("{place}: Thunderbird's flags are read only for mbox files"));
            }
            self.add(directory, path, MailFileKind::Maildir);
        }

        let mut names =
            fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        names.sort();
        for name in names {
            let inner = directory.join(&name);
            let name = name.to_string_lossy().into_owned();
            if !inner.is_dir() {
                self.scan_file(&inner, &name, path, loose);
                continue;
            }

            let is_index =
                name == "__MACOSX" || name.ends_with(".mozmsgs") || name.starts_with("courierimap");
            if is_index || (is_maildir && ["cur", "new", "tmp"].contains(&name.as_str())) {
                continue;
            }

            let below = match name.strip_prefix('.') {
                Some(dotted) => dotted
                    .split('.')
                    .map(|level| unescape_folder(&folder_name::decode(level)))
                    .fold(path.clone(), FolderNames::with),
                None if name == "Maildir" => path.clone(),
                None => path.with_file(&inner, &name, &mut self.indexes),
            };
            if let Err(e) = self.scan_folder(&inner, &below, loose) {
                self.add(&inner, &below, MailFileKind::Other(e.to_string()));
            }
        }
        Ok(())
    }

    fn scan_file(&mut self, file: &Path, name: &str, path: &FolderNames, loose: &str) {
        if let Some(stem) = name.strip_suffix(".msf")
            && !name.starts_with('.')
        {
            self.scan_index(&file.with_file_name(stem), stem, path);
        }

        let is_index = INDEX_ENDS.iter().any(|end| name.ends_with(end))
            || INDEX_STARTS.iter().any(|start| name.starts_with(start));
        // Apple Mail exports a folder as NAME.mbox/mbox.
        let named = if name == "mbox" { path.clone() } else { path.with_file(file, name, &mut self.indexes) };
        match kind(file, name).unwrap_or_else(|e| Some(MailFileKind::Other(e.to_string()))) {
            Some(MailFileKind::Mbox) => {
                self.indexes.load(file);
                self.add(file, &named, MailFileKind::Mbox);
            }
            _ if is_index && !is_eml(name) => {}
            None => self.empty_folders.push(folder_name::from_path(&named.real)),
            Some(kind) if path.real.is_empty() => self.add(file, &path.clone().with(loose.to_owned()), kind),
            Some(kind) => self.add(file, path, kind),
        }
    }

    /// Finds a folder of which Thunderbird has only the index.
    fn scan_index(&mut self, mbox: &Path, name: &str, path: &FolderNames) {
        if fs::metadata(mbox).is_ok_and(|about| about.is_dir() || about.len() > 0) {
            return;
        }

        let named = path.with_file(mbox, name, &mut self.indexes);
        match self.indexes.load(mbox) {
            None => {}
            Some(Ok(index)) if !index.is_of_imap() => {}
            Some(Ok(index)) if !index.has_messages() => {
                self.empty_folders.push(folder_name::from_path(&named.real))
            }
            Some(_) => self.add(mbox, &named, MailFileKind::NotDownloaded),
        }
    }

    fn add(&mut self, file: &Path, path: &FolderNames, kind: MailFileKind) {
        let folder = folder_name::from_path(&path.real);
        let former_folder = Some(folder_name::from_path(&path.former)).filter(|former| *former != folder);
        self.files.push(MailFile { path: file.to_owned(), folder, former_folder, kind });
    }
}

fn plain_name(name: &str) -> String {
    [".sbd", ".mbox", ".mbx"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name).to_owned()
}

fn is_eml(name: &str) -> bool {
    name.to_lowercase().ends_with(".eml") && !name.starts_with("._")
}

/// Tells a file's kind from its first bytes. Returns `None` for an mbox without messages.
fn kind(file: &Path, name: &str) -> io::Result<Option<MailFileKind>> {
    if !fs::metadata(file)?.is_file() {
        return Err(io::Error::other("it is no ordinary file: save the mail in one first"));
    }

    let mut start = Vec::new();
    File::open(file)?.take(START_BYTES).read_to_end(&mut start)?;
    let text = without_preamble(&start);
    if text.is_empty() && !is_eml(name) {
        return Ok(None);
    }
    if text.starts_with(b"From ") && !has_only_carriage_returns(text) {
        return Ok(Some(if is_eml(name) { MailFileKind::Single } else { MailFileKind::Mbox }));
    }

    let unpacked = read_unpacked(&File::open(file)?, START_BYTES)?;
    let text = without_preamble(&unpacked);
    Ok(Some(match NotAMessage::of(&unpacked) {
        _ if is_message(text) => MailFileKind::Single,
        // Reading it gives the hint.
        NotAMessage::Encrypted => MailFileKind::Single,
        NotAMessage::Unknown if text.starts_with(b"From ") => {
            MailFileKind::Other(NotAMessage::Archive.to_string())
        }
        reason => MailFileKind::Other(reason.to_string()),
    }))
}
