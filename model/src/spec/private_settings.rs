//! The values outside of services that may hold a password or a key: those of sensors, plugs, filler and notifications.

use super::sealed_values::plain;
use super::{FillerSpec, HomeSpec, PriceSpec, RadiatorSpec, SensorSpec, SwitchSpec};

pub(super) struct PrivateSetting<'s> {
    /// No other value of the declaration has it.
    pub place: String,
    pub value: &'s mut String,
    pub may_be_url: bool,
}

#[derive(Default)]
struct PrivateSettings<'s>(Vec<PrivateSetting<'s>>);

impl<'s> PrivateSettings<'s> {
    fn url(&mut self, place: String, value: &'s mut String) {
        self.0.push(PrivateSetting { place, value, may_be_url: true });
    }

    fn text(&mut self, place: String, value: Option<&'s mut String>) {
        self.0.extend(value.map(|value| PrivateSetting { place, value, may_be_url: false }));
    }

    /// The program stays readable, because problems name it.
    fn arguments(&mut self, place: &str, words: &'s mut [String]) {
        for (at, word) in words.iter_mut().enumerate().skip(1) {
            self.url(format!("{place}.{at}"), word);
        }
    }

    fn of_sensor(&mut self, place: &str, sensor: Option<&'s mut SensorSpec>) {
        match sensor {
            Some(SensorSpec::Http { url, headers, .. }) => {
                self.url(format!("{place}.url"), url);
                for (name, value) in headers {
                    self.text(format!("{place}.headers.{name}"), plain(value));
                }
            }
            Some(SensorSpec::Command { argv, .. }) => self.arguments(place, argv),
            Some(SensorSpec::Converted { sensor, .. }) => self.of_sensor(place, Some(sensor.as_mut())),
            _ => {}
        }
    }

    fn of_switch(&mut self, place: &str, switch: &'s mut SwitchSpec) {
        match switch {
            SwitchSpec::Http { on, off, body, .. } => {
                self.url(format!("{place}.on"), on);
                self.url(format!("{place}.off"), off);
                self.text(format!("{place}.body"), body.as_mut());
            }
            SwitchSpec::Command { on, off } => {
                self.arguments(&format!("{place}.on"), on);
                self.arguments(&format!("{place}.off"), off);
            }
            SwitchSpec::Mqtt { .. } => {}
        }
    }

    fn of_radiator(&mut self, place: &str, radiator: &'s mut RadiatorSpec) {
        let heating = &mut radiator.heating;
        let sensors = [
            ("sensor", &mut radiator.sensor),
            ("case", &mut heating.case),
            ("meter", &mut heating.meter),
            ("air.co2", &mut heating.air.co2),
            ("air.humidity", &mut heating.air.humidity),
            ("air.window", &mut heating.air.window),
            ("air.presence", &mut heating.air.presence),
        ];
        for (key, sensor) in sensors {
            self.of_sensor(&format!("{place}.{key}"), sensor.as_mut());
        }

        if let Some(element) = &mut heating.element {
            self.of_sensor(&format!("{place}.element.reports"), element.reports.as_mut());
            self.of_switch(&format!("{place}.element"), &mut element.switch);
        }
    }

    fn of_filler(&mut self, filler: &'s mut FillerSpec) {
        let FillerSpec::Worker(worker) = filler else { return };
        let place = format!("filler.{}", worker.name);
        for (at, word) in worker.command.iter_mut().flatten().enumerate() {
            self.text(format!("{place}.command.{at}"), Some(word));
        }
        for (name, value) in &mut worker.environment {
            self.text(format!("{place}.environment.{name}"), plain(value));
        }
    }
}

impl HomeSpec {
    pub(super) fn private_settings(&mut self) -> Vec<PrivateSetting<'_>> {
        let mut all = PrivateSettings::default();
        for (name, radiator) in &mut self.radiators {
            all.of_radiator(&format!("radiators.{name}"), radiator);
        }

        let heating = &mut self.heating;
        all.of_sensor("outdoor", heating.outdoor.as_mut());
        all.of_sensor("presence", heating.presence.as_mut());
        all.of_sensor("energy.surplus", heating.energy.surplus.as_mut());
        if let Some(PriceSpec::Read { from, .. }) = &mut heating.energy.price {
            all.of_sensor("energy.price", Some(from));
        }
        for filler in &mut heating.filler {
            all.of_filler(filler);
        }

        if let Some(notify) = &mut self.notify {
            let channels = [
                ("ntfy", &mut notify.ntfy),
                ("webhook", &mut notify.webhook),
                ("heartbeat", &mut notify.heartbeat),
            ];
            for (key, channel) in channels {
                if let Some(url) = channel.as_mut().and_then(|channel| plain(&mut channel.url)) {
                    all.url(format!("notify.{key}"), url);
                }
            }
        }
        all.0
    }
}
