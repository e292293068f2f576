//! Turns problems into events, and sends events to the household.

pub mod crash_events;
pub(crate) mod http_notifications;
pub mod left_out;
pub mod lent_channels;
pub mod mail_notifications;
pub mod notifier;
pub mod outbox;
pub mod problem_tracker;
pub mod restart_events;
mod topic_failure;
pub(crate) mod typed_url;
