//! `thermidor rescue` and `thermidor resume`: a home goes on without its majority, or beside a thief's copy of it.

use crate::arguments::{refused, runtime};
use crate::backups::restore::mail_devices::before_loss;
use crate::console::question::ensure_confirmed;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use thermidor_api::events::Wording;
use thermidor_api::{CommandError, client, leader_contact, refusal, request};
use thermidor_host::paths::Paths;
use thermidor_model::VolumeName;
use thermidor_model::event::MemberEvent;
use thermidor_model::name::HomeName;
use thermidor_model::replica::Position;
use thermidor_volume::control::{ControlError, VolumeControl};
use thermidor_volume::image::position::read_position;

/// Claims an armed tie-breaker with the daemon's code.
pub type ClaimTieBreaker = fn(&Paths) -> Result<TieOutcome, CommandError>;

/// What the claim of the tie-breaker means for a rescue.
pub enum TieOutcome {
    Won,
    /// No round is armed, or this radiator can't win it.
    NoHelp,
    /// The round may still be won once this place answers.
    Unanswered(HomeName),
}

pub fn rescue(
    paths: &Paths,
    others_are_unplugged: bool,
    yes: bool,
    claim: ClaimTieBreaker,
) -> Result<(), CommandError> {
    let tie = claim(paths)?;
    if matches!(tie, TieOutcome::Won) {
        eprintln!("This radiator has won the tie-breaker, so the home needs no rescue and loses nothing.");
        eprintln!("Next: start it with `systemctl start thermidor`, then see `thermidor status`.");
        return Ok(());
    }

    if let TieOutcome::Unanswered(place) = &tie {
        eprintln!(
            "If {place} is off or cut off, bring it back and run this again: the home may then need no rescue. After a \
             rescue, mail programs download all mail again."
        );
    }
    if let Some(question) = tie_question(&tie, others_are_unplugged, yes) {
        ensure_confirmed(&question, None)?;
    }

    let options = thermidor_raft::RescueOptions {
        data: paths.data.clone(),
        confirmed: others_are_unplugged,
        positions: replica_positions(paths),
        heard_leader_lately: leader_contact::is_recent(paths).map_err(refused)?,
    };
    let runtime = runtime()?;
    let report = match runtime.block_on(thermidor_raft::rescue(&options)) {
        Err(thermidor_raft::RescueError::Unconfirmed(others)) if others.is_empty() => {
            return Err(CommandError::new(
                "this radiator is the home's only member, so there is nothing to rescue",
            )
            .with_hint("run `systemctl start thermidor`; `journalctl -u thermidor` shows why it stopped"));
        }
        Err(e @ thermidor_raft::RescueError::Unconfirmed(_)) => {
            return Err(CommandError::new(e.to_string()).with_hint(
                "if they can be switched on again, do that and run `systemctl start thermidor` instead: the home then \
                 goes on as it was. If they are gone for good, run `thermidor rescue --others-are-unplugged`",
            ));
        }
        Err(e @ thermidor_raft::RescueError::Io(_)) => {
            return Err(refused(e).with_hint("run `systemctl stop thermidor`, then this again"));
        }
        report => report?,
    };

    runtime.block_on(stop_volumes(paths));
    refusal::forget(paths);

    print_report(&report);
    Ok(())
}

/// Prints what the rescue has kept and lost, and what to do next.
fn print_report(report: &thermidor_raft::RescueReport) {
    eprintln!("Rescued the home: this is now its only member.");
    for kept in &report.kept {
        eprintln!(
            "Only {kept} holds the latest data of some volumes: see `thermidor volume ls` and \
             `thermidor volume promote`."
        );
    }
    if !report.held.is_empty() {
        eprintln!("{}", held_text(&report.held.join(", ")));
        eprintln!(
            "The last backups from before the rescue are kept until you release them: `thermidor backup ls SERVICE` \
             marks them."
        );
    }
    if report.may_be_stale {
        eprintln!(
            "warning: this radiator knows home.yaml, the accounts and the places as they were when it last heard from \
             the home. If backups have gone to a new place since, use `thermidor recover` on a bare machine instead."
        );
    }
    for later in &report.later {
        eprintln!("warning: {}", Wording::of(&MemberEvent::LeftOut(later.clone()).into()));
    }
    if report.has_mail {
        eprintln!("warning: {}", before_loss("this radiator's replica and the last backup"));
    }
    if report.uncertain > 0 {
        eprintln!(
            "{} of the last changes were kept, although a majority may never have had them.",
            report.uncertain
        );
    }
    for (friend, there) in &report.friends {
        eprintln!(
            "Backups at {friend} continue once its admin has run `thermidor friend confirm {there}` there."
        );
    }
    eprintln!("Next: start it with `systemctl start thermidor`, then see `thermidor status`.");
}

/// Nobody is asked about a rescue that will be refused for lack of `--others-are-unplugged`.
fn tie_question(tie: &TieOutcome, others_are_unplugged: bool, yes: bool) -> Option<String> {
    let TieOutcome::Unanswered(place) = tie else { return None };
    (others_are_unplugged && !yes).then(|| format!("Rescue the home without {place}?"))
}

/// Describes what happens next to services that go on from a replica which may be old.
pub(crate) fn held_text(services: &str) -> String {
    format!(
        "Before it starts {services}, the home asks its places and friends, so connect your backup disks. A newer \
         backup is restored, and the replica's files are set aside. `thermidor status` shows if you have to decide."
    )
}

/// The volumes that have a folder here.
fn volumes(paths: &Paths) -> impl Iterator<Item = VolumeName> {
    let folders = std::fs::read_dir(paths.data.join("volumes")).into_iter().flatten().flatten();
    folders.filter_map(|folder| VolumeName::new(folder.file_name().to_str()?).ok())
}

/// Reads the position of each replica here. A replica that is left out counts as empty, so that any backup is newer.
fn replica_positions(paths: &Paths) -> BTreeMap<VolumeName, Position> {
    let mut positions = BTreeMap::new();
    for volume in volumes(paths) {
        match read_position(&paths.volume(volume.as_str())) {
            Ok(position) => {
                positions.insert(volume, position);
            }
            // A plain folder has no image.
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            Err(e) => eprintln!("warning: can't read the image of volume {volume}: {e}"),
        }
    }
    positions
}

/// Stops the volume processes, which know only the old generation: the daemon starts them again.
async fn stop_volumes(paths: &Paths) {
    for volume in volumes(paths) {
        match VolumeControl::new(&paths.run, volume.clone()).quit().await {
            Ok(()) | Err(ControlError::Absent { .. }) => {}
            Err(e) => eprintln!("warning: can't stop the process of volume {volume}, stop it by hand: {e}"),
        }
    }
}

/// Restarts the home's services although a later generation of it exists.
pub fn resume(paths: &Paths, kit_was_stolen: bool) -> Result<(), CommandError> {
    if !kit_was_stolen {
        return Err(CommandError::new(
            "this home and its newer copy would both run, and mail would be split between them",
        )
        .with_hint(
            "only if the newer copy was made by a thief with your recovery kit, run \
             `thermidor resume --kit-was-stolen`",
        ));
    }

    client::call(paths, request::Resume)?;
    eprintln!("This home's services are starting again.");
    eprintln!(
        "The thief can read every backup at your friends. Run `thermidor kit replace`, and call your friends. A friend \
         who has confirmed the thief's home accepts no backups from here until you pair again."
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rescue_asks_before_it_gives_up_on_the_tie_breaker() {
        let away = TieOutcome::Unanswered("nas".parse().unwrap());
        assert_eq!(tie_question(&away, true, false).unwrap(), "Rescue the home without nas?");
        assert_eq!(tie_question(&away, true, true), None);
        assert_eq!(tie_question(&away, false, false), None);
        assert_eq!(tie_question(&TieOutcome::NoHelp, true, false), None);
    }
}
