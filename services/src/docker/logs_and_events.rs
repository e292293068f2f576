//! Logs and events of containers.

use super::{Engine, EngineError, LABEL_HOME, LABEL_SERVICE};
use bollard::container::LogOutput;
use bollard::models::EventMessage;
use bollard::query_parameters::{EventsOptionsBuilder, LogsOptions, LogsOptionsBuilder};
use bytes::BytesMut;
use futures::{Stream, StreamExt, stream};
use std::collections::HashMap;
use thermidor_model::ServiceName;

/// A chunk of a container's output, usually a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// Whether it was written to standard error.
    pub stderr: bool,
    /// The text without its line ending.
    pub text: String,
}

/// An event of one of this home's containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerEvent {
    pub service: ServiceName,
    /// `start`, `die`, `oom`, `kill`, `stop`, `destroy` or `health_status: ...`.
    pub action: String,
    pub exit_code: Option<i64>,
}

impl ContainerEvent {
    /// Converts an event of the engine, with Docker's names for Podman's actions. Returns `None` if it names no
    /// service.
    fn from_message(event: EventMessage) -> Option<Self> {
        let mut attributes = event.actor?.attributes?;
        let service = ServiceName::new(attributes.remove(LABEL_SERVICE)?).ok()?;
        let code = attributes.get("exitCode").or_else(|| attributes.get("containerExitCode"));
        let exit_code = code.and_then(|code| code.parse().ok());

        let action = match event.action? {
            died if died == "died" => "die".to_owned(),
            removed if removed == "remove" => "destroy".to_owned(),
            action => action,
        };
        Some(Self { service, action, exit_code })
    }
}

/// The requested events: Docker's names, and for two of them also Podman's.
const EVENTS: [&str; 9] =
    ["start", "die", "died", "oom", "kill", "stop", "destroy", "remove", "health_status"];

/// Cuts a log at the ends of lines. The log of a container with a terminal arrives in chunks of any length.
pub(super) fn in_lines<E>(
    chunks: impl Stream<Item = Result<LogOutput, E>>,
) -> impl Stream<Item = Result<LogOutput, E>> {
    let mut rest = BytesMut::new();
    // A last `None` marks the end of the log, where an unfinished line is passed on too.
    chunks.map(Some).chain(stream::iter([None])).flat_map(move |chunk| {
        let mut lines = Vec::new();
        match chunk {
            Some(Ok(LogOutput::Console { message })) => {
                for part in message.split_inclusive(|byte| *byte == b'\n') {
                    rest.extend_from_slice(part);
                    if part.ends_with(b"\n") {
                        lines.push(Ok(LogOutput::Console { message: rest.split().freeze() }));
                    }
                }
            }
            Some(other) => lines.push(other),
            None if rest.is_empty() => {}
            None => lines.push(Ok(LogOutput::Console { message: rest.split().freeze() })),
        }
        stream::iter(lines)
    })
}

impl Engine {
    /// Streams a container's last `tail` lines (all if `None`), and with `follow` also all later ones.
    pub async fn logs(
        &self,
        service: &ServiceName,
        follow: bool,
        tail: Option<usize>,
    ) -> Result<impl Stream<Item = Result<LogLine, EngineError>> + Send + use<>, EngineError> {
        let tail = tail.map_or_else(|| "all".to_owned(), |lines| lines.to_string());
        let options =
            LogsOptionsBuilder::default().stdout(true).stderr(true).follow(follow).tail(&tail).build();
        self.container_lines(service, self.container(service), options).await
    }

    /// The output of the service's container with this name or id.
    pub(super) async fn container_lines(
        &self,
        service: &ServiceName,
        name: String,
        options: LogsOptions,
    ) -> Result<impl Stream<Item = Result<LogLine, EngineError>> + Send + use<>, EngineError> {
        let client = self.client().await?;
        let what = format!("read the log of {service}");
        let lines = in_lines(client.logs(&name, Some(options)));

        Ok(lines.map(move |line| match line {
            Ok(out) => {
                let stderr = matches!(out, LogOutput::StdErr { .. });
                let text =
                    String::from_utf8_lossy(&out.into_bytes()).trim_end_matches(['\r', '\n']).to_owned();
                Ok(LogLine { stderr, text })
            }
            Err(e) => Err(EngineError::from_bollard(&what, e)),
        }))
    }

    /// The last `tail` lines of a part's present container.
    pub async fn part_logs(
        &self,
        service: &ServiceName,
        part: &str,
        tail: usize,
    ) -> Result<impl Stream<Item = Result<LogLine, EngineError>> + Send + use<>, EngineError> {
        let options = LogsOptionsBuilder::default().stdout(true).stderr(true).tail(&tail.to_string()).build();
        self.container_lines(service, self.present_name(service, part).await?, options).await
    }

    /// The events of this home's containers since `since_s` (Unix time), and all later ones. The stream ends when the
    /// engine does; list the containers again then.
    pub async fn events(
        &self,
        since_s: u64,
    ) -> Result<impl Stream<Item = Result<ContainerEvent, EngineError>> + Send + use<>, EngineError> {
        let client = self.client().await?;
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();

        // Health checks cause `exec_*` events every few seconds, so only useful events are requested.
        let filters = HashMap::from([
            ("label", vec![format!("{LABEL_HOME}={}", self.config.home)]),
            ("type", owned(&["container"])),
            ("event", owned(&EVENTS)),
        ]);
        let options = EventsOptionsBuilder::default().since(&since_s.to_string()).filters(&filters).build();

        Ok(client.events(Some(options)).filter_map(|event| async move {
            match event {
                Ok(event) => ContainerEvent::from_message(event).map(Ok),
                Err(e) => Some(Err(EngineError::from_bollard("report events", e))),
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_log_of_a_terminal_is_cut_into_lines() {
        let console = |text: &'static str| Ok::<_, ()>(LogOutput::Console { message: text.into() });
        let chunks = stream::iter(["one\r\ntw", "o\r\nthree\r\n", "four"].map(console));
        let lines: Vec<_> = in_lines(chunks).collect().await;
        assert_eq!(lines, ["one\r\n", "two\r\n", "three\r\n", "four"].map(console));
    }
}
