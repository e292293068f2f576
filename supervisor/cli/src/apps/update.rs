//! `thermidor update`: shows what is newer, asks, and follows the update, which the daemons carry out.

use crate::arguments::duration_s;
use crate::backups::restore;
use crate::console::output::{Format, Output, local_time, print, print_line, table};
use crate::console::question::{confirmed, ensure_confirmed};
use clap::Args;
use std::time::{Duration, Instant};
use thermidor_api::states::UpdateState;
use thermidor_api::status::VERSION;
use thermidor_api::updates::{Begin, Cancel, Check, Order, Show, UpdateLine, UpdateOffer};
use thermidor_api::{CommandError, client, request};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::app_data::needs_import;
use thermidor_model::update::{UPDATE_LIMIT_MAX_S, UpdateOptions, UpdateOrder};
use thermidor_model::way_back::WayBack;
use thermidor_model::{ServiceName, State};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long the daemon may be away while an update is followed.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// Name of the app or service; all of them if omitted.
    app: Option<ServiceName>,
    /// Show what is newer, and change nothing.
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    limits: UpdateLimits,
    /// End the update that is under way; the version that the home has now stays.
    #[arg(long, requires = "app", conflicts_with = "check")]
    cancel: bool,
    /// Go back to the version and the data from before the last update, for up to a week. What was written since is set aside.
    #[arg(long, requires = "app", conflicts_with_all = ["check", "cancel"])]
    undo: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

const WAIT_DEFAULT: &str = "1m";
const TIMEOUT_DEFAULT: &str = "10m";

#[derive(Debug, Args)]
pub struct UpdateLimits {
    /// How long the new version must stay healthy.
    #[arg(long, value_name = "DURATION", default_value = WAIT_DEFAULT)]
    wait: String,
    /// How long the new version may take to become healthy.
    #[arg(long, value_name = "DURATION", default_value = TIMEOUT_DEFAULT)]
    timeout: String,
    /// Do not back up before the update, which can then be undone for at most a day.
    #[arg(long)]
    pub no_backup: bool,
}

impl Default for UpdateLimits {
    fn default() -> Self {
        Self { wait: WAIT_DEFAULT.into(), timeout: TIMEOUT_DEFAULT.into(), no_backup: false }
    }
}

impl UpdateLimits {
    /// Returns `--wait` and `--timeout` in seconds.
    pub fn seconds(&self) -> Result<(u64, u64), CommandError> {
        Ok((limit_s(&self.wait)?, limit_s(&self.timeout)?))
    }

    pub fn promise(&self) -> String {
        format!(
            "It must then become healthy within {} and stay so for {}. Otherwise it goes back to the snapshot, unless \
             clients have written to it.",
            self.timeout, self.wait
        )
    }
}

pub fn main(paths: &Paths, args: &UpdateArgs) -> Result<(), CommandError> {
    let format = args.output.format;
    let mut offers = Vec::new();
    let mut ends = Vec::new();
    let done = match args.app.clone() {
        Some(service) if args.undo => undo(paths, &service, args.yes, &mut ends),
        Some(service) if args.cancel => {
            client::call(paths, request::Update(Cancel { service })).map(|line| {
                eprintln!("{}.", line.text);
                ends.push(line);
            })
        }
        _ => {
            let limits = args.limits.seconds()?;
            let check = Check { service: args.app.clone(), skips_backup: args.limits.no_backup };
            offers = client::wait_for(paths, request::Update(check))?;
            match format {
                Format::Table => print_line(&offers_text(&offers)),
                _ if !args.check && !args.yes => eprintln!("{}", offers_text(&offers)),
                _ => {}
            }
            update_all(paths, args, limits, &offers, &mut ends)
        }
    };

    if format != Format::Table {
        print(&serde_json::json!({ "version": VERSION, "items": offers, "updates": ends }), format)?;
    }
    done
}

fn limit_s(text: &str) -> Result<u64, CommandError> {
    let seconds = duration_s(text)?;
    if seconds > UPDATE_LIMIT_MAX_S {
        let text = format!("`{text}` is too long: a snapshot does not last for ever");
        return Err(CommandError::new(text).with_hint(format!("give at most {}h", UPDATE_LIMIT_MAX_S / 3600)));
    }
    Ok(seconds)
}

fn offers_text(offers: &[UpdateOffer]) -> String {
    // A digest is shortened as Docker shortens an id.
    let short =
        |digest: &str| digest.strip_prefix("sha256:").map(|hex| hex.chars().take(12).collect::<String>());
    let mut rows = Vec::new();
    for offer in offers {
        for (part, change) in &offer.changes {
            let name = format!("{} {part}", offer.service).trim_end().to_owned();
            let old = change.old.as_deref().and_then(short).unwrap_or_else(|| "-".into());
            rows.push([
                name,
                change.image.clone(),
                old,
                short(&change.new).unwrap_or_else(|| "built again".into()),
            ]);
        }
    }

    let failed_count = offers.iter().filter(|offer| !offer.errors.is_empty()).count();
    let summary = if !rows.is_empty() {
        table(["NAME", "IMAGE", "RUNS", "NEWEST"], rows)
    } else if failed_count == 0 {
        "No newer version was found.".to_owned()
    } else if failed_count == offers.len() {
        "The check for newer versions failed.".to_owned()
    } else {
        "Not all could be checked; the others have no newer version.".to_owned()
    };

    let mut lines = vec![summary];
    for offer in offers {
        lines.extend(offer.notes.iter().map(|note| format!("{}: {note}", offer.service)));
        lines.extend(offer.errors.iter().map(|error| format!("! {}: {error}", offer.service)));
    }
    lines.join("\n")
}

/// Updates the services one after another. A service whose check had an error is left out entirely, because its
/// parts may need one another's versions.
fn update_all(
    paths: &Paths,
    args: &UpdateArgs,
    (wait_s, timeout_s): (u64, u64),
    offers: &[UpdateOffer],
    ends: &mut Vec<UpdateLine>,
) -> Result<(), CommandError> {
    let with_errors = offers.iter().filter(|offer| !offer.errors.is_empty());
    let mut failed: Vec<String> = with_errors.map(|offer| offer.service.to_string()).collect();

    let due: Vec<_> =
        offers.iter().filter(|o| !args.check && o.errors.is_empty() && !o.changes.is_empty()).collect();
    if !due.is_empty() {
        eprintln!("Each one stops for a snapshot. {}", args.limits.promise());
        if !args.yes && !confirmed("Update?")? {
            return Err(CommandError::new("nothing was updated").with_hint("answer `y`, or give `--yes`"));
        }
    }

    for UpdateOffer { service, changes, .. } in due {
        let options = UpdateOptions { changes: changes.clone(), wait_s, timeout_s };
        let begun = client::call(paths, request::Update(Begin { service: service.clone(), options }))?;
        if args.limits.no_backup {
            send_order(paths, service, UpdateOrder::SkipBackup)?;
        }
        let end = follow(paths, service, begun)?;
        if !end.is_good() {
            failed.push(service.to_string());
        }
        ends.push(end);
    }

    if failed.is_empty() {
        return Ok(());
    }
    let what = if args.check { "can't be updated now" } else { "could not be updated" };
    Err(CommandError::new(format!("{} {what}", failed.join(", "))))
}

fn undo(
    paths: &Paths,
    service: &ServiceName,
    yes: bool,
    ends: &mut Vec<UpdateLine>,
) -> Result<(), CommandError> {
    // Nobody is asked about what is refused anyway.
    let state: State = client::call(paths, request::State)?;
    let way = state.updates.get(service).and_then(|update| update.way_back(unix_ms()));
    if matches!(way, Some(WayBack::Backup(_))) {
        restore::mention_undecided(&state, service);
    }

    if !yes
        && let Some(way) = way
        && !state.is_restoring(service)
    {
        eprintln!("{}", consequence(service, way));
        if state.updates[service].to_undo().former().is_some() {
            eprintln!(
                "Its ports, variables and other settings go back too, also those that you have changed since."
            );
        }
        ensure_confirmed("Go back?", Some("answer `y`, or give `--yes`"))?;
    }

    let begun = send_order(paths, service, UpdateOrder::Undo)?;
    let mut end = follow_order(paths, service, begun)?;
    if end.as_ref().is_some_and(|line| line.state == UpdateState::GoingBack) {
        restore::follow_whole(paths, service, &state)?;
        end = client::call(paths, request::Update(Show { service: service.clone() }))?;
    }

    let has_failed = end.as_ref().is_some_and(|line| !line.has_gone_back());
    ends.extend(end);
    if has_failed { Err(CommandError::new(format!("{service} could not go back"))) } else { Ok(()) }
}

fn consequence(service: &ServiceName, way: WayBack<'_>) -> String {
    let target = match way {
        WayBack::Image => return format!("{service} goes back to its former image, and keeps all its data."),
        WayBack::Snapshot => "the version and the data from before its update".to_owned(),
        WayBack::Backup(backup) => {
            format!(
                "the version and the data of its backup of {}, from before its update",
                local_time(backup.made_ms)
            )
        }
    };
    format!("{service} goes back to {target}. What was written since is set aside.")
}

/// Returns the service's update, as it is afterwards.
pub fn send_order(
    paths: &Paths,
    service: &ServiceName,
    order: UpdateOrder,
) -> Result<Option<UpdateLine>, CommandError> {
    client::call(paths, request::Update(Order { service: service.clone(), order }))
}

/// Follows the update that [`send_order`] has returned. Returns `None` if the update waits for another command.
pub fn follow_order(
    paths: &Paths,
    service: &ServiceName,
    line: Option<UpdateLine>,
) -> Result<Option<UpdateLine>, CommandError> {
    let line =
        line.ok_or_else(|| CommandError::new(format!("the update of {service} is no longer known")))?;
    let state: State = client::call(paths, request::State)?;
    if state.overrides.stopped.contains(service) {
        eprintln!("{}. This goes on after `thermidor service start {service}`.", line.text);
    } else if needs_import(&state.awaited_contents(service)) {
        eprintln!("{}. This goes on after `thermidor import {service}`.", line.text);
    } else {
        return follow(paths, service, line).map(Some);
    }
    Ok(None)
}

/// Prints each stage, and returns the last one.
fn follow(paths: &Paths, service: &ServiceName, mut line: UpdateLine) -> Result<UpdateLine, CommandError> {
    eprintln!("{}.{}", line.text, if line.over { "" } else { " This goes on if the command is ended." });
    let mut last_response = Instant::now();
    while !line.over {
        std::thread::sleep(POLL_INTERVAL);
        match client::call(paths, request::Update(Show { service: service.clone() })) {
            Ok(Some(now)) if now.number == line.number => {
                if now.text != line.text {
                    eprintln!("{}.", now.text);
                }
                line = now;
                last_response = Instant::now();
            }
            // A daemon that has just started may not know the latest state.
            _ if last_response.elapsed() < DAEMON_TIMEOUT => {}
            lost => {
                let reason = lost.map_or_else(|e| e.text, |_| "it is no longer known".to_owned());
                let error = CommandError::new(format!("can't follow the update of {service}: {reason}"));
                return Err(error.with_hint("`thermidor events` shows how it ends"));
            }
        }
    }
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::mail;
    use thermidor_model::update::VersionChange;

    #[test]
    fn the_offer_names_each_part_with_both_versions_and_what_is_in_the_way() {
        let digest = |digit: &str| format!("sha256:{}", digit.repeat(64));
        let change = VersionChange { image: "db:1".into(), old: Some(digest("a")), new: digest("b") };
        let offer = UpdateOffer {
            service: mail(),
            changes: [("db".to_owned(), change)].into(),
            notes: vec![],
            errors: vec!["it runs nowhere".into()],
        };
        let text = offers_text(&[offer]).split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(
            text,
            "NAME IMAGE RUNS NEWEST mail db db:1 aaaaaaaaaaaa bbbbbbbbbbbb ! mail: it runs nowhere"
        );
        assert_eq!(offers_text(&[]), "No newer version was found.");
    }

    #[test]
    fn a_check_that_failed_does_not_say_that_nothing_is_newer() {
        let offer = |errors| UpdateOffer { service: mail(), changes: [].into(), notes: vec![], errors };
        let failed = || offer(vec!["no answer".into()]);
        assert_eq!(offers_text(&[failed()]), "The check for newer versions failed.\n! mail: no answer");
        assert!(offers_text(&[failed(), offer(vec![])]).starts_with("Not all could be checked"));
    }

    #[test]
    fn a_limit_that_outlasts_a_snapshot_is_refused() {
        assert_eq!(limit_s("6h"), Ok(UPDATE_LIMIT_MAX_S));
        assert_eq!(limit_s("1d").unwrap_err().hint.as_deref(), Some("give at most 6h"));
    }
}
