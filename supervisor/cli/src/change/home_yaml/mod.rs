//! `thermidor home-yaml`: prints the home.yaml that was applied last, or writes it out with all that `apply` has read.

pub(crate) mod borrowed_files;
mod common_versions;
pub(crate) mod local_files;
pub mod replaced_versions;
pub(crate) mod source_tree;

use super::apply::{self, Proposal};
use crate::arguments::refused;
use crate::standard_streams::{quietly, write_output};
use clap::Args;
use local_files::{LocalFiles, is_current};
use source_tree::SourceTree;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_api::sources::SourceFiles;
use thermidor_api::{CommandError, client, request};
use thermidor_app_data::context_files::ContextFiles;
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::spec::is_sealed_text;
use thermidor_model::state::Declared;

/// How long this radiator may take to receive a declaration that the leader has accepted, and how often it is polled.
const REVISION_TIMEOUT: Duration = Duration::from_secs(10);
const REVISION_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub struct HomeYamlArgs {
    /// Write it into this new folder instead, with the Compose files, env files and all else that `apply` has read. A
    /// file that is named by an absolute path goes back there, unless one is there already.
    #[arg(long, value_name = "FOLDER")]
    to: Option<PathBuf>,
    /// Bring this home.yaml and its projects up to date instead. Edits that you have not applied yet are kept, and
    /// missing files are added.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "home.yaml", conflicts_with = "to")]
    update: Option<PathBuf>,
}

pub fn main(paths: &Paths, args: &HomeYamlArgs) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let declared = declared(&state)?;

    if let Some(file) = &args.update {
        ensure_no_witness(paths)?;
        let file = if file.is_dir() { file.join("home.yaml") } else { file.clone() };
        LocalFiles::of(&HomeCopy::of(paths, &state)?, &file)?.update(true)?;
        eprintln!("The files have all changes of the home. Keep those with passwords out of git.");
        return Ok(());
    }

    match &args.to {
        Some(folder) => write_out(paths, &state, folder),
        None => {
            if is_sealed_text(&declared.text) {
                eprintln!(
                    "warning: a witness lacks the values of the variables: run this on a radiator to get them"
                );
            }
            write_output(declared.text.as_bytes());
            Ok(())
        }
    }
}

pub fn ensure_no_witness(paths: &Paths) -> Result<(), CommandError> {
    if crate::every_day::checks::is_witness(paths) {
        Err(CommandError::new("a witness can't open the home's files").with_hint("run this on a radiator"))
    } else {
        Ok(())
    }
}

/// Records that the home has got this text, and the files around it, from `file`.
pub fn record_applied(paths: &Paths, file: &Path, text: &str) {
    record_revision(paths, file, text, 0);
}

/// Like [`record_applied`], for a declaration that has only just become `revision`.
pub fn record_revision(paths: &Paths, file: &Path, text: &str, revision: u64) {
    let recorded = wait_for_revision(revision, || client::call(paths, request::State)).and_then(|state| {
        if is_current(paths, &state, file) {
            return Ok(());
        }
        LocalFiles::of(&HomeCopy::of(paths, &state)?, file)?.record(text)
    });
    recorded.unwrap_or_else(warn_of_unrecorded);
}

/// Returns the state once it has that revision. The leader responds before this radiator has received a declaration.
/// A record of the state from before would make the file's next edit look like a clash with the home.
fn wait_for_revision(
    revision: u64,
    mut fetch: impl FnMut() -> Result<State, CommandError>,
) -> Result<State, CommandError> {
    let deadline = Instant::now() + REVISION_TIMEOUT;
    while Instant::now() < deadline {
        let state = fetch()?;
        if state.declared.as_ref().is_some_and(|declared| declared.revision >= revision) {
            return Ok(state);
        }
        std::thread::sleep(REVISION_POLL_INTERVAL);
    }
    Err(CommandError::new(
        "this radiator has not heard of the change yet, so run `thermidor home-yaml --update` before your next edit",
    ))
}

fn warn_of_unrecorded(error: CommandError) {
    eprintln!("warning: can't note which files are the home's: {}", error.text);
}

pub fn declared(state: &State) -> Result<&Declared, CommandError> {
    state.declared.as_ref().ok_or_else(|| {
        CommandError::new("no home.yaml was applied yet").with_hint(
            "`thermidor add mail` writes and applies the first one, `thermidor apply home.yaml` one of yours",
        )
    })
}

fn tree(paths: &Paths, state: &State, sources: &SourceFiles) -> Result<SourceTree, CommandError> {
    let packed = |hash: &str| match state.contexts.get(hash) {
        Some(bytes) => Some(bytes.to_vec()),
        None => ContextFiles::of(paths).read(hash),
    };
    SourceTree::of(declared(state)?, sources, &packed).map_err(CommandError::from)
}

/// Creates a temporary folder in the run folder, which is in memory, because the home's files have passwords in clear.
pub fn scratch_folder(paths: &Paths) -> Result<tempfile::TempDir, CommandError> {
    tempfile::Builder::new().prefix("edit-").tempdir_in(&paths.run).map_err(refused)
}

/// The files that the home keeps, unpacked.
pub struct HomeCopy<'a> {
    paths: &'a Paths,
    state: &'a State,
    /// `None` on a witness, and for a declaration that an early release has applied.
    tree: Option<SourceTree>,
}

impl<'a> HomeCopy<'a> {
    pub fn of(paths: &'a Paths, state: &'a State) -> Result<Self, CommandError> {
        if state.declared.is_none() || crate::every_day::checks::is_witness(paths) {
            return Ok(Self::without_files(paths, state));
        }
        let sources = client::call(paths, request::Sources)?;
        Ok(Self { paths, state, tree: sources.map(|it| tree(paths, state, &it)).transpose()? })
    }

    pub fn without_files(paths: &'a Paths, state: &'a State) -> Self {
        Self { paths, state, tree: None }
    }

    /// Writes the files into a new folder, and returns the path of home.yaml.
    fn write(&self, folder: &Path) -> Result<PathBuf, CommandError> {
        let written = match &self.tree {
            Some(tree) => tree.write(folder),
            None => {
                // A witness gets its refusal here.
                let sources = client::call(self.paths, request::Sources)?
                    .unwrap_or_else(|| SourceFiles { name: "home.yaml".into(), ..SourceFiles::default() });
                eprintln!(
                    "warning: an earlier version has applied home.yaml, and has kept no Compose files or env files. \
                     The next `thermidor apply` keeps them"
                );
                tree(self.paths, self.state, &sources)?.write(folder)
            }
        };

        let file = written.map_err(refused)?;
        LocalFiles::of(self, &file)?.record(&declared(self.state)?.text).unwrap_or_else(warn_of_unrecorded);
        Ok(file)
    }

    /// The files with absolute paths, which a home.yaml in a scratch folder reads in their places.
    pub fn outside_of(&self, scratch: &Path) -> Result<LocalFiles<'_>, CommandError> {
        let mut files = LocalFiles::of(self, &scratch.join("home/home.yaml"))?;
        // A file that was set aside in the scratch folder would be lost with it.
        files.aside_in.clone_from(&self.paths.data);
        Ok(files)
    }

    /// Writes the files into a scratch folder, and returns the path of home.yaml.
    pub fn write_scratch(&self, scratch: &Path) -> Result<PathBuf, CommandError> {
        self.outside_of(scratch)?.catch_up()?;
        self.write(&scratch.join("home"))
    }

    /// The file that was applied last, if it is on this machine and has no edits of its own. It may be out of date.
    pub fn own_file(&self) -> Result<Option<PathBuf>, CommandError> {
        let Some(tree) = &self.tree else { return Ok(None) };
        self.if_unedited(Path::new(&tree.folder).join(&tree.name))
    }

    /// The home.yaml in the working folder, if it was ever applied or updated, and has no edits of its own.
    pub fn file_here(&self) -> Result<Option<PathBuf>, CommandError> {
        match local_files::absolute_path(Path::new("home.yaml")) {
            Ok(file) if LocalFiles::of(self, &file)?.is_tracked() => self.if_unedited(file),
            _ => Ok(None),
        }
    }

    fn if_unedited(&self, file: PathBuf) -> Result<Option<PathBuf>, CommandError> {
        let declared = declared(self.state)?;
        let Ok(text) = apply::read(&file) else { return Ok(None) };
        let files = LocalFiles::of(self, &file)?;
        let is_unedited = files.merged(&text).is_some_and(|text| text == declared.text);
        Ok((is_unedited && files.clashing().is_empty()).then_some(file))
    }

    /// Writes the files into a scratch folder, and makes theirs the working folder, so that messages have short paths.
    /// Returns the path of home.yaml too. Fails with `hint` if applying them would change something.
    pub fn enter(&self, hint: &str) -> Result<(tempfile::TempDir, PathBuf), CommandError> {
        let scratch = scratch_folder(self.paths)?;
        let Some(declared) = &self.state.declared else {
            let first = scratch.path().join("home.yaml");
            return Ok((scratch, first));
        };

        let written = self.write_scratch(scratch.path())?;
        std::env::set_current_dir(written.parent().unwrap_or(scratch.path())).map_err(refused)?;
        let file = PathBuf::from(written.file_name().unwrap_or_default());

        let unchanged = quietly(|| Proposal::of(self.paths, &file, declared.text.clone(), true));
        if !unchanged.is_ok_and(|proposal| proposal.difference.is_empty()) {
            return Err(refused("the home's copy of its files would change more than you have asked for")
                .with_hint(hint));
        }
        Ok((scratch, file))
    }
}

fn write_out(paths: &Paths, state: &State, folder: &Path) -> Result<(), CommandError> {
    let file = HomeCopy::of(paths, state)?.write(folder)?;
    println!("{}", file.display());

    let with_context =
        |error: CommandError| error.context("the files are written, but `apply` would not take them");
    let proposal = Proposal::of(paths, &file, apply::read(&file)?, true).map_err(with_context)?;
    if proposal.difference.is_empty() {
        eprintln!(
            "`thermidor apply {}` changes nothing. These files have your passwords in clear.",
            file.display()
        );
    } else {
        eprint!("warning: `thermidor apply {}` would change this:\n{}", file.display(), proposal.difference);
        proposal.difference.refusals.iter().for_each(|refusal| eprintln!("! {refusal}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_apply_is_recorded_only_against_a_state_that_has_it() {
        let before = thermidor_model::testing::home_of(1);
        let mut after = before.clone();
        let revision = declared(&before).unwrap().revision + 1;
        after.declared.as_mut().unwrap().revision = revision;

        let mut states = [before.clone(), before, after].into_iter();
        let state = wait_for_revision(revision, || Ok(states.next().unwrap())).unwrap();
        assert_eq!(declared(&state).unwrap().revision, revision);
    }
}
