//! The containers in which the tasks of jobs run: without network, root or a writable image. They communicate only by
//! standard input and output. The sandboxes of one lane share a control group, and so a quota and a count of CPU time.

use super::filler::OOM_SCORE;
use super::lifecycle::ignore_statuses;
use super::{Engine, EngineError, PIDS_MAX};
use crate::recipe::boinc::USER;
use bollard::container::LogOutput;
use bollard::models::{ContainerCreateBody, HostConfig, HostConfigLogConfig, Mount, MountType};
use bollard::query_parameters::{
    AttachContainerOptionsBuilder, CreateImageOptionsBuilder, InspectContainerOptions,
    ListContainersOptionsBuilder, RemoveImageOptionsBuilder,
};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use serde::Deserialize;
use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::pin::Pin;
use tokio::io::AsyncWrite;

/// The label that marks a sandbox, and names its home and lane.
const LABEL_SANDBOX: &str = "thermidor.sandbox";

pub const LANES: [&str; 3] = ["home", "friends", "anyway"];

/// The name under which the engine must know gVisor.
pub const GVISOR: &str = "thermidor";

/// The memory that a sandbox needs besides that of its task, in bytes.
pub const OWN_MEMORY: u64 = 48 << 20;

pub struct SandboxSpec<'a> {
    pub lane: &'a str,
    pub number: u64,
    /// The folder that is mounted at /work.
    pub work: &'a Path,
    pub memory_bytes: u64,
    pub is_strangers: bool,
}

pub enum SandboxOutput {
    /// Standard output, which goes to the job's manager.
    Line(Bytes),
    Log(Bytes),
}

pub struct Sandbox {
    /// The pid of the first process; `None` if it has ended already.
    pub pid: Option<u32>,
    pub input: Pin<Box<dyn AsyncWrite + Send>>,
    pub output: BoxStream<'static, io::Result<SandboxOutput>>,
}

/// How the engine starts a runtime.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RuntimeCommand {
    pub path: String,
    pub runtime_args: Option<Vec<String>>,
}

impl Engine {
    fn lane_name(&self, lane: &str) -> String {
        format!("thermidor-job.{}.{lane}", self.config.home)
    }

    /// Returns how the engine starts gVisor, or `None` if it has no runtime named [`GVISOR`].
    pub async fn gvisor(&self) -> Result<Option<RuntimeCommand>, EngineError> {
        #[derive(Deserialize)]
        struct KnownRuntimes {
            #[serde(rename = "Runtimes", default)]
            all: Option<HashMap<String, RuntimeCommand>>,
        }
        let known: KnownRuntimes = self.get("describe itself", "/info").await?;
        Ok(known.all.and_then(|mut all| all.remove(GVISOR)))
    }

    /// Makes an archive of files the image of a lane. An archive of an image would name its own tags.
    pub async fn import_sandbox_image(
        &self,
        lane: &str,
        files: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), EngineError> {
        let client = self.client().await?;
        let name = self.lane_name(lane);
        let options = CreateImageOptionsBuilder::default().from_src("-").repo(&name).tag("latest").build();
        let progress = client.create_image(Some(options), Some(bollard::body_try_stream(files)), None);
        let what = format!("import {name}");
        self.call(&what, self.config.limits.image, progress.try_collect::<Vec<_>>()).await.map(drop)
    }

    /// Removes the containers and the image of a lane, if they are there.
    pub async fn clear_lane(&self, lane: &str) -> Result<(), EngineError> {
        let client = self.client().await?;
        let name = self.lane_name(lane);
        let limit = self.config.limits.action;

        let filters = HashMap::from([("label", vec![format!("{LABEL_SANDBOX}={name}")])]);
        let options = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
        let list = || client.list_containers(Some(options.clone()));
        let containers = self.query_containers("list sandboxes", limit, list).await?;
        for id in containers.into_iter().filter_map(|container| container.id) {
            self.remove_named(&id, &name, true).await?;
        }

        let options = RemoveImageOptionsBuilder::default().force(true).build();
        let request = client.remove_image(&name, Some(options), None);
        let removed = self.call(&format!("remove {name}"), limit, request).await;
        ignore_statuses(removed.map(drop), &[404])
    }

    /// Returns the request that creates a sandbox. `lane` is the full name of its lane.
    async fn sandbox_body(
        &self,
        spec: &SandboxSpec<'_>,
        lane: String,
    ) -> Result<ContainerCreateBody, EngineError> {
        let id = blake3::hash(lane.as_bytes()).to_hex();
        // The home's own tasks run without a limit where the kernel can't set one.
        let is_limited = spec.is_strangers || super::memory_of_machine().is_some();
        let memory =
            if is_limited { i64::try_from(spec.memory_bytes.saturating_add(OWN_MEMORY)).ok() } else { None };

        let work = Mount {
            typ: Some(MountType::BIND),
            source: Some(spec.work.to_string_lossy().into_owned()),
            target: Some("/work".into()),
            ..Mount::default()
        };
        let host_config = HostConfig {
            runtime: spec.is_strangers.then(|| GVISOR.into()),
            network_mode: Some("none".into()),
            readonly_rootfs: Some(true),
            security_opt: Some(vec!["no-new-privileges".into()]),
            cap_drop: Some(vec!["ALL".into()]),
            pids_limit: Some(PIDS_MAX),
            memory,
            memory_swap: memory,
            oom_score_adj: Some(OOM_SCORE),
            mounts: Some(vec![work]),
            // Files in /tmp count as memory.
            tmpfs: Some(HashMap::from([("/tmp".to_owned(), "exec,mode=1777".to_owned())])),
            cgroup_parent: Some(self.facts().await?.group_of_app(&id, self.config.cgroup_parent.as_deref())),
            log_config: Some(HostConfigLogConfig { typ: Some("none".into()), config: None }),
            ..HostConfig::default()
        };

        Ok(ContainerCreateBody {
            image: Some(lane.clone()),
            entrypoint: Some(vec!["/.thermidor/worker".into()]),
            user: Some(format!("{USER}:{USER}")),
            hostname: Some("task".into()),
            labels: Some(HashMap::from([(LABEL_SANDBOX.to_owned(), lane)])),
            attach_stdin: Some(true),
            open_stdin: Some(true),
            stdin_once: Some(true),
            host_config: Some(host_config),
            ..ContainerCreateBody::default()
        })
    }

    /// Creates and starts a sandbox, with its standard input and output attached.
    pub async fn start_sandbox(&self, spec: &SandboxSpec<'_>) -> Result<Sandbox, EngineError> {
        let client = self.client().await?;
        let lane = self.lane_name(spec.lane);
        let limit = self.config.limits.action;
        let name = format!("{lane}.{}", spec.number);
        let body = self.sandbox_body(spec, lane).await?;
        self.create_named(&name, body).await?;

        // Attaching comes before the start, so that no output is lost.
        let options =
            AttachContainerOptionsBuilder::default().stdin(true).stdout(true).stderr(true).stream(true);
        let attached = client.attach_container(&name, Some(options.build()));
        let attached = self.call(&format!("attach to {name}"), limit, attached).await?;

        self.start_named(&name, &name).await?;
        let state = self.sandbox_state(&name).await?;
        let output = attached.output.map_err(io::Error::other).map_ok(|chunk| match chunk {
            LogOutput::StdOut { message } => SandboxOutput::Line(message),
            other => SandboxOutput::Log(other.into_bytes()),
        });
        let pid = state.pid.and_then(|pid| u32::try_from(pid).ok()).filter(|pid| *pid > 0);
        Ok(Sandbox { pid, input: attached.input, output: output.boxed() })
    }

    async fn sandbox_state(&self, name: &str) -> Result<bollard::models::ContainerState, EngineError> {
        let client = self.client().await?;
        let inspect = || client.inspect_container(name, None::<InspectContainerOptions>);
        let what = format!("inspect {name}");
        let inspected = self.query_containers(&what, self.config.limits.action, inspect).await?;
        Ok(inspected.state.unwrap_or_default())
    }

    /// Kills and removes a sandbox. Returns whether the kernel had killed it, as it does for lack of memory.
    pub async fn end_sandbox(&self, lane: &str, number: u64) -> Result<bool, EngineError> {
        let name = format!("{}.{number}", self.lane_name(lane));
        let state = match self.sandbox_state(&name).await {
            Err(e) if e.is_status(404) => return Ok(false),
            state => state?,
        };
        self.remove_named(&name, &name, true).await?;
        Ok(state.oom_killed == Some(true) || state.exit_code == Some(137))
    }
}
