//! `thermidor home-yaml`: prints the home.yaml that was applied last, or writes it out with all that `apply` has read.

pub(super) mod source_tree;

use super::apply::{self, Proposal};
use super::arguments::refused;
use crate::standard_streams::{quietly, write_output};
use clap::Args;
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
}

pub fn main(paths: &Paths, args: &HomeYamlArgs) -> Result<(), CommandError> {
    let state: State = client::ask(paths, request::State)?;
    let declared = declared(&state)?;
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

pub fn declared(state: &State) -> Result<&Declared, CommandError> {
    state.declared.as_ref().ok_or_else(|| {
        CommandError::new("no home.yaml was applied yet").with_hint(
            "`thermidor add mail` writes and applies the first one, `thermidor apply home.yaml` one of yours",
        )
    })
}

/// Returns the path of home.yaml.
pub fn write_tree(paths: &Paths, state: &State, folder: &Path) -> Result<PathBuf, CommandError> {
    let sources = apply::kept_sources(paths, state)?.unwrap_or_else(|| {
        eprintln!(
            "warning: an earlier version has applied home.yaml, and has kept no Compose files or env files. The next \
             `thermidor apply` keeps them"
        );
        SourceFiles { name: "home.yaml".into(), ..SourceFiles::default() }
    });
    let packed = |hash: &str| match state.contexts.get(hash) {
        Some(bytes) => Some(bytes.to_vec()),
        None => ContextFiles::of(paths).read(hash),
    };
    let tree = SourceTree::of(declared(state)?, &sources, &packed).map_err(refused)?;
    tree.write(folder).map_err(refused)
}

/// The file that was applied last, if it is on this machine and unchanged.
pub fn own_file(paths: &Paths, state: &State) -> Result<Option<PathBuf>, CommandError> {
    let declared = declared(state)?;
    let kept =
        apply::kept_sources(paths, state)?.map(|sources| Path::new(&sources.folder).join(sources.name));
    Ok(kept.filter(|file| apply::read(file).is_ok_and(|text| text == declared.text)))
}

/// Writes the home's files into a scratch folder, and makes theirs the working folder, so that messages have short paths.
/// Returns the name of home.yaml too. Fails with `hint` if applying them would change something.
pub fn enter_copy(
    paths: &Paths,
    state: &State,
    hint: &str,
) -> Result<(tempfile::TempDir, PathBuf), CommandError> {
    let scratch = tempfile::Builder::new().prefix("edit-").tempdir_in(&paths.run).map_err(refused)?;
    let written = write_tree(paths, state, &scratch.path().join("home"))?;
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
