//! This radiator: what runs on it, what the home wants of it, and the steps between the two.

mod address_release;
mod app_steps;
mod blocked_ports;
pub(in crate::daemon) mod container_specs;
pub(in crate::daemon) mod containers;
pub(in crate::daemon) mod disk_space;
pub(in crate::daemon) mod energy;
pub(in crate::daemon) mod executor;
pub(in crate::daemon) mod guard_client;
pub(in crate::daemon) mod image_age;
pub(in crate::daemon) mod image_versions;
pub(in crate::daemon) mod lease_page;
pub(in crate::daemon) mod mail_config;
mod missing_ingress;
pub(in crate::daemon) mod networks;
pub(in crate::daemon) mod observed;
mod own_volumes;
mod part_health;
pub(in crate::daemon) mod reconciler;
pub(in crate::daemon) mod reporter;
pub(in crate::daemon) mod routes;
pub(in crate::daemon) mod service_logs;
mod shared_listing;
pub(in crate::daemon) mod thermostat;
pub(in crate::daemon) mod vault_config;
mod volume_space;
pub(in crate::daemon) mod web_config;
