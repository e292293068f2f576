//! What `apply` does with the folders of apps: inspects them, shows what travels and what is copied, and copies it.

use super::edited_folders::FollowedApp;
use super::side_by_side;
use crate::apps::compose_project::{ProjectEngine, project_socket};
use crate::apps::data_copy::{
    COPY_TIMEOUT, CopyConnection, print_notice, record_copied, warn_of_kept, warn_of_skipped,
};
use crate::arguments::refused;
use anyhow::Context as _;
use std::collections::BTreeMap;
use std::path::Path;
use thermidor_api::CommandError;
use thermidor_api::format::bytes;
use thermidor_app_data::archive::FileArchive;
use thermidor_app_data::arrivals::{AppSurroundings, Arrangement, arrange, mount_folders};
use thermidor_app_data::context_files::ContextFiles;
use thermidor_app_data::copy::DataCopy;
use thermidor_app_data::media::media_advice;
use thermidor_app_data::origins::{AppOrigins, resolve};
use thermidor_host::paths::Paths;
use thermidor_model::app_data::{UNNAMED, needs_import};
use thermidor_model::base64_bytes::SharedBytes;
use thermidor_model::spec::{AppSpec, HomeSpec, Origin};
use thermidor_model::{ServiceName, State};
use thermidor_services::docker::compose_project::ComposeProject;
use thermidor_services::docker::{EngineError, has_engine};
use thermidor_yaml::{Change, Difference, Kind};

/// What the apps of a home.yaml need beyond their declaration.
#[derive(Default)]
pub struct AppFolders {
    /// The packed files that the apps mount, by hash.
    pub archives: BTreeMap<String, SharedBytes>,
    pub copies: PendingCopies,
    pub followed: Vec<FollowedApp>,
    /// How much is still to be copied into the volume of each app.
    pub arriving_bytes: BTreeMap<ServiceName, u64>,
    /// What has changed in each app's archive.
    changed: BTreeMap<ServiceName, Vec<String>>,
    pub changes: Vec<Change>,
    pub refusals: Vec<String>,
}

/// What is left to do once the declaration is applied.
#[derive(Default)]
pub struct PendingCopies {
    copies: Vec<PendingCopy>,
    /// The apps that wait for `thermidor import`.
    pub imports: Vec<ServiceName>,
    /// Whether one of the folders holds media that would be better left where it is.
    pub has_media: bool,
}

struct PendingCopy {
    name: ServiceName,
    copy: DataCopy,
    app: AppSpec,
}

impl AppFolders {
    /// Sets how the contents of each app arrive. Without a state only the files are checked.
    pub fn of(
        paths: &Paths,
        file: &Path,
        spec: &mut HomeSpec,
        state: Option<&State>,
    ) -> Result<Self, CommandError> {
        let mut folders = Self::default();
        for (name, service) in &mut spec.services {
            let Some(app) = service.app.as_deref_mut() else { continue };
            let size =
                spec.volumes.get(name.as_str()).filter(|v| !v.driver.is_folder()).map(|v| v.size_bytes);
            let added = folders.add(paths, file, (name, app), size, state);
            added.map_err(|e| CommandError::from(e).context(name).nothing_changed())?;
        }
        Ok(folders)
    }

    fn add(
        &mut self,
        paths: &Paths,
        file: &Path,
        (name, app): (&ServiceName, &mut AppSpec),
        size_bytes: Option<u64>,
        state: Option<&State>,
    ) -> anyhow::Result<()> {
        let is_live = state.is_some();
        let unknown = State::default();
        let state = state.unwrap_or(&unknown);
        let home_file = std::path::absolute(file)?;
        let base = home_file.parent().context("home.yaml is in no folder")?;
        let settled = state.settled_contents(name);
        let former = state.declared_app(name);
        app.keep_places(settled, &|path| resolve(base, path).display().to_string())?;
        anyhow::ensure!(
            !app.is_folder || !resolve(base, &app.folder).is_file(),
            "{} is a file: share the folder that has it",
            app.folder
        );

        // Compare the app with its Compose project in Docker.
        let is_new_volume = |at: &String, origin: &Origin| {
            matches!(origin, Origin::DockerVolume(_)) && !settled.contains_key(at)
        };
        let may_import = !settled.contains_key(UNNAMED)
            || app.contents.iter().any(|(at, it)| is_new_volume(at, &it.origin));
        let project = if is_live && may_import && !app.is_folder {
            project_of(paths, app, base)?
        } else {
            ComposeProject::default()
        };
        if is_live && !may_import && former.is_none() && !app.is_folder {
            self.compare_with_kept_data(name, &project_of(paths, app, base)?);
        }
        app.started_as = project.started_as(app, former);
        for volume in app.adopt_nas_volumes(&project.shares, former, settled) {
            self.add_change(
                name,
                format!("the volume {volume}"),
                "mounted from its server; not replicated or backed up",
            );
        }
        if project.containers.iter().any(|container| container.is_running) {
            let is_to_be_copied = |folder: &&ServiceName| state.settled_contents(folder).is_empty();
            for folder in app.shared_folders().into_iter().filter(is_to_be_copied) {
                self.refusals.push(format!(
                    "{name} runs under Docker Compose, and what it still writes to the shared folder {folder} would be \
                     left behind: run `docker compose stop` in its project first"
                ));
            }
        }

        // Decide how each mounted file and folder arrives.
        let former_archive =
            match former.and_then(|former| ContextFiles::of(paths).read(former.files_hash.as_ref()?)) {
                Some(packed) => FileArchive::unpack(&packed)?,
                None => FileArchive::default(),
            };
        let origins = AppOrigins { settled, project: &project, base };
        let fstab = read_fstab()?;
        let surroundings = AppSurroundings {
            origins,
            home_file: &home_file,
            data: &paths.data,
            former,
            former_archive: &former_archive,
            is_under_sudo: std::env::var_os("SUDO_USER").is_some_and(|user| user != "root"),
            mount_folders: &mount_folders(&fstab),
        };
        let Arrangement { archive, changed, missing, empty, followed, mut warnings, refusals } =
            arrange(app, &surroundings)?;

        // Without a home, nothing tells whether a mount is new.
        if is_live {
            self.refusals.extend(refusals.iter().map(|message| format!("{name}: {message}")));
        } else {
            warnings.extend(refusals);
        }
        warnings.iter().for_each(|message| eprintln!("warning: {name}: {message}"));
        self.archives.extend(app.files_hash.clone().zip(archive.map(SharedBytes::from)));
        self.changed.insert(name.clone(), changed);

        for source in missing {
            self.add_change(name, format!("{source}, an empty folder"), "it does not exist here");
        }
        for source in empty {
            self.add_change(name, format!("{source}, an empty folder"), "it has no files here");
        }
        self.followed.push(FollowedApp {
            name: name.clone(),
            project: resolve(base, &app.folder),
            folders: followed,
        });

        // Plan the copy of the data that the app still waits for.
        let awaited = app.awaited(settled);
        let is_import = needs_import(&awaited);
        let is_known =
            awaited == state.awaited_contents(name) && former.is_some_and(|it| it.folder == app.folder);
        let copy = if is_import {
            if is_known { None } else { Some(surroundings.origins.for_import(app)?) }
        } else if state.is_restoring(name) {
            // The restore brings the contents, or has to be given up first.
            None
        } else {
            surroundings.origins.for_apply(app)?
        };

        if let Some(copy) = &copy {
            self.arriving_bytes.insert(name.clone(), copy.bytes());
            let advice = media_advice(app, base, copy, size_bytes)?;
            self.copies.has_media |= !advice.is_empty();
            match size_bytes.and_then(|size| copy.size_refusal(name, size, &advice)) {
                Some(refusal) => self.refusals.push(refusal),
                None => advice.iter().for_each(|message| {
                    eprintln!("warning: {name}: {message}. Otherwise it is copied to each replica, and new files do not appear by themselves");
                }),
            }
        }

        let waits = if settled.contains_key(UNNAMED) { "stops" } else { "waits" };
        match copy {
            Some(copy) if is_import => {
                let from =
                    format!("from the Compose project {} in Docker, {}", app.project, bytes(copy.bytes()));
                self.add_change(
                    name,
                    from,
                    &format!("the app {waits} until `thermidor import {name}` has copied that"),
                );
                self.copies.imports.push(name.clone());
            }
            Some(copy) => {
                for (source, survey) in copy.sources.iter().zip(&copy.surveys) {
                    let from = app
                        .contents
                        .get(&source.at)
                        .map_or_else(|| source.at.clone(), |it| it.source_text(&source.at));
                    let once = format!("copied while the app {waits}; later edits arrive with `apply`");
                    self.add_change(name, format!("from {from}, {}", bytes(survey.bytes)), &once);
                }
                warn_of_skipped(name, &copy);
                self.copies.copies.push(PendingCopy { name: name.clone(), copy, app: app.clone() });
            }
            None => {
                if let Some(message) = state.awaited_data_text(name)
                    && !awaited.is_empty()
                {
                    eprintln!("warning: {name} {message}");
                }
            }
        }
        Ok(())
    }

    /// A removed app starts on the data that the home has kept, although Docker's may be newer.
    fn compare_with_kept_data(&mut self, name: &ServiceName, project: &ComposeProject) {
        let remedy =
            format!("give it another name, or first delete the kept data with `thermidor volume rm {name}`");
        // An import takes the restart policies away.
        if project.containers.iter().any(|it| it.is_running || it.restarts) {
            self.refusals.push(format!(
                "{name} is in use under Docker Compose, but would start on the data that the home has kept since it was \
                 removed. To import Docker's data, {remedy}. To leave that behind, run `docker compose down` in its project"
            ));
        } else if !project.containers.is_empty() || !project.volumes.is_empty() {
            eprintln!(
                "warning: {name} starts on the data that the home has kept. To import Docker's instead, {remedy}"
            );
        }
    }

    fn add_change(&mut self, name: &ServiceName, to: String, consequence: &str) {
        self.changes.push(data_change(Kind::Added, name, to, consequence));
    }

    /// Adds what only this machine knows, after the other changes of each app.
    pub fn add_to(&mut self, difference: &mut Difference) {
        for (name, changed) in &self.changed {
            let what = format!("apps.{name}.files");
            if let Some(change) = difference.changes.iter_mut().find(|change| change.what == what) {
                change.to = changed.join(", ");
            }
        }

        for change in self.changes.drain(..) {
            let app = change.what.trim_end_matches("data");
            let last = difference.changes.iter().rposition(|other| other.what.starts_with(app));
            difference.changes.insert(last.map_or(difference.changes.len(), |at| at + 1), change);
        }
        difference.refusals.append(&mut self.refusals);
    }
}

/// Returns the text of `/etc/fstab`, which is empty if the machine has no such file.
fn read_fstab() -> anyhow::Result<String> {
    match std::fs::read("/etc/fstab") {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        read => Ok(String::from_utf8_lossy(&read.context("can't read /etc/fstab")?).into_owned()),
    }
}

/// A line of the plan about an app's data.
pub fn data_change(kind: Kind, app: &ServiceName, to: String, consequence: &str) -> Change {
    let what = format!("apps.{app}.data");
    let consequence = consequence.to_owned();
    Change { kind, what, from: String::new(), to, consequence, loses: false }
}

/// A machine without an engine has no project. An engine that is down may have the app's data.
fn project_of(paths: &Paths, app: &AppSpec, base: &Path) -> anyhow::Result<ComposeProject> {
    let socket = project_socket();
    if !has_engine(&socket) {
        return Ok(ComposeProject::default());
    }
    let down_message = || {
        format!(
            "Docker may have data of it, but does not answer at {}: start Docker, or run this on a radiator where it runs",
            socket.display()
        )
    };
    anyhow::ensure!(socket.exists(), down_message());

    let folder = resolve(base, &app.folder).canonicalize().ok();
    match ProjectEngine::new(paths)?.project(app, folder.as_deref()) {
        Err(e) if matches!(e.downcast_ref::<EngineError>(), Some(EngineError::Gone { .. })) => {
            anyhow::bail!(down_message())
        }
        project => project,
    }
}

impl PendingCopy {
    fn run(self, paths: &Paths, shown_bytes: u64) -> anyhow::Result<()> {
        let Self { name, mut copy, app } = self;
        print_notice(&format!(
            "Copying the data of {name}, {}. After an interruption `thermidor apply` goes on.\n",
            bytes(copy.bytes())
        ));

        let mut connection = CopyConnection::waiting(paths, &name, shown_bytes, COPY_TIMEOUT);
        connection.require_room_for(&copy);
        let copied = copy.at_rest(&mut connection);
        connection.end_stage();
        warn_of_kept(&name, &copy);
        copied.with_context(|| format!("{name} still waits for its data"))?;

        record_copied(paths, &name, &app, &copy);
        print_notice(&format!("{name} has its data.\n"));
        Ok(())
    }
}

impl PendingCopies {
    /// One app's failure does not hold up the others.
    pub fn run(self, paths: &Paths) -> Result<(), CommandError> {
        for name in &self.imports {
            print_notice(&format!(
                "{name} waits for its data: run `thermidor import {name}`, or add `--start-empty` to start it without that data.\n"
            ));
        }

        let results =
            side_by_side::transfer(self.copies, |it| it.copy.bytes(), |it, shown| it.run(paths, shown));
        let failures: Vec<String> =
            results.into_iter().filter_map(Result::err).map(|e| format!("{e:#}")).collect();
        if failures.is_empty() {
            Ok(())
        } else {
            Err(refused(failures.join("\n"))
                .with_hint("home.yaml is applied; `thermidor apply` goes on with the copy"))
        }
    }
}
