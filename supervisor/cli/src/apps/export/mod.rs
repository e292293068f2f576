//! `thermidor export`: writes a service's data into a folder, with a Compose file that runs on it.

mod compose_file;
mod folder;
mod journal;
mod progress;
mod rejected_attributes;
mod salvage;
mod snapshots;
mod volume_copy;

use crate::apps::compose_project::ProjectEngine;
use crate::arguments::{refused, until_signal};
use crate::change::home_yaml;
use crate::console::question::ensure_confirmed;
use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use folder::{ExportFolder, ExportOwner};
use journal::{CopyJournal, SourceState};
use progress::ExportProgress;
use rejected_attributes::RejectedAttributes;
use salvage::Unreadable;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_api::export::{ExportPlan, ExportResponse, ExportSource};
use thermidor_api::format::bytes;
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, SnapshotCommand, client, request};
use thermidor_app_data::volume_files::{completion_record, read_record};
use thermidor_backup::volume_files::{BEFORE, OpenFolder};
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::paths::Paths;
use thermidor_host::{clock, durable_file};
use thermidor_model::app_data::UNNAMED;
use thermidor_model::problem::ProblemSubject;
use thermidor_model::restore::MAIL_BOXES;
use thermidor_model::spec::app_paths::clean;
use thermidor_model::spec::{APP_RECORDS, AppSpec, MountSource, PartMount, PartSpec};
use thermidor_model::{ProblemCode, ServiceName, SnapshotName, VolumeName};
use thermidor_services::docker::Engine;
use thermidor_services::probe::mail_queue::queued_messages;
use thermidor_volume::snapshot::SnapshotPurpose;
use volume_copy::{VolumeCopy, move_aside};

/// The folder of an export that has one folder for each volume.
const DATA: &str = "data";

const COMPOSE: &str = "compose.yaml";

/// The folder for files that an interrupted run has copied, and a later run has found gone, different or unreadable.
const EARLIER_COPIES: &str = "earlier-copies";

/// The name of a Compose file whose app would lack an image or some of its data. Compose does not look for it.
const INCOMPLETE: &str = "compose.incomplete.yaml";

/// The file that lists what could not be read of a damaged volume.
const UNREADABLE: &str = "unreadable-files.txt";

/// How many of the unreadable paths are also printed.
const UNREADABLE_SHOWN: usize = 20;

/// How long the disk may take to write a chunk of an image.
const WRITE_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a stopped or removed service may take to end.
const ENDING_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Name of the app or service; also of one that was removed, if its volume is kept.
    app: ServiceName,
    /// A new or empty folder on this radiator, or that of an interrupted export.
    folder: PathBuf,
    /// Do not ask before exporting a copy that may be out of date.
    #[arg(long, short)]
    yes: bool,
}

pub fn main(paths: &Paths, args: &ExportArgs) -> Result<(), CommandError> {
    home_yaml::ensure_no_witness(paths)?;
    let request_plan = || client::call(paths, request::Export { service: args.app.clone() });
    let accept_outdated = || if args.yes { Ok(()) } else { ensure_confirmed("Export this copy?", None) };
    let plan = plan_after_end(&args.app, request_plan, accept_outdated, ENDING_TIMEOUT)?;

    let damaged = damaged_volume(&client::call(paths, request::Status)?, &plan);

    let began_ms = clock::unix_ms();
    let name = SnapshotName::new(SnapshotPurpose::export_name(began_ms)).map_err(refused)?;
    let export = Export { paths, args, plan, name, began_ms };
    let unreadable = export.run()?;

    export.plan.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    warn_of_earlier_copies(&args.folder);
    ensure_complete(args, &unreadable, damaged)?;
    print_next_steps(args, &export.plan);
    Ok(())
}

/// Fails if a finished export lacks files or images.
fn ensure_complete(
    args: &ExportArgs,
    unreadable: &[String],
    damaged: Option<VolumeName>,
) -> Result<(), CommandError> {
    let app = &args.app;
    let folder = args.folder.display();
    let from_backup = format!("`thermidor restore {app} --to FOLDER` fetches the files of its last backup");

    if !unreadable.is_empty() {
        unreadable.iter().take(UNREADABLE_SHOWN).for_each(|line| eprintln!("unreadable: {line}"));
        let text = format!(
            "{folder} has all that is readable of {app}, and {UNREADABLE} there lists the rest ({})",
            unreadable.len()
        );
        return Err(CommandError::new(text).with_hint(from_backup));
    }

    if let Some(volume) = damaged {
        let text = format!(
            "{folder} has all that is readable of {app}, but files may be missing, because the file system of {volume} \
             is damaged"
        );
        return Err(CommandError::new(text).with_hint(from_backup));
    }

    if args.folder.join(INCOMPLETE).exists() {
        return Err(CommandError::new(format!(
            "{folder} has all data of {app}, but {INCOMPLETE} can't run it as it was"
        ))
        .with_hint("export it again where its images are, or after `docker pull` or `docker load`"));
    }
    Ok(())
}

/// Prints how to use a complete export.
fn print_next_steps(args: &ExportArgs, plan: &ExportPlan) {
    let app = &args.app;
    let folder = args.folder.display();
    if let Some(project) = &plan.project {
        eprintln!("Exported {app}, with its passwords in clear. `docker compose up` in {folder} runs it.");
        if let Some(held) = compose_file::held_by_home(project) {
            eprintln!(
                "Compose can't start it on a radiator while the home has the app's {held}. Remove {app} with `thermidor edit` if \
                 you haven't yet; they are free some seconds later."
            );
        }
        return;
    }

    eprintln!("Exported the data of {app} to {folder}.");
    let copies = plan.volumes.keys().map(|it| args.folder.join(DATA).join(it.as_str()));
    for copy in copies.filter(|copy| copy.join(MAIL_BOXES).is_dir()) {
        eprintln!("Each account's mail is in {}/ACCOUNT/Maildir.", copy.join(MAIL_BOXES).display());
        match queued_messages(&copy).map(|ids| ids.len()) {
            Ok(0) => {}
            Ok(count) => eprintln!(
                "warning: the queue has undelivered messages ({count}), which are in {}/queue in Postfix's format. Let \
                 {app} run until `thermidor mail queue` lists none, and export it again",
                copy.display()
            ),
            Err(e) => eprintln!("warning: can't tell whether the queue has undelivered messages: {e}"),
        }
    }
}

/// Returns a volume of the plan that is reported as damaged. A repair that has failed half way may have deleted
/// files, and no read error shows that.
fn damaged_volume(home: &HomeStatus, plan: &ExportPlan) -> Option<VolumeName> {
    let is_damaged = |volume: &&VolumeName| {
        let subject = ProblemSubject::from(*volume);
        let mut problems = home.radiators.iter().flat_map(|radiator| &radiator.problems);
        problems.any(|it| it.code == ProblemCode::VolumeDamaged && it.subject == subject)
    };
    plan.volumes.keys().find(is_damaged).cloned()
}

fn warn_of_earlier_copies(export: &Path) {
    let folder = export.join(EARLIER_COPIES);
    if folder.exists() {
        eprintln!(
            "warning: {} has files of an interrupted run that have since been deleted, changed or damaged. Delete it \
             if you need none of them",
            folder.display()
        );
    }
}

/// Requests the export's plan, and repeats the request for as long as the app is ending.
fn plan_after_end(
    app: &ServiceName,
    mut request_plan: impl FnMut() -> Result<ExportResponse, CommandError>,
    accept_outdated: impl FnOnce() -> Result<(), CommandError>,
    timeout: Duration,
) -> Result<ExportPlan, CommandError> {
    let mut waits_since = None;
    loop {
        let radiator = match request_plan()? {
            ExportResponse::Ending { radiator } => radiator,
            ExportResponse::Ready { plan, is_current } => {
                if !is_current {
                    eprintln!(
                        "warning: this radiator can't reach the home's leader, so its copy of {app} may be out of date"
                    );
                    accept_outdated()?;
                }
                return Ok(*plan);
            }
        };

        let since = waits_since.get_or_insert_with(|| {
            eprintln!("Waiting until {app} has ended on {radiator}.");
            Instant::now()
        });
        if since.elapsed() >= timeout {
            let text =
                format!("{app} has not ended on {radiator} yet, so an export would lack its last writes");
            let hint = format!("check that {radiator} is reachable and that no `thermidor run` uses {app}");
            return Err(CommandError::new(text).with_hint(hint));
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

struct Export<'a> {
    paths: &'a Paths,
    args: &'a ExportArgs,
    plan: ExportPlan,
    /// The name of the export's snapshots. It also ends the project's name, so that Compose adopts nothing of an
    /// earlier project.
    name: SnapshotName,
    began_ms: u64,
}

impl Export<'_> {
    /// Returns a line for each file or folder that could not be read.
    fn run(&self) -> Result<Vec<String>, CommandError> {
        let shown = self.args.folder.display();
        let state = client::call(self.paths, request::State)?;
        let owner = ExportOwner {
            home: self.plan.home.clone(),
            authority_pem: state.authority_pem.clone(),
            generation: state.generation,
            service: self.args.app.clone(),
        };
        let folder = ExportFolder::open(&self.args.folder, &owner)
            .map_err(|e| refused(format!("can't export into {shown}: {e:#}")))?;

        let hint = if folder.is_private().map_err(refused)? {
            "run the same command again to resume it"
        } else {
            eprintln!(
                "warning: the file system of {shown} ignores owners or modes. Other users may read the passwords and \
                 data there, the app may not run on them, and an interrupted export can't be resumed"
            );
            "export it again into an empty folder"
        };
        let unfinished = |error: anyhow::Error| {
            warn_of_earlier_copies(&folder.partial());
            CommandError::new(format!("{error:#}; the export in {shown} is unfinished")).with_hint(hint)
        };

        let error = match self.write_until_signal(&folder) {
            Ok(unreadable) => {
                folder.finish().map_err(unfinished)?;
                return Ok(unreadable);
            }
            Err(error) => error,
        };
        match folder.keep_if_begun() {
            Ok(true) => Err(unfinished(error)),
            Ok(false) => Err(refused(format!("{error:#}; nothing was exported"))),
            Err(e) => {
                eprintln!("warning: can't clean up {shown}: {e}");
                Err(unfinished(error))
            }
        }
    }

    fn write_until_signal(&self, folder: &ExportFolder) -> anyhow::Result<Vec<String>> {
        let ProjectEngine { runtime, engine } = ProjectEngine::new(self.paths)?;
        let interrupted = until_signal(&runtime)?;
        let _running = self.remove_abandoned_snapshots()?;
        let mut journal = CopyJournal::open(&folder.journal())?;
        let to = folder.partial();

        let written = runtime.block_on(async {
            tokio::select! {
                biased;
                () = interrupted => Err(anyhow!("the command was interrupted")),
                written = self.write(&engine, &to, &mut journal) => written,
            }
        });

        for volume in self.replicated() {
            if let Err(e) = self.remove_snapshot(volume, &self.name) {
                eprintln!("warning: the snapshot {} of {volume} may stay for a day: {e}", self.name);
            }
        }
        if written.is_err()
            && let Err(e) = journal.commit()
        {
            eprintln!("warning: can't record what was copied, so the next run compares more: {e}");
        }
        written
    }

    /// Fails if the plan has changed. An update, a restore or a start could leave data that does not fit the plan.
    fn ensure_unchanged(&self) -> anyhow::Result<()> {
        let now = client::call(self.paths, request::Export { service: self.args.app.clone() })?;
        let is_same = matches!(now, ExportResponse::Ready { plan, .. } if *plan == self.plan);
        ensure!(is_same, "{} was changed or started meanwhile", self.args.app);
        Ok(())
    }

    /// Takes and mounts the snapshots. Returns where each volume is read.
    fn mount_sources(&self) -> anyhow::Result<Vec<PathBuf>> {
        for volume in self.replicated() {
            let taken = self.snapshot(volume, SnapshotCommand::Take { name: self.name.clone() })?;
            taken.warning.iter().for_each(|warning| eprintln!("warning: {warning}"));
        }
        self.ensure_unchanged()?;
        let sources = self.plan.volumes.iter().map(|(volume, source)| match source {
            ExportSource::Folder { path, .. } => Ok(path.clone()),
            ExportSource::Snapshot { .. } => {
                let mounted = self.snapshot(volume, SnapshotCommand::Mount { name: self.name.clone() })?;
                mounted.mount.context("the daemon's answer has no mount point")
            }
        });
        sources.collect()
    }

    /// Fails if the source is gone. A snapshot that was given up leaves an empty folder, which reads without an error.
    fn ensure_source(&self, volume: &VolumeName, source: &Path) -> anyhow::Result<()> {
        if matches!(self.plan.volumes[volume], ExportSource::Folder { .. }) {
            return self.ensure_unchanged();
        }
        let all = self.snapshot(volume, SnapshotCommand::List)?.items;
        let is_whole = all.iter().any(|it| it.mounted.as_deref() == Some(source) && it.lost.is_none());
        ensure!(is_whole, "the snapshot of {volume} ended before the copy did");
        Ok(())
    }

    /// Returns the folder in which this run puts what it replaces, at the same paths as in the export.
    fn earlier_copies(&self, to: &Path) -> PathBuf {
        to.join(EARLIER_COPIES).join(self.name.as_str())
    }

    /// Moves aside all that an interrupted run has left, except the plan's volumes. Images and Compose files may
    /// have changed since.
    fn move_outdated_aside(&self, to: &Path) -> std::io::Result<()> {
        let aside = self.earlier_copies(to);
        for name in durable_file::names_in(to)? {
            if name != DATA && name != EARLIER_COPIES {
                move_aside(to, &aside, Path::new(&name))?;
            }
        }
        for name in durable_file::names_in(&to.join(DATA))? {
            if !self.plan.volumes.contains_key(name.as_str()) {
                move_aside(to, &aside, &Path::new(DATA).join(name))?;
            }
        }
        Ok(())
    }

    /// Makes sure that the export fits, and says what it will do. Returns the bytes of the volumes.
    async fn measure(&self, engine: &Engine, sources: &[PathBuf], to: &Path) -> anyhow::Result<u64> {
        let folder = self.args.folder.display();
        let mut data_bytes = 0;
        for source in sources {
            let is_inside = to.canonicalize()?.starts_with(source.canonicalize()?);
            ensure!(!is_inside, "{folder} is inside of the data that is exported");
            data_bytes += used_bytes(source).await?;
        }

        let mut needed = data_bytes;
        for image in self.plan.project.iter().flat_map(images_to_save) {
            needed += engine.image_bytes(image).await?;
        }

        let data = to.join(DATA);
        let present = if data.try_exists()? { used_bytes(&data).await? } else { 0 };
        let missing = needed.saturating_sub(present);
        let free = DiskSpace::of(to)?.free;
        ensure!(
            missing < free,
            "{folder} is too small: it has {} free, and the export needs {}",
            bytes(free),
            bytes(missing)
        );

        if present == 0 {
            eprintln!("Copying {}.", bytes(needed));
        } else {
            eprintln!("Resuming: {folder} has {} of {}.", bytes(present), bytes(needed));
        }
        Ok(data_bytes)
    }

    async fn write(
        &self,
        engine: &Engine,
        to: &Path,
        journal: &mut CopyJournal,
    ) -> anyhow::Result<Vec<String>> {
        let sources = self.mount_sources()?;
        self.move_outdated_aside(to)?;
        let mut progress = ExportProgress::new(self.measure(engine, &sources, to).await?);

        fs::create_dir_all(to.join(DATA))?;
        let mut project = self.plan.project.clone();

        let mut unreadable = Vec::new();
        let mut warnings = Vec::new();
        for ((volume, kind), source) in self.plan.volumes.iter().zip(&sources) {
            let target = to.join(DATA).join(volume.as_str());
            let rescued = self.earlier_copies(to).join(DATA).join(volume.as_str());
            let mut rejected = RejectedAttributes::default();
            let ensure_source = || self.ensure_source(volume, source);
            let copy = VolumeCopy {
                source,
                state: SourceState { idle_epoch: kind.idle_epoch(), time_s: (self.began_ms / 1000) as i64 },
                ensure_source: &ensure_source,
                target: &target,
                rescued: &rescued,
                rejected: &mut rejected,
                journal,
                progress: &mut progress,
            };
            let damaged = copy.run().await.with_context(|| format!("can't copy volume {volume}"))?;
            ensure_source()?;

            warnings.extend(rejected.warnings(volume.as_str()));
            unreadable.extend(damaged.iter().map(|it| unreadable_line(volume, it)));
            if let Some(project) = &mut project
                && volume.as_str() == self.args.app.as_str()
            {
                project.once = completed_jobs(&project.once, &target)?;
            }
            remove_records(&target)?;
        }
        // Dropping the progress clears the bar.
        drop(progress);
        warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));

        if !unreadable.is_empty() {
            fs::write(to.join(UNREADABLE), unreadable.join("\n") + "\n")?;
        }

        if let Some(project) = project {
            let file_name = if unreadable.is_empty() { COMPOSE } else { INCOMPLETE };
            self.write_project(engine, project, to, file_name).await?;
        }
        Ok(unreadable)
    }

    async fn write_project(
        &self,
        engine: &Engine,
        mut project: AppSpec,
        to: &Path,
        mut file_name: &'static str,
    ) -> anyhow::Result<()> {
        let active = project.parts.iter_mut().map(|it| (it, true));
        for ((name, part), is_active) in active.chain(project.on_demand.iter_mut().map(|it| (it, false))) {
            let image = part.image.clone().unwrap_or_default();

            let Some(declared) = engine.volumes_of_image(&image).await? else {
                let unnamed = to.join(DATA).join(self.args.app.as_str()).join(UNNAMED).join(name);
                if let Some(loss) = loss_without(&image, &unnamed) {
                    eprintln!("warning: this radiator lacks the image {image} of {name}, {loss}");
                    if is_active {
                        file_name = INCOMPLETE;
                    }
                }
                continue;
            };

            for path in declared {
                self.mount_unnamed(name, part, clean(&format!("/{path}")), to);
            }

            let file = format!("{}.tar", image.replace(['/', ':'], "_"));
            if !image.contains('@') && !to.join(&file).exists() {
                eprintln!(
                    "{image} has no digest in a registry. On another machine, run `docker load -i {file}` first."
                );
                save_image(engine, &image, &to.join(file))
                    .await
                    .with_context(|| format!("can't save {image}"))?;
            }
        }

        compose_file::keep_names(&mut project);
        compose_file::left_out(&project).iter().for_each(|warning| eprintln!("warning: {warning}"));
        for (file, text) in
            compose_file::files(&format!("{}-{}", self.args.app, self.name), file_name, project)
        {
            durable_file::write_atomic_with_mode(&to.join(file), text.as_bytes(), 0o600)?;
        }
        Ok(())
    }

    /// Mounts the copy of a volume that only the part's image declares. Compose would give the part an empty one.
    fn mount_unnamed(&self, name: &str, part: &mut PartSpec, path: String, to: &Path) {
        if part.mounts.iter().map(|it| &it.path).chain(part.options.tmpfs.keys()).any(|it| clean(it) == path)
        {
            return;
        }
        let at = format!("{}/{UNNAMED}/{name}{path}", self.args.app);
        if to.join(DATA).join(&at).is_dir() {
            part.mounts.push(PartMount {
                source: MountSource::Volume { at, seed: true },
                path,
                read_only: false,
            });
        } else if part.volumes_from.is_empty() {
            eprintln!("warning: {path} of {name} is left out, because it is in no volume of the home");
        }
    }
}

/// Returns the project's images that have no digest in a registry.
fn images_to_save(project: &AppSpec) -> BTreeSet<&str> {
    project.all_parts().filter_map(|part| part.image.as_deref()).filter(|it| !it.contains('@')).collect()
}

/// Describes what an export loses if an image is not here. `unnamed` is the folder of its part's unnamed volumes.
fn loss_without(image: &str, unnamed: &Path) -> Option<&'static str> {
    if unnamed.exists() {
        return Some("which alone says where its volumes are mounted");
    }
    (!image.contains('@')).then_some("which has no digest in a registry")
}

fn unreadable_line(volume: &VolumeName, Unreadable { path, error, saved }: &Unreadable) -> String {
    format!("{DATA}/{volume}/{}: {error}; {saved}", path.display()).replace(char::is_control, "?")
}

/// Measures a folder with `du`, whose exit code is ignored: on a damaged volume it counts what is readable, and
/// then fails.
async fn used_bytes(folder: &Path) -> anyhow::Result<u64> {
    let mut du = tokio::process::Command::new("du");
    let done = du.args(["-s", "-B1", "--"]).arg(folder.join(".")).kill_on_drop(true).output().await?;
    let total = String::from_utf8_lossy(&done.stdout).split('\t').next().and_then(|bytes| bytes.parse().ok());
    total.with_context(|| format!("can't measure the data: {}", String::from_utf8_lossy(&done.stderr).trim()))
}

/// Returns the jobs whose completion is recorded in this copy of the app's volume. Compose must still run the rest.
fn completed_jobs(jobs: &BTreeSet<String>, copy: &Path) -> anyhow::Result<BTreeSet<String>> {
    let root = OpenFolder::open(copy)?;
    let mut done = BTreeSet::new();
    for job in jobs {
        if read_record::<bool>(&root, &completion_record(job))? {
            done.insert(job.clone());
        }
    }
    Ok(done)
}

/// Removes what the home keeps at the top of a volume. The files that a restore or a rollback has set aside stay, because
/// they may be in no backup.
fn remove_records(copy: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(copy)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(APP_RECORDS) && entry.file_name() != BEFORE {
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?
            } else {
                fs::remove_file(entry.path())?
            }
        }
    }
    Ok(())
}

async fn save_image(engine: &Engine, image: &str, to: &Path) -> anyhow::Result<()> {
    let (chunk_sender, mut chunk_receiver) = tokio::sync::mpsc::channel(16);
    let sent = async move { anyhow::Ok(engine.export_image(image, &chunk_sender, WRITE_TIMEOUT).await?) };
    let written = async {
        let mut file = File::create_new(to)?;
        while let Some(chunk) = chunk_receiver.recv().await {
            file.write_all(&chunk)?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(sent, written).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::net::UnixListener;
    use thermidor_services::docker::EngineConfig;

    fn plan_of_folder(path: &Path, epoch: u64) -> ExportPlan {
        ExportPlan {
            home: "maison".parse().unwrap(),
            radiator: "salon".parse().unwrap(),
            volumes: [("wiki".parse().unwrap(), ExportSource::Folder { path: path.into(), epoch })].into(),
            project: None,
            warnings: Vec::new(),
        }
    }

    /// Starts a daemon that responds to each request with the next of these plans.
    fn serve_plans(paths: &Paths, plans: Vec<ExportPlan>) {
        let listener = UnixListener::bind(paths.api_socket()).unwrap();
        std::thread::spawn(move || {
            for plan in plans {
                let (stream, _) = listener.accept().unwrap();
                BufReader::new(&stream).read_line(&mut String::new()).unwrap();
                let answer = ExportResponse::Ready { plan: Box::new(plan), is_current: true };
                writeln!(&stream, "{}", serde_json::json!({ "ok": answer })).unwrap();
            }
        });
    }

    #[tokio::test]
    async fn an_export_whose_app_has_started_meanwhile_stays_unfinished_and_is_resumed() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let volume = dir.path().join("volume");
        fs::create_dir_all(volume.join(APP_RECORDS)).unwrap();
        fs::write(volume.join("db"), "old").unwrap();
        fs::write(volume.join("db-wal"), "old").unwrap();
        serve_plans(&paths, [1, 2, 2, 2, 2].map(|epoch| plan_of_folder(&volume, epoch)).into());

        let args = ExportArgs { app: "wiki".parse().unwrap(), folder: dir.path().join("out"), yes: false };
        let owner = folder::tests::owner_of("maison", "wiki");
        let folder = ExportFolder::open(&args.folder, &owner).unwrap();
        let config = EngineConfig { socket: dir.path().join("none"), ..EngineConfig::new("", dir.path()) };
        let engine = Engine::new(config).unwrap();
        let write = async |epoch| {
            let name = "export-1".parse().unwrap();
            let export = Export {
                paths: &paths,
                args: &args,
                plan: plan_of_folder(&volume, epoch),
                name,
                began_ms: 0,
            };
            export.write(&engine, &folder.partial(), &mut CopyJournal::open(&folder.journal()).unwrap()).await
        };

        assert_eq!(write(1).await.unwrap_err().to_string(), "wiki was changed or started meanwhile");
        assert!(folder.keep_if_begun().unwrap());
        assert_eq!(durable_file::names_in(&args.folder).unwrap(), ["unfinished-export"]);

        fs::write(volume.join("db"), "new").unwrap();
        fs::remove_file(volume.join("db-wal")).unwrap();
        fs::write(folder.partial().join("image.tar"), "half").unwrap();
        fs::create_dir(folder.partial().join("data/former-volume")).unwrap();
        assert!(write(2).await.unwrap().is_empty());
        folder.finish().unwrap();
        for (path, only_name) in [("data", "wiki"), ("data/wiki", "db")] {
            assert_eq!(durable_file::names_in(&args.folder.join(path)).unwrap(), [only_name]);
        }
        assert_eq!(fs::read(args.folder.join("data/wiki/db")).unwrap(), b"new");

        assert!(!args.folder.join("image.tar").exists());
        let aside = args.folder.join("earlier-copies/export-1");
        for (path, content) in [("data/wiki/db", "old"), ("data/wiki/db-wal", "old"), ("image.tar", "half")] {
            assert_eq!(fs::read_to_string(aside.join(path)).unwrap(), content);
        }
        assert!(aside.join("data/former-volume").is_dir());
    }

    #[test]
    fn only_an_app_that_is_ending_is_waited_for() {
        let app = ServiceName::new("wiki").unwrap();
        let ending = || Ok(ExportResponse::Ending { radiator: "salon".into() });
        let mut answers = [ending(), Err(CommandError::new("refused"))].into_iter();
        let plan = plan_after_end(&app, || answers.next().unwrap(), || Ok(()), ENDING_TIMEOUT);
        assert!(plan.is_err_and(|e| e.text == "refused"));
        assert!(plan_after_end(&app, ending, || Ok(()), Duration::ZERO).is_err());
    }

    #[test]
    fn a_copy_that_may_be_out_of_date_leaves_only_with_consent() {
        let is_exported = |is_current: bool, agrees: bool| {
            let ready = || {
                let radiator = "salon".parse().unwrap();
                let home = "maison".parse().unwrap();
                let plan =
                    ExportPlan { home, radiator, volumes: [].into(), project: None, warnings: Vec::new() };
                Ok(ExportResponse::Ready { plan: Box::new(plan), is_current })
            };
            let answer = || if agrees { Ok(()) } else { Err(CommandError::new("no")) };
            plan_after_end(&ServiceName::new("wiki").unwrap(), ready, answer, ENDING_TIMEOUT).is_ok()
        };
        assert!(is_exported(true, false) && is_exported(false, true));
        assert!(!is_exported(false, false));
    }

    #[test]
    fn each_image_without_a_digest_takes_room_once() {
        let parts =
            [("web", "built:1"), ("worker", "built:1"), ("db", "db:1@sha256:ab")].map(|(name, image)| {
                (name.to_owned(), PartSpec { image: Some(image.into()), ..PartSpec::default() })
            });
        let project = AppSpec { parts: parts.into(), ..AppSpec::default() };
        assert_eq!(Vec::from_iter(images_to_save(&project)), ["built:1"]);
    }

    #[test]
    fn only_a_job_with_a_record_has_completed() {
        let copy = tempfile::tempdir().unwrap();
        let jobs = BTreeSet::from(["migrate", "seed"].map(String::from));
        assert!(completed_jobs(&jobs, copy.path()).unwrap().is_empty());
        let records = copy.path().join(APP_RECORDS);
        fs::create_dir(&records).unwrap();
        fs::write(records.join(completion_record("seed")), "true").unwrap();
        assert_eq!(Vec::from_iter(completed_jobs(&jobs, copy.path()).unwrap()), ["seed"]);
    }

    #[test]
    fn the_records_go_and_files_that_were_set_aside_stay() {
        let copy = tempfile::tempdir().unwrap();
        for folder in [APP_RECORDS, ".thermidor-restore", BEFORE] {
            fs::create_dir(copy.path().join(folder)).unwrap();
        }
        remove_records(copy.path()).unwrap();
        assert_eq!(
            Vec::from_iter(fs::read_dir(copy.path()).unwrap().map(|it| it.unwrap().file_name())),
            [BEFORE]
        );
    }

    #[test]
    fn a_missing_image_is_harmless_only_with_a_digest_and_without_volumes() {
        let folder = tempfile::tempdir().unwrap();
        let none = folder.path().join("none");
        assert_eq!(loss_without("db:1@sha256:ab", &none), None);
        assert!(loss_without("db:1@sha256:ab", folder.path()).is_some());
        assert!(loss_without("built:1", &none).is_some());
    }
}
