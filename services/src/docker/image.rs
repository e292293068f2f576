//! Makes sure that an image is on this machine before it is needed. It is pulled, or built from a packed context under
//! a name that contains the context's hash.

use super::image_build::BuildOrder;
use super::image_facts::InspectedImage;
use super::image_supply::{Fetching, ImageSupply, WantedImage};
use super::image_version::tag_for_digest;
use super::{Engine, EngineError, ImageSource, PREVIOUS_IMAGE};
use bollard::models::{BuildInfo, CreateImageInfo};
use bollard::query_parameters::CreateImageOptionsBuilder;
use futures::{Stream, StreamExt};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_model::update::FIRST_BUILD;
use tokio::sync::{Mutex, MutexGuard};

/// How many of a build's last lines go into its error.
pub(super) const LAST_LINES: usize = 12;

/// A progress report of a build or pull.
pub(super) struct Step {
    output: Option<String>,
    error: Option<String>,
}

impl From<BuildInfo> for Step {
    fn from(info: BuildInfo) -> Self {
        // The builder colours what a step writes to standard error.
        let output = info.stream.map(|text| text.replace("\x1b[91m", "").replace("\x1b[0m", ""));
        Self { output, error: info.error_detail.map(|e| e.message.unwrap_or_default()) }
    }
}

impl From<CreateImageInfo> for Step {
    fn from(info: CreateImageInfo) -> Self {
        Self { output: info.status, error: info.error_detail.map(|e| e.message.unwrap_or_default()) }
    }
}

impl Engine {
    /// From now on images and logins also come from the home. Only the first call counts.
    pub fn use_supply(&self, supply: Arc<dyn ImageSupply>) {
        self.registries.supply.get_or_init(|| supply);
    }

    /// Whether an image is on this machine, and for its processor.
    pub async fn has_image(&self, image: &ImageSource) -> Result<bool, EngineError> {
        let Some((_, found)) = self.find_image(&image.reference()).await? else { return Ok(false) };
        match self.check_processor(&found.id, image).await {
            Ok(()) => Ok(true),
            Err(EngineError::Unfit(_)) => Ok(false),
            Err(e) => Err(e),
        }
    }

    async fn is_here(&self, image: &ImageSource) -> Result<bool, EngineError> {
        Ok(self.find_image(&image.reference()).await?.is_some())
    }

    /// The name from which a container of this image is created here.
    pub(super) async fn local_name(&self, image: &ImageSource) -> Result<String, EngineError> {
        let name = image.reference();
        if !name.contains('@') {
            return Ok(name);
        }
        Ok(self.find_image(&name).await?.map_or(name, |(local, _)| local))
    }

    /// Turns a local `NAME@DIGEST` into `NAME:TAG@DIGEST`, for programs that watch the tags of containers. Docker
    /// ignores the tag; not every version of Podman accepts both.
    pub(super) async fn name_with_tag(
        &self,
        image: &ImageSource,
        local: String,
    ) -> Result<String, EngineError> {
        let tagged = ImageSource::pull(image.name()).reference();
        let Some((_, digest)) = local.split_once('@') else { return Ok(local) };
        if tagged.contains('@') {
            return Ok(local);
        }

        let both = format!("{tagged}@{digest}");
        Ok(if self.is_podman().await? { local } else { both })
    }

    /// Finds an image by a name or its id, and returns it with the name that it has here. An image that was handed on
    /// has a tag in place of its digest.
    pub(super) async fn find_image(
        &self,
        name: &str,
    ) -> Result<Option<(String, InspectedImage)>, EngineError> {
        for name in [Some(name.to_owned()), tag_for_digest(name)].into_iter().flatten() {
            match self.inspect_image(&name).await {
                Ok(found) => return Ok(Some((name, found))),
                Err(e) if e.is_status(404) => {}
                Err(e) => return Err(e),
            }
        }
        Ok(None)
    }

    /// When the packages of an image on this machine were installed, in Unix milliseconds, or `None` if that is
    /// unknown. A build may take that step from the cache, so it may be much older than the image. Without such a
    /// step, the last step counts.
    pub async fn packages_installed_ms(&self, image: &str) -> Result<Option<u64>, EngineError> {
        let client = self.client().await?;
        let what = format!("read the history of image {image}");
        let newest_first = self.call(&what, self.config.limits.query, client.image_history(image)).await?;
        let install = newest_first.iter().find(|step| step.created_by.contains("apt-get install"));
        let seconds = install.or(newest_first.first()).and_then(|step| u64::try_from(step.created).ok());
        Ok(seconds.filter(|seconds| *seconds > 0).map(|seconds| seconds.saturating_mul(1000)))
    }

    /// Gets an image unless it is on this machine: from another radiator, else by a pull or a build. Images take turns,
    /// but the image of a service that is down does not wait. Fails if this machine can't run the image.
    pub async fn ensure_image(&self, image: &ImageSource) -> Result<(), EngineError> {
        self.get_if_missing(image).await?;
        self.check_processor(&self.local_name(image).await?, image).await
    }

    async fn get_if_missing(&self, image: &ImageSource) -> Result<(), EngineError> {
        if self.is_here(image).await? {
            return Ok(());
        }
        let name = image.reference();
        if image.version() == Some(PREVIOUS_IMAGE) {
            return Err(EngineError::Image {
                image: name,
                reason: "it was removed from this radiator".into(),
            });
        }

        // Another caller may get the image while this one waits.
        let _image_lock = self.lock_of_image(&name).lock_owned().await;
        let _turn = self.wait_for_turn(&name).await;
        if self.is_here(image).await? {
            return Ok(());
        }

        match image {
            ImageSource::Pull { reference, version, platform } => {
                let wanted = WantedImage { name: name.clone(), platform: platform.clone() };
                let fetched = self.fetch(&wanted, Box::pin(self.download_image(&wanted))).await;
                match version {
                    Some(_) => fetched.map_err(|e| e.of_version(reference))?,
                    None => fetched?,
                }
            }
            ImageSource::Build { dockerfile, args, version, variant, context, .. } => {
                let is_anew = version.as_deref().is_some_and(|version| version != FIRST_BUILD);
                let wanted = WantedImage { name: name.clone(), platform: variant.platform.clone() };
                let order = BuildOrder { name: &name, dockerfile, args, variant, is_anew, context };
                self.fetch(&wanted, Box::pin(self.build_image(&order))).await?;
            }
        }

        if self.is_here(image).await? {
            return Ok(());
        }
        Err(EngineError::Image {
            image: name,
            reason: "Docker reported success, but the image is missing".into(),
        })
    }

    /// The lock that keeps two callers from getting the same image at once.
    pub(super) fn lock_of_image(&self, name: &str) -> Arc<Mutex<()>> {
        let mut locks = self.image_locks.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        locks.entry(name.to_owned()).or_default().clone()
    }

    /// Waits for the images ahead of this one. Returns `None` if it has become urgent, and so goes on beside them.
    async fn wait_for_turn(&self, name: &str) -> Option<MutexGuard<'_, ()>> {
        let Some(supply) = self.registries.supply.get() else { return Some(self.building.lock().await) };
        tokio::select! {
            biased;
            turn = self.building.lock() => Some(turn),
            () = supply.until_urgent(name) => None,
        }
    }

    async fn fetch<'a>(&'a self, image: &'a WantedImage, otherwise: Fetching<'a>) -> Result<(), EngineError> {
        match self.registries.supply.get() {
            Some(supply) => supply.fetch(image, otherwise).await,
            None => otherwise.await,
        }
    }

    /// Gets an image from its registry.
    pub async fn download_image(&self, image: &WantedImage) -> Result<(), EngineError> {
        tracing::info!(image = %image.name, "pulling the image");
        self.pull(&image.name, image.platform.as_deref()).await
    }

    /// Asks the registry for an image, and downloads what is not here.
    pub(super) async fn pull(&self, name: &str, platform: Option<&str>) -> Result<(), EngineError> {
        let client = self.client().await?;
        let (from, tag) = match name.rsplit_once(':') {
            Some((from, tag)) if !name.contains('@') => (from, tag),
            _ => (name, ""),
        };
        let options = CreateImageOptionsBuilder::default().from_image(from).tag(tag);
        let options = options.platform(platform.unwrap_or_default()).build();

        let login = self.registries.login(name).await;
        let has_login = login.is_some();
        let first = client.create_image(Some(options.clone()), None, login);
        match self.follow_pull(name, first).await {
            // An expired login must not keep a public image away.
            Err(
                refused @ (EngineError::Image { .. }
                | EngineError::Registry { .. }
                | EngineError::WithOutput { .. }),
            ) if has_login => {
                let anonymous = client.create_image(Some(options), None, None);
                self.follow_pull(name, anonymous).await.map_err(|_| refused)
            }
            pulled => pulled,
        }
    }

    async fn follow_pull(
        &self,
        image: &str,
        progress: impl Stream<Item = Result<CreateImageInfo, bollard::errors::Error>>,
    ) -> Result<(), EngineError> {
        // Nothing is sent before the first step is awaited.
        self.registries.check(image, Instant::now())?;
        let pulled = self.follow(image, self.config.limits.image_silence, progress).await;
        pulled.map(drop).map_err(|e| self.registries.explain(image, e, Instant::now()))
    }

    /// Follows a pull, build or load to its end, and returns its last lines. One timeout applies to the whole, and
    /// `silence` to each step.
    pub(super) async fn follow<T: Into<Step>>(
        &self,
        image: &str,
        silence: Duration,
        progress: impl Stream<Item = Result<T, bollard::errors::Error>>,
    ) -> Result<Vec<String>, EngineError> {
        let what = format!("get image {image}");
        let started = Instant::now();
        let mut lines = VecDeque::with_capacity(LAST_LINES);
        let mut progress = std::pin::pin!(progress);

        loop {
            let remaining = self.config.limits.image.saturating_sub(started.elapsed());
            let limit = remaining.min(silence);
            let step = match tokio::time::timeout(limit, progress.next()).await {
                Err(_) => return Err(EngineError::Slow { what, limit }),
                Ok(None) => return Ok(lines.into()),
                Ok(Some(Err(bollard::errors::Error::DockerStreamError { error }))) => {
                    Step { output: None, error: Some(error) }
                }
                Ok(Some(Err(e))) => return Err(self.masked_error(EngineError::from_bollard(&what, e))),
                Ok(Some(Ok(step))) => step.into(),
            };

            if let Some(line) = step.output.as_deref().map(str::trim).filter(|line| !line.is_empty()) {
                let line = self.masked(line);
                tracing::debug!(image, "{line}");
                if lines.len() == LAST_LINES {
                    lines.pop_front();
                }
                lines.push_back(line);
            }
            if let Some(message) = step.error {
                let error =
                    EngineError::Image { image: image.to_owned(), reason: self.masked(message.trim()) };
                return Err(error.with_output(Vec::from(lines).join(" | ")));
            }
        }
    }
}
