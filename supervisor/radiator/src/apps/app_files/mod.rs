//! The daemon's side of [`thermidor_app_data`]: delivers an app's files before it starts, and answers copies in and out.

mod deliver;
mod mounted_volume;
mod once_jobs;
mod receive;
mod relay;

pub use deliver::{apps_here, deliver, kept_warnings};
pub use once_jobs::{skip_completed_jobs, watch_adopted_jobs, watch_jobs};
pub use receive::{EncodedCopyRequest, answer, tell_restored};
pub use relay::relay;
