//! Decides the [`Arrival`] of each *content* of an app: how a file or folder that the app mounts gets into its volume.
//! That depends on what is at the content's *origin* on this machine, and on what was decided before.
//!
//! A content *travels* if it is packed into the archive that `apply` sends. Other contents are copied once, or begin
//! empty. A content is *settled* once it has arrived, or the app may have run on it.

use super::archive::{EntryBody, FileArchive};
use super::live::followed::{FolderBeginning, FollowedFolder};
use super::media::host_advice;
use super::origins::{AppOrigins, OriginKind, resolve};
use super::source::DataSource;
use anyhow::{bail, ensure};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use thermidor_host::advised::Advised;
use thermidor_model::app_data::{UNNAMED, is_within, needs_import};
use thermidor_model::apply::CONTEXT_MAX_BYTES;
use thermidor_model::spec::app_paths::is_rooted;
use thermidor_model::spec::{AppSpec, Arrival, Caveat, Content, Origin};
use thermidor_services::docker::compose_project::ProjectMount;

/// A file or folder that takes more bytes than this when packed (about 1 MiB unpacked) is copied once instead.
const TRAVEL_MAX_BYTES: usize = 1400 << 10;

/// The room that the archive's own header needs.
const HEAD_BYTES: usize = 64;

/// The folders in which disks are usually mounted.
const USUAL_MOUNT_FOLDERS: [&str; 3] = ["/media", "/mnt", "/run/media"];

/// The folders at or below which a machine with this `/etc/fstab` expects another file system.
pub fn mount_folders(fstab: &str) -> Vec<String> {
    let mount_point = |line: &str| {
        let fields = Vec::from_iter(line.split_whitespace());
        let [source, point, _, options, ..] = fields[..] else { return None };
        // A bind mount may be on the same device as its parent.
        let is_bound = options.split(',').any(|option| matches!(option, "bind" | "rbind"));
        let is_disk = !source.starts_with('#') && point.starts_with('/') && point != "/" && !is_bound;
        is_disk.then(|| point.replace("\\040", " "))
    };
    USUAL_MOUNT_FOLDERS.into_iter().map(str::to_owned).chain(fstab.lines().filter_map(mount_point)).collect()
}

pub struct AppSurroundings<'a> {
    pub origins: AppOrigins<'a>,
    pub home_file: &'a Path,
    /// Thermidor's own data.
    pub data: &'a Path,
    /// The app as it is declared now.
    pub former: Option<&'a AppSpec>,
    pub former_archive: &'a FileArchive,
    /// Under sudo, `~` is root's folder and not the user's.
    pub is_under_sudo: bool,
    /// See [`mount_folders`].
    pub mount_folders: &'a [String],
}

#[derive(Debug, Default)]
pub struct Arrangement {
    /// The packed archive, unless it is empty.
    pub archive: Option<Vec<u8>>,
    /// The origins whose files in the archive are new or have changed.
    pub changed: Vec<String>,
    /// New origins that do not exist.
    pub missing: Vec<String>,
    /// New origins that are empty folders.
    pub empty: Vec<String>,
    /// The origins of data that the app has already.
    pub followed: Vec<FollowedFolder>,
    pub warnings: Vec<String>,
    /// New origins that are empty by mistake.
    pub refusals: Vec<String>,
}

/// Sets the arrival of each content and the hash of the archive, and holds the app for `import` if Docker has its data.
pub fn arrange(app: &mut AppSpec, surroundings: &AppSurroundings<'_>) -> anyhow::Result<Arrangement> {
    let mut packer = ArchivePacker {
        surroundings,
        archive: FileArchive::default(),
        size: HEAD_BYTES,
        arrangement: Arrangement::default(),
    };

    let mut found = Vec::new();
    for (at, content) in app.contents.iter().filter(|(_, content)| !matches!(content.origin, Origin::Text(_)))
    {
        found.push(surroundings.inspect(app, at, content)?);
    }

    // The room in the archive goes first to the contents that can't arrive in any other way.
    found.sort_by_key(|it| {
        (!it.former_arrival.is_some_and(travels), !it.is_required(), it.kind != OriginKind::File)
    });
    for it in found {
        let arrival = packer.arrival(&it)?;
        packer.arrangement.followed.extend(surroundings.followed(&it, arrival));
        app.contents.insert(it.source.at, Content { arrival, ..it.content });
    }

    surroundings.hold_for_import(app);
    let ArchivePacker { archive, mut arrangement, .. } = packer;
    if !archive.0.is_empty() {
        let packed = archive.pack()?;
        ensure!(
            packed.len() <= CONTEXT_MAX_BYTES,
            "its settings have grown too large to travel with `apply`"
        );
        app.files_hash = Some(blake3::hash(&packed).to_hex().to_string());
        arrangement.archive = Some(packed);
    }
    Ok(arrangement)
}

fn travels(arrival: Arrival) -> bool {
    matches!(arrival, Arrival::File | Arrival::SettingsFolder)
}

/// Whether a path lies in a folder for mount points, and yet on the file system that is around that folder.
fn lacks_its_disk(path: &Path, mount_folder: &Path) -> bool {
    let device = |path: &Path| path.ancestors().find_map(|it| it.metadata().ok()).map(|about| about.dev());
    path.starts_with(mount_folder) && device(path) == mount_folder.parent().and_then(device)
}

/// Guesses from the name: `nginx.conf` and `.env` look like files, but `conf.d` does not.
fn looks_like_a_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let ending = name.rsplit_once('.').map(|(_, ending)| ending);
    name.ends_with("file")
        || ending.is_some_and(|ending| ending != "d" && ending.starts_with(char::is_alphabetic))
}

impl AppSurroundings<'_> {
    /// Finds out what is at a content's origin, and how the content has arrived so far.
    fn inspect(&self, app: &AppSpec, at: &str, content: &Content) -> anyhow::Result<FoundContent> {
        let former_arrival = self.former_arrival(at);
        // Docker's data no longer matters once the app has its own.
        let is_over = self.is_settled(at) && !matches!(content.origin, Origin::Path(_));
        let origin = if is_over { None } else { self.origins.declared(at, content)? };
        let kind = origin.as_deref().map_or(Ok(OriginKind::Missing), OriginKind::of)?;
        let source = DataSource {
            at: at.to_owned(),
            origin: origin.unwrap_or_default(),
            left_out: self.left_out(app, at),
        };

        let is_outside = match &content.origin {
            Origin::Path(path) if app.is_folder => is_rooted(path),
            Origin::Path(_) => !is_within(at, "folder"),
            _ => false,
        };
        // A shared folder is declared in order to be filled.
        let may_be_empty = app.is_folder || app.accepted.contains(&Caveat::EmptyFolders);
        Ok(FoundContent { content: content.clone(), source, kind, former_arrival, is_outside, may_be_empty })
    }

    fn is_settled(&self, at: &str) -> bool {
        self.origins.settled.keys().any(|folder| is_within(at, folder))
    }

    fn former_content(&self, at: &str) -> Option<&Content> {
        self.former?.contents.get(at)
    }

    /// Returns how a content has arrived so far, even if that was as part of a folder of settings.
    fn former_arrival(&self, at: &str) -> Option<Arrival> {
        let declared = self.former_content(at).map(|content| content.arrival);
        declared.or_else(|| self.origins.settled.get(at).copied()).or_else(|| {
            match self.former_archive.0.get(Path::new(at))?.body {
                EntryBody::Folder => Some(Arrival::SettingsFolder),
                EntryBody::File(_) => Some(Arrival::File),
                EntryBody::Link(_) => None,
            }
        })
    }

    /// Whether `at` lies in a folder that the app has had as its data.
    fn is_in_data(&self, at: &str) -> bool {
        let mut settled = self.origins.settled.iter();
        settled.any(|(folder, arrival)| folder != at && !travels(*arrival) && is_within(at, folder))
    }

    /// Returns the content as a folder whose edits `apply` sends, if it is settled data or a writable settings file.
    fn followed(&self, found: &FoundContent, arrival: Arrival) -> Option<FollowedFolder> {
        let at = found.source.at.as_str();
        let settled = self.origins.settled;
        let is_writable_setting = arrival == Arrival::File && !found.content.read_only;
        let is_data = matches!(found.content.origin, Origin::Path(_))
            && (is_writable_setting || !travels(arrival))
            && found.kind.fills(arrival);

        // An import has taken all folders, also those that were empty when the app was declared.
        let was_copied = settled.iter().any(|(folder, former_arrival)| {
            former_arrival.is_copied_once() && (folder == UNNAMED || is_within(at, folder))
        });
        let beginning = if is_writable_setting {
            FolderBeginning::Delivered
        } else if was_copied {
            FolderBeginning::Copied
        } else {
            FolderBeginning::Empty
        };

        (is_data && self.former.is_some() && self.is_settled(at)).then(|| FollowedFolder {
            name: found.name(),
            source: found.source.clone(),
            beginning,
        })
    }

    /// Returns the paths that the content at `at` must not fill: other contents arrive separately, and the data of
    /// former contents stays.
    fn left_out(&self, app: &AppSpec, at: &str) -> BTreeSet<PathBuf> {
        let data =
            self.origins.settled.iter().filter(|(_, arrival)| !travels(**arrival)).map(|(below, _)| below);
        let others = app.contents.keys().chain(data).filter(|below| *below != at && is_within(below, at));
        let mut all: BTreeSet<PathBuf> = others.map(PathBuf::from).collect();

        // These files change for reasons that are not the app's, and home.yaml has the settings of all services.
        if let Some(Origin::Path(path)) = app.contents.get(at).map(|content| &content.origin)
            && let Ok(origin) = resolve(self.origins.base, path).canonicalize()
        {
            let git = [self.origins.base.join(".git"), resolve(self.origins.base, &app.folder).join(".git")];
            let shell = self.origins.base.join(thermidor_model::spec::SHELL_FILE);
            for own in git
                .iter()
                .chain([&shell])
                .map(PathBuf::as_path)
                .chain([self.home_file])
                .flat_map(Path::canonicalize)
            {
                let below = own.strip_prefix(&origin).ok().filter(|below| !below.as_os_str().is_empty());
                all.extend(below.map(|below| Path::new(at).join(below)));
            }
        }
        all
    }

    /// Makes an app wait for `import` before its first start, if Docker runs its Compose project or has volumes of it.
    fn hold_for_import(&self, app: &mut AppSpec) {
        let settled = self.origins.settled;
        let project = self.origins.project;
        let is_in_use = project.containers.iter().any(|container| {
            container.is_running
                || container.mounts.values().any(|mount| matches!(mount, ProjectMount::Volume(_)))
        });
        let was_held = self.former_content(UNNAMED).is_some();
        if !settled.contains_key(UNNAMED) && (is_in_use || was_held || needs_import(&app.awaited(settled))) {
            let all = Content { origin: Origin::Nothing, read_only: false, arrival: Arrival::CopiedOnce };
            app.contents.insert(UNNAMED.into(), all);
        }

        if !needs_import(&app.awaited(settled)) {
            return;
        }

        // `import` does not read home.yaml, so the declaration gets paths that are resolved already.
        let folder =
            resolve(self.origins.base, &app.folder).canonicalize().map(|here| here.display().to_string());
        app.folder =
            folder.unwrap_or_else(|_| self.former.map_or(&app.folder, |former| &former.folder).clone());

        for (at, content) in app.contents.iter_mut().filter(|(at, _)| !self.is_settled(at)) {
            let Origin::Path(path) = &content.origin else { continue };
            let here = resolve(self.origins.base, path);
            content.origin = match self.former_content(at) {
                Some(former) if was_held && !here.exists() => former.origin.clone(),
                _ => Origin::Path(here.display().to_string()),
            };
        }
    }
}

struct FoundContent {
    content: Content,
    source: DataSource,
    kind: OriginKind,
    former_arrival: Option<Arrival>,
    /// Whether the origin is a path outside the project.
    is_outside: bool,
    may_be_empty: bool,
}

impl FoundContent {
    /// Whether it is a config or a secret.
    fn is_required(&self) -> bool {
        self.content.arrival == Arrival::File
    }

    /// Whether it is a new mount from outside the project that has nothing in it.
    fn is_bare(&self) -> bool {
        let is_empty = self.kind == OriginKind::EmptyFolder
            || (self.kind == OriginKind::Missing && !looks_like_a_file(&self.source.origin));
        is_empty && self.is_outside && self.former_arrival.is_none()
    }

    /// Why a bare mount may not be the folder that its user means.
    fn wrong_folder(&self, surroundings: &AppSurroundings<'_>) -> Option<String> {
        let Origin::Path(path) = &self.content.origin else { return None };
        let name = self.name();
        let origin = &self.source.origin;
        if path.starts_with('~') && surroundings.is_under_sudo {
            return Some(format!(
                "{path} is {name} under sudo, which has no files: write the full path that you mean"
            ));
        }

        if surroundings.mount_folders.iter().any(|folder| lacks_its_disk(origin, Path::new(folder))) {
            return Some(format!(
                "{name} has no files, and no disk is mounted there: mount it, or use a named volume to start empty. {}",
                host_advice(origin)
            ));
        }

        // Nothing tells an empty folder from a mount point, and nobody reads a folder that stays empty.
        let is_doubtful = self.kind == OriginKind::EmptyFolder || self.content.read_only;
        (is_doubtful && !self.may_be_empty).then(|| {
            format!(
                "{name} has no files: if it is a disk or a NAS, mount it. To start empty, add `accept: [ {} ]` to the \
                 app's entry. {}",
                Caveat::EmptyFolders.as_str(),
                host_advice(origin)
            )
        })
    }

    fn name(&self) -> String {
        match &self.content.origin {
            // Under sudo, `~` is not the user's own folder, so the full path is shown.
            Origin::Path(path) if path.starts_with('~') => self.source.origin.display().to_string(),
            _ => self.content.source_text(&self.source.at),
        }
    }
}

struct ArchivePacker<'a> {
    surroundings: &'a AppSurroundings<'a>,
    archive: FileArchive,
    /// An upper bound for the size of the packed archive.
    size: usize,
    arrangement: Arrangement,
}

impl ArchivePacker<'_> {
    fn arrival(&mut self, found: &FoundContent) -> anyhow::Result<Arrival> {
        let at = found.source.at.as_str();
        let is_settled = self.surroundings.is_settled(at);
        match found.former_arrival {
            Some(former_arrival) if travels(former_arrival) => {
                self.travel_again(found, former_arrival)?;
                Ok(former_arrival)
            }
            Some(former_arrival)
                if former_arrival.is_copied_once() && (is_settled || !found.kind.fills(former_arrival)) =>
            {
                Ok(former_arrival)
            }
            Some(Arrival::Empty) if is_settled => self.after_empty_start(found),
            _ if !matches!(found.content.origin, Origin::Path(_)) => {
                Ok(if found.kind == OriginKind::Folder { Arrival::CopiedOnce } else { Arrival::Empty })
            }
            _ => self.first_arrival(found, is_settled),
        }
    }

    fn first_arrival(&mut self, found: &FoundContent, is_settled: bool) -> anyhow::Result<Arrival> {
        let name = found.name();
        let is_required = found.is_required();
        if found.is_bare() && !is_settled {
            self.arrangement.refusals.extend(found.wrong_folder(self.surroundings));
        }

        let real = found.source.origin.canonicalize().ok();
        let holds = |path: &Path| {
            path.canonicalize().ok().zip(real.as_ref()).is_some_and(|(path, real)| path.starts_with(real))
        };
        match found.kind {
            OriginKind::Missing if is_required => {
                bail!(Advised::new(
                    format!("{name} is missing, and a config or secret needs it"),
                    "create it, or correct `file:`"
                ))
            }
            OriginKind::Special => {
                bail!(Advised::new(
                    format!("{name} is a socket or a device, and can't be copied"),
                    "add it to `host:`"
                ))
            }
            _ if holds(self.surroundings.data) => {
                bail!(Advised::new(format!("{name} contains Thermidor's own data"), "add it to `host:`"))
            }
            OriginKind::Missing | OriginKind::EmptyFolder | OriginKind::Folder
                if self.surroundings.is_in_data(&found.source.at) =>
            {
                return Ok(Arrival::Empty);
            }
            OriginKind::Missing => {
                if looks_like_a_file(&found.source.origin) {
                    let warning = "does not exist, so the app gets an empty folder there; if it is to be a file, create it";
                    self.arrangement.warnings.push(format!("{name} {warning}"));
                }
                if found.former_arrival.is_none() {
                    self.arrangement.missing.push(name);
                }
                return Ok(Arrival::Empty);
            }
            _ => {}
        }

        let is_file = found.kind == OriginKind::File;
        let (small, large) = if is_file {
            (Arrival::File, Arrival::FileCopiedOnce)
        } else {
            (Arrival::SettingsFolder, Arrival::CopiedOnce)
        };
        let may_travel = is_file || is_required || found.content.read_only || is_settled;
        if may_travel && self.pack(found, if is_required { usize::MAX } else { TRAVEL_MAX_BYTES })? {
            return Ok(small);
        }
        ensure!(
            !is_required,
            Advised::new(
                format!("{name} is too large for a config or secret"),
                "make it a mount under `volumes:`"
            )
        );

        if found.kind == OriginKind::EmptyFolder && found.former_arrival.is_none() {
            self.arrangement.empty.push(name.clone());
        }
        // Only the owner and the mode of an empty folder travel.
        if found.kind == OriginKind::EmptyFolder && self.pack(found, TRAVEL_MAX_BYTES)? {
            return Ok(Arrival::Empty);
        }

        if is_settled {
            self.arrangement.warnings.push(format!(
                "{name} lies in a folder that the app has already, so only its edits are sent"
            ));
        } else if holds(self.surroundings.home_file) {
            self.arrangement
                .warnings
                .push(format!("{name} contains home.yaml, which is copied too: the app can read it"));
        }
        Ok(large)
    }

    /// Decides for a content that began empty and is settled. The app may have written there, so data comes only as
    /// edits. A file or a folder of settings that was forgotten may still travel.
    fn after_empty_start(&mut self, found: &FoundContent) -> anyhow::Result<Arrival> {
        let at = found.source.at.as_str();
        let was_read_only = self.surroundings.former_content(at).is_some_and(|former| former.read_only);
        let is_settings = was_read_only && found.content.read_only && !self.surroundings.is_in_data(at);
        match found.kind {
            OriginKind::File if self.pack(found, TRAVEL_MAX_BYTES)? => Ok(Arrival::File),
            OriginKind::Folder if is_settings && self.pack(found, TRAVEL_MAX_BYTES)? => {
                Ok(Arrival::SettingsFolder)
            }
            kind => {
                if kind == OriginKind::File {
                    let name = found.name();
                    self.arrangement
                        .warnings
                        .push(format!("{name} is too large to follow, and stays as it is in the volume"));
                }
                self.add(self.surroundings.former_archive.of_source(&found.source))?;
                Ok(Arrival::Empty)
            }
        }
    }

    /// Packs a content that has travelled before. If that fails, its former files stay in the archive, with a warning.
    fn travel_again(&mut self, found: &FoundContent, former_arrival: Arrival) -> anyhow::Result<()> {
        let former = self.surroundings.former_archive.of_source(&found.source);
        // An archive with a hash is never empty.
        let lacks_archive = self.surroundings.former.is_some_and(|app| app.files_hash.is_some())
            && self.surroundings.former_archive.0.is_empty();

        // Docker makes an empty folder where one is missing.
        let is_there = found.kind.fills(former_arrival)
            || (found.kind == OriginKind::EmptyFolder
                && !former_arrival.is_file()
                && former.0.len() <= 1
                && !lacks_archive);
        if is_there && self.pack(found, usize::MAX)? {
            return Ok(());
        }

        let reason = match found.kind {
            _ if is_there => "has grown too large to travel with `apply`",
            OriginKind::Missing => "is not on this machine",
            OriginKind::EmptyFolder => "is an empty folder",
            _ if former_arrival.is_file() => "is no longer a file",
            _ => "is no longer a folder",
        };
        ensure!(
            !lacks_archive,
            Advised::new(
                format!("{} {reason}, and this machine lacks the files that were applied last", found.name()),
                "put it back, or run `apply` on another radiator"
            )
        );
        self.arrangement.warnings.push(format!("{} {reason}: the app keeps what it has", found.name()));
        self.add(former)
    }

    /// Adds a content to the archive. Returns `false` if it is too large.
    fn pack(&mut self, found: &FoundContent, size_max: usize) -> anyhow::Result<bool> {
        let room = size_max.min(CONTEXT_MAX_BYTES.saturating_sub(self.size));
        let mut skipped = Vec::new();
        let Some(mut read) = FileArchive::read(&found.source, room, &mut skipped)? else { return Ok(false) };

        let former = self.surroundings.former_archive.of_source(&found.source);
        read.keep_times_of(&former);
        if read != former {
            self.arrangement.changed.push(found.name());
        }

        let skipped = skipped
            .iter()
            .map(|path| format!("{} is no file, folder or link, and is left out", path.display()));
        self.arrangement.warnings.extend(skipped);
        self.add(read)?;
        Ok(true)
    }

    fn add(&mut self, entries: FileArchive) -> anyhow::Result<()> {
        self.size += entries.pack()?.len();
        self.archive.0.extend(entries.0);
        Ok(())
    }
}
