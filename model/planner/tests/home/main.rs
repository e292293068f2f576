//! What a home decides in situations that tests of one module do not cover.

mod added_volume;
mod commented_out;
mod doubtful_replicas;
mod renamed_service;
mod simulated_year;
mod slow_clock;
