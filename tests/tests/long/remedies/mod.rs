//! Each to-do and each common problem is caused in a real home. A person reads `status`, types the commands of its
//! remedy on a terminal, and a client confirms the cure.

mod apps;
mod home_yaml;
pub(super) mod household;
mod machines;
mod to_do;
