//! Requests of `thermidor update`, and their answers.

use crate::events::{Wording, outcome_wording, undo_advice};
use crate::response::requests;
use crate::states::UpdateState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::PartName;
use thermidor_model::state::ImageVersion;
use thermidor_model::update::{Update, UpdateEnd, UpdateOptions, UpdateOrder, UpdateStage, VersionChange};
use thermidor_model::{ServiceName, State};

/// How long `status` shows how an update has ended.
const SHOWN_MS: u64 = 24 * 3_600_000;

requests! {
    #[serde(rename_all = "kebab-case")]
    pub enum UpdateRequest {
        /// Queries the registries for one service, or for all apps and services if none is given.
        Check { service: Option<ServiceName>, skips_backup: bool } -> Vec<UpdateOffer>,
        Begin {
            service: ServiceName,
            #[serde(rename = "wish")]
            options: UpdateOptions,
        } -> UpdateLine,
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
    /// The changes by part. A service that is no app has one part with the empty name.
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
            text: description(service, update),
        }
    }

    pub fn is_good(&self) -> bool {
        self.state == UpdateState::Updated
    }

    pub fn has_gone_back(&self) -> bool {
        self.state == UpdateState::WentBack
    }
}

/// What happens or has happened, for a terminal.
fn description(service: &ServiceName, update: &Update) -> String {
    if let Some(backup) = update.backup_to_go_back_to()
        && update.undo.is_restoring
    {
        return format!(
            "{service} goes back to the version and the data from before its update, by the backup {}",
            backup.named
        );
    }

    let step = match update.stage {
        UpdateStage::Fetching if update.undo.awaits_backup => {
            "it gets a backup and the new images, while the old version runs".into()
        }
        UpdateStage::Fetching if update.applied.is_some() => format!(
            "its new version waits for the images and for a snapshot. `thermidor update {service} --cancel` keeps the \
             old version"
        ),
        UpdateStage::Fetching => "the radiators get the new images while it runs".into(),
        UpdateStage::Stopping => "it stops before the switch".into(),
        UpdateStage::Trying => format!(
            "the new version must stay healthy for {} s. {}",
            update.options.wait_s,
            if_it_fails(service, update)
        ),
        UpdateStage::Copying | UpdateStage::Swapping => {
            return format!(
                "{service} goes back to the version and the data from before its update: {}",
                update.causes
            );
        }
        UpdateStage::Cleaning(end) | UpdateStage::Over(end) => {
            return as_sentences(outcome_wording(service, &update.outcome(end)));
        }
    };
    format!("{service} is being updated: {step}")
}

fn if_it_fails(service: &ServiceName, update: &Update) -> String {
    let undo = undo_advice(service);
    match (&update.snapshot, update.kept()) {
        (Some(_), _) if !update.rolls_back() => undo,
        (Some(_), _) => format!("If it fails before a client has written, it goes back. {undo} at once"),
        (None, Some(kept)) => format!("If it fails, it goes back to the old image and keeps all its {kept}"),
        (None, None) if update.backup_to_go_back_to().is_some() => undo,
        (None, None) => "There is no way back".into(),
    }
}

fn as_sentences(Wording { text, advice }: Wording) -> String {
    let Some(mut advice) = advice else { return text };
    if let Some(first) = advice.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    format!("{text}. {advice}")
}

/// Returns the updates that are under way, or have ended lately. The news that an `apply` has changed nothing is
/// stale after the next `apply`.
pub(super) fn update_lines(state: &State, now_ms: UnixMs) -> Vec<UpdateLine> {
    let is_stale = |update: &Update| {
        update.applied.is_some()
            && update.stage.end() == Some(UpdateEnd::Unchanged)
            && state.applied_ms.is_some_and(|applied_ms| applied_ms > update.since_ms)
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
        let applied_ms = state.applied_ms.unwrap();
        for (since_ms, lines) in [(applied_ms, 1), (applied_ms - 1, 0)] {
            let update = Update {
                number: 1,
                options: thermidor_model::update::UpdateOptions {
                    changes: Default::default(),
                    wait_s: 60,
                    timeout_s: 300,
                },
                stage: UpdateStage::Over(UpdateEnd::Unchanged),
                since_ms,
                snapshot: None,
                keeps_data: false,
                undo: Default::default(),
                causes: Default::default(),
                applied: Some(AppliedChange { images: Vec::new(), rolls_back: false, former: None }),
            };
            state.updates.insert(mail(), update);
            assert_eq!(update_lines(&state, applied_ms).len(), lines);
        }
    }
}
