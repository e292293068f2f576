//! Both ends in one process, on temporary folders.

mod arrivals;
mod copies;
mod deliveries;
mod fixture;
mod imports;
