//! Homes of real radiators for minutes, in ways that shorter tests and the demo go too. They take turns in CI.

mod apps_backup;
mod apps_uploads_long;
mod database_under_load;
mod fire_drill;
mod friends_faults;
mod host_path_volumes;
mod mail_holding;
mod mail_image;
mod mail_many;
mod mail_tls;
pub mod mail_upkeep;
mod package_upgrade;
mod shrinking_home;
mod superseded_home;
mod vault_failover;
mod vault_faults;
mod whole_demo;
