//! 10,000 messages of ten languages arrive while mail moves and loses its power, with filter and signing on. isync
//! follows the mailbox meanwhile, and its copy is compared with what was sent. `SEED` and `MESSAGES` change them.

use anyhow::{Result, anyhow};
use std::time::Duration;
use thermidor_lab::command::output;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::provider::{ProviderHome, TestSteps, finish};
use thermidor_tests::setting;

/// Moves and pulled plugs in turn, evenly spread over the messages.
const FAULTS: usize = 8;
const DISK_MIB: u64 = 4096;
const SEND_TIMEOUT_S: u64 = 2400;

/// Returns the number of messages that have been accepted so far.
fn accepted(home: &ProviderHome) -> usize {
    let count = output(home.home.lab.client("cat").arg("/run/internet/accepted"));
    count.ok().and_then(|count| count.parse().ok()).unwrap_or_default()
}

fn cause_fault(home: &ProviderHome, number: usize) -> Result<()> {
    std::thread::scope(|scope| {
        // The fault may break this run off. The next one must go on from there.
        scope.spawn(|| {
            if let Err(error) = output(&mut home.client_command("many.py", &["fetch"], 240)) {
                println!("  isync was interrupted: {}", error.to_string().lines().last().unwrap_or_default());
            }
        });
        if number.is_multiple_of(2) { home.pull_plug() } else { home.move_mail() }
    })
}

fn wait_for_empty_queue(home: &ProviderHome) -> Result<()> {
    eventually("an empty queue", || {
        let queue: serde_json::Value =
            serde_json::from_str(&home.run(&["mail", "queue", "ls", "-o", "json"], "")?)?;
        anyhow::ensure!(queue["items"].as_array().is_some_and(Vec::is_empty), "messages wait");
        Ok(())
    })
}

#[test]
fn no_message_is_lost_doubled_or_changed() -> Result<()> {
    let seed = setting("SEED", 1_u64)?.to_string();
    let count = setting("MESSAGES", 10_000_usize)?;
    let home = &ProviderHome::form("many", Some(DISK_MIB))?;
    home.set_up("example.org", &[])?;
    home.add_paul()?;
    home.client("evening.py", &["certificate"])?;
    home.client("evening.py", &["signs", "the first one"])?;

    let mut steps = TestSteps::of(home);
    let mut send = home.client_command("many.py", &["send", &seed, &count.to_string()], SEND_TIMEOUT_S);
    std::thread::scope(|scope| {
        let sender = scope.spawn(|| finish(&mut send, ""));
        for number in 1..=FAULTS {
            while !sender.is_finished() && accepted(home) < count * number / (FAULTS + 1) {
                std::thread::sleep(Duration::from_millis(500));
            }
            steps.take(&format!("fault {number}, after {} messages", accepted(home)), || {
                cause_fault(home, number)
            });
        }
        steps.take("the last messages", || sender.join().map_err(|_| anyhow!("the sender panicked"))?);
    });

    steps.take("their delivery", || wait_for_empty_queue(home));
    steps.take("isync", || home.client("many.py", &["fetch"]));
    steps.take("the comparison", || home.client("many.py", &["compare", &seed]));
    steps.end()
}
