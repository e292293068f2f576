//! A place that offers only writing and listing.

use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::NodeId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum File {
    Armed,
    Claim(NodeId),
    Withdrawn,
}

#[derive(Default)]
pub(super) struct Place {
    /// When each file of each round has landed, or will land.
    landing_ms: BTreeMap<(u64, File), u64>,
    /// How long a claim takes to land, also if its writer has given up.
    pub delay_ms: u64,
}

impl Place {
    pub fn write(&mut self, round: u64, file: File, landing_ms: u64) {
        let known_ms = self.landing_ms.entry((round, file)).or_insert(landing_ms);
        *known_ms = landing_ms.min(*known_ms);
    }

    pub fn list(&self, round: u64, at_ms: u64) -> BTreeSet<File> {
        let landed = self.landing_ms.iter().filter(|((of, _), ms)| *of == round && **ms <= at_ms);
        landed.map(|((_, file), _)| *file).collect()
    }

    /// Goes back to before the newest round, except for the files that it `keeps`.
    pub fn roll_back(&mut self, keeps: impl Fn(File) -> bool) {
        let newest = self.landing_ms.keys().map(|(round, _)| *round).max();
        self.landing_ms.retain(|(round, file), _| Some(*round) != newest || keeps(*file));
    }
}
