//! The vault from outside: requests over TCP, faults of clients, disks and power, hostile homes, and the real restic.
//! Cases from the tests of rest-server and restic have their names.

#![forbid(unsafe_code)]

mod as_of_view;
mod backend;
mod challenges;
mod client;
mod clock_ahead;
mod faults;
mod fetch;
mod fixture;
mod hours;
mod incomplete;
mod job;
mod lossy_link;
mod memory;
mod power_loss;
mod protocol;
mod prune;
mod rekey;
mod restic;
mod restic_process;
