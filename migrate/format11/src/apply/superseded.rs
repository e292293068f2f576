//! A newer generation of this home exists: all services stop, unless a person overrides that.

use super::{Applied, invalid, stale};
use crate::command::Outcome;
use crate::name::{HomeName, UnixMs};
use crate::state::{Phase, State, Weight};
use crate::superseded::NewerGeneration;

impl State {
    /// The proposer has verified the signature. Repeating it changes nothing.
    pub(super) fn stand_down(
        &mut self,
        at: UnixMs,
        generation: u64,
        since_ms: UnixMs,
        from: &HomeName,
    ) -> Applied {
        if generation <= self.generation {
            return stale(format!("this home is already generation {}", self.generation));
        }
        if self.outlived.as_ref().is_some_and(|known| known.generation >= generation) {
            return Ok(Outcome::Done);
        }
        let outlived =
            NewerGeneration { generation, since_ms, from: from.clone(), heard_ms: at, overruled_ms: None };
        for service in self.services.values_mut() {
            service.wish = None;
            service.moving = None;
            if service.active.is_some() {
                service.phase = Phase::Stop { next: None };
            }
        }
        let data = self.worded("is kept".into(), "stay".into());
        let (what, next) = (self.newer_copy_text(&outlived), outlived.next());
        let text = format!("{what}: its services are stopped here, its data {data}; {next}");
        self.outlived = Some(outlived);
        self.record_event(at, Weight::Mail, "outlived", text);
        Ok(Outcome::Done)
    }

    /// A person declares the newer generation a thief's: services may run again.
    pub(super) fn overrule(&mut self, at: UnixMs, generation: u64) -> Applied {
        let Some(known) = &mut self.outlived else {
            return invalid("no recovered copy of this home is known: nothing is stopped");
        };
        if known.generation != generation {
            return stale("the home was recovered once more meanwhile");
        }
        if known.overruled_ms.is_none() {
            known.overruled_ms = Some(at);
            let beside = self.worded(
                "the newer copy of this home: friends that accept that copy".into(),
                format!("generation {generation} of this home: friends that accept that generation"),
            );
            let text = format!(
                "services run again beside {beside} take no more backups from here, and anyone who has the recovery kit \
                 can read every backup"
            );
            self.record_event(at, Weight::Mail, "outlived", text);
        }
        Ok(Outcome::Done)
    }
}
