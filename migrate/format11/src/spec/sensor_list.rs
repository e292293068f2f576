//! All sensors of a home, wherever its file has them.

use super::{RadiatorHeating, SensorSpec};

impl RadiatorHeating {
    pub fn plug_reports(&self) -> Option<&SensorSpec> {
        self.element.as_ref()?.reports.as_ref()
    }
}
