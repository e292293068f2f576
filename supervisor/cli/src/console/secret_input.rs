//! Reading secrets: from the terminal or standard input, never from arguments, which every user of the machine can see.

use super::question::{can_ask, read_line};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use std::io::{self, Read};
use thermidor_api::CommandError;
use thermidor_model::mail::people::{GUESSABLE_PASSWORD, PASSWORD_MIN, is_guessable};

/// The longest value of a secret, in bytes. The largest PEM keys fit.
const SECRET_MAX: u64 = 64 << 10;

/// Reads a secret's value: one line from a terminal, without echo, or all of a pipe (a key has many lines).
pub fn read_value(prompt: &str) -> Result<String, CommandError> {
    if can_ask() {
        return read_secret(prompt);
    }

    let mut text = String::new();
    let read = io::stdin().lock().take(SECRET_MAX + 1).read_to_string(&mut text);
    read.map_err(|e| CommandError::new(format!("can't read standard input: {e}")))?;

    let value = text.trim_end_matches(['\r', '\n']);
    match value.len() as u64 {
        0 => Err(empty_secret()),
        1..=SECRET_MAX => Ok(value.to_string()),
        _ => {
            Err(CommandError::new(format!("the secret is too long: at most {SECRET_MAX} bytes are allowed")))
        }
    }
}

/// Reads one line without showing it.
pub fn read_secret(prompt: &str) -> Result<String, CommandError> {
    let secret = read_hidden(prompt)?;
    if secret.is_empty() { Err(empty_secret()) } else { Ok(secret) }
}

/// Reads a password that is being chosen, without showing it. A terminal asks twice.
pub fn read_new_password(prompt: &str) -> Result<String, CommandError> {
    let password = read_secret(prompt)?;
    ensure_strong_enough(&password)?;
    if can_ask() {
        ensure_typed_again(&password)?;
    }
    Ok(password)
}

pub fn ensure_strong_enough(password: &str) -> Result<(), CommandError> {
    let reason = if password.chars().count() < PASSWORD_MIN {
        format!("the password has fewer than {PASSWORD_MIN} characters, so it is easy to guess")
    } else if is_guessable(password) {
        GUESSABLE_PASSWORD.to_owned()
    } else {
        return Ok(());
    };
    Err(CommandError::new(format!("{reason}; nothing was changed"))
        .with_hint("run the command again with a better one, such as four unrelated words"))
}

pub fn ensure_typed_again(password: &str) -> Result<(), CommandError> {
    if read_hidden("The same password again: ")? == password {
        return Ok(());
    }
    Err(CommandError::new("the two passwords differ; nothing was changed").with_hint("run the command again"))
}

/// Reads one line, which may be empty, without showing it.
pub fn read_hidden(prompt: &str) -> Result<String, CommandError> {
    let read = if can_ask() { line_without_echo(prompt) } else { read_line(prompt) };
    let line = read.map_err(|e| CommandError::new(format!("can't read standard input: {e}")))?;
    Ok(line.trim_end_matches(['\r', '\n']).to_string())
}

fn empty_secret() -> CommandError {
    CommandError::new("the secret is empty").with_hint("type it, or pipe it to standard input")
}

fn line_without_echo(prompt: &str) -> io::Result<String> {
    let original = tcgetattr(io::stdin())?;
    let mut hidden = original.clone();
    hidden.local_modes.remove(LocalModes::ECHO);

    // Echo is turned off before the prompt, because a password manager types as soon as it sees a prompt.
    tcsetattr(io::stdin(), OptionalActions::Drain, &hidden)?;
    let line = read_line(prompt);
    tcsetattr(io::stdin(), OptionalActions::Drain, &original)?;
    eprintln!();
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_that_attackers_try_first_is_refused() {
        for weak in ["short", "password123", "Passw0rd2027!", "1234567890", "azertyuiop", "abababababab"] {
            ensure_strong_enough(weak).unwrap_err();
        }
        for good in ["lavande-et-thym-7", "my password is a heron", "8305917246"] {
            ensure_strong_enough(good).unwrap();
        }
    }
}
