//! `thermidor volume check`: compares a volume's replicas, shows the progress, and reports whether they are identical.
//! `failed_volume` has what it does if the last replica has failed.

use super::failed_volume;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};
use thermidor_api::scrub::{ScrubStatus, StartedCheck};
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::{RadiatorName, VolumeName};

/// How often the progress is read.
const LOOK: Duration = Duration::from_millis(500);
/// How long a comparison may make no progress before the user is told why.
const STILL: Duration = Duration::from_secs(10);

pub fn main(
    paths: &Paths,
    volume: &VolumeName,
    on: Option<RadiatorName>,
    accept_loss: bool,
) -> Result<(), CommandError> {
    let asked = request::CheckVolume { volume: volume.clone(), on: on.clone(), accept_loss };
    let started: StartedCheck = client::ask(paths, asked)?;
    match started {
        StartedCheck::Pass(pass) => compare(paths, volume, pass),
        StartedCheck::Failed { node, radiator } => {
            failed_volume::check(paths, volume, node, &radiator, on.is_some())
        }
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
    let (mut done, mut moved, mut told) = (None, Instant::now(), false);
    let on_terminal = std::io::stderr().is_terminal();
    loop {
        let home: HomeStatus = client::ask(paths, request::Status)?;
        let line = home.volumes.into_iter().find(|v| v.name == volume.as_str());
        let line = line.ok_or_else(|| CommandError::new(format!("volume {volume} was deleted")))?;
        if let Some(checked) = line.check.filter(|checked| checked.pass >= pass) {
            if checked.pass > pass || !checked.running {
                return Ok(checked);
            }
            if done != Some(checked.done) {
                (done, moved) = (Some(checked.done), Instant::now());
                if on_terminal {
                    eprint!("\r{}  ", checked.progress());
                    let _ = std::io::stderr().flush();
                }
            }
        }
        if moved.elapsed() > STILL && !told {
            told = true;
            eprintln!(
                "No progress at the moment: a replica is resyncing, or the service is moving. See \
                 `thermidor volume ls`."
            );
        }
        std::thread::sleep(LOOK);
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
    let mut words = checked.differences.clone();
    if !checked.left_out.is_empty() {
        words.push(format!(
            "not compared, because it was not in sync all the time: {}",
            checked.left_out.join(", ")
        ));
    }
    Err(CommandError::new(format!("{volume}: {}{fixed}", words.join("\n  "))))
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert!(refused.exit == 1 && refused.text.contains("bureau") && refused.text.contains("repaired"));
        checked.left_out.clear();
        checked.differences.push("MiB 5 differs".into());
        assert!(verdict(&volume, &checked).unwrap_err().text.contains("MiB 5 differs"));
    }
}
