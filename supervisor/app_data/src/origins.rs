//! Finds the files and folders of this machine from which an app's awaited contents are copied.

use super::copy::DataCopy;
use super::source::DataSource;
use anyhow::{Context as _, anyhow, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use thermidor_host::advised::Advised;
use thermidor_model::app_data::{UNNAMED, is_within};
use thermidor_model::spec::{AppSpec, Arrival, Content, MountSource, Origin, PartSpec};
use thermidor_services::docker::compose_project::{ComposeProject, ProjectContainer, ProjectMount};

/// What is at an origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OriginKind {
    Missing,
    File,
    EmptyFolder,
    Folder,
    /// A socket, a device or a pipe.
    Special,
}

impl OriginKind {
    pub fn of(path: &Path) -> anyhow::Result<Self> {
        let unreadable = || format!("can't read {}", path.display());
        let about = match path.metadata() {
            Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(Self::Missing);
            }
            about => about.with_context(unreadable)?,
        };

        if !about.is_dir() {
            return Ok(if about.is_file() { Self::File } else { Self::Special });
        }
        let is_empty = path.read_dir().with_context(unreadable)?.next().is_none();
        Ok(if is_empty { Self::EmptyFolder } else { Self::Folder })
    }

    /// Whether the origin has something to copy into a content with this arrival.
    pub fn fills(self, arrival: Arrival) -> bool {
        self == if arrival.is_file() { Self::File } else { Self::Folder }
    }
}

/// Resolves a path of a declaration on this machine. `base` is the folder of home.yaml.
pub fn resolve(base: &Path, path: &str) -> PathBuf {
    let whole = match (Path::new(path).strip_prefix("~"), std::env::var_os("HOME")) {
        (Ok(below), Some(home)) => Path::new(&home).join(below),
        _ => base.join(path),
    };
    whole.components().collect()
}

fn declared_at<'a>(part: &'a PartSpec, path: &Path) -> Option<&'a MountSource> {
    part.mounts.iter().find(|mount| Path::new(&mount.path) == path).map(|mount| &mount.source)
}

/// The path in the app's volume that a part will mount where its container has a mount.
fn place_in_volume(name: &str, part: &PartSpec, container: &ProjectContainer, path: &Path) -> Option<String> {
    match (declared_at(part, path), container.mounts.get(path)?) {
        (Some(MountSource::Volume { at, .. }), _) => Some(at.clone()),
        (None, ProjectMount::Volume(_)) if container.image_volumes.contains(path) => {
            Some(format!("{UNNAMED}/{name}{}", path.display()))
        }
        _ => None,
    }
}

pub struct AppOrigins<'a> {
    pub settled: &'a BTreeMap<String, Arrival>,
    pub project: &'a ComposeProject,
    /// The folder of home.yaml.
    pub base: &'a Path,
}

impl AppOrigins<'_> {
    /// Where a content's origin would be, as the declaration has it.
    pub fn declared(&self, at: &str, content: &Content) -> anyhow::Result<Option<PathBuf>> {
        match &content.origin {
            Origin::Path(path) => Ok(Some(resolve(self.base, path))),
            Origin::DockerVolume(name) => self.in_volume(name, at),
            Origin::Nothing | Origin::Text(_) => Ok(None),
        }
    }

    /// `volumes/NAME/a` is the folder `a` of that volume.
    fn in_volume(&self, name: &str, at: &str) -> anyhow::Result<Option<PathBuf>> {
        let Some(folder) = self.project.volumes.get(name) else { return Ok(None) };
        let folder =
            folder.as_ref().map_err(|reason| anyhow!("can't copy Docker's volume {name}: {reason}"))?;
        let below =
            if is_within(at, "volumes") { Path::new(at).iter().skip(2).collect() } else { PathBuf::new() };
        Ok(Some(folder.join(below).components().collect()))
    }

    /// What `apply` copies: the awaited files and folders that are on this machine.
    pub fn for_apply(&self, app: &AppSpec) -> anyhow::Result<Option<DataCopy>> {
        let mut origins = BTreeMap::new();
        let mut contents = BTreeSet::<String>::new();
        let awaited = app.awaited(self.settled);

        for (at, content) in self.unsettled(app) {
            let Some(origin) = self.declared(at, content)? else { continue };
            let kind = OriginKind::of(&origin)?;
            let is_awaited = awaited.contains_key(at.as_str());
            // A folder that was to be copied and is empty now is not that folder.
            if !kind.fills(content.arrival) && (is_awaited || kind != OriginKind::EmptyFolder) {
                continue;
            }

            if is_awaited {
                contents.insert(at.clone());
            }
            if contents.iter().any(|folder| is_within(at, folder)) {
                origins.insert(at.clone(), origin);
            }
        }

        if contents.is_empty() {
            return Ok(None);
        }
        Ok(Some(DataCopy::of(self.sources(origins)?, contents)?))
    }

    /// What `import` copies: what the app waits for, and before its first start all that the project may write to. What
    /// its containers really mount counts more than what the declaration says.
    pub fn for_import(&self, app: &AppSpec) -> anyhow::Result<DataCopy> {
        let awaited = app.awaited(self.settled);
        let takes_all = awaited.contains_key(UNNAMED);
        let mut mounted = self.mounted(app);
        let mut origins = BTreeMap::new();

        for (at, content) in self.unsettled(app).filter(|(at, _)| *at != UNNAMED) {
            let mount = mounted.remove(at);
            let is_awaited = awaited.keys().any(|folder| is_within(at, folder));
            if matches!(content.origin, Origin::Text(_)) || !(is_awaited || (takes_all && !content.read_only))
            {
                continue;
            }

            let origin = match mount {
                Some(mount) => self.of_mount(mount, at)?,
                None => self.declared(at, content)?,
            };
            let kind = origin.as_deref().map_or(Ok(OriginKind::Missing), OriginKind::of)?;
            let is_there = kind.fills(content.arrival)
                || (kind == OriginKind::EmptyFolder && !content.arrival.is_file());
            let is_optional = kind == OriginKind::Missing && !awaited.contains_key(at.as_str());
            ensure!(
                is_there || is_optional,
                Advised::new(
                    format!(
                        "{} is no {} on this machine",
                        content.source_text(at),
                        if content.arrival.is_file() { "file" } else { "folder" }
                    ),
                    "run the command where the project has its data"
                )
            );
            if let Some(origin) = origin
                && is_there
            {
                origins.insert(at.clone(), origin);
            }
        }

        // The volumes that images declare are copied too.
        for (at, mount) in mounted.into_iter().filter(|(at, _)| takes_all && is_within(at, UNNAMED)) {
            origins.extend(self.of_mount(mount, &at)?.map(|origin| (at, origin)));
        }

        DataCopy::of(self.sources(origins)?, awaited.into_keys().map(str::to_owned).collect())
    }

    /// The folders and volumes that the project's containers mount, running or not, and that the app would not get.
    pub fn undeclared_mounts(&self, app: &AppSpec) -> Vec<String> {
        let copied = self.mounted(app);
        let mut all = Vec::new();
        for container in &self.project.containers {
            if container.part.is_none() {
                continue;
            }
            let instance = self.instance_of(app, container);
            for (path, mount) in &container.mounts {
                let is_kept = match instance {
                    Some((name, part)) => match place_in_volume(name, part, container, path) {
                        Some(at) => copied.get(&at) == Some(&mount),
                        None => self.stays_mounted(part, path, mount),
                    },
                    // The container may be a job of another profile, which has only worked on the data of other parts.
                    None => !container.is_running && copied.values().any(|other| *other == mount),
                };
                if !is_kept {
                    let origin = match mount {
                        ProjectMount::Bind(origin) => origin.display().to_string(),
                        ProjectMount::Volume(volume) => format!("the volume {volume}"),
                    };
                    all.push(format!("{origin} at {} in {}", path.display(), container.name));
                }
            }
        }
        all
    }

    /// Whether a part gets a mount of its container without a copy of its own.
    fn stays_mounted(&self, part: &PartSpec, path: &Path, mount: &ProjectMount) -> bool {
        match (declared_at(part, path), mount) {
            (Some(MountSource::Host { path: declared, .. }), ProjectMount::Bind(origin)) => {
                let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
                real(Path::new(declared)) == real(origin)
            }
            // A volume with a `device` may be that folder.
            (Some(MountSource::Host { path: declared, .. }), ProjectMount::Volume(volume)) => self
                .project
                .volumes
                .get(volume)
                .is_some_and(|folder| folder.as_deref() == Ok(Path::new(declared))),
            (Some(MountSource::Remote { .. }), ProjectMount::Volume(volume)) => {
                self.project.volumes.get(volume).is_none_or(Result::is_err)
            }
            (Some(MountSource::Remote { .. }), ProjectMount::Bind(_)) => false,
            (Some(_), _) => true,
            (None, _) => self.is_lent(part, path, mount),
        }
    }

    /// Whether a part has a mount by `volumes_from:`.
    fn is_lent(&self, part: &PartSpec, path: &Path, mount: &ProjectMount) -> bool {
        let lends = |name: &String| part.volumes_from.iter().any(|(lender, _)| lender == name);
        let mut lenders = self.project.containers.iter().filter(|it| it.part.as_ref().is_some_and(lends));
        lenders.any(|lender| lender.mounts.get(path) == Some(mount))
    }

    fn unsettled<'s>(&'s self, app: &'s AppSpec) -> impl Iterator<Item = (&'s String, &'s Content)> {
        app.contents.iter().filter(move |(at, _)| !self.settled.keys().any(|folder| is_within(at, folder)))
    }

    fn of_mount(&self, mount: &ProjectMount, at: &str) -> anyhow::Result<Option<PathBuf>> {
        match mount {
            ProjectMount::Bind(path) => Ok(Some(path.clone())),
            ProjectMount::Volume(name) => self.in_volume(name, at),
        }
    }

    /// The part that replaces a container. Those of a scaled service become `NAME`, `NAME-2` and so on, in order.
    fn instance_of<'s>(
        &self,
        app: &'s AppSpec,
        container: &ProjectContainer,
    ) -> Option<(&'s String, &'s PartSpec)> {
        let (service, first) = app.parts.get_key_value(container.part.as_ref()?)?;
        let all = &self.project.containers;
        let earlier = all.iter().filter(|it| {
            it.part == container.part && (it.name.len(), &it.name) < (container.name.len(), &container.name)
        });
        let number = earlier.count() + 1;

        // A separate service may have such a name too.
        let further = app.parts.get_key_value(&format!("{service}-{number}")).filter(|&(name, part)| {
            number > 1
                && part.image == first.image
                && part.network == first.network
                && all.iter().all(|it| it.part.as_ref() != Some(name))
        });
        Some(further.unwrap_or((service, first)))
    }

    /// What the project's containers mount, by the path that it gets in the volume.
    fn mounted(&self, app: &AppSpec) -> BTreeMap<String, &ProjectMount> {
        let mut all = BTreeMap::new();
        for container in &self.project.containers {
            let Some((name, part)) = self.instance_of(app, container) else {
                continue;
            };
            for (path, mount) in &container.mounts {
                if let Some(at) = place_in_volume(name, part, container, path) {
                    all.entry(at).or_insert(mount);
                }
            }
        }
        all
    }

    /// Turns origins into sources. An origin that lies in another at the same place as in the volume is copied with it.
    fn sources(&self, origins: BTreeMap<String, PathBuf>) -> anyhow::Result<Vec<DataSource>> {
        let mut sources: Vec<DataSource> = Vec::new();
        for (at, origin) in origins {
            let origin = origin.canonicalize().with_context(|| format!("can't read {}", origin.display()))?;
            if let Some(outer) = sources.iter_mut().rfind(|outer| is_within(&at, &outer.at)) {
                if origin.strip_prefix(&outer.origin) == Path::new(&at).strip_prefix(&outer.at) {
                    continue;
                }
                outer.left_out.insert(PathBuf::from(&at));
            }

            let left_out =
                self.settled.keys().filter(|below| is_within(below, &at)).map(PathBuf::from).collect();
            sources.push(DataSource { at, origin, left_out });
        }
        Ok(sources)
    }
}
