//! Decides how each content of an app gets into its volume, from what is at its origin and from what was decided before,
//! and packs those that travel with `apply`.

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

/// A file or folder that takes more than this when packed, about 1 MiB of its own, is copied once; bytes.
const TRAVELS_MAX: usize = 1400 << 10;

/// Room for the archive's own head, bytes.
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
    /// Then `~` is root's folder, and not the user's.
    pub is_under_sudo: bool,
    /// See [`mount_folders`].
    pub mount_folders: &'a [String],
}

#[derive(Debug, Default)]
pub struct Arrangement {
    /// The packed archive, unless it is empty.
    pub archive: Option<Vec<u8>>,
    /// The origins whose files in it are new or have changed.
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
pub fn arrange(app: &mut AppSpec, around: &AppSurroundings<'_>) -> anyhow::Result<Arrangement> {
    let mut packer = ArchivePacker {
        around,
        archive: FileArchive::default(),
        size: HEAD_BYTES,
        out: Arrangement::default(),
    };
    let mut found = Vec::new();
    for (at, content) in app.contents.iter().filter(|(_, content)| !matches!(content.origin, Origin::Text(_)))
    {
        let was = around.former_arrival(at);
        // What was Docker's is of no concern once the app has its own.
        let is_over = around.is_settled(at) && !matches!(content.origin, Origin::Path(_));
        let origin = if is_over { None } else { around.origins.declared(at, content)? };
        let kind = origin.as_deref().map_or(Ok(OriginKind::Missing), OriginKind::of)?;
        let source = DataSource {
            at: at.clone(),
            origin: origin.unwrap_or_default(),
            left_out: around.left_out(app, at),
        };
        let is_outside = match &content.origin {
            Origin::Path(path) if app.is_folder => is_rooted(path),
            Origin::Path(_) => !is_within(at, "folder"),
            _ => false,
        };
        // A shared folder is declared in order to be filled.
        let may_be_empty = app.is_folder || app.accepted.contains(&Caveat::EmptyFolders);
        found.push(FoundContent { content: content.clone(), source, kind, was, is_outside, may_be_empty });
    }
    // The room in the archive goes first to those that have nowhere else to go.
    found.sort_by_key(|it| (!it.was.is_some_and(travels), !it.is_required(), it.kind != OriginKind::File));
    for it in found {
        let arrival = packer.arrival(&it)?;
        packer.out.followed.extend(around.followed(&it, arrival));
        app.contents.insert(it.source.at, Content { arrival, ..it.content });
    }
    around.hold_for_import(app);
    let ArchivePacker { archive, mut out, .. } = packer;
    if !archive.0.is_empty() {
        let packed = archive.pack()?;
        ensure!(
            packed.len() <= CONTEXT_MAX_BYTES,
            "its settings have grown too large to travel with `apply`"
        );
        app.files_hash = Some(blake3::hash(&packed).to_hex().to_string());
        out.archive = Some(packed);
    }
    Ok(out)
}

fn travels(arrival: Arrival) -> bool {
    matches!(arrival, Arrival::File | Arrival::SettingsFolder)
}

/// Whether a path lies in a folder for mount points, and yet on the file system that is around that folder.
fn lacks_its_disk(path: &Path, mount_folder: &Path) -> bool {
    let device = |path: &Path| path.ancestors().find_map(|it| it.metadata().ok()).map(|about| about.dev());
    path.starts_with(mount_folder) && device(path) == mount_folder.parent().and_then(device)
}

/// `nginx.conf` and `.env`, but not `conf.d`.
fn looks_like_a_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let ending = name.rsplit_once('.').map(|(_, ending)| ending);
    name.ends_with("file")
        || ending.is_some_and(|ending| ending != "d" && ending.starts_with(char::is_alphabetic))
}

impl AppSurroundings<'_> {
    fn is_settled(&self, at: &str) -> bool {
        self.origins.settled.keys().any(|folder| is_within(at, folder))
    }

    fn former_content(&self, at: &str) -> Option<&Content> {
        self.former?.contents.get(at)
    }

    /// Also for a content that has so far been part of a folder of settings.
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

    /// Whether it lies in a folder that the app has had as its data.
    fn is_in_data(&self, at: &str) -> bool {
        let mut settled = self.origins.settled.iter();
        settled.any(|(folder, arrival)| folder != at && !travels(*arrival) && is_within(at, folder))
    }

    fn followed(&self, it: &FoundContent, arrival: Arrival) -> Option<FollowedFolder> {
        let at = it.source.at.as_str();
        let settled = self.origins.settled;
        let is_writable_setting = arrival == Arrival::File && !it.content.read_only;
        let is_data = matches!(it.content.origin, Origin::Path(_))
            && (is_writable_setting || !travels(arrival))
            && it.kind.fills(arrival);
        // An import has taken all folders, also those that were empty when the app was declared.
        let was_copied = settled
            .iter()
            .any(|(folder, was)| was.is_copied_once() && (folder == UNNAMED || is_within(at, folder)));
        let beginning = if is_writable_setting {
            FolderBeginning::Delivered
        } else if was_copied {
            FolderBeginning::Copied
        } else {
            FolderBeginning::Empty
        };
        (is_data && self.former.is_some() && self.is_settled(at)).then(|| FollowedFolder {
            name: it.name(),
            source: it.source.clone(),
            beginning,
        })
    }

    /// Other contents come by themselves, and data of former ones stays.
    fn left_out(&self, app: &AppSpec, at: &str) -> BTreeSet<PathBuf> {
        let data =
            self.origins.settled.iter().filter(|(_, arrival)| !travels(**arrival)).map(|(below, _)| below);
        let others = app.contents.keys().chain(data).filter(|below| *below != at && is_within(below, at));
        let mut all: BTreeSet<PathBuf> = others.map(PathBuf::from).collect();
        // They change for reasons that are not the app's, and home.yaml has the settings of all services.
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

    /// Before its first start an app waits for the project that Docker runs, or of which it has volumes.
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
        // `import` does not read home.yaml.
        let folder =
            resolve(self.origins.base, &app.folder).canonicalize().map(|here| here.display().to_string());
        app.folder =
            folder.unwrap_or_else(|_| self.former.map_or(&app.folder, |former| &former.folder).clone());
        for (at, content) in app.contents.iter_mut().filter(|(at, _)| !self.is_settled(at)) {
            let Origin::Path(path) = &content.origin else { continue };
            let here = resolve(self.origins.base, path);
            content.origin = match self.former_content(at).filter(|_| was_held && !here.exists()) {
                Some(former) => former.origin.clone(),
                None => Origin::Path(here.display().to_string()),
            };
        }
    }
}

struct FoundContent {
    content: Content,
    source: DataSource,
    kind: OriginKind,
    was: Option<Arrival>,
    /// Whether it is a path outside the project.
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
        is_empty && self.is_outside && self.was.is_none()
    }

    /// Why a bare mount may not be the folder that its user means.
    fn wrong_folder(&self, around: &AppSurroundings<'_>) -> Option<String> {
        let Origin::Path(path) = &self.content.origin else { return None };
        let name = self.name();
        let origin = &self.source.origin;
        if path.starts_with('~') && around.is_under_sudo {
            return Some(format!(
                "{path} is {name} under sudo, which has no files: write the full path that you mean"
            ));
        }

        if around.mount_folders.iter().any(|folder| lacks_its_disk(origin, Path::new(folder))) {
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
                Caveat::EmptyFolders.word(),
                host_advice(origin)
            )
        })
    }

    fn name(&self) -> String {
        match &self.content.origin {
            // Under sudo that is not the user's own.
            Origin::Path(path) if path.starts_with('~') => self.source.origin.display().to_string(),
            _ => self.content.source_text(&self.source.at),
        }
    }
}

struct ArchivePacker<'a> {
    around: &'a AppSurroundings<'a>,
    archive: FileArchive,
    /// Of the archive when it is packed, at most.
    size: usize,
    out: Arrangement,
}

impl ArchivePacker<'_> {
    fn arrival(&mut self, it: &FoundContent) -> anyhow::Result<Arrival> {
        let at = it.source.at.as_str();
        let is_settled = self.around.is_settled(at);
        match it.was {
            Some(was) if travels(was) => self.travel_again(it, was).map(|()| was),
            Some(was) if was.is_copied_once() && (is_settled || !it.kind.fills(was)) => Ok(was),
            Some(Arrival::Empty) if is_settled => self.after_empty_start(it),
            _ if !matches!(it.content.origin, Origin::Path(_)) => {
                Ok(if it.kind == OriginKind::Folder { Arrival::CopiedOnce } else { Arrival::Empty })
            }
            _ => self.first_arrival(it, is_settled),
        }
    }

    fn first_arrival(&mut self, it: &FoundContent, is_settled: bool) -> anyhow::Result<Arrival> {
        let name = it.name();
        let is_required = it.is_required();
        if it.is_bare() && !is_settled {
            self.out.refusals.extend(it.wrong_folder(self.around));
        }
        let real = it.source.origin.canonicalize().ok();
        let holds = |path: &Path| {
            path.canonicalize().ok().zip(real.as_ref()).is_some_and(|(path, real)| path.starts_with(real))
        };
        match it.kind {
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
            _ if holds(self.around.data) => {
                bail!(Advised::new(format!("{name} contains Thermidor's own data"), "add it to `host:`"))
            }
            OriginKind::Missing | OriginKind::EmptyFolder | OriginKind::Folder
                if self.around.is_in_data(&it.source.at) =>
            {
                return Ok(Arrival::Empty);
            }
            OriginKind::Missing => {
                if looks_like_a_file(&it.source.origin) {
                    let words = "does not exist, so the app gets an empty folder there; if it is to be a file, create it";
                    self.out.warnings.push(format!("{name} {words}"));
                }
                self.out.missing.extend(it.was.is_none().then_some(name));
                return Ok(Arrival::Empty);
            }
            _ => {}
        }
        let is_file = it.kind == OriginKind::File;
        let (small, large) = if is_file {
            (Arrival::File, Arrival::FileCopiedOnce)
        } else {
            (Arrival::SettingsFolder, Arrival::CopiedOnce)
        };
        let may_travel = is_file || is_required || it.content.read_only || is_settled;
        if may_travel && self.pack(it, if is_required { usize::MAX } else { TRAVELS_MAX })? {
            return Ok(small);
        }
        ensure!(
            !is_required,
            Advised::new(
                format!("{name} is too large for a config or secret"),
                "make it a mount under `volumes:`"
            )
        );
        if it.kind == OriginKind::EmptyFolder && it.was.is_none() {
            self.out.empty.push(name.clone());
        }
        // Only its owner and its mode travel.
        if it.kind == OriginKind::EmptyFolder && self.pack(it, TRAVELS_MAX)? {
            return Ok(Arrival::Empty);
        }
        if is_settled {
            self.out.warnings.push(format!(
                "{name} lies in a folder that the app has already, so only its edits are sent"
            ));
        } else if holds(self.around.home_file) {
            self.out
                .warnings
                .push(format!("{name} contains home.yaml, which is copied too: the app can read it"));
        }
        Ok(large)
    }

    /// The app may have written there, so data comes only as edits. A file or settings that were forgotten may still come.
    fn after_empty_start(&mut self, it: &FoundContent) -> anyhow::Result<Arrival> {
        let at = it.source.at.as_str();
        let was_read_only = self.around.former_content(at).is_some_and(|former| former.read_only);
        let is_settings = was_read_only && it.content.read_only && !self.around.is_in_data(at);
        match it.kind {
            OriginKind::File if self.pack(it, TRAVELS_MAX)? => Ok(Arrival::File),
            OriginKind::Folder if is_settings && self.pack(it, TRAVELS_MAX)? => Ok(Arrival::SettingsFolder),
            kind => {
                if kind == OriginKind::File {
                    let name = it.name();
                    self.out
                        .warnings
                        .push(format!("{name} is too large to follow, and stays as it is in the volume"));
                }
                self.add(self.around.former_archive.of_source(&it.source)).map(|()| Arrival::Empty)
            }
        }
    }

    fn travel_again(&mut self, it: &FoundContent, was: Arrival) -> anyhow::Result<()> {
        let former = self.around.former_archive.of_source(&it.source);
        // An archive with a hash is never empty.
        let lacks_archive = self.around.former.is_some_and(|app| app.files_hash.is_some())
            && self.around.former_archive.0.is_empty();
        // Docker makes an empty folder where one is missing.
        let is_there = it.kind.fills(was)
            || (it.kind == OriginKind::EmptyFolder
                && !was.is_file()
                && former.0.len() <= 1
                && !lacks_archive);
        if is_there && self.pack(it, usize::MAX)? {
            return Ok(());
        }
        let why = match it.kind {
            _ if is_there => "has grown too large to travel with `apply`",
            OriginKind::Missing => "is not on this machine",
            OriginKind::EmptyFolder => "is an empty folder",
            _ if was.is_file() => "is no longer a file",
            _ => "is no longer a folder",
        };
        ensure!(
            !lacks_archive,
            Advised::new(
                format!("{} {why}, and this machine lacks the files that were applied last", it.name()),
                "put it back, or run `apply` on another radiator"
            )
        );
        self.out.warnings.push(format!("{} {why}: the app keeps what it has", it.name()));
        self.add(former)
    }

    /// Adds a content to the archive, unless it is too large.
    fn pack(&mut self, it: &FoundContent, size_max: usize) -> anyhow::Result<bool> {
        let room = size_max.min(CONTEXT_MAX_BYTES.saturating_sub(self.size));
        let mut skipped = Vec::new();
        let Some(mut read) = FileArchive::read(&it.source, room, &mut skipped)? else { return Ok(false) };
        let former = self.around.former_archive.of_source(&it.source);
        read.keep_times_of(&former);
        self.out.changed.extend((read != former).then(|| it.name()));
        let skipped = skipped
            .iter()
            .map(|path| format!("{} is no file, folder or link, and is left out", path.display()));
        self.out.warnings.extend(skipped);
        self.add(read).map(|()| true)
    }

    fn add(&mut self, entries: FileArchive) -> anyhow::Result<()> {
        self.size += entries.pack()?.len();
        self.archive.0.extend(entries.0);
        Ok(())
    }
}
