//! Sends the home's outbox to the household. [`thermidor_model::notification`] decides what goes into it.

pub mod crash_events;
pub(crate) mod http_notifications;
pub mod left_out;
pub mod lent_channels;
pub mod mail_notifications;
pub mod notifier;
pub mod restart_events;
mod topic_failure;
pub(crate) mod typed_url;
