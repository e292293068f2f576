//! Errors between a radiator and its container engine, phrased so that a person can act on them.

use std::time::Duration;
use thermidor_host::error_chain::chain_without_repeats;
use thermidor_model::ServiceName;
use thermidor_model::failure::{Failure, FailureKind};
use thermidor_model::host_needs::lack_message;

/// Why a call to the container engine failed.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// Nothing listens on the socket, or the connection broke.
    #[error("can't reach Docker to {what}: {reason}")]
    Gone { what: String, reason: String },
    /// The engine did not respond within the timeout of the call. Whether it did what was requested is unknown.
    #[error("Docker did not answer within {} s when asked to {what}", .limit.as_secs_f32())]
    Slow { what: String, limit: Duration },
    #[error("Docker refused to {what}: {reason} (status {status})")]
    Refused { what: String, status: u16, reason: String },
    #[error("Docker sent an invalid answer when asked to {what}: {reason}")]
    Garbled { what: String, reason: String },
    #[error("{service} has no container on this radiator")]
    NotPrepared { service: String },
    #[error("can't start {service}: it has been started again meanwhile")]
    OtherEpoch {
        service: String,
        /// The recorded epoch, or 0 if there is none.
        running: u64,
        wanted: u64,
    },
    #[error("{service} is not started: this radiator may no longer run it")]
    LeaseEnded { service: String },
    #[error("can't start {service}: no volume is mounted at {path}")]
    NotMounted { service: String, path: String },
    #[error(
        "no subnet is free for the network of {service}: this radiator has routes to all private addresses. \
         `ip route` lists them; narrow one"
    )]
    NoSubnet { service: String },
    #[error("can't pull or build the image {image}: {reason}")]
    Image { image: String, reason: String },
    /// The error is followed by the last lines of the build or the command that has caused it.
    #[error("{error}; last output: {output}")]
    WithOutput { error: Box<Self>, output: String },
    /// A registry has responded with an error of a known kind.
    #[error("can't pull or build the image {image}: {reason}")]
    Registry { image: String, reason: String, kind: FailureKind },
    /// The version of an image that the home runs is not on this radiator, and can't be downloaded.
    #[error(
        "can't get the version of {image} that the home runs: {reason}. If its registry no longer has that version, \
         `thermidor update` changes the home to the newest one; for a service, `thermidor apply --pull` does too"
    )]
    Version { image: String, reason: String },
    #[error("can't pause a container that writes to a folder above this one's mounts: {reason}")]
    NotPaused { reason: std::io::Error },
    /// The app can't run on this radiator as it is.
    #[error("{0}")]
    Unfit(String),
    /// This radiator does not have these devices or paths of the app.
    #[error("{}", lack_message(.0))]
    Lacks(Vec<String>),
    #[error("`{hook}` of {part} failed: {reason}")]
    Hook { hook: &'static str, part: String, reason: String },
    /// An error of the radiator's own files.
    #[error("{what}")]
    Files {
        what: String,
        #[source]
        source: std::io::Error,
    },
}

impl EngineError {
    /// Whether the same call may succeed later without any other change.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Gone { .. } | Self::Slow { .. } | Self::NotPaused { .. })
    }

    /// The error as a radiator reports it.
    pub fn failure(&self) -> Failure {
        let kind = match self {
            Self::WithOutput { error, output } => {
                return Failure { output: Some(output.clone()), ..error.failure() };
            }
            Self::Files { source, .. } => {
                return Failure::new(FailureKind::Other, format!("{self}: {source}"));
            }
            Self::Gone { .. } => FailureKind::Engine,
            Self::Image { .. } => FailureKind::Image,
            Self::Registry { kind, .. } => kind.clone(),
            Self::Lacks(_) => FailureKind::Lack,
            Self::Hook { .. } => FailureKind::Hook,
            _ => FailureKind::Other,
        };
        Failure::new(kind, self.to_string())
    }

    pub(super) fn with_output(self, output: String) -> Self {
        if output.is_empty() { self } else { Self::WithOutput { error: Box::new(self), output } }
    }

    pub fn without_output(&self) -> &Self {
        match self {
            Self::WithOutput { error, .. } => error,
            other => other,
        }
    }

    /// The same error, if it ended the download of the version that the home runs.
    pub(super) fn of_version(self, image: &str) -> Self {
        match self {
            Self::Refused { reason, .. } | Self::Image { reason, .. } | Self::Registry { reason, .. } => {
                Self::Version { image: image.to_owned(), reason }
            }
            Self::WithOutput { error, output } => error.of_version(image).with_output(output),
            other => other,
        }
    }

    pub(super) fn is_status(&self, wanted: u16) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == wanted)
    }

    /// Podman returns status 500 when it is asked to kill a container that does not run; Docker returns 409.
    pub(super) fn is_podmans_not_running(&self) -> bool {
        // Podman sends the second message if the container ends during the request.
        let messages = ["can only kill running containers", "container state improper: stopped"];
        matches!(self, Self::Refused { status: 500, reason, .. } if messages.iter().any(|message| reason.contains(message)))
    }

    /// Podman 4.3 can't describe a container whose process ends while it reads that process's control group.
    pub(super) fn is_podmans_ended_process(&self) -> bool {
        matches!(self, Self::Refused { status: 500, reason, .. } if reason.contains("/cgroup: no such process"))
    }

    /// Whether a container's name is taken. Docker reports that with status 409, and Podman with 500.
    pub(super) fn is_name_in_use(&self) -> bool {
        matches!(self, Self::Refused { reason, .. } if reason.contains("is already in use"))
    }

    /// Whether a start has failed because of what is left of the container with this id. Such a container never starts
    /// again. After a restart of Docker, containerd or runc may keep a task or a folder of a container that has ended.
    /// They also keep its first process if the lease is paused in the middle of a start.
    pub(super) fn is_leftover_of(&self, id: &str) -> bool {
        let Self::Refused { reason, .. } = self else { return false };
        let with_id =
            [format!("{id}: already exists"), format!("{id}: file exists"), format!("id exists: {id}")];
        let without_id = ["cannot start a container in the paused state", "id already in use"];
        with_id.iter().map(String::as_str).chain(without_id).any(|message| reason.contains(message))
    }

    pub(super) fn from_bollard(what: &str, error: bollard::errors::Error) -> Self {
        use bollard::errors::Error as B;
        let what = what.to_owned();
        match error {
            B::DockerResponseServerError { status_code, message } => {
                Self::Refused { what, status: status_code, reason: message }
            }
            B::SocketNotFoundError(path) => Self::Gone { what, reason: format!("no socket at {path}") },
            B::RequestTimeoutError => Self::Gone { what, reason: "the connection timed out".into() },
            e @ (B::IOError { .. } | B::HyperResponseError { .. } | B::HyperLegacyError { .. }) => {
                Self::Gone { what, reason: chain_without_repeats(&e) }
            }
            B::DockerStreamError { error } => Self::Refused { what, status: 200, reason: error },
            e => Self::Garbled { what, reason: chain_without_repeats(&e) },
        }
    }
}

/// Why a command in a container has not succeeded.
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    #[error("{0} is not running")]
    NotRunning(ServiceName),
    #[error("the part does not run")]
    PartNotRunning,
    #[error("exit code {code}{}{output}", if .output.is_empty() { "" } else { "; last output: " })]
    Failed { code: i64, output: String },
    /// A tool of Thermidor's own images has failed, and its output says why.
    #[error("{0}")]
    ToolFailed(String),
    #[error("it did not end within {} s", .0.as_secs())]
    Late(Duration),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_errors_are_distinguished_and_only_unreachable_and_slow_are_temporary() {
        use bollard::errors::Error as B;
        let refused = EngineError::from_bollard(
            "start mail",
            B::DockerResponseServerError { status_code: 404, message: "no such container".into() },
        );
        assert_eq!(refused.to_string(), "Docker refused to start mail: no such container (status 404)");
        assert!(refused.is_status(404) && !refused.is_temporary());

        let gone = EngineError::from_bollard("start mail", B::SocketNotFoundError("/x".into()));
        assert!(gone.is_temporary() && gone.to_string().contains("can't reach Docker"), "{gone}");

        let slow = EngineError::Slow { what: "start mail".into(), limit: Duration::from_millis(1500) };
        assert_eq!(slow.to_string(), "Docker did not answer within 1.5 s when asked to start mail");
    }
}
