//! The daemon's side of [`thermidor_app_data`]: delivers an app's files before it starts, and answers copies in and out.

mod completed_jobs;
mod deliver;
mod mounted_volume;
mod receive;
mod relay;
mod restored_jobs;

pub use completed_jobs::{skip_completed_jobs, watch_adopted_jobs, watch_jobs};
pub use deliver::{apps_here, deliver, kept_warnings};
pub use receive::{EncodedCopyRequest, handle_copy_request, record_restored_data};
pub use relay::relay;
pub use restored_jobs::{jobs_with_inputs, repeat_restored_jobs};
