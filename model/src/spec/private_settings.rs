//! The values outside of services that may hold a password or a key: those of sensors, plugs, filler and notifications.

use super::sealed_values::plain;
use super::{FillerSpec, HomeSpec, PriceSpec, RadiatorSpec, SensorSpec, SwitchSpec};

pub(super) struct PrivateSetting<'s> {
    /// The setting's path in the declaration, which no other value has.
    pub place: String,
    pub value: &'s mut String,
    pub may_be_url: bool,
}

/// A collector of [`PrivateSetting`]s.
#[derive(Default)]
struct PrivateSettings<'s>(Vec<PrivateSetting<'s>>);

impl<'s> PrivateSettings<'s> {
    fn add_url(&mut self, place: String, value: &'s mut String) {
        self.0.push(PrivateSetting { place, value, may_be_url: true });
    }

    fn add_text(&mut self, place: String, value: Option<&'s mut String>) {
        if let Some(value) = value {
            self.0.push(PrivateSetting { place, value, may_be_url: false });
        }
    }

    /// Adds a command's arguments. The program stays readable, because problems name it.
    fn add_arguments(&mut self, place: &str, words: &'s mut [String]) {
        for (index, word) in words.iter_mut().enumerate().skip(1) {
            self.add_url(format!("{place}.{index}"), word);
        }
    }

    fn add_sensor(&mut self, place: &str, sensor: Option<&'s mut SensorSpec>) {
        match sensor {
            Some(SensorSpec::Http { url, headers, .. }) => {
                self.add_url(format!("{place}.url"), url);
                for (name, value) in headers {
                    self.add_text(format!("{place}.headers.{name}"), plain(value));
                }
            }
            Some(SensorSpec::Command { argv, .. }) => self.add_arguments(place, argv),
            Some(SensorSpec::Converted { sensor, .. }) => self.add_sensor(place, Some(sensor.as_mut())),
            _ => {}
        }
    }

    fn add_switch(&mut self, place: &str, switch: &'s mut SwitchSpec) {
        match switch {
            SwitchSpec::Http { on, off, body, .. } => {
                self.add_url(format!("{place}.on"), on);
                self.add_url(format!("{place}.off"), off);
                self.add_text(format!("{place}.body"), body.as_mut());
            }
            SwitchSpec::Command { on, off } => {
                self.add_arguments(&format!("{place}.on"), on);
                self.add_arguments(&format!("{place}.off"), off);
            }
            SwitchSpec::Mqtt { .. } => {}
        }
    }

    fn add_radiator(&mut self, place: &str, radiator: &'s mut RadiatorSpec) {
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
            self.add_sensor(&format!("{place}.{key}"), sensor.as_mut());
        }

        if let Some(element) = &mut heating.element {
            self.add_sensor(&format!("{place}.element.reports"), element.reports.as_mut());
            self.add_switch(&format!("{place}.element"), &mut element.switch);
        }
    }

    fn add_filler(&mut self, filler: &'s mut FillerSpec) {
        let FillerSpec::Worker(worker) = filler else { return };
        let place = format!("filler.{}", worker.name);
        for (index, word) in worker.command.iter_mut().flatten().enumerate() {
            self.add_text(format!("{place}.command.{index}"), Some(word));
        }
        for (name, value) in &mut worker.environment {
            self.add_text(format!("{place}.environment.{name}"), plain(value));
        }
    }
}

impl HomeSpec {
    pub(super) fn private_settings(&mut self) -> Vec<PrivateSetting<'_>> {
        let mut settings = PrivateSettings::default();
        for (name, radiator) in &mut self.radiators {
            settings.add_radiator(&format!("radiators.{name}"), radiator);
        }

        let heating = &mut self.heating;
        settings.add_sensor("outdoor", heating.outdoor.as_mut());
        settings.add_sensor("presence", heating.presence.as_mut());
        settings.add_sensor("energy.surplus", heating.energy.surplus.as_mut());
        if let Some(PriceSpec::Read { from, .. }) = &mut heating.energy.price {
            settings.add_sensor("energy.price", Some(from));
        }
        for filler in &mut heating.filler {
            settings.add_filler(filler);
        }

        if let Some(notify) = &mut self.notify {
            let channels = [
                ("ntfy", &mut notify.ntfy),
                ("webhook", &mut notify.webhook),
                ("heartbeat", &mut notify.heartbeat),
            ];
            for (key, channel) in channels {
                if let Some(url) = channel.as_mut().and_then(|channel| plain(&mut channel.url)) {
                    settings.add_url(format!("notify.{key}"), url);
                }
            }
        }
        settings.0
    }
}
