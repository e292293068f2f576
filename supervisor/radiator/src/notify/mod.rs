//! Sends the home's outbox to the household. [`thermidor_model::notification`] decides what goes into it.

pub mod crash_events;
pub(crate) mod http_notifications;
pub mod lent_channels;
pub mod mail_notifications;
pub mod network_loss;
pub mod notifier;
pub mod returned_machines;
mod topic_failure;
pub(crate) mod typed_url;
