//! `backup ls`, `run`, `check` and `password`.

mod change;
mod join;
mod release;

use crate::arguments::refused;
use crate::backups::place_login::PlaceLogin;
use crate::console::output::{Format, Output, local_time, print_line, print_list, table, time_or_dash};
use crate::console::server_certificate::ServerConsent;
use crate::standard_streams::write_progress;
use clap::{Args, Subcommand};
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_api::backups::{
    BackupHistory, BackupLine, BackupList, BackupTask, StartedTasks, StoredBackupLine,
};
use thermidor_api::format::bytes;
use thermidor_api::states::BackupState;
use thermidor_api::{CommandError, client, request};
use thermidor_backup::recovery_kit::EnteredKit;
use thermidor_backup::vault::Folder;
use thermidor_host::paths::Paths;
use thermidor_model::backup::{HOME_ITSELF, Subject};
use thermidor_model::name::HomeName;
use thermidor_model::spec::HomeSpec;
use thermidor_model::{ServiceName, State};

/// How often the progress is read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A radiator that neither works on a task nor has ended it for so long is off, or its daemon was restarted.
const TASK_LOST_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// List the backups of each service at each place and friend.
    Ls {
        /// Name of a service, or `home-itself`: list all of its backups, not only the last ones.
        service: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Make a backup now, and wait until it is done.
    Run {
        /// Name of the service, or `home-itself`; everything if omitted.
        service: Option<String>,
        /// Name of the place or friend; all that home.yaml names for it if omitted.
        #[arg(long, value_name = "NAME")]
        to: Option<HomeName>,
    },
    /// Check the last backup by reading a part of it back.
    Check {
        /// Name of the service, or `home-itself`; everything if omitted.
        service: Option<String>,
        /// Name of the place or friend; all that home.yaml names for it if omitted.
        #[arg(long, value_name = "NAME")]
        from: Option<HomeName>,
        /// Test a full restore: start a second, isolated copy of the service on the restored data.
        ///
        /// The service itself keeps running. The copy has no network and needs as much disk space and memory again.
        #[arg(long)]
        drill: bool,
    },
    /// Delete backups: all of a service that is no longer backed up there, or the older ones.
    ///
    /// Lists what is lost, and asks. A place deletes at once. A friend keeps the data for two more weeks, but it no longer counts against the
    /// quota.
    Forget(change::ForgetArgs),
    /// Repair the backups of a service at a place or friend that has lost or damaged a part of them.
    ///
    /// Sends again what the service still has. Older backups lose only the files that are damaged. Asks first.
    Repair(change::RepairArgs),
    /// Let backups expire that are kept from before a repair, a rescue or a sharp shrinking.
    ///
    /// It deletes nothing by itself.
    Release(release::ReleaseArgs),
    /// Make a plain restic repository from the friends' folders of a spread backup.
    ///
    /// It needs no home, and only reads the folders. Of five friends, any three are enough.
    Join(join::JoinFoldersArgs),
    /// Print the password with which restic itself opens the backups at a place or friend.
    ///
    /// It needs no home, only the recovery kit.
    Password(PasswordArgs),
}

pub fn main(paths: &Paths, verb: BackupCommand) -> Result<(), CommandError> {
    match verb {
        BackupCommand::Ls { service: Some(name), output } => {
            list_history(paths, subject(&name)?, output.format)
        }
        BackupCommand::Ls { service: None, output } => list(paths, output.format),
        BackupCommand::Run { service, to } => run_task(paths, service.as_deref(), to, BackupTask::Make),
        BackupCommand::Check { service, from, drill } => {
            let task = if drill { BackupTask::Drill } else { BackupTask::Prove };
            run_task(paths, service.as_deref(), from, task)
        }
        BackupCommand::Forget(args) => change::forget(paths, args),
        BackupCommand::Repair(args) => change::repair(paths, args),
        BackupCommand::Release(args) => release::main(paths, args),
        BackupCommand::Join(args) => join::main(&args),
        BackupCommand::Password(args) => print_password(&args),
    }
}

fn row(line: &BackupLine) -> [String; 7] {
    let state = match (&line.progress, &line.failure) {
        (Some((done, total)), _) if *total > 0 => format!("running: {} of {}", bytes(*done), bytes(*total)),
        (_, Some(reason)) => format!("{}: {reason}", state_text(&line.state)),
        _ if line.is_partial() => {
            format!("lacks {}", line.missing.join(" and "))
        }
        _ => state_text(&line.state),
    };
    [
        line.subject.clone(),
        line.friend.clone(),
        time_or_dash(line.made_ms),
        time_or_dash(line.proved_ms),
        restore_test_text(line),
        spot_check_text(line),
        state,
    ]
}

/// The table uses everyday words where the JSON has its own.
fn state_text(state: &BackupState) -> String {
    match state {
        BackupState::Proved => "verified".into(),
        BackupState::NotProved => "not verified yet".into(),
        BackupState::Runs => "running".into(),
        BackupState::Never => "no backup yet".into(),
        other => other.to_string(),
    }
}

/// Describes how many losses a spread backup can bear, with a line for each of its friends.
fn spread_text(line: &BackupLine) -> Option<String> {
    let spread = line.spread.as_ref()?;
    let mut text = format!("\n{} is spread: {}.", line.subject, spread.text);
    for holder in &spread.friends {
        let usual = if holder.complete { "has all of its shares" } else { "has no backup yet" };
        text += &format!("\n  {} {}", holder.friend, holder.trouble.as_deref().unwrap_or(usual));
        if let Some((at, what)) = &holder.fault {
            text += &format!("; at {} it was found that it {what}", local_time(*at));
        }
    }
    Some(text)
}

/// The result of the last restore test.
fn restore_test_text(line: &BackupLine) -> String {
    let Some(test_restore) = &line.drill else { return time_or_dash(line.drilled_ms) };
    let at = local_time(test_restore.at_ms);
    match (&test_restore.failure, test_restore.by_imap) {
        (Some(reason), _) if test_restore.inconclusive => format!("inconclusive {at}: {reason}"),
        (Some(reason), _) => format!("failed {at}: {reason}"),
        (None, Some(shown)) => format!("{at}, {shown} messages"),
        (None, None) => at,
    }
}

/// Describes whether the friend still had the random ranges of the stored backups that were requested from it.
fn spot_check_text(line: &BackupLine) -> String {
    match (line.kept_ranges, line.asked_ranges) {
        (_, 0) => "-".into(),
        (kept, ranges) if kept == ranges => "passed".into(),
        (kept, ranges) => format!("{kept} of {ranges} passed"),
    }
}

fn list(paths: &Paths, format: Format) -> Result<(), CommandError> {
    let list: BackupList = client::call(paths, request::Backups)?;
    for silent in &list.silent {
        eprintln!("warning: no answer from {silent}; its entries are missing");
    }
    match format {
        Format::Table if list.items.is_empty() => {
            eprintln!("There are no backups. `thermidor add backup` sets them up.");
            Ok(())
        }
        Format::Table => {
            let header = ["SERVICE", "AT", "LAST", "VERIFIED", "RESTORE TESTED", "SPOT CHECKS", "STATE"];
            print_line(&table(header, list.items.iter().map(row)));
            list.items.iter().filter_map(spread_text).for_each(|text| print_line(&text));
            list.kept.iter().for_each(|(_, text)| print_line(&format!("\nNote: {text}.")));
            Ok(())
        }
        format => print_list(list.items, format),
    }
}

/// Parses a service's name, or `home-itself`.
fn subject(text: &str) -> Result<Subject, CommandError> {
    if text == HOME_ITSELF {
        return Ok(Subject::HomeItself);
    }
    ServiceName::new(text).map(Subject::Service).map_err(|e| CommandError::new(e.to_string()))
}

/// Starts a task for the selected services and places, waits for each to end, and prints the results.
pub(crate) fn run_task(
    paths: &Paths,
    service: Option<&str>,
    to: Option<HomeName>,
    task: BackupTask,
) -> Result<(), CommandError> {
    let subject = service.map(subject).transpose()?;
    let state: State = client::call(paths, request::State)?;
    let mut unusable = state.spec().map(|spec| unusable_names(spec, &state)).unwrap_or_default();
    unusable.retain(|it| {
        service.is_none_or(|name| name == it.service.as_str())
            && to.as_ref().is_none_or(|to| *to == it.target)
    });
    unusable.iter().for_each(|it| eprintln!("warning: {}", it.warning));

    let ordered: StartedTasks = client::call(paths, request::RunBackup { subject, to: to.clone(), task })?;
    // Whoever collects the output reads it when all is done.
    if std::io::stderr().is_terminal() {
        eprintln!("Started. Ctrl-C does not stop it; `thermidor backup ls` shows the progress.");
    }
    let services = match state.spec() {
        Some(spec) if service.is_none() => Some(&spec.services),
        _ => None,
    };
    for (name, spec) in services.into_iter().flatten() {
        let is_meant = |at: &HomeName| state.takes_backups(at) && to.as_ref().is_none_or(|to| to == at);
        if spec.backup.iter().flat_map(|it| &it.to).any(is_meant)
            && ordered.pairs.iter().all(|it| it.0 != name.as_str())
        {
            if state.waits_for_restore(name) {
                eprintln!("{name} is left out, because it waits until its data is restored.");
            } else {
                eprintln!(
                    "{name} gets its first backup once it runs. If it has data already, run `thermidor backup run {name}`."
                );
            }
        }
    }

    unusable.retain(|it| {
        !ordered.pairs.iter().any(|pair| pair.0 == it.service.as_str() && pair.1 == it.target.as_str())
    });
    let mut failed = Vec::from_iter(unusable.iter().map(|it| format!("{} at {}", it.service, it.target)));
    failed.dedup();

    let mut failed_tasks = Vec::new();
    for (subject, friend, at_ms) in &ordered.pairs {
        match wait(|| client::call(paths, request::Backups), subject, friend, *at_ms, Some(task))? {
            (line, None) => print_success(paths, subject, friend, task, &line, *at_ms)?,
            (line, Some(reason)) => {
                let is_inconclusive =
                    task == BackupTask::Drill && line.drill.is_some_and(|test| test.inconclusive);
                let remark = if is_inconclusive { "the test is inconclusive: " } else { "" };
                eprintln!("{subject} at {friend}: {remark}{reason}");
                failed_tasks.push((self::subject(subject)?, HomeName::new(friend).map_err(refused)?));
            }
        }
    }

    for (place, _) in state.backup_places().filter(|(name, _)| state.accepts_only_old_kit(name)) {
        eprintln!(
            "warning: {place} did not have the new recovery kit yet: keep it connected until `thermidor kit show` no longer names it, and back up again"
        );
    }
    super::place_notes::conclude(paths, failed, &failed_tasks, to.is_some())
}

/// Prints the result of a task that was started at `at_ms` and has succeeded.
fn print_success(
    paths: &Paths,
    subject: &str,
    friend: &str,
    task: BackupTask,
    line: &BackupLine,
    at_ms: u64,
) -> Result<(), CommandError> {
    match &line.drill {
        Some(test_restore) if task == BackupTask::Drill && test_restore.at_ms >= at_ms => {
            println!("{subject} at {friend}: done: {}", test_restore.text)
        }
        _ if task == BackupTask::Make => {
            println!("{subject} at {friend}: done{}", size_text(paths, subject, friend)?)
        }
        _ => {
            println!("{subject} at {friend}: done");
            if let Some(reason) = &line.failure {
                eprintln!("warning: the last attempt at a new backup at {friend} has failed: {reason}");
            }
        }
    }
    Ok(())
}

/// Describes the number of files and the size of the last backup.
fn size_text(paths: &Paths, name: &str, friend: &str) -> Result<String, CommandError> {
    let state: State = client::call(paths, request::State)?;
    let size = state.backups.get(&subject(name)?).and_then(|records| records.get(friend)?.size);
    Ok(size
        .map(|it| {
            format!(": {} {}, {}", it.files, if it.files == 1 { "file" } else { "files" }, bytes(it.bytes))
        })
        .unwrap_or_default())
}

/// Waits until the task for one subject and friend has ended. Returns their backup then, and why the task failed, if it
/// did. `task` is `None` for a deletion or a repair: no other task was running at `at_ms`, so the first end is its own,
/// even if the next task runs.
fn wait(
    mut list_backups: impl FnMut() -> Result<BackupList, CommandError>,
    subject: &str,
    friend: &str,
    at_ms: u64,
    task: Option<BackupTask>,
) -> Result<(BackupLine, Option<String>), CommandError> {
    let on_terminal = std::io::stderr().is_terminal();
    let mut last_seen_running = Instant::now();
    let mut own = None;
    loop {
        let list = list_backups()?;
        let line = list.items.iter().find(|l| l.subject == subject && l.friend == friend);
        let line =
            line.ok_or_else(|| CommandError::new(format!("{friend} is no longer a friend or a place")))?;

        // Later tasks may replace the result. They are waited for, since `forget` and `repair` refuse to run beside them.
        own = own.or_else(|| Some((line.clone(), list.ended_request(line, task?, at_ms)?.failure.clone())));
        let ended = line
            .ended
            .as_ref()
            .filter(|(ended, _)| *ended >= at_ms && (task.is_none() || line.state != BackupState::Runs));
        if on_terminal {
            write_progress("\r\x1b[K");
        }
        if let Some((_, reason)) = ended {
            return Ok(own.unwrap_or_else(|| (line.clone(), reason.clone())));
        }

        if line.state == BackupState::Runs {
            last_seen_running = Instant::now();
        } else if last_seen_running.elapsed() > TASK_LOST_TIMEOUT {
            let reason = format!(
                "interrupted: the radiator that worked on it is off or was restarted; run the command again{}",
                list.silent.iter().map(|silent| format!(" (no answer from {silent})")).collect::<String>()
            );
            return Ok(own.unwrap_or_else(|| (line.clone(), Some(reason))));
        }

        if on_terminal && let Some((done, total)) = line.progress {
            match total {
                0 => write_progress(&format!("\r{subject} at {friend}: working …")),
                _ if done >= total => write_progress(&format!(
                    "\r{subject} at {friend}: {} were read, verifying …",
                    bytes(total)
                )),
                _ => write_progress(&format!("\r{subject} at {friend}: {} of {}", bytes(done), bytes(total))),
            }
            // The line is drawn again in half a second.
            let _ = std::io::stderr().flush();
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[derive(Debug, Args)]
pub struct PasswordArgs {
    /// The name of the place or friend, the place's address, or the folder of a friend's vault; SERVICE.spread for a
    /// spread backup.
    at: String,
    /// File with the recovery kit's page or words; `-` reads them from the terminal or standard input.
    #[arg(long, value_name = "FILE", default_value = "-")]
    kit: PathBuf,
    /// Trust the server's keys or certificate without a question.
    #[arg(long, short)]
    yes: bool,
}

/// `backup password`: what restic itself needs to open a backup. It needs no home.
fn print_password(args: &PasswordArgs) -> Result<(), CommandError> {
    let spread = Folder::new(&args.at).filter(Folder::is_spread);
    let has_backups =
        ["thermidor", "friends", "records"].iter().any(|it| Path::new(&args.at).join(it).is_dir());
    let named = match HomeName::new(args.at.as_str()) {
        Ok(name) if !has_backups => Ok(name),
        Err(_) if spread.is_some() => Ok(HomeName::spread()),
        _ => Err(crate::emergencies::recover::place_address(&args.at)?),
    };

    let kit = EnteredKit::read(&crate::emergencies::recover::read_paper(&args.kit)?)
        .map_err(|reason| reason.problem())?
        .kit;

    if named.is_ok() {
        eprintln!("This password fits only if `{}` is spelled as it was in home.yaml.", args.at);
    }
    let name = named.or_else(|address| {
        let consent = if args.yes { ServerConsent::Given } else { ServerConsent::NeedsYes };
        let login = PlaceLogin::ask_for(address, consent)?;
        let name =
            async { crate::emergencies::recover::connect_to_place(&login, &kit).await.map(|it| it.vault) };
        crate::arguments::runtime()?.block_on(name).map_err(|e| refused(format!("{}: {e:#}", args.at)))
    })?;

    crate::console::output::print_line(
        kit.password(&name, &spread.unwrap_or(Folder::ROOT)).map_err(refused)?.expose(),
    );
    Ok(())
}

/// `backup ls SERVICE`: all backups of one service.
fn list_history(paths: &Paths, subject: Subject, format: Format) -> Result<(), CommandError> {
    let request = request::BackupHistory { subject: subject.clone() };
    let history: BackupHistory = client::wait_for(paths, request)?;
    for warning in &history.warnings {
        eprintln!("warning: {warning}");
    }
    if format != Format::Table {
        return print_list(history.items, format);
    }

    if history.items.is_empty() {
        eprintln!("No backup of {subject} was found. `thermidor backup ls` shows where they are to go.");
        return Ok(());
    }

    let header = ["SNAPSHOT", "MADE", "AT", "SIZE", "FILES", "CHANGE", "STATE"];
    print_line(&table(header, history.items.iter().map(history_row)));
    if let Subject::Service(service) = subject {
        eprintln!("`thermidor restore {service} --snapshot SNAPSHOT` restores one of them.");
        if history.items.iter().flat_map(|line| &line.kept).any(|kept| kept.reason.can_be_released()) {
            eprintln!("`thermidor backup release {service} SNAPSHOT` lets a kept one expire.");
        }
    }
    Ok(())
}

fn history_row(line: &StoredBackupLine) -> [String; 7] {
    let mut state = String::from(match (line.complete, line.damaged) {
        (false, _) => "incomplete",
        (true, true) => "damaged",
        (true, false) => "complete",
    });
    let mut reasons = Vec::from_iter(line.kept.iter().map(|kept| kept.reason.to_string()));
    reasons.dedup();
    if !reasons.is_empty() {
        state += &format!(", kept: the last before {}", reasons.join(" and "));
    }

    let change = |change: i64| if change == 0 { "0".into() } else { format!("{change:+}") };
    [
        line.snapshot.chars().take(8).collect(),
        local_time(line.made_ms),
        line.friend.clone(),
        line.bytes.map_or("-".into(), bytes),
        line.files.map_or("-".into(), |files| files.to_string()),
        line.files_change.map_or("-".into(), change),
        state,
    ]
}

pub struct UnusableName<'a> {
    pub service: &'a ServiceName,
    /// The name of the place or friend, or `spread` for a name under `spread:`.
    pub target: HomeName,
    pub warning: String,
}

/// The names in `to:` and `spread:` that can't take backups, such as mistyped ones.
pub fn unusable_names<'a>(spec: &'a HomeSpec, state: &State) -> Vec<UnusableName<'a>> {
    let mut all = Vec::new();
    for (service, backup) in spec.services.iter().filter_map(|(name, it)| Some((name, it.backup.as_ref()?))) {
        let copies = backup.to.iter().map(|name| ("to", name, name.clone()));
        for (key, name, target) in
            copies.chain(backup.spread.iter().map(|name| ("spread", name, HomeName::spread())))
        {
            if let Some(reason) = state.not_lending_reason(name)
                && !spec.backup_places.contains_key(name)
            {
                let (problem, hint) = reason.explain(name);
                all.push(UnusableName {
                    service,
                    target,
                    warning: format!("`{key}:` of {service} names {name}, but {problem}: {hint}"),
                });
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::backups::EndedRequest;

    #[test]
    fn a_command_reports_its_own_task_among_several_of_its_kind() {
        let task = BackupTask::Drill;
        let after = |(begun_ms, reason, state): (u64, Option<&str>, _)| {
            let line = BackupLine::of("mail", "alpes", &Default::default(), None);
            let failure = reason.map(String::from);
            let items =
                vec![BackupLine { state, ended: Some((begun_ms + 10, failure.clone())), ..line.clone() }];
            let ended = EndedRequest { subject: line.subject, friend: line.friend, task, begun_ms, failure };
            Ok(BackupList { items, ended_requests: vec![ended], ..BackupList::default() })
        };
        let ends = [
            (0, None, BackupState::Runs),
            (10, Some("own"), BackupState::Runs),
            (20, None, BackupState::Proved),
        ];
        let mut lists = ends.into_iter().map(after);
        let (_, reason) = wait(|| lists.next().unwrap(), "mail", "alpes", 5, Some(task)).unwrap();
        assert_eq!((reason.as_deref(), lists.len()), (Some("own"), 0));
    }
}
