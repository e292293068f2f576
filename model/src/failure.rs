//! Why a radiator can't prepare or start a service. Programs look at the kind, and people read the text.

use crate::host_needs::lack_message;
use crate::name::ServiceName;
use crate::problem::{Problem, ProblemCode, ProblemSubject};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    pub kind: FailureKind,
    pub text: String,
    /// See [`Problem::output`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
}

/// The kinds of failure. If the radiators fail in different ways, the kind that comes first is nearest to a remedy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FailureKind {
    /// Something that the container needs is on its way, so nobody has to act.
    Awaited,
    /// The secret of this name is not set.
    Secret(String),
    /// No radiator that answers has the files from which the image is built.
    BuildContext,
    RegistryLogin,
    RegistryLimit,
    RegistryUnreachable,
    /// The image can't be pulled or built for another reason.
    Image,
    /// A command of `post_start:` or `pre_stop:` has failed.
    Hook,
    Other,
    Firewall,
    Engine,
    /// A device or a path is missing here. That is no fault, because another radiator may have it.
    Lack,
}

impl FailureKind {
    /// Returns what a person can do, beginning in lower case. It names no service, so that several services can share
    /// one problem.
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Awaited | Self::Other => return None,
            Self::Secret(name) => return Some(format!("run `thermidor secret set {name}`")),
            Self::BuildContext => {
                "switch on the other radiators, or run `thermidor apply` where its folder is"
            }
            Self::RegistryLogin => {
                "correct the image's name or the login, and run `thermidor apply home.yaml`"
            }
            Self::RegistryLimit => "wait, or add another account under `registries:` with `thermidor edit`",
            Self::RegistryUnreachable => {
                "if the image's name is wrong, correct it and run `thermidor apply home.yaml`"
            }
            Self::Image => "correct the image's name or its Dockerfile, and run `thermidor apply home.yaml`",
            Self::Hook => "correct that command in the Compose file, and run `thermidor apply home.yaml`",
            Self::Firewall => "install nftables on that radiator, and reboot it",
            Self::Engine => {
                "run `systemctl restart docker` on that radiator; with Podman, restart podman.socket"
            }
            Self::Lack => "plug the device in, or mount the folder",
        };
        Some(hint.to_owned())
    }
}

impl Failure {
    pub fn new(kind: FailureKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into(), output: None }
    }

    /// Returns the failure of a radiator that does not have these devices or paths.
    pub fn lack(missing: &[String]) -> Self {
        Self::new(FailureKind::Lack, lack_message(missing))
    }

    pub fn is_lack(&self) -> bool {
        self.kind == FailureKind::Lack
    }

    /// The text with the output, for a terminal or a log.
    pub fn in_full(&self) -> String {
        match &self.output {
            Some(output) => format!("{}; last output: {output}", self.text),
            None => self.text.clone(),
        }
    }

    /// Returns the problem that a radiator reports for this failure.
    pub fn problem(&self, service: &ServiceName) -> Problem {
        let mut problem =
            Problem::new(ProblemCode::StepFailed, format!("{service}: {}", self.text)).about(service);
        problem.reason = Some(self.text.clone());
        problem.output.clone_from(&self.output);
        if let FailureKind::Secret(name) = &self.kind {
            problem.affects.push(ProblemSubject::Secret { name: name.clone() });
        }

        match self.kind.hint() {
            Some(hint) => problem.advise(". ", hint).without_command(),
            None => problem,
        }
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Self {
        Self::new(FailureKind::Other, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::mail;

    #[test]
    fn the_output_of_a_build_is_in_no_sentence_of_its_problem() {
        let failure =
            Failure { output: Some("TOKEN=abc".into()), ..Failure::new(FailureKind::Image, "code 7") };
        let problem = failure.problem(&mail());
        assert_eq!(problem.text, "mail: code 7");
        assert!(!problem.to_string().contains("TOKEN") && problem.hint.is_some());
        assert_eq!(problem.output, failure.output);
    }
}
