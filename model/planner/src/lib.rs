//! Where services and replicas go, who votes, and a simulated year.

#![forbid(unsafe_code)]

pub mod placement;
pub mod simulate;
pub mod voters;
