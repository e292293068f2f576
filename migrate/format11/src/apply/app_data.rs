//! Records which contents of an app's volume have arrived.

use super::{Applied, invalid, stale};
use crate::command::Outcome;
use crate::name::{ServiceName, UnixMs};
use crate::spec::HomeSpec;
use crate::state::{State, Weight};
use std::collections::BTreeSet;

impl State {
    pub(super) fn settle_declared_contents(&mut self, spec: &HomeSpec) {
        for (name, service) in &spec.services {
            if let (Some(app), Some(volume)) = (&service.app, self.volumes.get_mut(name.as_str())) {
                volume.settle_if_complete(app);
            }
        }
    }

    pub(super) fn data_arrived(
        &mut self,
        at: UnixMs,
        name: &ServiceName,
        epoch: u64,
        contents: &BTreeSet<String>,
    ) -> Applied {
        let (Some(app), Some(volume)) =
            (self.declared_app(name).cloned(), self.volumes.get_mut(name.as_str()))
        else {
            return invalid(format!("there is no app {name}"));
        };
        if volume.epoch != epoch {
            return stale(format!("volume {name} is in epoch {}, not in {epoch}", volume.epoch));
        }
        let has_waited = !app.awaited(&volume.settled).is_empty();
        let arrived = app.contents.iter().filter(|(path, _)| contents.contains(*path));
        volume.settled.extend(arrived.map(|(path, content)| (path.clone(), content.arrival)));
        volume.settle_if_complete(&app);
        if has_waited && !self.awaits_data(name) {
            self.record_event(at, Weight::Note, &format!("data/{name}"), format!("{name} has its data"));
        }
        Ok(Outcome::Done)
    }
}
