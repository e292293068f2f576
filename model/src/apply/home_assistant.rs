//! Whether the home serves Home Assistant, and whether it has notified the household about that.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::HeatEvent;
use crate::heat::InheritedHeating;
use crate::name::UnixMs;
use crate::refusal::HeatRefusal;
use crate::spec::HomeSpec;
use crate::state::State;

impl State {
    /// Returns the prefix of Home Assistant's discovery, or `None` if the home publishes no state by MQTT and obeys no
    /// command.
    pub fn assistant_prefix(&self) -> Option<&str> {
        let declared = self.spec()?.heating.mqtt.as_ref()?.home_assistant.as_deref();
        declared.or(self.inherited_heating.home_assistant.as_deref())
    }

    /// Whether `mqtt:` says nothing about Home Assistant, and the household has not been notified of that yet.
    pub fn may_notify_of_assistant(&self) -> bool {
        let mqtt = self.spec().and_then(|spec| spec.heating.mqtt.as_ref());
        !self.has_warned_of_assistant && mqtt.is_some_and(|mqtt| !mqtt.mentions_home_assistant())
    }

    pub(super) fn notify_of_assistant(&mut self, at: UnixMs) -> Applied {
        if !self.may_notify_of_assistant() {
            return refuse(HeatRefusal::AssistantIsKnown);
        }

        let event = match self.inherited_heating.home_assistant {
            Some(_) => HeatEvent::AssistantInherited,
            None => HeatEvent::AssistantFound,
        };
        self.has_warned_of_assistant = true;
        self.record(at, event);
        Ok(Outcome::Done)
    }

    /// Ends the inherited settings of each entry that `spec` changes, so that it gets the present defaults.
    pub(super) fn end_inherited_heating(&mut self, spec: &HomeSpec) {
        let Some(old) = self.spec() else { return };
        if self.inherited_heating == InheritedHeating::default() {
            return;
        }

        let keeps_broker = old.heating.mqtt == spec.heating.mqtt;
        // Right after an upgrade the daemon seals URLs and commands, which is no change.
        let keeps_price = old.heating.energy.price == spec.heating.energy.price || old.has_clear_values();

        self.inherited_heating.price &= keeps_price;
        if !keeps_broker {
            self.inherited_heating.home_assistant = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Fact;
    use crate::spec::{MqttSpec, PriceSpec, SealedValues, SensorSpec};
    use crate::testing::{declare, done, home_of, home_spec, last_fact};
    use crate::{Command, Proposal};

    fn declare_broker(state: &mut State, declines_home_assistant: bool) {
        let mut spec = home_spec(1);
        spec.heating.mqtt = Some(MqttSpec {
            host: "broker.lan".into(),
            port: 1883,
            tls: false,
            user: None,
            password: None,
            home_assistant: None,
            declines_home_assistant,
        });
        let command = declare(state, spec);
        done(state, command);
    }

    fn notify(state: &mut State) -> Option<Fact> {
        let outcome = state.apply(&Proposal { at_ms: 0, command: Command::NotifyOfHomeAssistant });
        (outcome == Outcome::Done).then(|| last_fact(state).clone())
    }

    #[test]
    fn a_broker_alone_serves_nobody_and_a_home_assistant_on_it_is_mentioned_once() {
        let mut state = home_of(1);
        declare_broker(&mut state, true);
        assert_eq!(notify(&mut state), None);

        declare_broker(&mut state, false);
        assert_eq!(state.assistant_prefix(), None);
        assert_eq!(notify(&mut state), Some(HeatEvent::AssistantFound.into()));
        assert_eq!(notify(&mut state), None);
    }

    #[test]
    fn an_inherited_price_outlasts_its_sealing_but_not_a_change() {
        let mut state = home_of(1);
        let mut declare_price = |argument: &str, is_sealed: bool| {
            let mut spec = home_spec(1);
            let from = SensorSpec::Command { argv: vec!["prices".into(), argument.into()], stale_s: 60 };
            spec.heating.energy.price = Some(PriceSpec::Read { from, add: None });
            if is_sealed {
                SealedValues::take(&mut spec, &[1; 32]);
            }
            let command = declare(&state, spec);
            done(&mut state, command);
            state.inherited_heating.price |= !is_sealed;
            state.inherited_heating.price
        };

        assert!(declare_price("today", false));
        assert!(declare_price("today", true) && declare_price("today", true));
        assert!(!declare_price("tomorrow", true));
    }

    #[test]
    fn an_upgraded_home_keeps_home_assistant_until_its_file_decides() {
        let mut state = home_of(1);
        declare_broker(&mut state, false);
        state.inherited_heating.home_assistant = Some("homeassistant".into());

        declare_broker(&mut state, false);
        assert_eq!(state.assistant_prefix(), Some("homeassistant"));
        assert_eq!(notify(&mut state), Some(HeatEvent::AssistantInherited.into()));

        declare_broker(&mut state, true);
        assert_eq!(state.assistant_prefix(), None);
    }
}
