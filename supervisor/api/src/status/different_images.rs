//! The warning about radiators that have different images under one name. Of an image that no registry has, the home
//! can't agree on a version.

use crate::leader_view::LeaderView;
use std::collections::BTreeMap;
use thermidor_model::{Problem, ProblemCode, ServiceName, State};

/// Digits of an image's id, as `docker images` shows it.
const ID_DIGITS: usize = 12;

pub(super) fn warning(state: &State, leader: &LeaderView, service: &ServiceName) -> Option<Problem> {
    let mut holders: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut first_ids = BTreeMap::new();
    for (node, report) in &leader.reports {
        if let Some(id) = report.unagreed_images.get(service) {
            // One image has other ids in containerd's store than in the classic one.
            let identity = report.image_identities.get(service);
            let id = identity.map_or(id, |identity| *first_ids.entry(identity).or_insert(id));
            holders.entry(id.trim_start_matches("sha256:")).or_default().push(state.name_of(*node));
        }
    }
    if holders.len() < 2 {
        return None;
    }
    let each: Vec<String> = holders
        .iter()
        .map(|(id, names)| format!("{} on {}", id.get(..ID_DIGITS).unwrap_or(*id), names.join(" and ")))
        .collect();
    let text = format!("the radiators have different images of {service}: {}", each.join(", "));
    let hint = "load one image with a new tag on each, and name that tag in home.yaml";
    Some(Problem::new(ProblemCode::ImagesDiffer, text).about(service).advise(". ", hint))
}
