//! What a radiator's regulator is told, and what it answers.

use crate::name::UnixMs;
use serde::{Deserialize, Serialize};

/// How the whole home is heated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    #[default]
    Home,
    Away,
    Holiday,
    Summer,
}

/// A mode that a person has set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModeOverride {
    pub mode: Mode,
    pub until_ms: Option<UnixMs>,
}
