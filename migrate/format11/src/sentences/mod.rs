//! The only module that reads Thermidor's own English, which a test enforces.
//!
//! Older versions sent and stored sentences where this one has codes and fields. The phrases in `older` and `events` are
//! theirs, and stay when a message is reworded. `reasons` has what every version sends as text.

pub(crate) mod events;
