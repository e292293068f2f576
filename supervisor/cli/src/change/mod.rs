//! The commands that the help lists under "Change the home": they read, write and apply home.yaml.

pub mod add;
pub mod apply;
pub mod certificates;
pub mod edit;
pub mod file_check;
pub mod home_yaml;
pub mod notify;
pub mod secrets;
