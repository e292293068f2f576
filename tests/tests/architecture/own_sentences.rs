//! The program does not read its own English, and decides nothing from the list of events. Otherwise rewording a message,
//! or a feature with many events, would change what it does.

use super::{code, rust};

/// The one module that may do both.
const SENTENCES: &str = "model/src/sentences/";

/// Files that read what other programs write.
const FOREIGN_OUTPUT: [&str; 8] = [
    "model/src/auto_update.rs",
    "supervisor/heat/src/sensor/power.rs",
    "supervisor/machine/src/replaced_program.rs",
    "supervisor/machine/src/upgrade/dpkg.rs",
    "supervisor/mail/src/acme/stored.rs",
    "supervisor/mail/src/queue.rs",
    "supervisor/mail/src/relays.rs",
    "supervisor/work/src/lending.rs",
];

/// Files that show events to people, or mail them.
const SHOW_EVENTS: [&str; 2] =
    ["supervisor/radiator/src/notify/outbox.rs", "supervisor/src/daemon/api_server.rs"];

const SEARCHES: [&str; 8] =
    ["contains", "starts_with", "ends_with", "strip_prefix", "strip_suffix", "split_once", "split", "find"];

/// Whether a text is searched for a literal with a word and a space.
fn searches_for_words(code: &str) -> bool {
    SEARCHES.iter().any(|method| {
        let call = format!(".{method}(\"");
        let mut literals = code.split(&call).skip(1).filter_map(|rest| rest.split(['"', '\n']).next());
        literals.any(|literal| literal.contains(' ') && literal.contains(char::is_alphabetic))
    })
}

/// The files of model and program that do something, other than those that may.
fn files_that(does: impl Fn(&str) -> bool, allowed: &[&str]) -> Vec<String> {
    let is_judged = |path: &str| {
        let is_own = (path.starts_with("model/") || path.starts_with("supervisor/"))
            && !path.starts_with("model/yaml");
        is_own && path.contains("/src/") && !path.contains("test") && !path.starts_with(SENTENCES)
    };
    let all = rust().map(|(path, text)| (path.display().to_string(), text));
    all.filter(|(path, _)| is_judged(path) && !allowed.contains(&path.as_str()))
        .filter(|(_, text)| does(&code(text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default())))
        .map(|(path, _)| path)
        .collect()
}

#[test]
fn only_one_module_reads_sentences() {
    assert!(
        searches_for_words(r#"why.contains("is not open")"#) && !searches_for_words(r#"list.split(", ")"#)
    );
    assert_eq!(files_that(searches_for_words, &FOREIGN_OUTPUT), [""; 0], "give it a code or a field");
}

#[test]
fn events_are_not_used_as_memory() {
    let reads_events = |code: &str| code.split_whitespace().collect::<String>().contains("state.events.");
    assert_eq!(files_that(reads_events, &SHOW_EVENTS), [""; 0], "ask what model/src/recall.rs has");
}
