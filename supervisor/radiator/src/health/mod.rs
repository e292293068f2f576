//! Watches whether services answer, and whether disks and the firewall let them work.

pub mod disk_space;
pub(crate) mod fill_rate;
pub mod firewall_watch;
pub mod loose_data;
pub(crate) mod port_watches;
pub mod probe_health;
pub mod silence;
pub mod silent_services;
pub mod site_errors;
pub(crate) mod volume_space;
