//! Decides which of the starts that are due begin now. With too many at a time, the first service would wait for the last
//! one, and a slow engine would miss the time limit of each.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_host::slowness;
use thermidor_model::reconcile::Step;
use thermidor_model::{ServiceName, State};

/// How many starts begin without waiting for each other.
const CONCURRENT_STARTS: usize = 4;

/// Starts may be slow because they fill a volume or hang, so a fifth begins when the latest has taken this long. A sixth
/// waits twice as long, and so on, which keeps them from piling up if it is the engine that is slow.
const SLOW_START_TIMEOUT: Duration = Duration::from_secs(3);

/// After this time a start waits for something other than the engine, and no longer counts.
const COUNTED_AGE_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct StartQueue {
    /// The starts in progress that count, and when they began.
    counted: BTreeMap<ServiceName, Instant>,
    /// The services whose last start failed, and when.
    failed: BTreeMap<ServiceName, Instant>,
}

impl StartQueue {
    /// Removes the starts that have to wait from `steps`. Mail never waits. Services with volumes go next, since they have
    /// what people wait for, and retries last.
    pub fn admit(
        &mut self,
        steps: &mut BTreeMap<ServiceName, Step>,
        state: &State,
        has_step_in_progress: impl Fn(&ServiceName) -> bool,
        now: Instant,
    ) {
        self.counted.retain(|_, began| now - *began < slowness::stretched(COUNTED_AGE_MAX));
        self.failed.retain(|_, at| now - *at < slowness::stretched(COUNTED_AGE_MAX));

        let starts = steps.iter().filter(|(_, step)| matches!(step, Step::Start { .. }));
        let mut due: Vec<ServiceName> =
            starts.map(|(service, _)| service).filter(|it| !has_step_in_progress(it)).cloned().collect();
        due.sort_by_key(|service| {
            let spec = state.declared_service(service);
            (self.failed.get(service).copied(), spec.is_none_or(|spec| spec.volumes.is_empty()))
        });

        for service in due {
            if self.has_room(now) || state.mail_settings(&service).is_some() {
                self.counted.insert(service, now);
            } else {
                steps.remove(&service);
            }
        }
    }

    fn has_room(&self, now: Instant) -> bool {
        let Some(further) = self.counted.len().checked_sub(CONCURRENT_STARTS) else { return true };
        let timeout = slowness::stretched(SLOW_START_TIMEOUT) * (further as u32 + 1);
        self.counted.values().all(|began| now - *began >= timeout)
    }

    /// Records the end of a service's start.
    pub fn record_end(&mut self, service: &ServiceName, has_succeeded: bool, now: Instant) {
        let began = self.counted.remove(service);
        if !has_succeeded {
            self.failed.insert(service.clone(), now);
            return;
        }

        self.failed.remove(service);
        let timeout = slowness::stretched(SLOW_START_TIMEOUT);
        if let Some(began) = began.filter(|began| now - *began < timeout) {
            // The engine is quick, so the starts that this one has overtaken wait for something else.
            self.counted.retain(|_, other| *other + timeout > began);
        }
    }

    /// Whether a start that counts is in progress. Retries are left out, because they may go on for ever.
    pub fn is_busy(&self) -> bool {
        self.counted.keys().any(|service| !self.failed.contains_key(service))
    }
}

#[cfg(test)]
mod tests;
