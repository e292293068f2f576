//! One radiator's connection to Home Assistant's broker, for as long as its settings stay.

use super::inventory::TopicInventory;
use super::orders::{Knob, KnobOrder};
use super::states::{self, ShownFigures};
use super::topics::{DeviceTopics, OFFLINE, ONLINE, RetainedPayloads};
use crate::mode::set_mode;
use crate::mqtt::{Broker, Link, Login, Message, PublishError, Will};
use crate::shared::SharedHeat;
use crate::target::{boost, dial, set_target};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::CommandError;
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::within;
use thermidor_model::ProblemCode;
use thermidor_model::event::{CommandFailure, Fact, HeatEvent};
use thermidor_model::heat::{Mode, ModeOverride};
use thermidor_model::spec::MqttSpec;
use thermidor_model::state::{Off, Role, Sealed};
use thermidor_model::telemetry::Report;
use thermidor_model::{Command, NodeId, Outcome, RadiatorName, State};
use thermidor_radiator::command_support::{propose_command, record_event};
use thermidor_radiator::leader::Leader;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Node, StateWatch};
use tokio::sync::mpsc;
use tokio::sync::watch::{self, error::RecvError};
use tracing::{debug, warn};

/// A command that keeps failing in the same way is recorded again after this long.
const FAILURE_INTERVAL_MS: u64 = 30 * 24 * 3_600_000;

/// The topic on which Home Assistant announces its start, whatever its discovery prefix is.
pub(super) const BIRTH_TOPIC: &str = "homeassistant/status";

/// The shortest time between two sets of measurements.
const FIGURES_INTERVAL: Duration = Duration::from_secs(5);

/// How often the radiator that speaks for the home checks for silent radiators.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A command that has waited for longer, behind others that found no majority, is dropped.
const COMMAND_AGE_MAX: Duration = Duration::from_secs(30);

/// How long the next command waits for the previous one to show in this member's state.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(PartialEq)]
pub struct AssistantSettings {
    pub mqtt: MqttSpec,
    /// This is only compared, because another password needs another connection.
    password: Option<Sealed>,
    prefix: String,
    radiator: RadiatorName,
}

impl AssistantSettings {
    pub fn of(state: &State, node: NodeId) -> Option<Self> {
        // The topics of a superseded home are its successor's.
        if state.superseded_by().is_some() {
            return None;
        }

        let mqtt = state.spec()?.heating.mqtt.as_ref()?;
        Some(Self {
            prefix: state.assistant_prefix()?.to_owned(),
            radiator: state.members.get(&node)?.name.clone(),
            password: mqtt.password.as_ref().and_then(|name| state.secrets.get(&name.0)).cloned(),
            mqtt: mqtt.clone(),
        })
    }
}

/// Whether home.yaml no longer wants the entities. They stay when only one radiator stops speaking, as when it leaves.
pub fn is_withdrawn(state: &State) -> bool {
    state.assistant_prefix().is_none()
}

/// The channels on which a bridge gets its events.
pub struct BridgeInputs {
    reports: watch::Receiver<Option<Report>>,
    states: StateWatch,
    link: watch::Receiver<Link>,
    lists: mpsc::Receiver<Message>,
    births: mpsc::Receiver<Message>,
    availability: mpsc::Receiver<Message>,
    own_commands: mpsc::Receiver<Message>,
    home_commands: mpsc::Receiver<Message>,
}

pub enum BridgeEvent {
    ReportChanged,
    StateChanged,
    LinkChanged,
    Birth(Message),
    Availability(Message),
    TopicList(Message),
    OwnCommand(Message),
    HomeCommand(Message),
}

impl BridgeInputs {
    /// Waits for the next event. It fails when the daemon ends.
    pub async fn next_event(&mut self) -> Result<BridgeEvent, RecvError> {
        tokio::select! {
            changed = self.reports.changed() => changed.and(Ok(BridgeEvent::ReportChanged)),
            changed = self.states.changed() => changed.and(Ok(BridgeEvent::StateChanged)),
            Ok(()) = self.link.changed() => Ok(BridgeEvent::LinkChanged),
            Some(birth) = self.births.recv() => Ok(BridgeEvent::Birth(birth)),
            Some(message) = self.availability.recv() => Ok(BridgeEvent::Availability(message)),
            Some(list) = self.lists.recv() => Ok(BridgeEvent::TopicList(list)),
            Some(command) = self.own_commands.recv() => Ok(BridgeEvent::OwnCommand(command)),
            Some(command) = self.home_commands.recv() => Ok(BridgeEvent::HomeCommand(command)),
        }
    }
}

pub struct AssistantBridge {
    node: Node,
    leader: Leader,
    shared: SharedObserved,
    heat: SharedHeat,
    settings: AssistantSettings,
    broker: Broker,
    home: DeviceTopics,
    own: DeviceTopics,
    inventory: TopicInventory,
    figures: ShownFigures,
    figures_due: Instant,
    silent_due: Instant,
    /// What the broker has from here about this radiator, about the home, and about silent radiators.
    sent_own: RetainedPayloads,
    sent_home: RetainedPayloads,
    sent_silent: RetainedPayloads,
    /// What `sent_home` was made from.
    announced: Option<(Arc<State>, Mode)>,
}

impl AssistantBridge {
    pub fn connect(
        node: Node,
        leader: Leader,
        shared: SharedObserved,
        heat: SharedHeat,
        settings: AssistantSettings,
        login: Login,
    ) -> Self {
        // This name stays when the home is renamed, and so do the entities.
        let home = DeviceTopics::of_home(&node.identity().own.home);
        let own = home.of_radiator(&settings.radiator);
        let will = Will { topic: own.state("availability"), payload: OFFLINE.into(), retain: true };
        Self {
            broker: Broker::connect(login, &own.id(), Some(will)),
            inventory: TopicInventory::new(home.clone()),
            figures: ShownFigures::default(),
            figures_due: Instant::now(),
            silent_due: Instant::now(),
            sent_own: RetainedPayloads::new(),
            sent_home: RetainedPayloads::new(),
            sent_silent: RetainedPayloads::new(),
            announced: None,
            node,
            leader,
            shared,
            heat,
            settings,
            home,
            own,
        }
    }

    /// Subscribes to all that the bridge reacts to. The present state counts as a change.
    pub fn subscribe(&self, reports: watch::Receiver<Option<Report>>) -> BridgeInputs {
        let mut states = self.node.state();
        states.mark_changed();
        BridgeInputs {
            reports,
            states,
            link: self.broker.link(),
            lists: self.broker.subscribe(&self.inventory.topic()),
            births: self.broker.subscribe(BIRTH_TOPIC),
            availability: self.broker.subscribe(&self.own.state("availability")),
            own_commands: self.broker.subscribe(&self.own.command("+")),
            home_commands: self.broker.subscribe(&self.home.command("+")),
        }
    }

    /// Reacts to an event, and publishes what has changed. Returns `Break` if the settings have changed.
    pub async fn handle(&mut self, event: BridgeEvent, inputs: &BridgeInputs) -> ControlFlow<()> {
        match event {
            BridgeEvent::ReportChanged => {}
            BridgeEvent::StateChanged => {
                let state = inputs.states.borrow();
                if AssistantSettings::of(&state, self.node.id()).as_ref() != Some(&self.settings) {
                    if is_withdrawn(&state) {
                        self.withdraw();
                    }
                    return ControlFlow::Break(());
                }
            }
            BridgeEvent::LinkChanged => {
                let trouble = inputs.link.borrow().error().cloned();
                let problem =
                    trouble.map(|it| it.context("Home Assistant").problem(ProblemCode::HomeAssistant));
                self.shared.lock().set_problems(ProblemCode::HomeAssistant, Vec::from_iter(problem));
                self.forget_sent();
            }
            BridgeEvent::Birth(birth) if birth.payload == ONLINE => self.forget_sent(),
            // The will of an earlier connection may come long after this one began.
            BridgeEvent::Availability(message) if message.payload != ONLINE => self.sent_own.clear(),
            BridgeEvent::TopicList(list) => {
                self.inventory.merge_list(&list.payload);
                self.announced = None;
            }
            BridgeEvent::OwnCommand(command) => self.obey(command).await,
            // During an election all obey: a mode that is set twice is set once.
            BridgeEvent::HomeCommand(command) if self.speaks_for_home() != Some(false) => {
                self.obey(command).await
            }
            BridgeEvent::Birth(_) | BridgeEvent::Availability(_) | BridgeEvent::HomeCommand(_) => {}
        }

        if inputs.link.borrow().is_up() {
            self.show(inputs.reports.borrow().as_ref());
            self.show_silent().await;
        }
        self.store_heat().await;
        ControlFlow::Continue(())
    }

    /// Whether this radiator speaks for the home, or `None` without a leader. A witness has no password, so all
    /// radiators speak while a witness leads.
    fn speaks_for_home(&self) -> Option<bool> {
        let leader = self.node.leadership().borrow().leader?;
        let role = self.node.state().borrow().members.get(&leader).map(|member| member.role);
        Some(leader == self.node.id() || role == Some(Role::Witness))
    }

    /// Deletes what the broker retains. Each radiator deletes its own states too, since it may publish after the
    /// leader.
    fn withdraw(&self) {
        let own = states::OF_RADIATOR.map(|what| (self.own.state(what), String::new()));
        let mut deletions = RetainedPayloads::from_iter(own);
        if self.speaks_for_home() == Some(true) {
            deletions.extend(self.inventory.withdraw());
        }
        publish(&self.broker, &mut RetainedPayloads::new(), deletions);
        self.broker.revoke_will();
    }

    fn forget_sent(&mut self) {
        self.sent_own.clear();
        self.sent_home.clear();
        self.sent_silent.clear();
        self.announced = None;
    }

    /// Publishes what the broker does not have yet.
    fn show(&mut self, report: Option<&Report>) {
        let state = self.node.state().borrow();
        let mode = state.mode_at(unix_ms()).mode;
        if self.speaks_for_home() != Some(true) {
            self.sent_home.clear();
            self.announced = None;
        } else if !self.announced.as_ref().is_some_and(|seen| Arc::ptr_eq(&seen.0, &state) && seen.1 == mode)
        {
            let wanted = self.inventory.announce(&state, mode, &self.settings.prefix);
            self.announced =
                publish(&self.broker, &mut self.sent_home, wanted).then(|| (state.clone(), mode));
        }

        let declared = state.spec().and_then(|spec| spec.listed_radiator(&self.settings.radiator));
        let (Some(report), Some(declared)) = (report, declared) else {
            self.sent_own.clear();
            return;
        };

        if self.figures_due <= Instant::now() {
            self.figures.follow(report);
            self.figures_due = Instant::now() + FIGURES_INTERVAL;
        }
        let wanted = states::of_radiator(&state, report, self.figures, declared.heats, &self.own);
        publish(&self.broker, &mut self.sent_own, wanted);
    }

    /// Publishes `offline` for silent radiators. One that is only cut off from the leader corrects that to `online`.
    async fn show_silent(&mut self) {
        if self.speaks_for_home() != Some(true) {
            self.sent_silent.clear();
        } else if self.silent_due <= Instant::now() {
            self.silent_due = Instant::now() + SILENCE_CHECK_INTERVAL;
            let Some(view) = self.leader.query_view().await else { return };
            let wanted = states::of_silent(&self.node.state().borrow(), &view, &self.home);
            publish(&self.broker, &mut self.sent_silent, wanted);
        }
    }

    async fn obey(&mut self, message: Message) {
        let Message { topic, payload, retained, at, .. } = message;
        let knobs = [
            (self.own.command("target"), Knob::Target),
            (self.own.command("dial"), Knob::Dial),
            (self.own.command("boost"), Knob::Boost),
            (self.own.command("heat"), Knob::Heat),
            (self.own.command("mode"), Knob::RadiatorMode),
            (self.home.command("mode"), Knob::HomeMode),
            (self.home.command("summer"), Knob::Summer),
        ];
        let order = match knobs.into_iter().find(|(known, _)| *known == topic) {
            None => Err("there is no such command"),
            Some(_) if at.elapsed() > COMMAND_AGE_MAX => Err("it has waited too long for a majority"),
            Some((_, knob)) => KnobOrder::read(knob, &payload, retained),
        };

        let order = match order {
            Ok(order) => order,
            Err(reason) => {
                warn!(topic = %topic, "ignoring a command by MQTT: {reason}");
                return;
            }
        };

        let id = self.node.id();
        let mut states = self.node.state();
        // An unstored switch may still reach the home, so its opposite counts even if the state already has it.
        let overrules = matches!(order, KnobOrder::HeatOff | KnobOrder::HeatOn)
            && self.heat.lock().unstored_heat_off.is_some();
        if !overrules && order.is_in_force(&states.borrow(), id, unix_ms()) {
            return;
        }

        if let Err(refused) = self.carry_out(order).await {
            // The controls in Home Assistant go back to what is true.
            self.forget_sent();
            self.record_failure(refused).await;
            return;
        }

        let applied = states.wait_for(|state| order.is_in_force(state, id, unix_ms()));
        if tokio::time::timeout(APPLY_TIMEOUT, applied).await.is_err() {
            debug!(?order, "a command by MQTT does not show in this member's state yet");
        }
    }

    async fn carry_out(&self, order: KnobOrder) -> Result<(), CommandError> {
        let node = &self.node;
        let radiator = self.settings.radiator.clone();
        match order {
            KnobOrder::Target(celsius) => set_target(node, radiator, celsius).await.map(drop),
            KnobOrder::Dial(celsius) => dial(node, radiator, celsius).await.map(drop),
            KnobOrder::Boost(lasts_ms) => {
                boost(node, radiator, self.figures.temperature_c, unix_ms() + lasts_ms).await.map(drop)
            }
            KnobOrder::HeatOff | KnobOrder::HeatOn => self.switch_heat(order == KnobOrder::HeatOff).await,
            KnobOrder::Off => {
                self.leader.request_off(&radiator, Off { until_ms: None, power_off: false }).await.map(drop)
            }
            KnobOrder::On => propose_command(node, Command::On { node: node.id() }).await.map(drop),
            KnobOrder::Mode(mode) => set_mode(node, ModeOverride { mode, until_ms: None }).await.map(drop),
            KnobOrder::EndSummer => set_mode(node, ModeOverride::default()).await.map(drop),
        }
    }

    /// Switches the heat off or on. The thermostat obeys at once, even without a majority.
    async fn switch_heat(&self, off: bool) -> Result<(), CommandError> {
        self.heat.lock().unstored_heat_off = Some(off);
        self.store_heat().await;

        let id = self.node.id();
        let is_in_service = KnobOrder::On.is_in_force(&self.node.state().borrow(), id, unix_ms());
        if off || is_in_service {
            return Ok(());
        }
        propose_command(&self.node, Command::On { node: id }).await.map(drop)
    }

    /// Stores the switch of the heat, which the thermostat already obeys, as soon as the home can take it.
    async fn store_heat(&self) {
        let Some(off) = self.heat.lock().unstored_heat_off else { return };
        let mut states = self.node.state();
        let radiator = &self.settings.radiator;
        if self.speaks_for_home().is_none() {
            return;
        }

        let command = Command::SetHeat { radiator: radiator.clone(), on: !off };
        match self.node.propose(command, within(APPLY_TIMEOUT)).await {
            Ok(Outcome::Refused(refusal)) => self.record_failure(refusal.into()).await,
            Ok(_) => {
                let applied = states.wait_for(|state| state.overrides.heat_off.contains(radiator) == off);
                if tokio::time::timeout(APPLY_TIMEOUT, applied).await.is_err() {
                    return;
                }
            }
            Err(e) => {
                debug!("the home has not stored the switch of the heat yet: {e}");
                return;
            }
        }
        self.heat.lock().unstored_heat_off = None;
    }

    /// Records a refusal as an event, because MQTT has no response to a command. Repetitions make only one event.
    async fn record_failure(&self, error: CommandError) {
        warn!("a command from Home Assistant failed: {error}");
        if error.is_no_quorum() {
            return;
        }

        let name = self.settings.radiator.as_str();
        let failure = match error.refusal {
            Some(refusal) => CommandFailure::Refused(refusal),
            None => CommandFailure::Failed { error: error.text },
        };
        let fact = Fact::from(HeatEvent::AssistantCommandFailed { radiator: name.to_owned(), failure });

        let state = self.node.state().borrow();
        let last = state.last_event(
            |fact| matches!(fact, Fact::Heat(HeatEvent::AssistantCommandFailed { radiator, .. }) if radiator == name),
        );
        if !last.is_some_and(|last| last.fact == fact && unix_ms() < last.at_ms + FAILURE_INTERVAL_MS) {
            record_event(&self.node, fact).await;
        }
    }
}

/// Publishes what differs from `sent`. Returns whether nothing is left for a later try.
fn publish(broker: &Broker, sent: &mut RetainedPayloads, wanted: RetainedPayloads) -> bool {
    sent.retain(|topic, payload| wanted.get(topic) == Some(&*payload));
    for (topic, payload) in wanted {
        if sent.contains_key(&topic) {
            continue;
        }
        match broker.publish(&topic, payload.as_str(), true) {
            Ok(()) => {}
            Err(e @ (PublishError::Topic(_) | PublishError::Long)) => warn!("can't tell Home Assistant: {e}"),
            Err(e) => {
                debug!("can't tell Home Assistant now: {e}");
                return false;
            }
        }
        sent.insert(topic, payload);
    }
    true
}
