//! The home's one time zone. `time_zone:` names it. Otherwise the home adopts its radiators' zone once, and keeps it.

use crate::event::HeatEvent;
use crate::name::{RadiatorName, UnixMs};
use crate::refusal::HeatRefusal;
use crate::state::State;
use crate::{Outcome, Refusal};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeTimeZone {
    /// The zone's name, such as `Europe/Paris`, if it is known.
    pub name: Option<String>,
    /// The zone's present rule as POSIX writes it, for machines that don't know the name.
    pub rule: String,
}

impl HomeTimeZone {
    /// Whether this is UTC, the zone of a machine on which nobody has set one.
    pub fn is_utc(&self) -> bool {
        ["UTC0", "GMT0"].contains(&self.rule.as_str())
    }

    /// Returns the zone as the variable `TZ` takes it.
    pub fn as_str(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.rule)
    }
}

impl State {
    /// The name in `time_zone:`, while the home has another zone.
    pub fn awaited_time_zone(&self) -> Option<&str> {
        let present = self.time_zone.as_ref().and_then(|zone| zone.name.as_deref());
        self.spec()?.time_zone.as_deref().filter(|declared| Some(*declared) != present)
    }

    /// Returns the zone to adopt from the radiators' machines, or `None` to wait for those that have not responded.
    ///
    /// Each radiator has so far followed its own zone, so the zone that moves the fewest schedules wins. In a tie UTC
    /// loses.
    pub fn time_zone_to_adopt(
        &self,
        machines: &BTreeMap<RadiatorName, Option<HomeTimeZone>>,
        has_waited_long: bool,
    ) -> Option<HomeTimeZone> {
        let rank = |zone: &&HomeTimeZone| {
            let alike = machines
                .iter()
                .filter(|(_, other)| other.as_ref().is_some_and(|theirs| theirs.rule == zone.rule));
            let schedules = alike.clone().filter(|(name, _)| self.has_schedule(name)).count();
            (schedules, !zone.is_utc(), alike.count(), zone.name.is_some())
        };
        let best = machines.values().flatten().max_by_key(rank)?;

        // A radiator that is off all summer may be the only one whose zone was ever set.
        let is_awaited = |name| !has_waited_long || (best.is_utc() && self.has_schedule(name));
        let must_wait = machines.iter().any(|(name, zone)| zone.is_none() && is_awaited(name));
        (!must_wait).then(|| best.clone())
    }

    /// Whether a radiator's heat depends on the time of day.
    pub fn has_schedule(&self, name: &RadiatorName) -> bool {
        self.spec().and_then(|spec| spec.radiators.get(name)).is_some_and(|radiator| {
            let has_steps = radiator.comfort.as_ref().is_some_and(|comfort| !comfort.schedule.is_empty());
            has_steps || !radiator.heating.quiet.is_empty()
        })
    }

    /// Sets the home's zone. `moved` are the radiators whose schedules have so far followed another zone.
    pub(crate) fn set_time_zone(
        &mut self,
        at: UnixMs,
        zone: &HomeTimeZone,
        moved: &[RadiatorName],
    ) -> Result<Outcome, Refusal> {
        let is_wanted = match self.awaited_time_zone() {
            Some(name) => zone.name.as_deref() == Some(name),
            None => self.time_zone.is_none(),
        };
        if !is_wanted {
            return Err(HeatRefusal::TimeZoneIsSet.into());
        }

        self.time_zone = Some(zone.clone());
        for name in moved {
            let home_zone = zone.as_str().to_owned();
            self.record(at, HeatEvent::ScheduleMoved { radiator: name.to_string(), home_zone });
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::Window;
    use crate::testing::{declare, done, home_of, home_spec};
    use crate::{Command, Proposal};

    fn zone(name: &str) -> HomeTimeZone {
        let rule = if name == "UTC" { "UTC0" } else { "CET-1CEST,M3.5.0,M10.5.0/3" };
        HomeTimeZone { name: Some(name.into()), rule: rule.into() }
    }

    #[test]
    fn the_home_adopts_the_zone_that_moves_the_fewest_schedules() {
        // Each case gives the zones of three radiators, with `-` for a silent one. A `*` marks those with a schedule.
        for (radiators, has_waited_long, adopted) in [
            ("UTC UTC UTC", false, Some("UTC")),
            ("UTC Paris UTC", false, Some("Paris")),
            ("UTC* Paris* UTC", false, Some("Paris")),
            ("UTC* Paris Paris", false, Some("UTC")),
            ("UTC* Paris* Paris*", false, Some("Paris")),
            ("Paris* - Paris", false, None),
            ("Paris* -* Paris", true, Some("Paris")),
            ("UTC* - UTC", true, Some("UTC")),
            ("UTC -* UTC", true, None),
        ] {
            let mut state = home_of(3);
            let mut machines = BTreeMap::new();
            let declared = &mut state.declared.as_mut().unwrap().spec.radiators;
            for ((name, radiator), text) in declared.iter_mut().zip(radiators.split(' ')) {
                if text.ends_with('*') {
                    radiator.heating.quiet.push((Window { from: 0, to: 60 }, 0.0));
                }
                let machine_zone = (!text.starts_with('-')).then(|| zone(text.trim_end_matches('*')));
                machines.insert(name.clone(), machine_zone);
            }

            assert_eq!(
                state.time_zone_to_adopt(&machines, has_waited_long),
                adopted.map(zone),
                "{radiators}"
            );
        }
    }

    #[test]
    fn only_home_yaml_changes_a_zone_that_the_home_has() {
        let is_taken = |state: &mut State, name: &str| {
            let command = Command::SetTimeZone { zone: zone(name), moved: Vec::new() };
            state.apply(&Proposal { at_ms: 0, command }) == Outcome::Done
        };
        let declare_zone = |state: &mut State, name: Option<&str>| {
            let mut spec = home_spec(1);
            spec.time_zone = name.map(String::from);
            let command = declare(state, spec);
            done(state, command);
        };

        let state = &mut home_of(1);
        assert!(is_taken(state, "UTC") && !is_taken(state, "Paris"));

        declare_zone(state, Some("Paris"));
        assert!(!is_taken(state, "Berlin") && is_taken(state, "Paris"));

        declare_zone(state, None);
        assert!(!is_taken(state, "UTC"));
        assert_eq!(state.time_zone, Some(zone("Paris")));
    }
}
