//! The warning about a recipe whose image was built long ago, and so lacks security updates.

use crate::leader_view::LeaderView;
use thermidor_model::{Problem, ProblemCode, ServiceName, State};

/// The greatest age without a warning, days.
const AGE_MAX_DAYS: u64 = 90;

pub(super) fn warning(state: &State, leader: &LeaderView, service: &ServiceName) -> Option<Problem> {
    let active = state.services.get(service)?.active?;
    let days = *leader.reports.get(&active)?.image_age_days.get(service)?;
    (days > AGE_MAX_DAYS).then(|| {
        let here = state.name_of(active);
        let text = format!("the image of {service} on {here} has had no security updates for {days} days");
        Problem::new(ProblemCode::ImageOld, text).about(service).advise(": ", "run `thermidor apply --pull`")
    })
}
