//! `thermidor home-yaml`: prints the home.yaml that was applied last, or writes it out with all that `apply` has read.

mod common_versions;
pub(super) mod local_files;
pub(super) mod source_tree;

use super::apply::{self, Proposal};
use super::arguments::refused;
use crate::standard_streams::{quietly, write_output};
use clap::Args;
use local_files::{LocalFiles, Standing};
use source_tree::SourceTree;
use std::path::{Path, PathBuf};
use thermidor_api::sources::SourceFiles;
use thermidor_api::{CommandError, client, request};
use thermidor_app_data::context_files::ContextFiles;
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::spec::is_sealed_text;
use thermidor_model::state::Declared;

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
    let state: State = client::ask(paths, request::State)?;
    let declared = declared(&state)?;
    if let Some(file) = &args.update {
        update(paths, &state, &if file.is_dir() { file.join("home.yaml") } else { file.clone() })?;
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
    match crate::checks::is_witness(paths) {
        true => {
            Err(CommandError::new("a witness can't open the home's files")
                .with_hint("run this on a radiator"))
        }
        false => Ok(()),
    }
}

/// Returns whether all edits are still in their files.
pub fn update(paths: &Paths, state: &State, file: &Path) -> Result<bool, CommandError> {
    ensure_no_witness(paths)?;
    let is_clean = LocalFiles::of(paths, state, file)?.update()?;
    apply::note_applied(paths, file, &declared(state)?.text);
    Ok(is_clean)
}

pub fn declared(state: &State) -> Result<&Declared, CommandError> {
    state.declared.as_ref().ok_or_else(|| {
        CommandError::new("no home.yaml was applied yet").with_hint(
            "`thermidor add mail` writes and applies the first one, `thermidor apply home.yaml` one of yours",
        )
    })
}

/// Returns the path of home.yaml.
fn write_tree(paths: &Paths, state: &State, folder: &Path) -> Result<PathBuf, CommandError> {
    let sources = apply::kept_sources(paths, state)?.unwrap_or_else(|| {
        eprintln!(
            "warning: an earlier version has applied home.yaml, and has kept no Compose files or env files. The next \
             `thermidor apply` keeps them"
        );
        SourceFiles { name: "home.yaml".into(), ..SourceFiles::default() }
    });
    let file = tree(paths, state, &sources)?.write(folder).map_err(refused)?;
    apply::note_applied(paths, &file, &declared(state)?.text);
    Ok(file)
}

/// The same for a scratch folder. Files with absolute paths are read in their places, so those must be up to date.
pub fn write_scratch(paths: &Paths, state: &State, scratch: &Path) -> Result<PathBuf, CommandError> {
    LocalFiles::of(paths, state, &scratch.join("home/home.yaml"))?.replace_unedited()?;
    write_tree(paths, state, &scratch.join("home"))
}

fn tree<'a>(paths: &Paths, state: &State, sources: &'a SourceFiles) -> Result<SourceTree<'a>, CommandError> {
    let packed = |hash: &str| match state.contexts.get(hash) {
        Some(bytes) => Some(bytes.to_vec()),
        None => ContextFiles::of(paths).read(hash),
    };
    SourceTree::of(declared(state)?, sources, &packed).map_err(refused)
}

/// The file that was applied last, if it is on this machine and has no edits of its own. It may be out of date.
pub fn own_file(paths: &Paths, state: &State) -> Result<Option<PathBuf>, CommandError> {
    let kept =
        apply::kept_sources(paths, state)?.map(|sources| Path::new(&sources.folder).join(sources.name));
    kept.map_or(Ok(None), |file| if_unedited(paths, state, file))
}

/// The same for the home.yaml in the working folder, if it was ever applied or updated.
pub fn file_here(paths: &Paths, state: &State) -> Result<Option<PathBuf>, CommandError> {
    let known = common_versions::CommonVersions::load(paths, state);
    let file = local_files::whole(Path::new("home.yaml")).ok().filter(|it| known.texts.contains_key(it));
    file.map_or(Ok(None), |file| if_unedited(paths, state, file))
}

fn if_unedited(paths: &Paths, state: &State, file: PathBuf) -> Result<Option<PathBuf>, CommandError> {
    let (declared, Ok(text)) = (declared(state)?, apply::read(&file)) else { return Ok(None) };
    let files = LocalFiles::of(paths, state, &file)?;
    let is_unedited = files.merged(&text).is_some_and(|text| text == declared.text);
    Ok((is_unedited && files.those(&[Standing::BothChanged, Standing::Unknown]).is_empty()).then_some(file))
}

/// Writes the home's files into a scratch folder, and makes theirs the working folder, so that messages have short paths.
/// Returns the name of home.yaml too. Fails with `hint` if applying them would change something.
pub fn enter_copy(
    paths: &Paths,
    state: &State,
    hint: &str,
) -> Result<(tempfile::TempDir, PathBuf), CommandError> {
    let scratch = tempfile::Builder::new().prefix("edit-").tempdir_in(&paths.run).map_err(refused)?;
    let written = write_scratch(paths, state, scratch.path())?;
    std::env::set_current_dir(written.parent().unwrap_or(scratch.path())).map_err(refused)?;
    let (file, text) =
        (PathBuf::from(written.file_name().unwrap_or_default()), declared(state)?.text.clone());
    if !quietly(|| Proposal::of(paths, &file, text, true))
        .is_ok_and(|proposal| proposal.difference.is_empty())
    {
        return Err(CommandError::new(
            "the home's copy of its files would change more than you have asked for",
        )
        .with_hint(hint));
    }
    Ok((scratch, file))
}

fn write_out(paths: &Paths, state: &State, folder: &Path) -> Result<(), CommandError> {
    let file = write_tree(paths, state, folder)?;
    println!("{}", file.display());

    let unfit = |why: CommandError| {
        CommandError::new(format!("the files are written, but `apply` would not take them: {}", why.text))
    };
    let proposal = Proposal::of(paths, &file, apply::read(&file)?, true).map_err(unfit)?;
    if proposal.difference.is_empty() {
        eprintln!(
            "`thermidor apply {}` changes nothing. These files have your passwords in clear.",
            file.display()
        );
    } else {
        eprint!("warning: `thermidor apply {}` would change this:\n{}", file.display(), proposal.difference);
        proposal.difference.refusals.iter().for_each(|words| eprintln!("! {words}"));
    }
    Ok(())
}
