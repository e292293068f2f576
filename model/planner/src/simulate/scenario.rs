//! What is simulated, and what is assumed where home.yaml says nothing.

use super::draws::Draws;
use super::weather::{WeatherYear, YEAR_HOURS, first_hour_of};
use serde::Serialize;
use std::ops::Range;
use thermidor_model::heat::Prices;
use thermidor_model::spec::{FillerSpec, HomeSpec, PriceSpec};

const PRICE_EUR_PER_KWH: f64 = 0.25;
const CO2_G_PER_KWH: f64 = 300.0;

/// A data centre's power for each watt of its servers.
pub(super) const DATA_CENTRE_FACTOR: f64 = 1.5;

/// What a roof gives of its peak power for each W/m² of sun.
const ROOF_SHARE_PER_SUN: f64 = 0.85 / 1000.0;

/// The power that the rest of the house takes from the roof first.
const HOUSE_W: f64 = 300.0;

#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Assumptions {
    /// The power of each steady service.
    pub service_w: f64,
    /// How long a move interrupts a service such as mail, about as the demo measures it.
    pub move_s: f64,
    /// The rent of a server that runs all services.
    pub server_eur_per_month: f64,
    /// Peak power of solar panels.
    pub roof_kw: f64,
    /// The price of power, unless home.yaml has fixed prices.
    pub price_eur_per_kwh: f64,
    pub co2_g_per_kwh: f64,
}

impl Assumptions {
    pub fn of(spec: &HomeSpec) -> Self {
        let energy = &spec.heating.energy;
        Self {
            service_w: 10.0,
            move_s: 2.07,
            server_eur_per_month: 10.0,
            roof_kw: 0.0,
            price_eur_per_kwh: match energy.price {
                Some(PriceSpec::Fixed { usual, .. }) => usual,
                _ => PRICE_EUR_PER_KWH,
            },
            co2_g_per_kwh: energy.co2_g_per_kwh.unwrap_or(CO2_G_PER_KWH),
        }
    }

    /// The roof's power that the rest of the house leaves. It is negative while the house buys.
    pub(super) fn spare_w(&self, sun_w_per_m2: f64) -> f64 {
        self.roof_kw * 1000.0 * ROOF_SHARE_PER_SUN * sun_w_per_m2 - HOUSE_W
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Scenario<'a> {
    pub spec: &'a HomeSpec,
    pub weather: &'a WeatherYear,
    /// The hot water, which the tanks share by their size. If `None`, each tank has the same draws every day.
    pub draws: Option<&'a Draws>,
    /// The month from 1 to 12, or `None` for the whole year.
    pub month: Option<u8>,
    pub assumptions: Assumptions,
}

/// How the house is heated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heating {
    AsDeclared,
    /// The regulators know neither prices nor the roof.
    IgnoringPrices,
    /// Each radiator is an electric heater with the power of its computer and element, which ignores prices too. The
    /// services run on a rented server.
    ElectricHeaters,
}

impl<'a> Scenario<'a> {
    /// A year with the usual assumptions.
    pub fn new(spec: &'a HomeSpec, weather: &'a WeatherYear) -> Self {
        Self { spec, weather, draws: None, month: None, assumptions: Assumptions::of(spec) }
    }

    /// The hours of the year that count.
    pub fn hours(&self) -> Range<usize> {
        match self.month.map(usize::from) {
            Some(month) => first_hour_of(month)..first_hour_of(month + 1),
            None => 0..YEAR_HOURS,
        }
    }

    /// Whether power costs less at some times than at others.
    pub fn has_cheap_hours(&self) -> bool {
        self.assumptions.roof_kw > 0.0
            || matches!(self.prices(), Prices::Daily { hours, .. } if !hours.is_empty())
    }

    pub(super) fn prices(&self) -> Prices {
        let hours = match &self.spec.heating.energy.price {
            Some(PriceSpec::Fixed { hours, .. }) => hours.clone(),
            _ => Vec::new(),
        };
        Prices::Daily { usual: self.assumptions.price_eur_per_kwh, hours }
    }

    /// The home as it is simulated: without what needs files or a network.
    pub(super) fn home(&self, heating: Heating) -> HomeSpec {
        let mut spec = HomeSpec { formerly: None, time_zone: None, address: None, ..self.spec.clone() };
        for service in spec.services.values_mut() {
            service.build = None;
            for part in service.app.iter_mut().flat_map(|app| app.parts.values_mut()) {
                part.build = None;
            }
        }

        if heating == Heating::ElectricHeaters {
            spec.services.clear();
            spec.volumes.clear();
            spec.heating.filler = vec![FillerSpec::Load];
            for radiator in spec.radiators.values_mut() {
                let heating = &mut radiator.heating;
                radiator.power_w += heating.element.take().map_or(0.0, |element| element.power_w);
                heating.idle_w = 0.0;
                heating.limit_w = None;
                heating.quiet = Vec::new();
            }
        }
        spec
    }
}
