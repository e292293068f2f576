//! Makes sure that an image is on this machine before it is needed. It is pulled, or built from a packed context under
//! a name that contains the context's hash.

use super::{Engine, EngineError, ImageSource};
use bollard::body_full;
use bollard::models::{BuildInfo, CreateImageInfo};
use bollard::query_parameters::{BuildImageOptionsBuilder, CreateImageOptionsBuilder};
use futures::{Stream, StreamExt};
use std::collections::{HashMap, VecDeque};
use std::time::Instant;

/// How many of a build's last lines go into its error.
const LAST_LINES: usize = 12;

/// A progress report of a build or pull.
struct Step {
    said: Option<String>,
    failed: Option<String>,
}

impl From<BuildInfo> for Step {
    fn from(info: BuildInfo) -> Self {
        Self { said: info.stream, failed: info.error_detail.map(|e| e.message.unwrap_or_default()) }
    }
}

impl From<CreateImageInfo> for Step {
    fn from(info: CreateImageInfo) -> Self {
        Self { said: info.status, failed: info.error_detail.map(|e| e.message.unwrap_or_default()) }
    }
}

impl Engine {
    /// Whether an image is on this machine.
    pub async fn has_image(&self, image: &ImageSource) -> Result<bool, EngineError> {
        let client = self.client().await?;
        let name = image.reference();
        let what = format!("inspect image {name}");
        match self.call(&what, self.config.limits.ask, client.inspect_image(&name)).await {
            Ok(_) => Ok(true),
            Err(e) if e.is_status(404) => Ok(false),
            Err(e) => Err(e),
        }
    }

    /// When the packages of an image on this machine were installed, Unix ms; `None`: unknown. A build may take that step
    /// from the cache, so it may be much older than the image. Without such a step the last one counts.
    pub async fn packages_installed_ms(&self, image: &str) -> Result<Option<u64>, EngineError> {
        let client = self.client().await?;
        let what = format!("read the history of image {image}");
        let newest_first = self.call(&what, self.config.limits.ask, client.image_history(image)).await?;
        let install = newest_first.iter().find(|step| step.created_by.contains("apt-get install"));
        let seconds = install.or(newest_first.first()).and_then(|step| u64::try_from(step.created).ok());
        Ok(seconds.filter(|seconds| *seconds > 0).map(|seconds| seconds.saturating_mul(1000)))
    }

    /// Pulls or builds an image unless it is on this machine. One at a time: a second caller waits.
    pub async fn ensure_image(&self, image: &ImageSource) -> Result<(), EngineError> {
        if self.has_image(image).await? {
            return Ok(());
        }
        let _one_at_a_time = self.building.lock().await;
        if self.has_image(image).await? {
            return Ok(());
        }
        let name = image.reference();
        match image {
            ImageSource::Pull { reference, version } => {
                tracing::info!(image = %name, "pulling the image");
                let pulled = self.pull(&name).await;
                match version {
                    Some(_) => pulled.map_err(|e| e.of_version(reference))?,
                    None => pulled?,
                }
            }
            ImageSource::Build { dockerfile, args, version, context, .. } => {
                tracing::info!(image = %name, "building the image");
                let client = self.client().await?;
                let args: HashMap<&str, &str> = args.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
                let mut options = BuildImageOptionsBuilder::default()
                    .dockerfile(dockerfile)
                    .t(&name)
                    .rm(true)
                    .forcerm(true)
                    .buildargs(&args);
                if let Some(network) = &self.config.build_network {
                    options = options.networkmode(network);
                }
                if version.is_some() {
                    // The base image and the layers that are here are as old as the last build.
                    options = options.pull("true").nocache(true);
                }
                let logins = self.registries.logins().await;
                let progress = client.build_image(options.build(), logins, Some(body_full(context.clone())));
                self.follow(&name, progress).await?;
            }
        }
        if self.has_image(image).await? {
            return Ok(());
        }
        Err(EngineError::Image {
            image: name,
            why: "Docker reported success, but the image is missing".into(),
        })
    }

    /// Asks the registry for an image, and downloads what is not here.
    pub(super) async fn pull(&self, name: &str) -> Result<(), EngineError> {
        let client = self.client().await?;
        let (from, tag) = match name.rsplit_once(':') {
            Some((from, tag)) if !name.contains('@') => (from, tag),
            _ => (name, ""),
        };
        let options = CreateImageOptionsBuilder::default().from_image(from).tag(tag).build();
        let login = self.registries.login(name).await;
        let has_login = login.is_some();
        match self.follow(name, client.create_image(Some(options.clone()), None, login)).await {
            // An expired login must not keep a public image away.
            Err(refused @ EngineError::Image { .. }) if has_login => {
                let anonymous = client.create_image(Some(options), None, None);
                self.follow(name, anonymous).await.map_err(|_| refused)
            }
            pulled => pulled,
        }
    }

    /// Follows a pull or build to its end, with a limit for the whole and one for silence.
    async fn follow<T: Into<Step>>(
        &self,
        image: &str,
        progress: impl Stream<Item = Result<T, bollard::errors::Error>>,
    ) -> Result<(), EngineError> {
        let what = format!("get image {image}");
        let begun = Instant::now();
        // Nothing is sent before the first step is awaited. A build may find here all that it needs.
        if !image.starts_with("thermidor/") {
            self.registries.check(image, begun)?;
        }
        let explained = |error| self.registries.explain(image, error, Instant::now());
        let mut lines = VecDeque::with_capacity(LAST_LINES);
        let mut progress = std::pin::pin!(progress);
        loop {
            let left = self.config.limits.image.saturating_sub(begun.elapsed());
            let limit = left.min(self.config.limits.image_silence);
            let step = match tokio::time::timeout(limit, progress.next()).await {
                Err(_) => return Err(EngineError::Slow { what, limit }),
                Ok(None) => return Ok(()),
                Ok(Some(Err(bollard::errors::Error::DockerStreamError { error }))) => {
                    Step { said: None, failed: Some(error) }
                }
                Ok(Some(Err(e))) => return Err(explained(EngineError::from_bollard(&what, e))),
                Ok(Some(Ok(step))) => step.into(),
            };
            if let Some(said) = step.said.as_deref().map(str::trim).filter(|s| !s.is_empty()) {
                tracing::debug!(image, "{said}");
                if lines.len() == LAST_LINES {
                    lines.pop_front();
                }
                lines.push_back(said.to_owned());
            }
            if let Some(failed) = step.failed {
                let last = Vec::from(lines).join(" | ");
                let failed = failed.trim();
                let why = if last.is_empty() {
                    failed.to_owned()
                } else {
                    format!("{failed}; last output: {last}")
                };
                return Err(explained(EngineError::Image { image: image.to_owned(), why }));
            }
        }
    }
}
