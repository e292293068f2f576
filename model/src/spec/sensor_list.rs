//! All sensors of a home, wherever its file has them.

use super::{HomeSpec, PriceSpec, RadiatorHeating, SensorSpec};

impl HomeSpec {
    /// Each sensor with its path, such as `radiators.salon.air.co2`.
    pub fn sensors(&self) -> Vec<(String, &SensorSpec)> {
        let home = &self.heating;
        let price = match &home.energy.price {
            Some(PriceSpec::Read { from, .. }) => Some(from),
            Some(PriceSpec::Fixed { .. }) | None => None,
        };
        let mut sensors = vec![
            ("outdoor".to_string(), home.outdoor.as_ref()),
            ("presence".to_string(), home.presence.as_ref()),
            ("energy.price".to_string(), price),
            ("energy.surplus".to_string(), home.energy.surplus.as_ref()),
        ];

        for (name, radiator) in &self.radiators {
            let air = &radiator.heating.air;
            let own = [
                ("sensor", &radiator.sensor),
                ("case", &radiator.heating.case),
                ("meter", &radiator.heating.meter),
                ("air.co2", &air.co2),
                ("air.humidity", &air.humidity),
                ("air.window", &air.window),
                ("air.presence", &air.presence),
            ];
            sensors.extend(own.map(|(key, sensor)| (format!("radiators.{name}.{key}"), sensor.as_ref())));
            sensors.push((format!("radiators.{name}.element.reports"), radiator.heating.plug_reports()));
        }

        sensors.into_iter().filter_map(|(path, sensor)| Some((path, sensor?))).collect()
    }
}

impl RadiatorHeating {
    pub fn plug_reports(&self) -> Option<&SensorSpec> {
        self.element.as_ref()?.reports.as_ref()
    }
}

impl SensorSpec {
    /// Returns for how long a reading counts, or `None` if the kernel or a simulation is read at every step.
    pub fn stale_s(&self) -> Option<u64> {
        match self.source() {
            Self::Http { stale_s, .. }
            | Self::Command { stale_s, .. }
            | Self::File { stale_s, .. }
            | Self::Mqtt { stale_s, .. } => Some(*stale_s),
            Self::Hwmon { .. } | Self::Thermal { .. } | Self::Converted { .. } | Self::Simulated { .. } => {
                None
            }
        }
    }

    /// The sensor without its `unit:`, `factor:` and `offset:`.
    pub fn source(&self) -> &Self {
        match self {
            Self::Converted { sensor, .. } => sensor.source(),
            other => other,
        }
    }
}
