//! `thermidor volume check`: compares a volume's replicas, shows the progress, and reports whether they are identical.

use crate::standard_streams::write_progress;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};
use thermidor_api::scrub::{ScrubStatus, StartedCheck};
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::scrub::offset_text;
use thermidor_model::{NodeId, RadiatorName, VolumeName};
use thermidor_volume::image_check::{CheckStage, ImageCheck};

/// How often the progress is read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a comparison may make no progress before the user is told why.
const STALL_WARNING_DELAY: Duration = Duration::from_secs(10);

pub fn main(
    paths: &Paths,
    volume: &VolumeName,
    on: Option<RadiatorName>,
    accept_loss: bool,
) -> Result<(), CommandError> {
    let check = request::CheckVolume { volume: volume.clone(), on: on.clone(), accept_loss };
    let started: StartedCheck = client::call(paths, check)?;
    match started {
        StartedCheck::Pass(pass) => compare(paths, volume, pass),
        StartedCheck::Failed { node, radiator } => check_failed(paths, volume, node, &radiator, on.is_some()),
    }
}

/// Waits until the comparison has ended; fails if the replicas still differ.
fn compare(paths: &Paths, volume: &VolumeName, pass: u64) -> Result<(), CommandError> {
    eprintln!(
        "Comparing the replicas of {volume}. Ctrl-C does not stop it; `thermidor volume show {volume}` shows the \
         progress."
    );
    let checked = wait(paths, volume, pass)?;
    for repair in checked.repairs.iter().rev().take(checked.repaired as usize).rev() {
        println!("{repair}");
    }
    verdict(volume, &checked)
}

fn wait(paths: &Paths, volume: &VolumeName, pass: u64) -> Result<ScrubStatus, CommandError> {
    let mut done = None;
    let mut last_progress = Instant::now();
    let mut has_warned = false;
    let on_terminal = std::io::stderr().is_terminal();

    loop {
        let home: HomeStatus = client::call(paths, request::Status)?;
        let line = home.volumes.into_iter().find(|v| v.name == volume.as_str());
        let line = line.ok_or_else(|| CommandError::new(format!("volume {volume} was deleted")))?;
        if let Some(checked) = line.check.filter(|checked| checked.pass >= pass) {
            if checked.pass > pass || !checked.running {
                return Ok(checked);
            }
            if done != Some(checked.done) {
                done = Some(checked.done);
                last_progress = Instant::now();
                if on_terminal {
                    write_progress(&format!("\r{}  ", checked.progress()));
                    let _ = std::io::stderr().flush();
                }
            }
        }

        if last_progress.elapsed() > STALL_WARNING_DELAY && !has_warned {
            has_warned = true;
            eprintln!(
                "No progress at the moment: a replica is resyncing, or the service is moving. See \
                 `thermidor volume ls`."
            );
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn verdict(volume: &VolumeName, checked: &ScrubStatus) -> Result<(), CommandError> {
    let fixed = match checked.repaired {
        0 => String::new(),
        1 => "; 1 damaged extent was repaired".into(),
        n => format!("; {n} damaged extents were repaired"),
    };
    if checked.all_identical() {
        println!("{volume}: all replicas are identical{fixed}");
        return Ok(());
    }

    let mut problems = checked.differences.clone();
    if !checked.left_out.is_empty() {
        problems.push(format!(
            "not compared, because it was not in sync all the time: {}",
            checked.left_out.join(", ")
        ));
    }
    Err(CommandError::new(format!("{volume}: {}{fixed}", problems.join("\n  "))))
}

/// `thermidor volume check` for a volume whose last replica has failed: waits until the replica is read, and says
/// whether it is used again, or what is lost and how a person accepts that. Fails if the replica is not used again.
/// `is_chosen` means that a person has named the radiator.
fn check_failed(
    paths: &Paths,
    volume: &VolumeName,
    node: NodeId,
    radiator: &str,
    is_chosen: bool,
) -> Result<(), CommandError> {
    eprintln!(
        "The replica of {volume} on {radiator} has failed, and no other one has all data. Reading it; Ctrl-C does not \
         stop that."
    );

    let on_terminal = std::io::stderr().is_terminal();
    let checked = loop {
        let poll = request::ImageCheck { volume: volume.clone(), node };
        let checked: ImageCheck = client::call(paths, poll)?;
        if !checked.is_running() {
            break checked;
        }
        if on_terminal && checked.total > 0 {
            write_progress(&format!("\r{} of {}  ", offset_text(checked.done), checked.total));
            let _ = std::io::stderr().flush();
        }
        std::thread::sleep(POLL_INTERVAL);
    };

    if on_terminal {
        eprintln!();
    }
    println!("{}", failed_verdict(volume, radiator, is_chosen, &checked)?);
    Ok(())
}

/// Returns the message for a replica that is used again, or else an error that names the command that helps.
fn failed_verdict(
    volume: &VolumeName,
    radiator: &str,
    is_chosen: bool,
    checked: &ImageCheck,
) -> Result<String, CommandError> {
    let losses = checked.losses().join("\n  ");
    let older = format!(
        "If other radiators have older replicas, `thermidor volume show {volume}` lists them, and `thermidor volume \
         promote` continues with one"
    );

    match &checked.stage {
        CheckStage::Used if losses.is_empty() => {
            Ok(format!("{volume}: all of it can be read on {radiator}, so its service starts again"))
        }
        CheckStage::Used => {
            Ok(format!("{volume} is used again on {radiator}, although this is lost:\n  {losses}"))
        }
        CheckStage::Lossy => {
            let on = if is_chosen { format!(" --on {radiator}") } else { String::new() };
            Err(CommandError::new(format!("{volume} is damaged on {radiator}:\n  {losses}")).with_hint(format!(
                "`thermidor volume check {volume}{on} --accept-loss` uses the rest. Files in the lost parts then give \
                 errors or have wrong data: `thermidor restore SERVICE --path {volume}/FILE` brings one back from a \
                 backup. {older}"
            )))
        }
        CheckStage::Failed(reason) => Err(CommandError::new(format!(
            "{volume} can't be used on {radiator}: {reason}"
        ))
        .with_hint(format!(
            "once that is fixed, run this again; `dmesg` on {radiator} shows errors of the disk. {older}"
        ))),
        CheckStage::Reading => Err(CommandError::new(format!("the check of {volume} has not ended"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_volume::image_check::{Loss, LostPart};

    #[test]
    fn only_identical_replicas_are_a_success() {
        let volume = VolumeName::new("box").unwrap();
        let mut checked = ScrubStatus {
            pass: 1,
            running: false,
            asked: false,
            done: 8,
            of: 8,
            began_ms: 0,
            ended_ms: 1,
            left_out: vec![],
            repaired: 1,
            repaired_ever: 1,
            repairs: vec![],
            differences: vec![],
        };
        assert_eq!(verdict(&volume, &checked), Ok(()));
        checked.left_out.push("bureau".into());
        let refused = verdict(&volume, &checked).unwrap_err();
        assert!(
            refused.exit == 1
                && refused.to_string().contains("bureau")
                && refused.to_string().contains("repaired")
        );
        checked.left_out.clear();
        checked.differences.push("MiB 5 differs".into());
        assert!(verdict(&volume, &checked).unwrap_err().to_string().contains("MiB 5 differs"));
    }

    #[test]
    fn a_loss_is_an_error_with_the_command_that_accepts_it() {
        let volume = VolumeName::new("box").unwrap();
        let mut checked = ImageCheck { stage: CheckStage::Used, ..ImageCheck::default() };
        let said = |checked: &ImageCheck, is_chosen| failed_verdict(&volume, "salon", is_chosen, checked);
        assert!(said(&checked, false).unwrap().contains("all of it can be read on salon"));
        checked.lost.push(LostPart { first: 3, last: 3, loss: Loss::Unreadable });
        assert!(said(&checked, false).unwrap().contains("MiB 3: the disk can't read all of it"));
        checked.stage = CheckStage::Lossy;
        let refused = said(&checked, false).unwrap_err();
        assert!(refused.exit == 1 && refused.to_string().contains("MiB 3"), "{refused:?}");
        assert!(refused.hint.unwrap().contains("`thermidor volume check box --accept-loss`"));
        let refused = said(&checked, true).unwrap_err();
        assert!(refused.hint.unwrap().contains("`thermidor volume check box --on salon --accept-loss`"));
        checked.stage = CheckStage::Failed("the image is missing".into());
        assert!(said(&checked, false).unwrap_err().to_string().contains("the image is missing"));
    }
}
