//! Measures the time that a service is given for something, such as saving its data. A paused service can't use it.

use crate::lease_page::{self, LeasePage, Standing};
use std::path::Path;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;

/// How often the lease is read during a wait.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A clock that stands still while a service's lease is paused. The default one never does.
#[derive(Debug, Default)]
pub struct ServiceClock {
    lease: Option<(LeasePage, String)>,
}

impl ServiceClock {
    /// `guard_dir` is the guard's run folder. Without a page there, no guard has run, so nothing is paused.
    pub fn new(guard_dir: &Path, service: &str) -> Self {
        let page = LeasePage::open(&guard_dir.join(lease_page::FILE)).ok();
        Self { lease: page.map(|page| (page, service.to_owned())) }
    }

    /// Returns once the service has had this much time, and never during a pause.
    pub async fn sleep(&self, duration: Duration) {
        let mut remaining = duration;
        while !remaining.is_zero() {
            let step = remaining.min(CHECK_INTERVAL);
            tokio::time::sleep(step).await;
            self.wait_while_paused().await;
            remaining -= step;
        }
        self.wait_while_paused().await;
    }

    /// Returns once the lease is renewed or has ended.
    pub async fn wait_while_paused(&self) {
        while self.is_paused() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn is_paused(&self) -> bool {
        let lease = self.lease.as_ref().and_then(|(page, service)| page.held(service, 0));
        lease.is_some_and(|lease| matches!(lease.standing(boottime_ns()), Standing::Paused { .. }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease_page::PageLease;
    use futures::FutureExt;
    use std::pin::pin;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_wait_goes_on_only_when_the_lease_is_renewed_or_has_ended() {
        let dir = tempfile::tempdir().unwrap();
        let page = LeasePage::create(&dir.path().join(lease_page::FILE)).unwrap();
        let clock = ServiceClock::new(dir.path(), "mail");
        for until_ns in [u64::MAX, 0] {
            page.set("mail", PageLease { epoch: 1, until_ns: boottime_ns() }).unwrap();
            let mut wait = pin!(clock.sleep(2 * CHECK_INTERVAL));
            assert!(timeout(5 * CHECK_INTERVAL, wait.as_mut()).await.is_err());
            ServiceClock::new(dir.path(), "other").sleep(CHECK_INTERVAL).await;

            page.set("mail", PageLease { epoch: 1, until_ns }).unwrap();
            assert!(wait.as_mut().now_or_never().is_none(), "some of its time is left");
            wait.await;
        }
    }
}
