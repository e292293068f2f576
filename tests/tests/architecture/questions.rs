//! A script gets no more than a terminal. Consent is asked for in one place, where no terminal means no. Whoever else looks
//! for a terminal may only change how a value is obtained, or how progress is shown.

use super::{code, rust};
use std::collections::BTreeSet;

const TERMINAL_CHECKS: [&str; 5] =
    ["stdin().is_terminal", "stdin.is_terminal", "can_ask()", ".is_interactive()", ".only_if_watched()"];

/// The files of the command line that may check for a terminal, each with its reason.
const ALLOWED: &[(&str, &str)] = &[
    ("console/question.rs", "it is the place that asks"),
    ("console/secret_input.rs", "a person types unseen and twice, and a script pipes"),
    ("console/server_certificate.rs", "a script is refused, and told its flag"),
    ("console/outcome.rs", "it shows progress to a person"),
    ("apps/exec.rs", "it passes the terminal on"),
    ("apps/service_control.rs", "it shows a start or a move; a stop is always awaited"),
    ("backups/friends/mod.rs", "a script leaves the friend unconfirmed"),
    ("change/add/floating_address.rs", "it asks for a value that a flag gives too"),
    ("change/add/password.rs", "a script gets the random password that Enter gives"),
    ("change/add/store_command.rs", "it asks for values that flags give too, and shows the start"),
    ("change/add/vault.rs", "it shows the start"),
    ("change/apply/mod.rs", "it offers what `--overwrite` does, and shows the start"),
    ("change/edit.rs", "a person may correct the text"),
    ("change/home_yaml/borrowed_files.rs", "only a terminal's hangup ends the command"),
    ("emergencies/recover/paper.rs", "a person ends the text with an empty line"),
    ("heat/radiator_control.rs", "it shows the moves; `--power-off` is always awaited"),
    ("machines/join_code.rs", "a person may type the code again"),
    ("mail/setup/answers.rs", "it asks for values that flags give too"),
    ("mail/setup/gateway.rs", "it asks for a value that a flag gives too"),
];

#[test]
fn a_terminal_changes_how_a_command_asks_and_not_what_it_may_do() {
    let mut checking = BTreeSet::new();
    for (path, text) in rust() {
        let Ok(file) = path.strip_prefix("supervisor/cli/src") else { continue };
        let code = code(&text);
        if TERMINAL_CHECKS.iter().any(|call| code.contains(call)) {
            checking.insert(file.display().to_string());
        }
    }

    let allowed: BTreeSet<String> = ALLOWED.iter().map(|(file, _)| (*file).to_owned()).collect();
    assert_eq!(
        checking, allowed,
        "ask with `ensure_confirmed` unless `--yes` is given, or add the file with its reason"
    );
}
