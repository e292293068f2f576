//! Chooses the home's time zone, and makes this member's processes use it.

use anyhow::Context as _;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_host::paths::Paths;
use thermidor_host::slowness;
use thermidor_host::time_zone;
use thermidor_model::event::{Fact, HeatEvent};
use thermidor_model::state::Role;
use thermidor_model::time_zone::HomeTimeZone;
use thermidor_model::{Command, RadiatorName, State};
use thermidor_radiator::command_support::{record, record_event};
use thermidor_radiator::member_call::{MemberCall, call};
use thermidor_raft::{Node, StateWatch};
use thermidor_worker::{Stopped, Worker};
use tracing::warn;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long the choice of a zone waits for every radiator.
const ALL_RESPONSES_TIMEOUT: Duration = Duration::from_secs(600);

/// How often a radiator checks whether somebody has set its machine to another zone.
const MACHINE_CHECK_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug, Serialize, Deserialize)]
pub struct ShowMachineZone;

impl MemberCall for ShowMachineZone {
    const NAME: &'static str = "machine-zone";
    type Response = HomeTimeZone;
}

pub fn of_machine() -> HomeTimeZone {
    let (name, rule) = time_zone::of_machine();
    HomeTimeZone { name, rule }
}

/// Looks up the zone of this name in the machine's database.
fn zone_named(name: &str) -> Option<HomeTimeZone> {
    Some(HomeTimeZone { name: Some(name.to_owned()), rule: time_zone::rule_of(name)? })
}

/// Makes the daemon, and the processes that start from now on, use the home's zone.
pub fn take_over(state: &State, paths: &Paths) {
    let Some(HomeTimeZone { name, rule }) = &state.time_zone else { return };

    // The file comes first, since the page's process is started anew when the zone is set.
    if let Err(e) = time_zone::write(&paths.run, name.as_deref(), rule) {
        warn!("can't pass the home's time zone on to the command line and the page: {e}");
    }
    if let Err(e) = time_zone::set(name.as_deref(), rule) {
        warn!("can't use the home's time zone: {e}");
    }
}

/// Takes over the home's zone whenever it changes. It runs on every member.
pub struct ZoneFollower {
    states: StateWatch,
    paths: Paths,
    /// The zone that was taken over last.
    zone: Option<HomeTimeZone>,
}

impl ZoneFollower {
    pub fn new(node: &Node, paths: Paths) -> Self {
        Self { states: node.state(), paths, zone: None }
    }
}

impl Worker for ZoneFollower {
    fn name(&self) -> &'static str {
        "time-zone"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        take_over(&state, &self.paths);
        self.zone = state.time_zone.clone();
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.states.wait_for(|state| state.time_zone != self.zone).await?;
        Ok(())
    }
}

/// Proposes a zone while the home needs one, and afterwards reports if this machine is set to another zone.
///
/// It runs on every radiator. They all come to the same zone, and the home takes the first proposal.
pub struct ZoneChooser {
    node: Node,
    states: StateWatch,
    began: Instant,
    /// Whether the home needed a zone in the last round.
    was_undecided: bool,
}

impl ZoneChooser {
    pub fn new(node: Node) -> Self {
        Self { states: node.state(), node, began: Instant::now(), was_undecided: false }
    }
}

impl Worker for ZoneChooser {
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        "time-zone-choice"
    }

    fn interval(&self) -> Option<Duration> {
        Some(if self.was_undecided { RETRY_DELAY } else { MACHINE_CHECK_INTERVAL })
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        self.was_undecided = is_undecided(&state);
        if self.was_undecided {
            let has_waited_long = self.began.elapsed() >= ALL_RESPONSES_TIMEOUT;
            let proposed = propose_zone(&self.node, &state, has_waited_long).await;
            return proposed.context("the home's time zone is not settled yet");
        }

        let me = state.members.get(&self.node.id());
        if let Some(event) = me.and_then(|me| unreported_difference(&state, &me.name, &of_machine())) {
            record_event(&self.node, event).await;
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.states.wait_for(|state| is_undecided(state) != self.was_undecided).await?;
        Ok(())
    }
}

fn is_undecided(state: &State) -> bool {
    state.time_zone.is_none() || state.awaited_time_zone().is_some()
}

async fn propose_zone(node: &Node, state: &State, has_waited_long: bool) -> anyhow::Result<()> {
    if let Some(name) = state.awaited_time_zone() {
        let zone = zone_named(name).with_context(|| format!("this machine does not know {name}"))?;
        return record(node, Command::SetTimeZone { zone, moved: Vec::new() }).await;
    }

    let radiators = state.members.iter().filter(|(_, member)| member.role == Role::Radiator);
    let responses = radiators.map(|(id, member)| async move {
        let response = call(node, *id, &ShowMachineZone, slowness::stretched(RESPONSE_TIMEOUT)).await;
        (member.name.clone(), response.ok())
    });
    let machines = BTreeMap::from_iter(join_all(responses).await);
    let zone = state.time_zone_to_adopt(&machines, has_waited_long).context("a radiator has not answered")?;

    let others =
        machines.into_iter().filter(|(_, own)| own.as_ref().is_some_and(|own| own.rule != zone.rule));
    let moved = others.map(|(name, _)| name).filter(|name| state.has_schedule(name)).collect();
    record(node, Command::SetTimeZone { zone, moved }).await
}

/// Returns an event if this machine's zone differs from the home's and that was not reported yet. Whoever has set the
/// machine's zone may expect the schedules to follow it.
fn unreported_difference(state: &State, name: &RadiatorName, machine: &HomeTimeZone) -> Option<HeatEvent> {
    let home = state.time_zone.as_ref()?;
    let is_declared = state.spec().is_some_and(|spec| spec.time_zone.is_some());
    if is_declared || machine.is_utc() || machine.rule == home.rule {
        return None;
    }

    let reported = state.last_event(|fact| match fact {
        Fact::Heat(
            HeatEvent::TimeZoneDiffers { radiator, .. } | HeatEvent::ScheduleMoved { radiator, .. },
        ) => radiator == name.as_str(),
        _ => false,
    });
    reported.is_none().then(|| HeatEvent::TimeZoneDiffers {
        radiator: name.to_string(),
        machine_zone: machine.as_str().to_owned(),
        home_zone: home.as_str().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{self, home_of};

    #[test]
    fn a_machine_that_somebody_has_set_to_another_zone_is_reported_once() {
        let utc = zone_named("UTC").unwrap();
        let paris = zone_named("Europe/Paris").unwrap();
        let mut state = home_of(1);
        let salon = "salon".parse().unwrap();
        state.time_zone = Some(paris.clone());
        assert_eq!(
            [&utc, &paris].map(|machine| unreported_difference(&state, &salon, machine)),
            [None, None]
        );

        state.time_zone = Some(utc);
        let event = HeatEvent::TimeZoneDiffers {
            radiator: "salon".into(),
            machine_zone: "Europe/Paris".into(),
            home_zone: "UTC".into(),
        };
        assert_eq!(unreported_difference(&state, &salon, &paris), Some(event.clone()));

        testing::record(&mut state, 0, event);
        assert_eq!(unreported_difference(&state, &salon, &paris), None);
    }
}
