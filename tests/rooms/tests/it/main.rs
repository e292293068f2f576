//! The simulated rooms and the regulator against published results.

mod boptest;
mod reference_room;
