//! The daemon's side of the guard's socket: shows the guard that the daemon is alive, registers what to kill, gives
//! leases back, ends pauses that can't go on, and learns what was fenced.

use super::observed::SharedObserved;
use crate::ingress::address_release::AddressRelease;
use anyhow::{Context as _, bail};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_fence::lease_page::ADDRESS;
use thermidor_host::slowness::stretched_less;
use thermidor_host::ticks::{next_tick, within};
use thermidor_ingress::IngressStatus;
use thermidor_machine::guard::{
    Call, GuardClient, GuardReply, PauseRules, StatusReply, end_pauses, end_unguarded,
};
use thermidor_model::spec::VolumeDriver;
use thermidor_model::{Backoff, NodeId, ServiceName, State};
use thermidor_planner::placement::START_GUARD;
use thermidor_raft::{Leadership, StateWatch};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::{Mutex, watch};
use tracing::warn;

/// How often the daemon asks for the status when nothing has happened.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// How often the status is requested while the floating address is drained: new clients wait for its move.
const DRAIN_STATUS_INTERVAL: Duration = Duration::from_millis(25);

/// How many signs of life the daemon sends within the time for which the guard does without one.
const HELLOS_PER_TIMEOUT: u64 = 30;

/// How soon a guard that did not answer is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long the guard may take to respond for the first time before that is a problem.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long frozen services stay paused without a guard. One that only restarts is back sooner.
const GUARD_RETURN_TIMEOUT: Duration = Duration::from_secs(5);

const NO_ANSWER: &str = "the guard does not answer";

/// The daemon's connection to the guard. Cheap to clone.
#[derive(Clone)]
pub struct GuardConnection {
    run_dir: PathBuf,
    shared: SharedObserved,
    client: Arc<Mutex<Option<GuardClient>>>,
    registrations: Arc<Mutex<BTreeMap<ServiceName, Call>>>,
    address: Arc<Mutex<Option<Call>>>,
}

impl GuardConnection {
    /// Connects at the first call.
    pub fn new(run_dir: PathBuf, shared: SharedObserved) -> Self {
        Self {
            run_dir,
            shared,
            client: Arc::default(),
            registrations: Arc::default(),
            address: Arc::default(),
        }
    }

    /// Makes one call. On a new connection it first repeats every registration.
    async fn call(&self, call: &Call) -> anyhow::Result<GuardReply> {
        let mut client = self.client.lock().await;
        if let Some(mut open) = client.take() {
            match open.call(call).await {
                Ok(reply) => {
                    *client = Some(open);
                    return Ok(reply);
                }
                Err(e) if e.kind() == std::io::ErrorKind::TimedOut => return Err(e).context(NO_ANSWER),
                // The guard closes a connection on which the daemon has stalled.
                Err(e) => tracing::debug!("connecting to the guard again: {e}"),
            }
        }

        let mut fresh = GuardClient::connect(&self.run_dir).await.context(NO_ANSWER)?;
        let known = self.registrations.lock().await.values().cloned().collect::<Vec<_>>();
        let address = self.address.lock().await.clone();
        for registration in known.iter().chain(&address) {
            if let GuardReply::Refused { reason } = fresh.call(registration).await.context(NO_ANSWER)? {
                warn!(again = ?registration, "the guard refuses to register this again: {reason}");
            }
        }

        let reply = fresh.call(call).await.context(NO_ANSWER)?;
        *client = Some(fresh);
        Ok(reply)
    }

    async fn execute(&self, call: &Call) -> anyhow::Result<()> {
        match self.call(call).await? {
            GuardReply::Refused { reason } => bail!("the guard refused: {reason}"),
            GuardReply::Done | GuardReply::Status(_) => Ok(()),
        }
    }

    /// Registers the container that is about to start in this epoch; if the guard refuses, it must not be started.
    pub async fn register_container(
        &self,
        service: &ServiceName,
        epoch: u64,
        container: String,
    ) -> anyhow::Result<()> {
        self.register(service, Call::Starting { service: service.clone(), epoch, container }).await
    }

    /// Registers what to kill when the lease of this epoch ends, once the container runs.
    pub async fn register_cgroup(
        &self,
        service: &ServiceName,
        epoch: u64,
        cgroup: PathBuf,
        pid: Option<u32>,
    ) -> anyhow::Result<()> {
        self.register(service, Call::Register { service: service.clone(), epoch, cgroup, pid }).await
    }

    async fn register(&self, service: &ServiceName, call: Call) -> anyhow::Result<()> {
        self.execute(&call).await?;
        self.registrations.lock().await.insert(service.clone(), call);
        Ok(())
    }

    /// Gives a lease back: nothing of that epoch runs or is attached. While the guard does not answer this fails, but
    /// the leader learns that the service has ended, and records it once the lease must have ended too.
    pub async fn release(&self, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
        let is_missing = self.shared.lock().missing_guard().is_some();
        if is_missing {
            let run_dir = self.run_dir.clone();
            let name = service.clone();
            tokio::task::spawn_blocking(move || end_unguarded(&run_dir, &name, epoch)).await??;
            self.registrations.lock().await.remove(service);
            if self.shared.lock().record_unguarded_end(service, epoch) {
                self.shared.request_report();
            }
            bail!("the guard does not answer");
        }

        self.execute(&Call::Release { service: service.clone(), epoch }).await?;
        self.registrations.lock().await.remove(service);
        Ok(())
    }

    /// Ends a service's lease if it is paused: a process that waits for its volume can't die before.
    pub async fn end_pause(&self, service: &ServiceName) {
        let Some(lease) = self.shared.lock().service(service).paused_lease() else { return };
        if let Err(e) = self.execute(&Call::GiveUp { service: service.clone(), epoch: lease.epoch }).await {
            warn!(%service, "can't end its pause: {e:#}");
        }
    }

    /// Ends paused leases while the guard is missing. The reconciler then kills their services.
    fn end_pauses_without_guard(&self, missing_for: Duration) {
        match end_pauses(&self.run_dir, missing_for < stretched_less(GUARD_RETURN_TIMEOUT)) {
            Ok(ended) if ended.is_empty() => {}
            Ok(_) => self.shared.wake_reconciler(),
            Err(e) => warn!("can't end the paused leases without the guard: {e}"),
        }
    }

    /// Sets the home's floating address.
    pub async fn set_floating_address(&self, ip: Option<std::net::IpAddr>, prefix: u8) -> anyhow::Result<()> {
        let call = Call::Address { ip, prefix, interface: None };
        if self.address.lock().await.as_ref() == Some(&call) {
            return Ok(());
        }
        self.execute(&call).await?;
        *self.address.lock().await = Some(call);
        Ok(())
    }

    async fn status(&self) -> anyhow::Result<StatusReply> {
        match self.call(&Call::Status).await? {
            GuardReply::Status(status) => Ok(status),
            _ => bail!("the guard runs another version, and gives an unexpected answer"),
        }
    }

    /// Has the ingress drain a floating address that the home has taken from this radiator, then gives it back.
    async fn release_address_if_due(
        &self,
        release: &mut AddressRelease,
        state: &State,
        node: NodeId,
        status: &StatusReply,
    ) -> anyhow::Result<()> {
        let drain = release.leaving().and_then(|_| IngressStatus::read(&self.run_dir)?.drain);
        let due = release.advance(state, node, status, drain, Instant::now());
        let leaving = release.leaving();
        self.shared.announce_leaving_address(leaving);
        let Some(epoch) = due else { return Ok(()) };
        tracing::info!(epoch, ?drain, "giving the floating address back");
        self.execute(&Call::ReleaseAddress { epoch }).await
    }
}

/// Sends signs of life and reads what was fenced: periodically, and when the leases of this radiator, its right to them
/// or the leader have changed. The guard has to ask a new leader at once: while it holds nothing it asks rarely, and
/// would ask the old one just when every moment counts. Gives the floating address back when the home has taken it from
/// this radiator.
pub struct GuardMonitor {
    guard: GuardConnection,
    node: NodeId,
    states: StateWatch,
    leadership: watch::Receiver<Leadership>,
    /// The rights that the guard was last told of.
    known_rights: Rights,
    /// The leader that the guard was last told of.
    known_leader: Option<NodeId>,
    sent_rules: Option<PauseRules>,
    release: AddressRelease,
    began: Instant,
    /// When the next sign of life is due.
    hello_at: Instant,
    answered_at: Instant,
}

impl GuardMonitor {
    pub fn new(
        guard: GuardConnection,
        node: NodeId,
        states: StateWatch,
        leadership: watch::Receiver<Leadership>,
    ) -> Self {
        Self {
            known_rights: Rights::default(),
            known_leader: None,
            sent_rules: None,
            release: AddressRelease::default(),
            began: Instant::now(),
            hello_at: Instant::now(),
            answered_at: Instant::now(),
            guard,
            node,
            states,
            leadership,
        }
    }

    /// Tells the guard what has changed, and returns its status.
    async fn exchange(&mut self) -> anyhow::Result<StatusReply> {
        let rights = Rights::of(&self.states.borrow_and_update(), self.node);
        let leader = self.leadership.borrow_and_update().leader;
        let is_new_leader = leader.is_some() && leader != self.known_leader;
        let hello =
            if is_new_leader || rights.has_more_than(&self.known_rights) { Call::Ask } else { Call::Hello };
        let is_shutting_down = self.guard.shared.lock().is_shutting_down();
        let rules = pause_rules(&self.states.borrow(), is_shutting_down);

        // The rules are repeated, because a guard may have lost them.
        if self.sent_rules.as_ref() != Some(&rules) || Instant::now() >= self.hello_at {
            self.guard.execute(&Call::PauseRules(rules.clone())).await?;
            self.sent_rules = Some(rules);
        }

        if hello == Call::Ask || Instant::now() >= self.hello_at {
            self.guard.execute(&hello).await?;
            let absent_max_ms = self.states.borrow().timing.daemon_absent_timeout_ms;
            self.hello_at = Instant::now() + Duration::from_millis(absent_max_ms / HELLOS_PER_TIMEOUT);
        }
        self.known_rights = rights;
        self.known_leader = leader.or(self.known_leader);

        let status = self.guard.status().await?;
        let home = self.states.borrow();
        for call in lost_pauses(&home, self.node, &status.paused) {
            self.guard.execute(&call).await?;
        }
        self.guard.release_address_if_due(&mut self.release, &home, self.node, &status).await?;
        Ok(status)
    }

    fn handle_missing_guard(&self, error: &anyhow::Error) {
        self.guard.end_pauses_without_guard(self.answered_at.elapsed());
        let message = format!("{error:#}. Without it nothing runs here: `{START_GUARD}` starts it");
        if self.guard.shared.lock().record_missing_guard(message) {
            self.guard.shared.wake_reconciler();
            self.guard.shared.request_report();
        }
    }
}

impl Worker for GuardMonitor {
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        "guard-client"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    /// After a failure the registrations are still missing, so the next attempt waits for nothing else.
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::constant(RETRY_DELAY))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        match self.exchange().await {
            Ok(status) => {
                self.answered_at = Instant::now();
                self.guard.shared.record_guard_status(status);
                Ok(())
            }
            Err(error) => {
                // After a boot, the guard and the daemon start at the same time.
                let may_be_starting =
                    self.known_leader.is_none() && self.began.elapsed() < FIRST_RESPONSE_TIMEOUT;
                if !may_be_starting {
                    self.handle_missing_guard(&error);
                }
                Err(error)
            }
        }
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let has_other_rights = |s: &Arc<State>| Rights::of(s, self.node) != self.known_rights;
        let has_other_leader = |l: &Leadership| l.leader.is_some() && l.leader != self.known_leader;
        let due = if self.release.leaving().is_some() {
            within(DRAIN_STATUS_INTERVAL)
        } else {
            next_tick(STATUS_INTERVAL)
        };

        // A lease is requested or given back at once: a client waits for it.
        tokio::select! {
            () = tokio::time::sleep_until(due) => {}
            () = self.guard.shared.wait_for_guard_client_wakeup() => {}
            changed = self.states.wait_for(has_other_rights) => drop(changed?),
            changed = self.leadership.wait_for(has_other_leader) => drop(changed?),
        }
        Ok(())
    }
}

fn pause_rules(state: &State, is_shutting_down: bool) -> PauseRules {
    let shared = state.volumes.values().filter(|volume| matches!(volume.driver, VolumeDriver::Shared { .. }));
    let unpausable = shared.map(|volume| volume.service.clone()).collect();
    PauseRules { unpausable, is_shutting_down, daemon_pid: Some(std::process::id()) }
}

/// The calls that end those paused epochs that are over according to the state. A state that lags behind ends none.
fn lost_pauses(state: &State, node: NodeId, paused: &BTreeMap<String, u64>) -> Vec<Call> {
    let lost = |(name, &epoch): (&String, &u64)| {
        let is_over = |latest: u64, holder| latest > epoch || (latest == epoch && holder != Some(node));
        if name == ADDRESS {
            return is_over(state.address.epoch, state.address.holder)
                .then_some(Call::ReleaseAddress { epoch });
        }
        let (service, placed) = state.services.get_key_value(name.as_str())?;
        is_over(placed.epoch, placed.active).then(|| Call::GiveUp { service: service.clone(), epoch })
    };
    paused.iter().filter_map(lost).collect()
}

/// The epochs of services and of the address to which the applied state entitles a radiator.
#[derive(Debug, Default, PartialEq, Eq)]
struct Rights(BTreeMap<String, u64>);

impl Rights {
    fn of(state: &State, node: NodeId) -> Self {
        let active = state.services.iter().filter(|(_, s)| s.active == Some(node));
        let mut rights: BTreeMap<_, _> = active.map(|(name, s)| (name.to_string(), s.epoch)).collect();
        if state.address.holder == Some(node) {
            rights.insert(ADDRESS.to_string(), state.address.epoch);
        }
        Self(rights)
    }

    fn has_more_than(&self, known: &Self) -> bool {
        self.0.iter().any(|(name, epoch)| known.0.get(name).is_none_or(|before| before < epoch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{box_volume, mail, serving_home};

    #[test]
    fn only_a_service_on_a_shared_file_system_is_never_paused() {
        let mut state = serving_home(3, 1);
        let shared = VolumeDriver::Shared { path: "/mnt/nas".into() };
        for (driver, is_killed) in
            [(VolumeDriver::Replicated, false), (VolumeDriver::Local, false), (shared, true)]
        {
            state.volumes.get_mut(&box_volume()).unwrap().driver = driver;
            assert_eq!(pause_rules(&state, false).unpausable.contains(&mail()), is_killed);
        }
    }

    #[test]
    fn a_pause_is_given_up_once_the_state_shows_that_its_epoch_is_over() {
        let paused = BTreeMap::from([("mail".to_owned(), 4), (ADDRESS.to_owned(), 4)]);
        let both = vec![Call::ReleaseAddress { epoch: 4 }, Call::GiveUp { service: mail(), epoch: 4 }];
        for (epoch, holder, is_over) in [
            (4, Some(1), false),
            (3, Some(2), false),
            (4, None, true),
            (5, Some(2), true),
            (5, Some(1), true),
        ] {
            let mut state = serving_home(3, 1);
            let placed = state.services.get_mut(&mail()).unwrap();
            placed.epoch = epoch;
            placed.active = holder;
            state.address.epoch = epoch;
            state.address.holder = holder;
            let expected = if is_over { both.clone() } else { Vec::new() };
            assert_eq!(lost_pauses(&state, 1, &paused), expected, "{epoch} {holder:?}");
        }
    }

    #[tokio::test]
    async fn what_has_ended_without_its_guard_is_reported_and_not_given_back() {
        let dir = tempfile::tempdir().unwrap();
        let shared = SharedObserved::default();
        let guard = GuardConnection::new(dir.path().to_path_buf(), shared.clone());
        let mail = ServiceName::new("mail").unwrap();
        let ended = || shared.lock().missing_guard().cloned().map(|missing| missing.ended);
        assert!(guard.release(&mail, 3).await.is_err());
        assert_eq!(ended(), None, "the guard may only be restarting");
        assert!(shared.lock().record_missing_guard("it does not answer".into()));
        assert!(guard.release(&mail, 3).await.is_err());
        assert_eq!(ended(), Some(BTreeMap::from([(mail, 3)])));
    }

    #[tokio::test]
    async fn a_guard_that_has_closed_an_idle_connection_still_answers() {
        use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
        let dir = tempfile::tempdir().unwrap();
        let listener =
            tokio::net::UnixListener::bind(dir.path().join(thermidor_machine::guard::SOCKET_FILE)).unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = BufReader::new(stream);
                let reply = serde_json::to_string(&GuardReply::Done).unwrap();
                stream.read_line(&mut String::new()).await.unwrap();
                stream.write_all(format!("{reply}\n").as_bytes()).await.unwrap();
            }
        });
        let guard = GuardConnection::new(dir.path().into(), SharedObserved::default());
        guard.execute(&Call::Hello).await.unwrap();
        guard.execute(&Call::Hello).await.unwrap();
    }
}
