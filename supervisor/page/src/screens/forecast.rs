//! What a room's card says about its heat. It promises nothing that the radiator can't do.

use super::locale::Locale;
use super::translations::Word;
use thermidor_api::status::RadiatorLine;
use thermidor_model::heat::{Activity, HeatReport};
use thermidor_model::name::UnixMs;

/// A room that is within this many kelvin of its target counts as having reached it.
const NEAR_K: f64 = 0.3;

/// No time further ahead is forecast, because the weather will have changed by then.
const FORECAST_MAX_S: f64 = 12.0 * 3600.0;

/// Describes the heat of a radiator that answers and has a temperature.
pub(super) fn heat_text(line: &RadiatorLine, element_w: f64, now_ms: UnixMs, locale: &Locale) -> String {
    let say = |word| locale.say(word).to_owned();
    let heat = line.heat.clone().unwrap_or_default();
    let (Some(now_c), Some(target_c)) = (line.temperature_c, line.target_c) else {
        return say(Word::NoTarget);
    };

    let with_target = |word| locale.fill(word, &[&locale.degrees(target_c)]);
    match heat.activity {
        Activity::FrostProtection => say(Word::Frost),
        _ if heat.heat_off => say(Word::HeatIsOff),
        Activity::Off => say(Word::SwitchedOff),
        Activity::WindowOpen => say(Word::WindowOpen),
        Activity::TooHot => say(Word::TooHot),
        Activity::OnBattery => say(Word::OnBattery),
        Activity::Fallback => say(Word::SensorSilent),
        _ if line.has_filler == Some(false) && now_c < target_c - NEAR_K => say(Word::OnlyApps),
        _ if line.has_filler == Some(false) => say(Word::WarmEnough),
        Activity::Preheating => say(Word::Preheating),
        Activity::Storing => say(Word::Storing),
        Activity::Disinfecting => say(Word::Disinfecting),
        Activity::Heating if (now_c - target_c).abs() <= NEAR_K => with_target(Word::Keeping),
        _ if now_c >= target_c - NEAR_K => say(Word::WarmEnough),
        Activity::Idle => say(Word::NotHeating),
        Activity::Heating => {
            let most_w = heat.limit_w + if heat.element_waits { 0.0 } else { element_w };
            // What counts is the heat that the radiator gives, and not the heat that it was asked for.
            let given_w = heat.given.total();
            let is_full = line.demand_w.is_some_and(|wanted_w| wanted_w >= most_w) && given_w >= 0.8 * most_w;

            let outlook = if is_full { outlook(&heat, given_w, now_c, target_c) } else { None };
            match outlook {
                Some(Outlook::WarmIn(seconds)) if seconds <= FORECAST_MAX_S => {
                    let at_ms = (now_ms + (1000.0 * seconds) as u64).next_multiple_of(600_000);
                    locale.fill(Word::WarmAt, &[&locale.degrees(target_c), &locale.clock(at_ms)])
                }
                Some(Outlook::Reaches(most_c)) if most_c.floor() > now_c => {
                    locale.fill(Word::WillReach, &[&locale.degrees(most_c.floor())])
                }
                Some(Outlook::Reaches(_)) => with_target(Word::TooWeak),
                _ if is_full => say(Word::FullPower),
                _ => with_target(Word::HeatingTo),
            }
        }
    }
}

enum Outlook {
    /// The room reaches its target in this many seconds.
    WarmIn(f64),
    /// The room levels off at this temperature, which is not above its target.
    Reaches(f64),
}

/// Forecasts by the learned model of the room, without the heat of people and sun.
fn outlook(heat: &HeatReport, given_w: f64, now_c: f64, target_c: f64) -> Option<Outlook> {
    let loss_w_per_k = heat.loss_w_per_k.filter(|loss| *loss > 0.0)?;
    let most_c = heat.outdoor_c? + given_w / loss_w_per_k;
    let constant_s = 1000.0 * heat.capacity_kj_per_k? / loss_w_per_k;
    Some(if most_c > target_c {
        Outlook::WarmIn(constant_s * ((most_c - now_c) / (most_c - target_c)).ln())
    } else {
        Outlook::Reaches(most_c)
    })
}

#[cfg(test)]
mod tests {
    use super::super::locale::Language;
    use super::*;
    use thermidor_api::status::HomeStatus;
    use thermidor_model::heat::ByClass;

    /// A room at 18° that should have 21°, with 20 W/K and 5° outside.
    fn text_for(limit_w: f64, given_w: f64, is_learned: bool) -> String {
        let heat = HeatReport {
            activity: Activity::Heating,
            limit_w,
            given: ByClass { plain_load: given_w, ..ByClass::default() },
            outdoor_c: Some(5.0),
            loss_w_per_k: is_learned.then_some(20.0),
            capacity_kj_per_k: Some(1000.0),
            ..HeatReport::default()
        };
        let line = RadiatorLine {
            temperature_c: Some(18.0),
            target_c: Some(21.0),
            demand_w: Some(900.0),
            has_filler: Some(true),
            heat: Some(heat),
            ..HomeStatus::of(&thermidor_model::testing::home_of(1), None).radiators.remove(0)
        };
        heat_text(&line, 0.0, 0, &Locale { language: Language::English, zone: jiff::tz::TimeZone::UTC })
    }

    #[test]
    fn a_time_is_named_only_if_the_heat_is_given_and_enough() {
        // 50,000 s × ln(27 / 24) is 1 h 38 min.
        assert_eq!(text_for(800.0, 800.0, true), "21° at about 01:40");
        assert_eq!(text_for(290.0, 290.0, true), "At full power, it will reach about 19°");
        assert_eq!(text_for(35.0, 35.0, true), "At full power, but too weak for 21°");
        assert_eq!(text_for(800.0, 800.0, false), "Heating at full power");
        assert_eq!(text_for(800.0, 100.0, true), "Heating to 21°");
    }
}
