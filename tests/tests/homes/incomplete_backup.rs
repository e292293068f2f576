//! The newest backup lacks a file that could not be read: a restore uses the newest complete backup.

use thermidor_tests::homes::recovery::{form, in_notes, wait_for_backup, wrap_restic};

/// Removes restic's right to read every file on this machine, so that a file without permissions is unreadable, as on
/// a bad disk.
const WEAKEN: &str = r#"exec setpriv --bounding-set=-dac_override,-dac_read_search "$restic" "$@""#;

#[test]
fn a_restore_takes_the_newest_backup_that_is_complete() {
    let home = form("incomplete", "every: 12h, retry: 5s", "lend: 64m").unwrap();
    home.run_on("salon", &["backup", "run", "notes"]).unwrap();
    wait_for_backup(&home, "salon", "notes").unwrap();

    let salon = home.lab.radiator("salon").unwrap();
    in_notes(&home, "salon", "echo new > /data/it; chmod 000 /data/it; sync -f /data").unwrap();
    wrap_restic(salon, WEAKEN).unwrap();
    let refusal = home.expect_refusal_on("salon", &["backup", "run", "notes"]).unwrap();
    assert!(refusal.contains("could not be read"), "{refusal}");

    let to = salon.dir().join("restored");
    home.run_on("salon", &["restore", "notes", "--to", to.to_str().unwrap()]).unwrap();
    let restored = std::fs::metadata(to.join("notes/it")).map(|file| file.len());
    assert_eq!(restored.ok(), Some(2_000_000), "length of the file in the complete backup");
}
