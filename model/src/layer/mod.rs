//! A container's *layer* has the files that it writes outside its volumes. It stays on one radiator. These rules say
//! when a layer is outdated, which of its files are data, and how long they are kept once their container has gone.

mod files;
#[cfg(test)]
mod tests;

pub use files::{StartWindows, examples_of, folder_to_mount, is_incidental, is_scratch};

use crate::name::{NodeId, ServiceName, UnixMs};
use crate::spec::PartName;
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

/// How long the files of a replaced container are kept if none of them is data.
pub const SET_ASIDE_MS: u64 = 7 * 24 * 3600 * 1000;

/// Besides the oldest, this many such copies are kept of each container.
const NEWEST_KEPT: usize = 2;

/// Where a service has last run. An activation that starts no container does not count, so a move that fails outdates
/// nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    pub radiator: NodeId,
    /// The epoch since which the service has run only on that radiator.
    pub since_epoch: u64,
    /// An epoch of the service's run on the radiator before, or 0 if none is known.
    pub former_epoch: u64,
}

/// What a radiator needs to know to judge the layers of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LayerRules {
    /// A container that was last started before this epoch is outdated: the service has run elsewhere since.
    pub outdated_before: u64,
    /// Paths in the containers whose files may be lost.
    pub disposable: Vec<String>,
    /// The parts that are known to end. No other part sees what they leave in their layers.
    pub jobs: BTreeSet<PartName>,
}

impl LayerRules {
    pub fn is_disposable(&self, path: &Path) -> bool {
        self.disposable.iter().any(|folder| path.starts_with(folder))
    }

    /// Whether the file or folder at this path of a container is worth keeping.
    pub fn keeps(&self, path: &Path) -> bool {
        !is_scratch(path) && !self.is_disposable(path)
    }
}

/// Why a service's containers keep it from moving for heat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LayerTie {
    /// The containers have data at this path, where no volume is mounted.
    Data(String),
    /// A container's first start took long, and installed files that a new container would have to install again.
    SlowStart,
    /// The radiator does not know yet which files the containers have.
    Unchecked,
}

impl fmt::Display for LayerTie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Data(path) => write!(f, "keeps data in {path}, which is in no volume"),
            Self::SlowStart => f.write_str("takes more than a minute to start in a new container"),
            Self::Unchecked => f.write_str("has not been checked for data outside its volumes yet"),
        }
    }
}

impl State {
    pub fn layer_rules(&self, service: &ServiceName, node: NodeId) -> LayerRules {
        let declared = self.declared_service(service);
        // A recipe keeps all its data in its volume, and its standbys must always be ready.
        if declared.is_some_and(|spec| spec.recipe.is_some()) {
            return LayerRules { disposable: vec!["/".into()], ..LayerRules::default() };
        }

        let outdated_before = match self.last_runs.get(service) {
            None => 0,
            Some(last) if last.radiator == node => last.former_epoch,
            Some(last) => last.since_epoch,
        };
        let jobs = self.declared_app(service).map(|app| {
            app.parts.keys().filter(|part| app.is_awaited_job(part)).cloned().collect::<BTreeSet<_>>()
        });
        LayerRules {
            outdated_before,
            disposable: declared.map(|spec| spec.disposable.clone()).unwrap_or_default(),
            jobs: jobs.unwrap_or_default(),
        }
    }

    /// Whether the home has yet to learn that a radiator has started a container of a service in this epoch.
    pub fn is_new_run(&self, service: &ServiceName, node: NodeId, epoch: u64) -> bool {
        // A machine that has joined after a recovery may have containers from later epochs of the lost home.
        let has_begun = self.services.get(service).is_some_and(|placed| (1..=placed.epoch).contains(&epoch));
        if !has_begun {
            return false;
        }

        let has_no_recipe = self.declared_service(service).is_some_and(|spec| spec.recipe.is_none());
        let is_after_last_run = |last: &LastRun| last.radiator != node && last.since_epoch < epoch;
        has_no_recipe && self.last_runs.get(service).is_none_or(is_after_last_run)
    }
}

/// Takes the times at which one container's files without data were set aside, and returns those whose copies are no
/// longer kept. The oldest copy stays for the whole time, because only it has what the very first start generated,
/// such as keys.
pub fn expired_copies(times: &BTreeSet<UnixMs>, now: UnixMs) -> BTreeSet<UnixMs> {
    let recent = || times.iter().filter(|at| now.saturating_sub(**at) < SET_ASIDE_MS);
    let kept: BTreeSet<UnixMs> = recent().take(1).chain(recent().rev().take(NEWEST_KEPT)).copied().collect();
    times - &kept
}
