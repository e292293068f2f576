//! Test restores: restores the newest snapshot into a temporary folder and starts its service there, beside the
//! running one and without any network, to check that it works and shows what was backed up.

mod app;
mod circumstances;
mod health_check;
mod mailboxes;
mod sandbox;
mod untested;

pub use sandbox::remove_leftovers;
pub use untested::untested_problem;

use super::Backups;
use circumstances::TestedContainer;
use health_check::{ServiceCheck, TestedService};
use mailboxes::RestoredMailboxes;
use sandbox::Sandbox;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::{Duration, Instant};
use thermidor_backup::job::{JobError, VaultJob};
use thermidor_backup::restic::ResticError;
use thermidor_backup::restore::free_for_test_restore;
use thermidor_backup::vault_connection::VaultConnection;
use thermidor_host::clock::unix_ms;
use thermidor_host::threads::blocking;
use thermidor_model::backup::{BackupRecord, FailureEnds, Subject, TestRestore};
use thermidor_model::event::BackupEvent;
use thermidor_model::spec::{AppSpec, MailSpec, RecipeSpec, ServiceSpec};
use thermidor_model::state::State;
use thermidor_model::{ServiceName, VolumeName};
use thermidor_radiator::command_support::record_event;
use thermidor_services::docker::{AppPlan, EngineError};
use thermidor_services::recipe::mail::mail_authority;
use thermidor_services::recipe::{VolumePlace, mail};

/// The most that a scheduled test restore fetches, in bytes: an hour at 5 Mbit/s. Backups to that friend wait for it.
const BUDGET_BYTES: u64 = 2 << 30;

/// Why a test restore failed.
#[derive(Debug, PartialEq, Eq)]
struct TestRestoreError {
    passes: FailureEnds,
    reason: String,
}

impl TestRestoreError {
    /// The test could not be carried out. That says nothing about the backup, and may pass by itself.
    fn inconclusive(reason: impl ToString) -> Self {
        Self { passes: FailureEnds::ByItself, reason: reason.to_string() }
    }

    /// The backup itself is at fault, so a person has to look into it.
    fn bad_backup(reason: impl ToString) -> Self {
        Self { passes: FailureEnds::ByAPerson, reason: reason.to_string() }
    }

    fn not_up(service: &ServiceName, waited: Duration, reason: &str) -> Self {
        Self::bad_backup(format!("the restored {service} is not up after {} s: {reason}", waited.as_secs()))
    }
}

/// Tests a restore, records the result and deletes everything again. A test that a person has requested has no budget.
pub async fn run(
    backups: &Backups,
    state: &State,
    vault_job: &VaultJob<'_>,
    connection: &VaultConnection,
    was: &BackupRecord,
    is_requested: bool,
) -> BackupRecord {
    let scheduled = super::metered::test_restore_budget(state, &vault_job.subject, &vault_job.vault)
        .unwrap_or(BUDGET_BYTES);
    let budget = if is_requested { u64::MAX } else { scheduled };

    let mut test_restore = TestRestore::default();
    let done = match Sandbox::make(backups, &vault_job.subject, &vault_job.vault).await {
        Ok(sandbox) => {
            let test = RunningTestRestore {
                backups,
                state,
                round: vault_job,
                connection,
                sandbox: &sandbox,
                budget,
            };
            let done = test.carry_out(was, &mut test_restore).await;
            sandbox.clear(&backups.queue).await;
            done
        }
        Err(failed) => Err(failed),
    };

    let record = was.after_test_restore(
        test_restore,
        done.err().map(|failed| (failed.passes, failed.reason)),
        unix_ms(),
    );
    if let Some(result) = record.test_restore.clone() {
        let event = BackupEvent::RestoreTested {
            subject: vault_job.subject.clone(),
            place: vault_job.vault.clone(),
            result: Box::new(result),
        };
        record_event(&backups.node, event).await;
    }
    record
}

/// Whether restic has found the backup itself missing or damaged, as opposed to a problem here or on the way.
fn speaks_against_backup(error: &JobError) -> bool {
    use ResticError::{Damaged, Missing, NoSnapshot, WrongPassword};
    matches!(error, JobError::Restic(Damaged(_) | Missing | NoSnapshot | WrongPassword))
}

/// Takes the blame off the backup if the service has failed for lack of something that the test has denied it. Only
/// our own recipes are known to need nothing else, so of any other program a person has to judge the failure.
async fn unless_caused_by_test<T>(
    ran: Result<T, TestRestoreError>,
    containers: impl Future<Output = Result<Vec<TestedContainer>, EngineError>>,
    is_recipe: bool,
    test_restore: &mut TestRestore,
) -> Result<T, TestRestoreError> {
    let Err(TestRestoreError { passes: FailureEnds::ByAPerson, reason }) = &ran else { return ran };

    let cause = match containers.await {
        Ok(all) => all.iter().find_map(|container| container.shortage(is_recipe)).map(|it| it.to_string()),
        Err(e) => Some(e.to_string()),
    };
    match cause {
        Some(cause) => Err(TestRestoreError::inconclusive(format!("{cause}: {reason}"))),
        None if is_recipe => ran,
        None => {
            test_restore.did_not_start = true;
            let reason = format!(
                "every file came back as it was backed up, but {reason}. A test has no network, which may be the cause"
            );
            Err(TestRestoreError { passes: FailureEnds::ByAPerson, reason })
        }
    }
}

/// A test restore in progress.
struct RunningTestRestore<'a> {
    backups: &'a Backups,
    state: &'a State,
    round: &'a VaultJob<'a>,
    connection: &'a VaultConnection,
    sandbox: &'a Sandbox,
    /// The most that the test may fetch, in bytes.
    budget: u64,
}

impl RunningTestRestore<'_> {
    async fn carry_out(
        &self,
        was: &BackupRecord,
        test_restore: &mut TestRestore,
    ) -> Result<(), TestRestoreError> {
        if was.made.is_some() && was.snapshot.is_none() {
            return Err(TestRestoreError::inconclusive(
                "no backup was made there since the home was recovered",
            ));
        }

        let Subject::Service(service) = &self.round.subject else {
            return self.restore(was, test_restore).await;
        };
        let spec = self.state.spec().and_then(|spec| spec.services.get(service));
        let spec = spec.ok_or_else(|| {
            TestRestoreError::inconclusive(format!("{service} is no longer declared in home.yaml"))
        })?;
        if let Some(app) = &spec.app {
            return self.carry_out_for_app(service, spec, app, was, test_restore).await;
        }

        // The image comes first, because without it the restore would be for nothing.
        let plan = self.plan_with_images(service, spec).await?;

        self.restore(was, test_restore).await?;
        if test_restore.part_of.is_some() {
            return Ok(());
        }

        let ran = match &spec.recipe {
            Some(RecipeSpec::Mail(settings)) => {
                self.run_mail(service, spec, settings, &plan, test_restore).await
            }
            _ => self.run_service(service, spec, &plan, test_restore).await,
        };
        let containers = TestedContainer::of_service(&self.backups.engine, service);
        unless_caused_by_test(ran, containers, spec.recipe.is_some(), test_restore).await
    }

    async fn run_service(
        &self,
        service: &ServiceName,
        spec: &ServiceSpec,
        plan: &AppPlan,
        test_restore: &mut TestRestore,
    ) -> Result<(), TestRestoreError> {
        if let Some(recipe @ (RecipeSpec::Vault(_) | RecipeSpec::Web(_) | RecipeSpec::Jobs)) = &spec.recipe {
            let written = self.backups.specs.write_files(self.state, service, recipe, &self.sandbox.config());
            written.map_err(|e| TestRestoreError::inconclusive(format!("{e:#}")))?;
        }
        let started = self.start(service, plan, &ServiceCheck::of(spec), test_restore).await.map(drop);

        // A job that has done its work has not failed.
        if started.is_err() && spec.recipe.is_none() {
            let found = self.backups.engine.find_test_restore(service).await;
            let found = found.map_err(TestRestoreError::inconclusive)?;
            if found
                .is_some_and(|found| !found.running && found.exit_code == Some(0) && found.error.is_empty())
            {
                return Ok(());
            }
        }
        started
    }

    async fn run_mail(
        &self,
        service: &ServiceName,
        spec: &ServiceSpec,
        settings: &MailSpec,
        plan: &AppPlan,
        test_restore: &mut TestRestore,
    ) -> Result<(), TestRestoreError> {
        let boxes = self.prepare_mailboxes(spec).await?;
        test_restore.message_files = Some(boxes.message_count());

        // The configuration comes from the home, and not from the backup.
        let config = (self.backups.mail_config)(self.state, service, settings);
        let config = config.map_err(|e| TestRestoreError::inconclusive(format!("{e:#}")))?;
        let (config, password) = boxes.with_test_password(config).map_err(TestRestoreError::inconclusive)?;
        mail::write_config(&self.sandbox.config(), &config).map_err(TestRestoreError::inconclusive)?;
        let authority = mail_authority(self.state, settings);
        let check =
            ServiceCheck::imap(&settings.hostname, &authority).map_err(TestRestoreError::inconclusive)?;

        let tested = self.start(service, plan, &check, test_restore).await?;
        let shown = tested.count(&check, config.accounts.keys(), &password).await?;
        test_restore.by_imap = Some(shown.values().sum());
        boxes.check_shown(&shown).map_err(TestRestoreError::bad_backup)
    }

    /// An app that can't run beside itself is only restored.
    async fn carry_out_for_app(
        &self,
        service: &ServiceName,
        spec: &ServiceSpec,
        app: &AppSpec,
        was: &BackupRecord,
        test_restore: &mut TestRestore,
    ) -> Result<(), TestRestoreError> {
        if !app::may_start(app) {
            return self.restore(was, test_restore).await;
        }

        let plan = self.plan_with_images(service, spec).await?;
        self.restore(was, test_restore).await?;
        if test_restore.part_of.is_none() {
            let opened = self.backups.specs.sealed.app(self.state, service);
            let app = opened.as_ref().unwrap_or(app);
            let engine = self.backups.engine.for_test_restores();
            let started = app::start(&engine, &plan.for_test_restore(), app).await;
            let containers = TestedContainer::of_app(&engine, service);
            let took = unless_caused_by_test(started, containers, false, test_restore).await?;
            test_restore.started_ms = Some(u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
        }
        Ok(())
    }

    /// Returns where each of a service's volumes is restored.
    fn places(&self, spec: &ServiceSpec) -> BTreeMap<VolumeName, VolumePlace> {
        let place = |volume: &VolumeName| {
            let folder = self.sandbox.volume(volume);
            (volume.clone(), VolumePlace { folder, mountpoint: None })
        };
        spec.volumes.iter().map(|mount| place(&mount.volume)).collect()
    }

    /// Returns the usual plan, but on the restored volumes and with configuration files of its own. Gets its images.
    async fn plan_with_images(
        &self,
        service: &ServiceName,
        spec: &ServiceSpec,
    ) -> Result<AppPlan, TestRestoreError> {
        let config = self.sandbox.config();
        let run = self.sandbox.run();
        let plan = self.backups.specs.plan_on(self.state, service, spec, &self.places(spec), [&config, &run]);
        let plan =
            plan.map_err(|e| TestRestoreError::inconclusive(format!("can't configure {service}: {e:#}")))?;

        for part in plan.parts.values() {
            let image = &part.container.image;
            self.backups.engine.ensure_image(image).await.map_err(|e| self.no_image(service, &e))?;
        }
        Ok(plan)
    }

    fn no_image(&self, service: &ServiceName, error: &EngineError) -> TestRestoreError {
        let here = self.state.name_of(self.backups.node.id());
        TestRestoreError::inconclusive(format!("{here} can't get the image of {service}: {error}"))
    }

    async fn restore(
        &self,
        was: &BackupRecord,
        test_restore: &mut TestRestore,
    ) -> Result<(), TestRestoreError> {
        let target = self.sandbox.restored();
        let free = free_for_test_restore(self.sandbox.dir())
            .map_err(|e| TestRestoreError::inconclusive(format!("{}: {e}", self.sandbox.dir().display())))?;
        let mut restored = self.round.test_restore(&target, free, self.budget, was).await;

        // A test of what fits is better than none, unless a person has asked for all of it.
        if matches!(restored, Err(JobError::NoRoom(_))) && self.budget != u64::MAX {
            restored = self.round.test_restore(&target, free, self.budget.min(free.free / 2), was).await;
        }

        let restored = restored.map_err(|e| self.blame(&e))?;
        test_restore.files = restored.files;
        test_restore.bytes = restored.bytes;
        test_restore.part_of = restored.part_of;
        Ok(())
    }

    fn blame(&self, error: &JobError) -> TestRestoreError {
        if speaks_against_backup(error) {
            return TestRestoreError::bad_backup(error);
        }
        // restic reports only that the vault is unreachable; the connection knows why.
        let connection_error =
            if error.failure_ends() == FailureEnds::ByItself { self.connection.last_error() } else { None };
        TestRestoreError::inconclusive(connection_error.unwrap_or_else(|| error.to_string()))
    }

    /// Prepares the restored mailboxes, and counts their messages.
    async fn prepare_mailboxes(&self, spec: &ServiceSpec) -> Result<RestoredMailboxes, TestRestoreError> {
        let mount = spec.volumes.iter().find(|mount| mount.path.trim_end_matches('/') == mail::DATA);
        let mount = mount.ok_or_else(|| {
            TestRestoreError::inconclusive(format!("no volume is mounted at {}", mail::DATA))
        })?;

        let root = self.sandbox.volume(&mount.volume);
        let found = blocking(move || RestoredMailboxes::prepare(&root)).await;
        found.map_err(|e| {
            let reason = format!("can't open the mailboxes in {}: {e}", mount.volume);
            match e.kind() {
                ErrorKind::NotADirectory | ErrorKind::IsADirectory => TestRestoreError::bad_backup(reason),
                _ => TestRestoreError::inconclusive(reason),
            }
        })
    }

    /// Starts the service and waits until it works.
    async fn start<'a>(
        &'a self,
        service: &'a ServiceName,
        plan: &AppPlan,
        check: &ServiceCheck,
        test_restore: &mut TestRestore,
    ) -> Result<TestedService<'a>, TestRestoreError> {
        let restored = self.sandbox.restored();
        let mounts = plan.parts.values().flat_map(|part| &part.container.mounts);
        for mount in mounts.filter(|mount| mount.host.starts_with(&restored)) {
            // A volume that was declared after the backup is not in it, and starts empty.
            std::fs::create_dir_all(&mount.host)
                .map_err(|e| TestRestoreError::inconclusive(format!("{}: {e}", mount.host.display())))?;
        }

        let began = Instant::now();
        let engine = &self.backups.engine;
        let started = engine.start_test_restore(plan).await;
        let started = started.map_err(|e| {
            TestRestoreError::inconclusive(format!("the restored {service} can't be started: {e}"))
        })?;

        let watch = TestedService::watch(engine, service, &started, began).await?;
        let took = watch.wait(check).await?;
        test_restore.started_ms = Some(u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
        Ok(watch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trouble_of_this_radiator_does_not_speak_against_the_backup() {
        let no_room = thermidor_backup::restore::NotEnoughSpace::Bytes { needed: 2, free: 1 };
        assert!(!speaks_against_backup(&JobError::NoRoom(no_room)));
        for error in
            [ResticError::DiskFull, ResticError::Killed(9), ResticError::NoRoom, ResticError::NotInstalled]
        {
            assert!(!speaks_against_backup(&error.into()));
        }
        assert!(speaks_against_backup(&ResticError::Damaged("a pack is missing".into()).into()));
    }

    #[tokio::test]
    async fn a_program_that_fails_for_an_unknown_cause_condemns_the_backup_only_if_it_is_ours() {
        for is_recipe in [true, false] {
            let ended: Result<(), _> =
                Err(TestRestoreError::bad_backup("the restored wiki exited with code 3"));
            let containers = async { Ok(vec![TestedContainer::default()]) };
            let mut test = TestRestore::default();
            let error = unless_caused_by_test(ended, containers, is_recipe, &mut test).await.unwrap_err();
            assert_eq!(error.passes, FailureEnds::ByAPerson, "a person hears of it in either case");

            let record =
                BackupRecord::default().after_test_restore(test, Some((error.passes, error.reason)), 1);
            assert_eq!(record.test_restore.unwrap().is_inconclusive(), !is_recipe);
        }
    }
}
