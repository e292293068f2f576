//! Compares the help of the program and of every command with the files in `tests/help/`, so that a review shows each
//! change of its text. `UPDATE_EXPECT=1 make t CRATE=supervisor FILTER=help` writes the files again.

use crate::snapshot::{self, difference};
use clap::{Command, CommandFactory};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};
use thermidor_cli::Cli;

/// What `thermidor PATH --help` prints.
fn help(path: &[&str]) -> String {
    let line = ["thermidor"].iter().chain(path).chain(&["--help"]);
    let printed = thermidor_cli::help::command().term_width(80).try_get_matches_from(line).unwrap_err();
    format!("$ thermidor {}\n{printed}", [path, &["--help"]].concat().join(" "))
}

/// Collects the help of a command and of all commands below it, except hidden ones.
fn collect_helps<'a>(command: &'a Command, path: &mut Vec<&'a str>, found: &mut Vec<String>) {
    found.push(help(path));
    for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
        path.push(below.get_name());
        collect_helps(below, path, found);
        path.pop();
    }
}

/// The expected text of each file: one for the program, and one for each command with the commands below it.
fn expected() -> BTreeMap<PathBuf, String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/help");
    let program = Cli::command();
    let mut files = BTreeMap::from([(folder.join("thermidor.txt"), help(&[]))]);
    for command in program.get_subcommands().filter(|command| !command.is_hide_set()) {
        let mut found = Vec::new();
        collect_helps(command, &mut vec![command.get_name()], &mut found);
        files.insert(folder.join(format!("{}.txt", command.get_name())), found.join("\n"));
    }
    files
}

#[test]
fn the_help_of_every_command_is_as_in_its_file() {
    let expected = expected();
    let folder = expected.keys().next().unwrap().parent().unwrap();
    if env::var_os("UPDATE_EXPECT").is_some() {
        fs::remove_dir_all(folder).ok();
    }

    let mut differences = snapshot::compare(&expected);
    for file in fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path()) {
        if !expected.contains_key(&file) {
            differences += &format!("{}\nno such command\n\n", file.display());
        }
    }

    assert!(
        differences.is_empty(),
        "{differences}If these changes are intended, run this test with UPDATE_EXPECT=1."
    );
}

/// Every command, option and argument that users see is explained.
#[test]
fn everything_has_a_help() {
    fn collect_undocumented(command: &Command, path: &str, found: &mut Vec<String>) {
        if command.get_about().is_none() {
            found.push(path.to_owned());
        }

        let arguments = command.get_arguments().filter(|argument| !argument.is_hide_set());
        let undocumented = arguments.filter(|argument| argument.get_help().is_none());
        found.extend(undocumented.map(|argument| format!("{path} {}", argument.get_id())));
        for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
            collect_undocumented(below, &format!("{path} {}", below.get_name()), found);
        }
    }

    let mut found = Vec::new();
    collect_undocumented(&Cli::command(), "thermidor", &mut found);
    assert_eq!(found, Vec::<String>::new());
}

#[test]
fn a_difference_is_the_lines_that_changed() {
    assert_eq!(difference("a\nb\nc\nd\n", "a\nB\nc\nd\n"), "@@ line 2 @@\n-b\n+B\n");
    assert_eq!(difference("", "a\n"), "@@ line 1 @@\n+a\n");
    assert_eq!(difference("a\na\n", "a\n"), "@@ line 2 @@\n-a\n");
}
