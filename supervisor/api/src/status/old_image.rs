//! The warning about a recipe whose image was built long ago, and so lacks security updates.

use crate::leader_view::LeaderView;
use thermidor_model::{ServiceName, State};

/// The greatest age without a warning, days.
const AGE_MAX_DAYS: u64 = 90;

pub(super) fn warning(state: &State, leader: &LeaderView, service: &ServiceName) -> Option<String> {
    let active = state.services.get(service)?.active?;
    let days = *leader.reports.get(&active)?.image_age_days.get(service)?;
    (days > AGE_MAX_DAYS).then(|| {
        format!(
            "the image of {service} on {} has had no security updates for {days} days: run `thermidor apply --pull`",
            state.name_of(active)
        )
    })
}
