//! Decides which heating elements may be on within the house's limit on power, `energy.limit`. Radiators tell one
//! another what they draw, so this needs no leader.
//!
//! An element first *holds* a place, which reserves its power. It goes on only once a later round of requests shows
//! that all held places fit the limit. So of two elements that begin together, at least one learns of the other.

use super::limits::element_w;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::RadiatorName;
use thermidor_model::spec::{HomeSpec, HouseLimit};

/// A meter may show a switching this much later.
const METER_LAG_S: f64 = 30.0;
/// For this long after a meter has fallen silent, the rest of the house counts as it was.
const METER_TIMEOUT_S: f64 = 900.0;
/// A radiator that has not answered for this long may be dead.
const DEAD_AFTER_S: f64 = 60.0;
/// The responses of a round that is older than this count as missing.
const NEWS_MAX_S: f64 = 10.0;

/// What a radiator reports to the others about its power.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Draw {
    pub computer_w: f64,
    /// What its element takes now.
    pub element_w: f64,
    /// Its regulator asks for the element.
    pub wants: bool,
    /// Its element is on, may still be, or is about to be.
    pub holds: bool,
    /// It protects its room from frost, or has lost its sensor.
    pub is_urgent: bool,
    /// Its room is near frost, or may be.
    pub may_freeze: bool,
}

/// One round of requests to the other radiators that have power.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DrawRound {
    /// When the round began, by a clock that never jumps.
    pub asked_s: f64,
    /// The response of each radiator, or `None` if it gave none.
    pub others: BTreeMap<RadiatorName, Option<Draw>>,
}

/// One radiator's part in the limit.
#[derive(Debug, Clone, Default)]
pub struct HouseShare {
    /// Since when this radiator has held its place.
    held_since_s: Option<f64>,
    /// When all others have last answered.
    all_answered_s: Option<f64>,
    rest: HouseRest,
}

/// What the house buys beside its radiators, by a meter that is late and may report seldom.
#[derive(Debug, Clone, Default)]
struct HouseRest {
    rest_w: f64,
    /// The meter's last reading, in watts, and when it last had one, in seconds.
    meter: Option<(f64, f64)>,
    /// What all elements take, in watts, and since when, in seconds.
    elements: (f64, f64),
    /// The most that the elements have taken within the meter's lag.
    most_w: f64,
    /// The least that the elements have taken within the meter's lag.
    least_w: f64,
    /// The most that the last reading leaves for the rest of the house, if it came within the meter's lag.
    rest_max_w: Option<f64>,
}

impl HouseRest {
    /// Takes the meter's reading and the radiators' power, and returns what the rest of the house is taken to draw.
    fn follow(&mut self, surplus_w: Option<f64>, computers_w: f64, elements_w: f64, now_s: f64) -> f64 {
        if elements_w != self.elements.0 {
            self.elements = (elements_w, now_s);
        }
        let is_settled = now_s - self.elements.1 >= METER_LAG_S;
        self.most_w = if is_settled { elements_w } else { self.most_w.max(elements_w) };
        self.least_w = if is_settled { elements_w } else { self.least_w.min(elements_w) };

        // Even a slow meter would have corrected an early reading by now.
        let is_confirmed = self.rest_max_w.is_some() && now_s - self.elements.1 >= METER_TIMEOUT_S;
        // Only a reading that is new says anything about the elements as they are.
        if let Some(surplus_w) =
            surplus_w.filter(|watts| is_confirmed || self.meter.is_none_or(|(last_w, _)| last_w != *watts))
        {
            let rest_min_w = -surplus_w - computers_w - self.most_w;
            self.rest_w = if is_settled { rest_min_w } else { self.rest_w.max(rest_min_w) };
            self.rest_max_w = (!is_settled).then_some(-surplus_w - computers_w - self.least_w);
        }

        // A steady meter sends no other value.
        if is_settled && let Some(rest_max_w) = self.rest_max_w {
            self.rest_w = self.rest_w.min(rest_max_w);
        }

        self.meter = surplus_w.map(|watts| (watts, now_s)).or(self.meter);
        match self.meter {
            _ if surplus_w.is_some() => self.rest_w,
            Some((_, heard_s)) if now_s - heard_s < METER_TIMEOUT_S => self.rest_w.max(0.0),
            _ => 0.0,
        }
    }
}

impl HouseShare {
    pub fn holds(&self) -> bool {
        self.held_since_s.is_some()
    }

    /// Whether the element of `me` may be on. The others must be told of [`Self::holds`] from `now_s` on. `surplus_w`
    /// is the house's meter.
    pub fn allows(
        &mut self,
        (home, limit): (&HomeSpec, &HouseLimit),
        (me, own): (&RadiatorName, Draw),
        round: &DrawRound,
        surplus_w: Option<f64>,
        now_s: f64,
    ) -> bool {
        let is_recent = now_s - round.asked_s <= NEWS_MAX_S;
        let heard = round.others.iter().map(|(name, draw)| (name, draw.filter(|_| is_recent)));
        let all_answer = heard.clone().all(|(_, draw)| draw.is_some());
        let answered_s = if all_answer { now_s } else { self.all_answered_s.unwrap_or(now_s) };
        self.all_answered_s = Some(answered_s);

        // A radiator that is cut off may go on heating, and assumes the same of all others. But it may also be dead.
        // So after a while no place is kept for its element if there is a meter, which counts it like any other
        // appliance, or if this room may freeze.
        let unheard_want = now_s - answered_s < DEAD_AFTER_S || !(surplus_w.is_some() || own.may_freeze);
        let all: Vec<(&RadiatorName, f64, Draw)> = (heard.chain([(me, Some(own))]))
            .filter_map(|(name, draw)| {
                let spec = home.radiators.get(name)?;
                let unheard = Draw { computer_w: spec.power_w, wants: unheard_want, ..Draw::default() };
                Some((name, element_w(spec), draw.unwrap_or(unheard)))
            })
            .collect();

        let computers_w: f64 = all.iter().map(|(.., draw)| draw.computer_w).sum();
        let elements_w: f64 = all.iter().map(|(.., draw)| draw.element_w).sum();
        let rest_w = self.rest.follow(surplus_w, computers_w, elements_w, now_s);
        let fits = |counts: &dyn Fn(&RadiatorName, &Draw) -> bool| {
            let counted = all.iter().filter(|(name, _, draw)| *name == me || counts(name, draw));
            rest_w + computers_w + counted.map(|(_, element_w, _)| element_w).sum::<f64>() <= limit.limit_w
        };

        let rank = |name: &RadiatorName, draw: &Draw| {
            (all_answer && draw.is_urgent, limit.shed.iter().position(|listed| listed == name))
        };
        let is_unheard =
            |name: &RadiatorName| !is_recent || round.others.get(name).is_some_and(Option::is_none);
        // An element that does not fit even alone keeps no other waiting.
        let could_heat = |name: &RadiatorName| {
            is_unheard(name)
                || home
                    .radiators
                    .get(name)
                    .is_some_and(|spec| rest_w + computers_w + element_w(spec) <= limit.limit_w)
        };

        let has_place = own.wants
            && fits(&|name, draw| draw.wants && could_heat(name) && rank(name, draw) > rank(me, &own));

        // A radiator that is cut off may have taken any place before the last that is held.
        let held = all.iter().filter(|(name, _, draw)| draw.holds || *name == me);
        let last = held.map(|(name, _, draw)| rank(name, draw)).min();
        let may_hold = |name: &RadiatorName, draw: &Draw| {
            draw.holds || (is_unheard(name) && draw.wants && Some(rank(name, draw)) > last)
        };

        // Those that come later give way, so an element that is on stays on meanwhile.
        let is_free = own.element_w > 0.0 || fits(&may_hold);
        self.held_since_s = has_place.then(|| self.held_since_s.unwrap_or(now_s));
        is_free && self.held_since_s.is_some_and(|since_s| round.others.is_empty() || since_s < round.asked_s)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rest of the house after each step: a time, what the house buys, and what the elements take.
    fn rests_w(steps: [(f64, f64, f64); 5]) -> [f64; 5] {
        let mut rest = HouseRest::default();
        steps.map(|(now_s, bought_w, elements_w)| rest.follow(Some(-bought_w), 0.0, elements_w, now_s))
    }

    #[test]
    fn a_reading_just_after_shedding_counts_although_it_never_changes() {
        for oven_w in [500.0, 5500.0] {
            let steps = [
                (0.0, 2500.0, 2000.0),
                (60.0, 7500.0, 2000.0),
                (61.0, 7500.0, 0.0),
                (65.0, oven_w, 0.0),
                (95.0, oven_w, 0.0),
            ];
            assert_eq!(rests_w(steps), [500.0, 5500.0, 5500.0, 5500.0, oven_w]);
        }
    }

    #[test]
    fn a_reading_just_after_switching_on_may_lack_the_element_until_it_has_lasted() {
        let steps = [
            (60.0, 3000.0, 0.0),
            (61.0, 3000.0, 2000.0),
            (65.0, 2500.0, 2000.0),
            (95.0, 2500.0, 2000.0),
            (970.0, 2500.0, 2000.0),
        ];
        assert_eq!(rests_w(steps), [3000.0, 3000.0, 3000.0, 2500.0, 500.0]);
    }
}
