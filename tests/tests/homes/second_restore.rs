//! A service is restored, removed from home.yaml for a while, added again, and restored a second time. The files that
//! the first restore replaced are kept until a person decides about them.

use anyhow::Result;
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_tests::homes::recovery::{form, in_notes, wait_for_backup};

const WITHOUT_NOTES: &str = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\n";

/// Damages the notes and restores them; then they must equal the backup.
fn spoil_and_restore(home: &Home, sum: &str) -> Result<()> {
    in_notes(home, "salon", "echo spoilt > /data/it; sync -f /data")?;
    home.run_on("salon", &["restore", "notes", "--yes"])?;
    until(Duration::from_secs(40), "the restored notes", || {
        std::thread::sleep(Duration::from_millis(500));
        Ok(in_notes(home, "salon", "sha256sum /data/it").is_ok_and(|now| now == sum).then_some(()))
    })?;
    Ok(())
}

#[test]
fn a_second_restore_brings_the_files_as_the_first_one_did() {
    let home = form("second-restore", "every: 12h, retry: 5s", "lend: 64m").unwrap();
    let sum = in_notes(&home, "salon", "sha256sum /data/it").unwrap();
    home.run_on("salon", &["backup", "run", "notes"]).unwrap();
    wait_for_backup(&home, "salon", "notes").unwrap();
    spoil_and_restore(&home, &sum).expect("the first restore");

    let yaml = std::fs::read_to_string(home.lab.radiator("salon").unwrap().dir().join("home.yaml")).unwrap();
    home.apply(WITHOUT_NOTES).unwrap();
    home.wait(60, "the notes to be gone", |s| s.service("notes").is_none()).unwrap();
    home.apply(&yaml).unwrap();
    home.wait(120, "the notes to run", |s| s.runs_on("notes").is_some()).unwrap();
    spoil_and_restore(&home, &sum).expect("the second restore");

    // No container sees what is set aside.
    let salon = home.lab.radiator("salon").unwrap();
    let aside = salon.paths().unwrap().volume("notes").join("mnt/.thermidor-before").display().to_string();
    let both =
        salon.run("cat", &[&format!("{aside}/it"), &format!("{aside}/.thermidor-earlier/it")]).unwrap();
    assert_eq!(both.trim(), "spoilt\nspoilt");

    home.run_on("salon", &["restore", "notes", "--yes", "--keep"]).unwrap();
    assert_eq!(salon.run("ls", &["-A", &aside]).unwrap().trim(), "it", "the earlier set stays");
}
