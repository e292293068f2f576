//! `thermidor volume trim`, `repair`, `promote` and `rm`.

use crate::arguments::refused;
use crate::backups::restore::mail_devices::before_loss;
use crate::console::question::ensure_confirmed;
use crate::emergencies::rescue::held_text;
use std::time::{Duration, Instant};
use thermidor_api::events::later_copies;
use thermidor_api::format::bytes;
use thermidor_api::repair::{RepairProgress, checked_text, damage_problem};
use thermidor_api::repair_losses::{losses_text, restore_advice};
use thermidor_api::status::{HomeStatus, Trimmed};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::Refusal;
use thermidor_model::kept_backups::KeepReason;
use thermidor_model::spec::unknown_name_hint;
use thermidor_model::{RadiatorName, ServiceName, State, VolumeName};
use thermidor_volume::health::{Checked, Damage, FullCheck};
use thermidor_volume::image::header::DATA_OFFSET;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long the daemon may take to have the last backup kept.
const KEEP_BACKUP_TIMEOUT: Duration = Duration::from_secs(15);

pub fn trim(paths: &Paths, volume: VolumeName) -> Result<(), CommandError> {
    let done: Trimmed = client::call(paths, request::Trim { volume: volume.clone() })?;
    eprintln!(
        "Freed what {volume} does not use: {} take no disk space now, on {} and every other replica.",
        bytes(done.bytes),
        done.radiator
    );
    Ok(())
}

pub fn promote(
    paths: &Paths,
    volume: VolumeName,
    radiator: RadiatorName,
    accept_loss: bool,
) -> Result<(), CommandError> {
    let before: Result<thermidor_model::State, _> = client::call(paths, request::State);
    if before.as_ref().is_ok_and(|state| state.mail_volumes().any(|of_mail| *of_mail == volume)) {
        eprintln!("warning: {}", before_loss(&format!("the replica on {radiator} and the last backup")));
    }
    if !accept_loss {
        return Err(CommandError::new(format!(
            "{radiator} holds an older replica of {volume}; later writes that no backup has would be lost"
        ))
        .with_hint(
            "`thermidor events` shows which radiator was in sync last: switch it on. If it is gone for good, add \
             `--accept-loss`",
        ));
    }

    let before = before?;
    client::call(paths, request::Promote { volume: volume.clone(), radiator: radiator.clone() })?;
    eprintln!("{volume} continues with the replica of {radiator}.");

    if let Some(service) = before.service_of_volume(&volume).filter(|it| before.may_have_backups(it))
        && before.node(&radiator).is_some_and(|node| !before.volumes[&volume].in_sync.contains(&node))
    {
        eprintln!("{}", held_text(service.as_str()));
    }
    if let Some(service) = before.service_of_volume(&volume) {
        let now: State = client::call(paths, request::State)?;
        let reason = KeepReason::Promotion { volume: volume.clone() };
        if let Some(kept) = now.releasable_backups(service).last().filter(|kept| kept.reason == reason) {
            eprintln!("note: {}", kept.describe(service));
        }
    }

    let later = before.node(&radiator).map(|node| before.images_with_missing_writes(&volume, node));
    if let Some(copies) = later_copies(&volume, &later.unwrap_or_default()) {
        eprintln!("It lacks later writes, but {copies}.");
        eprintln!(
            "To read them, copy that file elsewhere and mount the copy: `mount -o loop,offset={DATA_OFFSET} \
             COPY /mnt`."
        );
    }
    Ok(())
}

pub fn remove_volume(paths: &Paths, volume: VolumeName, yes: bool) -> Result<(), CommandError> {
    let home: HomeStatus = client::call(paths, request::Status)?;
    let Some(line) = home.volumes.iter().find(|v| v.name == volume.as_str()) else {
        let hint = unknown_name_hint("volume", volume.as_str(), home.volumes.iter().map(|v| v.name.as_str()));
        return Err(refused(format!("there is no volume {volume}")).with_hint(hint));
    };

    // Nobody is asked about, or told to confirm, what is refused anyway.
    let state: thermidor_model::State = client::call(paths, request::State)?;
    if let Some(reason) = state.use_of_volume(&volume) {
        return Err(Refusal::from(reason).into());
    }
    if !yes {
        let holders: Vec<String> = line.replicas.iter().map(|r| r.radiator.clone()).collect();
        if holders.is_empty() {
            eprintln!("This deletes {volume}, which has no data yet.")
        } else {
            eprintln!("This deletes {volume} and all its data on {}, for good.", holders.join(", "))
        }
        let hint = format!("`thermidor volume rm {volume} --yes` deletes it without asking");
        ensure_confirmed("Delete it?", Some(&hint))?;
    }

    client::call(paths, request::RemoveVolume { volume: volume.clone() })?;
    eprintln!("Deleted {volume}. A radiator that is off deletes its replica when it returns.");
    Ok(())
}

/// `thermidor volume repair`: has a volume's file system checked in full, and waits for the result.
pub fn repair(paths: &Paths, volume: &VolumeName, accept_loss: bool) -> Result<(), CommandError> {
    let request = |begin| client::call(paths, request::RepairVolume { volume: volume.clone(), begin });
    let place = request(Some(FullCheck { accept_loss }))?.map(|begun| begun.radiator);
    eprintln!(
        "Checking the file system of {volume}; its service is stopped meanwhile. Ctrl-C does not stop the check."
    );

    loop {
        std::thread::sleep(POLL_INTERVAL);
        let Some(now) = request(None)? else { continue };
        let is_there = place.as_ref() == Some(&now.radiator);
        match (&now.health.damage, now.health.checked, &now.lost_and_found) {
            (Some(damage @ Damage::Unrepaired(_)), ..) => {
                return Err(damage_problem(volume, &now.service, damage).into());
            }
            (Some(_), ..) | (.., None) if is_there => {}
            (None, Some(checked), Some(found)) => {
                println!("{}", checked_text(volume, checked));
                if found.entries > 0 {
                    let path = found.path.display();
                    let count = found.entries;
                    println!(
                        "Files and folders that have lost their names: {count}, in {path} on {}",
                        now.radiator
                    );
                }
                return if checked == Checked::Repaired { print_losses(paths, volume, &now) } else { Ok(()) };
            }
            _ => {
                let text =
                    format!("the check was interrupted, and {} has started on {}", now.service, now.radiator);
                return Err(CommandError::new(text).with_hint("run this command again"));
            }
        }
    }
}

/// Lists what a repair has lost, and says how to get it back.
fn print_losses(paths: &Paths, volume: &VolumeName, repaired: &RepairProgress) -> Result<(), CommandError> {
    let RepairProgress { radiator, service, health, .. } = repaired;
    let state = state_with_kept_backup(paths, volume, service)?;
    let epoch = state.volumes.get(volume).map(|record| record.epoch);
    let losses = repaired.losses.as_ref().filter(|losses| Some(losses.epoch) == epoch);

    match losses.filter(|losses| losses.count > 0) {
        Some(losses) => {
            println!("Lost by the repair: {}", losses.count);
            losses.first.iter().for_each(|file| println!("  {file}"));
            if losses.count > losses.first.len() {
                println!("{} on {radiator} lists the others.", losses.list.display());
            }
        }
        None => println!("{}.", losses_text(losses, radiator)),
    }

    match restore_advice(&state, volume, losses) {
        Some(advice) => eprintln!("{advice}."),
        None => eprintln!("The home knows of no backup of {service} from before the repair."),
    }
    if let Some(name) = health.snapshots.last() {
        eprintln!(
            "Once you miss nothing, run `thermidor volume rm-snapshot {volume} {name} --on {radiator}`."
        );
    }
    Ok(())
}

/// Returns the state once the daemon has had the last backup kept, or the wait is over. A quick repair can end sooner.
fn state_with_kept_backup(
    paths: &Paths,
    volume: &VolumeName,
    service: &ServiceName,
) -> Result<State, CommandError> {
    let began = Instant::now();
    loop {
        let state: State = client::call(paths, request::State)?;
        let epoch = state.volumes.get(volume).map_or(0, |record| record.epoch);
        let is_pending = state.needs_keeping(service, &KeepReason::Repair { volume: volume.clone(), epoch });
        if !is_pending || began.elapsed() > KEEP_BACKUP_TIMEOUT {
            return Ok(state);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
