//! Reading home.yaml: what is accepted, refused and explained.

mod difference;
mod errors;
mod golden;
mod home;
mod schema;
mod upload_limits;
