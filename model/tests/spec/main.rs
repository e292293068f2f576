//! Reading home.yaml: what is accepted, refused and explained.

mod difference;
mod golden;
mod home;
mod schema;
mod errors;
