//! The vault from outside: requests over TCP, faults of clients, disks and power, hostile homes, and the real restic.
//! Cases from the tests of rest-server and restic have their names.

#![forbid(unsafe_code)]

mod agreement;
mod as_of_view;
mod backend;
mod challenges;
mod client;
mod clients;
mod clock_ahead;
mod faults;
mod fetch;
mod fixture;
mod forget;
mod hours;
mod incomplete;
mod job;
mod kept;
mod lossy_link;
mod memory;
mod place;
mod places;
mod power_loss;
mod proof;
mod protocol;
mod prune;
mod rekey;
mod repair;
mod restic;
mod restic_process;
mod source_files;
mod spread;
mod tie_breaker;
mod transport;
mod unchanged;
