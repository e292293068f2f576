//! What `status` says about an app beyond a service: its parts, and what it needs of its radiator.

use crate::leader_view::LeaderView;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use thermidor_model::app_start::{PartReport, PartState};
use thermidor_model::host_needs::accept_hint;
use thermidor_model::telemetry::{Instance, Readiness};
use thermidor_model::{Problem, ProblemCode, ProblemSubject, ServiceName, State};

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct AppLine {
    /// As its active reports them; none while it is down or stops.
    pub parts: Vec<PartLine>,
    /// Of an app on its radiator's network: that radiator's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_address: Option<IpAddr>,
}

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct PartLine {
    pub name: String,
    #[serde(flatten)]
    pub report: PartReport,
}

/// Returns `None` if the service is no app.
pub(super) fn line(state: &State, name: &ServiceName, instance: Option<&Instance>) -> Option<AppLine> {
    let app = state.declared_app(name)?;
    let active = state.active_radiator(name).and_then(|node| state.members.get(&node));
    let parts = instance.into_iter().flat_map(|instance| &instance.parts);
    let awaits_data = state.awaits_data(name) || state.awaited_folder_text(name).is_some();
    let host = if app.uses_host_network() { active } else { None };
    Some(AppLine {
        parts: parts.map(|(name, report)| part_line(name, report, awaits_data)).collect(),
        host_address: host.map(|member| member.address.ip()),
    })
}

fn part_line(name: &str, report: &PartReport, awaits_data: bool) -> PartLine {
    let report = match report.state {
        PartState::Starts if awaits_data => PartReport::new(PartState::Waits, "for the app's data"),
        _ => report.clone(),
    };
    PartLine { name: name.to_owned(), report }
}

/// What keeps an app from working, in sentences.
pub fn app_obstacles(state: &State, leader: &LeaderView, name: &ServiceName) -> Vec<String> {
    if let Some(text) = state.awaited_data_text(name).or_else(|| state.awaited_folder_text(name)) {
        return vec![format!("{name} {text}")];
    }
    let active = state.active_radiator(name);
    let instance = active.and_then(|node| leader.reports.get(&node)?.instances.get(name));
    instance.map(|it| part_obstacles(name.as_str(), it)).unwrap_or_default()
}

fn part_obstacles(name: &str, instance: &Instance) -> Vec<String> {
    let Instance { parts, detail, .. } = instance;
    let has_own_problem = !parts.is_empty() && !detail.is_empty() && !instance.detail_repeats_parts;

    let mut obstacles = Vec::new();
    if has_own_problem {
        obstacles.push(format!("{name}: {detail}"));
    }
    let unwell = parts.iter().filter(|(_, report)| !report.state.is_well() || report.is_unsteady());
    obstacles.extend(unwell.map(|(part, report)| format!("{name}/{part} {}", report.text_with_exit_count())));
    obstacles
}

/// Whether parts have yet to start.
pub(super) fn is_coming_up(instance: &Instance) -> bool {
    instance.parts.values().any(|part| matches!(part.state, PartState::Waits | PartState::Starts))
}

/// Whether a part has ended more than once lately.
pub(super) fn is_unsteady(instance: &Instance) -> bool {
    instance.parts.values().any(PartReport::is_unsteady)
}

/// Whether an app was failing before it moved, and has not run long enough since. Its new radiator counts its crashes
/// from zero.
pub(super) fn may_still_crash(state: &State, name: &ServiceName, instance: &Instance) -> bool {
    const STEADY_MS: u64 = 10_000;

    let Some(service) = state.services.get(name) else { return false };
    let subject = ProblemSubject::from(name);
    let was_failing = state.problems.iter().any(|(id, open)| {
        matches!(id.code, ProblemCode::PartUnwell | ProblemCode::ServiceSick)
            && id.subject == subject
            && open.since_ms < service.since_ms
    });
    was_failing
        && instance.parts.values().any(|part| part.ends > 0 || instance.serving.unchanged_ms < STEADY_MS)
}

/// A warning for each part in trouble.
pub(super) fn warnings(name: &str, app: Option<&AppLine>) -> Vec<Problem> {
    let parts = app.into_iter().flat_map(|app| &app.parts);
    let troubled = parts.filter(|part| part.report.state.is_problem() || part.report.is_unsteady());
    let warning = |part: &PartLine| {
        let text = format!("{name}/{} {}", part.name, part.report.text_with_exit_count());
        let problem = Problem::new(ProblemCode::PartUnwell, text)
            .about(ProblemSubject::Service { name: name.to_owned() });
        let logs = format!("`thermidor logs {name}/{}` may show why", part.name);
        match part.report.state {
            PartState::Blocked => problem,
            PartState::Unhealthy if !part.report.detail.is_empty() => problem.with_hint(logs),
            PartState::Failed => {
                problem.advise(". ", format!("{logs}; `thermidor service restart {name}` runs it again"))
            }
            _ => problem.advise(". ", logs),
        }
    };
    troubled.map(warning).collect()
}

/// The warning about an app whose active radiator no longer has one of the devices or paths that the app needs.
pub(super) fn lack_warning(state: &State, leader: &LeaderView, name: &ServiceName) -> Option<Problem> {
    let active = state.active_radiator(name)?;
    let Readiness::Failed(reason) = leader.reports.get(&active)?.images.get(name)? else { return None };

    let here = state.name_of(active);
    let text = format!(
        "{name} can't work on {here}: {reason}. It moves as soon as another radiator with its data has that"
    );
    let problem = Problem::new(ProblemCode::DeviceMissing, text).about(name);
    if !reason.is_lack() {
        return None;
    }
    if state.host_folders_of(name).is_empty() {
        return Some(problem);
    }
    Some(
        problem.advise(". ", format!("mount the folder again, or plug the device in. {}", accept_hint(name))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_part_does_not_start_while_the_data_are_awaited() {
        let starts = PartReport::new(PartState::Starts, "");
        assert_eq!(part_line("db", &starts, true).report.to_string(), "is waiting for the app's data");
        assert_eq!(part_line("db", &starts, false).report, starts);
    }

    #[test]
    fn obstacles_are_the_parts_that_are_not_well_and_a_failed_step() {
        let parts = BTreeMap::from([
            ("db".to_owned(), PartReport::new(PartState::Runs, "")),
            ("web".to_owned(), PartReport::new(PartState::Waits, "for db to be healthy")),
        ]);
        let waits = "wiki/web is waiting for db to be healthy";
        let obstacles = |detail: &str, detail_repeats_parts| {
            let instance = Instance {
                parts: parts.clone(),
                detail: detail.into(),
                detail_repeats_parts,
                ..Instance::default()
            };
            part_obstacles("wiki", &instance)
        };
        assert_eq!(obstacles("web is waiting for db to be healthy", true), [waits]);
        assert_eq!(obstacles("no space", false), ["wiki: no space", waits]);
    }

    #[test]
    fn a_part_in_trouble_is_named_with_its_log() {
        let part = |name: &str, state, detail| PartLine {
            name: name.into(),
            report: PartReport::new(state, detail),
        };
        let parts =
            vec![part("cron", PartState::Crashing, "ended with code 3"), part("web", PartState::Runs, "")];
        let app = AppLine { parts, host_address: None };
        let text = "wiki/cron keeps crashing (ended with code 3). `thermidor logs wiki/cron` may show why";
        assert_eq!(thermidor_model::problem::sentences_of(&warnings("wiki", Some(&app))), [text]);
        let json = r#"{"parts":[{"name":"cron","state":"crashing","detail":"ended with code 3"},{"name":"web","state":"runs"}]}"#;
        assert_eq!(serde_json::to_string(&app).unwrap(), json);
    }
}
