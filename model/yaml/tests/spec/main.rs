//! Reading home.yaml: what is accepted, refused and explained.

mod apps;
mod apps_caveats;
mod apps_errors;
mod apps_homelab;
mod apps_limits;
mod apps_loading;
mod apps_mounts;
mod apps_sharing;
mod backup_checks;
mod difference;
mod errors;
mod examples;
mod exposure;
mod golden;
mod heating;
mod heating_errors;
mod home;
mod home_name;
mod mail;
mod networks;
mod schema;
mod sealed_values;
mod upload_limits;
mod variables;
mod web;
mod web_paths;
