//! Services, radiators and copies as a client finds them. The states in `-o json` describe what the home does instead.

use crate::format::listed;
use crate::states::{RadiatorState, ServiceState, VolumeState};
use crate::status::{HomeStatus, RadiatorLine, ServiceLine, VolumeLine};
use thermidor_model::ProblemCode;
use thermidor_model::app_start::PartState;

/// A member that has been silent for less than this is only slow.
pub(super) const SILENT_MIN_MS: u64 = 3_000;

/// The condition of a service from a client's point of view, ordered from the most serious to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    Down,
    Crashing,
    Unhealthy,
    /// It runs, but an ingress or the floating address on the way to it is missing.
    Unreachable,
    /// It waits for its data, or for more copies of them.
    Waiting,
    Unknown,
    /// Its Compose project still does the work.
    AwaitingImport,
    /// It has not answered yet.
    Starting,
    Stopping,
    /// It is paused for its backup, or until its lease is renewed.
    Paused,
    Running,
    /// A person has stopped it, or it has ended as it should.
    Stopped,
    /// A job that has done its work.
    Completed,
}

impl Condition {
    pub fn of(home: &HomeStatus, line: &ServiceLine) -> Self {
        let has_problem = |code: ProblemCode| {
            let mut all = home.problems.iter().chain(home.radiators.iter().flat_map(|it| &it.problems));
            all.any(|it| it.code == code && it.service() == Some(&line.name))
        };
        let active = home.radiators.iter().find(|radiator| line.active.as_ref() == Some(&radiator.name));
        let parts = line.app.iter().flat_map(|app| &app.parts).map(|part| &part.report);
        let has_crashing_part =
            parts.clone().any(|part| part.is_unsteady() || part.state == PartState::Crashing);
        let awaits_import = home.problems.iter().any(|it| {
            it.code == ProblemCode::DataAwaited && it.service() == Some(&line.name) && !it.needs_a_person()
        });

        // A refusal is an answer.
        let refuses = line.probe.as_ref().is_some_and(|probe| probe.is_refusal);
        let state =
            if refuses && line.state == ServiceState::Sick { &ServiceState::Runs } else { &line.state };

        match state {
            ServiceState::Down if parts.clone().any(|part| part.state == PartState::Failed) => Self::Down,
            ServiceState::Down if line.completed => Self::Completed,
            ServiceState::Down if line.down_on_purpose => Self::Stopped,
            _ if line.paused => Self::Paused,
            _ if !home.quorum && home.others_may_lead => Self::Unknown,
            _ if !home.quorum => Self::Down,
            ServiceState::Down | ServiceState::Starts | ServiceState::Waits if awaits_import => {
                Self::AwaitingImport
            }
            // Its guard may keep it running while its daemon is away.
            _ if active.is_some_and(|radiator| radiator.state == RadiatorState::Silent) => Self::Unknown,
            ServiceState::Runs | ServiceState::Starts if line.held_for_backup => Self::Paused,
            ServiceState::Starts | ServiceState::Sick if has_crashing_part => Self::Crashing,
            ServiceState::Runs if is_cut_off(home, line) => Self::Unreachable,
            ServiceState::Runs if line.awaits_answer => Self::Starting,
            ServiceState::Runs if has_problem(ProblemCode::SiteFailing) => Self::Unhealthy,
            ServiceState::Runs => Self::Running,
            ServiceState::Starts if has_problem(ProblemCode::ServiceEnded) => Self::Crashing,
            ServiceState::Starts => Self::Starting,
            ServiceState::Stops => Self::Stopping,
            ServiceState::Sick => Self::Unhealthy,
            ServiceState::Waits => Self::Waiting,
            ServiceState::Down
                if (line.epoch == 0 || line.just_recovered)
                    && !line.retries_image
                    && has_problem(ProblemCode::ServiceWaiting) =>
            {
                Self::Starting
            }
            ServiceState::Down => Self::Down,
            ServiceState::Other(_) => Self::Unknown,
        }
    }

    pub fn word(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Crashing => "crashing",
            Self::Unhealthy => "unhealthy",
            Self::Unreachable => "unreachable",
            Self::Waiting | Self::AwaitingImport => "waiting",
            Self::Unknown => "unknown",
            Self::Starting => "starting",
            Self::Stopping => "stopping",
            Self::Paused => "paused",
            Self::Running => "running",
            Self::Stopped => "stopped",
            Self::Completed => "completed",
        }
    }

    /// Returns the text that follows "is" in a sentence about a service.
    pub fn predicate(self) -> &'static str {
        match self {
            Self::Unknown => "in an unknown state",
            Self::AwaitingImport => "waiting to be imported",
            Self::Paused => "paused for a backup",
            _ => self.word(),
        }
    }

    pub fn is_failure(self) -> bool {
        self <= Self::Waiting
    }

    /// Whether the condition ends by itself, or with the command that is under way.
    pub fn is_transient(self) -> bool {
        matches!(self, Self::Unknown | Self::AwaitingImport | Self::Starting | Self::Stopping | Self::Paused)
    }
}

fn is_cut_off(home: &HomeStatus, line: &ServiceLine) -> bool {
    let holder = home.address.as_ref().and_then(|address| address.holder.as_ref());
    let on_the_way =
        home.radiators.iter().filter(|it| [holder, line.active.as_ref()].contains(&Some(&it.name)));
    let lacks_ingress =
        on_the_way.flat_map(|it| &it.problems).any(|problem| problem.code == ProblemCode::Ingress);
    line.has_ports
        && (lacks_ingress || home.address.as_ref().is_some_and(|address| address.trouble.is_some()))
}

/// Whether a member that should be on, or that still votes, does not answer.
pub fn is_unreachable(line: &RadiatorLine) -> bool {
    match (&line.state, line.unheard_ms) {
        (RadiatorState::On | RadiatorState::Silent, Some(ms)) => ms >= SILENT_MIN_MS,
        (RadiatorState::Off, Some(ms)) => line.votes && ms >= SILENT_MIN_MS,
        (state, _) => *state == RadiatorState::Silent,
    }
}

/// The current copies of a volume. The fewest come first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Copies {
    /// None is within reach, but these radiators have one.
    OnlyOn(Vec<String>),
    WithinReach {
        current: usize,
        wanted: usize,
    },
}

impl Copies {
    /// Returns a text such as "2 of 3", for use under a heading that says what is counted.
    pub fn brief(&self) -> String {
        match self {
            Self::OnlyOn(radiators) => format!("only on {}", listed(radiators)),
            Self::WithinReach { current, wanted } => format!("{current} of {wanted}"),
        }
    }

    /// Returns a text such as "2 of 3 copies".
    pub fn text(&self) -> String {
        match self {
            Self::OnlyOn(_) => format!("current data {}", self.brief()),
            Self::WithinReach { .. } => format!("{} copies", self.brief()),
        }
    }
}

/// Counts a volume's current copies. Returns `None` if it is not replicated, or if the home has no quorum.
pub fn copies(home: &HomeStatus, volume: &VolumeLine) -> Option<Copies> {
    let is_away =
        |name: &String| home.radiators.iter().any(|line| line.name == *name && super::plugs::is_off(line));
    let in_sync = volume.replicas.iter().filter(|it| it.in_sync).map(|it| it.radiator.clone());
    let (away, here): (Vec<String>, Vec<String>) = in_sync.partition(is_away);

    let wanted = volume.replicas.len().max(volume.replicas_wanted as usize);
    let is_replicated = !matches!(volume.state, VolumeState::Shared | VolumeState::OnOneRadiatorOnly);
    (home.quorum && is_replicated).then_some(match here.len() {
        0 if !away.is_empty() => Copies::OnlyOn(away),
        current => Copies::WithinReach { current, wanted },
    })
}
