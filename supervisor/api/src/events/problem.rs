//! The sentences for the beginning and the end of a problem.

use super::Wording;
use crate::verdict::title;
use thermidor_model::event::{Ending, ProblemEvent};
use thermidor_model::spec::units::rounded_duration;

pub(super) fn wording(event: &ProblemEvent) -> Wording {
    match event {
        ProblemEvent::Began { id, details, .. } => match title(id) {
            title if title == *details => Wording::new(title),
            title => Wording::new(format!("{title}. Details: {details}")),
        },
        ProblemEvent::Ended { id, lasted_ms, how, .. } => {
            let lasted = rounded_duration(*lasted_ms);
            let ending = match how {
                Ending::Solved => format!("solved after {lasted}"),
                Ending::Stopped { service } => {
                    format!("closed after {lasted}, because {service} was stopped")
                }
                Ending::Removed { name } => format!("closed after {lasted}, because {name} was removed"),
            };
            Wording::new(format!("{ending}: {}", title(id)))
        }
    }
}
