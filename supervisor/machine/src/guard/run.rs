//! The guard's owner loop: asks for leases, writes the lease page, pauses and fences.

use super::fence_targets::{FenceRegistry, RegisteredService};
use super::mute_keeper::{LiveServices, MuteKeeper};
use super::pause_rules::{LAST_WAIT, PauseWatch};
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

/// A radiator that holds nothing asks only every so many renewals: its daemon reports when there is a lease to request,
/// and when the leader changes.
const CALM_EVERY: u32 = 4;
/// Requests in progress at once.
const ASKS_MAX: usize = 8;
/// Calls waiting for the owner loop.
const CALLS_MAX: usize = 32;
/// Time limit of one attempt to empty a control group; it is repeated until it succeeds.
const KILL_MAX: Duration = Duration::from_secs(1);
/// If the loop stood still for this long beyond its pause, that is logged: it explains a lost
/// lease.
const HELD_UP: Duration = Duration::from_millis(200);
const MS: u64 = 1_000_000;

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

/// Runs the guard until `ending`. `ask` sends a request to the home's leader, wherever that is. When the guard ends,
/// its page and registrations stay for the next one: if that starts before the leases end, it takes them over, and no
/// connection is interrupted.
pub async fn run<A, F, E>(options: GuardOptions, ask: A, ending: CancellationToken) -> Result<(), GuardError>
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
    let (send, mut calls) = mpsc::channel::<PendingCall>(CALLS_MAX);
    // In a set, so that it ends with this future, however that ends.
    let mut accepting = JoinSet::new();
    accepting.spawn(socket::accept(listener, send));
    let mut asks = JoinSet::new();
    let mut renew = tokio::time::interval(Duration::from_millis(guard.options.timing.renew_ms));
    renew.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut turned_ns = boottime_ns();
    let mut asked = Instant::now();
    let mut rests = false;
    let calm_pause = renew.period() * CALM_EVERY;
    let mut floors = FloorsWatch::default();
    loop {
        // Before anything else, also after a freeze: what has no lease is paused or fenced.
        guard.tick();
        turned_ns = log_delay(turned_ns, if rests { calm_pause } else { renew.period() });
        if floors.is_abandoned(&guard.options.run_dir, Instant::now().into_std()) {
            end_filler(guard.options.run_dir.clone());
        }
        rests = guard.may_rest();
        let mut due = guard.until_due();
        if guard.ask_now {
            due = Duration::ZERO;
        }
        tokio::select! {
            biased;
            () = ending.cancelled() => break,
            Some(done) = guard.kills.join_next() => match done {
                Ok(killed) => guard.killed(killed),
                Err(e) => tracing::error!(error = %e, "a thread that kills a service failed; trying again"),
            },
            Some(done) = asks.join_next() => match done {
                Ok((sent_ns, answer)) => guard.answered(sent_ns, answer),
                Err(e) => tracing::error!(error = %e, "a request to the leader failed"),
            },
            Some(service) = guard.freezer.next_failure() => guard.end_pause(&LeaseScope::Service(service)),
            Some(service) = guard.mutes.next_failure() => guard.end_pause(&LeaseScope::Service(service)),
            Some(kept) = guard.keeper.changed() => guard.kept(kept),
            _ = renew.tick(), if !rests => {
                guard.renew();
                guard.sweep();
            }
            Some((call, reply)) = calls.recv() => {
                // The caller may have disconnected; the call was carried out anyway.
                let _ = reply.send(guard.call(call));
            }
            () = sleep_until(asked + calm_pause), if rests && !guard.ask_now => guard.ask_now = true,
            () = tokio::time::sleep(due) => {}
        }
        if guard.ask_now && asks.len() < ASKS_MAX {
            guard.ask_now = false;
            guard.skipped = 0;
            asked = Instant::now();
            let sent_ns = boottime_ns();
            let answer = ask(guard.holder.request(sent_ns));
            let ask_max = guard.options.request_timeout();
            asks.spawn(async move {
                match tokio::time::timeout(ask_max, answer).await {
                    Ok(answer) => (sent_ns, answer.map_err(|e| e.to_string())),
                    Err(_) => (sent_ns, Err("the leader did not answer in time".to_string())),
                }
            });
        }
    }

    let has_leases = guard.holder.scopes().next().is_some();
    if has_leases && (guard.registry.pause_rules.is_shutting_down || blocking(systemd::is_stopping).await) {
        guard.outlast_leases().await;
    }
    Ok(())
}

/// In a thread, because a write to a control group may wait for the kernel.
fn end_filler(run_dir: PathBuf) {
    tokio::task::spawn_blocking(move || match throttle_left_over(&run_dir) {
        Ok(()) => tracing::warn!("throttled filler, because the daemon is silent"),
        Err(e) => tracing::error!("the daemon is silent, and its filler goes on: {e:#}"),
    });
}

/// Logs a warning if the loop's last turn was too long ago: frozen, or kept waiting for a processor. Returns the present
/// time.
fn log_delay(turned_ns: u64, pause: Duration) -> u64 {
    let now = boottime_ns();
    let ms = now.saturating_sub(turned_ns) / MS;
    if Duration::from_millis(ms) > pause + HELD_UP {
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
    keeper: AddressController,
    ask_now: bool,
    /// Renewals skipped since the last request, while there was nothing to renew.
    skipped: u32,
    answered_ns: Option<u64>,
    unanswered: Option<String>,
    kill_trouble: Option<String>,
    address_trouble: Option<String>,
}

fn page_name(right: &LeaseScope) -> &str {
    match right {
        LeaseScope::Service(name) => name.as_str(),
        LeaseScope::Address => ADDRESS,
    }
}

impl Guard {
    fn begin(options: GuardOptions) -> Result<Self, GuardError> {
        let path = GuardOptions::lease_page(&options.run_dir);
        let resumed = LeasePage::resume(&path);
        let (page, left) = resumed.map_err(|source| GuardError::Page { path, source })?;
        let registry = FenceRegistry::load(&options.run_dir);
        let now = boottime_ns();
        let mut holder = Holder::new(options.node, options.timing, now);
        let mut to_fence = Vec::new();
        for (name, held) in left {
            let right = match ServiceName::new(name.clone()) {
                Ok(service) => LeaseScope::Service(service),
                Err(_) if name == ADDRESS => LeaseScope::Address,
                Err(e) => {
                    tracing::warn!(error = %e, "ignoring an invalid entry of the lease page");
                    continue;
                }
            };
            // An earlier guard may have ended a lease without living long enough to kill the service, so it is fenced
            // again.
            let maybe_alive = match &right {
                LeaseScope::Service(service) => {
                    registry.services.get(service).is_some_and(|r| r.epoch <= held.epoch)
                }
                LeaseScope::Address => true,
            };
            if maybe_alive && held.until_ns == 0 {
                holder.resume(right.clone(), held.epoch, 1);
                to_fence.extend(holder.give_up(&right, held.epoch));
            } else {
                holder.resume(right, held.epoch, held.until_ns);
            }
        }

        let resumed = match holder.status(&LeaseScope::Address, now) {
            LeaseStatus::Held { epoch, .. } => Some(epoch),
            _ => None,
        };
        let keeper = AddressController::start(registry.address.clone(), resumed)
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
            keeper,
            ask_now: true,
            skipped: 0,
            answered_ns: None,
            unanswered: None,
            kill_trouble: None,
            address_trouble: None,
        };

        // The sweep comes before the first tick, which would thaw what an earlier guard has frozen and nobody is killing.
        guard.obey(to_fence);
        guard.sweep();
        guard.tick();
        Ok(guard)
    }

    fn tick(&mut self) {
        let changes = self.holder.tick(boottime_ns(), suspended_ns());
        self.obey(changes);
        self.end_pauses_if_due();
        self.freezer.set(self.halts());
        self.mutes.set(self.live_services());
    }

    /// The paused rights with their epochs.
    fn paused(&self, now: u64) -> Vec<(LeaseScope, u64)> {
        let paused = |right: &LeaseScope| match self.holder.status(right, now) {
            LeaseStatus::Paused { epoch } => Some((right.clone(), epoch)),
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
        for (right, epoch) in paused {
            // The daemon ends a lease on the page while the guard does not answer.
            let has_ended = self.page.standing(page_name(&right), epoch) == Standing::Ended;
            if are_over || has_ended || self.registry.pause_rules.forbid(&right) {
                self.give_up(&right, epoch);
            }
        }
    }

    /// At a shutdown no guard follows, so a lease that runs out must end, or its volume could not be unmounted. One that is
    /// still held gets its time for a clean unmount.
    async fn outlast_leases(&mut self) {
        let limit = Instant::now() + stretched_less(2 * LAST_WAIT);
        loop {
            self.tick();
            let (now, is_late) = (boottime_ns(), Instant::now() >= limit);
            let mut holds_one = false;
            for right in Vec::from_iter(self.holder.scopes().cloned()) {
                match self.holder.status(&right, now) {
                    LeaseStatus::Held { .. } if !is_late => holds_one = true,
                    LeaseStatus::Held { epoch, .. } | LeaseStatus::Paused { epoch } => {
                        self.give_up(&right, epoch)
                    }
                    LeaseStatus::Fencing { .. } | LeaseStatus::None => {}
                }
            }
            if !holds_one {
                return;
            }
            tokio::time::sleep(self.until_due()).await;
        }
    }

    fn end_pause(&mut self, right: &LeaseScope) {
        if let LeaseStatus::Paused { epoch } = self.holder.status(right, boottime_ns()) {
            self.give_up(right, epoch);
        }
    }

    fn give_up(&mut self, right: &LeaseScope, epoch: u64) {
        let changes = self.holder.give_up(right, epoch);
        self.obey(changes);
    }

    /// The registered services that must not run now.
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

    /// The epoch that is held or paused: what runs in it is not killed.
    fn live_epoch(&self, right: &LeaseScope, now: u64) -> Option<u64> {
        match self.holder.status(right, now) {
            LeaseStatus::Held { epoch, .. } | LeaseStatus::Paused { epoch } => Some(epoch),
            LeaseStatus::Fencing { .. } | LeaseStatus::None => None,
        }
    }

    fn is_calm(&self) -> bool {
        self.unanswered.is_none() && self.holder.scopes().next().is_none()
    }

    /// Whether the turns between two requests have nothing to do: no lease to renew, no control group to sweep.
    fn may_rest(&self) -> bool {
        self.is_calm() && self.registry.services.is_empty()
    }

    /// It is time to renew. While a lease is held or the leader does not answer, every turn sends a request.
    fn renew(&mut self) {
        self.skipped = if self.is_calm() { self.skipped + 1 } else { CALM_EVERY };
        self.ask_now |= self.skipped >= CALM_EVERY;
    }

    fn until_due(&self) -> Duration {
        let due_ns = self.holder.due_ns().unwrap_or(u64::MAX);
        Duration::from_nanos(due_ns.saturating_sub(boottime_ns())).min(Duration::from_secs(1))
    }

    fn answered(&mut self, sent_ns: u64, answer: Result<LeaseGrant, String>) {
        match answer {
            Ok(grant) => {
                if self.unanswered.take().is_some() {
                    tracing::info!("the leader answers again");
                }
                self.answered_ns = Some(self.answered_ns.unwrap_or(0).max(sent_ns));
                let ms = boottime_ns().saturating_sub(sent_ns) / MS;
                if ms > self.options.timing.renew_ms * 2 {
                    tracing::debug!(ms, "the leader's answer was slow");
                }

                // This process may have stood still since its last tick, and not every lease may be renewed after that.
                self.tick();
                let paused = self.paused(boottime_ns());
                let changes = self.holder.granted(sent_ns, boottime_ns(), &grant);
                self.obey(changes);
                for (right, epoch) in paused {
                    if self.holder.holds(&right, epoch, boottime_ns()) {
                        tracing::info!(%right, epoch, "its lease is renewed, so it goes on");
                    }
                }
            }
            Err(why) => {
                if self.unanswered.is_none() {
                    tracing::warn!(%why, "no leader answers");
                }
                self.unanswered = Some(why);
            }
        }
    }

    /// Every lost lease is ended on the page before the first kill begins. Services are frozen and thawed by the next tick.
    fn obey(&mut self, changes: Vec<HolderAction>) {
        for change in &changes {
            let (right, held) = match change {
                HolderAction::Serve { right, epoch, until_ns } => {
                    (right, PageLease { epoch: *epoch, until_ns: *until_ns })
                }
                HolderAction::Pause { right, epoch } => {
                    tracing::warn!(%right, epoch, "pausing it, because its lease was not renewed");
                    continue;
                }
                HolderAction::Fence { right, epoch, why } => {
                    tracing::warn!(%right, epoch, why, "fencing a lost lease");
                    (right, PageLease { epoch: *epoch, until_ns: 0 })
                }
            };
            self.write_page(right, held);
        }
        for change in changes {
            match change {
                HolderAction::Serve { right: LeaseScope::Address, epoch, .. } => {
                    self.keeper.set_epoch(Some(epoch))
                }
                HolderAction::Pause { right: LeaseScope::Address, .. }
                | HolderAction::Fence { right: LeaseScope::Address, .. } => self.keeper.set_epoch(None),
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
            None => self.holder.fenced(&LeaseScope::Service(service), epoch),
        }
        self.ask_now = true;
    }

    fn kill(&mut self, service: ServiceName, epoch: u64, place: FenceTarget) {
        self.killing.insert(service.clone());
        self.kills.spawn_blocking(move || {
            let result = place.kill(KILL_MAX);
            Killed { service, epoch, result }
        });
    }

    fn killed(&mut self, killed: Killed) {
        let Killed { service, epoch, result } = killed;
        self.killing.remove(&service);
        match result {
            Ok(()) => {
                tracing::info!(%service, epoch, "fenced: none of its processes run any longer");
                self.kill_trouble = None;
                self.holder.fenced(&LeaseScope::Service(service), epoch);
                self.ask_now = true;
            }
            Err(e) => {
                // The lease is not given back: the leader waits until it ends. The next sweep tries again.
                let why = chain(&e);
                tracing::error!(%service, epoch, %why, "can't kill the service, trying again");
                self.kill_trouble = Some(format!("{service}: {why}"));
            }
        }
    }

    /// Kills everything in control groups that are registered for an epoch neither held nor paused here: a container that
    /// Docker started too late, one that could not be killed at once, one from before this guard. If a newer epoch is held
    /// here, the group is left alone: a container keeps its control group from start to start, and the newer start
    /// happens there before it can be registered.
    fn sweep(&mut self) {
        let now = boottime_ns();
        let mut unserved = Vec::new();
        for (service, registered) in &self.registry.services {
            let right = LeaseScope::Service(service.clone());
            let lease_status = self.holder.status(&right, now);
            let served = self.live_epoch(&right, now).is_some_and(|epoch| epoch >= registered.epoch);
            if !self.killing.contains(service) && !served {
                unserved.push((service, registered, lease_status));
            }
        }
        let places: Vec<&FenceTarget> = unserved.iter().map(|(_, registered, _)| &registered.place).collect();
        let occupied = FenceTarget::occupied(&places);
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

    fn kept(&mut self, kept: AddressStatus) {
        match kept {
            AddressStatus::There => self.address_trouble = None,
            AddressStatus::Gone => {
                self.address_trouble = None;
                if let LeaseStatus::Fencing { epoch } =
                    self.holder.status(&LeaseScope::Address, boottime_ns())
                {
                    self.holder.fenced(&LeaseScope::Address, epoch);
                    self.ask_now = true;
                }
            }
            AddressStatus::Trouble(why) => {
                if self.address_trouble.as_ref() != Some(&why) {
                    tracing::warn!(%why, "can't add or remove the floating address");
                }
                self.address_trouble = Some(why);
            }
        }
    }

    fn call(&mut self, call: Call) -> GuardReply {
        let now = boottime_ns();
        if call != Call::Status {
            self.holder.daemon_answered(now);
        }
        let done = match call {
            Call::Hello => Ok(()),
            Call::PauseRules(rules) if rules == self.registry.pause_rules => Ok(()),
            Call::PauseRules(rules) => {
                self.registry.pause_rules = rules;
                self.keep()
            }
            Call::Ask => {
                self.ask_now = true;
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
                    self.keeper.set_address(floating);
                }
                self.keep()
            }
            Call::Status => return GuardReply::Status(self.status(now)),
        };
        done.map_or_else(|why| GuardReply::Refused { why }, |()| GuardReply::Done)
    }

    fn register(&mut self, service: ServiceName, new: RegisteredService, now: u64) -> Result<(), String> {
        new.place.check().map_err(|e| e.to_string())?;
        let right = LeaseScope::Service(service.clone());
        let refused = Err(format!("{service}: this radiator may not run it now"));
        let live_epoch = self.live_epoch(&right, now);
        let is_live = live_epoch == Some(new.epoch);
        let old = self.registry.services.get(&service).cloned();
        if let Some(old) = old.filter(|old| *old != new) {
            if !is_live && (old.epoch > new.epoch || live_epoch == Some(old.epoch)) {
                return refused; // what rightly runs is not to be forgotten for a stale word
            }
            if !old.place.is_same(&new.place) && !old.place.is_empty().unwrap_or(false) {
                return Err(format!("{service}: something still runs in {}", old.place));
            }
        }
        self.registry.services.insert(service, new);
        self.keep()?;
        if is_live {
            return Ok(());
        }
        self.sweep();
        refused
    }

    fn release(&mut self, service: ServiceName, epoch: u64) -> Result<(), String> {
        let right = LeaseScope::Service(service.clone());
        if let Some(registered) = self.registry.services.get(&service) {
            if registered.epoch > epoch {
                return Err(format!("{service} has started again meanwhile"));
            }
            if !registered.place.is_empty().unwrap_or(false) {
                return Err(format!("{service}: something still runs in {}", registered.place));
            }
        }
        if !self.holder.release(&right, epoch) {
            return Err(format!("{service} is being stopped by force"));
        }
        if self.live_epoch(&right, boottime_ns()).is_none() {
            self.write_page(&right, PageLease { epoch, until_ns: 0 });
        }
        self.registry.services.remove(&service);
        self.ask_now = true;
        self.keep()
    }

    fn keep(&self) -> Result<(), String> {
        self.registry.save(&self.options.run_dir).map_err(|e| format!("can't store the registration: {e}"))
    }

    fn status(&self, now: u64) -> StatusReply {
        let lease = |right: &LeaseScope| {
            let (epoch, left_ms) = match self.holder.status(right, now) {
                LeaseStatus::Held { epoch, until_ns } => (epoch, until_ns.saturating_sub(now) / MS),
                LeaseStatus::Fencing { epoch } => (epoch, 0),
                LeaseStatus::Paused { .. } | LeaseStatus::None => return None,
            };
            let registered = match right {
                LeaseScope::Service(service) => self.registry.services.get(service),
                LeaseScope::Address => None,
            };
            Some(StatusLease {
                name: page_name(right).to_string(),
                epoch,
                left_ms,
                cgroup: registered.and_then(|r| r.place.cgroup().map(Path::to_owned)),
                pid: registered.and_then(|r| r.pid),
            })
        };
        let troubles = [&self.kill_trouble, &self.address_trouble];
        let unanswered = self.unanswered.as_ref().map(|why| format!("no leader answers: {why}"));
        StatusReply {
            leases: self.holder.scopes().filter_map(lease).collect(),
            paused: self
                .paused(now)
                .iter()
                .map(|(right, epoch)| (page_name(right).to_owned(), *epoch))
                .collect(),
            daemon_alive: self.holder.daemon_alive(now),
            answered_ago_ms: self.answered_ns.map(|at| now.saturating_sub(at) / MS),
            troubles: troubles.into_iter().flatten().cloned().chain(unanswered).collect(),
            address_trouble: self.address_trouble.clone(),
        }
    }
}

/// The epoch that is over once nothing runs any longer in a place registered for `registered`: also the one that is
/// being fenced, in which perhaps nothing was ever started.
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
