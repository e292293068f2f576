//! Reasons that travel as text, and are taken apart so that one cause is shown once. If one of them is reworded, a line
//! is repeated or longer; no decision changes.

/// Why an image could not be built, without the build's last output: that has ids and times, which differ between
/// radiators and between tries that fail alike.
pub fn without_last_output(why: &str) -> &str {
    why.split_once("; last output: ").map_or(why, |(error, _)| error)
}

/// What follows the name in "mail is down: …" or "mail: …".
pub fn after_service<'a>(sentence: &'a str, service: &str) -> Option<&'a str> {
    let rest = sentence.strip_prefix(service)?;
    rest.strip_prefix(" is down: ").or_else(|| rest.strip_prefix(": "))
}

/// The command that sets a missing secret, where a text names one.
pub fn secret_command(text: &str) -> Option<&str> {
    let command = &text[text.find("`thermidor secret set ")?..];
    let end = command[1..].find('`')? + 2;
    Some(&command[..end])
}

/// Whether a service is down only for lack of a secret: semicolons separate the reasons.
pub fn is_only_reason(why: &str, command: &str) -> bool {
    why.split_once(command).is_some_and(|(before, after)| !before.contains("; ") && !after.starts_with(';'))
}

/// Why a record of mail's DNS could not be checked.
pub fn why_unchecked(finding: &str) -> Option<&str> {
    finding.split_once(" could not be checked: ")?.1.split(". ").next()
}

/// How the event begins that closes a problem whose subject or condition is gone.
pub const CLOSED: &str = "this no longer applies: ";

pub fn is_closing(event: &str) -> bool {
    event.starts_with(CLOSED)
}

/// What was wrong, from an event that goes on with its meaning and its remedy.
pub fn first_sentence(event: &str) -> &str {
    event.split_once(". ").map_or(event, |(first, _)| first)
}
