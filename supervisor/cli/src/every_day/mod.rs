//! The commands that the help lists under "Every day": they show how the home is doing.

pub mod checks;
pub mod details;
pub mod disk;
pub mod doctor;
pub mod page;
pub mod page_action;
pub mod show;
pub mod status_screen;
pub mod top;
