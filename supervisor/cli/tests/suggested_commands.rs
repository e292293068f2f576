//! Every command that a message or the manual suggests is one that the program has.

use clap::CommandFactory;
use clap::error::{ContextKind, ErrorKind};
use std::fs;
use std::path::Path;
use thermidor_api::status::HomeStatus;
use thermidor_cli::Cli;
use thermidor_model::testing::{box_volume, joined, mail, serving_home};

const FOLDERS: [&str; 7] = ["backup", "docs", "examples", "model", "raft", "services", "supervisor"];

/// Stands for whatever is filled in: `{name}` in a message, `NAME` in the manual.
const FILLED_IN: &str = "filled-in";

fn texts(folder: &Path, found: &mut Vec<(String, String)>) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() && !path.ends_with("tests") {
            texts(&path, found);
        } else if path.extension().is_some_and(|end| ["rs", "md", "yaml"].iter().any(|it| end == *it)) {
            let text = fs::read_to_string(&path).unwrap();
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let code = product.lines().filter(|line| !line.trim_start().starts_with("//"));
            found.push((path.display().to_string(), code.collect::<Vec<_>>().join("\n")));
        }
    }
}

/// Why the words between two backticks are no command. They may lack arguments, as in "see `thermidor move`".
fn fault(suggested: &str) -> Option<String> {
    let words = suggested.split_whitespace().filter(|word| *word != "\\");
    let words = words.take_while(|word| !word.starts_with(['|', '>', '<', '&', '[', '…']) && *word != "...");
    let is_filled_in = |word: &str| word.contains('{') || word.starts_with(char::is_uppercase);
    let mut line = Vec::new();
    for word in words {
        let known = word.split('{').next().filter(|start| start.starts_with("--") || *start == "thermidor");
        line.push(known.unwrap_or(if is_filled_in(word) { FILLED_IN } else { word }));
    }
    let error = Cli::command().try_get_matches_from(line).err()?;
    let about = [ContextKind::InvalidSubcommand, ContextKind::InvalidArg, ContextKind::InvalidValue];
    let is_unknown = about.iter().filter_map(|kind| error.get(*kind)).map(ToString::to_string);
    let is_unknown = is_unknown.into_iter().any(|word| word.is_empty() || word == FILLED_IN);
    let is_wrong = matches!(
        error.kind(),
        ErrorKind::InvalidSubcommand
            | ErrorKind::UnknownArgument
            | ErrorKind::InvalidValue
            | ErrorKind::ValueValidation
    );
    (is_wrong && !is_unknown).then(|| error.to_string().lines().next().unwrap_or_default().to_owned())
}

#[test]
fn every_suggested_command_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut all = Vec::new();
    FOLDERS.iter().for_each(|folder| texts(&root.join(folder), &mut all));
    let mut suggested = std::collections::BTreeMap::new();
    for (path, text) in &all {
        let commands = text.split('`').filter(|part| part.starts_with("thermidor ") && !part.contains('"'));
        suggested.extend(commands.map(|command| (command, path)));
    }
    assert!(suggested.len() > 200, "only {} were found", suggested.len());
    let wrong =
        suggested.iter().filter_map(|(line, path)| Some(format!("{path}: `{line}`: {}", fault(line)?)));
    let wrong: Vec<String> = wrong.collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_wrong_one_would_be_seen() {
    for wrong in ["thermidor mode warm", "thermidor stats", "thermidor update {name} --revert"] {
        assert!(fault(wrong).is_some(), "{wrong}");
    }
    assert_eq!(fault("thermidor restore {service} --from FRIEND"), None);
}

/// A problem's command is copied from between the backticks of its hint, so the first test has seen each. This one fills
/// some in.
#[test]
fn the_commands_of_problems_can_be_run() {
    let mut state = serving_home(3, 1);
    state.overrides.stopped.insert(mail());
    let volume = state.volumes.get_mut(&box_volume()).unwrap();
    (volume.active, volume.in_sync) = (None, [1, 2].into());
    let mut problems = [&state, &joined(1)].map(|state| HomeStatus::of(state, None).problems).concat();
    problems.push(state.unknown_volume(&"bx".parse().unwrap()).problem());
    let commands: Vec<String> = problems.into_iter().filter_map(|problem| problem.command).collect();
    assert_eq!(commands, ["thermidor service start mail", "thermidor add mail", "thermidor volume ls"]);
    for command in commands {
        Cli::command().try_get_matches_from(command.split(' ')).unwrap();
    }
}
