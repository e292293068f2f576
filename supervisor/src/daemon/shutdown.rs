//! The end of the daemon. If only the daemon stops, services go on. If the machine stops, they are handed over first.

use std::time::{Duration, Instant};
use thermidor_heat::thermostat::ThermostatStop;
use thermidor_host::slowness::{stretched, stretched_less};
use thermidor_host::ticks::within;
use thermidor_machine::guard::PAUSE_GRACE_PERIOD;
use thermidor_machine::systemd;
use thermidor_planner::placement::awaited_at_shutdown;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

const HANDOVER_TIMEOUT: Duration = Duration::from_secs(90);

/// How long the handover waits for a leader that knows of the shutdown.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the daemon waits for the tie-breaker to be disarmed.
const DISARM_TIMEOUT: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a signal has asked to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    Daemon,
    Machine,
}

/// Waits for a signal. SIGPWR announces a shutdown on a machine without systemd.
pub async fn stop_signal() -> std::io::Result<Stop> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut power = signal(SignalKind::from_raw(rustix::process::Signal::POWER.as_raw()))?;
    let is_shutdown = tokio::select! {
        _ = power.recv() => true,
        _ = terminate.recv() => systemd::is_shutting_down().await,
        _ = tokio::signal::ctrl_c() => false,
    };

    if is_shutdown {
        info!("this machine is shutting down");
        return Ok(Stop::Machine);
    }
    info!("the daemon was asked to stop; services go on for as long as the guard can renew their leases");
    Ok(Stop::Daemon)
}

/// Returns once this radiator may lose its power, or waiting is of no use.
pub async fn hand_over(node: &Node, leader: &Leader, shared: &SharedObserved, thermostat: &ThermostatStop) {
    // From now on nothing moves here. Nothing leaves yet, because the heater's plug may need one of the services.
    shared.begin_shutdown(Instant::now() + HANDOVER_TIMEOUT);
    thermostat.end_heat().await;

    let timeout = stretched(HANDOVER_TIMEOUT);
    systemd::notify(&format!("EXTEND_TIMEOUT_USEC={}", (timeout + 2 * HANDOVER_TIMEOUT).as_micros()));

    // The leader may be back in a moment, and may also be lost during the handover.
    wait_for_pauses(shared).await;
    wait_for_handover(node, leader, shared, timeout).await;
    wait_for_pauses(shared).await;
}

/// Returns once every paused lease is renewed, or the guard has ended it. The engine could not stop a paused service.
async fn wait_for_pauses(shared: &SharedObserved) {
    let began = Instant::now();
    while shared.lock().has_paused_lease() {
        if began.elapsed() > stretched_less(2 * PAUSE_GRACE_PERIOD) {
            return warn!("the shutdown no longer waits for the paused services");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn wait_for_handover(node: &Node, leader: &Leader, shared: &SharedObserved, timeout: Duration) {
    let began = Instant::now();
    shared.begin_handover(began);

    let mut last_response = began;
    let mut last_awaited = String::new();
    while began.elapsed() < timeout {
        tokio::time::sleep(stretched(POLL_INTERVAL)).await;
        let Some(observed) = leader.query_observed().await.filter(|it| it.shutdown_ms(node.id()).is_some())
        else {
            if last_response.elapsed() > stretched(LEADER_TIMEOUT) {
                return warn!("nothing more is handed over: the home has no leader");
            }
            continue;
        };

        last_response = Instant::now();
        let Some(awaited) = awaited_at_shutdown(&node.state().borrow(), &observed, node.id()) else {
            return info!(ms = began.elapsed().as_millis(), "this radiator is ready to shut down");
        };
        if awaited != last_awaited {
            info!("the shutdown waits for {awaited}");
            last_awaited = awaited;
        }
    }
    warn!("the shutdown no longer waits for {last_awaited}");
}

/// Returns once the home is back to one voter, which leads, or that takes too long. Otherwise the partner would take
/// this radiator for lost, and the services would depend on the tie-breaker's place. Does nothing without a
/// tie-breaker.
pub async fn disarm(node: &Node, shared: &SharedObserved) {
    shared.begin_daemon_exit();
    if node.state().borrow().tie_round.is_none() {
        return;
    }
    shared.request_report();

    let mut states = node.state();
    let mut leadership = node.leadership();
    let disarmed = async {
        states.wait_for(|state| state.tie_round.is_none()).await?;
        // This member extends the leases only once it knows that it leads.
        leadership.wait_for(|it| it.is_me || !it.voters.iter().eq([&node.id()])).await.map(drop)
    };
    if !matches!(tokio::time::timeout(stretched_less(DISARM_TIMEOUT), disarmed).await, Ok(Ok(()))) {
        warn!("the tie-breaker may still be armed, so the other radiator has to claim it");
    }
}

/// Passes the leadership on before a leader stops. An election takes most of a lease, so on a busy machine an upgrade
/// or a reboot of the leader could end services on every radiator. Returns once another voter leads, or that has taken
/// as long as an election. Does nothing unless this member leads.
pub async fn step_down(node: &Node) {
    let Some(heir) = node.best_heir() else { return };
    let deadline = within(Duration::from_millis(2 * node.state().borrow().timing.election_max_ms));
    match node.transfer_leader(heir, deadline).await {
        Ok(()) => info!("passed the leadership on before stopping"),
        Err(e) => warn!("can't pass the leadership on, so the others will elect a leader: {e}"),
    }
}
