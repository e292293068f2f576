//! Follows the leases that the guard has paused, and records an event when their services go on.

use crate::command_support::tell;
use crate::containers::Containers;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_api::format::listed;
use thermidor_host::clock::boottime_ns;
use thermidor_model::ServiceName;
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::state::Weight;
use tracing::info;

/// More services than this are counted, not named.
const NAMED_MAX: usize = 3;

/// The key of the event with which a radiator says that its services have gone on after a pause.
pub fn event_key(radiator: &str) -> String {
    format!("pause/{radiator}")
}

impl Containers {
    /// Stores which leases are paused now. A new daemon calls it before it can grant any, so that it learns of a pause
    /// that its own absence has caused.
    pub fn note_pauses(&self) {
        let resumed = self.shared.lock().note_leases(&self.page.all_held(0), boottime_ns(), Instant::now());
        if resumed.is_empty() {
            return;
        }

        let node = self.node.clone();
        let here = node.state().borrow().name_of(node.id());
        let text = event_text(&resumed, &here);
        info!("{text}");
        tokio::spawn(async move { tell(&node, Weight::Note, event_key(&here), text).await });
    }
}

fn event_text(resumed: &BTreeMap<ServiceName, Duration>, radiator: &str) -> String {
    let names: Vec<&str> = resumed.keys().map(ServiceName::as_str).collect();
    let subject = match names.len() {
        1 => format!("{} was", names[0]),
        ..=NAMED_MAX => format!("{} were", listed(&names)),
        many => format!("{many} services were"),
    };
    let longest = resumed.values().max().copied().unwrap_or_default();
    let lasted = rounded_duration(longest.max(Duration::from_secs(1)).as_millis() as u64);
    format!(
        "{subject} paused on {radiator} for {lasted} while no leader answered, and went on without a restart"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_that_go_on_together_share_one_event() {
        let text = |names: &[&str], ms| {
            let resumed = names.iter().map(|name| (name.parse().unwrap(), Duration::from_millis(ms)));
            event_text(&resumed.collect(), "salon")
        };
        assert_eq!(
            text(&["mail"], 40_000),
            "mail was paused on salon for 40 s while no leader answered, and went on without a restart"
        );
        assert!(text(&["mail", "wiki"], 200).starts_with("mail and wiki were paused on salon for 1 s "));
        assert!(
            text(&["a", "b", "c", "d"], 180_000).starts_with("4 services were paused on salon for 3 min ")
        );
    }
}
