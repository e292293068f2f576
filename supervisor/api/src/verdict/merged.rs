//! The problems of the home and of its radiators as one list. A failure that concerns several radiators or services is
//! one problem that names them.

use crate::status::HomeStatus;
use thermidor_model::sentences::reasons::{
    after_service, is_only_reason, secret_command, without_last_output,
};
use thermidor_model::{Problem, ProblemCode, ProblemSubject};

/// What radiators report, about services or about themselves.
struct Failure<'a> {
    radiators: Vec<&'a str>,
    /// Empty: it is about the radiators.
    services: Vec<String>,
    why: String,
    /// As the first of them reports it.
    first: Problem,
}

impl Failure<'_> {
    /// Whether a line has said this already, about the same radiators and services.
    fn is_in(&self, line: &str) -> bool {
        let mut names = self.radiators.iter().copied().chain(self.services.iter().map(String::as_str));
        let is_told = line.contains(without_last_output(&self.why)) && names.all(|name| line.contains(name));
        // A secret is missing everywhere at once.
        is_told || secret_command(&self.why).is_some_and(|command| line.contains(command))
    }

    fn line(&self) -> String {
        let radiators = self.radiators.join(", ");
        match self.services.is_empty() {
            true => format!("{radiators}: {}", self.why),
            false => format!("{radiators}: {}: {}", self.services.join(", "), self.why),
        }
    }
}

/// Everything that is wrong, each failure once.
pub fn merged_problems(home: &HomeStatus) -> Vec<Problem> {
    let mut all = warnings(home);
    for failure in failures(home) {
        if !all.iter().any(|problem| failure.is_in(&problem.to_string())) {
            let radiators =
                failure.radiators.iter().map(|name| ProblemSubject::Radiator { name: (*name).to_owned() });
            let problem = reworded(&failure.first, failure.line()).affecting(radiators);
            all.push(problem.affecting(failure.services.iter().map(service_named)));
        }
    }
    all
}

fn service_named(name: impl ToString) -> ProblemSubject {
    ProblemSubject::Service { name: name.to_string() }
}

/// The problem with another sentence, which still ends with its advice.
fn reworded(problem: &Problem, sentence: String) -> Problem {
    let advice = problem.to_string().split_off(problem.text.len());
    match sentence.strip_suffix(&advice) {
        Some(text) => Problem { text: text.to_owned(), ..problem.clone() },
        None => Problem { text: sentence, hint: None, separator: None, ..problem.clone() },
    }
}

/// The home's warnings; services that are down for the same reason share one.
fn warnings(home: &HomeStatus) -> Vec<Problem> {
    let mut lines = Vec::<(Vec<&str>, &str, &Problem)>::new();
    for (problem, warning) in home.problems.iter().zip(&home.warnings) {
        let is_down = matches!(problem.code, ProblemCode::ServiceDown | ProblemCode::ServiceWaiting);
        let Some((service, why)) = service_and_cause(problem, warning).filter(|_| is_down) else {
            lines.push((vec![], warning.as_str(), problem));
            continue;
        };
        // A warning about the secret names its place in home.yaml.
        let secret = secret_command(why).filter(|command| is_only_reason(why, command));
        let is_told =
            |command: &str| lines.iter().any(|(down, text, _)| down.is_empty() && text.contains(command));
        if secret.is_some_and(is_told) {
            continue;
        }
        match lines.iter_mut().find(|(down, text, _)| !down.is_empty() && *text == why) {
            Some((down, ..)) => down.push(service),
            None => lines.push((vec![service], why, problem)),
        }
    }
    let line = |down: &Vec<&str>, text: &str| match down.as_slice() {
        [] => text.to_owned(),
        [service] => format!("{service} is down: {text}"),
        services => format!("{} are down: {text}", services.join(", ")),
    };
    lines
        .iter()
        .map(|(down, text, problem)| {
            reworded(problem, line(down, text)).affecting(down.iter().map(service_named))
        })
        .collect()
}

/// The service that a problem is about, and what its sentence says after the name.
fn service_and_cause<'a>(problem: &'a Problem, sentence: &'a str) -> Option<(&'a str, &'a str)> {
    let service = problem.service()?;
    Some((service, after_service(sentence, service)?))
}

/// What the radiators report.
fn failures(home: &HomeStatus) -> Vec<Failure<'_>> {
    let mut all: Vec<Failure<'_>> = Vec::new();
    for radiator in &home.radiators {
        for (problem, trouble) in radiator.problems.iter().zip(&radiator.troubles) {
            let about = service_and_cause(problem, trouble);
            let (service, why) = about.map_or((None, trouble.as_str()), |(name, why)| (Some(name), why));
            let is_alike = |other: &str| without_last_output(other) == without_last_output(why);
            let known =
                all.iter().position(|f| is_alike(&f.why) && f.services.is_empty() == service.is_none());
            let at = known.unwrap_or(all.len());
            if known.is_none() {
                all.push(Failure {
                    radiators: vec![],
                    services: vec![],
                    why: why.to_owned(),
                    first: problem.clone(),
                });
            }
            add(&mut all[at].radiators, radiator.name.as_str());
            if let Some(service) = service {
                add(&mut all[at].services, service.to_owned());
            }
        }
    }
    all
}

fn add<T: PartialEq>(names: &mut Vec<T>, name: T) {
    if !names.contains(&name) {
        names.push(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::serving_home;

    fn problems(home: &HomeStatus) -> Vec<String> {
        thermidor_model::problem::sentences_of(&merged_problems(home))
    }

    /// A problem with that sentence. It is about mail or notes if it begins with the name.
    fn problem(sentence: &str) -> Problem {
        let code =
            if sentence.contains(" is down: ") { ProblemCode::ServiceDown } else { ProblemCode::StepFailed };
        match ["mail", "notes"].into_iter().find(|name| sentence.starts_with(name)) {
            Some(name) => Problem::new(code, sentence).about(service_named(name)),
            None => Problem::new(code, sentence),
        }
    }

    /// A home of salon, bureau and cave.
    fn home(warnings: &[&str], troubles: [&[&str]; 3]) -> HomeStatus {
        let mut home = HomeStatus::of(&serving_home(3, 1), None);
        home.problems.clear();
        home.add_problems(warnings.iter().copied().map(problem));
        for (name, texts) in ["salon", "bureau", "cave"].iter().zip(troubles) {
            let radiator = home.radiators.iter_mut().find(|radiator| radiator.name == *name).unwrap();
            radiator.troubles = texts.iter().map(|text| text.to_string()).collect();
            radiator.problems = texts.iter().copied().map(problem).collect();
        }
        home
    }

    #[test]
    fn an_image_that_nobody_can_fetch_is_one_line() {
        let same = ["mail: no such image: x", "notes: no such image: x"];
        let all = home(&[], [&same, &same, &["the disk is full"]]);
        assert_eq!(
            problems(&all),
            ["salon, bureau: mail, notes: no such image: x", "cave: the disk is full"]
        );
        let down = [
            "mail is down: salon, bureau: no such image: x",
            "notes is down: salon, bureau: no such image: x",
        ];
        let line = "mail, notes are down: salon, bureau: no such image: x";
        assert_eq!(problems(&home(&down, [&same, &same, &[]])), [line]);
        let more = problems(&home(&down, [&same, &same, &same[..1]]));
        assert_eq!(
            more,
            [line, "salon, bureau, cave: mail, notes: no such image: x"],
            "cave is not in the first"
        );
    }

    #[test]
    fn a_missing_secret_is_one_line_with_its_place_in_home_yaml() {
        let missing =
            "`services.mail.environment.KEY`: there is no secret key: run `thermidor secret set key`";
        let why = "secret `key` is missing: run `thermidor secret set key`";
        let trouble = format!("mail: {why}");
        let down =
            format!("mail is down: salon, cave: {why}. If home.yaml or a Compose file is wrong, correct it");
        let reported: &[&str] = &[&trouble];
        assert_eq!(problems(&home(&[missing, &down], [reported; 3])), [missing]);
        assert_eq!(problems(&home(&[&down], [reported; 3])), [down.as_str()]);
        let also = format!("mail is down: salon, cave: {why}; bureau: not in sync for box");
        assert_eq!(
            problems(&home(&[missing, &also], [&[]; 3])),
            [missing, also.as_str()],
            "it has two reasons"
        );
        let other = "secret `key2` is missing: run `thermidor secret set key2`";
        assert_eq!(problems(&home(&[missing], [&[other], &[], &[]])).len(), 2);
    }
}
