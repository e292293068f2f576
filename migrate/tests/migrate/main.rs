//! States and commands are written as JSON here, because that is how older releases have left them.

mod conversion;
mod dependents;
mod old_home;
mod replay;
