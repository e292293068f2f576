//! Homes of real radiators for minutes, in ways that shorter tests and the demo go too. They take turns in CI.

mod apps_backup;
mod apps_uploads_long;
mod database_under_load;
mod fire_drill;
mod friends_faults;
mod host_path_volumes;
mod hostile_input;
mod long_stop;
mod mail_holding;
mod mail_image;
mod mail_many;
mod mail_tls;
pub mod mail_upkeep;
mod new_image;
mod package_upgrade;
mod shrinking_home;
mod superseded_home;
mod taken_port;
mod tutorial;
mod vault_failover;
mod vault_faults;
mod verdict;
mod verdict_of_apps;
mod verdict_of_faults;
mod verdict_of_mail;
mod whole_demo;
