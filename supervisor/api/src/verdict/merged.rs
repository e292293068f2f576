//! The problems of the home and of its radiators as one list. A failure that concerns several radiators or services is
//! one problem that names them.

use crate::status::HomeStatus;
use thermidor_model::{Problem, ProblemCode, ProblemSubject};

/// Returns everything that is wrong, with each failure only once.
pub fn merged_problems(home: &HomeStatus) -> Vec<Problem> {
    let mut all = home_problems(home);
    for group in radiator_groups(home) {
        let is_quoted = group.members.iter().all(|member| is_quoted(home, member));
        if !is_quoted && !is_only_for_a_secret(home, group.first()) {
            all.push(group.radiators_problem());
        }
    }
    all
}

/// A problem, and the radiator that reports it, if it is not the home's.
struct Member<'a> {
    radiator: Option<&'a str>,
    problem: &'a Problem,
}

/// Problems that differ only in their radiator and their service. It is never empty.
struct Group<'a> {
    members: Vec<Member<'a>>,
}

impl<'a> Group<'a> {
    fn first(&self) -> &'a Problem {
        self.members[0].problem
    }

    fn accepts(&self, other: &Problem) -> bool {
        let first = self.first();
        let is_alike = match (&first.reason, &other.reason) {
            (Some(reason), Some(other_reason)) => reason == other_reason,
            _ => first.text == other.text,
        };
        // A feature that gives its problems aspects wants a separate message for each room or place.
        let is_apart = (first.aspect.is_some() || other.aspect.is_some()) && first.id() != other.id();
        is_alike && !is_apart && first.code == other.code && first.hint == other.hint
    }

    fn radiators(&self) -> Vec<&'a str> {
        without_repeats(self.members.iter().filter_map(|member| member.radiator))
    }

    fn services(&self) -> Vec<&'a str> {
        without_repeats(self.members.iter().filter_map(|member| member.problem.service()))
    }

    /// Returns the first problem with this text, marked as affecting the radiators and services of the whole group.
    fn merged(&self, text: String) -> Problem {
        let radiators = self.radiators().into_iter().map(radiator_named);
        let services =
            self.services().into_iter().map(|name| ProblemSubject::Service { name: name.to_owned() });
        Problem { text, ..self.first().clone() }.affecting(radiators).affecting(services)
    }

    fn home_problem(&self) -> Problem {
        match (&self.first().reason, &self.services()[..]) {
            (Some(reason), services @ [_, _, ..]) => {
                self.merged(format!("{} are down: {reason}", services.join(", ")))
            }
            _ => self.first().clone(),
        }
    }

    fn radiators_problem(&self) -> Problem {
        let radiators = self.radiators().join(", ");
        self.merged(match &self.first().reason {
            Some(reason) => format!("{radiators}: {}: {reason}", self.services().join(", ")),
            None => format!("{radiators}: {}", self.first().text),
        })
    }
}

/// The home's problems. Services that are down for the same reason share one.
fn home_problems(home: &HomeStatus) -> Vec<Problem> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for problem in &home.problems {
        let member = Member { radiator: None, problem };
        if !is_down(problem) {
            groups.push(Group { members: vec![member] });
        } else if !is_only_for_a_secret(home, problem) {
            add_to_group(&mut groups, member);
        }
    }
    groups.iter().map(Group::home_problem).collect()
}

fn radiator_groups(home: &HomeStatus) -> Vec<Group<'_>> {
    let mut groups = Vec::new();
    for radiator in &home.radiators {
        for problem in &radiator.problems {
            add_to_group(&mut groups, Member { radiator: Some(&radiator.name), problem });
        }
    }
    groups
}

fn add_to_group<'a>(groups: &mut Vec<Group<'a>>, member: Member<'a>) {
    match groups.iter_mut().find(|group| group.accepts(member.problem)) {
        Some(group) => group.members.push(member),
        None => groups.push(Group { members: vec![member] }),
    }
}

fn is_down(problem: &Problem) -> bool {
    matches!(problem.code, ProblemCode::ServiceDown | ProblemCode::ServiceWaiting)
}

/// Whether a problem is a failed step that the problem of its service already gives as a reason.
fn is_quoted(home: &HomeStatus, member: &Member<'_>) -> bool {
    let Some(radiator) = member.radiator.map(radiator_named) else { return false };
    let quotes =
        |down: &Problem| is_down(down) && down.subject == member.problem.subject && down.concerns(&radiator);
    member.problem.code == ProblemCode::StepFailed && home.problems.iter().any(quotes)
}

/// Whether the problem of a missing secret says the same, and also names the secret's place in home.yaml.
fn is_only_for_a_secret(home: &HomeStatus, problem: &Problem) -> bool {
    let mut missing = home.problems.iter().filter(|it| it.code == ProblemCode::SecretMissing);
    missing.any(|secret| problem.affects.contains(&secret.subject))
}

fn radiator_named(name: &str) -> ProblemSubject {
    ProblemSubject::Radiator { name: name.to_owned() }
}

fn without_repeats<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut all = Vec::new();
    for name in names {
        if !all.contains(&name) {
            all.push(name);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader_view::LeaderView;
    use thermidor_model::failure::{Failure, FailureKind};
    use thermidor_model::testing::{mail, serving_home};
    use thermidor_planner::placement::{RankedRadiator, Reason};

    const NOT_IN_SYNC: &str = "not in sync";

    /// mail and notes fail like this on salon, bureau and cave. If they are down, the planner names these obstacles.
    fn home(failures: [Option<&Failure>; 3], obstacles: Option<[&str; 3]>) -> HomeStatus {
        let mut state = serving_home(3, 1);
        let services = [mail(), "notes".parse().unwrap()];
        state.services.insert(services[1].clone(), state.services[&mail()].clone());

        let mut leader = LeaderView::default();
        for (node, failure) in (1..).zip(failures) {
            let mut report = crate::status::tests::report(node, 0);
            report.problems =
                failure.iter().flat_map(|it| services.iter().map(|name| it.problem(name))).collect();
            leader.reports.insert(node, report);
        }

        for (name, obstacles) in services.iter().zip(obstacles.iter().cycle()) {
            let ranks = (1..).zip(obstacles).map(|(node, words)| RankedRadiator {
                node,
                name: state.members[&node].name.clone(),
                rank: None,
                words: (*words).into(),
            });
            let reason = Reason {
                sentence: format!("{name} is down: OBSTACLES"),
                ranks: ranks.collect(),
                obstacles: Some("OBSTACLES".into()),
                remedy: Some(String::new()),
                passes: false,
            };
            leader.reasons.insert(name.clone(), reason);
        }

        let mut home = HomeStatus::of(&state, Some(&leader));
        home.problems.retain(is_down);
        home.radiators.sort_by(|one, other| one.name.cmp(&other.name));
        home
    }

    fn texts(home: &HomeStatus) -> Vec<String> {
        merged_problems(home).into_iter().map(|problem| problem.text).collect()
    }

    #[test]
    fn an_image_that_nobody_can_build_is_one_problem_whatever_the_builds_print() {
        let failure = |id: &str| Failure { output: Some(id.into()), .."code 7".into() };
        let one = failure("3f2a");
        let other = failure("91bc");
        let running = home([Some(&one), Some(&other), Some(&"no space".into())], None);
        assert_eq!(texts(&running), ["bureau, salon: mail, notes: code 7", "cave: mail, notes: no space"]);

        let obstacles = Some(["code 7", "code 7", NOT_IN_SYNC]);
        let down = home([Some(&one), Some(&other), None], obstacles);
        assert_eq!(texts(&down), ["mail, notes are down: OBSTACLES"]);
        assert_eq!(merged_problems(&down)[0].output, one.output);

        let more = texts(&home([Some(&one); 3], obstacles));
        assert_eq!(
            more[1..],
            ["bureau, cave, salon: mail, notes: code 7"],
            "cave's failure is not in the first"
        );
    }

    #[test]
    fn a_missing_secret_is_one_problem_with_its_place_in_home_yaml() {
        let failure = Failure::new(FailureKind::Secret("key".into()), "no key");
        let texts_with = |secret: &str, obstacles| {
            let mut home = home([Some(&failure); 3], Some(obstacles));
            let subject = ProblemSubject::Secret { name: secret.into() };
            home.add_problems([Problem::new(ProblemCode::SecretMissing, "PLACE").about(subject)]);
            texts(&home)
        };

        let both = ["mail, notes are down: OBSTACLES", "PLACE"];
        assert_eq!(texts_with("key", ["no key"; 3]), ["PLACE"]);
        assert_eq!(texts_with("key", ["no key", "no key", NOT_IN_SYNC]), both, "they have two reasons");
        assert_eq!(texts_with("key2", ["no key"; 3]), both);
    }
}
