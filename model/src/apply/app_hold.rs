//! The holds on apps in the state: how they begin and end, and what they allow.

use super::{Applied, refuse};
use crate::app_hold::AppHold;
use crate::command::Outcome;
use crate::name::ServiceName;
use crate::refusal::ServiceRefusal;
use crate::state::{Phase, State};

impl State {
    pub fn is_held(&self, app: &ServiceName) -> bool {
        self.overrides.holds.values().any(|hold| hold.app == *app)
    }

    /// Whether a part may start. In a stopped app, only the parts that a hold names may.
    pub fn may_start_part(&self, app: &ServiceName, part: &str) -> bool {
        !self.overrides.stopped.contains(app)
            || self.overrides.holds.values().any(|hold| hold.app == *app && hold.parts.contains(part))
    }

    pub(super) fn hold_app(&mut self, id: u64, hold: &AppHold) -> Applied {
        let app = &hold.app;
        if self.declared_service(app).is_none() {
            return refuse(ServiceRefusal::UnknownApp { app: app.clone() });
        }

        // The leader may not have acted on the stop yet, and would not do so once the app is held.
        if self.overrides.stopped.contains(app)
            && !self.is_held(app)
            && let Some(placed) = self.services.get_mut(app)
            && placed.active.is_some()
            && placed.phase == Phase::Run
        {
            placed.phase = Phase::Stop { next: None };
        }

        self.overrides.holds.insert(id, hold.clone());
        Ok(Outcome::Done)
    }

    pub(super) fn release_app(&mut self, id: u64) -> Applied {
        self.overrides.holds.remove(&id);
        Ok(Outcome::Done)
    }
}
