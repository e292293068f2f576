//! A repository whose packs are cut into shares, one for each friend. A local server shows the friends as one vault, so
//! that restic, jobs and restores work as they do with a copy. It lives for one task.

mod audit;
mod buffer;
pub mod coding;
mod deletion;
mod fill;
mod heads;
mod holder;
mod join;
mod line;
mod read;
mod server;
mod session;
pub(crate) mod share;
mod survey;
mod task;
mod write;

pub use fill::FILL_SLICE;
pub use heads::sign_again;
pub use holder::HolderAccess;
pub use join::{JoinError, Joined, join};
pub use session::{SpreadError, SpreadSetup};
pub use task::SpreadServer;

use holder::Blob;
use session::{Spread, most_common, run_blocking};
