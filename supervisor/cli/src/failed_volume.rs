//! `thermidor volume check` for a volume whose last replica has failed: waits until the replica is read, and says
//! whether it is used again, or what is lost and how a person accepts that.

use std::io::{IsTerminal, Write};
use std::time::Duration;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::scrub::offset_text;
use thermidor_model::{NodeId, VolumeName};
use thermidor_volume::image_check::{CheckStage, ImageCheck};

/// How often the progress is read.
const LOOK: Duration = Duration::from_millis(500);

/// Waits for the result; fails if the replica is not used again. `is_chosen`: a person has named the radiator.
pub fn check(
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
        let asked = request::ImageCheck { volume: volume.clone(), node };
        let checked: ImageCheck = client::ask(paths, asked)?;
        if !checked.is_running() {
            break checked;
        }
        if on_terminal && checked.of > 0 {
            eprint!("\r{} of {}  ", offset_text(checked.done), checked.of);
            let _ = std::io::stderr().flush();
        }
        std::thread::sleep(LOOK);
    };
    if on_terminal {
        eprintln!();
    }
    println!("{}", verdict(volume, radiator, is_chosen, &checked)?);
    Ok(())
}

/// The result, or the error with the command that helps.
fn verdict(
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
        CheckStage::Failed(why) => {
            Err(CommandError::new(format!("{volume} can't be used on {radiator}: {why}")).with_hint(format!(
                "once that is fixed, run this again; `dmesg` on {radiator} shows errors of the disk. {older}"
            )))
        }
        CheckStage::Reading => Err(CommandError::new(format!("the check of {volume} has not ended"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_volume::image_check::{Loss, LostPart};

    #[test]
    fn a_loss_is_an_error_with_the_command_that_accepts_it() {
        let volume = VolumeName::new("box").unwrap();
        let mut checked = ImageCheck { stage: CheckStage::Used, ..ImageCheck::default() };
        let said = |checked: &ImageCheck, is_chosen| verdict(&volume, "salon", is_chosen, checked);
        assert!(said(&checked, false).unwrap().contains("all of it can be read on salon"));
        checked.lost.push(LostPart { first: 3, last: 3, loss: Loss::Unreadable });
        assert!(said(&checked, false).unwrap().contains("MiB 3: the disk can't read all of it"));
        checked.stage = CheckStage::Lossy;
        let refused = said(&checked, false).unwrap_err();
        assert!(refused.exit == 1 && refused.text.contains("MiB 3"), "{refused:?}");
        assert!(refused.hint.unwrap().contains("`thermidor volume check box --accept-loss`"));
        let refused = said(&checked, true).unwrap_err();
        assert!(refused.hint.unwrap().contains("`thermidor volume check box --on salon --accept-loss`"));
        checked.stage = CheckStage::Failed("the image is missing".into());
        assert!(said(&checked, false).unwrap_err().text.contains("the image is missing"));
    }
}
