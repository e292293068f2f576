//! Agrees with friends on holding mail while a home is off the net. The mail itself passes between the containers.

mod by_friends;
mod for_friends;
mod pace;

use super::daemon_parts::MailParts;

pub(super) async fn run(parts: &MailParts) {
    tokio::select! {
        () = by_friends::run(parts) => {}
        () = for_friends::run(parts) => {}
    }
}
