//! `restore`: restores a service's data from a backup, into the home or into a folder.

pub(crate) mod from_page;
pub(crate) mod mail_devices;
pub(crate) mod progress_bar;

use crate::console::output::{local_time, print_line};
use crate::console::question::ensure_confirmed;
use crate::every_day::show::home;
use crate::standard_streams::write_progress;
use clap::Args;
use progress_bar::ProgressBar;
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_api::backups::FoundBackup;
use thermidor_api::events::Wording;
use thermidor_api::recovery::{RestoreLine, stage_text};
use thermidor_api::{CommandError, RestoreRequest, client, format, request};
use thermidor_host::clock;
use thermidor_host::paths::Paths;
use thermidor_model::name::HomeName;
use thermidor_model::restore::{FileSets, Restore, RestoreOptions, RestoreStage};
use thermidor_model::{ServiceName, State};

/// How often the progress is read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long this radiator may take to receive what another one has decided.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Name of the service.
    #[arg(value_parser = service_alone)]
    service: ServiceName,
    /// Restore only this part, and merge it with the current files.
    ///
    /// For mail an account or a folder of it, such as marie or marie/Archive/2024. For any service a file or folder as
    /// the program in the container sees it, such as /data/photos; web:/data/photos names the container of an app too.
    #[arg(group = "one_part", conflicts_with_all = ["path", "keep", "undo", "cancel"])]
    part: Option<String>,
    /// Name of the place or friend; the one with the newest backup if omitted.
    #[arg(long, value_name = "NAME")]
    from: Option<HomeName>,
    /// Snapshot to restore, as `backup ls SERVICE` lists it; the newest if omitted.
    #[arg(long, value_name = "ID", conflicts_with = "as_of")]
    snapshot: Option<String>,
    /// Restore the last backup up to this time: a date like 2026-11-25, yesterday, or a duration ago like 3d.
    #[arg(long, value_name = "TIME")]
    as_of: Option<String>,
    /// Bring back what was deleted since this time, from all backups since then, and change nothing else.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["snapshot", "as_of", "to", "keep", "undo", "cancel"])]
    deleted_since: Option<String>,
    /// Like PART, with a path in a volume.
    #[arg(long, group = "one_part", value_name = "VOLUME/PATH")]
    path: Option<String>,
    /// Replace PART as a whole instead of merging it; a database with its log.
    ///
    /// The service stops meanwhile, and its other data stays. The replaced files are set aside until --keep or --undo.
    #[arg(long, requires = "one_part", conflicts_with_all = ["deleted_since", "to", "keep", "undo", "cancel"])]
    replace: bool,
    /// Restore into this folder, and leave the service as it is.
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Finish without the files that are damaged in the backup, and name them.
    #[arg(long, conflicts_with_all = ["to", "keep", "undo", "cancel"])]
    accept_damaged: bool,
    /// Leave the present images, instead of bringing back those with which the backup was made.
    #[arg(long, conflicts_with_all = ["one_part", "to", "keep", "undo", "cancel"])]
    keep_images: bool,
    /// Keep the files that are in use, and delete for good those that the last restore or --undo has set aside.
    #[arg(long, conflicts_with_all = ["undo", "cancel", "from", "snapshot", "as_of", "path", "to"])]
    keep: bool,
    /// Undo the last restore: the files that it replaced come back, and the current ones are set aside. A second --undo swaps them again.
    #[arg(long, conflicts_with_all = ["cancel", "from", "snapshot", "as_of", "path", "to"])]
    undo: bool,
    /// Stop a restore that has replaced nothing yet.
    ///
    /// In a recovered home, a service that waits for its data then starts EMPTY, which you must confirm. The backups
    /// stay, and a later restore brings the data back. After a rescue or a promotion, a service that is held starts on
    /// its replica.
    #[arg(long, conflicts_with_all = ["from", "snapshot", "as_of", "path", "to"])]
    cancel: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Start the restore and exit; it continues in the home.
    #[arg(long)]
    no_wait: bool,
}

/// Parses the service for clap. `cp` and `exec` take a part and a path in the same word, so people try that here too.
fn service_alone(text: &str) -> Result<ServiceName, String> {
    let (target, path) = text.split_once(':').unwrap_or((text, "/PATH"));
    let (name, part) =
        target.split_once('/').map_or((target, String::new()), |(name, part)| (name, format!("{part}:")));
    ServiceName::new(text).map_err(|e| match ServiceName::new(name) {
        Ok(_) => format!("give the service's name by itself: `thermidor restore {name} {part}{path}`"),
        Err(_) => e.to_string(),
    })
}

pub fn main(paths: &Paths, args: RestoreArgs) -> Result<(), CommandError> {
    let as_of_s = args.as_of.as_deref().map(moment_s).transpose()?;
    let deleted_since_s = args.deleted_since.as_deref().map(past_start_s).transpose()?;
    let service = args.service;
    let path = match &args.part {
        Some(part) => {
            let state: State = client::call(paths, request::State)?;
            let part = crate::apps::container_path::for_restore(paths, &state, &service, part)?;
            Some(state.path_of_part(&service, &part).map_err(|e| e.problem())?)
        }
        None => args.path,
    };
    let options = RestoreOptions {
        from: args.from,
        snapshot: args.snapshot,
        as_of_s,
        path,
        deleted_since_s,
        accept_damaged: args.accept_damaged,
        replace: args.replace,
        keep_images: args.keep_images,
    };

    if let Some(dir) = args.to {
        let dir =
            std::path::absolute(&dir).map_err(|e| CommandError::new(format!("{}: {e}", dir.display())))?;
        return restore_into_folder(paths, service, options, dir);
    }

    let mut is_source_unknown = false;
    let request = if args.keep {
        RestoreRequest::Keep
    } else if args.undo {
        RestoreRequest::Undo
    } else if args.cancel {
        RestoreRequest::Cancel
    } else {
        is_source_unknown = !announce(paths, &service, args.part.as_deref(), &options)?;
        RestoreRequest::Begin { options }
    };

    let before: State = client::call(paths, request::State)?;
    let must_confirm = !args.yes;
    warn_of_replaced_data(&before, &service, &request, must_confirm)?;
    if args.keep && must_confirm {
        confirm_keep(&before, &service)?;
    }
    let waits = if args.cancel { waits_for_its_data(paths, &service)? } else { None };
    // Without any backup there is nothing to wait for, and so nothing to warn about.
    let starts_empty = waits.is_some_and(|line| !line.never_kept);
    if starts_empty && must_confirm {
        confirm_empty_start(&service)?;
    }

    client::call(paths, request::Restore { service: service.clone(), request: request.clone() })?;
    if let Some(replaced) = replaced_text(&before, &service, &request) {
        eprintln!("{replaced}");
    }
    if is_source_unknown {
        eprintln!(
            "Can't tell yet which backup will be used. The restore has begun, and `thermidor status` names the backup \
             once it is chosen."
        );
    }
    if starts_empty {
        eprintln!(
            "{service} starts EMPTY. `thermidor restore {service}` can still restore its data from before the home \
             was lost, and deletes nothing that arrived since without asking."
        );
    }

    if args.no_wait {
        eprintln!("The home carries this out; `thermidor status` shows the progress.");
        return Ok(());
    }
    wait_until_visible(paths, &service, &request, &before)?;
    follow(paths, &service, &request, &before)
}

/// Prints what a request will replace, and asks for confirmation if `must_confirm` is set.
fn warn_of_replaced_data(
    before: &State,
    service: &ServiceName,
    request: &RestoreRequest,
    must_confirm: bool,
) -> Result<(), CommandError> {
    if replaces_everything(before, service, request) {
        for folder in before.declared_service(service).into_iter().flat_map(|it| it.backed_up_folders()) {
            eprintln!(
                "{folder} stays as it is; `thermidor restore {service} {folder}` brings back its files."
            );
        }
        mention_undecided(before, service);
    }

    if let Some(warning) = mail_devices::before_restore(before, service, request) {
        mail_devices::warn(&warning, must_confirm)?;
    } else if must_confirm && replaces_everything(before, service, request) {
        eprintln!(
            "This takes all data of {service} back to the backup, and restarts it. Everything newer is set aside, and \
             `thermidor restore {service} --undo` brings it back."
        );
        let hint = format!(
            "`--yes` does not ask. `thermidor restore {service} PATH` adds only missing files; with `--replace` it replaces \
             only that path"
        );
        ensure_confirmed(&format!("Restore all of {service}?"), Some(&hint))?;
    }
    Ok(())
}

/// Asks before `--cancel` starts a service without the data that it waits for.
fn confirm_empty_start(service: &ServiceName) -> Result<(), CommandError> {
    eprintln!(
        "{service} waits for its data. Without it, {service} starts EMPTY, and a later restore has to be combined \
         with what arrives from now on. A friend who is offline may be back soon."
    );
    let hint = format!("`thermidor restore {service} --cancel --yes` starts it empty without asking");
    ensure_confirmed(&format!("Start {service} empty?"), Some(&hint))
}

/// Prints what a whole restore does with the files that the last one has set aside.
pub(crate) fn mention_undecided(state: &State, service: &ServiceName) {
    if let Some(undecided) = state.undecided_restore(service).filter(|it| it.options.path.is_none()) {
        eprintln!(
            "The last restore has set aside {}. They stay there as an earlier set, which `--undo` no longer swaps back. To \
             get them back instead, run `thermidor restore {service} --undo` first.",
            undecided.file_sets().aside
        );
    }
}

/// Follows a restore of all files that the home has begun since `before`.
pub(crate) fn follow_whole(paths: &Paths, service: &ServiceName, before: &State) -> Result<(), CommandError> {
    let request = RestoreRequest::Begin { options: RestoreOptions::default() };
    wait_until_visible(paths, service, &request, before)?;
    follow(paths, service, &request, before)
}

/// Whether a request begins a restore that takes away all data that a service is using. The home refuses one while
/// another restore is changing files.
fn replaces_everything(state: &State, service: &ServiceName, request: &RestoreRequest) -> bool {
    let RestoreRequest::Begin { options } = request else { return false };
    let stage = state.restores.get(service).map(|restore| restore.stage);
    let may_begin =
        matches!(stage, None | Some(RestoreStage::Filling { held: false } | RestoreStage::Swapped));
    let merges_mailboxes = state.mailboxes(service).is_some() && state.adds_to_new_data(service, options);
    may_begin && options.path.is_none() && options.deleted_since_s.is_none() && !merges_mailboxes
}

/// Returns the message for a request that has taken the place of a restore that was still waiting.
fn replaced_text(before: &State, service: &ServiceName, request: &RestoreRequest) -> Option<String> {
    let RestoreRequest::Begin { options } = request else { return None };
    let waiting = before.fetching_restore(service).filter(|waiting| waiting.options != *options)?;
    let part = before.restored_part(service, &waiting.options);
    Some(format!("This takes the place of the earlier restore of {part}, which had not ended."))
}

/// Says which files `--keep` deletes, and asks. If none are set aside, the home refuses the request.
fn confirm_keep(state: &State, service: &ServiceName) -> Result<(), CommandError> {
    let swapped = state.restores.get(service).filter(|restore| restore.stage == RestoreStage::Swapped);
    let Some(FileSets { used, aside }) = swapped.map(Restore::file_sets) else { return Ok(()) };
    eprintln!("{service} runs with {used}, and keeps them.");
    if let Some(excluded) = state.excluded_set_aside(service).map(Wording::of) {
        eprintln!("warning: {excluded}");
    }
    ensure_confirmed(&format!("Delete for good {aside}?"), None)
}

/// Waits until this radiator's state shows a request that the home has accepted.
fn wait_until_visible(
    paths: &Paths,
    service: &ServiceName,
    request: &RestoreRequest,
    before: &State,
) -> Result<(), CommandError> {
    let began = Instant::now();
    while !is_visible(service, request, before, &client::call(paths, request::State)?) {
        if began.elapsed() > REPLICATION_TIMEOUT {
            return Err(CommandError::new(
                "the home carries this out, but this radiator hears nothing of it",
            )
            .with_hint("`thermidor status` on another radiator shows the progress"));
        }
        std::thread::sleep(POLL_INTERVAL / 4);
    }
    Ok(())
}

/// Whether `now` has the effect of a request that was accepted after `before`.
fn is_visible(service: &ServiceName, request: &RestoreRequest, before: &State, now: &State) -> bool {
    let swap = |state: &State| state.restores.get(service).map(|restore| (restore.number, restore.turn));
    let has_changed = swap(now) != swap(before);
    let stage = now.restores.get(service).map(|restore| restore.stage);
    match request {
        // The restore may have ended already. A higher number alone may belong to another service's restore.
        RestoreRequest::Begin { .. } => {
            let has_ended = now.restore_since(before, service).is_none();
            now.restores_begun > before.restores_begun && (has_changed || has_ended)
        }
        RestoreRequest::Undo => has_changed,
        RestoreRequest::Keep => has_changed || stage != Some(RestoreStage::Swapped),
        RestoreRequest::Cancel if before.backup_check(service).is_some() => {
            now.backup_check(service).is_none()
        }
        RestoreRequest::Cancel => has_changed || stage.is_none(),
    }
}

/// The last line of a restore that waits for `--keep` or `--undo`.
fn swapped_text(state: &State, service: &ServiceName, restore: &Restore) -> String {
    let part =
        restore.options.path.as_ref().map(|path| format!(" at {}", state.part_in_container(service, path)));
    let part = part.unwrap_or_default();
    let FileSets { used, aside } = restore.file_sets();
    // The text does not claim that the service runs, because it may not answer yet.
    let choice =
        format!("{service} now has {used}{part}. Set aside are {aside}: {}", FileSets::hint(service));
    let excluded = state.excluded_set_aside(service).map(|fact| format!(". {}", Wording::of(fact)));
    let choice = choice + &excluded.unwrap_or_default();
    match &restore.source {
        Some(source) => format!("{choice}. The restored files are from {source}"),
        None => choice,
    }
}

/// The last line, once the service has no restore any more.
fn end_text(
    service: &ServiceName,
    request: &RestoreRequest,
    before: &State,
    now: &State,
) -> Result<String, CommandError> {
    let earlier = before.restores.get(service);
    Ok(match (request, earlier) {
        (RestoreRequest::Begin { options }, _) => {
            let end = now.last_restore_event(service).map(Wording::of);
            let end = end.unwrap_or_else(|| Wording::new(format!("The restore of {service} has ended")));
            if now.impossible_restore(service).is_some() {
                return Err(CommandError { hint: end.advice, ..CommandError::new(end.text) });
            }
            match options.deleted_since_s {
                Some(_) => {
                    format!("{end}. If you miss more, an earlier `--deleted-since` looks further back")
                }
                None if options.merges() => {
                    let kept = match now.releasable_backups(service).last() {
                        Some(kept)
                            if options.snapshot.is_none()
                                && let Some(newest) = &kept.newest =>
                        {
                            let id = &newest.snapshot;
                            format!(", and `--snapshot {id}` in the last one from before {}", kept.reason)
                        }
                        _ => String::new(),
                    };
                    format!(
                        "{end}. If you miss more, `--deleted-since 7d` also looks in earlier backups{kept}"
                    )
                }
                None => end.to_string(),
            }
        }
        (RestoreRequest::Cancel, _) if before.backup_check(service).is_some() => format!(
            "{service} starts on its replica as it is. `thermidor backup ls {service}` lists the backups that may be \
             newer"
        ),
        (RestoreRequest::Cancel, Some(restore)) if restore.stage.holds_service() => {
            format!("The restore of {service} is cancelled, and {service} starts with empty volumes")
        }
        (RestoreRequest::Cancel, Some(restore)) if restore.stage == RestoreStage::Merging => {
            format!("The restore of {service} is cancelled; the files that are back stay")
        }
        (RestoreRequest::Cancel, _) => {
            format!("The restore of {service} is cancelled; its data is unchanged")
        }
        (RestoreRequest::Keep, Some(restore)) => {
            let FileSets { used, aside } = restore.file_sets();
            format!("{service} keeps {used}. The home has deleted {aside}")
        }
        (RestoreRequest::Keep | RestoreRequest::Undo, _) => {
            format!("The files of {service} that were set aside are deleted")
        }
    })
}

/// Prints which backup will be used, and returns whether that is known yet. Fails, before anything has begun, if
/// the backup lacks what is wanted.
fn announce(
    paths: &Paths,
    service: &ServiceName,
    part: Option<&str>,
    options: &RestoreOptions,
) -> Result<bool, CommandError> {
    let request = request::FindBackup { service: service.clone(), options: options.clone() };
    let Some(FoundBackup { source, files, bytes, remark }) = client::wait_for(paths, request)? else {
        return Ok(false);
    };

    let what =
        part.or(options.path.as_deref()).map_or(service.to_string(), |part| format!("{part} of {service}"));
    match options.deleted_since_s {
        Some(since_s) => eprintln!(
            "Restoring what was deleted from {what} since {}, from {source} and those before it{remark}.",
            local_time(since_s * 1000)
        ),
        None => {
            let noun = if files == 1 { "file" } else { "files" };
            eprintln!("Restoring {what} ({files} {noun}, {}) from {source}{remark}.", format::bytes(bytes))
        }
    }
    Ok(true)
}

/// The restore for which the service waits, if it does.
fn waits_for_its_data(paths: &Paths, service: &ServiceName) -> Result<Option<RestoreLine>, CommandError> {
    let mut restores = home(paths)?.restores.into_iter();
    Ok(restores.find(|line| line.service == service.as_str() && line.held && line.brings))
}

/// Returns why a restore does not progress, and what to do. `--cancel` is not suggested for a service that waits
/// for its data, because it would start empty. Only if no backup exists does the reason itself name that command.
fn with_hint(line: &RestoreLine) -> CommandError {
    let RestoreLine { trouble, service, .. } = line;
    let refused = CommandError::new(trouble);
    if line.never_kept {
        refused
    } else if line.held {
        refused.with_hint(format!(
            "the restore is tried again automatically, and {service} starts once its data is restored"
        ))
    } else {
        refused.with_hint(format!(
            "the restore is tried again automatically; `thermidor restore {service} --cancel` stops it"
        ))
    }
}

/// Shows each stage until the restore ends. Ctrl-C ends only the display.
fn follow(
    paths: &Paths,
    service: &ServiceName,
    request: &RestoreRequest,
    before: &State,
) -> Result<(), CommandError> {
    let mut last_stage = String::new();
    let began = Instant::now();
    let mut bar = ProgressBar::new(std::io::stderr().is_terminal());

    loop {
        let home = home(paths)?;
        let Some(line) = home.restores.iter().find(|r| r.service == service.as_str()) else {
            write_progress(bar.clear());
            let now: State = client::call(paths, request::State)?;
            eprintln!("Done. {}.", end_text(service, request, before, &now)?);
            return Ok(());
        };

        let stage = stage_text(line);
        if stage != last_stage {
            write_progress(&format!("{}{stage}\n", bar.clear()));
            last_stage = stage;
        }
        let shown =
            line.progress.and_then(|(done, total)| bar.update(began.elapsed(), done, total, line.left_s));
        if let Some(shown) = shown {
            write_progress(&shown);
            // The line is drawn again in a second.
            let _ = std::io::stderr().flush();
        }

        if line.waits_for_a_person {
            let now: State = client::call(paths, request::State)?;
            // This restore has ended before its swap, and the one before it is still undecided.
            if now.restore_since(before, service).is_none() {
                eprintln!("Done. {}.", end_text(service, request, before, &now)?);
                return Ok(());
            }
            if let Some(restore) = now.restores.get(service) {
                eprintln!("{}.", swapped_text(&now, service, restore));
            }
            if matches!(request, RestoreRequest::Begin { .. })
                && let Some(source) = &line.source
            {
                for remark in &source.remarks {
                    eprintln!("{}.", Wording::of_remark(service, source, remark));
                }
            }
            return Ok(());
        }
        if !line.trouble.is_empty() {
            return Err(with_hint(line));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn restore_into_folder(
    paths: &Paths,
    service: ServiceName,
    options: RestoreOptions,
    dir: PathBuf,
) -> Result<(), CommandError> {
    let done = client::follow(paths, request::RestoreTo { service, options, dir }, None, |text| {
        eprintln!("{text}");
        true
    })?;
    let done = done.ok_or_else(|| {
        CommandError::new("the daemon closed the connection before the restore was done")
            .with_hint("run the same command again: it goes on from what has arrived")
    })?;
    print_line(&done);
    Ok(())
}

/// Parses a moment in the past, as seconds since the Unix epoch: a day, a date with time, or a duration ago. A day means
/// its end.
pub fn moment_s(text: &str) -> Result<u64, CommandError> {
    parse_moment_s(text, jiff::civil::time(23, 59, 59, 0))
}

/// Parses the start of a period that lasts until now, like [`moment_s`], except that a day means its beginning.
fn past_start_s(text: &str) -> Result<u64, CommandError> {
    let start = parse_moment_s(text, jiff::civil::Time::midnight())?;
    if start > clock::unix_ms() / 1000 {
        return Err(
            CommandError::new(format!("`{text}` is in the future")).with_hint("give a time in the past")
        );
    }
    Ok(start)
}

fn parse_moment_s(text: &str, time_of_day: jiff::civil::Time) -> Result<u64, CommandError> {
    let now = jiff::Timestamp::now().as_second().max(0) as u64;
    if let Ok(seconds) = crate::arguments::duration_s(text) {
        return Ok(now.saturating_sub(seconds));
    }

    let day = match text {
        "today" => Some(thermidor_host::time_zone::now().date()),
        "yesterday" => thermidor_host::time_zone::now().date().yesterday().ok(),
        // A date with a time would be parsed as a date too.
        _ if text.contains(['T', 't', ' ', ':']) => None,
        _ => text.parse().ok(),
    };
    let at = match day {
        Some(day) => crate::arguments::local_time(day.to_datetime(time_of_day)),
        None => crate::arguments::date_and_time(text),
    };

    match at {
        Ok(at) if at.as_second() >= 0 => Ok(at.as_second() as u64),
        _ => {
            let forms =
                "give a date such as 2026-11-25 or 2026-11-25T18:00, today, yesterday, or a duration ago";
            let hint = format!("{forms} such as 3d: {}", crate::arguments::DURATION_UNITS);
            Err(CommandError::new(format!("invalid time `{text}`")).with_hint(hint))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::mail;

    const FILLING: RestoreStage = RestoreStage::Filling { held: false };

    fn state_with(number: u64, stage: RestoreStage, turn: u32) -> State {
        let mut state = State::default();
        let restore = Restore::new(number, RestoreOptions::default(), false, 0);
        state.restores.insert(mail(), Restore { stage, turn, ..restore });
        state.restores_begun = number;
        state
    }

    #[test]
    fn a_state_from_before_the_request_is_not_followed() {
        let begin = RestoreRequest::Begin { options: RestoreOptions::default() };
        let filling = state_with(1, FILLING, 0);
        let swapped = state_with(1, RestoreStage::Swapped, 0);
        let mut ended = state_with(2, FILLING, 0);
        ended.restores.clear();
        for (request, before, after) in [
            (&begin, &filling, &state_with(2, FILLING, 0)),
            (&begin, &filling, &ended),
            (&begin, &State::default(), &ended),
            (&RestoreRequest::Cancel, &filling, &ended),
            (&RestoreRequest::Undo, &swapped, &state_with(1, RestoreStage::Swapped, 1)),
            (&RestoreRequest::Keep, &swapped, &state_with(1, RestoreStage::Cleaning, 0)),
        ] {
            assert!(!is_visible(&mail(), request, before, before), "{request:?}");
            assert!(is_visible(&mail(), request, before, after), "{request:?}");
        }
        let mut of_another_service = filling.clone();
        of_another_service.restores_begun += 1;
        assert!(!is_visible(&mail(), &begin, &filling, &of_another_service));
    }

    #[test]
    fn the_last_line_of_a_whole_restore_names_friend_and_date() {
        let source = thermidor_model::restore::RestoreSource {
            friend: HomeName::new("alpes").unwrap(),
            snapshot: "2db4be9b".into(),
            made_ms: 1_781_524_800_000,
            remarks: Vec::new(),
        };
        let restore =
            Restore { source: Some(source), ..Restore::new(1, RestoreOptions::default(), false, 0) };
        let text = swapped_text(&State::default(), &mail(), &restore);
        assert!(text.starts_with("mail now has the restored files"), "{text}");
        assert!(text.contains("from alpes's backup 2db4be9b of 2026-06-15"), "{text}");
    }

    #[test]
    fn only_a_restore_of_everything_needs_a_yes() {
        let asks =
            |state: &State, options| replaces_everything(state, &mail(), &RestoreRequest::Begin { options });
        let all = RestoreOptions::default;
        assert!(asks(&State::default(), all()) && asks(&state_with(1, FILLING, 0), all()));
        assert!(!asks(&State::default(), RestoreOptions { path: Some("box/a".into()), ..all() }));
        assert!(
            !asks(&state_with(1, RestoreStage::Filling { held: true }, 0), all()),
            "it has no data to lose"
        );
        assert!(asks(&state_with(1, RestoreStage::Swapped, 0), all()));
        assert!(!asks(&state_with(1, RestoreStage::Swapping, 0), all()), "the home refuses it");
    }

    #[test]
    fn keeping_and_cancelling_say_what_they_did() {
        let text = |request, stage, turn| {
            end_text(&mail(), &request, &state_with(1, stage, turn), &State::default()).unwrap()
        };
        let kept = |turn| text(RestoreRequest::Keep, RestoreStage::Swapped, turn);
        assert!(
            kept(0).starts_with("mail keeps the restored files. The home has deleted the files from before")
        );
        assert!(
            kept(1).starts_with(
                "mail keeps the files from before the restore. The home has deleted the restored"
            )
        );
        assert_eq!(kept(2), kept(0));
        assert!(text(RestoreRequest::Cancel, FILLING, 0).ends_with("cancelled; its data is unchanged"));
        assert!(
            text(RestoreRequest::Cancel, RestoreStage::Filling { held: true }, 0).ends_with("empty volumes")
        );
    }

    #[test]
    fn cancelling_is_not_suggested_for_a_service_that_waits_for_its_data() {
        let mut line = RestoreLine {
            service: "mail".into(),
            from: None,
            begun_ms: 0,
            state: String::new(),
            held: false,
            waits_for_a_person: false,
            undone: false,
            trouble: "alpes can't be reached".into(),
            never_kept: false,
            brings: true,
            progress: None,
            left_s: None,
            source: None,
        };
        assert!(with_hint(&line).hint.unwrap().ends_with("`thermidor restore mail --cancel` stops it"));
        line.held = true;
        let refused = with_hint(&line);
        assert_eq!(refused.text, "alpes can't be reached");
        assert!(refused.hint.unwrap().ends_with("mail starts once its data is restored"));
        line.never_kept = true;
        line.trouble = "nobody has it: `thermidor restore mail --cancel` starts it empty".into();
        assert_eq!(with_hint(&line), CommandError::new(&line.trouble), "it would never start automatically");
    }

    #[test]
    fn a_moment_is_a_date_a_time_or_a_duration_ago() {
        let three_days_ago = || jiff::Timestamp::now().as_second() as u64 - 3 * 86400;
        let earliest = three_days_ago();
        let moment = moment_s("3d").unwrap();
        assert!((earliest..=three_days_ago()).contains(&moment));
        assert_eq!(moment_s("2026-11-25T18:00:00Z").unwrap(), 1_795_629_600);
        let day = moment_s("2026-11-25").unwrap();
        assert!(day > moment_s("2026-11-25T18:00").unwrap(), "a date means the end of that day");
        assert_eq!(moment_s("yesterday").unwrap() + 1, past_start_s("today").unwrap());
        assert!(past_start_s("yesterday").unwrap() < moment_s("yesterday").unwrap());
        assert_eq!(past_start_s("2999-01-01").unwrap_err().to_string(), "`2999-01-01` is in the future");
        assert!(moment_s("soon").unwrap_err().hint.unwrap().contains("2026-11-25"));
    }
}
