//! The files around a home.yaml on this machine, compared with the home's copy, which is the truth.

use super::HomeCopy;
use super::borrowed_files::{BorrowedFiles, is_missing};
use super::common_versions::{CommonVersions, hash, line_hashes};
use super::replaced_versions::{HOME_FILE, version_hash};
use super::source_tree::{SourceTree, TreeEntry, cleaned};
use crate::arguments::refused;
use crate::change::add::draft::Draft;
use crate::change::apply;
use crate::console::question::ensure_confirmed;
use crate::every_day::checks::is_witness;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use thermidor_api::CommandError;
use thermidor_app_data::archive::EntryBody;
use thermidor_app_data::origins::resolve;
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::spec::SHELL_FILE;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FileStatus {
    Same,
    /// Only this machine's version has changed.
    Edited,
    Deleted,
    /// Only the home's version has changed.
    Behind,
    NeverHere,
    BothChanged,
    /// The file differs, and nothing is known of its past.
    Unknown,
}

pub struct LocalFiles<'a> {
    paths: &'a Paths,
    state: &'a State,
    /// The absolute path of home.yaml.
    file: PathBuf,
    /// What the home keeps beside home.yaml, by its place on this machine.
    entries: BTreeMap<PathBuf, &'a TreeEntry>,
    tree: Option<&'a SourceTree>,
    /// The folder that gets the copies of files that are replaced.
    pub(super) aside_in: PathBuf,
    known: CommonVersions,
}

pub fn absolute_path(path: &Path) -> Result<PathBuf, CommandError> {
    std::path::absolute(path).map(|path| cleaned(&path)).map_err(refused)
}

fn write_error(path: &Path) -> impl Fn(std::io::Error) -> CommandError {
    move |e| CommandError::new(format!("can't write {}: {e}", path.display()))
}

/// The folders of the home's apps.
fn projects(state: &State, file: &Path) -> Vec<PathBuf> {
    let apps =
        state.spec().into_iter().flat_map(|spec| spec.services.values()).filter_map(|it| it.app.as_ref());
    apps.filter_map(|app| absolute_path(&resolve(file.parent()?, &app.folder)).ok()).collect()
}

pub fn missing_projects(state: &State, file: &Path) -> Vec<PathBuf> {
    projects(state, file).into_iter().filter(|folder| is_missing(folder)).collect()
}

const FORGOTTEN_AFTER_MS: u64 = 30 * 24 * 3_600_000;

/// Whether a file is older than the last `apply`, or `None` if that is unknown. Earlier releases forgot an apply after
/// a month, so without a record a file of the last month counts as newer.
pub fn predates_last_apply(state: &State, file: &Path) -> Option<bool> {
    let modified = file.metadata().ok()?.modified().ok()?;
    let predates = |at_ms| modified < UNIX_EPOCH + Duration::from_millis(at_ms);
    match state.applied_ms {
        Some(applied_ms) => Some(predates(applied_ms)),
        None => (!predates(unix_ms().saturating_sub(FORGOTTEN_AFTER_MS))).then_some(false),
    }
}

pub fn lacking_lines(own: &str, home_text: &str) -> usize {
    let own = BTreeSet::from_iter(own.lines().map(str::trim));
    home_text.lines().filter(|line| !own.contains(line.trim())).count()
}

/// Returns the revision at which these files were last found up to date, without reading any of them.
pub fn known_revision(paths: &Paths, state: &State, file: &Path) -> Option<u64> {
    CommonVersions::load(paths, state).revisions.remove(&absolute_path(file).ok()?)
}

/// Whether the home has not changed since these files were last found up to date.
pub fn is_current(paths: &Paths, state: &State, file: &Path) -> bool {
    known_revision(paths, state, file) == state.declared.as_ref().map(|it| it.revision)
}

impl<'a> LocalFiles<'a> {
    pub fn of(copy: &'a HomeCopy<'_>, file: &Path) -> Result<Self, CommandError> {
        let paths = copy.paths;
        let state = copy.state;
        let file = absolute_path(file)?;
        let mut entries = BTreeMap::new();
        if let Some(tree) = &copy.tree {
            let others = tree.entries.iter().filter(|(path, _)| path.as_path() != Path::new(&tree.name));
            entries.extend(others.map(|(path, entry)| (cleaned(&file.with_file_name(path)), entry)));
            entries.remove(&file);
        }

        let aside_in = file.with_file_name("");
        let known = CommonVersions::load(paths, state);
        Ok(Self { paths, state, file, entries, tree: copy.tree.as_ref(), aside_in, known })
    }

    /// Whether this home.yaml was ever applied or updated.
    pub fn is_tracked(&self) -> bool {
        self.known.texts.contains_key(&self.file)
    }

    /// The text of home.yaml with the home's changes, if they can be merged.
    pub fn merged(&self, text: &str) -> Option<String> {
        let declared = self.state.declared.as_ref().filter(|_| !is_witness(self.paths))?;
        self.known.merged(&self.file, text, &declared.text)
    }

    /// Whether the home has had this text of home.yaml, and has another now.
    pub fn is_replaced_text(&self, text: &str) -> bool {
        self.state.declared.as_ref().is_some_and(|declared| declared.text != text)
            && self.tree.is_some_and(|tree| tree.replaced.contains(&version_hash(Path::new(HOME_FILE), text)))
    }

    /// Whether one of the other files is a version that the home has replaced.
    fn is_replaced(&self, path: &Path) -> bool {
        let Some(tree) = self.tree.filter(|tree| !tree.replaced.is_empty()) else { return false };
        let kept_as = tree.entries.keys().find(|kept| cleaned(&self.file.with_file_name(kept)) == path);
        kept_as.is_some_and(|kept| {
            apply::read(path).is_ok_and(|own| tree.replaced.contains(&version_hash(kept, &own)))
        })
    }

    fn is_outside(&self, path: &Path) -> bool {
        !path.starts_with(self.file.with_file_name(""))
            && !projects(self.state, &self.file).iter().any(|folder| path.starts_with(folder))
    }

    /// Whether a file was edited since an earlier version applied it. Those versions recorded only home.yaml, so if
    /// the home still has that text, the other files are judged by their dates.
    fn is_edit_after_upgrade(&self, path: &Path) -> bool {
        !self.known.revisions.contains_key(&self.file)
            && self.known.texts.get(&self.file)
                == self.state.declared.as_ref().map(|it| line_hashes(&it.text)).as_ref()
            && predates_last_apply(self.state, path) == Some(false)
    }

    fn status(&self, path: &Path, entry: &TreeEntry) -> FileStatus {
        let is_as_known = |known: &String| {
            fs::read(path).is_ok_and(|it| hash(it) == *known)
                || apply::read(path).is_ok_and(|it| hash(it) == *known)
        };
        match (self.known.files.get(path), &entry.body) {
            _ if entry.is_at(path) => FileStatus::Same,
            (None, _) if is_missing(path) => FileStatus::NeverHere,
            _ if is_missing(path) => FileStatus::Deleted,
            // A link, or something of another kind, is never replaced.
            (_, EntryBody::Folder | EntryBody::Link(_)) => FileStatus::Edited,
            _ if !path.is_file() || path.is_symlink() => FileStatus::Edited,
            // The file may belong to the machine, as a certificate in /etc does.
            (None, _) if self.is_outside(path) => FileStatus::Edited,
            (None, _) if self.is_replaced(path) => FileStatus::Behind,
            (None, _) if self.is_edit_after_upgrade(path) => FileStatus::Edited,
            (None, _) => FileStatus::Unknown,
            (Some(known), EntryBody::File(bytes)) if *known == hash(&bytes[..]) => FileStatus::Edited,
            (_, EntryBody::File(bytes)) if self.known.former.get(path) == Some(&hash(&bytes[..])) => {
                FileStatus::BothChanged
            }
            (Some(known), _) if is_as_known(known) => FileStatus::Behind,
            _ => FileStatus::BothChanged,
        }
    }

    fn with_status(&self, wanted: &[FileStatus]) -> Vec<&Path> {
        let matching = self.entries.iter().filter(|(path, entry)| wanted.contains(&self.status(path, entry)));
        matching.map(|(path, _)| path.as_path()).collect()
    }

    /// Whether this text of home.yaml may lack a change of the home that can't be merged into it.
    pub fn clashes_with(&self, text: &str) -> bool {
        self.state.declared.is_some() && !is_witness(self.paths) && self.merged(text).is_none()
    }

    /// Returns the files beside home.yaml that may lack a change of the home that can't be merged into them.
    pub fn clashing(&self) -> Vec<&Path> {
        self.with_status(&[FileStatus::BothChanged, FileStatus::Unknown])
    }

    /// The files whose past is unknown, and which lack something that the home's have.
    pub fn doubtful(&self, text: &str) -> Vec<&Path> {
        let mut all = self.with_status(&[FileStatus::Unknown]);
        all.retain(|path| match (&self.entries[*path].body, apply::read(path)) {
            (EntryBody::File(bytes), Ok(own)) => {
                lacking_lines(&own, &String::from_utf8_lossy(&bytes[..])) > 0
            }
            _ => true,
        });

        let lacks_lines = self.state.declared.as_ref().is_some_and(|it| lacking_lines(text, &it.text) > 0);
        if lacks_lines && self.clashes_with(text) {
            all.push(self.file.as_path());
        }
        all
    }

    /// Sets the clashing files aside, and takes the home's.
    pub fn replace_clashing(&self, yes: bool) -> Result<(), CommandError> {
        let clashing = self.clashing();
        self.displace(&clashing, yes)?;
        clashing.into_iter().try_for_each(|path| self.replace(path))
    }

    /// Saves files that are about to be replaced, which needs consent.
    fn displace(&self, files: &[&Path], yes: bool) -> Result<(), CommandError> {
        if !files.is_empty() && !yes {
            eprintln!("These files differ from the home's, and may undo a change that was made elsewhere:");
            files.iter().for_each(|file| eprintln!("  {}", file.display()));
            let hint = "if your files are old, run `thermidor home-yaml --update`; if they are right, run `thermidor apply` in their folder";
            ensure_confirmed("Set them aside, and continue with the home's?", Some(hint))?;
        }
        self.set_aside(files, "can't be merged with the home's")
    }

    /// The files that were added elsewhere to a project that is here.
    fn added_elsewhere(&self) -> Vec<&Path> {
        let mut all = self.with_status(&[FileStatus::NeverHere]);
        let missing = missing_projects(self.state, &self.file);
        all.retain(|path| {
            self.is_tracked()
                && matches!(self.entries[*path].body, EntryBody::File(_))
                && !path.ends_with(SHELL_FILE)
                && !missing.iter().any(|it| path.starts_with(it))
        });
        all
    }

    /// The files that were deleted elsewhere, and that `apply` would take in again merely because they are here.
    fn deleted_elsewhere(&self) -> Vec<&Path> {
        let would_be_read = |path: &Path| {
            if path.file_stem().is_some_and(|it| it.as_encoded_bytes().ends_with(b"compose.override")) {
                self.entries.keys().any(|it| it.parent() == path.parent())
            } else {
                path.ancestors().skip(1).any(|it| self.entries.contains_key(it))
            }
        };

        let gone =
            self.known.files.keys().filter(|path| !self.entries.contains_key(*path) && **path != self.file);
        gone.map(PathBuf::as_path).filter(|path| would_be_read(path) && path.is_file()).collect()
    }

    /// The files that would undo a change if they were applied as they are.
    pub fn outdated(&self) -> Vec<&Path> {
        [
            self.with_status(&[FileStatus::Behind, FileStatus::BothChanged]),
            self.added_elsewhere(),
            self.deleted_elsewhere(),
        ]
        .concat()
    }

    fn replace(&self, path: &Path) -> Result<(), CommandError> {
        let entry = self.entries[path];
        if let EntryBody::File(bytes) = &entry.body {
            Draft::of(path, &bytes[..])?.save()?;
            eprintln!("Updated {} from the home's copy.", path.display());
        }
        entry.set_attributes(path).map_err(write_error(path))
    }

    /// Follows the changes that only the home has made. Files that it has deleted are set aside.
    pub fn catch_up(&self) -> Result<(), CommandError> {
        let behind = self.with_status(&[FileStatus::Behind]);
        // Somebody may have brought an old version here on purpose, and the home has only its hash.
        let brought = behind.iter().copied().filter(|path| !self.known.files.contains_key(*path));
        self.set_aside(&Vec::from_iter(brought), "is a version that the home has replaced")?;
        behind.into_iter().try_for_each(|path| self.replace(path))?;

        let added = self.added_elsewhere();
        let deleted = self.deleted_elsewhere();
        self.add(|path| added.iter().any(|it| it.starts_with(path)))?;
        self.set_aside(&deleted, "is no longer in the home's copy")?;
        deleted.into_iter().try_for_each(|path| fs::remove_file(path).map_err(write_error(path)))
    }

    /// Writes the files that are missing here and wanted.
    pub fn borrow(&self, is_wanted: impl Fn(&Path) -> bool) -> Result<BorrowedFiles, CommandError> {
        let mut borrowed = BorrowedFiles::default();
        let missing =
            Vec::from_iter(self.entries.iter().filter(|(path, _)| is_missing(path) && is_wanted(path)));
        for (path, entry) in &missing {
            borrowed.create(path, entry).map_err(write_error(path))?;
        }

        missing
            .iter()
            .rev()
            .try_for_each(|(path, entry)| entry.set_attributes(path).map_err(write_error(path)))?;
        Ok(borrowed)
    }

    /// Writes the missing and wanted files for good. Those that no app mounts belong to the owner of their folder, who
    /// may keep them in git.
    fn add(&self, is_wanted: impl Fn(&Path) -> bool) -> Result<(), CommandError> {
        for path in self.borrow(is_wanted)?.keep() {
            if self.entries.get(&path).is_none_or(|entry| entry.attributes.is_none()) {
                let above = path.with_file_name(".").metadata().map_err(write_error(&path))?;
                lchown(&path, Some(above.uid()), Some(above.gid())).map_err(write_error(&path))?;
            }
            if !path.is_dir() {
                eprintln!("Added {}.", path.display());
            }
        }
        Ok(())
    }

    /// Records that home.yaml has all of this text of the home, and which of the other files are the home's.
    pub fn record(mut self, text: &str) -> Result<(), CommandError> {
        for (path, entry) in &self.entries {
            if let EntryBody::File(bytes) = &entry.body
                && entry.is_at(path)
            {
                let new = hash(&bytes[..]);
                let old = self.known.files.insert(path.clone(), new.clone());
                if let Some(old) = old
                    && old != new
                {
                    self.known.former.insert(path.clone(), old);
                }
            }
        }

        // These files were left out on this machine, as by a .dockerignore.
        for path in Vec::from_iter(self.deleted_elsewhere().into_iter().map(PathBuf::from)) {
            self.known.files.remove(&path);
        }

        let old = self.known.texts.insert(self.file.clone(), line_hashes(text));
        if let Some(old) = old
            && old != line_hashes(text)
        {
            self.known.former.insert(self.file.clone(), old);
        }
        if let Some(declared) = &self.state.declared
            && declared.text == text
            && self.outdated().is_empty()
        {
            self.known.revisions.insert(self.file.clone(), declared.revision);
        }
        self.known.save(self.paths).map_err(write_error(&self.paths.data))
    }

    /// Brings all files up to date, and keeps edits that are not applied yet. A file whose edits can't be kept is first
    /// copied to a new folder. Returns whether all edits were kept.
    pub fn update(self, yes: bool) -> Result<bool, CommandError> {
        let file = &self.file;
        let home_text = &super::declared(self.state)?.text;
        let own = if is_missing(file) { None } else { Some(apply::read(file)?) };
        let merged = self.merged(own.as_ref().unwrap_or(home_text));
        let text = merged.as_ref().unwrap_or(home_text);

        let clashing = self.clashing();
        let mut displaced = clashing.clone();
        if merged.is_none() {
            displaced.push(file.as_path());
        }
        let is_clean = displaced.is_empty();
        self.displace(&displaced, yes)?;

        let draft = (own.as_ref() != Some(text)).then(|| Draft::of(file, text)).transpose()?;
        clashing.into_iter().try_for_each(|path| self.replace(path))?;
        self.catch_up()?;
        // Whoever applies from here has the shell's variables, which may be passwords.
        self.add(|path| !(self.is_tracked() && path.ends_with(SHELL_FILE)))?;
        if let Some(draft) = draft {
            draft.save()?;
            eprintln!("Updated {} from the home's copy.", file.display());
        }

        let mut edited = self.with_status(&[FileStatus::Edited]);
        if text != home_text {
            edited.push(file.as_path());
        }
        for path in edited {
            eprintln!("{} {}", path.display(), self.difference_reason(path));
        }

        self.record(home_text)?;
        Ok(is_clean)
    }

    /// A file outside the folders may belong to the machine, so nobody is told to delete it.
    fn difference_reason(&self, path: &Path) -> &'static str {
        if self.is_outside(path) {
            "differs from the home's. It stays as it is, because it is outside your folders."
        } else {
            "still differs from the home's, because you have changed it. To drop that change, delete the file and run this again."
        }
    }

    fn set_aside(&self, files: &[&Path], reason: &str) -> Result<(), CommandError> {
        if files.is_empty() {
            return Ok(());
        }

        let top = &self.aside_in;
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let folder = tempfile::Builder::new()
            .prefix("replaced-")
            .permissions(mode)
            .tempdir_in(top)
            .map_err(write_error(top))?
            .keep();
        // The copies may contain passwords.
        fs::write(folder.join(".gitignore"), "*\n").map_err(write_error(&folder))?;

        for file in files {
            let copy = folder.join(file.strip_prefix(top).or(file.strip_prefix("/")).map_err(refused)?);
            fs::create_dir_all(copy.with_file_name("")).map_err(write_error(&copy))?;
            fs::copy(file, &copy).map_err(write_error(&copy))?;
            fs::File::open(&copy).and_then(|file| file.sync_all()).map_err(write_error(&copy))?;
            eprintln!("warning: {} {reason}; your version is now {}", file.display(), copy.display());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::sources::SourceFiles;

    #[test]
    fn an_edit_in_the_folder_from_which_an_earlier_version_has_applied_is_no_clash() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::of(dir.path());
        let state = thermidor_model::testing::home_of(1);
        let file = dir.path().join("home.yaml");
        let env = dir.path().join(".env");
        let files = BTreeMap::from([(".env".to_owned(), "A=1".to_owned())]);
        let sources = SourceFiles { name: "home.yaml".into(), files, ..SourceFiles::default() };
        let tree = Some(crate::change::home_yaml::tree(&paths, &state, &sources).unwrap());
        let copy = HomeCopy { paths: &paths, state: &state, tree };
        let clashes = || LocalFiles::of(&copy, &file).unwrap().clashing().len();

        fs::write(&env, "A=2").unwrap();
        assert_eq!(clashes(), 1, "it may be a fresh clone of old files");
        let text = &state.declared.as_ref().unwrap().text;
        assert_eq!(LocalFiles::of(&copy, &file).unwrap().doubtful(text), [env.as_path()]);

        let record = BTreeMap::from([(&file, hash(&state.declared.as_ref().unwrap().text))]);
        fs::write(paths.data.join("applied-files.json"), serde_json::to_vec(&record).unwrap()).unwrap();
        assert_eq!(clashes(), 0);

        fs::File::open(&env).unwrap().set_modified(UNIX_EPOCH).unwrap();
        assert_eq!(clashes(), 1, "the home's version was applied later, from elsewhere");
    }

    #[test]
    fn a_script_does_not_replace_a_clashing_file_without_consent() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::of(dir.path());
        let mut state = thermidor_model::testing::home_of(1);
        state.declared.as_mut().unwrap().text = "a: 1\n".into();
        let file = dir.path().join("home.yaml");
        fs::write(&file, "a: 2\n").unwrap();
        let copy = HomeCopy::without_files(&paths, &state);

        LocalFiles::of(&copy, &file).unwrap().update(false).unwrap_err();
        assert_eq!(fs::read_to_string(&file).unwrap(), "a: 2\n");

        assert!(!LocalFiles::of(&copy, &file).unwrap().update(true).unwrap(), "it was set aside");
        assert_eq!(fs::read_to_string(&file).unwrap(), "a: 1\n");
    }

    #[test]
    fn nobody_is_told_to_delete_a_file_of_the_machine() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::of(dir.path());
        let state = thermidor_model::testing::home_of(1);
        let copy = HomeCopy { paths: &paths, state: &state, tree: None };
        let files = LocalFiles::of(&copy, &dir.path().join("home/home.yaml")).unwrap();
        let advises_deletion =
            |name: &str| files.difference_reason(&dir.path().join(name)).contains("delete");
        assert_eq!(["home/.env", "etc/cert.pem"].map(advises_deletion), [true, false]);
    }

    #[test]
    fn a_fresh_copy_of_a_replaced_version_is_outdated_and_can_be_brought_back_after_an_update() {
        use crate::change::home_yaml::replaced_versions::record_replaced;
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::of(dir.path());
        let mut state = thermidor_model::testing::home_of(1);
        state.declared.as_mut().unwrap().text = "a: 3\n".into();
        let version = |tag: u32| SourceFiles {
            name: "home.yaml".into(),
            files: [("./compose.yaml".to_owned(), format!("image: x:{tag}"))].into(),
            ..SourceFiles::default()
        };

        let mut second = version(2);
        let mut third = version(3);
        let mut again = version(3);
        record_replaced(&mut second, "a: 2\n", &version(1), "a: 1\n");
        record_replaced(&mut third, "a: 3\n", &second, "a: 2\n");
        record_replaced(&mut again, "a: 3\n", &third, "a: 3\n");
        assert_eq!(again, third, "the same files are no news");

        let tree = Some(crate::change::home_yaml::tree(&paths, &state, &third).unwrap());
        let copy = HomeCopy { paths: &paths, state: &state, tree };
        let file = dir.path().join("home.yaml");
        let compose = dir.path().join("compose.yaml");
        let files = || LocalFiles::of(&copy, &file).unwrap();

        let is_outdated = |tag: u32| {
            fs::write(&compose, format!("image: x:{tag}")).unwrap();
            !files().outdated().is_empty()
        };
        assert_eq!([4, 3, 2, 1].map(is_outdated), [false, false, true, true]);
        assert_eq!(
            ["a: 1\n", "a: 3\n", "a: 4\n"].map(|it| files().is_replaced_text(it)),
            [true, false, false]
        );

        fs::write(&file, "a: 3\n").unwrap();
        assert!(files().update(true).unwrap());
        assert!(!is_outdated(1), "now it is an edit of the present version");
    }
}
