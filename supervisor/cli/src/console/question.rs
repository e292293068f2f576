//! Questions that a flag answers, or else a person.

use crate::arguments::{refused, usage_error};
use std::io::IsTerminal;
use thermidor_api::CommandError;

/// One line of standard input, with its line end. Only a terminal gets the prompt.
pub fn typed_line(prompt: &str) -> std::io::Result<String> {
    if std::io::stdin().is_terminal() {
        eprint!("{prompt}");
    }
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(line)
}

/// What a flag says, or else a person on the terminal, who may try again.
pub fn answer<T>(
    command: &str,
    question: &str,
    flag: &str,
    given: Option<&str>,
    understood: impl Fn(&str) -> Result<T, String>,
) -> Result<T, CommandError> {
    if let Some(given) = given {
        return understood(given)
            .map_err(|why| CommandError::new(format!("{flag}: {why}; nothing was changed")));
    }
    let missing = || {
        usage_error(format!("{flag} is missing; nothing was changed")).with_hint(format!(
            "without a terminal, pass it as a flag: `thermidor {command} --help` lists them"
        ))
    };
    if !std::io::stdin().is_terminal() {
        return Err(missing());
    }
    loop {
        let line = typed_line(&format!("{question}: ")).map_err(refused)?;
        if line.is_empty() {
            return Err(missing());
        }
        match understood(line.trim()) {
            Ok(answer) => return Ok(answer),
            Err(why) => eprintln!("{why}"),
        }
    }
}
