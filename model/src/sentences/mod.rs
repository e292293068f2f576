//! The only module that reads Thermidor's own English, which a test enforces.

pub mod advice;
pub mod image_failure;
pub mod reasons;
pub mod refusal;
