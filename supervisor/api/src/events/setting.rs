//! The sentences for events about what the household sets by hand: modes, targets and the heat.

use super::Wording;
use thermidor_model::event::SettingEvent;

pub(super) fn wording(event: &SettingEvent) -> Wording {
    Wording::new(match event {
        SettingEvent::ModeSet { mode, lasts_ms: None } => format!("mode set to {}", mode.name()),
        SettingEvent::ModeSet { mode, lasts_ms: Some(ms) } => {
            format!("mode set to {} for {}", mode.name(), duration_text(*ms))
        }
        SettingEvent::TargetSet { radiator, celsius } => {
            format!("target temperature of {radiator} set to {celsius} °C")
        }
        SettingEvent::TargetEnded { radiator } => format!("{radiator} follows the target in home.yaml again"),
        SettingEvent::HeatSwitched { radiator, on: true } => format!("the heat of {radiator} is on again"),
        SettingEvent::HeatSwitched { radiator, on: false } => {
            format!("the heat of {radiator} is off, except against frost")
        }
    })
}

/// Rounds up to whole minutes first, because a command takes a moment to arrive.
fn duration_text(ms: u64) -> String {
    match ms.div_ceil(60_000) {
        minutes @ 0..120 => format!("{minutes} min"),
        minutes @ 120..2880 => format!("{} h", (minutes + 30) / 60),
        minutes => format!("{} days", (minutes + 720) / 1440),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::RadiatorName;
    use thermidor_model::heat::Mode;

    #[test]
    fn each_event_has_its_sentence() {
        let salon = || RadiatorName::new("salon").unwrap();
        let away = |lasts_ms| SettingEvent::ModeSet { mode: Mode::Away, lasts_ms };
        for (event, text) in [
            (away(None), "mode set to away"),
            (away(Some(3_599_900)), "mode set to away for 60 min"),
            (away(Some(7_199_900)), "mode set to away for 2 h"),
            (away(Some(14 * 86_400_000)), "mode set to away for 14 days"),
            (
                SettingEvent::TargetSet { radiator: salon(), celsius: 21.5 },
                "target temperature of salon set to 21.5 °C",
            ),
            (SettingEvent::TargetEnded { radiator: salon() }, "salon follows the target in home.yaml again"),
            (SettingEvent::HeatSwitched { radiator: salon(), on: true }, "the heat of salon is on again"),
            (
                SettingEvent::HeatSwitched { radiator: salon(), on: false },
                "the heat of salon is off, except against frost",
            ),
        ] {
            assert_eq!(wording(&event), Wording::new(text));
        }
    }
}
