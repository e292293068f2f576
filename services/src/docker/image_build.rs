//! Builds images. The engine's API offers BuildKit only to a client that serves it over gRPC meanwhile, so a Dockerfile
//! that needs it goes to `docker build`. Podman's own builder takes such a file through the API.

use super::dockerfile::{self, BuildKitNeed};
use super::image::LAST_LINES;
use super::image_supply::ImageVariant;
use super::registries::settings_with;
use super::{Engine, EngineError};
use bollard::body_full;
use bollard::query_parameters::BuildImageOptionsBuilder;
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::process::{Output, Stdio};
use std::time::Instant;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// What `docker build` prints from version 23 on if its plugin is missing.
const NO_PLUGIN: &str = "buildx component is missing";

pub(super) struct BuildOrder<'a> {
    pub name: &'a str,
    pub dockerfile: &'a str,
    pub args: &'a BTreeMap<String, String>,
    pub variant: &'a ImageVariant,
    /// Whether the base image and the layers that are here must not be used, because they are as old as the last build.
    pub is_anew: bool,
    pub context: &'a Bytes,
}

impl Engine {
    pub(super) async fn build_image(&self, order: &BuildOrder<'_>) -> Result<(), EngineError> {
        tracing::info!(image = %order.name, "building the image");
        let failed = |reason: String| EngineError::Image { image: order.name.to_owned(), reason };
        let text = dockerfile::read(order.context, order.dockerfile);
        let text = text.map_err(|e| failed(format!("can't read its build context: {e}")))?;

        let need = dockerfile::need_of(&text);
        if need == BuildKitNeed::Nothing || self.is_podman().await? {
            return self.build_through_api(order, Vec::new()).await;
        }

        let has_buildkit = self.build_with_buildkit(Command::new("docker"), order).await?;
        if has_buildkit {
            return Ok(());
        }
        if let BuildKitNeed::Required(what) = need {
            return Err(failed(format!(
                "`{what}` in {} needs BuildKit: install `docker` with its plugin buildx on this radiator, which is the \
                 package docker-buildx or docker-buildx-plugin",
                order.dockerfile
            )));
        }

        let platform = dockerfile::platform_args(&text, order.variant.platform.as_deref());
        self.build_through_api(order, platform).await
    }

    async fn build_through_api(
        &self,
        order: &BuildOrder<'_>,
        defaults: Vec<(String, String)>,
    ) -> Result<(), EngineError> {
        let client = self.client().await?;
        let args: HashMap<String, String> = defaults.into_iter().chain(order.args.clone()).collect();
        let mut options = BuildImageOptionsBuilder::default()
            .dockerfile(order.dockerfile)
            .t(order.name)
            .rm(true)
            .forcerm(true)
            .buildargs(&args);
        if let Some(network) = &self.config.build_network {
            options = options.networkmode(network);
        }
        if let Some(target) = &order.variant.target {
            options = options.target(target);
        }
        if let Some(platform) = &order.variant.platform {
            options = options.platform(platform);
        }
        if order.is_anew {
            options = options.pull("true").nocache(true);
        }

        let logins = self.registries.logins().await;
        let progress = client.build_image(options.build(), logins, Some(body_full(order.context.clone())));
        let built = self.follow(order.name, self.config.limits.image_silence, progress).await;
        built.map(drop).map_err(|e| self.registries.explain(order.name, e, Instant::now()))
    }

    /// Builds an image with `docker build`. Returns `false` if this machine does not have BuildKit's client.
    async fn build_with_buildkit(
        &self,
        docker: Command,
        order: &BuildOrder<'_>,
    ) -> Result<bool, EngineError> {
        let what = format!("build image {}", order.name);
        let limit = self.config.limits.image;
        let output = match tokio::time::timeout(limit, self.run_docker_build(docker, order)).await {
            Err(_) => return Err(EngineError::Slow { what, limit }),
            Ok(Err(source)) => return Err(EngineError::Files { what: format!("can't {what}"), source }),
            Ok(Ok(None)) => return Ok(false),
            Ok(Ok(Some(output))) => output,
        };

        let stderr = String::from_utf8_lossy(&output.stderr);
        if output.status.success() || stderr.contains(NO_PLUGIN) {
            return Ok(output.status.success());
        }
        let error = build_error(order.name, &self.masked(&stderr));
        Err(self.registries.explain(order.name, error, Instant::now()))
    }

    /// Runs `docker build`. Returns `None` if there is no such program.
    async fn run_docker_build(
        &self,
        mut command: Command,
        order: &BuildOrder<'_>,
    ) -> io::Result<Option<Output>> {
        // The build gets settings of its own, which only root can read. Root's usual settings may choose a builder
        // whose images do not reach this engine.
        let settings = tempfile::tempdir()?;
        std::fs::set_permissions(settings.path(), std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
        let logins = self.registries.logins().await.unwrap_or_default();
        let plugins = self.config.docker_settings.join("cli-plugins");
        std::fs::write(settings.path().join("config.json"), settings_with(&logins, &plugins).to_string())?;

        command.envs(order.args.iter().filter(|(name, _)| looks_secret(name)));
        command.args(arguments(order, self.config.build_network.as_deref()));
        command.env("DOCKER_HOST", format!("unix://{}", self.config.socket.display()));
        command.env("DOCKER_CONFIG", settings.path()).env("DOCKER_BUILDKIT", "1");
        // The plugin is a child of the program, and ends the build when its output is closed.
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = match command.spawn() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            spawned => spawned?,
        };

        let stdin = child.stdin.take();
        let send = async move {
            match stdin {
                Some(mut stdin) => stdin.write_all(order.context).await,
                None => Ok(()),
            }
        };
        let (sent, output) = tokio::join!(send, child.wait_with_output());
        let output = output?;
        // A program that fails does not read its input to the end, and reports its own error.
        if output.status.success() {
            sent?;
        }
        Ok(Some(output))
    }
}

/// Whether a build argument may be a secret. Every user of the machine can read a program's arguments, so such a value
/// goes through the environment. Not all values can: `PATH` or `DOCKER_HOST` would change what root runs.
fn looks_secret(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    ["PASS", "TOKEN", "SECRET", "KEY"].iter().any(|word| name.contains(word))
        && !["DOCKER_", "BUILDX_", "BUILDKIT_", "LD_"].iter().any(|start| name.starts_with(start))
}

fn arguments(order: &BuildOrder<'_>, network: Option<&str>) -> Vec<String> {
    let ImageVariant { target, platform } = order.variant;
    let mut all = vec!["build".to_owned(), "--progress=plain".to_owned()];
    let options = [
        ("tag", Some(order.name)),
        ("file", Some(order.dockerfile)),
        ("target", target.as_deref()),
        ("platform", platform.as_deref()),
        ("network", network),
    ];
    all.extend(options.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value?))));

    all.extend(order.args.iter().map(|(name, value)| {
        if looks_secret(name) { format!("--build-arg={name}") } else { format!("--build-arg={name}={value}") }
    }));
    if order.is_anew {
        all.extend(["--pull".to_owned(), "--no-cache".to_owned()]);
    }
    all.push("-".to_owned());
    all
}

/// The error of a build, and the lines before it.
fn build_error(image: &str, stderr: &str) -> EngineError {
    let lines: Vec<&str> = stderr.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let last_lines = &lines[lines.len().saturating_sub(2 * LAST_LINES)..];
    let (error, before) = last_lines.split_last().unwrap_or((&"`docker build` has failed", &[]));
    EngineError::Image { image: image.to_owned(), reason: (*error).to_owned() }
        .with_output(before.join(" | "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::EngineConfig;

    #[tokio::test]
    async fn the_child_gets_the_context_and_no_secret_among_its_arguments() {
        let dir = tempfile::tempdir().unwrap();
        let config = EngineConfig {
            socket: dir.path().join("none"),
            docker_settings: dir.path().into(),
            ..EngineConfig::new("maison", dir.path())
        };
        let engine = Engine::new(config).unwrap();
        let order = BuildOrder {
            name: "thermidor/a:1",
            dockerfile: "Dockerfile",
            args: &[("NPM_TOKEN".to_owned(), "hunter2".to_owned())].into(),
            variant: &ImageVariant::default(),
            is_anew: false,
            // More than a pipe holds.
            context: &Bytes::from(vec![0_u8; 1 << 20]),
        };

        let docker = |script: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", script, "docker"]);
            shell
        };
        let checks = r#"case "$*" in *hunter2*) exit 1;; esac
            [ "$NPM_TOKEN" = hunter2 ] && [ -s "$DOCKER_CONFIG/config.json" ] && [ $(wc -c) = 1048576 ]"#;
        assert!(engine.build_with_buildkit(docker(checks), &order).await.unwrap());

        let failed = engine.build_with_buildkit(docker("echo 'ERROR: no make' >&2; exit 1"), &order).await;
        assert!(failed.unwrap_err().to_string().contains("ERROR: no make"));
        for lacking in
            [docker(&format!("echo {NO_PLUGIN} >&2; exit 1")), Command::new(dir.path().join("docker"))]
        {
            assert!(!engine.build_with_buildkit(lacking, &order).await.unwrap());
        }
    }

    #[test]
    fn docker_build_gets_all_of_the_order_and_the_context_on_its_input() {
        let order = BuildOrder {
            name: "thermidor/a:1",
            dockerfile: "docker/app",
            args: &[("A".to_owned(), "b c".to_owned())].into(),
            variant: &ImageVariant { target: Some("web".into()), platform: None },
            is_anew: true,
            context: &Bytes::new(),
        };
        assert_eq!(
            arguments(&order, None).join(","),
            "build,--progress=plain,--tag=thermidor/a:1,--file=docker/app,--target=web,--build-arg=A=b c,--pull,\
             --no-cache,-"
        );
        let failure = build_error("a:1", "#1 make\n\nERROR: failed\n").failure();
        assert_eq!(failure.text, "can't pull or build the image a:1: ERROR: failed");
        assert_eq!(failure.output.as_deref(), Some("#1 make"));
    }
}
