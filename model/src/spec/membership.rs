//! What a declaration leaves to the home's membership. Every machine that has joined is a radiator, whether or not
//! `radiators:` lists it, and a volume without `replicas:` has as many as the radiators allow.

use super::{HomeSpec, OnDegraded, RadiatorHeating, RadiatorSpec, VolumeDriver, VolumeSpec};
use crate::name::RadiatorName;
use std::collections::BTreeSet;

/// What the planner assumes of a radiator without `power:`.
pub const GUESSED_POWER_W: f64 = 250.0;

impl RadiatorSpec {
    /// A radiator of which home.yaml says nothing.
    pub fn undescribed() -> Self {
        Self {
            heats: super::Heats::Room,
            power_w: GUESSED_POWER_W,
            sensor: None,
            comfort: None,
            heating: RadiatorHeating { is_power_guessed: true, ..RadiatorHeating::default() },
        }
    }
}

impl VolumeSpec {
    /// The size of a volume without `size:`.
    pub const DEFAULT_SIZE_BYTES: u64 = 10 << 30;

    pub fn default_replicas(driver: &VolumeDriver, radiators: usize) -> u32 {
        let radiators = u32::try_from(radiators).unwrap_or(u32::MAX);
        match driver {
            VolumeDriver::Replicated => radiators.clamp(1, 3),
            VolumeDriver::Local => 1,
            VolumeDriver::Shared { .. } => radiators.max(1),
        }
    }

    pub fn default_durability(driver: &VolumeDriver, replicas: u32) -> u32 {
        if driver.is_folder() { 1 } else { replicas.min(2) }
    }

    /// Lets the counts that home.yaml does not give follow a change in the number of radiators.
    fn follow_radiators(&mut self, before: usize, now: usize) {
        if self.is_replicas_given || self.replicas != Self::default_replicas(&self.driver, before) {
            return;
        }

        let replicas = Self::default_replicas(&self.driver, now);
        // With `stop`, a machine that joins must not stop the service, and one that leaves must not let it go on.
        if !self.is_durability_given && self.on_degraded == OnDegraded::Continue {
            self.durability = Self::default_durability(&self.driver, replicas);
        }
        self.replicas = replicas.max(self.durability);
    }

    /// Returns the durability that the volume is to get once that many replicas are in sync, if it has been left lower
    /// until then.
    pub fn awaited_durability(&self) -> Option<u32> {
        let usual = Self::default_durability(&self.driver, self.replicas);
        let is_awaited = self.on_degraded == OnDegraded::Stop && !self.is_durability_given;
        (is_awaited && self.durability < usual).then_some(usual)
    }
}

impl HomeSpec {
    /// A radiator that has an entry under `radiators:`.
    pub fn listed_radiator(&self, name: &RadiatorName) -> Option<&RadiatorSpec> {
        let radiator = self.radiators.get(name)?;
        if self.unlisted.contains(name) { None } else { Some(radiator) }
    }

    /// Makes these members radiators, and drops the former members that home.yaml does not list.
    pub fn fit_to_members(&mut self, members: &BTreeSet<RadiatorName>) {
        let before = self.radiators.len();
        for gone in self.unlisted.difference(members) {
            self.radiators.remove(gone);
        }
        self.unlisted.retain(|name| members.contains(name));

        for name in members {
            if !self.radiators.contains_key(name) {
                self.radiators.insert(name.clone(), RadiatorSpec::undescribed());
                self.unlisted.insert(name.clone());
            }
        }

        let now = self.radiators.len();
        if now != before {
            self.volumes.values_mut().for_each(|volume| volume.follow_radiators(before, now));
        }
    }

    /// Copies from `other` which values are written in home.yaml, and so will not follow the membership. Both
    /// declarations must mean the same for the present members.
    pub fn take_written_from(&mut self, other: &Self) {
        self.unlisted.clone_from(&other.unlisted);
        for (name, volume) in &mut self.volumes {
            if let Some(written) = other.volumes.get(name) {
                volume.is_replicas_given = written.is_replicas_given;
                volume.is_durability_given = written.is_durability_given;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_default_counts_follow_the_radiators() {
        type Edit = fn(&mut VolumeSpec);
        let cases: [(usize, usize, Edit, (u32, u32)); 9] = [
            (1, 2, |_| {}, (2, 2)),
            (3, 4, |_| {}, (3, 2)),
            (2, 1, |_| {}, (1, 1)),
            (1, 2, |volume| volume.is_replicas_given = true, (1, 1)),
            (1, 2, |volume| volume.is_durability_given = true, (2, 1)),
            (2, 1, |volume| volume.is_durability_given = true, (2, 2)),
            (1, 2, |volume| volume.on_degraded = OnDegraded::Stop, (2, 1)),
            (2, 1, |volume| volume.on_degraded = OnDegraded::Stop, (2, 2)),
            (1, 2, |volume| volume.driver = VolumeDriver::Local, (1, 1)),
        ];

        for (number, (before, now, edit, expected)) in cases.into_iter().enumerate() {
            let mut volume = crate::testing::volume_spec(1 << 30, before as u32);
            volume.is_replicas_given = false;
            edit(&mut volume);
            volume.follow_radiators(before, now);
            assert_eq!((volume.replicas, volume.durability), expected, "case {number}");
        }
    }
}
