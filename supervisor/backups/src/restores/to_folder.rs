//! `restore --to`: restores a service's files into a folder of this radiator. No service is changed.

use super::MissingPath;
use super::Restores;
use super::damaged_names::damaged_names;
use super::databases::half_saved_text;
use super::find_snapshot::HomeLoss;
use super::friend_backups::{ReadPurpose, tree_of};
use super::plan::wanted_path;
use super::progress::report_progress_of;
use anyhow::{Context as _, ensure};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::CommandError;
use thermidor_api::recovery::progress_text;
use thermidor_api::{Expected, Reply};
use thermidor_backup::restic::ResticError;
use thermidor_backup::restore::{self, DamagedFiles, FetchProgress, FolderClaim, Selection};
use thermidor_model::ServiceName;
use thermidor_model::restore::RestoreOptions;
use thermidor_model::restore_result::Names;
use thermidor_radiator::command_support::{ApiConnection, send_reply};
use tokio::sync::watch;

/// Folder inside the target that holds the files until the restore is complete.
const PARTIAL_DIR: &str = ".thermidor-part";
/// File inside the target that names what is damaged.
const DAMAGED_LIST: &str = "damaged-files.txt";
/// The delay before a friend that can't be reached is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// How long the friend may stay away: a night. Nobody can cancel such a restore, so it must end.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// Restores into a folder, reports the progress, and continues if the caller disconnects.
pub async fn to_folder(
    restores: &Restores,
    connection: &mut ApiConnection,
    service: ServiceName,
    options: RestoreOptions,
    dir: PathBuf,
    reply: Expected<String>,
) -> anyhow::Result<()> {
    let (progress_sender, mut progress_lines) = watch::channel(String::new());
    let restores = restores.clone();
    let mut done = thermidor_worker::spawn(async move {
        let done = restores.restore_into(&service, &options, &dir, &progress_sender).await;
        match &done {
            Ok(text) => tracing::info!("{text}"),
            Err(e) => tracing::warn!(%service, "can't restore into {}: {e:#}", dir.display()),
        }
        done
    });

    loop {
        tokio::select! {
                    done = &mut done => {
                        let reply = match done.context("the restore ended unexpectedly")? {
        Ok(text) => reply.with(text).map_or_else(Reply::Refused, Reply::Ok),
        Err(e) => Reply::Refused(match e.downcast_ref::<MissingPath>() {
            Some(missing) => missing.command_error(),
            None => (&e).into(),
        }),
                        };
                        return send_reply(connection, reply).await;
                    }
                    Ok(()) = progress_lines.changed() => {
                        let text = progress_lines.borrow_and_update().clone();
                        send_reply(connection, Reply::Line(text)).await?;
                    }
                }
    }
}

impl Restores {
    pub(super) async fn restore_into(
        &self,
        service: &ServiceName,
        options: &RestoreOptions,
        dir: &Path,
        progress_sender: &watch::Sender<String>,
    ) -> anyhow::Result<String> {
        let state = self.node.state().borrow();
        ensure!(dir.is_absolute(), "{} is not an absolute path", dir.display());
        let _claim = FolderClaim::if_free(dir).ok_or_else(|| {
            CommandError::advised(
                format!("a restore into {} is still running", dir.display()),
                ": ",
                "wait for its end",
            )
        })?;
        ensure_empty(dir)?;

        let lost = state.unrestored_since(service).map(HomeLoss::Began);
        let offer = self.find_offer(&state, service, options, lost, ReadPurpose::Folder).await?;
        let source = offer.source();
        let trees = vec![tree_of(&offer.snapshot)?];
        let path = wanted_path(options);
        if offer.size(&path).await?.entries == 0 {
            let missing = options.path.as_ref().with_context(|| format!("{source} is empty"))?;
            return Err(offer.missing_path(&state, service, &trees, missing).await?.into());
        }

        // These problems don't stop the restore, and are mentioned at its end.
        let emptied = match &options.snapshot {
            None => offer.check_emptied(service, options, &path).await?,
            Some(_) => None,
        };
        let half_saved = half_saved_text(service, options, &offer, &trees).await?;
        let remarks = emptied.map(|question| question.to_string()).into_iter().chain(half_saved);
        let remarks: String = remarks.map(|remark| format!("{remark}.\n")).collect();

        let contents = offer.backups.contents().await?;
        let selection = Selection { trees, path, present: None };
        let needed = contents.needed_space(&selection).await.map_err(|e| offer.explain(service, e))?.size;

        let part = dir.join(PARTIAL_DIR);
        let root = dir.to_owned();
        let free = tokio::task::spawn_blocking(move || {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&root)?;
            restore::free_for_restore(&root, PARTIAL_DIR)
        });
        restore::check_space(&needed, free.await?.with_context(|| dir.display().to_string())?).map_err(
            |short| {
                let dir = dir.display();
                CommandError::advised(
                    format!("there is not enough space in {dir}: {short}"),
                    ". ",
                    "make room, or give a folder on another disk",
                )
            },
        )?;

        let size = thermidor_api::format::bytes(needed.bytes);
        progress_sender
            .send_replace(format!("Restoring {size} of {service} from {source}{}", offer.remark()));
        let selection = &selection;
        let part = &part;
        let attempt = |progress: Arc<FetchProgress>| async move {
            let mut reported_percent = 0;
            // A line is sent for each percent.
            let report = |(done, total, left_s): (u64, u64, _)| {
                let percent = done / total.div_ceil(100).max(1);
                if std::mem::replace(&mut reported_percent, percent) < percent {
                    progress_sender.send_replace(progress_text(done, total, left_s));
                }
            };
            let fetch = contents.fetch_intact(selection, part, &progress, DamagedFiles::Marked);
            report_progress_of(fetch, &progress, needed.bytes, report).await
        };

        let damaged =
            match while_unreachable(attempt, RETRY_DELAY, UNREACHABLE_TIMEOUT, progress_sender).await {
                Ok(damage) => damaged_names(&damage),
                Err(e) => {
                    let reason = offer.explain(service, e);
                    let part = part.display();
                    anyhow::bail!(
                        "{reason:#}. What has arrived is in {part}, and the same command goes on from there"
                    );
                }
            };

        let from = part.join("volumes");
        let to = dir.to_owned();
        let moved = tokio::task::spawn_blocking(move || move_into_place(&from, &to)).await?;
        moved.with_context(|| dir.display().to_string())?;

        if !damaged.is_empty() {
            let list = dir.join(DAMAGED_LIST);
            std::fs::write(&list, damaged.join("\n") + "\n").with_context(|| list.display().to_string())?;
            let text = format!(
                "{source} is damaged. Everything of {service} that is intact is in {}; {} names the rest: {}",
                dir.display(),
                list.display(),
                Names::of(&damaged)
            );
            return Err(CommandError::advised(
                text,
                ". ",
                format!("`thermidor backup ls {service}` lists the other backups"),
            )
            .into());
        }

        let absences: String = offer.absences().iter().map(|absence| format!("{absence}.\n")).collect();
        Ok(format!("{remarks}{absences}{service} from {source} is in {}", dir.display()))
    }
}

/// Fails unless the folder is missing or empty. The leftovers of an interrupted restore are allowed, and used.
fn ensure_empty(dir: &Path) -> anyhow::Result<()> {
    let names = match std::fs::read_dir(dir) {
        Ok(entries) => entries.map(|e| Ok(e?.file_name())).collect::<std::io::Result<Vec<_>>>()?,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(e) => return Err(e).context(dir.display().to_string()),
    };

    if names.iter().any(|name| name != PARTIAL_DIR) {
        return Err(CommandError::advised(
            format!("{} is not empty", dir.display()),
            ": ",
            "give an empty folder",
        )
        .into());
    }
    Ok(())
}

/// Moves the complete volumes in `from` to the target folder, and removes the folder of the partial restore.
fn move_into_place(from: &Path, to: &Path) -> std::io::Result<()> {
    restore::sync_staging(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        std::fs::rename(entry.path(), to.join(entry.file_name()))?;
    }
    std::fs::remove_dir_all(to.join(PARTIAL_DIR))
}

/// Repeats a fetch while the friend can't be reached, until nothing has arrived for `timeout`.
async fn while_unreachable<T, Attempt: Future<Output = Result<T, ResticError>>>(
    attempt: impl Fn(Arc<FetchProgress>) -> Attempt,
    retry_delay: Duration,
    timeout: Duration,
    progress_sender: &watch::Sender<String>,
) -> Result<T, ResticError> {
    let mut last_received = Instant::now();
    loop {
        let progress = Arc::<FetchProgress>::default();
        let done = attempt(progress.clone()).await;
        if progress.fetched() > 0 {
            last_received = Instant::now();
        }

        match done {
            Err(e @ ResticError::Unreachable(_)) if last_received.elapsed() < timeout => {
                progress_sender.send_replace(format!("Trying again: {e}"));
                tokio::time::sleep(retry_delay).await;
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn a_friend_that_is_away_is_waited_for_but_not_for_ever() {
        for (timeout, attempts) in [(UNREACHABLE_TIMEOUT, 3), (Duration::ZERO, 1)] {
            let count = Cell::new(0);
            let attempt = |_| {
                count.set(count.get() + 1);
                std::future::ready(if count.get() < 3 {
                    Err(ResticError::Unreachable("off".into()))
                } else {
                    Ok(())
                })
            };
            let done = while_unreachable(attempt, Duration::ZERO, timeout, &Default::default()).await;
            assert_eq!((done.is_ok(), count.get()), (attempts == 3, attempts));
        }
    }
}
