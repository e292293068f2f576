//! The help: commands in groups, examples, what to say about a wrong word, completions and manual pages.

use crate::arguments::usage_error;
use crate::process_commands::ProcessCommand;
use crate::standard_streams::write_output;
use crate::{Cli, CliCommand};
use clap::error::{ContextKind, ErrorKind};
use clap::{Command, CommandFactory, FromArgMatches, Parser};
use std::path::PathBuf;
use thermidor_api::CommandError;
use thermidor_host::paths::DATA_DEFAULT;
use thermidor_model::spec::nearest;

/// One command line on each line. It is an example of the deepest command that it names, and of that one's parents.
const EXAMPLES: &str = include_str!("examples.txt");

/// How many examples a command with subcommands shows.
const GROUP_EXAMPLES: usize = 3;

const GROUPS: [(&str, &[&str]); 9] = [
    ("Every day", &["status", "page", "events", "logs", "top", "doctor"]),
    ("Change the home", &["edit", "add", "apply", "check", "home-yaml", "secret", "notify"]),
    ("Heat", &["target", "boost", "heat", "mode", "off", "on", "sensor", "history", "energy", "simulate"]),
    (
        "Mail and apps",
        &[
            "mail", "ps", "start", "stop", "restart", "move", "explain", "exec", "run", "cp", "update",
            "import", "export", "web", "service", "volume",
        ],
    ),
    ("Useful work", &["job", "search"]),
    ("Backups", &["friend", "backup", "restore", "kit"]),
    ("Machines", &["init", "invite", "join", "leave", "radiator", "upgrade", "system"]),
    ("Emergencies", &["rescue", "recover", "resume"]),
    ("More", &["demo", "schema", "completions", "man", "version"]),
];

/// Words that people know from other programs.
const NEAR_MISSES: [(&[&str], &str); 6] = [
    (&["up", "deploy"], "`thermidor apply` applies home.yaml"),
    (&["down"], "`thermidor stop SERVICE` stops a service"),
    (
        &["rm", "remove", "delete", "uninstall"],
        "to remove a service, delete it from home.yaml with `thermidor edit`",
    ),
    (&["config", "configure", "settings"], "`thermidor edit` opens home.yaml"),
    (&["nodes", "radiators", "machines"], "`thermidor radiator ls` lists the radiators"),
    (&["apps", "services"], "`thermidor ps` lists the services"),
];

/// Returns the program's definition with its whole help.
pub fn command() -> Command {
    let plain = with_examples(Cli::command(), "thermidor");
    let list = |(title, names): (&str, &[&str])| {
        let commands = names.iter().filter_map(|name| plain.find_subcommand(name));
        let lines = commands.map(|command| format!("  {:<12} {}\n", command.get_name(), summary(command)));
        format!("{title}:\n{}\n", lines.collect::<String>())
    };
    let groups: String = GROUPS.into_iter().map(list).collect();

    plain.before_help(groups.trim_end().to_owned()).help_template(
        "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}Options:\n{options}{after-help}",
    )
}

/// Returns a command's description, which is one short line; the details are in the paragraphs after it.
fn summary(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

fn with_examples(command: Command, path: &str) -> Command {
    let is_meant =
        |line: &&str| line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let shown = if command.has_subcommands() { GROUP_EXAMPLES } else { usize::MAX };
    let examples: String =
        EXAMPLES.lines().filter(is_meant).take(shown).map(|line| format!("\n  {line}")).collect();

    let command = command.mut_subcommands(|below| {
        let path = format!("{path} {}", below.get_name());
        with_examples(below, &path)
    });
    if examples.is_empty() { command } else { command.after_help(format!("Examples:{examples}")) }
}

/// Reads the program's arguments. It ends the program for the help and for wrong usage, as clap does.
pub fn read_arguments() -> Result<Cli, CommandError> {
    if let Ok(process) = ProcessCli::try_parse() {
        return Ok(process.into());
    }

    // The help is put together only if it may be shown.
    let matches = Cli::command().try_get_matches().or_else(|_| command().try_get_matches());
    let parsed = matches.and_then(|matches| Cli::from_arg_matches(&matches));
    parsed.map_err(|error| {
        let first = std::env::args_os().skip(1).find(|word| command().find_subcommand(word).is_some());
        match error.get(ContextKind::InvalidSubcommand) {
            Some(word) if error.kind() == ErrorKind::InvalidSubcommand && first.is_none() => {
                unknown_command(&word.to_string())
            }
            _ => error.exit(),
        }
    })
}

/// The part of [`Cli`] that starts a radiator's processes. The parser of all commands would leave each of them with a
/// megabyte of heap and stack. Help and errors always come from that one.
#[derive(Debug, Parser)]
#[command(name = "thermidor", version, propagate_version = true)]
struct ProcessCli {
    #[arg(long, global = true, env = "THERMIDOR_DATA", default_value = DATA_DEFAULT)]
    data: PathBuf,
    #[command(subcommand)]
    process: ProcessCommand,
}

impl From<ProcessCli> for Cli {
    fn from(parsed: ProcessCli) -> Self {
        Self { data: parsed.data, verb: CliCommand::Process(parsed.process) }
    }
}

/// Returns the error for an unknown command. clap's own would suggest hidden commands, and any that begins alike.
fn unknown_command(word: &str) -> CommandError {
    let known =
        NEAR_MISSES.iter().find(|(words, _)| words.contains(&word)).map(|(_, hint)| (*hint).to_owned());
    let near = || nearest(word, GROUPS.iter().flat_map(|(_, names)| *names).copied());
    let hint = known.or_else(|| near().map(|name| format!("did you mean `thermidor {name}`?")));
    let unknown = usage_error(format!("there is no command `{word}`"));
    unknown.with_hint(hint.unwrap_or_else(|| "`thermidor help` lists all commands".to_owned()))
}

/// Prints a shell's completion script without the hidden commands, which clap would complete too.
pub fn completions(shell: clap_complete::Shell) {
    let all = Cli::command();
    let shown = all.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    let program =
        Command::new("thermidor").version(env!("CARGO_PKG_VERSION")).args(all.get_arguments().cloned());

    let mut text = Vec::new();
    clap_complete::generate(shell, &mut program.subcommands(shown), "thermidor", &mut text);
    write_output(&text);
}

pub fn manual(verb: &[String]) -> Result<(), CommandError> {
    let mut program = with_examples(Cli::command(), "thermidor");
    // Only a built command has the options that its subcommands inherit.
    program.build();

    let mut command = &program;
    for name in verb {
        command = command.find_subcommand(name).filter(|c| !c.is_hide_set()).ok_or_else(|| {
            CommandError::new(format!("there is no command `{}`", verb.join(" ")))
                .with_hint("`thermidor help` lists all commands")
        })?;
    }

    let mut text = Vec::new();
    clap_mangen::Man::new(command.clone()).render(&mut text).map_err(|e| CommandError::new(e.to_string()))?;
    write_output(&text);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(command: &Command) -> impl Iterator<Item = &Command> {
        command.get_subcommands().filter(|below| !below.is_hide_set())
    }

    #[test]
    fn the_parser_of_processes_agrees_with_that_of_all_commands() {
        let words = |line: &'static str| std::iter::once("thermidor").chain(line.split(' '));
        for line in ["guard", "--data /a ingress", "volume-process mail --data /b", "run", "run site ls"] {
            let short = Cli::from(ProcessCli::try_parse_from(words(line)).unwrap());
            assert_eq!(format!("{short:?}"), format!("{:?}", Cli::try_parse_from(words(line)).unwrap()));
        }
        for line in ["status", "help", "run --help", "guard --version"] {
            assert!(ProcessCli::try_parse_from(words(line)).is_err(), "{line}");
        }

        let options = |command: Command| -> Vec<String> {
            command
                .get_arguments()
                .map(|option| format!("{:?}", (option.get_long(), option.get_env())))
                .collect()
        };
        assert_eq!(options(ProcessCli::command()), options(Cli::command()));
    }

    #[test]
    fn each_command_is_in_one_group_with_a_line_that_fits_80_columns() {
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        let program = Cli::command();
        let mut all: Vec<&str> = shown(&program).map(Command::get_name).collect();
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
        let long: Vec<String> = shown(&program).map(summary).filter(|line| line.len() > 65).collect();
        assert_eq!(long, [""; 0]);
    }

    #[test]
    fn each_command_has_an_example_and_each_example_is_understood() {
        fn without_examples(command: &Command) -> Vec<String> {
            let own = command.get_after_help().is_none().then(|| command.get_name().to_owned());
            own.into_iter().chain(shown(command).flat_map(without_examples)).collect()
        }
        assert_eq!(without_examples(&command()), [""; 0]);
        for line in EXAMPLES.lines() {
            let words = line.split(' ').take_while(|word| !["<", ">", "|"].contains(word));
            <Cli as clap::Parser>::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    /// clap checks that only if it is built with debug assertions, which it is not here.
    #[test]
    fn no_command_has_two_arguments_of_one_name() {
        fn check(command: &Command) {
            let names = command.get_arguments().flat_map(|it| {
                let flags = [
                    it.get_long().map(|long| format!("--{long}")),
                    it.get_short().map(|short| format!("-{short}")),
                ];
                flags.into_iter().flatten().chain([it.get_id().to_string()])
            });
            let mut seen = std::collections::BTreeSet::new();
            names.for_each(|name| assert!(seen.insert(name.clone()), "{}: {name}", command.get_name()));
            command.get_subcommands().for_each(check);
        }
        let mut program = Cli::command();
        program.build();
        check(&program);
    }

    #[test]
    fn a_wrong_word_leads_to_what_was_meant_and_never_to_a_hidden_command() {
        let hint = |word| unknown_command(word).hint.unwrap();
        assert_eq!(hint("stauts"), "did you mean `thermidor status`?");
        assert!(hint("up").contains("`thermidor apply`"));
        assert_eq!(hint("lab-swep"), "`thermidor help` lists all commands");
    }
}
