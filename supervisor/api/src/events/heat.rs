//! The sentences for events about heating.

use super::Wording;
use thermidor_model::event::{CommandFailure, HeatEvent, SilentHeater, SilentRadiator};
use thermidor_model::heat::Omission;

pub(super) fn wording(event: &HeatEvent) -> Wording {
    match event {
        HeatEvent::RadiatorIsSilent { silent, .. } => Wording::of_silent_radiator(silent),
        HeatEvent::RadiatorIsBack { radiator, is_tank, .. } => {
            Wording::new(format!("{radiator} answers again, and looks after its {}", heated_space(*is_tank)))
        }
        HeatEvent::AssistantFound => Wording::new("Home Assistant seems to use the MQTT broker").advise(
            "to show it the radiators and let it control them, add `home_assistant: true` to `mqtt` with `thermidor edit`",
        ),
        HeatEvent::AssistantInherited => {
            Wording::new(Omission::HomeAssistant.text()).advise(Omission::HomeAssistant.hint())
        }
        HeatEvent::AssistantCommandFailed { failure, .. } => {
            let (reason, advice) = match failure {
                CommandFailure::Refused(refusal) => {
                    let problem = refusal.problem();
                    (problem.text, problem.hint)
                }
                CommandFailure::Failed { error } => (error.clone(), None),
            };
            Wording { text: format!("a command from Home Assistant failed: {reason}"), advice }
        }
        HeatEvent::ScheduleMoved { radiator, home_zone } => Wording::new(format!(
            "the schedule of {radiator} now follows {home_zone}, the home's time zone, and no longer that of its machine"
        ))
        .advise("`time_zone:` in home.yaml sets another"),
        HeatEvent::TimeZoneDiffers { radiator, machine_zone, home_zone } => {
            Wording::new(format!("{radiator} is set to {machine_zone}, but the home's schedules follow {home_zone}"))
                .advise("write the right one as `time_zone:` with `thermidor edit`")
        }
    }
}

impl Wording {
    /// Words a silent radiator, so that the event and the problem about it say the same.
    pub fn of_silent_radiator(SilentRadiator { name, is_tank, heater }: &SilentRadiator) -> Self {
        let cold = format!("{name} is silent, so its {} has no frost protection", heated_space(*is_tank));
        let may_be_on = |reason: &str| {
            Self::new(format!("{cold}. Its heater may still be on, because {reason}"))
                .advise("unplug the heater")
        };

        match heater {
            SilentHeater::Absent => Self::new(cold),
            SilentHeater::SwitchedOff => {
                Self::new(format!("{cold}. Another radiator has sent `off` to its heater"))
            }
            SilentHeater::PlugUnreachable => may_be_on("no `off` has reached the plug"),
            SilentHeater::SwitchIsLocal => may_be_on(&format!("only {name} can switch it")),
        }
    }
}

fn heated_space(is_tank: bool) -> &'static str {
    if is_tank { "tank" } else { "room" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::refusal::UnknownName;

    #[test]
    fn each_event_has_its_sentence() {
        let salon = || "salon".to_owned();
        let silent = |is_tank, heater| HeatEvent::RadiatorIsSilent {
            silent: SilentRadiator { name: salon(), is_tank, heater },
            heard_ms: None,
            is_sent: true,
        };
        let failed = |failure| HeatEvent::AssistantCommandFailed { radiator: salon(), failure };

        let events = [
            silent(true, SilentHeater::Absent),
            silent(false, SilentHeater::SwitchedOff),
            silent(false, SilentHeater::PlugUnreachable),
            silent(false, SilentHeater::SwitchIsLocal),
            HeatEvent::RadiatorIsBack { radiator: salon(), is_tank: false, is_sent: false },
            HeatEvent::AssistantFound,
            HeatEvent::AssistantInherited,
            failed(CommandFailure::Failed { error: "salon has no target to raise".into() }),
            failed(CommandFailure::Refused(Box::new(UnknownName::Member(7).into()))),
            HeatEvent::ScheduleMoved { radiator: salon(), home_zone: "Europe/Paris".into() },
            HeatEvent::TimeZoneDiffers {
                radiator: salon(),
                machine_zone: "Europe/Paris".into(),
                home_zone: "UTC".into(),
            },
        ];

        let sentences = "\
salon is silent, so its tank has no frost protection
salon is silent, so its room has no frost protection. Another radiator has sent `off` to its heater
salon is silent, so its room has no frost protection. Its heater may still be on, because no `off` has reached the plug; unplug the heater
salon is silent, so its room has no frost protection. Its heater may still be on, because only salon can switch it; unplug the heater
salon answers again, and looks after its room
Home Assistant seems to use the MQTT broker; to show it the radiators and let it control them, add `home_assistant: true` to `mqtt` with `thermidor edit`
anybody who may publish to the MQTT broker can control the heating, which `mqtt` does not ask for; add `home_assistant: true` to `mqtt` if you use Home Assistant, else `home_assistant: false`
a command from Home Assistant failed: salon has no target to raise
a command from Home Assistant failed: there is no member 7; `thermidor radiator ls` lists all radiators
the schedule of salon now follows Europe/Paris, the home's time zone, and no longer that of its machine; `time_zone:` in home.yaml sets another
salon is set to Europe/Paris, but the home's schedules follow UTC; write the right one as `time_zone:` with `thermidor edit`";
        assert_eq!(events.map(|event| wording(&event).to_string()).join("\n"), sentences);
    }
}
