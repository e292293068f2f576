//! Why a year can't be simulated.

use thermidor_model::{Problem, ProblemCode, Refusal};

/// Why the simulated home could not be declared.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.problem())]
pub enum SimulationError {
    NoRadiator,
    Refused(Refusal),
}

impl SimulationError {
    pub fn problem(&self) -> Problem {
        match self {
            Self::NoRadiator => Problem::new(ProblemCode::Refused, "it has no radiator")
                .advise(": ", "declare one under `radiators:`"),
            Self::Refused(refusal) => refusal.problem(),
        }
    }
}

/// Why a file of weather or of hot water can't be read.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    #[error("the file is empty")]
    Empty,
    #[error("it has no columns `quarter_of_year` and `litres`: begin the file with `quarter_of_year,litres`")]
    NoDraws,
    #[error(
        "line {line}: it has {columns} columns and the header {wanted}: with decimal commas, put `;` between columns"
    )]
    TooWide { line: usize, columns: usize, wanted: usize },
    #[error("line {line}: {what} is missing")]
    NoValue { line: usize, what: &'static str },
    #[error("line {line}: {what} must be a number from {least} to {most}, not `{field:.40}`")]
    OutOfRange { line: usize, what: &'static str, least: f64, most: f64, field: String },
    /// A temperature is out of range, but would be a possible one in °F.
    #[error("{0}: if the file is in °F, add `(°F)` to the name of its column")]
    Fahrenheit(Box<Self>),
    #[error("line {line}: hour {hour} follows hour {last}: give each once, in order")]
    OutOfOrder { line: usize, hour: f64, last: f64 },
    #[error(
        "it has {0} hours, but a year has 8760 or 8784: give one line for each hour, or a column with dates"
    )]
    NotAYear(usize),
    #[error(
        "it is not in a format of EPW, TMY3, PVGIS, Open-Meteo or the DWD, and has no column `temperature`: \
         call its columns `time`, `temperature` and `ghi`"
    )]
    NoWeather,
    #[error("line {line}: several columns have the temperature: keep the one of outdoors")]
    Temperatures { line: usize },
    #[error("line {line}: the temperature must be in °C, °F or K, not in `{unit:.40}`")]
    TemperatureUnit { line: usize, unit: String },
    #[error("line {line}: the sun must be in W/m², not in `{unit:.40}`: convert its column, or remove it")]
    SunUnit { line: usize, unit: String },
    #[error(
        "line {line}: there is no column `time`: add one with dates as in 2026-01-31 18:00, \
         or a column `hour` that counts from 1 January"
    )]
    NoTimeColumn { line: usize },
    #[error(
        "line {line}: it is about `{other:.60}`, and earlier ones about `{first:.60}`: keep only one of them"
    )]
    Mixed { line: usize, first: String, other: String },
    #[error("line {line}: it has no valid date and time: write them as in 2026-01-31 18:00")]
    NoTime { line: usize },
    #[error("it has no temperature from {from} to {until}: give a whole year, with gaps of 3 days at most")]
    Gap { from: String, until: String },
    #[error("it is no valid CSV: {0}")]
    Csv(#[from] csv::Error),
    #[error("it is no valid JSON: {0}")]
    Json(#[from] serde_json::Error),
}
