//! Both ends in one process, on temporary folders.

mod arrivals;
mod copies;
mod cp;
mod databases;
mod deliveries;
mod edits;
mod fixture;
mod imports;
