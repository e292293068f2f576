//! Keeps a service with the data that its containers have outside its volumes. Only moves for heat are held back: a
//! failure or a command still moves the service.

use super::view::View;
use thermidor_model::layer::LayerTie;
use thermidor_model::{NodeId, ServiceName};

/// Why a service does not leave this radiator for heat.
pub(super) fn tie_to<'a>(view: &View<'a>, service: &ServiceName, node: NodeId) -> Option<&'a LayerTie> {
    view.report(node)?.layer_ties.get(service)
}

/// Where a service that runs nowhere should start again, whichever room wants heat: on the radiator that last ran it,
/// if the service or an app of its group is tied there.
pub(super) fn restart_place(view: &View<'_>, service: &ServiceName) -> Option<NodeId> {
    if view.state.active_radiator(service).is_some() {
        return None;
    }
    let mut apps = std::iter::once(service).chain(view.group_of(service).iter().copied());
    apps.find_map(|app| last_radiator(view, app).filter(|node| tie_to(view, app, *node).is_some()))
}

/// The radiator that last ran a service. Just after an upgrade only the reports know it, and once a container was
/// replaced only the state does.
fn last_radiator(view: &View<'_>, service: &ServiceName) -> Option<NodeId> {
    let reports = view.observed.reports.iter();
    let reported = reports.filter_map(|(node, report)| Some((report.instances.get(service)?.epoch, *node)));
    let recorded = view.state.last_runs.get(service).map(|last| (last.since_epoch, last.radiator));
    reported.chain(recorded).filter(|(epoch, _)| *epoch > 0).max().map(|(_, node)| node)
}
