//! Limits how often the engine lists its containers. A listing inspects every container, so one for each of many steps or
//! events would cost the square of their number.

use futures::{Stream, StreamExt};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use thermidor_services::docker::{ContainerEvent, EngineError};
use tokio::sync::{Mutex, Notify};
use tracing::debug;

/// After an event the engine is asked at once and again after this time, because it may send the event before it shows
/// the change.
const RELIST_DELAY: Duration = Duration::from_millis(200);

/// How a listing has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListingEnd {
    /// The engine has returned the containers, or an error that took no time.
    Answered,
    TimedOut,
}

/// Runs one listing at a time, which serves all requests from before it began. So an older list never replaces a newer.
#[derive(Debug, Default)]
pub struct SharedListing {
    /// How many requests were made.
    requested: AtomicU64,
    /// How many requests have been served. The lock is held during a listing.
    served: Mutex<u64>,
}

impl SharedListing {
    /// Returns after a listing that began after this call, or after one that ran out of time meanwhile: nobody waits
    /// twice for an engine that hangs.
    pub async fn request(&self, list: impl Future<Output = ListingEnd>) {
        let number = self.requested.fetch_add(1, Ordering::SeqCst) + 1;
        let mut served = self.served.lock().await;
        if *served >= number {
            return;
        }

        let requested_before = self.requested.load(Ordering::SeqCst);
        *served = match list.await {
            ListingEnd::Answered => requested_before,
            ListingEnd::TimedOut => self.requested.load(Ordering::SeqCst),
        };
    }
}

/// Lists after events, at once and again a moment later; all events that arrive during a listing share the next one.
/// Returns why the stream ended.
pub async fn list_after_events<F: Future<Output = ()>>(
    events: impl Stream<Item = Result<ContainerEvent, EngineError>>,
    list: impl Fn() -> F,
) -> String {
    let event_received = Notify::new();
    tokio::select! {
        reason = listen(events, &event_received) => reason,
        never = list_on_event(&event_received, list) => match never {},
    }
}

async fn listen(
    events: impl Stream<Item = Result<ContainerEvent, EngineError>>,
    event_received: &Notify,
) -> String {
    let mut events = pin!(events);
    loop {
        match events.next().await {
            Some(Ok(event)) => debug!(service = %event.service, action = %event.action, "engine"),
            Some(Err(e)) => return e.to_string(),
            None => return "the engine closed it".into(),
        }
        event_received.notify_one();
    }
}

async fn list_on_event<F: Future<Output = ()>>(event_received: &Notify, list: impl Fn() -> F) -> Infallible {
    let mut must_relist = false;
    loop {
        must_relist = tokio::select! {
            () = event_received.notified() => true,
            () = tokio::time::sleep(RELIST_DELAY), if must_relist => false,
        };
        list().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use futures::{FutureExt, stream};
    use std::cell::Cell;
    use thermidor_model::testing::mail;

    /// A listing that counts itself, and lets others run before it ends.
    async fn counted(count: &Cell<u32>, end: ListingEnd) -> ListingEnd {
        count.set(count.get() + 1);
        tokio::time::sleep(Duration::from_millis(50)).await;
        end
    }

    async fn listings_for_twenty_requests(end: ListingEnd) -> u32 {
        let listing = SharedListing::default();
        let count = Cell::new(0);
        join_all((0..20).map(|_| listing.request(counted(&count, end)))).await;
        count.get()
    }

    #[tokio::test]
    async fn requests_during_a_listing_share_the_next_one_unless_the_engine_hangs() {
        assert_eq!(listings_for_twenty_requests(ListingEnd::Answered).await, 2);
        assert_eq!(listings_for_twenty_requests(ListingEnd::TimedOut).await, 1);
    }

    #[tokio::test]
    async fn a_listing_that_is_given_up_serves_nobody() {
        let listing = SharedListing::default();
        let count = Cell::new(0);
        let mut given_up = Box::pin(listing.request(std::future::pending()));
        let mut waiting = pin!(listing.request(counted(&count, ListingEnd::Answered)));
        assert!(given_up.as_mut().now_or_never().is_none() && waiting.as_mut().now_or_never().is_none());
        drop(given_up);
        waiting.await;
        assert_eq!(count.get(), 1);
    }

    #[tokio::test]
    async fn many_events_at_once_cause_a_listing_and_its_echo() {
        let count = Cell::new(0);
        let second = Notify::new();
        let event = |_| Ok(ContainerEvent { service: mail(), action: "start".into(), exit_code: None });
        let events = stream::iter((0..100).map(event)).chain(stream::pending());
        let list = || {
            count.set(count.get() + 1);
            if count.get() == 2 {
                second.notify_one();
            }
            std::future::ready(())
        };

        let quiet = async {
            second.notified().await;
            tokio::time::sleep(2 * RELIST_DELAY).await;
        };

        tokio::select! {
            reason = list_after_events(events, list) => panic!("{reason}"),
            () = quiet => {}
        }
        // The first event may wake the listing by itself.
        assert!(count.get() <= 3, "{} listings", count.get());
    }
}
