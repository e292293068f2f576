//! Which way a meter counts. Taken the wrong way round, bought power looks like a surplus.

use super::error::Flaw;
use serde_json::Value;
use std::time::Duration;
use thermidor_model::heat::Diagnosis;
use thermidor_model::spec::units::METER_SIGN_HINT;

/// Keys and ends of topics whose makers document that bought power is positive: Shelly, Fronius and evcc.
const BOUGHT_KEYS: [&str; 3] = ["total_act_power", "act_power", "P_Grid"];
const BOUGHT_TOPICS: [&str; 5] =
    ["/site/grid/power", "/site/gridPower", "/emeter/0/power", "/emeter/1/power", "/emeter/2/power"];

/// The local minutes without sun in any season: from 23:00 to 04:00.
const NIGHT: [std::ops::Range<u16>; 2] = [23 * 60..24 * 60, 0..4 * 60];
const NIGHT_SURPLUS_MAX: Duration = Duration::from_secs(4 * 3600);

/// Both of HomeWizard's APIs count bought power as positive, under keys that others use too.
fn is_homewizard(key: &str, message: &Value) -> bool {
    let counters =
        ["energy_import_kwh", "energy_import_t1_kwh", "total_power_import_kwh", "total_power_import_t1_kwh"];
    key.trim_start_matches("active_").starts_with("power_")
        && counters.iter().any(|counter| message.get(*counter).is_some())
}

/// Returns the factor that turns the number under `key` into a surplus, if home.yaml has no factor. `is_guessed` is
/// whether we have guessed that key.
pub(super) fn sign(key: &str, topic: &str, message: &Value, is_guessed: bool) -> Result<f64, Flaw> {
    if BOUGHT_KEYS.contains(&key)
        || is_homewizard(key, message)
        || BOUGHT_TOPICS.iter().any(|end| topic.ends_with(end))
    {
        Ok(-1.0)
    } else if is_guessed && !["surplus", "value", "state"].contains(&key.to_lowercase().as_str()) {
        Err(Flaw::Garbage(Diagnosis::new(
            format!("it does not say which way `{key}` counts"),
            METER_SIGN_HINT,
        )))
    } else {
        Ok(1.0)
    }
}

/// Notices a surplus that lasts all night, from a meter that has no `factor`.
#[derive(Debug, Default)]
pub(super) struct NightWatch(Duration);

impl NightWatch {
    /// Returns the error for as long as the meter is not to be believed.
    pub fn observe(
        &mut self,
        surplus_w: Option<f64>,
        minute_of_day: u16,
        passed: Duration,
    ) -> Option<Diagnosis> {
        let is_night = NIGHT.iter().any(|part| part.contains(&minute_of_day));
        if is_night && let Some(surplus_w) = surplus_w {
            self.0 = if surplus_w > 0.0 { self.0 + passed } else { Duration::ZERO };
        }
        (self.0 >= NIGHT_SURPLUS_MAX).then(|| {
            Diagnosis::new("the meter has shown a surplus all night, and is ignored", METER_SIGN_HINT)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_surplus_all_night_is_a_trouble_and_one_all_day_is_none() {
        let minutes_of_error = |surplus_w: fn(u16) -> f64| {
            let mut watch = NightWatch::default();
            let minutes = (0..2 * 1440).map(|minute| (minute + 720) % 1440);
            minutes.filter_map(|at| watch.observe(Some(surplus_w(at)), at, Duration::from_secs(60))).count()
        };
        assert_eq!(minutes_of_error(|at| if (240..1380).contains(&at) { 900.0 } else { -200.0 }), 0);
        assert_eq!(minutes_of_error(|at| if (600..900).contains(&at) { -900.0 } else { 200.0 }), 33 * 60 + 1);
    }
}
