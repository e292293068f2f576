//! The one place that asks. A flag answers a question, or else a person; a script that has no flag for it has said no.

use crate::arguments::{refused, usage_error};
use std::io::IsTerminal;
use thermidor_api::CommandError;

/// Whether a person is there to answer. That decides how an answer is obtained, and never what a command may do.
pub fn can_ask() -> bool {
    std::io::stdin().is_terminal()
}

/// Asks on the terminal; without one the answer is no.
pub fn confirmed(question: &str) -> Result<bool, CommandError> {
    if !can_ask() {
        return Ok(false);
    }
    let line = read_line(&format!("{question} [y/N] ")).map_err(refused)?;
    Ok(matches!(line.trim(), "y" | "Y" | "yes"))
}

/// Ends a command that has changed nothing yet, unless a person agrees. Without a `hint`, a script gets one about
/// `--yes`.
pub fn ensure_confirmed(question: &str, hint: Option<&str>) -> Result<(), CommandError> {
    if confirmed(question)? {
        return Ok(());
    }

    let error = CommandError::new("nothing was changed");
    Err(match hint {
        Some(hint) => error.with_hint(hint),
        None if can_ask() => error,
        None => error.with_hint(format!("without a terminal, add `--yes` to answer \"{question}\"")),
    })
}

/// Reads one line of standard input, with its line end. Only a terminal gets the prompt.
pub fn read_line(prompt: &str) -> std::io::Result<String> {
    if can_ask() {
        eprint!("{prompt}");
    }
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(line)
}

/// Parses the value of a flag, or else asks a person on the terminal, who may try again.
pub fn answer<T, E: Into<CommandError>>(
    command: &str,
    question: &str,
    flag: &str,
    given: Option<&str>,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<T, CommandError> {
    if let Some(given) = given {
        return parse(given).map_err(|error| error.into().context(flag).nothing_changed());
    }

    let missing = || {
        usage_error(format!("{flag} is missing; nothing was changed")).with_hint(format!(
            "without a terminal, pass it as a flag: `thermidor {command} --help` lists them"
        ))
    };
    if !can_ask() {
        return Err(missing());
    }

    loop {
        let line = read_line(&format!("{question}: ")).map_err(refused)?;
        if line.is_empty() {
            return Err(missing());
        }
        match parse(line.trim()) {
            Ok(answer) => return Ok(answer),
            Err(error) => eprintln!("{}", error.into()),
        }
    }
}

/// Like [`answer`], for a question that has a default: a script without the flag gets what Enter gives.
pub fn answer_or_default<T, E: Into<CommandError>>(
    command: &str,
    question: &str,
    flag: &str,
    given: Option<&str>,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<T, CommandError> {
    let given = if can_ask() { given } else { given.or(Some("")) };
    answer(command, question, flag, given, parse)
}
