//! Decides where a home's services and replicas go, and which members vote.
//!
//! - [`placement`] turns the state and the radiators' reports into a [`Plan`](placement::Plan).
//! - [`voters`] chooses the voters, and arms or disarms the tie-breaker.
//! - [`simulate`] runs the planner and the regulators through a simulated year.
//!
//! The planner does no I/O. The leader calls it, and carries out the actions that it returns:
//!
//! ```no_run
//! use thermidor_model::{State, telemetry::Observed};
//! use thermidor_planner::placement::{Action, Now, plan};
//!
//! # fn tick(state: &State, observed: &Observed, now: Now) {
//! for action in plan(state, observed, now).actions {
//!     match action {
//!         Action::Propose(command) => println!("propose {command:?}"),
//!         Action::SetVoters(voters) => println!("change the voters to {voters:?}"),
//!         Action::TransferLeader(node) => println!("let member {node} lead"),
//!     }
//! }
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod placement;
pub mod simulate;
pub mod voters;
