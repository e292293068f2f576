//! What the sentences of older versions mean.

use super::advice;
use crate::event::Turn;
use crate::problem::{Problem, ProblemCode, ProblemSubject};

/// The planner's remedy where waiting is enough.
const REMEDY_WAIT: &str = "It starts automatically as soon as a radiator can run it";

/// For an event that was recorded without its [`Turn`].
pub(crate) fn turn(event: &str) -> Option<Turn> {
    if event.ends_with(" works again") || event.contains(" is in sync on ") {
        return Some(Turn::Recovery);
    }
    let failures = [" fails: ", " takes no shares of ", ", below its durability of "];
    failures.iter().any(|words| event.contains(words)).then_some(Turn::Failure)
}

/// Whether a radiator is preparing a service once more, after a failure.
pub fn is_retry(why: &str) -> bool {
    why.contains("(the last try failed: ")
}

/// A refusal that has come as one string.
pub fn refusal(sentence: &str) -> Problem {
    let code = match sentence {
        _ if sentence.contains("choose another name") => ProblemCode::NameTaken,
        _ if sentence.contains("is the last member") => ProblemCode::LastMember,
        _ if sentence.starts_with("stale: ") => ProblemCode::Stale,
        _ => ProblemCode::Refused,
    };
    match advice::split(sentence) {
        Some((text, hint)) => Problem::new(code, text).with_hint(hint),
        None => Problem::new(code, sentence),
    }
}

/// One of the `warnings` of a status. `services` are the names of the home's services, each with the planner's reason.
pub fn warning(sentence: &str, services: &[(&str, &str)]) -> Problem {
    let first = sentence.split([' ', '/']).next();
    let Some((name, reason)) = services.iter().find(|(name, _)| Some(*name) == first) else {
        return Problem::new(ProblemCode::Unclassified, sentence);
    };
    let rest = &sentence[name.len()..];
    let code = match rest.starts_with(" is down: ") {
        true if rest.ends_with(REMEDY_WAIT) => ProblemCode::ServiceWaiting,
        true => ProblemCode::ServiceDown,
        false if rest.starts_with(" waits for ") => ProblemCode::DataAwaited,
        false => ProblemCode::Unclassified,
    };
    let problem = match sentence.strip_prefix(reason).and_then(|rest| rest.strip_prefix(". ")) {
        Some(remedy) => Problem::new(code, *reason).advise(". ", remedy),
        None => Problem::new(code, sentence),
    };
    problem.about(ProblemSubject::Service { name: (*name).to_owned() })
}

/// One of the `troubles` of a radiator, in a home with these services.
pub fn trouble(sentence: &str, radiator: &str, services: &[&str]) -> Problem {
    let about = |name: &&str| {
        let code = match sentence.contains(&format!(" {name} ")) {
            _ if sentence.starts_with(&format!("{name}: ")) => ProblemCode::StepFailed,
            true if sentence.contains("is not open") => ProblemCode::PortBlocked,
            true => ProblemCode::Unclassified,
            false => return None,
        };
        Some(Problem::new(code, sentence).about(ProblemSubject::Service { name: (*name).to_owned() }))
    };
    // The service that it begins with counts before one that it mentions.
    let named =
        services.iter().filter_map(about).min_by_key(|problem| problem.code != ProblemCode::StepFailed);
    let radiator = ProblemSubject::Radiator { name: radiator.to_owned() };
    named.unwrap_or_else(|| Problem::new(ProblemCode::Unclassified, sentence).about(radiator))
}

/// Whether the planner's remedy for a service that is down is to wait.
pub fn is_to_wait(remedy: &str) -> bool {
    remedy == REMEDY_WAIT
}

/// Whether the planner's reason says that a service was stopped by command, or has ended with `restart: no`.
pub fn is_down_on_purpose(reason: &str) -> bool {
    ["was stopped by command", "(`restart: no`)"].iter().any(|words| reason.contains(words))
}

/// Whether a member has refused a request because it does not know it.
pub fn is_unknown_request(why: &str) -> bool {
    ["does not know the request", "nothing here answers"].iter().any(|words| why.contains(words))
}

/// Whether a backup has failed because the quota at the friend's is used up.
pub fn is_quota_used(why: &str) -> bool {
    why.contains("has no room left for this home")
}

/// Whether a replica has failed because its disk is full.
pub fn is_disk_full(why: &str) -> bool {
    why.starts_with("the disk is full")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_get_their_codes_and_hints() {
        let taken =
            refusal("member 2 is named bureau already: choose another name, or run `thermidor leave bureau`");
        assert_eq!(
            (taken.code, taken.text.as_str()),
            (ProblemCode::NameTaken, "member 2 is named bureau already")
        );
        assert!(taken.hint.is_some_and(|hint| hint.contains("`thermidor leave bureau`")));
        assert_eq!(
            refusal("salon is the last member: a home can't be left empty").code,
            ProblemCode::LastMember
        );
    }

    #[test]
    fn warnings_and_troubles_get_their_codes_and_keep_their_sentences() {
        let reason = "mail is down: salon: it is off";
        let warned = |sentence: &str| warning(sentence, &[("mail", reason)]);
        let troubled = |sentence: &str| trouble(sentence, "salon", &["web", "mail"]);
        for (read, sentence, code, service) in [
            (
                &warned as &dyn Fn(&str) -> Problem,
                format!("{reason}. Run it"),
                ProblemCode::ServiceDown,
                Some("mail"),
            ),
            (&warned, format!("{reason}. {REMEDY_WAIT}"), ProblemCode::ServiceWaiting, Some("mail")),
            (&warned, "mailbox is behind on cave".into(), ProblemCode::Unclassified, None),
            (
                &troubled,
                "port 25 of mail is not open: exim uses it".into(),
                ProblemCode::PortBlocked,
                Some("mail"),
            ),
            (&troubled, "mail: the web server fails".into(), ProblemCode::StepFailed, Some("mail")),
            (&troubled, "the disk is full".into(), ProblemCode::Unclassified, None),
        ] {
            let problem = read(&sentence);
            assert_eq!((problem.to_string(), &problem.code, problem.service()), (sentence, &code, service));
        }
    }
}
