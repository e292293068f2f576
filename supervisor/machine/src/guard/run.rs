//! The guard's owner loop: asks for leases, writes the lease page, pauses and fences.

use super::fence_targets::{FenceRegistry, RegisteredService};
use super::mute_keeper::{LiveServices, MuteKeeper};
use super::pause_rules::{PAUSE_GRACE_PERIOD, PauseWatch};
use super::protocol::{Call, GuardReply, StatusLease, StatusReply};
use super::socket::{self, PendingCall};
use super::unconfined::kill_confined;
use super::{GuardOptions, SOCKET_FILE};
use crate::filler_floors::{FloorsWatch, throttle_left_over};
use crate::systemd;
use std::fmt::Display;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_fence::lease_page::{ADDRESS, LeasePage, PageLease, Standing};
use thermidor_fence::{FenceError, FenceTarget, FreezerKeeper, Halt, Halts};
use thermidor_host::clock::{boottime_ns, suspended_ns};
use thermidor_host::error_chain::chain;
use thermidor_host::slowness::stretched_less;
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::lease::{Holder, HolderAction, LeaseScope, LeaseStatus};
use thermidor_model::telemetry::{LeaseGrant, LeaseRequest};
use thermidor_network::RulesKeeper;
use thermidor_network::floating_address::{AddressController, AddressStatus, Floating};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// A radiator that holds no lease sends a request only once in this many renewal periods. Its daemon reports when there
/// is a lease to request, and when the leader changes.
const IDLE_RENEWALS_PER_REQUEST: u32 = 4;
/// The most requests to the leader that may be in flight at once.
const REQUESTS_MAX: usize = 8;
/// The most calls that may wait for the owner loop.
const CALLS_MAX: usize = 32;

/// The timeout of one attempt to empty a control group. Attempts are repeated until one succeeds.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);
/// If a turn of the loop is late by more than this, that is logged, because it can explain a lost lease.
const STALL_THRESHOLD: Duration = Duration::from_millis(200);

const NS_PER_MS: u64 = 1_000_000;

/// Why a guard cannot start.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    /// The page cannot be written: nothing may be served here.
    #[error("can't open the lease page {path}")]
    Page {
        path: PathBuf,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
    /// Nothing would add or remove the floating address.
    #[error("can't start the thread that adds and removes the floating address")]
    AddressController(#[source] io::Error),
    /// Services would run on without their leases.
    #[error("can't start the thread that freezes services")]
    FreezerKeeper(#[source] io::Error),
    /// Services would lose their rules while the daemon is down.
    #[error("can't start the thread that keeps the services' firewall rules")]
    RulesKeeper(#[source] io::Error),
    /// No daemon could connect to this guard.
    #[error("can't listen on {path}")]
    Socket {
        path: PathBuf,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
}

/// Runs the guard until `ending` is cancelled. `send_request` sends a request to the home's leader, wherever that is.
/// When the guard ends, its page and registrations stay for the next guard. If that one starts before the leases end,
/// it takes them over, and no connection is interrupted.
pub async fn run<A, F, E>(
    options: GuardOptions,
    send_request: A,
    ending: CancellationToken,
) -> Result<(), GuardError>
where
    A: Fn(LeaseRequest) -> F,
    F: Future<Output = Result<LeaseGrant, E>> + Send + 'static,
    E: Display + Send + 'static,
{
    if options.raise {
        super::raise().await;
    }

    let mut guard = Guard::begin(options)?;
    let run_dir = guard.options.run_dir.clone();
    let _rules = RulesKeeper::start(&guard.options.run_dir, move |names| kill_confined(&run_dir, names))
        .map_err(GuardError::RulesKeeper)?;

    let path = guard.options.run_dir.join(SOCKET_FILE);
    let listener = socket::listen(&path).map_err(|source| GuardError::Socket { path, source })?;
    let (call_sender, mut calls) = mpsc::channel::<PendingCall>(CALLS_MAX);
    // The task is in a set so that it ends with this future, however that ends.
    let mut accepting = JoinSet::new();
    accepting.spawn(socket::accept(listener, call_sender));

    let mut requests = JoinSet::new();
    let mut renewals = tokio::time::interval(Duration::from_millis(guard.options.timing.renew_ms));
    renewals.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last_turn_ns = boottime_ns();
    let mut requested_at = Instant::now();
    let mut is_resting = false;
    let idle_interval = renewals.period() * IDLE_RENEWALS_PER_REQUEST;
    let mut floors = FloorsWatch::default();

    loop {
        // Whatever has no lease is paused or fenced before anything else, also after this process was frozen.
        guard.tick();
        last_turn_ns =
            warn_if_stalled(last_turn_ns, if is_resting { idle_interval } else { renewals.period() });
        if floors.is_abandoned(&guard.options.run_dir, Instant::now().into_std()) {
            end_filler(guard.options.run_dir.clone());
        }

        is_resting = guard.may_rest();
        let mut due = guard.until_due();
        if guard.is_request_due {
            due = Duration::ZERO;
        }

        tokio::select! {
            biased;
            () = ending.cancelled() => break,
            Some(done) = guard.kills.join_next() => match done {
                Ok(killed) => guard.handle_kill_result(killed),
                Err(e) => tracing::error!(error = %e, "a thread that kills a service failed; trying again"),
            },
            Some(done) = requests.join_next() => match done {
                Ok((sent_ns, response)) => guard.handle_response(sent_ns, response),
                Err(e) => tracing::error!(error = %e, "a request to the leader failed"),
            },
            Some(service) = guard.freezer.next_failure() => guard.end_pause(&LeaseScope::Service(service)),
            Some(service) = guard.mutes.next_failure() => guard.end_pause(&LeaseScope::Service(service)),
            Some(status) = guard.address_controller.changed() => guard.handle_address_status(status),
            _ = renewals.tick(), if !is_resting => {
                guard.renew();
                guard.sweep();
            }
            Some((call, reply)) = calls.recv() => {
                // The caller may have disconnected; the call was carried out anyway.
                let _ = reply.send(guard.handle_call(call));
            }
            () = sleep_until(requested_at + idle_interval), if is_resting && !guard.is_request_due => guard.is_request_due = true,
            () = tokio::time::sleep(due) => {}
        }

        if guard.is_request_due && requests.len() < REQUESTS_MAX {
            guard.is_request_due = false;
            guard.skipped_renewals = 0;
            requested_at = Instant::now();
            let sent_ns = boottime_ns();
            let response = send_request(guard.holder.request(sent_ns));
            let timeout = guard.options.request_timeout();
            requests.spawn(async move {
                match tokio::time::timeout(timeout, response).await {
                    Ok(response) => (sent_ns, response.map_err(|e| e.to_string())),
                    Err(_) => (sent_ns, Err("the leader did not answer in time".to_string())),
                }
            });
        }
    }

    // At a shutdown no guard follows, so this one must see its leases to their end.
    let has_leases = guard.holder.scopes().next().is_some();
    if has_leases && (guard.registry.pause_rules.is_shutting_down || blocking(systemd::is_stopping).await) {
        guard.outlast_leases().await;
    }
    Ok(())
}

/// Throttles the filler in another thread, because a write to a control group may wait for the kernel.
fn end_filler(run_dir: PathBuf) {
    tokio::task::spawn_blocking(move || match throttle_left_over(&run_dir) {
        Ok(()) => tracing::warn!("throttled filler, because the daemon is silent"),
        Err(e) => tracing::error!("the daemon is silent, and its filler goes on: {e:#}"),
    });
}

/// Logs a warning if the loop's last turn was too long ago, because the process was frozen or kept waiting for a
/// processor. Returns the present time.
fn warn_if_stalled(last_turn_ns: u64, period: Duration) -> u64 {
    let now = boottime_ns();
    let ms = now.saturating_sub(last_turn_ns) / NS_PER_MS;
    if Duration::from_millis(ms) > period + STALL_THRESHOLD {
        tracing::warn!("the guard did not run for {ms} ms: the machine was frozen or overloaded");
    }
    now
}

/// The outcome of emptying a control group.
struct Killed {
    service: ServiceName,
    epoch: u64,
    result: Result<(), FenceError>,
}

struct Guard {
    options: GuardOptions,
    holder: Holder,
    page: LeasePage,
    registry: FenceRegistry,
    kills: JoinSet<Killed>,
    /// Services that a thread is killing now.
    killing: std::collections::BTreeSet<ServiceName>,
    freezer: FreezerKeeper,
    mutes: MuteKeeper,
    /// Set while a lease is paused.
    pause_watch: Option<PauseWatch>,
    address_controller: AddressController,
    /// Whether the loop is to send a request to the leader as soon as it can.
    is_request_due: bool,
    /// Renewals skipped since the last request, while there was nothing to renew.
    skipped_renewals: u32,
    /// When the latest request that the leader has answered was sent.
    answered_ns: Option<u64>,
    /// Why the last request failed. It is `None` again once the leader answers.
    leader_error: Option<String>,
    kill_error: Option<String>,
    address_error: Option<String>,
}

fn page_name(scope: &LeaseScope) -> &str {
    match scope {
        LeaseScope::Service(name) => name.as_str(),
        LeaseScope::Address => ADDRESS,
    }
}

impl Guard {
    /// Takes over the page and the registrations of the previous guard, and fences the leases that have ended.
    fn begin(options: GuardOptions) -> Result<Self, GuardError> {
        let path = GuardOptions::lease_page(&options.run_dir);
        let resumed = LeasePage::resume(&path);
        let (page, inherited) = resumed.map_err(|source| GuardError::Page { path, source })?;
        let registry = FenceRegistry::load(&options.run_dir);

        let now = boottime_ns();
        let mut holder = Holder::new(options.node, options.timing, now);
        let mut to_fence = Vec::new();
        for (name, held) in inherited {
            let scope = match ServiceName::new(name.clone()) {
                Ok(service) => LeaseScope::Service(service),
                Err(_) if name == ADDRESS => LeaseScope::Address,
                Err(e) => {
                    tracing::warn!(error = %e, "ignoring an invalid entry of the lease page");
                    continue;
                }
            };

            // An earlier guard may have ended a lease without living long enough to kill the service, so it is fenced
            // again.
            let maybe_alive = match &scope {
                LeaseScope::Service(service) => {
                    registry.services.get(service).is_some_and(|r| r.epoch <= held.epoch)
                }
                LeaseScope::Address => true,
            };
            if maybe_alive && held.until_ns == 0 {
                holder.resume(scope.clone(), held.epoch, 1);
                to_fence.extend(holder.give_up(&scope, held.epoch));
            } else {
                holder.resume(scope, held.epoch, held.until_ns);
            }
        }

        let resumed = match holder.status(&LeaseScope::Address, now) {
            LeaseStatus::Held { epoch, .. } => Some(epoch),
            _ => None,
        };
        let address_controller = AddressController::start(registry.address.clone(), resumed)
            .map_err(GuardError::AddressController)?;
        let freezer = FreezerKeeper::start(&options.run_dir).map_err(GuardError::FreezerKeeper)?;
        let mutes = MuteKeeper::start(registry.services.keys().cloned());
        let mut guard = Self {
            options,
            holder,
            page,
            registry,
            kills: JoinSet::new(),
            killing: Default::default(),
            freezer,
            mutes,
            pause_watch: None,
            address_controller,
            is_request_due: true,
            skipped_renewals: 0,
            answered_ns: None,
            leader_error: None,
            kill_error: None,
            address_error: None,
        };

        // The sweep comes before the first tick, which would thaw what an earlier guard has frozen and nobody is
        // killing.
        guard.apply(to_fence);
        guard.sweep();
        guard.tick();
        Ok(guard)
    }

    fn tick(&mut self) {
        let changes = self.holder.tick(boottime_ns(), suspended_ns());
        self.apply(changes);
        self.end_pauses_if_due();
        self.freezer.set(self.halts());
        self.mutes.set(self.live_services());
    }

    /// Returns the paused leases with their epochs.
    fn paused(&self, now: u64) -> Vec<(LeaseScope, u64)> {
        let paused = |scope: &LeaseScope| match self.holder.status(scope, now) {
            LeaseStatus::Paused { epoch } => Some((scope.clone(), epoch)),
            _ => None,
        };
        self.holder.scopes().filter_map(paused).collect()
    }

    fn end_pauses_if_due(&mut self) {
        let paused = self.paused(boottime_ns());
        if paused.is_empty() {
            self.pause_watch = None;
            return;
        }

        let watch = self.pause_watch.get_or_insert_default();
        let are_over = watch.is_over(&self.registry.pause_rules, Instant::now().into_std());
        for (scope, epoch) in paused {
            // The daemon ends a lease on the page while the guard does not answer.
            let has_ended = self.page.standing(page_name(&scope), epoch) == Standing::Ended;
            if are_over || has_ended || self.registry.pause_rules.forbid(&scope) {
                self.give_up(&scope, epoch);
            }
        }
    }

    /// At a shutdown no guard follows, so a lease that runs out must end, or its volume could not be unmounted. A lease
    /// that is still held gets its time for a clean unmount.
    async fn outlast_leases(&mut self) {
        let deadline = Instant::now() + stretched_less(2 * PAUSE_GRACE_PERIOD);
        loop {
            self.tick();
            let now = boottime_ns();
            let is_late = Instant::now() >= deadline;

            let mut holds_any = false;
            let scopes: Vec<_> = self.holder.scopes().cloned().collect();
            for scope in scopes {
                match self.holder.status(&scope, now) {
                    LeaseStatus::Held { .. } if !is_late => holds_any = true,
                    LeaseStatus::Held { epoch, .. } | LeaseStatus::Paused { epoch } => {
                        self.give_up(&scope, epoch)
                    }
                    LeaseStatus::Fencing { .. } | LeaseStatus::None => {}
                }
            }

            if !holds_any {
                return;
            }
            tokio::time::sleep(self.until_due()).await;
        }
    }

    fn end_pause(&mut self, scope: &LeaseScope) {
        if let LeaseStatus::Paused { epoch } = self.holder.status(scope, boottime_ns()) {
            self.give_up(scope, epoch);
        }
    }

    fn give_up(&mut self, scope: &LeaseScope, epoch: u64) {
        let changes = self.holder.give_up(scope, epoch);
        self.apply(changes);
    }

    /// Returns the registered services that must not run now.
    fn halts(&self) -> Halts {
        let now = boottime_ns();
        let halt = |(service, registered): (&ServiceName, &RegisteredService)| {
            let halt = match self.holder.status(&LeaseScope::Service(service.clone()), now) {
                LeaseStatus::Fencing { .. } => Halt::Dying,
                _ if self.killing.contains(service) => Halt::Dying,
                LeaseStatus::Paused { .. } => Halt::Paused,
                LeaseStatus::Held { .. } | LeaseStatus::None => return None,
            };
            Some((service.clone(), (registered.place.clone(), halt)))
        };
        self.registry.services.iter().filter_map(halt).collect()
    }

    fn live_services(&self) -> LiveServices {
        let now = boottime_ns();
        let live = |(service, registered): (&ServiceName, &RegisteredService)| {
            let is_paused = match self.holder.status(&LeaseScope::Service(service.clone()), now) {
                LeaseStatus::Held { .. } if !self.killing.contains(service) => false,
                LeaseStatus::Paused { .. } => true,
                LeaseStatus::Held { .. } | LeaseStatus::Fencing { .. } | LeaseStatus::None => return None,
            };
            Some((service.clone(), (registered.place.clone(), is_paused)))
        };
        self.registry.services.iter().filter_map(live).collect()
    }

    /// Returns the epoch that is held or paused. What runs in that epoch is not killed.
    fn live_epoch(&self, scope: &LeaseScope, now: u64) -> Option<u64> {
        match self.holder.status(scope, now) {
            LeaseStatus::Held { epoch, .. } | LeaseStatus::Paused { epoch } => Some(epoch),
            LeaseStatus::Fencing { .. } | LeaseStatus::None => None,
        }
    }

    /// Whether the guard has no lease and its last request did not fail.
    fn is_idle(&self) -> bool {
        self.leader_error.is_none() && self.holder.scopes().next().is_none()
    }

    /// Whether the turns between two requests have nothing to do: no lease to renew, no control group to sweep.
    fn may_rest(&self) -> bool {
        self.is_idle() && self.registry.services.is_empty()
    }

    /// Handles a tick of the renewal timer. While a lease is held or the leader does not answer, each tick sends a
    /// request.
    fn renew(&mut self) {
        self.skipped_renewals =
            if self.is_idle() { self.skipped_renewals + 1 } else { IDLE_RENEWALS_PER_REQUEST };
        self.is_request_due |= self.skipped_renewals >= IDLE_RENEWALS_PER_REQUEST;
    }

    fn until_due(&self) -> Duration {
        let due_ns = self.holder.due_ns().unwrap_or(u64::MAX);
        Duration::from_nanos(due_ns.saturating_sub(boottime_ns())).min(Duration::from_secs(1))
    }

    fn handle_response(&mut self, sent_ns: u64, response: Result<LeaseGrant, String>) {
        match response {
            Ok(grant) => {
                if self.leader_error.take().is_some() {
                    tracing::info!("the leader answers again");
                }
                self.answered_ns = Some(self.answered_ns.unwrap_or(0).max(sent_ns));

                let ms = boottime_ns().saturating_sub(sent_ns) / NS_PER_MS;
                if ms > self.options.timing.renew_ms * 2 {
                    tracing::debug!(ms, "the leader's answer was slow");
                }

                // This process may have stood still since its last tick, and not every lease may be renewed after that.
                self.tick();
                let paused = self.paused(boottime_ns());
                let changes = self.holder.handle_grant(sent_ns, boottime_ns(), &grant);
                self.apply(changes);
                for (right, epoch) in paused {
                    if self.holder.holds(&right, epoch, boottime_ns()) {
                        tracing::info!(%right, epoch, "its lease is renewed, so it goes on");
                    }
                }
            }
            Err(reason) => {
                if self.leader_error.is_none() {
                    tracing::warn!(%reason, "no leader answers");
                }
                self.leader_error = Some(reason);
            }
        }
    }

    /// Carries out the holder's decisions. Every lost lease is ended on the page before the first kill begins. Services
    /// are frozen and thawed by the next tick.
    fn apply(&mut self, changes: Vec<HolderAction>) {
        // The page comes first.
        for change in &changes {
            let (right, held) = match change {
                HolderAction::Serve { right, epoch, until_ns } => {
                    (right, PageLease { epoch: *epoch, until_ns: *until_ns })
                }
                HolderAction::Pause { right, epoch } => {
                    tracing::warn!(%right, epoch, "pausing it, because its lease was not renewed");
                    continue;
                }
                HolderAction::Fence { right, epoch, reason } => {
                    tracing::warn!(%right, epoch, reason, "fencing a lost lease");
                    (right, PageLease { epoch: *epoch, until_ns: 0 })
                }
            };
            self.write_page(right, held);
        }

        // Only after that is the address added or removed, and are services killed.
        for change in changes {
            match change {
                HolderAction::Serve { right: LeaseScope::Address, epoch, .. } => {
                    self.address_controller.set_epoch(Some(epoch))
                }
                HolderAction::Pause { right: LeaseScope::Address, .. }
                | HolderAction::Fence { right: LeaseScope::Address, .. } => {
                    self.address_controller.set_epoch(None)
                }
                HolderAction::Serve { .. } | HolderAction::Pause { .. } => {}
                HolderAction::Fence { right: LeaseScope::Service(service), epoch, .. } => {
                    self.fence(service, epoch)
                }
            }
        }
    }

    fn write_page(&self, right: &LeaseScope, held: PageLease) {
        if let Err(e) = self.page.set(page_name(right), held) {
            // What cannot be written is not served: the old deadline passes anyway.
            tracing::error!(%right, error = %e, "can't write the lease page");
        }
    }

    fn fence(&mut self, service: ServiceName, epoch: u64) {
        match self.registry.services.get(&service) {
            Some(registered) => {
                let place = registered.place.clone();
                self.kill(service, epoch, place);
            }
            None => self.holder.record_fenced(&LeaseScope::Service(service), epoch),
        }
        self.is_request_due = true;
    }

    fn kill(&mut self, service: ServiceName, epoch: u64, place: FenceTarget) {
        self.killing.insert(service.clone());
        self.kills.spawn_blocking(move || {
            let result = place.kill(KILL_TIMEOUT);
            Killed { service, epoch, result }
        });
    }

    fn handle_kill_result(&mut self, killed: Killed) {
        let Killed { service, epoch, result } = killed;
        self.killing.remove(&service);

        match result {
            Ok(()) => {
                tracing::info!(%service, epoch, "fenced: none of its processes run any longer");
                self.kill_error = None;
                self.holder.record_fenced(&LeaseScope::Service(service), epoch);
                self.is_request_due = true;
            }
            Err(e) => {
                // The lease is not given back: the leader waits until it ends. The next sweep tries again.
                let reason = chain(&e);
                tracing::error!(%service, epoch, %reason, "can't kill the service, trying again");
                self.kill_error = Some(format!("{service}: {reason}"));
            }
        }
    }

    /// Kills everything in control groups that are registered for an epoch that is neither held nor paused here. That
    /// catches a container that Docker started too late, that could not be killed at once, or that is older than this
    /// guard. If a newer epoch is held here, the group is left alone: a container keeps its control group from start to
    /// start, and the newer start happens there before it can be registered.
    fn sweep(&mut self) {
        let now = boottime_ns();

        let mut unserved = Vec::new();
        for (service, registered) in &self.registry.services {
            let right = LeaseScope::Service(service.clone());
            let lease_status = self.holder.status(&right, now);
            let is_served = self.live_epoch(&right, now).is_some_and(|epoch| epoch >= registered.epoch);
            if !self.killing.contains(service) && !is_served {
                unserved.push((service, registered, lease_status));
            }
        }

        let targets: Vec<&FenceTarget> =
            unserved.iter().map(|(_, registered, _)| &registered.place).collect();
        let occupied = FenceTarget::occupied(&targets);
        let mut lost = Vec::new();
        for ((service, registered, lease_status), occupied) in unserved.into_iter().zip(occupied) {
            if occupied || matches!(lease_status, LeaseStatus::Fencing { .. }) {
                let epoch = over_when_empty(lease_status, registered.epoch);
                lost.push((service.clone(), epoch, registered.place.clone()));
            }
        }

        for (service, epoch, place) in lost {
            self.kill(service, epoch, place);
        }
    }

    fn handle_address_status(&mut self, status: AddressStatus) {
        match status {
            AddressStatus::There => self.address_error = None,
            AddressStatus::Gone => {
                self.address_error = None;
                if let LeaseStatus::Fencing { epoch } =
                    self.holder.status(&LeaseScope::Address, boottime_ns())
                {
                    self.holder.record_fenced(&LeaseScope::Address, epoch);
                    self.is_request_due = true;
                }
            }
            AddressStatus::Failed(reason) => {
                if self.address_error.as_ref() != Some(&reason) {
                    tracing::warn!(%reason, "can't add or remove the floating address");
                }
                self.address_error = Some(reason);
            }
        }
    }

    fn handle_call(&mut self, call: Call) -> GuardReply {
        let now = boottime_ns();
        if call != Call::Status {
            self.holder.record_daemon_response(now);
        }

        let result = match call {
            Call::Hello => Ok(()),
            Call::PauseRules(rules) if rules == self.registry.pause_rules => Ok(()),
            Call::PauseRules(rules) => {
                self.registry.pause_rules = rules;
                self.save_registry()
            }
            Call::Ask => {
                self.is_request_due = true;
                Ok(())
            }
            Call::Starting { service, epoch, container } => self.register(
                service,
                RegisteredService { epoch, place: FenceTarget::Container(container), pid: None },
                now,
            ),
            Call::Register { service, epoch, cgroup, pid } => self.register(
                service,
                RegisteredService { epoch, place: FenceTarget::Cgroup(cgroup), pid },
                now,
            ),
            Call::Release { service, epoch } => self.release(service, epoch),
            Call::GiveUp { service, epoch } => {
                self.give_up(&LeaseScope::Service(service), epoch);
                Ok(())
            }
            Call::ReleaseAddress { epoch } => {
                self.give_up(&LeaseScope::Address, epoch);
                Ok(())
            }
            Call::Address { ip, prefix, interface } => {
                let floating = ip.map(|ip| Floating { ip, prefix, interface });
                if self.registry.address != floating {
                    self.registry.address = floating.clone();
                    self.address_controller.set_address(floating);
                }
                self.save_registry()
            }
            Call::Status => return GuardReply::Status(self.status(now)),
        };

        match result {
            Ok(()) => GuardReply::Done,
            Err(reason) => GuardReply::Refused { reason },
        }
    }

    fn register(&mut self, service: ServiceName, new: RegisteredService, now: u64) -> Result<(), String> {
        new.place.check().map_err(|e| e.to_string())?;

        let scope = LeaseScope::Service(service.clone());
        let refused = Err(format!("{service}: this radiator may not run it now"));
        let live_epoch = self.live_epoch(&scope, now);
        let is_live = live_epoch == Some(new.epoch);

        let old = self.registry.services.get(&service).cloned();
        if let Some(old) = old.filter(|old| *old != new) {
            if !is_live && (old.epoch > new.epoch || live_epoch == Some(old.epoch)) {
                // A stale call must not make the guard forget what rightly runs.
                return refused;
            }
            if !old.place.is_same(&new.place) && !old.place.is_empty().unwrap_or(false) {
                return Err(format!("{service}: something still runs in {}", old.place));
            }
        }

        // Even an epoch that is not live is registered, so that the sweep kills whatever starts in it.
        self.registry.services.insert(service, new);
        self.save_registry()?;
        if is_live {
            return Ok(());
        }
        self.sweep();
        refused
    }

    fn release(&mut self, service: ServiceName, epoch: u64) -> Result<(), String> {
        let scope = LeaseScope::Service(service.clone());
        if let Some(registered) = self.registry.services.get(&service) {
            if registered.epoch > epoch {
                return Err(format!("{service} has started again meanwhile"));
            }
            if !registered.place.is_empty().unwrap_or(false) {
                return Err(format!("{service}: something still runs in {}", registered.place));
            }
        }

        if !self.holder.release(&scope, epoch) {
            return Err(format!("{service} is being stopped by force"));
        }
        if self.live_epoch(&scope, boottime_ns()).is_none() {
            self.write_page(&scope, PageLease { epoch, until_ns: 0 });
        }

        self.registry.services.remove(&service);
        self.is_request_due = true;
        self.save_registry()
    }

    fn save_registry(&self) -> Result<(), String> {
        self.registry.save(&self.options.run_dir).map_err(|e| format!("can't store the registration: {e}"))
    }

    fn status(&self, now: u64) -> StatusReply {
        let lease = |scope: &LeaseScope| {
            let (epoch, remaining_ms) = match self.holder.status(scope, now) {
                LeaseStatus::Held { epoch, until_ns } => (epoch, until_ns.saturating_sub(now) / NS_PER_MS),
                LeaseStatus::Fencing { epoch } => (epoch, 0),
                LeaseStatus::Paused { .. } | LeaseStatus::None => return None,
            };
            let registered = match scope {
                LeaseScope::Service(service) => self.registry.services.get(service),
                LeaseScope::Address => None,
            };
            Some(StatusLease {
                name: page_name(scope).to_string(),
                epoch,
                remaining_ms,
                cgroup: registered.and_then(|r| r.place.cgroup().map(Path::to_owned)),
                pid: registered.and_then(|r| r.pid),
            })
        };

        let problems = [&self.kill_error, &self.address_error];
        let leader_error = self.leader_error.as_ref().map(|reason| format!("no leader answers: {reason}"));
        StatusReply {
            leases: self.holder.scopes().filter_map(lease).collect(),
            paused: self
                .paused(now)
                .iter()
                .map(|(right, epoch)| (page_name(right).to_owned(), *epoch))
                .collect(),
            daemon_alive: self.holder.daemon_alive(now),
            answered_ago_ms: self.answered_ns.map(|at| now.saturating_sub(at) / NS_PER_MS),
            problems: problems.into_iter().flatten().cloned().chain(leader_error).collect(),
            address_problem: self.address_error.clone(),
        }
    }
}

/// Returns the epoch that is over once nothing runs in a target that is registered for the epoch `registered`. That
/// includes the epoch that is being fenced, in which perhaps nothing was ever started.
fn over_when_empty(lease_status: LeaseStatus, registered: u64) -> u64 {
    match lease_status {
        LeaseStatus::Fencing { epoch } => epoch.max(registered),
        LeaseStatus::Held { .. } | LeaseStatus::Paused { .. } | LeaseStatus::None => registered,
    }
}

#[cfg(test)]
mod sweeping {
    use super::*;

    #[test]
    fn what_is_fenced_is_over_also_where_an_older_epoch_is_registered() {
        assert_eq!(over_when_empty(LeaseStatus::Fencing { epoch: 8 }, 2), 8);
        assert_eq!(over_when_empty(LeaseStatus::Fencing { epoch: 4 }, 5), 5);
        assert_eq!(over_when_empty(LeaseStatus::None, 2), 2);
    }
}
