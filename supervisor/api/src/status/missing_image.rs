//! The warnings about a service that runs while radiators lack its image.

use crate::leader_view::LeaderView;
use thermidor_model::problem::Severity;
use thermidor_model::telemetry::{Readiness, Report};
use thermidor_model::{Problem, ProblemCode, ServiceName, State};

pub(super) fn warnings(state: &State, leader: &LeaderView, service: &ServiceName) -> Vec<Problem> {
    let awaited =
        previous_image(state, leader, service).map(|text| Problem::new(ProblemCode::ImageAwaited, text));
    no_standby(state, leader, service).into_iter().chain(awaited).map(|it| it.about(service)).collect()
}

/// Whether a radiator is preparing a service once more, after a failure.
pub(super) fn is_retrying(report: &Report, service: &ServiceName) -> bool {
    matches!(report.images.get(service), Some(Readiness::Preparing(_)))
        && report.retried_images.contains(service)
}

/// Radiators that are silent, lack its data or lack one of its devices have warnings of their own.
fn no_standby(state: &State, leader: &LeaderView, service: &ServiceName) -> Option<Problem> {
    let active = state.active_radiator(service)?;
    let spec = state.declared_service(service)?;

    let mut reasons = Vec::new();
    let mut severity = Severity::Notice;
    for node in state.members_with_data(service).into_iter().filter(|node| *node != active) {
        let name = &state.members.get(&node)?.name;
        let report = if spec.place.allows(name) { leader.reports.get(&node) } else { None };
        match report.and_then(|report| report.images.get(service)) {
            Some(Readiness::Ready) => return None,
            Some(Readiness::Preparing(reason)) => {
                if report.is_some_and(|it| is_retrying(it, service)) {
                    severity = Severity::Warning;
                }
                reasons.push(format!("{name}: {reason}"));
            }
            Some(Readiness::Failed(reason)) if !reason.is_lack() => {
                severity = Severity::Warning;
                reasons.push(format!("{name}: {reason}"));
            }
            _ => {}
        }
    }
    if reasons.is_empty() {
        return None;
    }

    let active = state.name_of(active);
    let text = format!(
        "no standby is ready to run {service}, so it is down if {active} fails ({})",
        reasons.join("; ")
    );
    Some(Problem { severity, ..Problem::new(ProblemCode::NoStandby, text) })
}

/// After an upgrade nothing else shows that a recipe is not yet that of the new version.
fn previous_image(state: &State, leader: &LeaderView, service: &ServiceName) -> Option<String> {
    state.declared_service(service)?.recipe.as_ref()?;
    let awaiting = leader.reports.iter().filter(|(_, report)| report.awaited_images.contains(service));
    let names: Vec<String> = awaiting.map(|(node, _)| state.name_of(*node)).collect();
    (!names.is_empty()).then(|| {
        format!("{service} keeps its previous image on {} until the new one is there", names.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::failure::Failure;
    use thermidor_model::testing::{box_volume, mail, mail_on, serving_home};

    /// Mail is active on the first radiator, and every one that is not `Ready` awaits its image.
    fn warnings_for(readiness: &[Readiness]) -> Vec<String> {
        let mut state = serving_home(3, 1);
        let mut leader = LeaderView::default();
        state.declared.as_mut().unwrap().spec.services.insert(mail(), mail_on(box_volume()));
        for (node, ready) in (1..).zip(readiness) {
            let mut report = super::super::tests::report(node, 0);
            report.images.insert(mail(), ready.clone());
            if matches!(ready, Readiness::Preparing(_)) {
                report.awaited_images.extend([mail()]);
            }
            leader.reports.insert(node, report);
        }
        thermidor_model::problem::sentences_of(&warnings(&state, &leader, &mail()))
    }

    #[test]
    fn one_ready_standby_is_enough() {
        let failed = || Readiness::Failed(Failure { output: Some("1a2b".into()), .."no mirror".into() });
        assert_eq!(
            warnings_for(&[Readiness::Ready, failed(), failed()]),
            [
                "no standby is ready to run mail, so it is down if salon fails (bureau: no mirror; cave: no mirror)"
            ]
        );
        assert!(warnings_for(&[Readiness::Ready, failed(), Readiness::Ready]).is_empty());
        assert!(warnings_for(&[Readiness::Ready]).is_empty(), "the others are silent");
        let lacks = Readiness::Failed(Failure::lack(&["/dev/ttyUSB0".into()]));
        assert!(warnings_for(&[Readiness::Ready, lacks]).is_empty(), "it is tied to its radiator");
    }

    #[test]
    fn a_recipe_that_still_has_its_previous_image_is_named() {
        assert_eq!(
            warnings_for(&[Readiness::Preparing("building".into()), Readiness::Ready]),
            ["mail keeps its previous image on salon until the new one is there"]
        );
    }
}
