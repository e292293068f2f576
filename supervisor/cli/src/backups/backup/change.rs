//! `backup forget` and `backup repair`: both say what is lost, ask, and wait for the result.

use super::{subject, wait};
use crate::backups::restore::moment_s;
use crate::console::output::local_time;
use crate::console::question::ensure_confirmed;
use clap::Args;
use thermidor_api::backups::{BackupChange, BackupLine, BackupList, ChangeRequest, StartedTasks};
use thermidor_api::states::BackupState;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::name::HomeName;

#[derive(Debug, Args)]
pub struct ForgetArgs {
    /// Name of the service, or `home-itself`.
    service: String,
    /// Name of the place or friend; all that have backups of it if omitted.
    #[arg(long, value_name = "NAME")]
    at: Option<HomeName>,
    /// Delete only the backups from before a date or a duration ago, such as 90d; the newest and the kept ones stay.
    #[arg(long, value_name = "TIME")]
    older_than: Option<String>,
    /// Do not ask.
    #[arg(long, short)]
    yes: bool,
}

#[derive(Debug, Args)]
pub struct RepairArgs {
    /// Name of the service, or `home-itself`.
    service: String,
    /// Name of the place or friend.
    #[arg(long, value_name = "NAME")]
    at: HomeName,
    /// Do not ask.
    #[arg(long, short)]
    yes: bool,
}

pub(super) fn forget(paths: &Paths, args: ForgetArgs) -> Result<(), CommandError> {
    let before_s = args.older_than.as_deref().map(moment_s).transpose()?;
    let change = match before_s {
        Some(before_s) => BackupChange::ForgetBefore(before_s.saturating_mul(1000)),
        None => BackupChange::ForgetAll,
    };
    let subject = subject(&args.service)?;
    carry_out(paths, ChangeRequest { subject, at: args.at, change, dry_run: true }, args.yes)
}

pub(super) fn repair(paths: &Paths, args: RepairArgs) -> Result<(), CommandError> {
    let subject = subject(&args.service)?;
    let change = BackupChange::Repair;
    carry_out(paths, ChangeRequest { subject, at: Some(args.at), change, dry_run: true }, args.yes)
}

/// Shows what the dry run `request` would lose, asks, and then makes the change at each place and friend.
fn carry_out(paths: &Paths, request: ChangeRequest, yes: bool) -> Result<(), CommandError> {
    let planned: StartedTasks = client::call(paths, request::ChangeBackups { request: request.clone() })?;
    let friends: Vec<&str> = planned.pairs.iter().map(|(_, friend, _)| friend.as_str()).collect();
    let list: BackupList = client::call(paths, request::Backups)?;
    let name = request.subject.as_str();

    let (versioned, notes): (Vec<_>, Vec<_>) =
        crate::backups::place_notes::versioned_places(paths, &friends)?.into_iter().unzip();
    losses(name, &friends, &versioned, request.change, &list.items)
        .iter()
        .chain(&notes)
        .for_each(|line| eprintln!("{line}"));
    for (_, text) in list.kept.iter().filter(|(subject, _)| subject == name) {
        match request.change {
            BackupChange::ForgetAll => eprintln!("That includes what was to be kept: {text}."),
            BackupChange::ForgetBefore(_) => eprintln!("Each place spares its own copy of this: {text}."),
            BackupChange::Repair => {}
        }
    }

    let question = if request.change == BackupChange::Repair { "Repair them?" } else { "Delete them?" };
    if !yes {
        ensure_confirmed(question, Some("add `--yes` to do it without asking"))?;
    }

    let mut failed = Vec::new();
    // Only the friends that were shown are changed, whatever has happened meanwhile.
    for friend in friends {
        let at = Some(HomeName::new(friend).map_err(|e| CommandError::new(e.to_string()))?);
        let at_friend =
            request::ChangeBackups { request: ChangeRequest { at, dry_run: false, ..request.clone() } };
        let started: StartedTasks = client::call(paths, at_friend)?;
        eprintln!(
            "Started at {friend}. Ctrl-C does not stop it there; `thermidor backup ls` shows the progress."
        );

        for (_, _, at_ms) in started.pairs {
            let (line, failure) = wait(|| client::call(paths, request::Backups), name, friend, at_ms, None)?;
            let deletions = client::call(paths, request::Backups)?.deletions;
            let own =
                deletions.iter().find(|it| it.subject == name && it.friend == friend && it.begun_ms >= at_ms);
            let done = outcome(request.change, &line, own.map(|it| it.count));
            println!("{name} at {friend}: {}", failure.as_ref().unwrap_or(&done));
            if failure.is_some() {
                failed.push(format!("{name} at {friend}"));
            }
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(CommandError::new(format!("failed: {}", failed.join(", ")))) }
}

/// Describes a finished change. `count` is how many backups were deleted, if that is known.
fn outcome(change: BackupChange, line: &BackupLine, count: Option<usize>) -> String {
    let mut text = match (change, count) {
        (BackupChange::Repair, _) => {
            return "repaired; `thermidor events` shows what could not be healed".into();
        }
        (BackupChange::ForgetBefore(time), Some(0)) if line.made_ms.is_some_and(|made| made < time) => {
            "nothing was deleted, because the newest backup stays, and so do kept ones".into()
        }
        (BackupChange::ForgetBefore(_), Some(0)) => {
            "no backup is that old, apart from any that are kept".into()
        }
        (_, Some(0)) => "deleted what was left there, which was no complete backup".into(),
        (_, None) => "deleted".into(),
        (_, Some(1)) => "deleted 1 backup".into(),
        (_, Some(count)) => format!("deleted {count} backups"),
    };

    if line.state == BackupState::BeingDeleted {
        text += ". A friend frees at most half of a home's data in two weeks; the rest follows automatically";
    }
    if line.failure.is_some() {
        text += &format!(". The last backup has failed; `thermidor backup run {}` tries again", line.subject);
    }
    text
}

/// Returns one sentence for each thing that is lost. The `versioned` places may keep what is deleted.
fn losses(
    name: &str,
    friends: &[&str],
    versioned: &[&str],
    change: BackupChange,
    lines: &[BackupLine],
) -> Vec<String> {
    let kept = || lines.iter().filter(|line| line.subject == name && line.made_ms.is_some());
    let at = |friend: &&str| {
        let newest = kept().find(|line| line.friend == *friend).and_then(|line| line.made_ms).map(local_time);
        let deleted = if versioned.contains(friend) { "deleted" } else { "deleted for good" };
        match (change, newest) {
            (BackupChange::Repair, _) => format!(
                "What is damaged among the backups of {name} at {friend} is deleted, and what {name} still has is sent \
                 again. Older backups keep all that is intact."
            ),
            (BackupChange::ForgetBefore(time), _) => format!(
                "The backups of {name} at {friend} from before {} are {deleted}, except the newest one.",
                local_time(time)
            ),
            (BackupChange::ForgetAll, Some(newest)) => {
                format!("All backups of {name} at {friend} are {deleted}; the last one is from {newest}.")
            }
            (BackupChange::ForgetAll, None) => format!(
                "This home knows of no complete backup of {name} at {friend}. Whatever is there under that name is \
                 {deleted}."
            ),
        }
    };

    let others: Vec<&str> =
        kept().map(|line| line.friend.as_str()).filter(|other| !friends.contains(other)).collect();
    let elsewhere = match others[..] {
        [] => format!("No other place or friend has a backup of {name}."),
        _ => format!("The backups at {} are not touched.", thermidor_api::format::listed(&others)),
    };
    friends.iter().map(at).chain([elsewhere]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::backup::BackupRecord;

    #[test]
    fn a_person_is_told_whether_the_last_backups_of_a_service_go() {
        let record = BackupRecord { made: Some(1), ..BackupRecord::default() };
        let pairs = [("films", "alpes"), ("films", "plaine"), ("mail", "lac")];
        let lines = pairs.map(|(name, friend)| BackupLine::of(name, friend, &record, None));
        let sentences = |friends| losses("films", friends, &[], BackupChange::ForgetAll, &lines);
        let one = sentences(&["alpes"]);
        assert!(
            one[0].starts_with("All backups of films at alpes are deleted for good; the last one is from 19")
        );
        assert_eq!(one[1], "The backups at plaine are not touched.");
        assert_eq!(sentences(&["alpes", "plaine"])[2], "No other place or friend has a backup of films.");
        assert!(sentences(&["lac"])[0].contains("knows of no complete backup of films at lac"));
    }
}
