//! The problem of a service that no radiator can run.

use super::missing_image::is_retrying;
use crate::leader_view::LeaderView;
use thermidor_model::{Problem, ProblemCode, ProblemSubject, ServiceName, State};
use thermidor_planner::placement::RankedRadiator;

/// The problem affects the radiators whose own problems it quotes, and a secret whose absence is its only reason.
pub(super) fn problem(state: &State, leader: &LeaderView, name: &ServiceName) -> Option<Problem> {
    let reason = leader.reasons.get(name)?;
    let remedy = reason.remedy.as_ref()?;
    // The app's Compose project serves until the import, and that wait has a problem of its own.
    if reason.passes && state.awaits_first_import(name) {
        return None;
    }

    let code = if reason.passes { ProblemCode::ServiceWaiting } else { ProblemCode::ServiceDown };
    let mut problem = Problem::new(code, &reason.sentence).about(name);
    problem.reason.clone_from(&reason.obstacles);
    if !remedy.is_empty() {
        problem = problem.advise(". ", remedy);
    }

    let mut quoted = Vec::new();
    for ranked in &reason.ranks {
        if let Some(failure) = quoted_failure(leader, ranked, name) {
            problem.affects.push((&ranked.name).into());
            quoted.push(failure);
        }
    }
    problem.output = quoted.iter().find_map(|failure| failure.output.clone());

    if quoted.len() == reason.ranks.len() {
        let secrets = quoted.iter().flat_map(|failure| &failure.affects);
        let secrets = secrets.filter(|subject| matches!(subject, ProblemSubject::Secret { .. }));
        let common = secrets.filter(|secret| quoted.iter().all(|failure| failure.concerns(secret)));
        problem = problem.affecting(common.cloned());
    }
    Some(problem)
}

/// The one step that has failed on a radiator, if the planner gives it as that radiator's obstacle.
fn quoted_failure<'a>(
    leader: &'a LeaderView,
    ranked: &RankedRadiator,
    name: &ServiceName,
) -> Option<&'a Problem> {
    let report = leader.reports.get(&ranked.node)?;
    let is_step = |it: &&Problem| it.code == ProblemCode::StepFailed && it.service() == Some(name.as_str());
    let [failure] = Vec::from_iter(report.problems.iter().filter(is_step))[..] else { return None };

    // During another attempt the obstacle says how the last one has failed.
    let is_quoted = failure.reason.as_ref() == Some(&ranked.words) || is_retrying(report, name);
    is_quoted.then_some(failure)
}
