//! Requests of `thermidor update`, and their answers.

use crate::answer::requests;
use crate::states::UpdateState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::PartName;
use thermidor_model::state::ImageVersion;
use thermidor_model::update::{Update, UpdateEnd, UpdateOrder, UpdateStage, UpdateWish, VersionChange};
use thermidor_model::{ServiceName, State};

/// How long `status` shows how an update has ended, ms.
const SHOWN_MS: u64 = 24 * 3_600_000;

requests! {
    #[serde(rename_all = "kebab-case")]
    pub enum UpdateRequest {
        /// Asks the registries. `None`: for all apps and services.
        Check { service: Option<ServiceName>, skips_backup: bool } -> Vec<UpdateOffer>,
        Begin { service: ServiceName, wish: UpdateWish } -> UpdateLine,
        Cancel { service: ServiceName } -> UpdateLine,
        /// The update under way, or the last one.
        Show { service: ServiceName } -> Option<UpdateLine>,
        /// Any other order. The answer is that of `Show`.
        Order { service: ServiceName, order: UpdateOrder } -> Option<UpdateLine>,
        /// Why the app's radiator could not start it in these versions yet.
        Prepared { service: ServiceName, versions: BTreeMap<PartName, ImageVersion> } -> Option<String>,
    }
}

/// What is newer for an app or a service.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UpdateOffer {
    pub service: ServiceName,
    /// By part; a service has the empty name.
    pub changes: BTreeMap<PartName, VersionChange>,
    /// Images that are left out, and data that would not go back.
    pub notes: Vec<String>,
    /// Why it can't be updated now.
    pub errors: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct UpdateLine {
    pub service: String,
    pub number: u64,
    pub state: UpdateState,
    /// Whether nothing is left to do.
    pub over: bool,
    pub since_ms: UnixMs,
    pub text: String,
}

impl UpdateLine {
    pub fn of(service: &ServiceName, update: &Update) -> Self {
        let state = match update.stage {
            _ if update.undo.is_restoring => UpdateState::GoingBack,
            UpdateStage::Fetching => UpdateState::Fetching,
            UpdateStage::Stopping => UpdateState::Stopping,
            UpdateStage::Trying => UpdateState::Trying,
            UpdateStage::Copying | UpdateStage::Swapping => UpdateState::GoingBack,
            UpdateStage::Cleaning(end) | UpdateStage::Over(end) => match end {
                UpdateEnd::Good => UpdateState::Updated,
                UpdateEnd::Unchanged => UpdateState::Unchanged,
                UpdateEnd::WentBack => UpdateState::WentBack,
                UpdateEnd::StaysNew => UpdateState::StaysNew,
            },
        };
        Self {
            service: service.to_string(),
            number: update.number,
            state,
            over: update.stage.is_over(),
            since_ms: update.since_ms,
            text: update.description(service),
        }
    }

    pub fn is_good(&self) -> bool {
        self.state == UpdateState::Updated
    }

    pub fn has_gone_back(&self) -> bool {
        self.state == UpdateState::WentBack
    }
}

/// The updates that are under way, or have ended lately. That one `apply` has changed nothing is stale after the next.
pub(super) fn update_lines(state: &State, now_ms: UnixMs) -> Vec<UpdateLine> {
    let is_stale = |update: &Update| {
        update.applied.is_some()
            && update.stage.end() == Some(UpdateEnd::Unchanged)
            && state.last_told("apply").is_some_and(|apply| apply.at_ms > update.since_ms)
    };
    let is_shown = |update: &Update| {
        !update.stage.is_over() || now_ms.abs_diff(update.since_ms) < SHOWN_MS && !is_stale(update)
    };
    let shown =
        state.updates.iter().filter(|(name, update)| state.services.contains_key(*name) && is_shown(update));
    shown.map(|(service, update)| UpdateLine::of(service, update)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{mail, serving_home};
    use thermidor_model::update::AppliedChange;

    #[test]
    fn an_apply_that_has_updated_nothing_is_shown_until_the_next() {
        let mut state = serving_home(3, 1);
        let applied_ms = state.last_told("apply").unwrap().at_ms;
        for (since_ms, lines) in [(applied_ms, 1), (applied_ms - 1, 0)] {
            let update = Update {
                number: 1,
                wish: thermidor_model::update::UpdateWish {
                    changes: Default::default(),
                    wait_s: 60,
                    timeout_s: 300,
                },
                stage: UpdateStage::Over(UpdateEnd::Unchanged),
                since_ms,
                snapshot: None,
                keeps_data: false,
                undo: Default::default(),
                why: String::new(),
                applied: Some(AppliedChange { images: Vec::new(), rolls_back: false, former: None }),
            };
            state.updates.insert(mail(), update);
            assert_eq!(update_lines(&state, applied_ms).len(), lines);
        }
    }
}
