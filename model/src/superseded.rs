//! A home that was recovered or rescued elsewhere as a newer generation. Its remaining radiators learn of that from a
//! notice signed with the recovery kit. Their services stop and their data stays, unless a person overrides the notice.

use crate::command::Command;
use crate::name::{HomeName, UnixMs};
use crate::refusal::{Refusal, RestoreRefusal};
use crate::state::State;
use serde::{Deserialize, Serialize};

/// What this home knows of the newer generation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewerGeneration {
    pub generation: u64,
    /// When the newer generation began, by its own clock, or 0 if that is unknown.
    pub since_ms: UnixMs,
    /// The friend whose vault passed the notice on.
    pub from: HomeName,
    /// When the notice arrived here.
    #[serde(rename = "heard_ms")]
    pub received_ms: UnixMs,
    /// When a person decided that this home continues all the same.
    #[serde(default)]
    pub overruled_ms: Option<UnixMs>,
}

/// The hint that is shown wherever a message reports that the services of a superseded home are stopped.
pub const SUPERSEDED_HINT: &str = "if you did that, let this radiator join the new home (`thermidor invite` there, `thermidor join TOKEN` \
                    here); if not, somebody has your recovery kit: run `thermidor resume --kit-was-stolen`";

/// Returns what has happened, without a date and a full stop. The caller adds the date.
pub fn newer_copy_text(home: Option<&HomeName>, from: &HomeName) -> String {
    let home = home.map_or("this home", HomeName::as_str);
    format!("{home} was recovered or rescued elsewhere, as a signed notice from {from} proves")
}

impl State {
    /// Why nothing may start in this home, if a newer generation exists.
    pub fn superseded_refusal(&self) -> Option<Refusal> {
        let from = self.superseded_by()?.from.clone();
        Some(RestoreRefusal::Superseded { home: self.home.clone(), from }.into())
    }

    /// The newer generation because of which this home's services are stopped.
    pub fn superseded_by(&self) -> Option<&NewerGeneration> {
        self.newer_generation.as_ref().filter(|known| known.overruled_ms.is_none())
    }

    /// Whether a command is refused because the home is superseded, and the command would start a service or decide
    /// what runs.
    pub(crate) fn is_blocked(&self, command: &Command) -> bool {
        let decides_what_runs = matches!(
            command,
            Command::Activate { .. }
                | Command::RequestMove { .. }
                | Command::Declare { .. }
                | Command::Restore { .. }
                | Command::Update { .. }
                | Command::Promote { .. }
                | Command::HoldAddress { to: Some(_), .. }
        );
        decides_what_runs && self.superseded_by().is_some()
    }
}
