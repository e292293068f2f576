//! Cuts sessions when their lease ends, and wakes them when it returns, without polling. A lease changes in two ways:
//! the guard writes the page, or its time comes.

use super::kernel_events::KernelEvents;
use super::routes::Routes;
use super::session_registry::{Leases, SessionRegistry};
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::slowness;
use tokio::sync::watch;

/// How often leases are checked if the page can't be watched.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Sweeps the sessions whenever a lease may have changed. Never returns.
pub async fn run(registry: SessionRegistry, leases: Leases, table: watch::Receiver<Arc<Routes>>) {
    // The table stays borrowed: an older one would cut the sessions of a new service.
    let sweep = || registry.sweep(&table.borrow(), &leases);

    // The page exists once a session has a lease.
    wait_for_deadline(&registry, &sweep).await;
    let Err(e) = follow(&registry, leases.path(), &sweep).await;

    tracing::warn!(error = %e, "can't watch the lease page: polling it");
    loop {
        wait_for_deadline(&registry, &sweep).await;
        tokio::time::sleep(slowness::stretched(POLL_INTERVAL)).await;
    }
}

/// Sweeps, and waits while no session needs a lease. Returns the time at which the first lease will pause or end, in
/// nanoseconds of CLOCK_BOOTTIME.
async fn wait_for_deadline(registry: &SessionRegistry, sweep: &impl Fn() -> Option<u64>) -> u64 {
    loop {
        if let Some(until_ns) = sweep() {
            return until_ns;
        }
        registry.wait_for_first_session().await;
    }
}

/// Sweeps after each write of the page, and when a lease runs out. Without sessions nobody reads the events of the
/// page. The kernel merges them then, and wakes nobody.
async fn follow(
    registry: &SessionRegistry,
    page: &Path,
    sweep: &impl Fn() -> Option<u64>,
) -> io::Result<Infallible> {
    let writes = KernelEvents::of_writes(page)?;
    let alarm = KernelEvents::of_alarm()?;
    loop {
        alarm.set_alarm(wait_for_deadline(registry, sweep).await)?;
        tokio::select! {
            () = registry.wait_for_first_session() => {}
            written = writes.wait() => written?,
            rung = alarm.wait() => rung?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::routes::Route;
    use super::super::session_registry::SessionLease;
    use super::*;
    use std::cell::Cell;
    use thermidor_fence::lease_page::{LeasePage, PageLease};
    use thermidor_host::clock::boottime_ns;
    use tokio::time::{sleep, timeout};

    const TIMEOUT: Duration = Duration::from_secs(20);
    const A_WHILE: Duration = Duration::from_millis(100);

    #[tokio::test]
    async fn a_silent_session_is_cut_when_its_lease_is_ended_and_waits_when_it_runs_out() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let lease =
            SessionLease { service: "mail".parse().unwrap(), epoch: 4, needs_lease: true, address: None };
        let name = lease.service.clone();
        let route = Route {
            name,
            epoch: 4,
            active: None,
            backend: None,
            ports: vec![],
            park_max_ms: None,
            parts: vec![],
        };

        let (_publish, table) =
            watch::channel(Arc::new(Routes { services: vec![route], ..Routes::default() }));
        let registry = SessionRegistry::new(dir.path());
        tokio::spawn(run(registry.clone(), Leases::new(&path), table));

        // The ingress may start before the guard.
        tokio::task::yield_now().await;
        let page = LeasePage::create(&path).unwrap();
        let leases = Leases::new(&path);
        let set = |until_ns| page.set("mail", PageLease { epoch: 4, until_ns }).unwrap();
        set(u64::MAX);
        let session = registry.enter(lease).unwrap();
        assert!(timeout(A_WHILE, session.wait_for_cut()).await.is_err());

        set(boottime_ns());
        let mut pause = std::pin::pin!(session.wait_while_paused(&leases));
        assert!(timeout(A_WHILE, &mut pause).await.is_err());
        set(u64::MAX);
        timeout(TIMEOUT, pause).await.unwrap();
        assert!(session.is_open(&leases));

        set(0);
        timeout(TIMEOUT, session.wait_for_cut()).await.unwrap();
    }

    #[tokio::test]
    async fn renewals_cause_a_sweep_only_while_a_session_needs_a_lease_and_nothing_else_does() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let page = LeasePage::create(&path).unwrap();
        let registry = SessionRegistry::new(dir.path());
        for (needed_until_ns, wanted) in [(None, 1), (Some(u64::MAX), 2)] {
            let sweeps = Cell::new(0);
            let sweep = || {
                sweeps.set(sweeps.get() + 1);
                needed_until_ns
            };
            let renew_once = async {
                page.set("mail", PageLease { epoch: 4, until_ns: u64::MAX }).unwrap();
                while sweeps.get() < wanted {
                    sleep(Duration::from_millis(1)).await;
                }
                sleep(A_WHILE).await;
            };

            tokio::select! {
                biased;
                failed = follow(&registry, &path, &sweep) => panic!("{failed:?}"),
                renewed = timeout(TIMEOUT, renew_once) => renewed.unwrap(),
            }
            assert_eq!(sweeps.get(), wanted);
        }
    }
}
