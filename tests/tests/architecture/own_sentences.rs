//! The state holds no sentences, and the program does not read its own English. Otherwise rewording a message would change
//! what is stored, or what the program does.

use super::{code, rust};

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

/// Returns the files of the model and the program whose code satisfies `does`, except the `allowed` ones.
fn files_that(does: impl Fn(&str) -> bool, allowed: &[&str]) -> Vec<String> {
    let is_judged = |path: &str| {
        let is_own = (path.starts_with("model/") || path.starts_with("supervisor/"))
            && !path.starts_with("model/yaml");
        is_own && path.contains("/src/") && !path.contains("test")
    };

    let all = rust().map(|(path, text)| (path.display().to_string(), text));
    all.filter(|(path, _)| is_judged(path) && !allowed.contains(&path.as_str()))
        .filter(|(_, text)| does(&code(text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default())))
        .map(|(path, _)| path)
        .collect()
}

#[test]
fn no_code_reads_sentences() {
    assert!(
        searches_for_words(r#"why.contains("is not open")"#) && !searches_for_words(r#"list.split(", ")"#)
    );
    assert_eq!(files_that(searches_for_words, &FOREIGN_OUTPUT), [""; 0], "give it a code or a field");
}

/// Whether code has a literal of three words or more, or asks a value for its sentence.
fn makes_sentences(code: &str) -> bool {
    let mut literals = code.split('"').skip(1).step_by(2);
    literals.any(|literal| literal.split_whitespace().count() >= 3) || code.contains(".problem()")
}

#[test]
fn the_state_machine_formats_no_sentence() {
    assert!(
        makes_sentences(r#"format!("{name} has left")"#) && !makes_sentences(r#"format!("mail/{name}")"#)
    );

    let mut offenders = files_that(makes_sentences, &[]);
    let is_of_state_machine = |path: &String| {
        ["apply", "event", "notification"].iter().any(|it| path.starts_with(&format!("model/src/{it}/")))
    };
    offenders.retain(is_of_state_machine);
    assert_eq!(offenders, [""; 0], "record a value, and word it where it is shown");
}
