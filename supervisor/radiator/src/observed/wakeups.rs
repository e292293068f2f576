//! How the workers that share the observed state wake one another.

use super::SharedObserved;
use tokio::sync::watch;

impl SharedObserved {
    pub fn wake_reconciler(&self) {
        self.wake.notify_one();
    }

    /// Waits for [`Self::wake_reconciler`]. Only the reconciler may call this.
    pub(crate) async fn wait_for_reconciler_wakeup(&self) {
        self.wake.notified().await;
    }

    /// Wakes the reporter, so that it sends a report to the leader now.
    pub fn request_report(&self) {
        self.report_now.notify_one();
    }

    /// Waits for [`Self::request_report`]. Only the reporter may call this.
    pub(crate) async fn wait_for_report_request(&self) {
        self.report_now.notified().await;
    }

    /// Wakes the task that queries the guard's status, for example because the lease page has changed.
    pub fn wake_guard_client(&self) {
        self.leases_changed.notify_one();
    }

    /// Waits for [`Self::wake_guard_client`]. Only the guard's client may call this.
    pub(crate) async fn wait_for_guard_client_wakeup(&self) {
        self.leases_changed.notified().await;
    }

    /// Returns a receiver that counts how often the containers have changed.
    pub fn watch_containers(&self) -> watch::Receiver<u64> {
        self.containers_changed.subscribe()
    }

    /// Wakes those who watch the containers, the reconciler and the reporter.
    pub fn announce_container_change(&self) {
        self.wake_container_watchers();
        self.wake_reconciler();
        self.request_report();
    }

    pub(super) fn wake_container_watchers(&self) {
        self.containers_changed.send_modify(|count| *count += 1);
    }
}
