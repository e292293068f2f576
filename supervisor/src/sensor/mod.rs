//! Temperature sensors. A stale reading does not count: the caller gets the reason in words, and the radiator's demand
//! is unknown.

mod external;
mod headers;
mod polling;
pub mod power;
mod simulated;

use reqwest::header::HeaderMap;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_model::spec::SensorSpec;

pub use headers::request_headers;
pub use polling::PolledSensor;
pub use power::{Measured, PowerMeter};
pub use simulated::{CONTROL_FILE, Control, SimulatedRoom};

/// Readings outside of this range are invalid, °C.
const PLAUSIBLE_C: std::ops::RangeInclusive<f64> = -60.0..=150.0;

/// Time limit of one reading.
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest answer that is read, bytes.
pub const ANSWER_MAX: usize = 64 * 1024;

/// A temperature and its age.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Reading {
    /// °C
    pub celsius: f64,
    /// Time since it was measured.
    pub age: Duration,
}

/// Why there is no reading.
#[derive(Debug, thiserror::Error)]
pub enum SensorError {
    #[error("can't set up the sensor's HTTP client")]
    Client(#[source] reqwest::Error),
    #[error("can't read {url}")]
    Http {
        url: String,
        #[source]
        source: reqwest::Error,
    },
    #[error("can't run `{command}`")]
    Command {
        command: String,
        #[source]
        source: std::io::Error,
    },
    #[error("`{command}` ended with {status}: {words}")]
    Ended {
        command: String,
        status: std::process::ExitStatus,
        /// The first line that it wrote to standard error.
        words: String,
    },
    #[error("can't read {path}")]
    File {
        path: String,
        #[source]
        source: std::io::Error,
    },
    #[error("{from} did not answer within {} s", READ_TIMEOUT.as_secs())]
    Slow {
        /// The URL, command or file.
        from: String,
    },
    /// More than [`ANSWER_MAX`].
    #[error("the answer of {from} is longer than {ANSWER_MAX} bytes")]
    Long {
        /// The URL, command or file.
        from: String,
    },
    #[error("{from} did not return a temperature: {why}")]
    Garbage {
        /// The URL, command or file.
        from: String,
        why: String,
    },
    #[error("the last reading of {from} is {age_s} s old and expired after {stale_s} s")]
    Stale {
        /// The URL, command or file.
        from: String,
        age_s: u64,
        stale_s: u64,
    },
}

enum Kind {
    /// The client is created at the first reading.
    Http {
        url: String,
        path: String,
        headers: HeaderMap,
        client: Option<reqwest::Client>,
    },
    Command {
        argv: Vec<String>,
    },
    File {
        path: String,
    },
    Simulated(SimulatedRoom),
}

pub struct Sensor {
    kind: Kind,
    stale: Duration,
    last: Option<(f64, Instant)>,
}

impl Sensor {
    /// `data` is the radiator's data folder, where a simulated room finds its [`CONTROL_FILE`].
    pub fn new(spec: &SensorSpec, data: &Path) -> Self {
        let (kind, stale_s) = match spec {
            SensorSpec::Http { url, path, stale_s, .. } => {
                let (url, path) = (url.clone(), path.clone());
                (Kind::Http { url, path, headers: HeaderMap::new(), client: None }, *stale_s)
            }
            SensorSpec::Command { argv, stale_s } => (Kind::Command { argv: argv.clone() }, *stale_s),
            SensorSpec::File { path, stale_s } => (Kind::File { path: path.clone() }, *stale_s),
            SensorSpec::Simulated { start_c, loss_w_per_k, capacity_kj_per_k, outdoor_c, speed } => {
                let room = thermidor_model::heat::simulation::Room {
                    temperature_c: *start_c,
                    loss_w_per_k: *loss_w_per_k,
                    capacity_j_per_k: capacity_kj_per_k * 1000.0,
                };
                (Kind::Simulated(SimulatedRoom::new(room, *outdoor_c, *speed, data)), u64::MAX)
            }
        };
        Self { kind, stale: Duration::from_secs(stale_s), last: None }
    }

    /// Sets the [`request_headers`] of an HTTP sensor.
    pub fn with_headers(mut self, new: HeaderMap) -> Self {
        if let Kind::Http { headers, client, .. } = &mut self.kind {
            (*headers, *client) = (new, None);
        }
        self
    }

    /// Reads the temperature. `heat_w` is the radiator's measured power, which warms a simulated room. If a reading
    /// fails, the last one is used until it is stale.
    pub async fn read(&mut self, heat_w: f64) -> Result<Reading, SensorError> {
        let fresh = match &mut self.kind {
            Kind::Simulated(room) => {
                let celsius = room.advance(Instant::now(), heat_w);
                return Ok(Reading { celsius, age: Duration::ZERO });
            }
            Kind::Http { url, path, headers, client } => {
                match client.clone().map_or_else(|| external::client(headers), Ok) {
                    Ok(made) => external::http(client.insert(made), url, path).await,
                    Err(why) => Err(why),
                }
            }
            Kind::Command { argv } => external::command(argv).await,
            Kind::File { path } => external::file(path).await,
        };
        let now = Instant::now();
        match fresh {
            Ok((celsius, age)) if age <= self.stale => {
                self.last = now.checked_sub(age).map(|measured| (celsius, measured));
                Ok(Reading { celsius, age })
            }
            Ok((_, age)) => Err(SensorError::Stale {
                from: self.from(),
                age_s: age.as_secs(),
                stale_s: self.stale.as_secs(),
            }),
            Err(why) => match self.last.map(|(celsius, at)| (celsius, now.duration_since(at))) {
                Some((celsius, age)) if age <= self.stale => {
                    tracing::warn!(
                        error = &why as &dyn std::error::Error,
                        "can't read the temperature, using the last reading"
                    );
                    Ok(Reading { celsius, age })
                }
                _ => Err(why),
            },
        }
    }

    /// The simulated room, if this is one: it knows its outdoor temperature, and its control file may set a target.
    pub fn simulated(&self) -> Option<&SimulatedRoom> {
        match &self.kind {
            Kind::Simulated(room) => Some(room),
            _ => None,
        }
    }

    /// Outdoor temperature, °C, if the sensor knows it.
    pub fn outdoor_c(&self) -> Option<f64> {
        self.simulated().map(SimulatedRoom::outdoor_c)
    }

    fn from(&self) -> String {
        match &self.kind {
            Kind::Http { url, .. } => url.clone(),
            Kind::Command { argv } => argv.join(" "),
            Kind::File { path } => path.clone(),
            Kind::Simulated(_) => "the simulated room".into(),
        }
    }
}

#[cfg(test)]
mod tests;
