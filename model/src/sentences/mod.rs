//! The only module that reads Thermidor's own English. Older versions sent and stored sentences where this one has codes
//! and fields, so the phrases here are theirs, and stay when a message is reworded.

pub(crate) mod events;
