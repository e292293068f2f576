//! What the daemon does in place of a guard that does not answer: it ends a service whose lease has run out.

use super::GuardOptions;
use super::fence_targets::FenceRegistry;
use anyhow::{Context as _, ensure};
use std::io;
use std::path::Path;
use std::time::Duration;
use thermidor_fence::is_frozen;
use thermidor_fence::lease_page::{LeasePage, PageLease};
use thermidor_host::clock::boottime_ns;
use thermidor_model::ServiceName;

/// The timeout of one attempt to empty a control group. The caller repeats the attempt.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Ends the paused leases on the page, so that their volumes fail what they hold back and their services can die. A
/// service that the guard has frozen keeps its lease if `spares_frozen`. Returns the services with their ended epochs.
pub fn end_pauses(run_dir: &Path, spares_frozen: bool) -> io::Result<Vec<(ServiceName, u64)>> {
    let page = match LeasePage::open_unguarded(&GuardOptions::lease_page(run_dir)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        page => page?,
    };
    let registry = FenceRegistry::load(run_dir);

    let mut ended = Vec::new();
    for (name, lease) in page.all_paused(boottime_ns()) {
        let service = name.parse::<ServiceName>().ok();
        // Nothing runs for the floating address or a shared folder.
        let registered = service.as_ref().and_then(|service| registry.services.get(service));
        if spares_frozen && registered.is_none_or(|it| it.place.cgroup().is_some_and(is_frozen)) {
            continue;
        }

        page.set(&name, PageLease { epoch: lease.epoch, until_ns: 0 })?;
        if let Some(service) = service {
            ended.push((service, lease.epoch));
        }
    }
    Ok(ended)
}

/// Kills what the last guard would have killed for a service. After this, nothing of `epoch` or an older one runs here.
/// Fails while a lease of the service is held, and if a newer epoch has started. This function blocks.
pub fn end_unguarded(run_dir: &Path, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
    let held = match LeasePage::open(&GuardOptions::lease_page(run_dir)) {
        Ok(page) => page.held(service.as_str(), boottime_ns()),
        // No guard has run since the machine started.
        Err(e) if e.kind() == io::ErrorKind::NotFound => None,
        Err(e) => return Err(e).context("reading the lease page"),
    };
    ensure!(held.is_none(), "the right to run {service} has not ended yet");

    let registry = FenceRegistry::read(run_dir).context("reading what the guard had registered")?;
    // Every start is registered before it is made.
    let Some(registered) = registry.services.get(service) else { return Ok(()) };
    ensure!(registered.epoch <= epoch, "{service} has started again meanwhile");

    registered.place.kill(KILL_TIMEOUT).with_context(|| format!("ending {service} without the guard"))
}

#[cfg(test)]
mod tests {
    use super::super::REGISTRY_FILE;
    use super::super::fence_targets::RegisteredService;
    use super::*;
    use thermidor_fence::FenceTarget;

    #[test]
    fn a_service_is_ended_only_after_its_lease_and_in_no_newer_epoch() {
        let dir = tempfile::tempdir().unwrap();
        let mail: ServiceName = "mail".parse().unwrap();
        let end = |epoch| end_unguarded(dir.path(), &mail, epoch).map_err(|e| format!("{e:#}"));
        assert_eq!(end(3), Ok(()), "nothing has started since the machine did");

        let page = LeasePage::create(&GuardOptions::lease_page(dir.path())).unwrap();
        page.set("mail", PageLease { epoch: 3, until_ns: u64::MAX }).unwrap();
        assert!(end(3).unwrap_err().contains("has not ended yet"));
        page.set("mail", PageLease { epoch: 3, until_ns: 1 }).unwrap();
        assert_eq!(end(3), Ok(()));

        let mut registry = FenceRegistry::default();
        let place = FenceTarget::Container("5".repeat(64));
        registry.services.insert(mail.clone(), RegisteredService { epoch: 4, place, pid: None });
        registry.save(dir.path()).unwrap();
        assert!(end(3).unwrap_err().contains("has started again"));
        assert_eq!(end(4), Ok(()), "its control group is gone");

        std::fs::write(dir.path().join(REGISTRY_FILE), "{").unwrap();
        assert!(end(4).is_err(), "nobody knows what to kill");
    }
}
