//! Homes that several tests begin with.

pub mod agreement;
pub mod apps;
pub mod friends;
pub mod jobs;
pub mod mail_clients;
pub mod mail_with_friend;
pub mod network_holders;
pub mod new_image;
pub mod output;
pub mod packaged;
pub mod page;
pub mod places;
pub mod provider;
pub mod recovery;
pub mod thief;
pub mod three_radiators;
pub mod tie_breaker;
pub mod timeline;
pub mod uploads;
