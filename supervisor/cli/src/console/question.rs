//! Questions that a flag answers, or else a person.

use std::io::{BufRead, IsTerminal, Write};
use thermidor_api::CommandError;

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
        CommandError { exit: 2, ..CommandError::new(format!("{flag} is missing; nothing was changed")) }
            .with_hint(format!(
                "without a terminal, pass it as a flag: `thermidor {command} --help` lists them"
            ))
    };
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(missing());
    }
    loop {
        eprint!("{question}: ");
        let _unflushed_prompt = std::io::stderr().flush();
        let mut line = String::new();
        let read = stdin.lock().read_line(&mut line).map_err(|e| CommandError::new(e.to_string()))?;
        if read == 0 {
            return Err(missing());
        }
        match understood(line.trim()) {
            Ok(answer) => return Ok(answer),
            Err(why) => eprintln!("{why}"),
        }
    }
}
