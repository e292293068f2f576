//! Scripts and files that were written for a released version go on working: its commands, options and keys of home.yaml
//! are known today. `scripts/released COMMIT` keeps what a version said of itself.

use clap::CommandFactory;
use clap::error::ErrorKind;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use thermidor_cli::Cli;

/// A name that is valid for a radiator, a service, a volume and a snapshot.
const NAME: &str = "salon";

/// The folder of each released version.
fn versions() -> Vec<PathBuf> {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released");
    let all = fs::read_dir(kept).unwrap().map(|entry| entry.unwrap().path());
    let all: Vec<PathBuf> = all.filter(|path| path.join("help.txt").exists()).collect();
    assert!(!all.is_empty());
    all
}

/// Parses a command line with today's program, and returns `None` if it would run the command.
fn parse_error(words: &[&str]) -> Option<ErrorKind> {
    let line = std::iter::once("thermidor").chain(words.iter().copied());
    Cli::command().try_get_matches_from(line).err().map(|error| error.kind())
}

/// An option as the help lists it.
#[derive(Debug, Default, PartialEq, Eq)]
struct ListedOption<'a> {
    /// `--follow`, and `-f` where there is one.
    names: Vec<&'a str>,
    takes_value: bool,
    /// All values that it takes, where they are listed.
    values: Vec<&'a str>,
}

fn options(help: &str) -> Vec<ListedOption<'_>> {
    let mut found: Vec<ListedOption<'_>> = Vec::new();
    let listed = help.lines().skip_while(|line| *line != "Options:").map(str::trim_start);
    for line in listed {
        if line.starts_with('-') && !line.starts_with("- ") {
            let names = line.split("  ").next().unwrap_or(line);
            let words = names.split([' ', ',']).filter(|word| !word.is_empty());
            found.push(ListedOption {
                names: words.take_while(|word| word.starts_with('-')).collect(),
                takes_value: names.contains('<'),
                values: Vec::new(),
            });
        }

        let Some(option) = found.last_mut() else { continue };
        if let Some((_, values)) = line.split_once("[possible values: ") {
            option.values = values.trim_end_matches(']').split(", ").collect();
        } else if let Some(value) = line.strip_prefix("- ") {
            option.values.extend(value.split(':').next());
        }
    }
    found
}

/// Counts the names that a command requires by its usage. Returns `None` if it requires more than names.
fn required_names(help: &str) -> Option<usize> {
    let usage = help.lines().find_map(|line| line.strip_prefix("Usage: "))?;
    let has_more = usage.contains(" --") || usage.contains("<--") || usage.contains("<COMMAND>");
    // `apply [FILE]` needs it, unless the option is given whose help says "FILE may be omitted".
    let is_needed = |word: &&str| {
        word.starts_with('<') || help.contains(&format!("; {} may be omitted", word.trim_matches(['[', ']'])))
    };
    (!has_more).then(|| usage.split(' ').filter(is_needed).count())
}

fn line<'a>(command: &[&'a str], more: &[&'a str]) -> Vec<&'a str> {
    [command, more].concat()
}

/// The commands and options in a version's help that are not understood any more.
fn forgotten(help: &str) -> Vec<String> {
    let mut forgotten = Vec::new();
    let mut expect_outcome = |words: &[&str], kinds: &[Option<ErrorKind>]| {
        let kind = parse_error(words);
        if !kinds.contains(&kind) {
            forgotten.push(format!("thermidor {}: {kind:?}", words.join(" ")));
        }
    };
    let helped = Some(ErrorKind::DisplayHelp);
    // `NAME` may be an invalid value, but the option or argument is known all the same.
    let bad = [Some(ErrorKind::ValueValidation), Some(ErrorKind::InvalidValue)];

    for section in help.split("$ thermidor").skip(1) {
        let (command, text) = section.split_once("--help\n").unwrap();
        let command: Vec<&str> = command.split_whitespace().collect();
        expect_outcome(&line(&command, &["--help"]), &[helped]);
        if let Some(names) = required_names(text) {
            // Every release has refused `add` alone, although the usage of 9c9b6654 has its argument in brackets.
            let names = names.max(usize::from(command == ["add"]));
            expect_outcome(&line(&command, &vec![NAME; names]), &[None, bad[0], bad[1]]);
        }

        for option in options(text) {
            let any = [helped, bad[0], bad[1]];
            let (values, allowed) = match option.values.as_slice() {
                [] => (&[NAME][..], &any[..]),
                listed => (listed, &any[..1]),
            };
            for name in option.names {
                if option.takes_value {
                    for value in values {
                        expect_outcome(&line(&command, &[name, *value, "--help"]), allowed);
                    }
                } else {
                    expect_outcome(
                        &line(&command, &[name, "--help"]),
                        &[helped, Some(ErrorKind::DisplayVersion)],
                    );
                }
            }
        }
    }
    forgotten
}

#[test]
fn every_command_and_option_of_released_versions_is_known() {
    for version in versions() {
        let help = fs::read_to_string(version.join("help.txt")).unwrap();
        assert!(help.matches("$ thermidor").count() > 40, "{}", version.display());
        assert_eq!(forgotten(&help), Vec::<String>::new(), "{}", version.display());
    }
}

#[test]
fn what_is_forgotten_would_be_seen() {
    let help = "$ thermidor status --help\nUsage: thermidor status [OPTIONS]\n\nOptions:\n  \
        -o, --output <FORMAT>\n          How\n\n          Possible values:\n          - table: For people\n          \
        - csv\n\n  -q, --quiet  Say less [default: no]\n      --data <DIR>  Where\n\n$ thermidor frobnicate --help\n";
    assert_eq!(
        forgotten(help),
        [
            "thermidor status -o csv --help: Some(InvalidValue)",
            "thermidor status --output csv --help: Some(InvalidValue)",
            "thermidor status -q --help: Some(UnknownArgument)",
            "thermidor status --quiet --help: Some(UnknownArgument)",
            "thermidor frobnicate --help: Some(InvalidSubcommand)",
        ]
    );

    assert_eq!(required_names("Usage: thermidor move [OPTIONS] <SERVICE> <RADIATOR>"), Some(2));
    assert_eq!(required_names("Usage: thermidor recover [OPTIONS] --radiator <RADIATOR>"), None);
}

/// Every key of a JSON schema and every value it lists, as paths: `.services.*.restart=no`.
fn keys(schema: &Value) -> BTreeSet<String> {
    fn visit<'a>(
        all: &'a Value,
        node: &'a Value,
        path: &str,
        within: &mut Vec<&'a str>,
        found: &mut BTreeSet<String>,
    ) {
        if !node.is_object() {
            return;
        }

        if let Some(name) = node["$ref"].as_str() {
            // A definition that contains itself has no keys that were not seen above.
            if !within.contains(&name) {
                within.push(name);
                visit(all, all.pointer(name.trim_start_matches('#')).unwrap(), path, within, found);
                within.pop();
            }
        }

        for (name, value) in node["properties"].as_object().into_iter().flatten() {
            let path = format!("{path}.{name}");
            found.insert(path.clone());
            visit(all, value, &path, within, found);
        }
        for value in node["patternProperties"].as_object().into_iter().flat_map(|all| all.values()) {
            visit(all, value, &format!("{path}.*"), within, found);
        }
        visit(all, &node["additionalProperties"], &format!("{path}.*"), within, found);
        visit(all, &node["items"], &format!("{path}[]"), within, found);

        for name in ["anyOf", "oneOf", "allOf", "prefixItems"] {
            for value in node[name].as_array().into_iter().flatten() {
                visit(all, value, path, within, found);
            }
        }

        let listed = node["enum"].as_array().into_iter().flatten().chain(node.get("const"));
        found.extend(listed.map(|value| format!("{path}={value}")));
    }

    let mut found = BTreeSet::new();
    visit(schema, schema, "", &mut Vec::new(), &mut found);
    found
}

/// The keys that are no longer accepted. The changelog has a step for each.
const WITHDRAWN_KEYS: [&str; 1] = [r#".services.*.settings.dns.provider="infomaniak""#];

#[test]
fn every_key_of_home_yaml_of_released_versions_is_known() {
    let now = keys(&serde_json::to_value(thermidor_yaml::schema()).unwrap());
    for version in versions() {
        let schema: Value = serde_json::from_slice(&fs::read(version.join("schema.json")).unwrap()).unwrap();
        let then = keys(&schema);
        assert!(then.len() > 100, "{}: {then:?}", version.display());
        let forgotten: Vec<_> =
            then.difference(&now).filter(|key| !WITHDRAWN_KEYS.contains(&key.as_str())).collect();
        assert_eq!(forgotten, Vec::<&String>::new(), "{}", version.display());
    }
}

#[test]
fn version_prints_the_released_line_and_names_the_commit_beside_it() {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_thermidor")).arg("version").output().unwrap();
    let line = String::from_utf8(output.stdout).unwrap();
    let commit = String::from_utf8(output.stderr).unwrap();
    assert_eq!(line, format!("thermidor {}\n", env!("CARGO_PKG_VERSION")));
    assert_eq!(commit, format!("commit {}\n", env!("THERMIDOR_COMMIT")));
}

#[test]
fn the_problems_of_a_released_status_keep_their_codes_and_their_json() {
    use thermidor_model::{Problem, ProblemCode};
    let mut count = 0;
    for version in versions() {
        let responses: Value =
            serde_json::from_slice(&fs::read(version.join("answers.json")).unwrap()).unwrap();
        let status = &responses["status"];
        let lists = [&status["problems"], &status["verdict"]["problems"], &status["verdict"]["to_do"]];
        for was in lists.into_iter().filter_map(Value::as_array).flatten() {
            let problem: Problem = serde_json::from_value(was.clone()).unwrap();
            assert!(!matches!(problem.code, ProblemCode::Other(_)), "{was}");
            assert_eq!(serde_json::to_value(&problem).unwrap(), *was);
            count += 1;
        }
    }
    assert!(count > 0);
}
