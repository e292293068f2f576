//! Why a year can't be simulated.

use thermidor_model::Refusal;

/// Why no home could be declared like that.
#[derive(Debug, thiserror::Error)]
pub enum SimulationError {
    #[error("it has no radiator: declare one under `radiators:`")]
    NoRadiator,
    #[error("{0}")]
    Refused(Refusal),
}

/// Why a file of weather or of hot water can't be read.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    #[error("the file is empty")]
    Empty,
    #[error("line {line}: there is no column `{name}`: begin the file with `{header}`")]
    NoColumn { line: usize, name: &'static str, header: &'static str },
    #[error(
        "line {line}: it has {columns} columns and the header {wanted}: with decimal commas, put `;` between columns"
    )]
    TooWide { line: usize, columns: usize, wanted: usize },
    #[error("line {line}: {what} is missing")]
    NoValue { line: usize, what: &'static str },
    #[error("line {line}: {what} must be a number from {least} to {most}, not `{field:.40}`")]
    OutOfRange { line: usize, what: &'static str, least: f64, most: f64, field: String },
    /// A temperature is out of range, but would be a possible one in °F.
    #[error("{0}: if the file is in °F, convert it with (°F - 32) / 1.8")]
    Fahrenheit(Box<Self>),
    #[error("line {line}: hour {hour} follows hour {last}: give each once, in order")]
    OutOfOrder { line: usize, hour: f64, last: f64 },
    #[error("it has {0} hours, but a year has 8760 or 8784: give one line for each hour")]
    NotAYear(usize),
}
