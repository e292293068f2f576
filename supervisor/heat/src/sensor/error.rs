//! Why there is no reading.

use super::leaves::list_names;
use std::time::Duration;
use thermidor_model::heat::Diagnosis;
use thermidor_model::spec::SensorSpec;
use thermidor_model::spec::units::METER_SIGN_HINT;

/// The time limit of one reading.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a sensor has no reading. `from` is the URL, program, file, topic or chip.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SensorError {
    #[error("can't set up the sensor's HTTP client")]
    Client(#[source] reqwest::Error),
    #[error("can't read {url}")]
    Http {
        url: String,
        #[source]
        source: reqwest::Error,
    },
    #[error("can't run `{command}`")]
    NotStarted {
        command: String,
        #[source]
        source: std::io::Error,
    },
    #[error("can't run `{command}`")]
    Command {
        command: String,
        #[source]
        source: std::io::Error,
    },
    #[error("`{command}` ended with {status}")]
    Ended {
        command: String,
        status: std::process::ExitStatus,
        /// This may contain a secret, so only `thermidor sensor test` shows it.
        stderr: Vec<u8>,
    },
    #[error("can't read {path}")]
    File {
        path: String,
        #[source]
        source: std::io::Error,
    },
    #[error("{from} did not answer within {} s", READ_TIMEOUT.as_secs())]
    Slow { from: String },
    #[error("the answer of {from} is longer than {max_bytes} bytes")]
    Long { from: String, max_bytes: usize },
    #[error("{from} did not return {what}: {}", flaw.diagnosis().text)]
    Unusable { from: String, what: &'static str, flaw: Flaw },
    #[error("the last reading of {from} expired after {stale_s} s")]
    Stale { from: String, stale_s: u64 },
}

/// What is wrong with a sensor's response.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum Flaw {
    /// The response has no value, which is true of many messages of a healthy device.
    #[error("{0}")]
    Absent(Diagnosis),
    #[error("{0}")]
    Garbage(Diagnosis),
    /// A temperature in °C that is most likely garbage too. But if it is true, a limit must act on it.
    #[error("{1}")]
    TooHot(f64, Diagnosis),
    /// A `path` would settle which value is meant, most likely this path.
    #[error("{diagnosis}")]
    Unchosen { diagnosis: Diagnosis, path: String, is_garbage: bool },
}

impl Flaw {
    /// Makes the flaw that several `paths` fit, the likeliest first. `lead` is the text that comes before them.
    pub(super) fn ambiguous(lead: &str, paths: Vec<String>) -> Self {
        let path = paths.first().cloned().unwrap_or_default();
        Self::Unchosen {
            diagnosis: Diagnosis::new(format!("{lead} {}", list_names(paths)), "choose one with `path`"),
            path,
            is_garbage: true,
        }
    }

    /// Ends an open choice with what to write for this source in home.yaml.
    pub(super) fn with_line(self, source: &SensorSpec, needs_sign: bool) -> Self {
        let Self::Unchosen { mut diagnosis, path, is_garbage } = self else { return self };
        let line = match source {
            SensorSpec::Mqtt { topic, .. } => format!("as in `mqtt: {{ topic: {topic:?}, path: {path:?} }}`"),
            // Problems are mailed, and any part of a URL may be secret.
            SensorSpec::Http { .. } => format!("as in `http: {{ url: …, path: {path:?} }}`"),
            _ => "which only `mqtt` and `http` have: let this source give nothing but that value".to_owned(),
        };

        let sign = if needs_sign { format!("; {METER_SIGN_HINT}") } else { String::new() };
        diagnosis.hint = diagnosis.hint.map(|hint| format!("{hint}, {line}{sign}"));
        if is_garbage { Self::Garbage(diagnosis) } else { Self::Absent(diagnosis) }
    }

    fn diagnosis(&self) -> &Diagnosis {
        match self {
            Self::Absent(it)
            | Self::Garbage(it)
            | Self::TooHot(_, it)
            | Self::Unchosen { diagnosis: it, .. } => it,
        }
    }
}

impl SensorError {
    pub(super) fn is_garbage(&self) -> bool {
        matches!(self, Self::Long { .. } | Self::Unusable { flaw: Flaw::Garbage(_) | Flaw::TooHot(..), .. })
    }

    /// Whether both errors are of the same kind, whatever their details are.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Http { source, .. }, Self::Http { source: other, .. }) => {
                source.status() == other.status()
            }
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }

    /// Describes the error with its causes, and with its remedy if one is known.
    pub(super) fn diagnosis(&self) -> Diagnosis {
        let causes: Vec<_> = anyhow::Chain::new(self).map(|cause| cause.to_string()).collect();
        let hint = match self {
            Self::Unusable { flaw, .. } => flaw.diagnosis().hint.clone(),
            Self::Http { source, .. } if source.is_redirect() => Some("give `url:` the final address".into()),
            _ => None,
        };
        Diagnosis { text: causes.join(": "), hint }
    }
}
