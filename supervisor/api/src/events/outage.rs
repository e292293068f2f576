//! The sentences for events about times without a majority.

use super::Wording;
use crate::format::listed;
use thermidor_model::event::{OutageCause, OutageEvent};
use thermidor_model::spec::units::rounded_duration;

pub(super) fn wording(event: &OutageEvent) -> Wording {
    match event {
        OutageEvent::RadiatorIsBack { radiator, lasted_ms } => {
            Wording::new(format!("{radiator} reaches the home again, after {}", rounded_duration(*lasted_ms)))
        }
        OutageEvent::Ended { lasted_ms, cause, were_only_paused } => {
            let cause = match cause {
                OutageCause::PowerCut => "its radiators were off".to_owned(),
                OutageCause::NoLeader => "no leader was elected".to_owned(),
                OutageCause::Unreached { from, voters } => {
                    format!("{from} could not reach {}", listed(voters))
                }
            };

            let were = if *were_only_paused { "paused" } else { "down" };
            let lasted = rounded_duration(*lasted_ms);
            Wording::new(format!(
                "the home has a majority again; all services were {were} for {lasted}: {cause}"
            ))
        }
    }
}
