//! Homes of real radiators. One program, since each would be linked with everything again; `scripts/test` runs each module
//! in a process of its own.

#![forbid(unsafe_code)]

mod apps;
mod apps_backup;
mod apps_examples;
mod build_context;
mod cancelled_restore;
mod cli;
mod clients;
mod clock_and_stale_epochs;
mod database_under_load;
mod engine_and_disk_faults;
mod fire_drill;
mod friends;
mod friends_faults;
mod heat;
mod home_assistant;
mod host_path_volumes;
mod hostile_input;
mod incomplete_backup;
mod interrupted_demo;
mod join_again;
mod join_by_code;
mod kit_rotation;
mod lab;
mod late_address;
mod long_stop;
mod lost_image_home;
mod networks;
mod new_address;
mod newest_away;
mod package_upgrade;
mod partitions;
mod power_loss;
mod probe;
mod process_kills;
mod promote_replica;
mod recover;
mod reinstall;
mod same_name;
mod second_restore;
mod shrinking_home;
mod stolen_radiator;
mod superseded_home;
mod taken_port;
mod test_restore;
mod update;
mod vault_failover;
mod vault_faults;
mod volume_in_use;
mod web;
mod whole_demo;
