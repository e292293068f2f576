//! The commands that the help lists under "Mail and apps", except for those in `mail` and `volumes`.

pub(crate) mod attach;
pub mod compose_project;
pub(crate) mod container_path;
pub(crate) mod cp;
pub(crate) mod data_copy;
pub(crate) mod exec;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod service_control;
pub(crate) mod update;
pub(crate) mod web;
