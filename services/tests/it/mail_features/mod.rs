//! The features of the mail image on a real Docker, one module each.

mod calendars;
mod delivery;
mod filter;
mod folders;
mod import;
mod people;
mod routes;
mod search;
mod submission;
mod verified_tls;
