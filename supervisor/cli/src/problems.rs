//! The lines at the end of `status` that say what is wrong. A failure that concerns several radiators or services is
//! one line that names them; `-o json` has it for each of them.

use thermidor_api::status::HomeStatus;
use thermidor_model::telemetry::without_last_output;

/// What radiators report, about services or about themselves.
struct Failure<'a> {
    radiators: Vec<&'a str>,
    /// Empty: it is about the radiators.
    services: Vec<&'a str>,
    why: &'a str,
}

impl Failure<'_> {
    /// Whether a line has said this already, about the same radiators and services.
    fn is_in(&self, line: &str) -> bool {
        let mut names = self.radiators.iter().chain(&self.services);
        let is_told = line.contains(without_last_output(self.why)) && names.all(|name| line.contains(*name));
        // A secret is missing everywhere at once.
        is_told || secret_command(self.why).is_some_and(|command| line.contains(command))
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
pub fn problems(home: &HomeStatus) -> Vec<String> {
    let mut lines = warnings(home);
    for failure in failures(home) {
        if !lines.iter().any(|line| failure.is_in(line)) {
            lines.push(failure.line());
        }
    }
    lines
}

/// The home's warnings; services that are down for the same reason share one.
fn warnings(home: &HomeStatus) -> Vec<String> {
    let mut lines: Vec<(Vec<&str>, &str)> = Vec::new();
    for warning in &home.warnings {
        let Some((service, why)) = service_down(home, warning) else {
            lines.push((vec![], warning.as_str()));
            continue;
        };
        // A warning about the secret names its place in home.yaml.
        let secret = secret_command(why).filter(|command| is_only_reason(why, command));
        let is_told =
            |command: &str| lines.iter().any(|(down, text)| down.is_empty() && text.contains(command));
        if secret.is_some_and(is_told) {
            continue;
        }
        match lines.iter_mut().find(|(down, text)| !down.is_empty() && *text == why) {
            Some((down, _)) => down.push(service),
            None => lines.push((vec![service], why)),
        }
    }
    let line = |(down, text): &(Vec<&str>, &str)| match down.as_slice() {
        [] => (*text).to_string(),
        [service] => format!("{service} is down: {text}"),
        services => format!("{} are down: {text}", services.join(", ")),
    };
    lines.iter().map(line).collect()
}

/// The service that a warning reports as down, and why.
fn service_down<'a>(home: &HomeStatus, warning: &'a str) -> Option<(&'a str, &'a str)> {
    warning.split_once(" is down: ").filter(|(name, _)| is_service(home, name))
}

fn is_service(home: &HomeStatus, name: &str) -> bool {
    home.services.iter().any(|service| service.name == name)
}

/// The command that sets a missing secret, where a text names one.
fn secret_command(text: &str) -> Option<&str> {
    let command = &text[text.find("`thermidor secret set ")?..];
    let end = command[1..].find('`')? + 2;
    Some(&command[..end])
}

/// Whether a service is down only for lack of a secret: semicolons separate the reasons.
fn is_only_reason(why: &str, command: &str) -> bool {
    why.split_once(command).is_some_and(|(before, after)| !before.contains("; ") && !after.starts_with(';'))
}

/// What the radiators report.
fn failures(home: &HomeStatus) -> Vec<Failure<'_>> {
    let mut all: Vec<Failure<'_>> = Vec::new();
    for radiator in &home.radiators {
        for trouble in &radiator.troubles {
            let about = trouble.split_once(": ").filter(|(name, _)| is_service(home, name));
            let (service, why) = about.map_or((None, trouble.as_str()), |(name, why)| (Some(name), why));
            let is_alike = |other: &str| without_last_output(other) == without_last_output(why);
            let known =
                all.iter().position(|f| is_alike(f.why) && f.services.is_empty() == service.is_none());
            let at = known.unwrap_or(all.len());
            if known.is_none() {
                all.push(Failure { radiators: vec![], services: vec![], why });
            }
            add(&mut all[at].radiators, &radiator.name);
            if let Some(service) = service {
                add(&mut all[at].services, service);
            }
        }
    }
    all
}

fn add<'a>(names: &mut Vec<&'a str>, name: &'a str) {
    if !names.contains(&name) {
        names.push(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::serving_home;

    /// A home of salon, bureau and cave with the services mail and notes.
    fn home(warnings: &[&str], troubles: [&[&str]; 3]) -> HomeStatus {
        let mut home = HomeStatus::of(&serving_home(3, 1), None);
        let mut notes = home.services[0].clone();
        notes.name = "notes".into();
        home.services.push(notes);
        home.warnings = warnings.iter().map(|text| text.to_string()).collect();
        for (name, texts) in ["salon", "bureau", "cave"].iter().zip(troubles) {
            let radiator = home.radiators.iter_mut().find(|radiator| radiator.name == *name).unwrap();
            radiator.troubles = texts.iter().map(|text| text.to_string()).collect();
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
            format!("mail is down: salon, cave: {why}. It is tried again; if home.yaml is wrong, correct it");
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
