//! Arming and disarming.
