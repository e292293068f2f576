//! `thermidor simulate`: a year of a home.yaml. It reads files only, and asks no daemon.

mod plots;
mod tables;

use super::month::{self, MONTHS};
use crate::change::apply;
use crate::console::output::{Format, Output, print, print_line};
use crate::console::text_file;
use clap::Args;
use std::path::{Path, PathBuf};
use tables::Comparison;
use thermidor_api::CommandError;
use thermidor_api::status::VERSION;
use thermidor_model::spec::{HeatClass, Heats, HomeSpec, PriceSpec};
use thermidor_planner::simulate::{
    Assumptions, Draws, Heating, HomeTotals, Scenario, SimulationError, TableError, WeatherYear, simulate,
};

/// This is enough for forty years of weather in the longest format, EPW.
const DATA_MAX_BYTES: u64 = 64 << 20;

#[derive(Debug, Args)]
pub struct SimulateArgs {
    /// Path of the home.yaml.
    file: PathBuf,
    /// A year of weather from PVGIS, Open-Meteo or the DWD, as EPW, or a table with the columns time, temperature and ghi.
    #[arg(long, value_name = "FILE")]
    weather: PathBuf,
    /// Only this month: 1 to 12, or its name.
    #[arg(long, value_parser = month::of_year)]
    month: Option<u8>,
    /// Write SVG plots of a winter week, a summer week and the year into this folder.
    #[arg(long, value_name = "DIR")]
    plots: Option<PathBuf>,
    /// Hot water that is drawn: CSV with the columns quarter_of_year and litres.
    #[arg(long, value_name = "FILE")]
    draws: Option<PathBuf>,
    /// Peak power of solar panels; none if omitted.
    #[arg(long, value_name = "KW", value_parser = parse_amount)]
    roof_kw: Option<f64>,
    /// Power of each steady service; 10 if omitted.
    #[arg(long, value_name = "WATTS", value_parser = parse_amount)]
    service_watts: Option<f64>,
    /// Monthly rent of the server to compare with; 10 if omitted.
    #[arg(long, value_name = "EUROS", value_parser = parse_amount)]
    server_rent: Option<f64>,
    #[command(flatten)]
    output: Output,
}

fn parse_amount(text: &str) -> Result<f64, String> {
    let number = text.parse::<f64>().ok().filter(|number| (0.0..=10_000.0).contains(number));
    number.ok_or_else(|| "give a number from 0 to 10000, such as 7.5".into())
}

pub fn main(args: &SimulateArgs) -> Result<(), CommandError> {
    let (spec, notices) = apply::validate(&args.file, &apply::read(&args.file)?)?;
    notices.iter().for_each(|notice| eprintln!("warning: {}:{notice}", notice.file));
    let weather = read(&args.weather, WeatherYear::parse).map_err(|e| {
        e.with_hint(
            "a year to try is examples/weather/mannheim.csv, in /usr/share/doc/thermidor with the package",
        )
    })?;
    weather.notes().iter().for_each(|note| eprintln!("{}: {note}.", args.weather.display()));
    let draws = args.draws.as_deref().map(|file| read(file, Draws::parse)).transpose()?;

    let usual = Assumptions::of(&spec);
    let assumptions = Assumptions {
        roof_kw: args.roof_kw.unwrap_or(usual.roof_kw),
        service_w: args.service_watts.unwrap_or(usual.service_w),
        server_eur_per_month: args.server_rent.unwrap_or(usual.server_eur_per_month),
        ..usual
    };
    let scenario =
        Scenario { spec: &spec, weather: &weather, draws: draws.as_ref(), month: args.month, assumptions };

    let refused = |error: SimulationError| {
        let mut problem = error.problem();
        problem.text = format!("can't simulate {}: {}", args.file.display(), problem.text);
        CommandError::from(problem)
    };
    let comparison = compare(&scenario).map_err(refused)?;
    warnings(&spec, draws.is_some()).iter().for_each(|warning| eprintln!("warning: {warning}"));

    if let Some(folder) = &args.plots {
        // The plots always show a whole year.
        let year = if args.month.is_some() {
            Some(simulate(&Scenario { month: None, ..scenario }, Heating::AsDeclared).map_err(refused)?)
        } else {
            None
        };
        plots::write(folder, year.as_ref().unwrap_or(&comparison.as_declared))?;
    }

    if args.output.format != Format::Table {
        return print(&comparison, args.output.format);
    }
    let span = args.month.map_or("A year", |month| MONTHS[usize::from(month) - 1]);
    print_line(&format!("{span} of {}\n\n{}", spec.home, tables::text(&comparison)));
    Ok(())
}

fn read<T>(file: &Path, parse: fn(&str) -> Result<T, TableError>) -> Result<T, CommandError> {
    let text = || -> std::io::Result<String> {
        use std::io::Read as _;
        let mut limited = std::fs::File::open(file)?.take(DATA_MAX_BYTES);
        let text = text_file::read_all(&mut limited);
        match limited.limit() {
            0 => Err(std::io::Error::other("it is larger than 64 MiB: keep its last year")),
            _ => text,
        }
    };

    let parsed = text().map_err(|e| e.to_string()).and_then(|text| parse(&text).map_err(|e| e.to_string()));
    parsed.map_err(|error| CommandError::new(format!("can't read {}: {error}", file.display())))
}

/// Simulates each way of heating in a thread of its own.
fn compare(scenario: &Scenario<'_>) -> Result<Comparison, SimulationError> {
    type Running<'a> = std::thread::ScopedJoinHandle<'a, Result<HomeTotals, SimulationError>>;
    fn wait(thread: Running<'_>) -> Result<HomeTotals, SimulationError> {
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    std::thread::scope(|scope| {
        let start = |heating| scope.spawn(move || simulate(scenario, heating));
        let ignoring_prices = scenario.has_cheap_hours().then(|| start(Heating::IgnoringPrices));
        let electric_heaters = start(Heating::ElectricHeaters);
        Ok(Comparison {
            version: VERSION,
            home: scenario.spec.home.to_string(),
            month: scenario.month,
            days: scenario.hours().len() / 24,
            assumptions: scenario.assumptions,
            as_declared: simulate(scenario, Heating::AsDeclared)?,
            ignoring_prices: ignoring_prices.map(wait).transpose()?,
            electric_heaters: wait(electric_heaters)?,
        })
    })
}

/// Returns the reasons why the results may not be what a person expects.
fn warnings(spec: &HomeSpec, has_draws: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, radiator) in &spec.radiators {
        if radiator.sensor.is_none() || radiator.comfort.is_none() {
            warnings.push(format!(
                "{name} follows no temperature, as in a real home: it needs `sensor` and `comfort`"
            ));
        }
    }
    for (name, service) in &spec.services {
        if service.heat == HeatClass::Elastic && service.recipe.is_some() {
            warnings.push(format!("{name} has work only now and then, so no heat is counted for it"));
        }
    }
    if matches!(spec.heating.energy.price, Some(PriceSpec::Read { .. })) {
        warnings
            .push("published prices are not simulated: give `energy.price` as a number or by hours".into());
    }
    if has_draws && spec.radiators.values().all(|radiator| radiator.heats == Heats::Room) {
        warnings.push("`--draws` has no effect: no radiator heats water".into());
    }
    warnings
}
