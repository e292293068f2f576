//! Gets container images to this radiator, and keeps the home on one version of each.

pub mod build_contexts;
pub mod image_age;
pub mod image_handover;
pub(crate) mod image_trial;
pub mod image_versions;
