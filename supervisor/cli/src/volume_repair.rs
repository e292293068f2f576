//! `thermidor volume repair`: has a volume's file system checked in full, and waits for the result.

use std::time::Duration;
use thermidor_api::repair::{checked_text, damage_problem, snapshot_problem};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::VolumeName;
use thermidor_volume::health::{Damage, FullCheck};

const POLL: Duration = Duration::from_millis(500);

pub fn main(paths: &Paths, volume: &VolumeName, accept_loss: bool) -> Result<(), CommandError> {
    let ask = |begin| client::ask(paths, request::RepairVolume { volume: volume.clone(), begin });
    let place = ask(Some(FullCheck { accept_loss }))?.map(|begun| begun.radiator);
    eprintln!(
        "Checking the file system of {volume}; its service is stopped meanwhile. Ctrl-C does not stop the check."
    );
    loop {
        std::thread::sleep(POLL);
        let Some(now) = ask(None)? else { continue };
        let is_there = place.as_ref() == Some(&now.radiator);
        match (&now.health.damage, now.health.checked, &now.lost_and_found) {
            (Some(damage @ Damage::Unrepaired(_)), ..) => {
                return Err(damage_problem(volume, &now.service, damage).into());
            }
            (Some(_), ..) | (.., None) if is_there => {}
            (None, Some(checked), Some(found)) => {
                println!("{}", checked_text(volume, checked));
                if found.entries > 0 {
                    let (path, count) = (found.path.display(), found.entries);
                    println!(
                        "Files and folders that have lost their names: {count}, in {path} on {}",
                        now.radiator
                    );
                }
                snapshot_problem(volume, &now.radiator, &now.health).inspect(|it| eprintln!("note: {it}"));
                return Ok(());
            }
            _ => {
                let text =
                    format!("the check was interrupted, and {} has started on {}", now.service, now.radiator);
                return Err(CommandError::new(text).with_hint("run this command again"));
            }
        }
    }
}
