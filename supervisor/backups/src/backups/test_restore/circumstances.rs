//! Tells a service that fails on its restored data from one that fails because of the test itself, which gives it no
//! network, and only the memory and disk space that the radiator has to spare.

use futures::TryStreamExt as _;
use thermidor_model::ServiceName;
use thermidor_radiator::observed::seen_parts;
use thermidor_services::docker::{Engine, EngineError};

/// How many lines at the end of a container's output are searched for the cause. A stack trace can follow it.
const LAST_LINES: usize = 100;
/// The exit code after SIGKILL. The kernel kills the containers of a test first when memory is short.
const KILLED_EXIT_CODE: i64 = 137;

/// How the C library and the usual runtimes word these errors, in lower case.
const NO_MEMORY: [&str; 3] = ["cannot allocate memory", "out of memory", "outofmemoryerror"];
const NO_SPACE: [&str; 2] = ["no space left on device", "disk is full"];
const NO_NETWORK: [&str; 18] = [
    "network is unreachable",
    "network unreachable",
    "failure in name resolution",
    "could not resolve",
    "bad address '",
    "no such host",
    "unknownhostexception",
    "eai_again",
    "enetunreach",
    "enotfound",
    "getaddrinfo",
    "try again",
    "server misbehaving",
    "name or service not known",
    "name does not resolve",
    "could not translate host name",
    "failed to lookup address",
    "no route to host",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    #[error("there is too little memory for the test")]
    Memory,
    #[error("there is too little disk space for the test")]
    Space,
    #[error("the service needs the network, which a test does not have")]
    Network,
}

/// A container of a test that has failed.
#[derive(Debug, Default)]
pub struct TestedContainer {
    oom: bool,
    exit_code: Option<i64>,
    last_lines: Vec<String>,
}

impl TestedContainer {
    pub async fn of_service(engine: &Engine, service: &ServiceName) -> Result<Vec<Self>, EngineError> {
        let Some(found) = engine.find_test_restore(service).await? else { return Ok(Vec::new()) };
        let last_lines = engine.test_restore_logs(service, LAST_LINES).await?;
        Ok(vec![Self { oom: found.oom, exit_code: found.exit_code, last_lines }])
    }

    /// Returns the parts of an app that are not well. `engine` is the one for test restores.
    pub async fn of_app(engine: &Engine, service: &ServiceName) -> Result<Vec<Self>, EngineError> {
        let mut all = Vec::new();
        for (part, observed) in seen_parts(engine.find(service).await?.as_ref()) {
            let is_well =
                if observed.running { observed.healthy == Some(true) } else { observed.exit_code == Some(0) };
            if observed.started_at.is_some() && !is_well {
                let lines = engine.part_logs(service, &part, LAST_LINES).await?;
                let last_lines = lines.map_ok(|line| line.text).try_collect().await?;
                all.push(Self { oom: observed.oom, exit_code: observed.exit_code, last_lines });
            }
        }
        Ok(all)
    }

    /// Returns what the test has denied the container. Our own recipes work without a network, although they complain.
    pub fn shortage(&self, is_recipe: bool) -> Option<Shortage> {
        let output = self.last_lines.join("\n").to_lowercase();
        let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| output.contains(phrase));
        if self.oom || self.exit_code == Some(KILLED_EXIT_CODE) || mentions(&NO_MEMORY) {
            Some(Shortage::Memory)
        } else if mentions(&NO_SPACE) {
            Some(Shortage::Space)
        } else if mentions(&NO_NETWORK) && !is_recipe {
            Some(Shortage::Network)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_that_the_test_has_not_caused_counts_against_the_backup() {
        let ended = |code, line: &str| TestedContainer {
            oom: false,
            exit_code: Some(code),
            last_lines: vec![line.to_owned()],
        };
        let offline = "curl: (6) Could not resolve host: db.example.org";
        for (container, shortage) in [
            (ended(1, "PANIC: could not locate a valid checkpoint record"), None),
            (ended(1, "FATAL: could not write to file: No space left on device"), Some(Shortage::Space)),
            (ended(1, "FATAL: could not map shared memory: Cannot allocate memory"), Some(Shortage::Memory)),
            (ended(KILLED_EXIT_CODE, ""), Some(Shortage::Memory)),
            (TestedContainer { oom: true, ..Default::default() }, Some(Shortage::Memory)),
            (ended(6, offline), Some(Shortage::Network)),
            (ended(1, "socket.gaierror: [Errno -3] Try again"), Some(Shortage::Network)),
            (ended(1, "lookup example.org on 127.0.0.11:53: server misbehaving"), Some(Shortage::Network)),
        ] {
            assert_eq!(container.shortage(false), shortage, "{container:?}");
        }
        assert_eq!(ended(1, offline).shortage(true), None);
    }
}
