//! `thermidor home-yaml`: prints the home.yaml that was applied last, or writes it out with all that `apply` has read.

pub(super) mod source_tree;

use super::apply::{self, Proposal};
use super::arguments::refused;
use crate::standard_streams::write_output;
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
