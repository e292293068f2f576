//! How many cores a consumer has used of its quota, from its processor time.

use super::feedback::{Appetite, Consumer};
use std::time::{Duration, Instant};

/// A consumer that uses this share of its quota would use more.
const HUNGRY_SHARE: f64 = 0.9;

#[derive(Debug, Default)]
pub(super) struct CpuUsage {
    last: Option<(Duration, Instant)>,
    used: f64,
    total: Duration,
    /// The quota in force, in cores.
    pub granted: f64,
}

impl CpuUsage {
    /// Records the processor time so far, which is `None` if the consumer does not run.
    pub fn record(&mut self, cpu: Option<Duration>, now: Instant) {
        self.used = match (self.last, cpu) {
            (Some((before, at)), Some(cpu)) if now > at => {
                cpu.saturating_sub(before).div_duration_f64(now - at)
            }
            _ => 0.0,
        };
        self.total = self.total_with(cpu);
        self.last = cpu.map(|cpu| (cpu, now));
    }

    /// Returns all time that the consumer has used since the first record, if `cpu` is its processor time now.
    pub fn total_with(&self, cpu: Option<Duration>) -> Duration {
        self.total
            + self.last.zip(cpu).map_or(Duration::ZERO, |((before, _), cpu)| cpu.saturating_sub(before))
    }

    pub fn consumer(&self, floor: f64, most: f64) -> Consumer {
        let is_hungry = self.used >= HUNGRY_SHARE * self.granted;
        let appetite = if is_hungry { Appetite::Hungry } else { Appetite::Sated };
        Consumer { floor, most, granted: self.granted, used: self.used, appetite }
    }
}
