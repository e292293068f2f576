//! Inspects containers. Only the fields that are used here are parsed, because Docker's client library rejects a whole
//! response for one unknown value, and Podman has states of its own.

use super::{Engine, EngineError, LABEL_INHERITS, LABEL_INIT, OwnVolume, cgroup_of, retry_while};
use crate::http_client::{self, HttpError};
use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::http::request::Builder;
use hyper::{Request, Version};
use procfs::FromRead;
use procfs::process::Status;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::time::Duration;
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_model::ServiceName;
use tokio::net::UnixStream;

/// The longest response that is read, in bytes.
const RESPONSE_MAX: usize = 16 << 20;

/// A container as the engine describes it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Inspected {
    pub id: String,
    /// The name with a leading slash. It is empty if the container was only listed.
    pub name: String,
    pub image: String,
    pub config: Config,
    /// When it was created, in RFC 3339.
    pub created: Option<String>,
    /// Where its layer is, if the engine says so.
    pub graph_driver: serde_json::Value,
    pub state: ContainerState,
    pub network_settings: Networks,
    pub mounts: Option<Vec<ContainerMount>>,
    pub host_config: Requested,
    /// Whether it is running, but its network has ended with its holder.
    #[serde(skip)]
    pub is_cut_off: bool,
}

/// What a container was created with. Podman lists all volumes under `binds`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Requested {
    pub mounts: Option<Vec<ContainerMount>>,
    pub binds: Option<Vec<String>>,
    /// The CPU limit in billionths of a core, or 0 for no limit.
    pub nano_cpus: Option<i64>,
    pub readonly_rootfs: Option<bool>,
}

impl Requested {
    fn has_volume(&self) -> bool {
        self.mounts.iter().flatten().any(|mount| mount.kind == "volume")
            || self.binds.iter().flatten().any(|bind| !bind.starts_with('/'))
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ContainerMount {
    /// `bind` for a mount of ours, or `volume` for one that the image declares.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The path on the radiator.
    pub source: PathBuf,
    pub destination: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Config {
    /// The name of the image that it was created from.
    pub image: String,
    pub labels: Option<HashMap<String, String>>,
    /// A name or a number, depending on the engine; missing means SIGTERM.
    pub stop_signal: serde_json::Value,
    /// The grace period of a stop, in seconds.
    pub stop_timeout: Option<i64>,
    /// The health test, including what the container takes from its image.
    pub healthcheck: Option<HealthTest>,
    pub shell: Option<Vec<String>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct HealthTest {
    pub test: Option<Vec<String>>,
    /// The timeout in nanoseconds, or 0 for the default.
    pub timeout: Option<i64>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ContainerState {
    pub running: bool,
    /// The pid of the first process, or 0 if there is none.
    pub pid: i64,
    pub exit_code: i64,
    #[serde(rename = "OOMKilled")]
    pub oom_killed: bool,
    pub started_at: Option<String>,
    pub error: Option<String>,
    pub health: Option<Health>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Health {
    pub status: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Networks {
    pub networks: Option<HashMap<String, Network>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Network {
    #[serde(rename = "IPAddress")]
    pub ip_address: Option<String>,
    #[serde(rename = "GlobalIPv6Address")]
    pub ipv6_address: Option<String>,
}

impl Inspected {
    pub(super) fn label(&self, name: &str) -> Option<&String> {
        self.config.labels.as_ref()?.get(name)
    }

    /// Whether it is stopped and was created by an earlier version, which always put an init in front. It is then
    /// created again, because images with an init of their own don't start that way. A container whose image keeps data
    /// in volumes of its own is kept until the home has a volume for that data.
    pub(super) fn is_outdated(&self) -> bool {
        let old = self.label(LABEL_INIT).is_none() && !self.state.running;
        old && self.own_volumes().is_empty()
    }

    /// When the container was last started, or `None` if it never was. Docker writes the year 1 for that.
    pub(super) fn started_at(&self) -> Option<&String> {
        self.state.started_at.as_ref().filter(|at| !at.starts_with("0001-"))
    }

    /// The container's name without the engine's leading slash.
    pub(super) fn plain_name(&self) -> Option<String> {
        (!self.name.is_empty()).then(|| self.name.trim_start_matches('/').to_owned())
    }

    /// The volumes that the image declares and that may hold data. Those that were created with a container that never
    /// ran have only the image's files.
    pub(super) fn own_volumes(&self) -> Vec<OwnVolume> {
        let inherits = match self.label(LABEL_INHERITS) {
            Some(label) => label != "false",
            None => self.host_config.has_volume(),
        };
        if self.started_at().is_none() && !inherits {
            return Vec::new();
        }
        self.engine_volumes()
    }

    /// All volumes of the engine that the container mounts.
    pub(super) fn engine_volumes(&self) -> Vec<OwnVolume> {
        let own = self.mounts.iter().flatten().filter(|mount| mount.kind == "volume");
        own.map(|mount| OwnVolume { source: mount.source.clone(), path: mount.destination.clone() }).collect()
    }

    /// Replaces filler's quota with the container's own limit of cores, if it has one.
    pub(super) fn lift_quota(&self) {
        let Some(cgroup) = u32::try_from(self.state.pid).ok().and_then(|pid| cgroup_of(pid).ok()) else {
            return;
        };

        let own = self.host_config.nano_cpus.filter(|nano| *nano > 0).map(|nano| nano as f64 / 1e9);
        if let Err(e) = CpuGroup::of_container(cgroup.folder()).release(own) {
            tracing::warn!("can't lift the quota of a container that stops: {e}");
        }
    }

    /// The name or number of the signal that asks the container to stop.
    pub(super) fn stop_signal(&self) -> String {
        match self.config.stop_signal.to_string().trim_matches('"') {
            "null" | "" | "0" => "SIGTERM".to_owned(),
            signal => signal.to_owned(),
        }
    }

    /// Whether the container runs and ignores the signal to stop.
    pub(super) fn ignores_sigterm(&self) -> bool {
        let usual = ["SIGTERM", "TERM", "15"].contains(&self.stop_signal().as_str());
        self.state.running && usual && ignores_sigterm(self.state.pid)
    }
}

/// Whether a container's first process ignores SIGTERM. That signal ends a process that has no handler for it, except
/// for the first process of a container, which the kernel spares. Behind an init it would not be the first.
pub fn ignores_sigterm(pid: impl std::fmt::Display) -> bool {
    let call = || std::fs::read_to_string(format!("/proc/{pid}/syscall"));
    Status::from_file(format!("/proc/{pid}/status")).is_ok_and(|status| !heeds_sigterm(&status))
        && call().is_ok_and(|call| !waits_for_signals(&call))
}

/// Whether a process sleeps in `sigwait` or a similar call, by its `/proc/PID/syscall`. The signals it waits for look
/// neither blocked nor caught meanwhile. tini and dumb-init do this.
fn waits_for_signals(call: &str) -> bool {
    let number = call.split_whitespace().next().and_then(|number| number.parse().ok());
    number == Some(libc::SYS_rt_sigtimedwait)
}

/// Whether a process catches SIGTERM, blocks it or ignores it on purpose.
fn heeds_sigterm(status: &Status) -> bool {
    const SIGTERM: u64 = 1 << 14;
    (status.sigblk | status.sigign | status.sigcgt) & SIGTERM != 0
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Listed {
    pub id: String,
    pub labels: Option<HashMap<String, String>>,
    #[serde(rename = "ImageID")]
    image: Option<String>,
    state: Option<String>,
    network_settings: Option<Networks>,
}

impl Listed {
    pub(super) fn label(&self, name: &str) -> Option<&String> {
        self.labels.as_ref()?.get(name)
    }

    /// Whether the container runs or is paused.
    pub(super) fn is_running(&self) -> bool {
        matches!(self.state.as_deref(), Some("running" | "paused"))
    }

    /// What there is to know of a container that has never run, without an inspection.
    pub(super) fn if_never_started(&self) -> Option<Inspected> {
        (self.state.as_deref() == Some("created")).then(|| Inspected {
            id: self.id.clone(),
            image: self.image.clone().unwrap_or_default(),
            config: Config { labels: self.labels.clone(), ..Config::default() },
            network_settings: self.network_settings.clone().unwrap_or_default(),
            ..Inspected::default()
        })
    }
}

/// The body of an engine's error.
#[derive(Debug, Deserialize)]
struct ErrorBody {
    message: String,
}

impl Engine {
    /// A service's container on this radiator, if there is one.
    pub(super) async fn inspect(&self, service: &ServiceName) -> Result<Option<Inspected>, EngineError> {
        self.inspect_named(&self.container(service)).await
    }

    /// The container of that name, service or not.
    pub(super) async fn inspect_named(&self, name: &str) -> Result<Option<Inspected>, EngineError> {
        let Some(mut found) = self.inspect_alone(name).await? else { return Ok(None) };
        self.add_held_network(&mut found).await?;
        Ok(Some(found))
    }

    /// Like [`Self::inspect_named`], but without the addresses that the container has from a network holder.
    pub(super) async fn inspect_alone(&self, name: &str) -> Result<Option<Inspected>, EngineError> {
        match self.get(&format!("inspect {name}"), &format!("/containers/{name}/json")).await {
            Ok(inspected) => Ok(Some(inspected)),
            Err(e) if e.is_status(404) => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// The services that have a container of this home here, sorted.
    pub async fn services(&self) -> Result<Vec<ServiceName>, EngineError> {
        Ok(self.by_service().await?.into_keys().collect())
    }

    /// The containers of this home. An app has several, and a one-off command is one more.
    pub(super) async fn by_service(&self) -> Result<BTreeMap<ServiceName, Vec<Listed>>, EngineError> {
        let [home, name] = self.owner_labels();
        let mut all: BTreeMap<ServiceName, Vec<Listed>> = BTreeMap::new();
        for listed in self.labelled(home).await? {
            if let Some(service) = listed.label(name).and_then(|name| ServiceName::new(name.clone()).ok()) {
                all.entry(service).or_default().push(listed);
            }
        }
        Ok(all)
    }

    /// The containers that carry this home's name under a label, running or not.
    pub(super) async fn labelled(&self, label: &str) -> Result<Vec<Listed>, EngineError> {
        self.with_labels(HashMap::from([(label.to_owned(), self.config.home.clone())])).await
    }

    /// The containers that have all these labels, running or not.
    pub(super) async fn with_labels(
        &self,
        labels: HashMap<String, String>,
    ) -> Result<Vec<Listed>, EngineError> {
        let labels: Vec<String> = labels.iter().map(|(label, value)| format!("{label}={value}")).collect();
        let filters = serde_json::json!({ "label": labels });
        let path = format!("/containers/json?all=true&filters={}", quoted(&filters.to_string()));
        self.get("list containers", &path).await
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, what: &str, path: &str) -> Result<T, EngineError> {
        self.get_within(what, path, self.config.limits.query).await
    }

    pub(super) async fn get_within<T: DeserializeOwned>(
        &self,
        what: &str,
        path: &str,
        limit: Duration,
    ) -> Result<T, EngineError> {
        let version = self.client().await?.client_version();
        let path = format!("/v{}.{}{path}", version.major_version, version.minor_version);
        let request = || self.request(what, limit, Request::get(&path), Bytes::new());
        retry_while(EngineError::is_podmans_ended_process, limit, request).await
    }

    /// Sends JSON to a path that begins with the version of its API.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        what: &str,
        path: &str,
        body: &serde_json::Value,
    ) -> Result<T, EngineError> {
        let head = Request::post(path).header(CONTENT_TYPE, "application/json");
        self.request(what, self.config.limits.action, head, body.to_string().into()).await
    }

    async fn request<T: DeserializeOwned>(
        &self,
        what: &str,
        limit: Duration,
        head: Builder,
        body: Bytes,
    ) -> Result<T, EngineError> {
        let exchanged = tokio::time::timeout(limit, exchange(&self.config.socket, what, head, body)).await;
        let slow = |_| EngineError::Slow { what: what.to_owned(), limit };
        let result = exchanged.map_err(slow)?;
        result.map_err(|e| self.masked_error(e)).inspect_err(|e| self.reset_client_after(e))
    }
}

/// Sends a request and reads the whole response. With HTTP/1.0 the engine closes the connection after it.
async fn exchange<T: DeserializeOwned>(
    socket: &std::path::Path,
    what: &str,
    head: Builder,
    body: Bytes,
) -> Result<T, EngineError> {
    let request = head.version(Version::HTTP_10).header(HOST, "engine").body(body);
    let request = request.map_err(|e| EngineError::Unfit(format!("can't ask Docker to {what}: {e}")))?;

    let gone = |reason: String| EngineError::Gone { what: what.to_owned(), reason };
    let stream = UnixStream::connect(socket).await.map_err(|e| gone(e.to_string()))?;
    match http_client::send(stream, request, RESPONSE_MAX).await {
        Ok(response) => parse_response(what, response.status().as_u16(), response.body()),
        Err(e @ (HttpError::Closed | HttpError::Broken(_))) => Err(gone(e.to_string())),
        Err(e @ (HttpError::NotHttp(_) | HttpError::TooLong(_))) => {
            Err(EngineError::Garbled { what: what.to_owned(), reason: e.to_string() })
        }
    }
}

fn parse_response<T: DeserializeOwned>(what: &str, status: u16, body: &[u8]) -> Result<T, EngineError> {
    let garbled = |reason: String| EngineError::Garbled { what: what.to_owned(), reason };
    match status {
        // Podman responds to a request to mount a container with the path alone.
        200 if body.starts_with(b"/") => {
            serde_json::from_value(String::from_utf8_lossy(body).trim_end().into())
                .map_err(|e| garbled(e.to_string()))
        }
        200 | 201 => serde_json::from_slice(body).map_err(|e| garbled(e.to_string())),
        status => {
            let reason = serde_json::from_slice(body).map(|error: ErrorBody| error.message);
            let reason = reason.unwrap_or_else(|_| String::from_utf8_lossy(body).trim().to_owned());
            Err(EngineError::Refused { what: what.to_owned(), status, reason })
        }
    }
}

/// Percent-encodes a text for a URL.
pub(super) fn quoted(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_inspected(body: &str) -> Result<Inspected, EngineError> {
        parse_response("inspect mail", 200, body.as_bytes())
    }

    #[test]
    fn unknown_states_and_missing_fields_do_not_hide_a_container() {
        let podman = r#"{"Id":"1","State":{"Status":"stopped","Running":false,"Pid":0,"ExitCode":3,
            "OOMKilled":false,"StartedAt":"2026-11-26T07:00:00Z","Error":"","Health":null},
            "Config":{"Labels":{"thermidor.home":"maison"}},
            "NetworkSettings":{"Networks":{"podman":{"IPAddress":"10.88.0.2"}}}}"#;
        let inspected = parse_inspected(podman).unwrap();
        assert_eq!((inspected.id.as_str(), inspected.state.exit_code), ("1", 3));
        assert_eq!(inspected.label("thermidor.home").unwrap(), "maison");

        let bare =
            parse_inspected(r#"{"Id":"1","Config":{"Labels":null},"NetworkSettings":{"Networks":null}}"#)
                .unwrap();
        assert!(!bare.state.running && bare.label("thermidor.home").is_none());
    }

    #[test]
    fn a_stopped_container_made_with_an_init_is_recreated_unless_it_would_lose_data() {
        let outdated = |running: bool, labels: &str, kind: &str| {
            let body = format!(
                r#"{{"State":{{"Running":{running},"StartedAt":"2026-11-26T07:00:00Z"}},"Config":{{"Labels":{labels}}},"Mounts":[{{"Type":"{kind}"}}]}}"#
            );
            parse_inspected(&body).unwrap().is_outdated()
        };
        assert!(outdated(false, "{}", "bind"));
        assert!(!outdated(true, "{}", "bind"), "an upgrade ends nothing that runs");
        assert!(!outdated(false, "{}", "volume"), "the image's own volume would go with it");
        assert!(!outdated(false, r#"{"thermidor.init":"false"}"#, "bind"));
    }

    #[test]
    fn own_volumes_may_hold_data_unless_they_are_known_to_be_unused() {
        let count = |started_at: &str, labels: &str| {
            let body = format!(
                r#"{{"State":{{"StartedAt":"{started_at}"}},"Config":{{"Labels":{labels}}},"Mounts":[{{"Type":"volume"}}]}}"#
            );
            parse_inspected(&body).unwrap().own_volumes().len()
        };

        let never = "0001-01-01T00:00:00Z";
        assert_eq!(count(never, r#"{"thermidor.inherits":"false"}"#), 0);
        assert_eq!(count("2026-11-26T07:00:00Z", r#"{"thermidor.inherits":"false"}"#), 1);
        assert_eq!(count(never, r#"{"thermidor.inherits":"true"}"#), 1);

        for (requested, expected) in
            [("{}", 0), (r#"{"Mounts":[{"Type":"volume"}]}"#, 1), (r#"{"Binds":["f00d:/db:rw"]}"#, 1)]
        {
            let body = format!(r#"{{"HostConfig":{requested},"Mounts":[{{"Type":"volume"}}]}}"#);
            assert_eq!(
                parse_inspected(&body).unwrap().own_volumes().len(),
                expected,
                "no label, {requested}"
            );
        }
    }

    #[test]
    fn processes_that_catch_block_or_ignore_sigterm_are_recognized() {
        let status = |blocked, ignored, caught| {
            let mut status = Status::from_file("/proc/self/status").unwrap();
            status.sigblk = blocked;
            status.sigign = ignored;
            status.sigcgt = caught;
            status
        };

        let none = 0;
        let term = 0x4000;
        assert!(!heeds_sigterm(&status(none, none, 0x10002)));
        for (blocked, ignored, caught) in [(term, none, none), (none, term, none), (none, none, term)] {
            assert!(heeds_sigterm(&status(blocked, ignored, caught)));
        }

        let waits = format!("{} 0x7ffd 0x0 0x8 0x0 0x0 0x7ffc 0x7f12", libc::SYS_rt_sigtimedwait);
        assert!(waits_for_signals(&waits));
        assert!(!waits_for_signals("running") && !waits_for_signals("230 0x0 0x0"));
    }

    #[test]
    fn refusals_and_invalid_answers_are_distinguished() {
        let no = b"{\"cause\":\"x\",\"message\":\"no such container\"}";
        let no = parse_response::<Inspected>("inspect mail", 404, no).unwrap_err();
        assert_eq!(no.to_string(), "Docker refused to inspect mail: no such container (status 404)");

        for nonsense in ["", "{", "<html>"] {
            let error = parse_response::<Inspected>("inspect mail", 200, nonsense.as_bytes()).unwrap_err();
            assert!(matches!(error, EngineError::Garbled { .. }), "{nonsense:?}: {error}");
        }
        assert_eq!(quoted("{\"a\":[\"b=c\"]}"), "%7B%22a%22%3A%5B%22b%3Dc%22%5D%7D");
    }
}
