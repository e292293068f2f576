//! Before an app first uses a folder under `host:`, the radiators report what they have there, and the home records the
//! one that looks most like the real folder. Otherwise the app could begin on an empty mount point, and that would count.

use super::Action;
use super::view::View;
use thermidor_model::folder_observation::{FolderObservation, KnownFolder};
use thermidor_model::placement::Hindrance;
use thermidor_model::spec::ServiceSpec;
use thermidor_model::{Command, NodeId, ServiceName};

/// What the radiators on which an app may run have reported about one folder.
struct FolderSurvey<'a> {
    best: Option<&'a FolderObservation>,
    /// Radiators whose report is still needed.
    awaited: Vec<NodeId>,
}

fn survey<'a>(view: &View<'a>, app: &ServiceName, spec: &ServiceSpec, path: &str) -> FolderSurvey<'a> {
    let reported = |node| view.report(node)?.host_folders.get(app)?.get(path);
    let allowed = view.radiators().filter(|(_, member)| view.forbidden(spec, member).is_none());
    let allowed: Vec<NodeId> = allowed.map(|(node, _)| node).collect();
    let summaries = allowed.iter().filter_map(|node| reported(*node)?.as_ref());
    let best = summaries.max_by_key(|summary| summary.evidence());

    // A radiator that is away may have the disk. But an app that is in service and gets a new folder is not kept down.
    let active = view.state.active_radiator(app);
    let needs_all =
        best.is_none_or(FolderObservation::is_bare) && !active.is_some_and(|node| view.is_reachable(node));
    let is_awaited = |node: &NodeId| reported(*node).is_none() && (needs_all || view.is_reachable(*node));
    FolderSurvey { best, awaited: allowed.iter().copied().filter(is_awaited).collect() }
}

fn unknown_folders<'a>(view: &View<'a>, app: &ServiceName) -> impl Iterator<Item = &'a str> + use<'a> {
    view.state.host_folders_of(app).into_iter().filter(|(_, known)| known.is_none()).map(|(path, _)| path)
}

/// Records each unknown folder whose survey is complete.
pub(super) fn reconcile(view: &View<'_>, actions: &mut Vec<Action>) {
    for (app, spec) in view.spec.services.iter().filter(|(_, spec)| spec.app.is_some()) {
        for path in unknown_folders(view, app) {
            let FolderSurvey { best, awaited } = survey(view, app, spec, path);
            let Some(best) = best else { continue };
            if !awaited.is_empty() || !view.enough_reports(app) {
                continue;
            }

            actions.push(Action::Propose(Command::RecordHostFolder {
                app: app.clone(),
                path: path.to_owned(),
                was: None,
                now: KnownFolder::first(best),
                accepted_on: None,
            }));
        }
    }
}

/// Returns a hindrance that names the radiators for whose reports an app still waits, if there are any.
pub(super) fn awaited_report(view: &View<'_>, app: &ServiceName, spec: &ServiceSpec) -> Option<Hindrance> {
    spec.app.as_ref()?;
    unknown_folders(view, app).find_map(|path| {
        let radiators: Vec<String> =
            survey(view, app, spec, path).awaited.into_iter().map(|node| view.name(node)).collect();
        (!radiators.is_empty()).then(|| Hindrance::FolderUnknown { path: path.to_owned(), radiators })
    })
}
