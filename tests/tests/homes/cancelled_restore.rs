//! A recovered home waits for its data, and a person cancels that because the friend is away. The service then starts
//! with an empty volume, which is backed up. A later restore asks which state to use, and can still restore the data
//! from before the loss.

use std::time::Duration;
use thermidor_api::states::ServiceState;
use thermidor_lab::command::until;
use thermidor_tests::homes::recovery::{
    confirm, form, in_notes, wait_for_backup, wait_until_backups_allowed,
};

#[test]
fn what_was_there_before_a_home_was_lost_is_still_what_a_restore_brings() {
    let mut home = form("cancelled", "every: 12h, retry: 5s", "lend: 64m").unwrap();
    let words = home.run_on("salon", &["kit", "print", "-o", "words"]).unwrap();
    let sum = in_notes(&home, "salon", "sha256sum /data/it").unwrap();
    home.run_on("salon", &["backup", "run"]).unwrap();
    wait_for_backup(&home, "salon", "notes").unwrap();
    wait_for_backup(&home, "salon", "home-itself").unwrap();
    home.lab.radiator("salon").unwrap().power_off().unwrap();

    // Recover the home on a new machine.
    let friend = home.lab.radiator("chalet").unwrap().address().to_string();
    let listen = home.listener("neuf").unwrap();
    let paper = home.lab.radiator("neuf").unwrap().dir().join("paper");
    std::fs::write(&paper, words).unwrap();
    let paper = paper.to_str().unwrap();
    let recover =
        ["recover", "--yes", "--kit", paper, "--friend", &friend, "--radiator", "salon", "--listen", &listen];
    home.run_on("neuf", &[&recover[..], &["--others-are-unplugged"]].concat()).unwrap();

    // The friend goes away, and a person cancels the restore.
    home.lab.radiator("chalet").unwrap().power_off().unwrap();
    home.start_units("neuf", true).unwrap();
    home.switch_to("neuf");
    home.wait(60, "the recovered home", |s| s.leader.is_some()).unwrap();
    home.run_on("neuf", &["restore", "notes", "--yes", "--cancel"]).unwrap();
    home.wait(120, "the notes to run", |s| s.service("notes").is_some_and(|n| n.state == ServiceState::Runs))
        .unwrap();

    home.lab.radiator("chalet").unwrap().power_on().unwrap();
    home.lab.radiator("chalet").unwrap().engine_ready().unwrap();
    confirm(&home, 2).unwrap();
    wait_until_backups_allowed(&home).unwrap();

    // With the friend back, a restore offers the state from before the loss.
    let refusal = home.expect_refusal_on("neuf", &["restore", "notes", "--yes"]).unwrap();
    let named: Vec<&str> = refusal.split("--snapshot ").skip(1).filter_map(|rest| rest.get(..8)).collect();
    assert!(refusal.contains("started empty after the home was lost") && named.len() >= 2, "{refusal}");
    home.run_on("neuf", &["restore", "notes", "--yes", "--snapshot", named[0]]).unwrap();

    let mut now = String::new();
    let same = until(Duration::from_secs(60), "the notes of before", || {
        std::thread::sleep(Duration::from_millis(500));
        now = in_notes(&home, "neuf", "sha256sum /data/it").unwrap_or_default();
        Ok((now == sum).then_some(()))
    });
    assert!(same.is_ok(), "restored: {now}, before the home was lost: {sum}");
}
