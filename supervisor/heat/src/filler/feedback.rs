//! The feedback loop, which turns wanted and measured watts into cores and shares these out. It has no I/O or clock.

/// The share of an error that one round corrects. It is less than 1, because a core's cost is only estimated.
const GAIN: f64 = 0.6;

/// Below so many busy cores, the measured watts say little about the cost of one.
const BUSY_MIN: f64 = 0.25;

/// A quota of fewer cores counts as none.
const QUOTA_MIN: f64 = 0.01;

/// The machine during the last round.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub wanted_w: f64,
    pub measured_w: f64,
    pub busy_cores: f64,
    pub cores: f64,
    /// The declared idle power.
    pub idle_w: f64,
    /// The declared full power.
    pub full_w: f64,
}

/// Whether a consumer would use a larger quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Appetite {
    Hungry,
    Sated,
    /// The consumer does not run yet.
    Unknown,
}

/// Work under a quota. All numbers are cores.
#[derive(Debug, Clone, Copy)]
pub(super) struct Consumer {
    /// The smallest quota that it may get.
    pub floor: f64,
    /// The greatest quota that it may get.
    pub most: f64,
    /// Its quota during the last round.
    pub granted: f64,
    pub used: f64,
    pub appetite: Appetite,
}

impl Consumer {
    /// Returns the cores that the consumer has used and could have been kept from using.
    fn above_floor(&self) -> f64 {
        (self.used - self.floor).max(0.0)
    }

    /// Returns how much of this quota the consumer will use.
    fn expected(&self, quota: f64) -> f64 {
        if self.appetite != Appetite::Hungry {
            return self.used.min(quota);
        }
        let expected = self.used + (quota - self.granted).max(0.0);
        // A little less than the quota is an error of measurement.
        if expected > 0.97 * quota { quota } else { expected }
    }
}

impl Moment {
    /// The mean cost of a busy core. Further cores usually cost less than the first, so the loop does not overshoot.
    pub fn watts_per_core(&self) -> f64 {
        let declared = ((self.full_w - self.idle_w) / self.cores).max(0.1);
        let least = if self.busy_cores < BUSY_MIN { declared } else { declared / 20.0 };
        (self.above_idle_w() / self.busy_cores.max(BUSY_MIN / 5.0)).max(least)
    }

    fn above_idle_w(&self) -> f64 {
        (self.measured_w - self.idle_w).max(0.0)
    }

    /// Returns the share that this many busy cores have of the measured power.
    pub fn watts_of(&self, cores: f64) -> f64 {
        if cores > 0.0 { self.above_idle_w() * cores / self.busy_cores.max(cores) } else { 0.0 }
    }

    pub fn steady_w(&self, consumers: &[Consumer]) -> f64 {
        self.measured_w - self.watts_of(consumers.iter().map(Consumer::above_floor).sum())
    }

    pub fn reachable_w(&self, consumers: &[Consumer]) -> f64 {
        let unsated = consumers.iter().filter(|consumer| consumer.appetite != Appetite::Sated);
        let more: f64 = unsated.map(|consumer| (consumer.most - consumer.used).max(0.0)).sum();
        let more = more.min((self.cores - self.busy_cores).max(0.0));
        (self.measured_w + more * self.watts_per_core()).min(self.full_w.max(self.measured_w))
    }
}

#[derive(Debug, Default)]
pub(super) struct Feedback {
    /// The cores that all consumers together should use.
    pub cores: f64,
}

impl Feedback {
    /// Returns the next quota of each consumer. Earlier consumers are served first.
    pub fn step(&mut self, moment: &Moment, consumers: &[Consumer]) -> Vec<f64> {
        let missing = (moment.wanted_w - moment.measured_w) / moment.watts_per_core();
        let used: f64 = consumers.iter().map(|consumer| consumer.used).sum();

        // Quota that nobody uses must not pile up: it would all be used at once when work arrives.
        let ceiling = 1.1 * used + 0.05 + missing;
        let cores = (self.cores + GAIN * missing).min(ceiling).clamp(0.0, moment.cores);
        self.cores = if moment.wanted_w > moment.idle_w { cores } else { 0.0 };
        share_out(self.cores, consumers)
    }
}

fn share_out(cores: f64, consumers: &[Consumer]) -> Vec<f64> {
    let certain = |consumer: &Consumer| consumer.used.min(consumer.floor);
    let mut remaining = (cores - consumers.iter().map(certain).sum::<f64>()).max(0.0);

    let mut quotas = Vec::new();
    for (index, consumer) in consumers.iter().enumerate() {
        let mut quota = (certain(consumer) + remaining).min(consumer.most);
        if index + 1 < consumers.len() {
            // Quota that a consumer does not use is given twice, so the consumer gets only room to grow.
            quota = quota.min(1.5 * consumer.used + 0.25);
        }
        quota = quota.max(consumer.floor);
        remaining = (remaining - (consumer.expected(quota) - certain(consumer)).max(0.0)).max(0.0);
        quotas.push(if quota < QUOTA_MIN { consumer.floor } else { quota });
    }
    quotas
}

#[cfg(test)]
mod tests {
    use super::*;

    const CORES: f64 = 4.0;
    const IDLE_W: f64 = 10.0;
    const FULL_W: f64 = 100.0;
    const ALL: f64 = f64::INFINITY;

    /// A machine whose power grows with this power of its load, and consumers that have only so much work.
    struct Plant {
        exponent: f64,
        declared_w: f64,
        steady_cores: f64,
        work: Vec<f64>,
        consumers: Vec<Consumer>,
        feedback: Feedback,
    }

    impl Plant {
        /// Makes a plant whose services have this much work, followed by plain load if that is declared.
        fn new(exponent: f64, services: &[f64], has_load: bool) -> Self {
            let consumer =
                |floor| Consumer { floor, most: CORES, granted: 0.0, used: 0.0, appetite: Appetite::Hungry };
            let consumers = services.iter().map(|_| consumer(0.1)).chain(has_load.then(|| consumer(0.0)));
            Self {
                exponent,
                declared_w: FULL_W,
                steady_cores: 0.0,
                work: services.iter().copied().chain([ALL]).collect(),
                consumers: consumers.collect(),
                feedback: Feedback::default(),
            }
        }

        fn moment(&self, wanted_w: f64) -> Moment {
            let busy_cores = self.steady_cores + self.used().iter().sum::<f64>();
            let measured_w = IDLE_W + (FULL_W - IDLE_W) * (busy_cores / CORES).powf(self.exponent);
            Moment { wanted_w, measured_w, busy_cores, cores: CORES, idle_w: IDLE_W, full_w: self.declared_w }
        }

        fn used(&self) -> Vec<f64> {
            self.consumers.iter().map(|consumer| consumer.used).collect()
        }

        /// Returns the power after each round.
        fn run(&mut self, wanted_w: f64, rounds: usize) -> Vec<f64> {
            let mut watts = Vec::new();
            for _ in 0..rounds {
                let moment = self.moment(wanted_w);
                let quotas = self.feedback.step(&moment, &self.consumers);

                let mut free = CORES - self.steady_cores;
                for ((consumer, quota), work) in self.consumers.iter_mut().zip(quotas).zip(&self.work) {
                    consumer.granted = quota;
                    consumer.used = quota.min(*work).min(free);
                    consumer.appetite = if *work >= 0.9 * quota { Appetite::Hungry } else { Appetite::Sated };
                    free -= consumer.used;
                }

                watts.push(self.moment(wanted_w).measured_w);
            }
            watts
        }

        fn assert_follows(&mut self, wanted_w: f64) {
            let watts = self.run(wanted_w, 40);
            let is_near = |watts: &f64| (watts / wanted_w - 1.0).abs() < 0.05;
            assert!(watts[20..].iter().all(is_near), "{wanted_w} W, exponent {}: {watts:?}", self.exponent);
        }

        fn assert_used(&self, expected: &[f64]) {
            let used = self.used();
            assert!(used.iter().zip(expected).all(|(is, should)| (is - should).abs() < 0.05), "{used:?}");
        }
    }

    #[test]
    fn power_follows_from_a_fifth_to_all_on_curved_and_wrongly_declared_machines() {
        for exponent in [0.6, 1.0, 1.6] {
            for declared_w in [60.0, FULL_W, 250.0] {
                let mut plant = Plant { declared_w, ..Plant::new(exponent, &[], true) };
                for wanted_w in [20.0, 100.0, 40.0, 80.0, 20.0, 60.0] {
                    plant.assert_follows(wanted_w);
                }
            }
        }
    }

    #[test]
    fn what_one_does_not_use_goes_to_the_next() {
        let mut plant = Plant::new(1.0, &[0.0, 0.5, 1.0], true);
        plant.assert_follows(77.5);
        plant.assert_used(&[0.0, 0.5, 1.0, 1.5]);

        plant.work[1] = ALL;
        plant.assert_follows(77.5);
        plant.assert_used(&[0.0, 2.9, 0.1, 0.0]);
    }

    #[test]
    fn quota_that_was_not_used_for_long_does_not_overshoot_when_work_arrives() {
        let mut plant = Plant::new(1.0, &[0.2], false);
        plant.run(50.0, 100);
        assert_eq!(plant.moment(50.0).reachable_w(&plant.consumers), 14.5, "it has no more work");

        plant.work[0] = ALL;
        let watts = plant.run(50.0, 20);
        assert!(watts.iter().all(|watts| *watts < 52.5), "{watts:?}");
        assert!(plant.moment(50.0).reachable_w(&plant.consumers) > 99.0);
    }

    #[test]
    fn filler_makes_room_for_a_steady_service_and_keeps_only_its_floor_without_demand() {
        let mut plant = Plant::new(1.0, &[0.5], true);
        plant.assert_follows(55.0);

        plant.steady_cores = 1.0;
        plant.assert_follows(55.0);
        plant.assert_used(&[0.5, 0.5]);
        assert!((plant.moment(55.0).steady_w(&plant.consumers) - 34.75).abs() < 0.01);

        for nothing in [0.0, f64::NAN] {
            plant.run(55.0, 10);
            plant.run(nothing, 1);
            assert_eq!(plant.used(), [0.1, 0.0]);
        }
    }

    #[test]
    fn a_service_stays_below_its_own_limit() {
        let mut plant = Plant::new(1.0, &[ALL], true);
        plant.consumers[0].most = 0.5;
        plant.assert_follows(100.0);
        plant.assert_used(&[0.5, 3.5]);
    }
}
