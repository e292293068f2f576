//! The core of a radiator: what runs on it, what the home wants of it, and the steps between the two. It also leads the
//! home when it is elected. Heat, mail and friends build on it, and it imports none of them.

#![forbid(unsafe_code)]

mod address_release;
pub mod app_files;
pub mod app_holds;
mod app_steps;
mod blocked_ports;
pub mod build_contexts;
pub mod command_support;
pub mod container_names;
pub mod container_specs;
pub mod containers;
pub mod disk_space;
pub mod executor;
pub mod export;
mod fill_rate;
pub mod firewall_watch;
pub mod guard_client;
pub mod home_keys;
pub mod host_folders;
mod host_mounts;
mod http_notifications;
mod hung_ingress;
pub mod image_age;
pub mod image_handover;
mod image_trial;
pub mod image_versions;
mod kept_sources;
pub mod leader;
pub mod lease_page;
pub mod left_out;
pub mod mail_notifications;
pub mod member_call;
pub mod networks;
pub mod notifier;
pub mod observed;
pub mod outbox;
mod own_volumes;
mod part_gates;
mod part_health;
mod part_routes;
mod placement_changes;
mod port_watches;
pub mod probe_health;
pub mod problem_tracker;
pub mod reconciler;
pub mod reporter;
pub mod routes;
mod sealed_declaration;
pub mod service_logs;
mod shared_listing;
pub mod silence;
pub mod silent_services;
pub mod site_errors;
mod start_queue;
pub mod thermostat_dial;
mod typed_url;
pub mod user_commands;
pub mod verdict_sightings;
mod volume_space;
pub mod volumes;
pub mod web_config;

pub use thermostat_dial::Measured;
pub mod restart_events;
