//! A year of a home in simulated rooms, with the planner, the state and the regulators of a real one.

mod columns;
mod draws;
mod error;
mod leader;
mod need;
pub(crate) mod obedient;
mod radiator;
mod run;
mod scenario;
mod space;
mod totals;
mod weather;

pub use draws::Draws;
pub use error::{SimulationError, TableError};
pub use need::HeatNeed;
pub use scenario::{Assumptions, Heating, Scenario};
pub use totals::{HeatTotals, HomeTotals, RadiatorHour, RadiatorTotals, ServiceTotals};
pub use weather::{WeatherYear, YEAR_HOURS, date_text, first_hour_of};

/// Simulates a scenario. The same scenario always gives the same totals.
pub fn simulate(scenario: &Scenario<'_>, heating: Heating) -> Result<HomeTotals, SimulationError> {
    let mut run = run::SimulationRun::new(*scenario, heating)?;
    run.advance(scenario.hours().len())?;
    Ok(run.finish())
}

#[cfg(test)]
mod tests;
